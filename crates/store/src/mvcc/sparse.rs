//! The history of a few keys among many: found in the index, so that the rows of all others are not
//! read.
//!
//! ```text
//!  keys ─► their revisions in the index ─► the oldest of them ─► rows, one by one
//! ```
//!
//! *Invariants.*
//! 1. The changes are those that a scan ([`View::changes`]) shows of these keys, in its order, and
//!    full revisions only.
//! 2. A search is given up when a scan of the revisions that it covers would be cheaper.
//! 3. The lock is held for [`VISIT_MAX`] keys at a time. Later writes have later revisions.

use std::collections::BTreeMap;

use base::Revision;

use super::index::{End, VISIT_MAX};
use super::key_index::KeyIndex;
use super::revision::RevKey;
use super::view::{Change, View};
use crate::backend::Row;
use crate::error::{Damage, ReadError};

/// Steps in the index, keys or their revisions, that cost about as much as a scan of one row.
const STEPS_PER_ROW: usize = 4;

/// Steps of one search, which take some tens of milliseconds.
const STEPS_MAX: usize = 1 << 20;

/// Gathers the oldest changes from a revision on.
struct Search {
    from: Revision,
    /// Of the keys that were added, all changes before this one are in `changes`.
    end: Revision,
    /// With whether each is a delete.
    changes: BTreeMap<RevKey, bool>,
    changes_max: usize,
    steps: usize,
    /// The cost of scanning one revision.
    steps_per_revision: usize,
}

impl Search {
    /// Whether it is still cheaper than a scan.
    fn pays(&self) -> bool {
        let revisions = usize::try_from(self.end.0 - self.from.0).unwrap_or(0);
        self.steps < revisions.saturating_mul(self.steps_per_revision).min(STEPS_MAX)
    }

    fn add(&mut self, key: &KeyIndex) {
        self.steps += 1;
        key.changes_from(self.from, |at, tombstone| {
            if at.main >= self.end {
                return false;
            }
            self.steps += 1;
            self.changes.insert(at, tombstone);
            if self.changes.len() > self.changes_max
                && let Some((last, _)) = self.changes.pop_last()
            {
                self.end = last.main;
            }
            true
        });
    }
}

impl View {
    /// As [`View::changes`], for the keys of some intervals (key and `range_end`): up to
    /// `max_changes`, and no revision begun after `max_bytes`. `None`, and nothing is shown, when
    /// the history is to be scanned instead. The scan of one revision is assumed to cost as much as
    /// that of `rows_per_revision` small rows.
    pub fn changes_of(
        &self,
        intervals: &mut dyn Iterator<Item = (&[u8], &[u8])>,
        from: Revision,
        max_changes: usize,
        max_bytes: usize,
        rows_per_revision: usize,
        show: &mut dyn FnMut(&Change),
    ) -> Result<Option<Revision>, ReadError> {
        let (end, changes) = (self.revision().next(), BTreeMap::new());
        let steps_per_revision = rows_per_revision.saturating_mul(STEPS_PER_ROW);
        let mut search =
            Search { from, end, changes, changes_max: max_changes, steps: 0, steps_per_revision };
        for (key, range_end) in intervals {
            if !self.search(&mut search, key, End::of(range_end)) {
                return Ok(None);
            }
        }
        let mut reader = self.tables.reader();
        let (mut current, mut bytes) = (None, 0);
        for (&at, &tombstone) in search.changes.range(..RevKey::first_of(search.end)) {
            if current.replace(at.main).is_some_and(|last| last < at.main) && bytes >= max_bytes {
                return Ok(Some(at.main));
            }
            let row = reader.change(at, tombstone)?.ok_or(Damage::RowMissing(at))?;
            bytes += row.len();
            if let Some(change) = Change::of(Row { at, tombstone, bytes: row })? {
                show(&change);
            }
        }
        Ok(Some(search.end))
    }

    /// Adds the keys of an interval to a search. False when that is given up.
    fn search(&self, search: &mut Search, key: &[u8], end: End<'_>) -> bool {
        let mut next = Some(Box::from(key));
        while let Some(key) = next.take() {
            let index = self.core.index.read();
            // Of the revision of a compaction, the index may have dropped what still has a row.
            if search.from <= index.compacted().max(self.compact_revision()) {
                return false;
            }
            search.steps += 1;
            if end == End::Single {
                index.key(&key).into_iter().for_each(|found| search.add(found));
            } else {
                let before = search.steps;
                next = index.slots(&key, end, search.from, VISIT_MAX, |_, found| {
                    search.add(found);
                    search.pays()
                });
                if next.is_some() {
                    // Also what was passed over.
                    search.steps = search.steps.max(before + VISIT_MAX);
                }
            }
            if !search.pays() {
                return false;
            }
        }
        true
    }
}
