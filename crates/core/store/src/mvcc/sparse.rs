//! Reads the history of a few keys by looking up their revisions in the index, instead of scanning
//! the rows of all keys.
//!
//! ```text
//!  keys ─► their revisions in the index ─► the oldest of them ─► rows, one by one
//! ```
//!
//! *Invariants.*
//! 1. The result equals what a scan ([`View::changes`]) returns for these keys, in the same order,
//!    and contains only complete revisions.
//! 2. A search is abandoned when scanning the revisions that it covers would be cheaper.
//! 3. The lock is held for at most [`VISIT_MAX`] keys at a time. New writes have later revisions.

use std::collections::BTreeMap;

use base::Revision;

use super::chunk::Totals;
use super::index::{End, VISIT_MAX};
use super::key_index::KeyIndex;
use super::revision::RevKey;
use super::view::{Change, View};
use crate::backend::Row;
use crate::error::{Damage, ReadError};

/// How many index steps (keys or revisions visited) cost about as much as scanning one row.
const STEPS_PER_ROW: usize = 4;

/// The step limit of one search, which takes tens of milliseconds to reach.
const STEPS_MAX: usize = 1 << 20;

/// Collects the oldest changes of some keys from revision `from` onwards.
struct Search {
    from: Revision,
    /// `changes` has every change of the visited keys below this revision.
    end: Revision,
    /// The changes found, each with whether it is a delete.
    changes: BTreeMap<RevKey, bool>,
    changes_max: usize,
    steps: usize,
    /// The cost of scanning one revision.
    steps_per_revision: usize,
}

impl Search {
    /// Whether the search is still cheaper than a scan.
    fn beats_scan(&self) -> bool {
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
    /// Like [`View::changes`], but only for the keys in `intervals` (pairs of key and `range_end`).
    /// Stops after `max_changes`, and starts no revision after `max_bytes`. Returns `None` without
    /// calling `show` if the caller should scan instead. Scanning one revision is assumed to cost
    /// as much as `rows_per_revision` small rows.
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
        let changes = search.changes.range(..RevKey::first_of(search.end));
        reader.expect(changes.clone().filter(|(_, tombstone)| !**tombstone).map(|(at, _)| *at));
        for (&at, &tombstone) in changes {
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

    /// Adds the keys of a range to a search. Returns false if the search is abandoned.
    fn search(&self, search: &mut Search, key: &[u8], end: End<'_>) -> bool {
        let mut next = Some(Box::from(key));
        while let Some(key) = next.take() {
            let index = self.core.index.read();
            // At the compaction revision, the index may have dropped a change whose row remains.
            if search.from <= index.compacted().max(self.compact_revision()) {
                return false;
            }
            search.steps += 1;
            if end == End::Single {
                index.key(&key).into_iter().for_each(|found| search.add(found));
            } else {
                let (before, since) = (search.steps, search.from);
                let skips = |totals: Totals| totals.newest() < since;
                next = index.slots(&key, end, skips, VISIT_MAX, |_, found| {
                    search.add(found);
                    search.beats_scan()
                });
                if next.is_some() {
                    // Also charge for the groups and chunks that were skipped.
                    search.steps = search.steps.max(before + VISIT_MAX);
                }
            }
            if !search.beats_scan() {
                return false;
            }
        }
        true
    }
}
