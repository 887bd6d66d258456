//! What readers read from: rows that are applied and not yet committed, over a view of the
//! database.
//!
//! ```text
//!            revisions, ascending ──►
//!  ┌─────────────── database view ───────────────┐┌── frozen ──┐┌── active ──► appended to
//!  │ rows of bucket "key", on disk               ││ in commit  ││ by the writer
//! ```
//!
//! *Invariants.*
//! 1. A row of `key` is in exactly one of the three, ascending from the database to the active
//!    table: merging them is concatenation.
//! 2. A row is never changed or removed in a table. What a compaction removes goes when the
//!    table's batch is committed, and is hidden until then by those who count every row (hashes).
//! 3. One frozen table at most.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use base::Revision;
use bytes::{Bytes, BytesMut};
use storage::bolt;

use crate::mvcc::RevKey;
use crate::mvcc::revision::{PUT_LEN, TOMBSTONE_LEN};
use crate::schema;
use crate::sync::{AtomicI64, AtomicU64, AtomicUsize, Mutex, Ordering, RwLock};

/// What a row takes on a page beside its key and its value.
const ELEMENT_BYTES: usize = 16;

/// So many removals are as much work for a commit as one other change: they stand side by side, and
/// full pages go at once.
const REMOVALS_PER_CHANGE: usize = 8;

/// Rows that one look into a table copies out under its lock.
const COPY_MAX: usize = 256;

/// A change of a bucket other than `key`: a value, or `None` for a removal.
type Plain = BTreeMap<(&'static [u8], Bytes), Option<Bytes>>;

/// One stored change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Row {
    /// Its name.
    pub(crate) at: RevKey,
    /// It deletes its key.
    pub(crate) tombstone: bool,
    /// The encoded `mvccpb.KeyValue`.
    pub(crate) bytes: Bytes,
}

/// Rows applied since the last freeze.
#[derive(Debug)]
pub(crate) struct Memtable {
    rows: RwLock<Vec<Row>>,
    removed: Mutex<Vec<(RevKey, bool)>>,
    plain: Mutex<Plain>,
    /// The first row's revision, or the maximum while there is none.
    first: AtomicI64,
    changes: AtomicUsize,
    removals: AtomicUsize,
    bytes: AtomicUsize,
    /// What its rows will take in the database, about. Removals only count when they are there.
    row_bytes: AtomicU64,
}

impl Default for Memtable {
    fn default() -> Self {
        Self {
            rows: RwLock::default(),
            removed: Mutex::default(),
            plain: Mutex::default(),
            first: AtomicI64::new(i64::MAX),
            changes: AtomicUsize::new(0),
            removals: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
            row_bytes: AtomicU64::new(0),
        }
    }
}

impl Memtable {
    /// Appends a row of bucket `key`.
    pub(crate) fn push(&self, row: Row) {
        self.count(row.bytes.len() + size_of::<Row>());
        self.count_row(PUT_LEN + row.bytes.len());
        let mut rows = self.rows.write();
        match rows.last() {
            Some(last) => assert!(last.at < row.at, "rows are appended in the order of revisions"),
            None => self.first.store(row.at.main.0, Ordering::Release),
        }
        rows.push(row);
    }

    /// Removes a row of bucket `key`, wherever it is, at the next commit.
    pub(crate) fn remove(&self, at: RevKey, tombstone: bool) {
        self.bytes.fetch_add(size_of::<(RevKey, bool)>(), Ordering::Relaxed);
        self.removals.fetch_add(1, Ordering::Relaxed);
        self.removed.lock().push((at, tombstone));
    }

    /// Sets a row of another bucket.
    pub(crate) fn put(&self, bucket: &'static [u8], key: Bytes, value: Bytes) {
        let bytes = key.len() + value.len();
        self.count(bytes);
        if self.plain.lock().insert((bucket, key), Some(value)).is_none() {
            self.count_row(bytes);
        }
    }

