//! Removes compacted revisions in small slices, which run between applied entries.
//!
//! ```text
//!  List: the rows that ─► Trim: drop them ─► Hash: read all rows, ─► Remove: the listed rows
//!  the index will drop    from the index     only if requested
//! ```
//!
//! *Invariants.*
//! 1. The compaction's revision is committed no later than its first removal.
//! 2. A slice handles a bounded number of keys or rows, so that it never delays an entry for long.
//! 3. Writes between slices have later revisions, so the compaction ignores them.
//! 4. Rows are removed oldest first, as in etcd. A crash therefore never leaves a put without the
//!    delete that followed it, and the index of the remaining rows tells what is left to remove.
//!
//! *Contract.* `server/storage/mvcc/kvstore_compaction.go` of etcd v3.7.

use base::Revision;
use base::mutant::{Mutant, is_on};

use super::chunk::Totals;
use super::hash::{Hasher, KeepSet};
use super::index::{End, Index, Progress, VISIT_MAX};
use super::revision::RevKey;
use super::row::Parts;
use super::row_queue::RowQueue;
use super::running::{Sum, change_hash};
use super::view::Core;
use crate::backend::{Tables, delete_bytes, effort_of};
use crate::error::Damage;

/// The number of index chunks that one slice compacts.
const CHUNKS_PER_SLICE: usize = 4;

/// Listing is cheap, so a slice lists this many times the number of rows that a slice removes.
const LIST_FACTOR: usize = 8;

/// The most rows in one slice, whatever the batch limit.
pub(crate) const SLICE_ROWS_MAX: usize = 1000;

/// A slice stops hashing after this many bytes. Each batch of entries may have to wait for one.
const SLICE_BYTES_MAX: usize = 256 << 10;

/// A slice stops removing after this effort, because the next commit reads all of its rows.
const SLICE_EFFORT_MAX: usize = effort_of(8 << 20);

/// The work of one slice, by which a compaction is paced.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SliceWork {
    /// The rows that were hashed or removed, or the like for work on the index. A row counts once
    /// more for each KiB of its size. At least 1.
    pub effort: usize,
    /// The rows that are done with. etcd passes each row once, so a dropped row counts only when it
    /// is removed, and not when it is hashed.
    pub passed: usize,
}

/// The result of one slice of a compaction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Swept {
    /// There was nothing to do.
    #[default]
    Nothing,
    /// The slice listed or compacted keys in the index.
    Index,
    /// The slice hashed database rows.
    Hash,
    /// The slice removed database rows.
    Rows {
        /// The number of rows that the slice removed.
        removed: u64,
    },
}

/// A compaction in progress.
#[derive(Debug)]
pub(crate) struct Compaction {
    pub(crate) at: Revision,
    previous: Revision,
    /// How often each dropped row is read: for its removal, and perhaps for the hash.
    pub(crate) passes: usize,
    /// The share of the running digest that the deletes after `previous` and up to `at` have.
    pub(crate) deletes: Sum,
    /// The database space of the deletes at `at`, which remain for watchers.
    pub(crate) retained_delete_bytes: u64,
    /// The result of the last slice.
    pub(crate) last: Swept,
    pub(crate) work: SliceWork,
    /// The rows that are still to be removed.
    dropped: RowQueue,
    /// If etcd's hash of the compaction is wanted: its state, and the rows that remain.
    hashing: Option<(Hasher, RowQueue)>,
    /// Whether a key that exists at `at` has been listed.
    has_keys: bool,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    List { key: Box<[u8]>, from: RevKey },
    Trim { key: Box<[u8]> },
    Hash { from: RevKey, hasher: Hasher, retained: KeepSet },
    Remove,
}

impl Compaction {
    /// Starts the compaction at revision `at`. `previous` is the last finished compaction.
    pub(crate) fn new(at: Revision, previous: Revision, is_hashed: bool) -> Self {
        Self {
            at,
            previous,
            passes: 1 + usize::from(is_hashed),
            deletes: Sum::default(),
            retained_delete_bytes: 0,
            last: Swept::Nothing,
            work: SliceWork::default(),
            dropped: RowQueue::default(),
            hashing: is_hashed.then(|| (Hasher::new(previous, at), RowQueue::default())),
            has_keys: false,
            phase: Phase::List { key: Box::default(), from: RevKey::default() },
        }
    }

    /// The number of rows that are listed and not yet removed.
    pub(crate) fn rows_left(&self) -> usize {
        self.dropped.len()
    }

