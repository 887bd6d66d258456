//! The leader's replication state for one member, and how each message changes it.
//!
//! ```text
//!  Probe      ── append acknowledged ──────────────► Replicate
//!  Replicate  ── append rejected, or unreachable ──► Probe
//!  either     ── needed entries are compacted ─────► Snapshot
//!  Snapshot   ── transfer reported ────────────────► Probe
//!  Snapshot   ── snapshot acknowledged ────────────► Replicate
//! ```
//!
//! *Invariants.*
//! 1. matched < next <= the leader's last index + 1. Only a leader has a match for another member.
//! 2. In `Replicate`, the window ends at next - 1. In the other states it is empty.
//! 3. `sent_commit`, and the index in `Snapshot(at)`, are at most the commit index.
//!
//! *Contract.* `tracker/progress.go` of go.etcd.io/raft v3.7.0.

use base::LogIndex;
use base::mutant::{Mutant, is_on};

use crate::inflights::Inflights;

/// How the leader replicates to a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub enum ProgressState {
    /// The leader sends one append at a time, until it finds where the logs match.
    Probe,
    /// The leader streams appends without waiting for each acknowledgement.
    Replicate,
    /// The leader sends no appends while the member receives the snapshot at this index.
    Snapshot(LogIndex),
}

/// The leader's replication state for one member.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub struct Progress {
    /// The last index known to be durable on the member and to match the leader's log.
    pub matched: LogIndex,
    /// The entry to send next. Above `matched`.
    pub next: LogIndex,
    /// The replication mode.
    pub state: ProgressState,
    /// Whether the member has responded since the last quorum check.
    pub recent_active: bool,
    /// Whether the member has responded since the leader last decided whether to step down. On a
    /// slow disk, that happens less often than the quorum check.
    pub(crate) has_responded: bool,
    /// Whether the member is a learner.
    pub is_learner: bool,
    /// The highest commit index sent to the member. It is lowered when messages are known to be
    /// lost.
    pub(crate) sent_commit: LogIndex,
    /// Whether appends are paused until the member responds to an append or a heartbeat.
    pub(crate) is_held: bool,
    /// Consecutive heartbeat rounds in which the member rejected entries that it had acknowledged.
    pub(crate) loss_reports: u32,
    /// Whether the member has answered a heartbeat since `loss_reports` was last incremented.
    pub(crate) has_answered_heartbeat: bool,
    /// Whether the leader has looked for lost appends since the last periodic heartbeat.
    pub(crate) has_checked_for_loss: bool,
    /// The unacknowledged appends, in the `Replicate` state.
    pub(crate) inflights: Inflights,
}

impl Progress {
    /// Creates the state for a member whose log is unknown. Probing starts at `next`.
    pub(crate) fn new(next: LogIndex, is_learner: bool, inflights: Inflights) -> Self {
        Self {
            matched: LogIndex(0),
            next,
            state: ProgressState::Probe,
            recent_active: false,
            has_responded: false,
            is_learner,
            sent_commit: LogIndex(0),
            is_held: false,
            loss_reports: 0,
            has_answered_heartbeat: false,
            has_checked_for_loss: false,
            inflights,
        }
    }

    /// Whether appends to the member are paused.
    pub fn is_paused(&self) -> bool {
        self.is_held || matches!(self.state, ProgressState::Snapshot(_))
    }

    /// The appends that the member has not acknowledged yet.
    pub fn inflights(&self) -> &Inflights {
        &self.inflights
    }

    /// Whether an append may carry entries. While the window is full only empty appends are sent,
    /// to find out whether all messages in the window were lost.
    pub(crate) fn takes_entries(&self) -> bool {
        self.state != ProgressState::Replicate || !self.inflights.is_full()
    }

    /// Counts the member as active.
    pub(crate) fn mark_active(&mut self) {
        (self.recent_active, self.has_responded) = (true, true);
    }

    /// Counts the member as inactive until its next response.
    pub(crate) fn mark_inactive(&mut self) {
        (self.recent_active, self.has_responded) = (false, false);
    }

    /// Resets everything except `is_learner` for a new term. Probing starts at `next`.
    pub(crate) fn reset(&mut self, next: LogIndex) {
        self.enter(ProgressState::Probe);
        // Another leader may replace the member's entries. A stale match could then commit an entry
        // that no quorum has.
        if !is_on(Mutant::KeepOldMatches) {
            self.matched = LogIndex(0);
        }
        self.next = next;
        self.sent_commit = LogIndex(0);
        self.mark_inactive();
        self.loss_reports = 0;
    }

    fn enter(&mut self, state: ProgressState) {
        self.state = state;
        self.is_held = false;
        self.inflights.clear();
    }

    /// Switches to probing, starting after the matched index or after a delivered snapshot.
    pub(crate) fn probe(&mut self) {
        let next = match self.state {
            ProgressState::Snapshot(at) => self.matched.max(at).next(),
            _ => self.matched.next(),
        };
        self.enter(ProgressState::Probe);
        self.set_next(next);
    }

    /// Switches to streaming, starting after the matched index.
    pub(crate) fn replicate(&mut self) {
        self.enter(ProgressState::Replicate);
        self.next = self.matched.next();
    }