    /// Removes a row of another bucket.
    pub(crate) fn delete(&self, bucket: &'static [u8], key: Bytes) {
        self.count(key.len());
        self.plain.lock().insert((bucket, key), None);
    }

    /// Copies its rows of buckets other than `key` into another table.
    pub(crate) fn copy_plain(&self, bucket: &'static [u8], other: &Self) {
        for ((_, key), value) in self.plain.lock().iter().filter(|((of, _), _)| *of == bucket) {
            match value {
                Some(value) => other.put(bucket, key.clone(), value.clone()),
                None => other.delete(bucket, key.clone()),
            }
        }
    }

    /// How many changes the table holds, as work for a commit.
    pub(crate) fn len(&self) -> usize {
        let removals = self.removals.load(Ordering::Relaxed);
        self.changes.load(Ordering::Relaxed) + removals.div_ceil(REMOVALS_PER_CHANGE)
    }

    fn count(&self, bytes: usize) {
        self.changes.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    fn count_row(&self, bytes: usize) {
        self.row_bytes.fetch_add((ELEMENT_BYTES + bytes) as u64, Ordering::Relaxed);
    }

    /// The memory that its rows take.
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
        let position = rows.binary_search_by_key(&at, |row| row.at).ok()?;
        Some(rows[position].bytes.clone())
    }

    /// Up to `max` rows from `from` on.
    fn rows_from(&self, from: RevKey, max: usize) -> Vec<Row> {
        let rows = self.rows.read();
        let start = rows.partition_point(|row| row.at < from);
        rows[start..].iter().take(max).cloned().collect()
    }

    /// Frees the rows, with pauses.
    pub(crate) fn free(self, pause: fn()) {
        let mut rows = std::mem::take(&mut *self.rows.write());
        while !rows.is_empty() {
            rows.truncate(rows.len().saturating_sub(bolt::STEP));
            pause();
        }
        let mut plain = std::mem::take(&mut *self.plain.lock());
        while !plain.is_empty() {
            (0..bolt::STEP).for_each(|_| drop(plain.pop_first()));
            pause();
        }
    }