    /// Runs one slice, and returns whether the compaction has finished.
    pub(crate) fn slice(
        &mut self,
        core: &Core,
        tables: &Tables,
        batch: usize,
    ) -> Result<bool, Damage> {
        self.work = SliceWork { effort: batch.div_ceil(LIST_FACTOR), passed: 0 };
        match &mut self.phase {
            Phase::List { key, from } => {
                let (key, from) = (std::mem::take(key), *from);
                let rows = batch.saturating_mul(LIST_FACTOR);
                self.phase = self.list(&core.index.read(), &key, from, rows);
                // A small index takes one slice, and thus counts as one pause, as in etcd.
                if let Phase::Trim { .. } = self.phase {
                    self.phase = self.trim(core, Box::default());
                }
                self.last = Swept::Index;
            }
            Phase::Trim { key } => {
                let key = std::mem::take(key);
                self.phase = self.trim(core, key);
            }
            Phase::Hash { from, hasher, retained } => {
                let (mut rows, mut bytes, mut work) = (0, 0, SliceWork::default());
                let mut scan = tables.scan(*from, self.at);
                while rows < batch && bytes < SLICE_BYTES_MAX {
                    let Some(row) = scan.next().transpose()? else {
                        core.hashes.store(hasher.finish(self.has_keys));
                        self.phase = Phase::Remove;
                        break;
                    };
                    let is_retained = retained.holds(row.at);
                    hasher.row(&row, is_retained || retained.is_empty());
                    (*from, rows, bytes) = (row.at.next(), rows + 1, bytes + row.bytes.len());
                    work.effort += effort_of(row.bytes.len());
                    work.passed += usize::from(is_retained);
                }
                self.work = SliceWork { effort: work.effort.max(1), ..work };
                self.last = Swept::Hash;
            }
            Phase::Remove => {
                let (mut removed, mut total, upto) = (0, 0, RevKey::last_of(self.at));
                while removed < batch
                    && total < SLICE_EFFORT_MAX
                    && let Some((at, tombstone, effort)) = self.dropped.pop(upto)
                {
                    tables.active.remove(at, tombstone, effort);
                    (removed, total) = (removed + 1, total + effort);
                }
                self.last = Swept::Rows { removed: removed as u64 };
                self.work = SliceWork { effort: total.max(1), passed: removed };
                return Ok(self.rows_left() == 0);
            }
        }
        Ok(false)
    }

    /// Lists up to `rows` rows, from change `from` of key `first`. A slice may end within a
    /// key, because one key can have millions of revisions.
    fn list(&mut self, index: &Index, first: &[u8], from: RevKey, mut rows: usize) -> Phase {
        // With a hash, unchanged keys cannot be skipped: their rows would be left out of it.
        let since = if self.hashing.is_some() { Revision::NEVER } else { index.trimmed() };
        let is_unchanged = |totals: Totals| totals.newest() < since;
        let mut unfinished = None;
        let next = index.slots(first, End::Unbounded, is_unchanged, VISIT_MAX, |key, revisions| {
            let from = if key == first { from } else { RevKey::default() };
            let retained = revisions.retained(self.at).map(|retained| retained.at);
            revisions.changes_from(from.main, |at, tombstone| {
                if at < from || at.main > self.at {
                    return at < from;
                }
                if rows == 0 {
                    unfinished = Some(Phase::List { key: key.into(), from: at });
                    return false;
                }
                rows -= 1;
                if tombstone && at.main > self.previous {
                    self.deletes += change_hash(at, key);
                }
                if tombstone && Some(at) == retained {
                    let row = Parts { key, ..Parts::default() };
                    self.retained_delete_bytes += delete_bytes(row.row_bytes());
                }
                let is_lost = is_on(Mutant::CompactionRemovesNewest) && at.main == self.at;
                // The retained row stays however old it is. Without it, a key that has not changed
                // since would lose its value.
                if Some(at) != retained || is_lost {
                    let bytes = revisions.get(at.main).and_then(|found| found.row_bytes(key));
                    self.dropped.push((at, tombstone, effort_of(bytes.unwrap_or(0))));
                } else if let Some((_, retained)) = &mut self.hashing {
                    retained.push((at, tombstone, 0));
                    self.has_keys |=
                        revisions.retained_by_hash(self.at).is_some_and(|it| !it.tombstone);
                }
                true
            });
            unfinished.is_none()
        });
        let next = next.map(|key| Phase::List { key, from: RevKey::default() });
        // Trim only when the list is complete. Rows that the index has dropped cannot be listed any
        // more, and would stay in the database.
        unfinished.or(next).unwrap_or(Phase::Trim { key: Box::default() })
    }

    fn trim(&mut self, core: &Core, mut key: Box<[u8]>) -> Phase {
        for _ in 0..CHUNKS_PER_SLICE {
            // Take the lock once per chunk, so that readers can run in between.
            let Progress::More(next) = core.index.write().compact_chunk(&key, self.at) else {
                let Some((hasher, retained)) = self.hashing.take() else { return Phase::Remove };
                let is_empty = retained.len() == 0;
                let retained = KeepSet::new(retained, is_empty);
                return Phase::Hash { from: RevKey::default(), hasher, retained };
            };
            key = next;
        }
        Phase::Trim { key }
    }
}
