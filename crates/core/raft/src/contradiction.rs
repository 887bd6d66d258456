//! Finds out that the leader's log and this member's log are different histories. That happens
//! when a quorum goes back to older copies of its directories, and commits other entries.
//!
//! *Invariants.*
//! 1. Only entries that both members have committed are compared. In a correct cluster they never
//!    differ, whatever the terms of the members and the delay of the message.
//! 2. A contradicting message changes nothing in the log, and neither does any later one.
//!
//! *Absent.* Hashes of logs. If both histories have the same terms wherever the leader's messages
//! name one, and no message repeats a differing entry, nothing is found.
//!
//! *Contract.* None; see decision 026.

use std::cmp::Ordering;

use base::{LogIndex, MemberId, Term};
use proto::raftpb::{Entry, Message, MessageType};

use crate::core::Raft;
use crate::log::{Position, snapshot_position};
use crate::message::{index, term};
use crate::step::StepError;

/// The term of the entries that found a cluster. Each founder writes them from its own flags.
const FOUNDING_TERM: Term = Term(1);

impl Raft {
    /// This member's commit index, if a leader has committed other entries up to there. The process
    /// must then exit, because this member may have the only copy of acknowledged writes.
    pub fn contradicted(&self) -> Option<LogIndex> {
        self.is_contradicted.then(|| self.log.committed())
    }

    /// Adds the first entry of the leader's term to a heartbeat, in fields that etcd neither sets
    /// nor reads there. Appends may be empty, and a snapshot may lie beyond the member's log.
    pub(crate) fn attach_term_start(&self, heartbeat: &mut Message) {
        let progress = self.tracker.progress(MemberId(heartbeat.to()));
        if self.config.durable_changes
            && self.term_start <= self.log.committed()
            && progress.is_some_and(|it| it.matched < self.term_start)
        {
            (heartbeat.index, heartbeat.log_term) = (Some(self.term_start.0), Some(self.term.0));
        }
    }

    /// Rejects a leader's message that contradicts this member's committed entries.
    pub(crate) fn check_history(&mut self, message: &Message) -> Result<(), StepError> {
        if !self.is_contradicted && !self.contradicts(message) {
            return Ok(());
        }
        // `--force-new-cluster` has written entries that the former leader lacks. That leader can
        // reach this member until its removal is applied, and its messages may be queued then.
        self.is_contradicted |=
            !self.is_sole_voter() && !self.log.has_unapplied_conf_change(self.configured);
        Err(StepError::Malformed("the leader has committed other entries than this member"))
    }

    fn contradicts(&self, message: &Message) -> bool {
        let named = Position { index: LogIndex(message.index()), term: Term(message.log_term()) };
        match message.r#type() {
            MessageType::MsgApp => {
                let commit = LogIndex(message.commit());
                let shared = commit.min(self.log.committed());
                let mut entries = message.entries.iter().take_while(|it| index(it) <= shared);
                named.index <= commit && self.excludes(named) || entries.any(|it| self.differs(it))
            }
            MessageType::MsgSnap => {
                message.snapshot.as_ref().is_some_and(|it| self.excludes(snapshot_position(it)))
            }
            _ => self.excludes(named),
        }
    }

    /// Whether no log can have both `position` and this member's committed entries. Terms never
    /// decrease along a log, so the nearest committed entry in memory decides.
    fn excludes(&self, position: Position) -> bool {
        let nearest = position.index.clamp(self.log.base().index, self.log.committed());
        let order = self.log.term(nearest).map_or(Ordering::Equal, |own| position.term.cmp(&own));
        order != Ordering::Equal && order != position.index.cmp(&nearest)
    }

    /// Whether this member has committed another entry in the place of `entry`. Its term can be
    /// the same, because older copies do not know which terms were used.
    fn differs(&self, entry: &Entry) -> bool {
        let has_other_data = |own: &Entry| own.data() != entry.data();
        self.excludes(Position { index: index(entry), term: term(entry) })
            || term(entry) > FOUNDING_TERM
                && self.log.entry(index(entry)).is_some_and(has_other_data)
    }
}
