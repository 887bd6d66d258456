//! The leader's side of replication: sends entries, commit indexes, heartbeats and snapshots to
//! each member as its progress allows, and handles the responses.
//!
//! *Invariants.*
//! 1. An append starts at the member's `next`. While streaming, an entry is sent again only after a
//!    sign that a message was lost.
//! 2. A heartbeat never carries a commit index above the member's matched index.
//!
//! *Contract.* `raft.go` of go.etcd.io/raft v3.7.0.

use base::mutant;
use base::{LogIndex, MemberId, Term};
use bytes::Bytes;
use prost::Message as _;
use proto::raftpb::{ConfState, Entry, Message, MessageType, Snapshot, SnapshotMetadata};

use crate::core::{Raft, Role};
use crate::inflights::queued_bytes;
use crate::log::{Position, snapshot_position};
use crate::message;
use crate::progress::{Progress, ProgressState};

/// A probe carries no entries if they are larger than this. Probes are repeated after each
/// heartbeat, so on a slow link large probes would queue up faster than they arrive.
const PROBE_BYTES_MAX: usize = 4 << 10;

impl Raft {
    // ---- sending ----

    /// Sends new entries and the commit index to all other members, or with `gather` schedules that
    /// for the next `Ready`.
    pub(crate) fn broadcast_append(&mut self) {
        if self.config.gather {
            self.append_due = self.tracker.has_other_than(self.config.id);
            return;
        }
        self.for_each_peer(|raft, id| {
            raft.maybe_send_append(id, true);
        });
    }

    /// Sends a heartbeat to all other members. The responses also confirm waiting reads.
    pub(crate) fn broadcast_heartbeat(&mut self) {
        self.heartbeat_due = false;
        let context = self.reads.heartbeat_context();
        self.for_each_peer(|raft, id| raft.send_heartbeat(id, context.clone()));
    }

    /// Sends the heartbeats and appends that were batched since the last call.
    pub(crate) fn send_gathered(&mut self) {
        if self.heartbeat_due && !self.has_held_reads() {
            self.broadcast_heartbeat();
        }
        if std::mem::take(&mut self.append_due) {
            let committed = self.log.committed();
            self.for_each_peer(|raft, id| {
                let has_new_commit = raft
                    .tracker
                    .progress(id)
                    .is_some_and(|progress| progress.can_learn_commit(committed));
                raft.maybe_send_append(id, has_new_commit);
                raft.send_appends(id);
            });
        }
    }

    pub(crate) fn for_each_peer(&mut self, mut act: impl FnMut(&mut Self, MemberId)) {
        let mut id = MemberId::NONE;
        while let Some(next) = self.tracker.member_after(id) {
            id = next;
            if id != self.config.id {
                act(self, id);
            }
        }
    }

    /// Sends as many appends with entries as the member can take.
    pub(crate) fn send_appends(&mut self, to: MemberId) {
        // The loop ends: each append advances `next` or pauses the member, and the log is finite.
        while self.maybe_send_append(to, false) {}
    }

    /// Sends one append, or a snapshot if the needed entries are compacted. An append without
    /// entries is sent only if `if_empty` is set. Returns whether anything was sent.
    pub(crate) fn maybe_send_append(&mut self, to: MemberId, if_empty: bool) -> bool {
        let Some(progress) = self.tracker.progress(to) else { return false };
        if progress.is_paused() {
            return false;
        }
        let index = LogIndex(progress.next.0 - 1);
        let Some(term) = self.sendable_term(index) else { return self.maybe_send_snapshot(to) };
        let is_probe = progress.state == ProgressState::Probe;
        let mut entries = Vec::new();
        if index < self.log.base().index {
            self.want_old_entries(to);
        } else if progress.takes_entries() {
            entries = self.log.entries_after(index, self.config.message_bytes_max);
        }
        if entries.is_empty() && !if_empty {
            return false;
        }
        if is_probe && entries.iter().map(Entry::encoded_len).sum::<usize>() > PROBE_BYTES_MAX {
            entries.clear();
        }
        self.send_append(to, Position { index, term }, entries);
        true
    }

