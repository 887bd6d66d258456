//! The writes that the log worker has not reported yet, and how long it has been silent.
//!
//! Time is counted in the ticks that this member saw pass, so that a suspended process is not
//! mistaken for a stalled disk.

use std::collections::VecDeque;

use base::LogIndex;

use super::work::Logging;

#[derive(Default)]
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(super) struct LogQueue {
    pub(super) writes: VecDeque<Logging>,
    /// The largest commit index in hard states that the log worker was given.
    pub(super) queued_commit: LogIndex,
    /// The largest commit index that a receipt has covered. `written_commit <= queued_commit`.
    pub(super) written_commit: LogIndex,
    /// The largest commit index that is durable. `synced_commit <= written_commit`.
    pub(super) synced_commit: LogIndex,
    /// Whether a sync, requested for a database commit or a repair, is in progress.
    pub(super) is_syncing: bool,
    /// The ticks that found a write outstanding since the log worker last responded.
    pub(super) silent_ticks: u32,
}

impl LogQueue {
    /// Creates the queue of a log whose durable commit index is `commit`.
    pub(super) fn new(commit: LogIndex) -> Self {
        Self {
            queued_commit: commit,
            written_commit: commit,
            synced_commit: commit,
            ..Self::default()
        }
    }

    pub(super) fn tick(&mut self) {
        self.silent_ticks = self.silent_ticks.saturating_add(u32::from(!self.writes.is_empty()));
    }

    /// The whole ticks for which the current write has been outstanding.
    pub(super) fn stalled_ticks(&self) -> u32 {
        self.silent_ticks.saturating_sub(1)
    }

    /// Whether etcd's raft loop would have waited for the log during the whole last tick.
    pub(super) fn blocks_raft(&self) -> bool {
        self.stalled_ticks() > 0 && self.writes.iter().any(Logging::blocks_raft)
    }
}
