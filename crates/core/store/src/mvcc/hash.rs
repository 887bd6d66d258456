//! The hashes that are compared between members to detect corruption.
//!
//! *Invariants.* Given the same log, [`View::hash_rows`] is the same on every member at every
//! revision, no matter how far each has got in removing compacted rows.
//!
//! *Absent.* Whether two hashes are comparable, which [`HashKv::compare`] decides.
//!
//! *Contract.* `server/storage/mvcc/hash.go` of etcd v3.7, including its cache of compaction
//! hashes, and `Hash` in `server/storage/backend/backend.go`.

use std::collections::BTreeSet;

use base::{HashKv, Revision};
use crc32c::crc32c_append;

use super::index;
use super::revision::RevKey;
use super::row::key_of;
use super::row_queue::RowQueue;
use super::view::View;
use crate::backend::Row;
use crate::error::ReadError;
use crate::schema;
use crate::sync::Mutex;

/// The number of compaction hashes that are cached.
const CACHED_MAX: usize = 10;

/// The hashes of the newest compactions; see [`crate::StoreOptions::hashed_bytes_max`].
#[derive(Debug, Default)]
pub struct HashCache {
    hashes: Mutex<Vec<HashKv>>,
}

impl HashCache {
    fn get(&self, at: Revision) -> Option<HashKv> {
        self.hashes.lock().iter().find(|hash| hash.hash_revision == at).copied()
    }

    /// All cached hashes, oldest first.
    pub fn all(&self) -> Vec<HashKv> {
        self.hashes.lock().clone()
    }

    pub(crate) fn store(&self, hash: HashKv) {
        let mut hashes = self.hashes.lock();
        hashes.push(hash);
        hashes.sort_by_key(|hash| hash.hash_revision);
        let old = hashes.len().saturating_sub(CACHED_MAX);
        hashes.drain(..old);
    }

    pub(crate) fn clear(&self) {
        self.hashes.lock().clear();
    }
}

/// The revisions that a compaction keeps. They must be queried in ascending order.
#[derive(Debug)]
pub(crate) struct KeepSet {
    rows: RowQueue,
    empty: bool,
}

impl KeepSet {
    /// `empty` means that no revision at all is kept, not even beyond those listed in `retained`.
    pub(super) fn new(retained: RowQueue, empty: bool) -> Self {
        Self { rows: retained, empty }
    }

    /// Whether no revision of any key is retained.
    pub(crate) fn is_empty(&self) -> bool {
        self.empty
    }

    pub(crate) fn holds(&mut self, at: RevKey) -> bool {
        std::iter::from_fn(|| self.rows.pop(at)).any(|(retained, ..)| retained == at)
    }
}

/// Feeds rows to the hash by etcd's rules.
#[derive(Debug)]
pub(crate) struct Hasher {
    crc: u32,
    compacted: Revision,
    upto: Revision,
}

impl Hasher {
    pub(crate) fn new(compacted: Revision, upto: Revision) -> Self {
        Self { crc: crc32c_append(0, schema::KEY), compacted, upto }
    }

    /// Hashes a row unless etcd would skip it. `is_retained` is also true if the keep set is empty.
    pub(crate) fn row(&mut self, row: &Row, is_retained: bool) {
        let main = row.at.main;
        let dropped = main <= self.compacted && !is_retained;
        // Skip a delete at the compaction revision: old etcd versions remove it, new ones keep it.
        let ambiguous = main == self.compacted && row.tombstone;
        if main > self.upto || dropped || ambiguous {
            return;
        }
        self.crc = crc32c_append(self.crc, row.at.encode(row.tombstone).as_ref());
        self.crc = crc32c_append(self.crc, &row.bytes);
    }

    pub(crate) fn finish(&self, has_keys: bool) -> HashKv {
        let (compact_revision, hash_revision) = (self.compacted, self.upto);
        HashKv { hash: self.crc, compact_revision, hash_revision, has_keys }
    }
}

impl View {
    /// Answers `HashKV`: with the cached hash of a compaction at `at`, or else with
    /// [`Self::hash_rows`]. As in etcd, a compaction at 0 hides the newest revision while its hash
    /// is cached, so a member must not use this function to learn its own state.
    pub fn hash_kv(&self, at: Revision) -> Result<HashKv, ReadError> {
        self.core.hashes.get(at).map_or_else(|| self.hash_rows(at), Ok)
    }