    /// The table as a batch for the database, made with pauses.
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
        // One allocation for all keys; each is a slice of it.
        let mut keys = BytesMut::with_capacity((rows.len() + removed.len()) * TOMBSTONE_LEN);
        let mut encode = |at: RevKey, tombstone: bool| {
            keys.extend_from_slice(at.encode(tombstone).as_ref());
            keys.split_to(if tombstone { TOMBSTONE_LEN } else { PUT_LEN }).freeze()
        };
        // Ascending as far as may be (that is cheap), but a row that is appended and removed
        // within the table must end removed.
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
        // Others look into it meanwhile: the lock is not held while they run.
        let mut from = Bound::Unbounded;
        loop {
            let plain = self.plain.lock();
            let some = plain.range((from, Bound::Unbounded)).take(bolt::STEP);
            let some: Vec<_> = some.map(|(name, value)| (name.clone(), value.clone())).collect();
            drop(plain);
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

/// The three parts that a row can be in. Cheap to replace, shared by all views of one commit.
pub(crate) struct Tables {
    /// Appended to by the writer.
    pub(crate) active: Arc<Memtable>,
    /// Being committed.
    pub(crate) frozen: Option<Arc<Memtable>>,
    /// What is on disk.
    pub(crate) database: bolt::View,
}

impl Tables {
    /// Bytes of the database that hold data, and of rows that are to be written to it.
    pub(crate) fn used_bytes(&self) -> u64 {
        let tables = [self.frozen.as_ref(), Some(&self.active)].into_iter().flatten();
        let rows: u64 = tables.map(|table| table.row_bytes.load(Ordering::Relaxed)).sum();
        self.database.in_use_bytes() + rows
    }

    /// Tables with all rows of bucket `key` up to `revision`. If these are all in the database, the
    /// result does not keep the memtables alive.
    pub(crate) fn up_to(self: &Arc<Self>, revision: Revision) -> Arc<Self> {
        let mut tables = [self.frozen.as_ref(), Some(&self.active)].into_iter().flatten();
        if tables.any(|table| table.may_hold(RevKey::first_of(revision))) {
            return Arc::clone(self);
        }
        Arc::new(Self { active: Arc::default(), frozen: None, database: self.database.clone() })
    }

    /// The value of a row in a bucket other than `key`.
    pub(crate) fn plain(
        &self,
        bucket: &'static [u8],
        key: &[u8],
    ) -> Result<Option<Bytes>, bolt::Error> {
        let name = (bucket, Bytes::copy_from_slice(key));
        for table in [Some(&self.active), self.frozen.as_ref()].into_iter().flatten() {
            if let Some(value) = table.plain.lock().get(&name) {
                return Ok(value.clone());
            }
        }
        self.database.get(bucket, key)
    }

    /// All rows of a bucket other than `key`, ascending.
    pub(crate) fn plain_rows(
        &self,
        bucket: &'static [u8],
    ) -> Result<BTreeMap<Bytes, Bytes>, bolt::Error> {
        let mut rows = self.database.scan(bucket, &[]).collect::<Result<BTreeMap<_, _>, _>>()?;
        for table in [self.frozen.as_ref(), Some(&self.active)].into_iter().flatten() {
            for ((_, key), value) in table.plain.lock().iter().filter(|((of, _), _)| *of == bucket)
            {
                match value {
                    Some(value) => rows.insert(key.clone(), value.clone()),
                    None => rows.remove(key),
                };
            }
        }
        Ok(rows)
    }

    /// Single rows of bucket `key`.
    pub(crate) fn reader(&self) -> Reader<'_> {
        Reader { tables: self, database: self.database.lookup(schema::KEY), coming: Vec::new() }
    }

    /// All rows of bucket `key` from `from` up to the revision `upto`, ascending.
    pub(crate) fn scan(&self, from: RevKey, upto: Revision) -> Scan<'_> {
        let database = self.database.scan(schema::KEY, from.encode(false).as_ref());
        Scan { tables: self, from, upto, database: Some(database), copied: Vec::new().into_iter() }
    }

    /// The rows that compactions have removed and no commit has taken out yet.
    pub(crate) fn removed(&self) -> BTreeSet<RevKey> {
        let tables = [self.frozen.as_ref(), Some(&self.active)];
        tables.into_iter().flatten().flat_map(|table| removed_of(table)).collect()
    }
}

fn removed_of(table: &Memtable) -> Vec<RevKey> {
    table.removed.lock().iter().map(|&(at, _)| at).collect()
}

/// Reads rows one by one; remembers where it was in the database.
pub(crate) struct Reader<'a> {
    tables: &'a Tables,
    database: bolt::Lookup,
    /// The puts that it will be asked for, the next one last.
    coming: Vec<RevKey>,
}

impl Reader<'_> {
    /// Says which puts are read next: those that lie together in the file take one read.
    pub(crate) fn expect(&mut self, puts: impl DoubleEndedIterator<Item = RevKey>) {
        self.coming.clear();
        self.coming.extend(puts.rev());
    }

    /// The put named `at`.
    pub(crate) fn row(&mut self, at: RevKey) -> Result<Option<Bytes>, bolt::Error> {
        self.change(at, false)
    }

    /// The put or the delete named `at`.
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

/// A scan cannot go on.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ScanError {
    /// The database cannot be read.
    #[error(transparent)]
    Database(#[from] bolt::Error),
    /// A row key is not a revision.
    #[error("bucket key holds a row that is not named by a revision: {0:?}")]
    Name(Bytes),
}

impl Iterator for Scan<'_> {
    type Item = Result<Row, ScanError>;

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
    fn next_row(&mut self) -> Option<Result<Row, ScanError>> {
        if let Some(database) = &mut self.database {
            match database.next() {
                Some(Ok((key, bytes))) => {
                    return Some(match RevKey::decode(&key) {
                        Some((at, tombstone)) => Ok(Row { at, tombstone, bytes }),
                        None => Err(ScanError::Name(key)),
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
