//! The data that reads use: memtables with applied but uncommitted rows, layered over a view of the
//! database.
//!
//! ```text
//!            revisions, ascending ──►
//!  ┌─────────────── database view ───────────────┐┌── frozen ──┐┌── active ──► appended to
//!  │ rows of bucket "key", on disk               ││ in commit  ││ by the writer
//! ```
//!
//! *Invariants.*
//! 1. A row of bucket `key` is in exactly one of the three layers. Revisions ascend from the
//!    database to the active table, so merging the layers is concatenation.
//! 2. A memtable never changes or removes a row of bucket `key`. Compacted rows disappear when the
//!    table is committed; until then, code that visits every row (hashing) must skip them.
//! 3. There is at most one frozen table.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use base::Revision;
use bytes::{Bytes, BytesMut};
use storage::bolt;

use crate::error::Damage;
use crate::mvcc::revision::{PUT_LEN, TOMBSTONE_LEN};
use crate::mvcc::{RevKey, running};
use crate::schema;
use crate::sync::{AtomicI64, AtomicU64, AtomicUsize, Mutex, Ordering, RwLock};
use crate::tombstones::Tombstones;

/// The space that a row takes in a database page besides its key and value.
const ELEMENT_BYTES: usize = 16;

/// This many removals of small rows cost a commit about as much as one other change, because
/// removed rows are adjacent and entire pages are dropped at once. Each KiB of a removed row costs
/// as much as one change, because the commit may have to read it from the disk.
const REMOVALS_PER_CHANGE: usize = 8;

/// The number of small rows that are as much work to write, hash or remove as a row of this size.
/// A commit reads the rows that it removes, so their number alone would not bound its duration.
pub(crate) const fn effort_of(row_bytes: usize) -> usize {
    1 + row_bytes / 1024
}

/// The most rows that a scan copies out of a memtable while holding its lock.
const COPY_MAX: usize = 256;

/// The deletes of a revision are packed from this position on.
const PACKED_SUB_MIN: i64 = 32;

/// The memory for the packed deletes that a commit unpacks at a time.
const PART_BYTES_MAX: usize = 2 << 20;

/// The approximate memory that a commit needs for a row besides its value.
const COMMIT_ROW_BYTES: usize = 192;

/// A revision after all rows.
const END: RevKey = RevKey::first_of(Revision(i64::MAX));