    /// Pauses appends while the member receives the snapshot at `at`.
    pub(crate) fn await_snapshot(&mut self, at: LogIndex) {
        self.enter(ProgressState::Snapshot(at));
        self.next = at.next();
        self.sent_commit = at;
    }

    /// Handles the end of a snapshot transfer. Appends stay paused until the member acknowledges
    /// the snapshot or, after a failure, answers a heartbeat.
    pub(crate) fn snapshot_sent(&mut self, ok: bool) {
        if !matches!(self.state, ProgressState::Snapshot(_)) {
            return;
        }
        // Forget the snapshot's index, or probing would start after entries that never arrived.
        if !ok {
            self.state = ProgressState::Snapshot(LogIndex(0));
        }
        self.probe();
        self.is_held = true;
    }

    fn set_next(&mut self, next: LogIndex) {
        self.next = next;
        // Any higher commit index was sent in messages that did not arrive.
        self.sent_commit = self.sent_commit.min(LogIndex(next.0 - 1));
    }

    /// Records a sent append with `count` entries of `bytes`, and the commit index `commit`.
    pub(crate) fn sent(&mut self, count: usize, bytes: usize, commit: LogIndex) {
        match self.state {
            ProgressState::Replicate => {
                if count > 0 {
                    self.inflights.add(LogIndex(self.next.0 + count as u64 - 1), bytes);
                    self.next.0 += count as u64;
                }
                self.is_held = self.inflights.is_full();
            }
            ProgressState::Probe => {}
            ProgressState::Snapshot(_) => {
                unreachable!("an append was sent during a snapshot transfer")
            }
        }
        self.sent_commit = commit;
    }

    /// Whether sending `commit` could advance the member's commit index.
    pub(crate) fn can_learn_commit(&self, commit: LogIndex) -> bool {
        commit > self.sent_commit && self.sent_commit.next() < self.next
    }

    /// Records that the member has stored all entries up to `at`. Returns false if that was known.
    pub(crate) fn acknowledged(&mut self, at: LogIndex) -> bool {
        if at <= self.matched {
            return false;
        }
        self.matched = at;
        self.loss_reports = 0;
        self.next = self.next.max(at.next());
        self.is_held = false;
        true
    }

    /// Handles the rejection of the append that followed index `rejected`; the logs may match at
    /// `hint`. Returns false if the rejection is stale.
    pub(crate) fn refused(&mut self, rejected: LogIndex, hint: LogIndex) -> bool {
        if self.state == ProgressState::Replicate {
            if rejected <= self.matched {
                return false;
            }
            self.set_next(self.matched.next());
            return true;
        }
        // While probing only one append is in flight, so any other rejection is stale.
        if self.next.0 - 1 != rejected.0 {
            return false;
        }
        let hinted = LogIndex(hint.0.saturating_add(1));
        self.set_next(rejected.min(hinted).max(self.matched.next()));
        self.is_held = false;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(state: ProgressState, matched: u64, next: u64) -> Progress {
        let mut progress = Progress::new(LogIndex(next), false, Inflights::new(2));
        (progress.state, progress.matched) = (state, LogIndex(matched));
        progress
    }

    #[test]
    fn a_rejection_moves_next_to_the_hint_but_not_below_the_match() {
        let mut probing = progress(ProgressState::Probe, 3, 10);
        assert!(!probing.refused(LogIndex(8), LogIndex(7)), "not the message on its way");
        assert!(probing.refused(LogIndex(9), LogIndex(5)));
        assert_eq!(probing.next, LogIndex(6));
        assert!(probing.refused(LogIndex(5), LogIndex(1)));
        assert_eq!(probing.next, LogIndex(4));
        let mut streaming = progress(ProgressState::Replicate, 3, 10);
        assert!(!streaming.refused(LogIndex(3), LogIndex(3)), "it was acknowledged since");
        assert!(streaming.refused(LogIndex(9), LogIndex(u64::MAX)));
        assert_eq!(streaming.next, LogIndex(4));
    }

    #[test]
    fn probing_resumes_after_the_snapshot_or_after_the_match() {
        for (ok, next) in [(true, 21), (false, 4)] {
            let mut progress = progress(ProgressState::Replicate, 3, 10);
            progress.await_snapshot(LogIndex(20));
            assert!(progress.is_paused());
            progress.snapshot_sent(ok);
            assert_eq!((progress.state, progress.next.0), (ProgressState::Probe, next));
            assert!(progress.is_paused(), "until an answer comes");
        }
    }

    #[test]
    fn replication_pauses_while_the_window_is_full() {
        let mut progress = progress(ProgressState::Replicate, 0, 1);
        progress.sent(3, 1, LogIndex(0));
        assert!(!progress.is_paused());
        progress.sent(1, 1, LogIndex(0));
        assert!(progress.is_paused() && !progress.takes_entries());
        assert_eq!(progress.next, LogIndex(5));
        assert!(progress.acknowledged(LogIndex(3)));
        assert!(!progress.acknowledged(LogIndex(3)));
        assert!(!progress.is_paused());
        progress.inflights.free_to(LogIndex(3));
        assert!(progress.takes_entries());
    }
}
