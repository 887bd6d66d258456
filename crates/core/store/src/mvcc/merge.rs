//! Merges sorted rows of the database ([`super::run`]) into the index.
//!
//! *Invariants.* Merging runs builds the same index as applying their rows one at a time.

use base::LeaseId;

use super::index::IndexSize;
use super::key_index::KeyIndex;
use super::row::Parts;
use super::run::{Change, Row, Sorted, head_of};
use super::sized_rev::Payload;

/// The most rows merged into a chunk at once, which bounds the memory for decoded rows.
pub(super) const ROWS_MAX: usize = 512;

/// The state of a merge: its counters, and scratch buffers that are reused for each chunk.
pub(super) struct Merger<'run, 'index> {
    pub(super) tally: Tally<'index>,
    /// The decoded rows for the current chunk.
    pub(super) rows: Vec<Keyed<'run>>,
    /// The heads (eight bytes after the shared prefix) of the current chunk's keys.
    pub(super) heads: Vec<u64>,
    /// The keys that are new to the current chunk, in order.
    pub(super) added: Vec<Added<'run>>,
    /// The key bytes of the chunk that is being built.
    pub(super) keys: Vec<u8>,
}

/// A decoded row with its key and the key's head (eight bytes after the shared prefix).
pub(super) struct Keyed<'run> {
    pub(super) head: u64,
    pub(super) key: &'run [u8],
    pub(super) row: Row,
}

/// A new key that must be inserted before the slot at `position`.
pub(super) struct Added<'run> {
    pub(super) position: usize,
    pub(super) key: &'run [u8],
    pub(super) index: KeyIndex,
}

impl<'run, 'index> Merger<'run, 'index> {
    pub(super) fn new(
        size: &'index mut IndexSize,
        leases: &'index mut dyn FnMut(&[u8], LeaseId),
    ) -> Self {
        let tally = Tally { size, leases };
        let (rows, heads, added, keys) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        Self { tally, rows, heads, added, keys }
    }

    /// Decodes the rows for one chunk. All keys involved share their first `shared` bytes.
    pub(super) fn decode(&mut self, rows: Sorted<'run>, shared: usize) {
        self.rows.clear();
        let keyed = |(key, row)| Keyed { head: head_of(key, shared), key, row };
        self.rows.extend(rows.rows().map(keyed));
    }
}

/// Updates the index's size counters during a merge, and reports the keys' leases.
pub(super) struct Tally<'index> {
    size: &'index mut IndexSize,
    leases: &'index mut dyn FnMut(&[u8], LeaseId),
}

impl Tally<'_> {
    /// Appends rows to the existing revisions of `key`.
    pub(super) fn add(&mut self, key: &[u8], index: &mut KeyIndex, rows: &[Keyed<'_>]) {
        self.size.heap_generations -= index.heap_generations();
        for Keyed { row, .. } in rows {
            let newest = index.newest();
            row.add_to(key, index);
            self.size.revisions += usize::from(index.newest() != newest);
        }
        self.size.heap_generations += index.heap_generations();
        (self.leases)(key, rows.last().map_or(LeaseId::default(), |last| last.row.lease()));
    }

    /// Builds the revisions of a new key from its rows.
    pub(super) fn create(&mut self, first: &Keyed<'_>, rows: &[Keyed<'_>]) -> KeyIndex {
        let mut index = first.row.first_of(first.key);
        self.size.keys += 1;
        self.size.key_bytes += first.key.len();
        self.size.revisions += index.revisions();
        self.size.heap_generations += index.heap_generations();
        let lease = first.row.lease();
        if !rows.is_empty() {
            self.add(first.key, &mut index, rows);
        } else if lease != LeaseId::default() {
            (self.leases)(first.key, lease);
        }
        index
    }
}

impl Row {
    /// The lease that the key has after this row, 0 for none.
    fn lease(&self) -> LeaseId {
        match self.change {
            Change::Delete => LeaseId::default(),
            Change::Put { lease, .. } => lease,
        }
    }

    /// Creates the revisions of `key` from this row, which is the key's first.
    pub(super) fn first_of(&self, key: &[u8]) -> KeyIndex {
        let Change::Put { create, version, row_bytes, lease } = self.change else {
            return KeyIndex::restored_tombstone(self.at);
        };
        let modified = self.at.main;
        let known = Parts { key, create, modified, version, ..Parts::default() };
        let payload = Payload::of(row_bytes.checked_sub(known.row_bytes()));
        let mut index = KeyIndex::restored(self.at, create, version, payload);
        if lease != LeaseId::default() {
            index.mark_leased();
        }
        index
    }

    /// Appends this row to the existing revisions of `key`.
    pub(super) fn add_to(&self, key: &[u8], index: &mut KeyIndex) {
        match self.change {
            // A delete of an already deleted key is ignored, as in etcd.
            Change::Delete => _ = index.delete(self.at),
            Change::Put { row_bytes, lease, .. } => {
                index.restore(key, self.at, row_bytes);
                if lease != LeaseId::default() {
                    index.mark_leased();
                }
            }
        }
    }
}
