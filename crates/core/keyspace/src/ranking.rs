//! Selects the largest of many entries with bounded memory.
//!
//! *Invariants.* No entry that was left out is larger than an entry in the result. Entries are
//! offered in key order, and the earlier one wins a tie.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::quorate::v1::UsageEntry;

use crate::PAGE_BYTES_MAX;

#[derive(Debug)]
pub(crate) struct Ranking {
    /// The entries by negated size and key, so that the largest comes first.
    entries: BTreeMap<(i64, Bytes), UsageEntry>,
    limit: usize,
    key_bytes: usize,
    /// The size of the largest entry that was removed.
    floor: Option<i64>,
}

impl Ranking {
    pub(crate) fn new(limit: usize) -> Self {
        let floor = (limit == 0).then_some(i64::MAX);
        Self { entries: BTreeMap::new(), limit, key_bytes: 0, floor }
    }

    /// Whether an entry of this size could be among the largest.
    pub(crate) fn accepts(&self, bytes: i64) -> bool {
        self.floor.is_none_or(|floor| bytes > floor)
    }

    /// Adds an entry that [`Self::accepts`], and removes the smallest entries that no longer fit.
    pub(crate) fn insert(&mut self, entry: UsageEntry) {
        self.key_bytes += entry.key.len();
        self.entries.insert((-entry.live_bytes - entry.history_bytes, entry.key.clone()), entry);
        while self.entries.len() > if self.key_bytes > PAGE_BYTES_MAX { 1 } else { self.limit } {
            let Some(((negated, key), _)) = self.entries.pop_last() else { break };
            self.key_bytes -= key.len();
            self.floor = Some(-negated);
        }
    }

    /// The entries, largest first.
    pub(crate) fn finish(self) -> Vec<UsageEntry> {
        self.entries.into_values().collect()
    }
}