/// The changes to buckets other than `key`, by bucket and row key. `None` deletes the row.
type OtherBuckets = BTreeMap<(&'static [u8], Bytes), Option<Bytes>>;

/// Every change to the [`running::BUCKETS`], in order.
type Journal = Vec<((&'static [u8], Bytes), Option<Bytes>)>;

/// A row of bucket `key`, which records one put or delete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Row {
    /// The revision of the change, which is the row's key in the database.
    pub(crate) at: RevKey,
    /// Whether the change is a delete.
    pub(crate) tombstone: bool,
    /// The encoded `mvccpb.KeyValue`.
    pub(crate) bytes: Bytes,
}

/// The changes that were applied since the last freeze and are not yet in the database.
#[derive(Debug)]
pub(crate) struct Memtable {
    rows: RwLock<Vec<Row>>,
    /// The rows of large deletions. The first row of each revision is in `rows`.
    packed: RwLock<Tombstones>,
    removed: Mutex<Vec<(RevKey, bool)>>,
    other_buckets: Mutex<OtherBuckets>,
    journal: Mutex<Journal>,
    journal_len: AtomicUsize,
    /// The revision of the first row, or `i64::MAX` while there is no row.
    first: AtomicI64,
    changes: AtomicUsize,
    /// The [effort](effort_of) of the changes in quarters, of which each KiB counts only three. A
    /// compaction must outpace the writes, partly to make up for listing its rows. Listing does not
    /// take longer for large rows, so they need a smaller margin.
    written_quarters: AtomicUsize,
    /// What the removals cost a commit, in removals of small rows.
    removal_cost: AtomicUsize,
    bytes: AtomicUsize,
    /// The approximate database space that the new rows will take. Removals are not subtracted.
    row_bytes: AtomicU64,
    /// [`Tables::exempt_bytes`] after this table's commit, if a compaction has finished in it.
    pub(crate) exempt_bytes: Mutex<Option<u64>>,
}

impl Default for Memtable {
    fn default() -> Self {
        Self {
            rows: RwLock::default(),
            packed: RwLock::default(),
            removed: Mutex::default(),
            other_buckets: Mutex::default(),
            journal: Mutex::default(),
            journal_len: AtomicUsize::new(0),
            first: AtomicI64::new(i64::MAX),
            changes: AtomicUsize::new(0),
            written_quarters: AtomicUsize::new(0),
            removal_cost: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
            row_bytes: AtomicU64::new(0),
            exempt_bytes: Mutex::default(),
        }
    }
}

impl Memtable {
    /// Appends a row of bucket `key`, which changes `key`.
    pub(crate) fn push(&self, key: &[u8], row: Row) {
        self.count_row(PUT_LEN + row.bytes.len());
        if row.tombstone && row.at.sub >= PACKED_SUB_MIN {
            return self.count(self.packed.write().push(row.at, key));
        }
        self.count(row.bytes.len() + size_of::<Row>());
        let mut rows = self.rows.write();
        match rows.last() {
            Some(last) => assert!(last.at < row.at, "rows are appended in the order of revisions"),
            None => self.first.store(row.at.main.0, Ordering::Release),
        }
        rows.push(row);
    }

    /// Schedules a row of bucket `key` for removal by the next commit, whichever layer holds it.
    pub(crate) fn remove(&self, at: RevKey, tombstone: bool, effort: usize) {
        self.bytes.fetch_add(size_of::<(RevKey, bool)>(), Ordering::Relaxed);
        self.removal_cost.fetch_add(1 + (effort - 1) * REMOVALS_PER_CHANGE, Ordering::Relaxed);
        self.removed.lock().push((at, tombstone));
    }

    /// Sets a row in a bucket other than `key`.
    pub(crate) fn put(&self, bucket: &'static [u8], key: Bytes, value: Bytes) {
        let bytes = key.len() + value.len();
        self.count(bytes);
        self.record(bucket, &key, Some(&value));
        if self.other_buckets.lock().insert((bucket, key), Some(value)).is_none() {
            self.count_row(bytes);
        }
    }

    /// Deletes a row from a bucket other than `key`.
    pub(crate) fn delete(&self, bucket: &'static [u8], key: Bytes) {
        self.count(key.len());
        self.record(bucket, &key, None);
        self.other_buckets.lock().insert((bucket, key), None);
    }

    fn record(&self, bucket: &'static [u8], key: &Bytes, value: Option<&Bytes>) {
        if running::BUCKETS.contains(&bucket) {
            self.journal.lock().push(((bucket, key.clone()), value.cloned()));
            self.journal_len.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn journal_len(&self) -> usize {
        self.journal_len.load(Ordering::Relaxed)
    }

    pub(crate) fn take_journal(&self) -> Journal {
        std::mem::take(&mut *self.journal.lock())
    }

    pub(crate) fn removals(&self) -> usize {
        self.removed.lock().len()
    }

    pub(crate) fn written_effort(&self) -> usize {
        self.written_quarters.load(Ordering::Relaxed) / 4
    }

    /// The rows of all calls of [`Self::remove`], in order.
    pub(crate) fn removed_rows(&self) -> Vec<(RevKey, bool)> {
        self.removed.lock().clone()
    }

    /// Calls `show` with each new row of bucket `key`, in order. The table must be frozen.
    pub(crate) fn visit_rows(&self, mut show: impl FnMut(&Row)) {
        let (rows, packed) = (self.rows.read(), self.packed.read());
        let mut rows = rows.iter().peekable();
        for delete in packed.rows(RevKey::default(), END) {
            std::iter::from_fn(|| rows.next_if(|row| row.at < delete.at)).for_each(&mut show);
            show(&delete);
        }
        rows.for_each(show);
    }

    /// Copies this table's changes to `bucket`, which must not be `key`, into `other`.
    pub(crate) fn copy_bucket(&self, bucket: &'static [u8], other: &Self) {
        for ((_, key), value) in
            self.other_buckets.lock().iter().filter(|((of, _), _)| *of == bucket)
        {
            match value {
                Some(value) => other.put(bucket, key.clone(), value.clone()),
                None => other.delete(bucket, key.clone()),
            }
        }
    }

    /// The number of changes, with removals weighted by what they cost a commit.
    pub(crate) fn len(&self) -> usize {
        let removed = self.removal_cost.load(Ordering::Relaxed);
        self.changes.load(Ordering::Relaxed) + removed.div_ceil(REMOVALS_PER_CHANGE)
    }

    fn count(&self, bytes: usize) {
        self.changes.fetch_add(1, Ordering::Relaxed);
        self.written_quarters.fetch_add(1 + 3 * effort_of(bytes), Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    fn count_row(&self, bytes: usize) {
        self.row_bytes.fetch_add((ELEMENT_BYTES + bytes) as u64, Ordering::Relaxed);
    }

    /// The memory used by the table's changes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    fn may_hold(&self, at: RevKey) -> bool {
        self.first.load(Ordering::Acquire) <= at.main.0
    }

    fn row(&self, at: RevKey) -> Option<Bytes> {
        if !self.may_hold(at) {
            return None;
        }
        let rows = self.rows.read();
        match rows.binary_search_by_key(&at, |row| row.at) {
            Ok(position) => Some(rows[position].bytes.clone()),
            Err(_) => self.packed.read().rows(at, at).next().map(|row| row.bytes),
        }
    }

    /// Copies up to `max` rows, starting at revision `from`.
    fn rows_from(&self, from: RevKey, max: usize) -> Vec<Row> {
        let rows = self.rows.read();
        let start = rows.partition_point(|row| row.at < from);
        let mut copied: Vec<Row> = rows[start..].iter().take(max).cloned().collect();
        let upto = rows.get(start + max).map_or(END, |row| row.at);
        copied.extend(self.packed.read().rows(from, upto).take(max));
        copied.sort_by_key(|row| row.at);
        copied.truncate(max);
        copied
    }

    /// Unpacks the packed deletes into batches of bounded size.
    pub(crate) fn packed_batches(&self) -> impl Iterator<Item = bolt::Batch> {
        let mut from = RevKey::default();
        std::iter::from_fn(move || {
            let (mut batch, mut bytes) = (bolt::Batch::default(), 0);
            for row in self.packed.read().rows(from, END) {
                (from, bytes) = (row.at.next(), bytes + row.bytes.len() + COMMIT_ROW_BYTES);
                let name = Bytes::copy_from_slice(row.at.encode(true).as_ref());
                batch.put(schema::KEY, name, row.bytes);
                if bytes >= PART_BYTES_MAX {
                    break;
                }
            }
            (bytes > 0).then(|| {
                batch.create_bucket(schema::KEY);
                batch
            })
        })
    }

    /// Frees the table's memory in small steps, calling `pause` between them.
    pub(crate) fn free(self, pause: fn()) {
        let mut rows = std::mem::take(&mut *self.rows.write());
        while !rows.is_empty() {
            rows.truncate(rows.len().saturating_sub(bolt::STEP));
            pause();
        }
        let mut other_buckets = std::mem::take(&mut *self.other_buckets.lock());
        while !other_buckets.is_empty() {
            (0..bolt::STEP).for_each(|_| drop(other_buckets.pop_first()));
            pause();
        }
    }

    /// Adds the changes that are not packed to a database batch, calling `pause` regularly. They
    /// must follow [`Self::packed_batches`], whose rows they may remove.
    pub(crate) fn to_batch(&self, batch: &mut bolt::Batch, pause: fn()) {
        let mut handled = 0;
        let mut step = || {
            handled += 1;
            if handled % bolt::STEP == 0 {
                pause();
            }
        };
        let rows = self.rows.read();
        let removed = self.removed.lock();
        // Allocate one buffer for all row keys and hand out slices of it.
        let mut keys = BytesMut::with_capacity((rows.len() + removed.len()) * TOMBSTONE_LEN);
        let mut encode = |at: RevKey, tombstone: bool| {
            keys.extend_from_slice(at.encode(tombstone).as_ref());
            keys.split_to(if tombstone { TOMBSTONE_LEN } else { PUT_LEN }).freeze()
        };
        // Add changes in key order where possible, which is cheapest for the batch. But removals of
        // this table's own rows must come last, so that they override the puts.
        let first = rows.first().map_or(RevKey::default(), |row| row.at);
        for &(at, tombstone) in removed.iter().filter(|(at, _)| *at < first) {
            batch.delete(schema::KEY, encode(at, tombstone));
            step();
        }
        for row in rows.iter() {
            batch.put(schema::KEY, encode(row.at, row.tombstone), row.bytes.clone());
            step();
        }
        for &(at, tombstone) in removed.iter().filter(|(at, _)| *at >= first) {
            batch.delete(schema::KEY, encode(at, tombstone));
            step();
        }
        // Copy in chunks, so that the lock is not held during `pause` and readers are not blocked.
        let mut from = Bound::Unbounded;
        loop {
            let other_buckets = self.other_buckets.lock();
            let some = other_buckets.range((from, Bound::Unbounded)).take(bolt::STEP);
            let some: Vec<_> = some.map(|(name, value)| (name.clone(), value.clone())).collect();
            drop(other_buckets);
            let Some((last, _)) = some.last() else { return };
            from = Bound::Excluded(last.clone());
            for ((bucket, key), value) in some {
                match value {
                    Some(value) => batch.put(bucket, key, value),
                    None => batch.delete(bucket, key),
                }
            }
            pause();
        }
    }
}

/// The three layers that can hold a row. Cheap to replace, and shared by all views of a commit.
pub(crate) struct Tables {
    /// The memtable that the writer appends to.
    pub(crate) active: Arc<Memtable>,
    /// The memtable that is being committed.
    pub(crate) frozen: Option<Arc<Memtable>>,
    /// The committed state of the database.
    pub(crate) database: bolt::View,
    /// The size of the deletes at the revision of the last compaction that `database` has finished.
    /// Only a compaction at a later revision removes them, and an alarm may keep that revision from
    /// being written. So they do not count against the quota.
    pub(crate) exempt_bytes: u64,
}

/// The database space that a delete takes, if its encoded `mvccpb.KeyValue` has this length.
pub(crate) const fn delete_bytes(row_bytes: usize) -> u64 {
    (ELEMENT_BYTES + TOMBSTONE_LEN + row_bytes) as u64
}

impl Tables {
    /// Tables without uncommitted changes, and without exempt rows.
    pub(crate) fn of(database: bolt::View) -> Self {
        Self { active: Arc::default(), frozen: None, database, exempt_bytes: 0 }
    }

    /// The bytes in use in the database that count against the quota, plus the estimated size of
    /// the uncommitted rows.
    pub(crate) fn used_bytes(&self) -> u64 {
        let tables = [self.frozen.as_ref(), Some(&self.active)].into_iter().flatten();
        let rows: u64 = tables.map(|table| table.row_bytes.load(Ordering::Relaxed)).sum();
        self.database.in_use_bytes().saturating_sub(self.exempt_bytes) + rows
    }

    /// Returns tables that hold all rows of bucket `key` up to `revision`. If all these rows are in
    /// the database, the result does not keep the memtables alive.
    pub(crate) fn up_to(self: &Arc<Self>, revision: Revision) -> Arc<Self> {
        let mut tables = [self.frozen.as_ref(), Some(&self.active)].into_iter().flatten();
        if tables.any(|table| table.may_hold(RevKey::first_of(revision))) {
            return Arc::clone(self);
        }
        Arc::new(Self::of(self.database.clone()))
    }

    /// The value of a row in a bucket other than `key`.
    pub(crate) fn get(
        &self,
        bucket: &'static [u8],
        key: &[u8],
    ) -> Result<Option<Bytes>, bolt::Error> {
        let name = (bucket, Bytes::copy_from_slice(key));
        for table in [Some(&self.active), self.frozen.as_ref()].into_iter().flatten() {
            if let Some(value) = table.other_buckets.lock().get(&name) {
                return Ok(value.clone());
            }
        }
        self.database.get(bucket, key)
    }

    /// All rows of a bucket other than `key`, ascending.
    pub(crate) fn bucket_rows(
        &self,
        bucket: &'static [u8],
    ) -> Result<BTreeMap<Bytes, Bytes>, bolt::Error> {
        let mut rows = self.database.scan(bucket, &[]).collect::<Result<BTreeMap<_, _>, _>>()?;
        for table in [self.frozen.as_ref(), Some(&self.active)].into_iter().flatten() {
            for ((_, key), value) in
                table.other_buckets.lock().iter().filter(|((of, _), _)| *of == bucket)
            {
                match value {
                    Some(value) => rows.insert(key.clone(), value.clone()),
                    None => rows.remove(key),
                };
            }
        }
        Ok(rows)
    }

    /// Creates a reader for point lookups in bucket `key`.
    pub(crate) fn reader(&self) -> Reader<'_> {
        Reader { tables: self, database: self.database.lookup(schema::KEY), coming: Vec::new() }
    }

    /// Scans bucket `key` in revision order, from `from` up to and including revision `upto`.
    pub(crate) fn scan(&self, from: RevKey, upto: Revision) -> Scan<'_> {
        let database = self.database.scan(schema::KEY, from.encode(false).as_ref());
        Scan { tables: self, from, upto, database: Some(database), copied: Vec::new().into_iter() }
    }

    /// The rows that compactions have removed but that no commit has deleted yet.
    pub(crate) fn removed(&self) -> BTreeSet<RevKey> {
        let tables = [self.frozen.as_ref(), Some(&self.active)];
        tables
            .into_iter()
            .flatten()
            .flat_map(|table| table.removed_rows())
            .map(|(at, _)| at)
            .collect()
    }
}

/// Looks up rows of bucket `key` by revision, remembering its position in the database.
pub(crate) struct Reader<'a> {
    tables: &'a Tables,
    database: bolt::Lookup,
    /// The puts that will be looked up next, in reverse order.
    coming: Vec<RevKey>,
}

impl Reader<'_> {
    /// Announces the puts to be read next, so that rows adjacent in the file share one read.
    pub(crate) fn expect(&mut self, puts: impl DoubleEndedIterator<Item = RevKey>) {
        self.coming.clear();
        self.coming.extend(puts.rev());
    }

    /// Returns the row of the put at revision `at`.
    pub(crate) fn row(&mut self, at: RevKey) -> Result<Option<Bytes>, bolt::Error> {
        self.change(at, false)
    }

    /// Returns the row of the put, or with `tombstone` of the delete, at revision `at`.
    #[inline]
    pub(crate) fn change(
        &mut self,
        at: RevKey,
        tombstone: bool,
    ) -> Result<Option<Bytes>, bolt::Error> {
        self.coming.pop_if(|next| *next == at);
        let tables = [Some(&self.tables.active), self.tables.frozen.as_ref()];
        for table in tables.into_iter().flatten() {
            if let Some(row) = table.row(at) {
                return Ok(Some(row));
            }
        }
        let coming = self.coming.iter().rev().map(|put| put.encode(false));
        self.database.get_before(at.encode(tombstone).as_ref(), coming)
    }
}

/// Iterates over the rows of bucket `key`.
pub(crate) struct Scan<'a> {
    tables: &'a Tables,
    from: RevKey,
    upto: Revision,
    database: Option<bolt::Scan>,
    copied: std::vec::IntoIter<Row>,
}

