//! The follower's side of replication: handles the leader's appends, heartbeats and snapshots.
//!
//! *Invariants.*
//! 1. Committed entries are never replaced.
//! 2. A rejection carries a hint: the highest index at which the two logs may still match.
//! 3. An append goes unanswered only if it raises the commit index, so its repetition is answered.
//!
//! *Contract.* `raft.go` of go.etcd.io/raft v3.7.0.

use base::mutant::{Mutant, is_on};
use base::{LogIndex, MemberId, Term};
use proto::raftpb::{Entry, Message, MessageType, Snapshot};

use crate::core::Raft;
use crate::log::{Position, snapshot_position};
use crate::message;
use crate::step::{NUMBER_MAX, StepError};

impl Raft {
    pub(crate) fn step_append(
        &mut self,
        message: Message,
        from: MemberId,
    ) -> Result<(), StepError> {
        let before = Position { index: LogIndex(message.index()), term: Term(message.log_term()) };
        check_consecutive(before, &message.entries, Term(message.term()))?;
        let answer = message::to(from, MessageType::MsgAppResp);
        let committed = self.log.committed();
        // `before` may be compacted, so the append could be rejected although the logs match. They
        // always match up to the commit index, so let the leader continue from there.
        if before.index < committed {
            self.send(Message { index: Some(committed.0), ..answer });
            return Ok(());
        }
        let commit = LogIndex(message.commit.unwrap_or(0));
        let needs_answer = !message.entries.is_empty() || !self.only_commits(before, commit);
        match self.log.accept(before, message.entries, commit) {
            Some(_) if !needs_answer => {}
            Some(_) if is_on(Mutant::AcknowledgeEntireLog) => {
                self.send(Message { index: Some(self.log.last().index.0), ..answer });
            }
            // Acknowledge only what the append has covered. Later entries may be from another
            // leader, and this leader would count them as copies of its own.
            Some(last) => self.send(Message { index: Some(last.0), ..answer }),
            None => {
                let at = before.index.min(self.log.last().index);
                let (hint, term) = self.log.conflict_hint(at, before.term);
                self.send(Message {
                    index: Some(before.index.0),
                    reject: Some(true),
                    reject_hint: Some(hint.0),
                    log_term: Some(term.unwrap_or_default().0),
                    ..answer
                });
            }
        }
        Ok(())
    }

    /// Whether an empty append only commits entries that this member has received from the same
    /// leader. Its answer would repeat the last acknowledgement. If that one was lost, the leader
    /// asks again after each heartbeat.
    fn only_commits(&self, before: Position, commit: LogIndex) -> bool {
        self.config.gather
            && before == self.log.last()
            && before.term == self.term
            && self.log.committed() < commit
            && commit <= before.index
    }

    pub(crate) fn step_heartbeat(
        &mut self,
        message: &Message,
        from: MemberId,
    ) -> Result<(), StepError> {
        let commit = LogIndex(message.commit());
        let answer = message::to(from, MessageType::MsgHeartbeatResp);
        if commit > self.log.last().index {
            self.count_heartbeat_past_log_end(commit);
            // Respond anyway, so that the leader keeps probing and detects the lost entries too.
            // The response has no context, so it confirms no read.
            self.send(answer);
            return Err(StepError::Malformed("the commit index is past the end of the log"));
        }
        self.heartbeats_past_log_end = 0;
        self.log.commit_to(commit);
        self.send(Message { context: message.context.clone(), ..answer });
        Ok(())
    }

    pub(crate) fn step_snapshot(
        &mut self,
        mut message: Message,
        from: MemberId,
    ) -> Result<(), StepError> {
        let snapshot =
            message.snapshot.take().ok_or(StepError::Malformed("the MsgSnap has no snapshot"))?;
        let position = snapshot_position(&snapshot);
        if position.index.0 > NUMBER_MAX || position.term.0 > message.term() {
            return Err(StepError::Malformed("the index or term of the snapshot is too large"));
        }
        // If the snapshot is not used, the log may end with another leader's entries, which must
        // not be acknowledged.
        let reached = if self.restore(snapshot, position)? {
            self.log.last().index
        } else {
            self.log.committed()
        };
        let answer = message::to(from, MessageType::MsgAppResp);
        self.send(Message { index: Some(reached.0), ..answer });
        Ok(())
    }

    /// Replaces the log with the snapshot. Returns false if the log already has the snapshot's
    /// entries, or if this member is not in the snapshot's configuration.
    fn restore(&mut self, snapshot: Snapshot, position: Position) -> Result<bool, StepError> {
        // A delayed snapshot would take the state back.
        if position.index <= self.log.committed() {
            return Ok(false);
        }
        let conf_state =
            snapshot.metadata.as_ref().and_then(|metadata| metadata.conf_state.clone());
        let conf_state = conf_state.unwrap_or_default();
        let mut tracker = self.tracker.clone();
        tracker
            .restore(&conf_state, position.index)
            .map_err(|_| StepError::Malformed("the snapshot has an inconsistent configuration"))?;
        if tracker.progress(self.config.id).is_none() {
            return Ok(false);
        }
        // The log may continue with entries that this member has acknowledged. Replacing it would
        // drop copies that the leader has counted towards a commit.
        if self.log.has(position) && !is_on(Mutant::SnapshotReplacesMatchingLog) {
            self.log.commit_to(position.index);
            return Ok(false);
        }
        self.snapshot = Some(snapshot.clone());
        self.log.install(snapshot, position);
        // This member never applies the changes that the snapshot covers, so it would otherwise
        // keep outdated voters.
        if !is_on(Mutant::SnapshotKeepsMembers) {
            self.tracker = tracker;
        }
        self.log_configuration();
        Ok(true)
    }
}

/// Checks that the entries have consecutive indexes, and that their terms never decrease or exceed
/// the leader's `term`.
fn check_consecutive(before: Position, entries: &[Entry], term: Term) -> Result<(), StepError> {
    let mut last = before;
    for entry in entries {
        let next = Position { index: LogIndex(entry.index()), term: Term(entry.term()) };
        if last.index.0.checked_add(1) != Some(next.index.0) || next.term < last.term {
            return Err(StepError::Malformed("the entries are not consecutive"));
        }
        last = next;
    }
    if !entries.is_empty() && last.term > term {
        return Err(StepError::Malformed("an entry has a later term than the leader"));
    }
    Ok(())
}
