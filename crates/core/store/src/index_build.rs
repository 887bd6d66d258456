//! Rebuilds the index of keys from the rows of a database.
//!
//! ```text
//!  rows by revision ─► a run of them ─► sorted by key, merged into the index
//!                      the next run  ─► ..                                      at the same time
//! ```
//!
//! *Invariants.* The result is the same whether or not reading and merging run in parallel.
//!
//! *Absent.* Threads. The caller supplies them through [`Join`].
//!
//! *Contract.* `restore` of `server/storage/mvcc/kvstore.go` of etcd v3.7.

use base::Revision;
use bytes::Bytes;
use storage::bolt;

use crate::error::Damage;
use crate::lease::Attached;
use crate::mvcc::index::Index;
use crate::mvcc::run::{Change, Row, Run};
use crate::mvcc::running::{Sum, change_hash};
use crate::mvcc::{Parts, RevKey};
use crate::schema;

/// Runs two closures, in parallel or in sequence, and returns when both have finished. The second
/// closure always runs on the calling thread.
pub type Join = fn(&mut (dyn FnMut() + Send), &mut dyn FnMut());

/// A [`Join`] that runs the two closures in sequence.
pub fn in_turn(one: &mut (dyn FnMut() + Send), other: &mut dyn FnMut()) {
    one();
    other();
}

/// A run may use up to `1 / RUN_PART` of the index's current memory. Two runs exist at a time, and
/// startup needs at most a third more memory than the finished index. Smaller runs would update
/// each chunk more often.
const RUN_PART: usize = 3;
/// The lower bound on the size limit of a run.
const RUN_BYTES_MIN: usize = if cfg!(test) { 2 << 10 } else { 4 << 20 };
/// The upper bound on the size limit of a run, so that loading fits any advised memory limit.
const RUN_BYTES_MAX: usize = 32 << 20;

/// The state rebuilt from the rows of bucket `key`.
pub(crate) struct BuiltIndex {
    pub(crate) index: Index,
    /// The share of all puts in the running digest.
    pub(crate) puts: Sum,
    /// The newest revision.
    pub(crate) last: Revision,
    /// The lease of each key that has one.
    pub(crate) leased: Attached,
}

/// Rebuilds the index from all rows of bucket `key`.
pub(crate) fn build_index(database: &bolt::View, join: Join) -> Result<BuiltIndex, Damage> {
    let first = RevKey::first_of(Revision(1));
    let mut rows = Rows {
        scan: database.scan(schema::KEY, first.encode(false).as_ref()),
        last: None,
        puts: Sum::default(),
    };
    let (mut index, mut leased) = (Index::default(), Attached::default());
    let (mut next, mut ready) = (Run::default(), Run::default());
    loop {
        let bytes_max = (index.size().bytes() / RUN_PART).clamp(RUN_BYTES_MIN, RUN_BYTES_MAX);
        let mut read = Ok(());
        join(&mut || read = rows.read(&mut next, bytes_max), &mut || {
            merge(&mut index, &mut ready, &mut leased);
        });
        read?;
        if next.is_empty() {
            let last = rows.last.unwrap_or(first).main;
            return Ok(BuiltIndex { index, puts: rows.puts, last, leased });
        }
        std::mem::swap(&mut next, &mut ready);
    }
}

/// Merges a run into the index, and empties it.
fn merge(index: &mut Index, run: &mut Run, leased: &mut Attached) {
    index.merge(run, &mut |key, lease| leased.set(key, lease));
    run.clear();
}

/// A scan of bucket `key` that validates each row.
struct Rows {
    scan: bolt::Scan,
    /// The revision of the last row that was read.
    last: Option<RevKey>,
    puts: Sum,
}

impl Rows {
    /// Fills a run with the next rows, up to `bytes_max`, and sorts it. Adds no rows at the end of
    /// the bucket.
    fn read(&mut self, run: &mut Run, bytes_max: usize) -> Result<(), Damage> {
        while run.bytes() < bytes_max
            && let Some((name, row)) = self.scan.next_row()?
        {
            let Some((at, tombstone)) = RevKey::decode(name) else {
                return Err(Damage::RowName(Bytes::copy_from_slice(name)));
            };
            // Detect misplaced pages, and a put and a delete with the same revision.
            if self.last.replace(at) >= Some(at) {
                return Err(Damage::RowOrder(at));
            }
            let parts = Parts::read(row).ok_or(Damage::RowMalformed(at))?;
            if !parts.is_valid_at(at.main, tombstone) {
                return Err(Damage::RowContradicts(at));
            }
            let Parts { create, version, lease, .. } = parts;
            let change = if tombstone {
                Change::Delete
            } else {
                self.puts += change_hash(at, row);
                Change::Put { create, version, row_bytes: row.len(), lease }
            };
            run.push(parts.key, Row { at, change });
        }
        run.sort();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use base::{LeaseId, Rng};
    use storage::bolt::{Batch, Database, Options};
    use storage::disk::SimDisk;

    use super::*;
    use crate::mvcc::index::{End, visit};
    use crate::sync::RwLock;

    /// Builds a database with enough rows for many runs: puts with and without leases, and deletes.
    fn database(keys: u64, rows: i64) -> Database {
        let (mut rng, mut batch) = (Rng::new(1), Batch::default());
        for main in 2..rows + 2 {
            let key = format!("k{}", rng.below(keys));
            let (at, tombstone) = (RevKey::first_of(Revision(main)), rng.one_in(4));
            let (create, modified, version) = (at.main, at.main, 1);
            let lease = LeaseId(i64::from(rng.one_in(3)));
            let put = Parts { create, modified, version, lease, ..Parts::default() };
            let parts =
                Parts { key: key.as_bytes(), ..if tombstone { Parts::default() } else { put } };
            let name = Bytes::copy_from_slice(at.encode(tombstone).as_ref());
            batch.put(schema::KEY, name, parts.to_row());
        }
        batch.create_bucket(schema::KEY);
        let mut database =
            Database::open(&SimDisk::new(1), Path::new("db"), Options::default()).unwrap();
        database.commit(batch).unwrap();
        database
    }

    #[test]
    fn threads_change_nothing() {
        let at_once: Join = |one, other| {
            std::thread::scope(|scope| {
                scope.spawn(one);
                other();
            });
        };
        let other_way_round: Join = |one, other| {
            other();
            one();
        };
        let database = database(700, 5000);
        let read = |join| {
            let BuiltIndex { index, last, leased, .. } =
                build_index(&database.view(), join).unwrap();
            let (size, mut keys) = (index.size(), Vec::new());
            visit(&RwLock::new(index), b"", End::Unbounded, last, |key, found| {
                keys.push((key.to_vec(), found));
                true
            })
            .unwrap();
            (size, last, leased, keys)
        };
        let expected = read(in_turn);
        assert_eq!((expected.0.revisions > 4000, expected.1), (true, Revision(5001)));
        assert!((1..expected.3.len()).contains(&expected.2.len()));
        assert!(read(at_once) == expected && read(other_way_round) == expected);
    }
}