    pub(crate) fn send_append(&mut self, to: MemberId, before: Position, entries: Vec<Entry>) {
        let Some(progress) = self.tracker.progress_mut(to) else { return };
        let commit = self.log.committed();
        progress.sent(entries.len(), entries.iter().map(queued_bytes).sum(), commit);
        // While the member lacks entries, one probe at a time is enough.
        let lacks_entries = before.index < self.log.last().index;
        progress.is_held |= progress.state == ProgressState::Probe && lacks_entries;
        self.send(Message {
            index: Some(before.index.0),
            log_term: Some(before.term.0),
            entries,
            commit: Some(commit.0),
            ..message::to(to, MessageType::MsgApp)
        });
    }

    /// Sends the newest snapshot, provided that the member was recently active.
    fn maybe_send_snapshot(&mut self, to: MemberId) -> bool {
        if !self.tracker.progress(to).is_some_and(|progress| progress.recent_active) {
            return false;
        }
        let snapshot = self.newest_snapshot();
        let at = snapshot_position(&snapshot).index;
        if let Some(progress) = self.tracker.progress_mut(to) {
            progress.await_snapshot(at);
        }
        let kind = MessageType::MsgSnap;
        self.send(Message { snapshot: Some(snapshot), ..message::to(to, kind) });
        true
    }

    /// The newest snapshot. If the log has been compacted past that snapshot, returns a snapshot
    /// without data that describes the applied state.
    fn newest_snapshot(&self) -> Snapshot {
        let base = self.log.base().index;
        let latest = self.snapshot.as_ref();
        if let Some(snapshot) = latest.filter(|latest| snapshot_position(latest).index >= base) {
            return snapshot.clone();
        }
        let index = self.log.applied().max(base);
        let term = self.log.term(index).unwrap_or_default();
        let conf_state = self.tracker.configuration().conf_state();
        build_snapshot(Position { index, term }, conf_state, None)
    }

    /// Records a snapshot of this member's state at `at`, for followers that need compacted
    /// entries, and returns its position. Returns `None` and changes nothing if a newer snapshot
    /// exists, or if `at` is compacted or not committed yet.
    pub fn create_snapshot(
        &mut self,
        at: LogIndex,
        conf_state: ConfState,
        data: Bytes,
    ) -> Option<Position> {
        let newest =
            self.snapshot.as_ref().map_or(LogIndex(0), |latest| snapshot_position(latest).index);
        if at <= newest || at > self.log.committed() {
            return None;
        }
        let position = Position { index: at, term: self.log.term(at)? };
        self.snapshot = Some(build_snapshot(position, conf_state, Some(data)));
        Some(position)
    }

    fn send_heartbeat(&mut self, to: MemberId, context: Option<Bytes>) {
        let Some(progress) = self.tracker.progress_mut(to) else { return };
        let commit = safe_commit(progress, self.log.committed());
        progress.sent_commit = commit;
        let kind = MessageType::MsgHeartbeat;
        let mut heartbeat = Message { commit: Some(commit.0), context, ..message::to(to, kind) };
        self.attach_term_start(&mut heartbeat);
        self.send(heartbeat);
    }

    // ---- responses ----

