//! Removes compacted revisions in small slices, which run between applied entries.
//!
//! ```text
//!  begin ──► Keys: one chunk of the index a step ──► Rows: a batch of rows a step ──► done
//!              (collects what is retained)             (removes the rest, hashes all)
//! ```
//!
//! *Invariants.*
//! 1. The compaction's revision is committed no later than its first removal.
//! 2. A slice handles a bounded number of keys or rows, so that it never delays an entry for long.
//! 3. Writes between slices have later revisions, so the compaction ignores them.
//!
//! *Contract.* `server/storage/mvcc/kvstore_compaction.go` of etcd v3.7.

use base::Revision;
use base::mutant::{Mutant, is_on};

use super::hash::{HashKv, Hasher, KeepSet};
use super::index::Progress;
use super::revision::RevKey;
use super::view::Core;
use crate::backend::{Memtable, Tables};
use crate::error::Damage;

/// The number of index chunks that one slice compacts.
const CHUNKS_PER_SLICE: usize = 4;

/// The result of one slice of a compaction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Swept {
    /// There was nothing to do.
    #[default]
    Nothing,
    /// The slice compacted keys in the index.
    Index,
    /// The slice scanned database rows.
    Rows {
        /// The number of rows that the slice removed.
        removed: u64,
    },
}

/// A compaction in progress.
#[derive(Debug)]
pub(crate) struct Compaction {
    pub(crate) at: Revision,
    /// The result of the last slice.
    pub(crate) last: Swept,
    /// Whether the previous compaction had finished, so that this one's hash is valid.
    hash_is_complete: bool,
    hasher: Option<Hasher>,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    Keys { from: Box<[u8]>, retained: Vec<RevKey> },
    Rows { from: RevKey, retained: KeepSet },
}

impl Compaction {
    /// Starts the compaction at revision `at`. `previous` is the revision of the last compaction.
    pub(crate) fn new(at: Revision, previous: Revision, hash_is_complete: bool) -> Self {
        Self {
            at,
            last: Swept::Nothing,
            hash_is_complete,
            hasher: Some(Hasher::new(previous, at)),
            phase: Phase::Keys { from: Box::default(), retained: Vec::new() },
        }
    }

    /// Runs one slice. The last slice returns the hash and whether the hash may be cached.
    pub(crate) fn slice(
        &mut self,
        core: &Core,
        tables: &Tables,
        table: &Memtable,
        batch: usize,
    ) -> Result<Option<(HashKv, bool)>, Damage> {
        match &mut self.phase {
            Phase::Keys { from, retained } => {
                self.last = Swept::Index;
                for _ in 0..CHUNKS_PER_SLICE {
                    // Take the lock once per chunk, so that readers can run in between.
                    let progress = core
                        .index
                        .write()
                        .compact_chunk(from, self.at, |keep| retained.push(keep.at));
                    match progress {
                        Progress::More(next) => *from = next,
                        Progress::Done => {
                            let empty = retained.is_empty();
                            let retained = KeepSet::new(std::mem::take(retained), empty);
                            self.phase = Phase::Rows { from: RevKey::default(), retained };
                            return Ok(None);
                        }
                    }
                }
                Ok(None)
            }
            Phase::Rows { from, retained } => {
                let Some(hasher) = &mut self.hasher else { return Ok(None) };
                let (mut rows, mut removed) = (0, 0);
                for row in tables.scan(*from, self.at).take(batch) {
                    let row = row?;
                    rows += 1;
                    let keep = is_retained(retained, row.at, self.at);
                    if !keep {
                        table.remove(row.at, row.tombstone);
                        removed += 1;
                    }
                    hasher.row(&row, keep || retained.is_empty());
                    *from = row.at.next();
                }
                self.last = Swept::Rows { removed };
                if rows == batch {
                    return Ok(None);
                }
                let hasher = self.hasher.take();
                Ok(hasher.map(|hasher| (hasher.finish(), self.hash_is_complete)))
            }
        }
    }
}

/// Whether a compaction at revision `at` keeps the row `row`.
fn is_retained(retained: &mut KeepSet, row: RevKey, at: Revision) -> bool {
    let is_lost = is_on(Mutant::CompactionRemovesNewest) && row.main == at;
    retained.holds(row) && !is_lost
}