impl Iterator for Scan<'_> {
    type Item = Result<Row, Damage>;

    fn next(&mut self) -> Option<Self::Item> {
        let row = self.next_row()?;
        Some(match row {
            Ok(row) if row.at.main > self.upto => return None,
            Ok(row) => {
                self.from = row.at.next();
                Ok(row)
            }
            Err(error) => Err(error),
        })
    }
}

impl Scan<'_> {
    fn next_row(&mut self) -> Option<Result<Row, Damage>> {
        if let Some(database) = &mut self.database {
            match database.next() {
                Some(Ok((key, bytes))) => {
                    return Some(match RevKey::decode(&key) {
                        Some((at, tombstone)) => Ok(Row { at, tombstone, bytes }),
                        None => Err(Damage::RowName(key)),
                    });
                }
                Some(Err(error)) => return Some(Err(error.into())),
                None => self.database = None,
            }
        }
        if let Some(row) = self.copied.next() {
            return Some(Ok(row));
        }
        for table in [self.tables.frozen.as_ref(), Some(&self.tables.active)].into_iter().flatten()
        {
            let rows = table.rows_from(self.from, COPY_MAX);
            if !rows.is_empty() {
                self.copied = rows.into_iter();
                return self.copied.next().map(Ok);
            }
        }
        None
    }
}