    /// Hashes all changes up to revision `at`. 0 means the newest; a negative value hashes no rows.
    ///
    /// # Errors
    /// Also returns [`ReadError::Compacted`] if a compaction started meanwhile; retry on a new
    /// view.
    pub fn hash_rows(&self, at: Revision) -> Result<HashKv, ReadError> {
        let compacted = self.compact_revision();
        if at > Revision(0) {
            self.read_at(at.0)?;
        }
        let upto = if at == Revision(0) { self.revision() } else { at };
        let (mut retained, mut empty) = self.live_rows(upto)?;
        let has_keys = !empty;
        if empty && self.swept() < compacted {
            // With no live keys, etcd hashes every row that its compaction has not removed yet.
            // Hash the rows that will remain instead, so that members agree during the compaction.
            (retained, empty) = (self.live_rows(compacted)?.0, false);
        }
        let mut retained = KeepSet::new(retained, empty);
        let mut hasher = Hasher::new(compacted, upto);
        for row in self.tables.scan(RevKey::default(), upto) {
            let row = row?;
            let keep = if row.at.main > compacted {
                true
            } else if retained.is_empty() {
                self.survived_compaction(&row)?
            } else {
                retained.holds(row.at)
            };
            hasher.row(&row, keep);
        }
        Ok(hasher.finish(has_keys))
    }

    /// Returns two values. The first lists the rows that are a key's current value at revision `at`
    /// and are not newer than the last compaction. The second is true if the store is empty at
    /// `at`.
    fn live_rows(&self, at: Revision) -> Result<(RowQueue, bool), ReadError> {
        let (mut rows, mut empty, compacted) = (RowQueue::default(), true, self.compact_revision());
        index::visit_retained(&self.core.index, at, |keep| {
            if !keep.tombstone {
                empty = false;
                if keep.at.main <= compacted {
                    rows.push((keep.at, false, 0));
                }
            }
        })?;
        Ok((rows, empty))
    }

    /// Whether a row survived compaction according to the index. With an empty keep set etcd hashes
    /// all surviving rows, but removed rows stay in this database until the next commit.
    fn survived_compaction(&self, row: &Row) -> Result<bool, ReadError> {
        let key = key_of(&row.bytes).unwrap_or_default();
        let index = self.core.index.read();
        if index.compacted() > self.compact_revision() {
            // The index now reflects a newer compaction, so it cannot answer for this view.
            return Err(index.missing().into());
        }
        Ok(index.key(&key).is_some_and(|index| index.retains(row.at)))
    }

    /// Hashes all buckets, for `Maintenance.Hash`. Meant for tests; not comparable between members.
    pub fn hash(&self) -> Result<u32, ReadError> {
        let mut buckets: BTreeSet<Vec<u8>> =
            self.tables.database.buckets()?.into_iter().map(|bucket| bucket.to_vec()).collect();
        buckets.extend(schema::BUCKETS.iter().map(|bucket| bucket.to_vec()));
        let ignored =
            [schema::CONSISTENT_INDEX, schema::TERM, schema::STORAGE_VERSION, schema::QUOTA_ALARMS];
        let removed = self.tables.removed();
        let mut crc = 0;
        for bucket in buckets {
            crc = crc32c_append(crc, &bucket);
            if bucket == schema::KEY {
                for row in self.tables.scan(RevKey::default(), self.revision()) {
                    let row = row?;
                    if !removed.contains(&row.at) {
                        crc = crc32c_append(crc, row.at.encode(row.tombstone).as_ref());
                        crc = crc32c_append(crc, &row.bytes);
                    }
                }
                continue;
            }
            let mut known = schema::BUCKETS.iter().chain([&schema::V2]);
            let rows = match known.find(|known| **known == bucket) {
                Some(known) => self.tables.bucket_rows(known)?,
                None => self.tables.database.scan(&bucket, &[]).collect::<Result<_, _>>()?,
            };
            for (key, value) in rows {
                if bucket == schema::META && ignored.contains(&key.as_ref()) {
                    continue;
                }
                crc = crc32c_append(crc, &key);
                crc = crc32c_append(crc, &value);
            }
        }
        Ok(crc)
    }
}