    /// Handles the acknowledgement or rejection of an append. The leader acknowledges its own, too.
    pub(crate) fn step_append_response(&mut self, message: &Message, from: MemberId) {
        let (floor, last) = (self.floor(), self.log.last().index);
        let index = LogIndex(message.index());
        let Some(progress) = self.tracker.progress_mut(from) else { return };
        progress.mark_active();
        if message.reject() {
            self.step_rejection(message, from);
            return;
        }
        if index > last {
            self.leave_reused_term(from, index);
            return;
        }
        // An empty probe can be acknowledged with the index that has already matched. That must end
        // the probing, or entries that are too large for a probe would never be sent.
        let was_probed = progress.state == ProgressState::Probe && progress.matched == index;
        if !(progress.acknowledged(index) || was_probed) {
            return;
        }
        match progress.state {
            ProgressState::Probe => progress.replicate(),
            ProgressState::Replicate => progress.inflights.free_to(index),
            // The log continues from the member's index, whichever snapshot the member installed.
            ProgressState::Snapshot(_) if progress.matched >= floor => {
                progress.probe();
                progress.replicate();
            }
            ProgressState::Snapshot(_) => {}
        }
        let can_learn = progress.can_learn_commit(self.log.committed());
        let is_own = from == self.config.id;
        if self.maybe_commit() {
            self.release_reads();
            self.broadcast_append();
        } else if !is_own && can_learn {
            self.maybe_send_append(from, true);
        }
        if !is_own {
            // The window may now have room for several messages.
            self.send_appends(from);
        }
        if self.transferee == Some(from) {
            self.try_hand_over(from);
        }
    }

    /// Handles a rejection: the member lacks the entry that precedes the append.
    fn step_rejection(&mut self, message: &Message, from: MemberId) {
        let mut hint = LogIndex(message.reject_hint());
        if self.detect_lost_entries(from, hint) {
            // The member lost entries, so no append would fit. The next heartbeat probes again.
            return;
        }
        if message.log_term() > 0 {
            // Skip the leader's entries with a higher term than the member's: they cannot match.
            (hint, _) = self.log.conflict_hint(hint, Term(message.log_term()));
        }
        let Some(progress) = self.tracker.progress_mut(from) else { return };
        if !progress.refused(LogIndex(message.index()), hint) {
            return;
        }
        if progress.state == ProgressState::Replicate {
            progress.probe();
        }
        self.maybe_send_append(from, true);
    }

    /// Handles a heartbeat response, and resumes replication in case earlier appends were lost.
    pub(crate) fn step_heartbeat_response(&mut self, message: &Message, from: MemberId) {
        let last = self.log.last().index;
        let Some(progress) = self.tracker.progress_mut(from) else { return };
        progress.mark_active();
        progress.has_answered_heartbeat = true;
        // Reads cause heartbeats too. An empty append for each would fill the queue of a slow link.
        let is_repeated = self.config.gather
            && progress.inflights.count() > 0
            && std::mem::replace(&mut progress.has_checked_for_loss, true);
        progress.is_held &= is_repeated;
        if !is_repeated && (progress.matched < last || progress.state == ProgressState::Probe) {
            self.maybe_send_append(from, true);
        }
        self.confirm_reads(from, message.context());
    }

    /// Reports that a message to `member` could not be delivered.
    pub fn report_unreachable(&mut self, member: MemberId) {
        if self.role == Role::Leader
            && let Some(progress) = self.tracker.progress_mut(member)
            && progress.state == ProgressState::Replicate
        {
            progress.probe();
        }
    }

    /// Reports whether a snapshot transfer to `member` succeeded.
    pub fn report_snapshot(&mut self, member: MemberId, ok: bool) {
        if self.role == Role::Leader
            && let Some(progress) = self.tracker.progress_mut(member)
        {
            progress.snapshot_sent(ok);
        }
    }
}

/// The commit index that is safe to send to a member. It is capped at the matched index, because
/// the member's later entries may differ from the leader's.
fn safe_commit(progress: &Progress, committed: LogIndex) -> LogIndex {
    mutant!(HeartbeatCommitsAll, return committed);
    progress.matched.min(committed)
}

fn build_snapshot(at: Position, conf_state: ConfState, data: Option<Bytes>) -> Snapshot {
    let (index, term) = (Some(at.index.0), Some(at.term.0));
    let metadata = SnapshotMetadata { conf_state: Some(conf_state), index, term };
    Snapshot { data, metadata: Some(metadata) }
}
