//! Counts the requests to a member's v2 store.

use super::error::Code;

/// The kinds of v2 requests that are counted separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Counted {
    /// A read.
    Get,
    /// An unconditional write.
    Set,
    /// An unconditional delete.
    Delete,
    /// A write that requires the key to exist.
    Update,
    /// A write that requires the key not to exist.
    Create,
    /// A write that requires a given previous value or index.
    CompareAndSwap,
    /// A delete that requires a given previous value or index.
    CompareAndDelete,
}

impl Counted {
    /// Whether etcd counts a request that was rejected with `code` as a success.
    pub(super) fn counts_as_success(self, code: Code) -> bool {
        matches!(
            (self, code),
            (Self::Delete | Self::Update | Self::CompareAndSwap, Code::RootReadOnly)
                | (Self::Update | Self::CompareAndDelete, Code::NotFile)
                | (Self::CompareAndDelete, Code::TestFailed)
        )
    }
}

/// The request counters of the v2 store since the member started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stats {
    pub(super) counts: [[u64; 2]; 7],
    /// The number of keys that have expired.
    pub expired: u64,
    /// The current number of watchers.
    pub watchers: usize,
}

impl Stats {
    /// Counts one successful or failed request.
    pub(super) fn count(&mut self, what: Counted, is_ok: bool) {
        self.counts[what as usize][usize::from(is_ok)] += 1;
    }

    /// The number of successful (`is_ok`) or failed requests of one kind.
    pub fn of(&self, what: Counted, is_ok: bool) -> u64 {
        self.counts[what as usize][usize::from(is_ok)]
    }
}
