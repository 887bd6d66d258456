//! Builds a snapshot from the keys of one revision, for `ctl snapshot save --prefix`.
//!
//! ```text
//!  keys, in any order ─► sorted by revision ─► a nameless database ─► its image, and the digest
//!        └─► their leases, sorted by ID ─► the caller's TTLs ─┘
//! ```
//!
//! *Invariants.* The database is at the given revision, and compacted there. A member accepts each
//! of its rows. The memory does not grow with the keys or the leases. No temporary file has a name
//! while it holds data, so even a kill leaves none.
//!
//! *Absent.* Members, which a restore adds, users, and a storage version, so that etcd 3.5 can
//! restore the file too.

use std::io::{self, Write};
use std::path::Path;

use aws_lc_rs::digest::{Context, SHA256};
use base::limits::LEASE_TTL_MAX_SECONDS;
use base::{LeaseId, Revision};
use bytes::Bytes;
use cli::bar::{Bar, Unit};
use prost::Message as _;
use proto::leasepb::Lease;
use proto::mvccpb::KeyValue;
use storage::bolt::{self, Batch, Database};
use storage::disk::Real;
use store::{RevKey, schema};

use super::sorter::{Sorted, Sorter};

/// A batch is committed once it has this many rows or bytes.
const BATCH_ROWS_MAX: usize = 20_000;
const BATCH_BYTES_MAX: usize = 8 << 20;
/// The size of the page cache, and of the pieces in which the database is copied.
const PIECE_BYTES: usize = 1 << 20;

/// The first step, which takes the keys.
pub struct KeySorter {
    rows: Sorter,
    leases: Sorter,
    database: Database,
    revision: Revision,
    keys: u64,
}

impl KeySorter {
    /// Begins a snapshot at `revision`, with its temporary files in `directory`.
    pub fn new(directory: &Path, revision: Revision) -> io::Result<Self> {
        let (rows, leases) = (Sorter::new(directory)?, Sorter::new(directory)?);
        let name = tempfile::NamedTempFile::new_in(directory)?;
        let options = bolt::Options { cache_bytes: PIECE_BYTES, sync: false, ..Default::default() };
        let database = Database::open(&Real, name.path(), options).map_err(cause)?;
        name.close()?;
        Ok(Self { rows, leases, database, revision, keys: 0 })
    }

    /// Adds a key. Fails if its revisions are impossible.
    pub fn add(&mut self, mut row: KeyValue) -> io::Result<()> {
        // kine has no versions, but clients take version 0 for a missing key.
        row.version = row.version.max(1);
        let KeyValue { create_revision: created, mod_revision: modified, version, .. } = row;
        if !(1..=modified).contains(&created)
            || modified > self.revision.0
            || version > modified - created + 1
        {
            return Err(invalid(&row, "with impossible revisions"));
        }
        if row.lease != 0 {
            self.leases.push(row.lease, &[])?;
        }
        self.keys += 1;
        self.rows.push(modified, &row.encode_to_vec())
    }

    /// Ends the keys.
    pub fn finish(self) -> io::Result<SnapshotBuilder> {
        let Self { rows, leases, database, revision, keys } = self;
        let mut batch = Batch::default();
        schema::BUCKETS.iter().for_each(|bucket| batch.create_bucket(bucket));
        for name in [schema::SCHEDULED_COMPACT, schema::FINISHED_COMPACT] {
            batch.put(schema::META, schema::name(name), schema::compaction(revision));
        }
        let loader = Loader { database, batch, rows: 0, bytes: 0 };
        let (rows, leases) = (rows.finish()?, leases.finish()?);
        Ok(SnapshotBuilder { rows, leases, last_lease: 0, loader, revision, keys })
    }
}

/// The second step, which takes the TTLs of the leases, and writes the snapshot.
pub struct SnapshotBuilder {
    rows: Sorted,
    leases: Sorted,
    last_lease: i64,
    loader: Loader,
    revision: Revision,
    keys: u64,
}

impl SnapshotBuilder {
    /// Yields each lease of the keys once. The caller must pass it to [`Self::add_lease`].
    pub fn next_lease(&mut self) -> io::Result<Option<LeaseId>> {
        while let Some((id, _)) = self.leases.next()? {
            if std::mem::replace(&mut self.last_lease, id) != id {
                return Ok(Some(LeaseId(id)));
            }
        }
        Ok(None)
    }

    /// Stores a lease.
    pub fn add_lease(&mut self, id: LeaseId, ttl_seconds: i64) -> io::Result<()> {
        let ttl = ttl_seconds.clamp(1, LEASE_TTL_MAX_SECONDS);
        let row = Lease { id: id.0, ttl, remaining_ttl: 0 }.encode_to_vec();
        self.loader.put(schema::LEASE, &schema::lease(id), row.into())
    }

    /// Writes the snapshot to `output`.
    pub fn write(self, output: &mut impl Write) -> io::Result<()> {
        let Self { mut rows, mut loader, revision, keys, .. } = self;
        let bar = Bar::delayed("Sorting the keys", keys, Unit::Pieces);
        let (mut at, mut previous) = (RevKey::default(), Bytes::new());
        while let Some((main, row)) = rows.next()? {
            if row == previous {
                return Err(invalid(&KeyValue::decode(previous)?, "twice"));
            }
            at = if at.main.0 == main { at.next() } else { RevKey::first_of(Revision(main)) };
            previous = row.into();
            loader.put(schema::KEY, at.encode(false).as_ref(), previous.clone())?;
            bar.add(1);
        }
        if at.main < revision {
            // `--bump-revision` counts from the last row, and leaves such an empty row itself.
            loader.put(
                schema::KEY,
                RevKey::first_of(revision).encode(false).as_ref(),
                Bytes::new(),
            )?;
        }
        // Closing the sorted rows frees their disk space for the copy.
        drop((rows, bar));
        let image = loader.database.commit(loader.batch).map_err(cause)?.image();
        let bar = Bar::delayed("Writing the snapshot", image.len(), Unit::Bytes);
        let mut hash = Context::new(&SHA256);
        for offset in (0..image.len()).step_by(PIECE_BYTES) {
            let piece = image.read_at(offset, PIECE_BYTES).map_err(cause)?;
            hash.update(&piece);
            output.write_all(&piece)?;
            bar.add(piece.len() as u64);
        }
        output.write_all(hash.finish().as_ref())
    }
}

/// Writes rows to a database in batches.
struct Loader {
    database: Database,
    batch: Batch,
    rows: usize,
    bytes: usize,
}

impl Loader {
    fn put(&mut self, bucket: &[u8], name: &[u8], row: Bytes) -> io::Result<()> {
        (self.rows, self.bytes) = (self.rows + 1, self.bytes + row.len());
        self.batch.put(bucket, Bytes::copy_from_slice(name), row);
        if self.rows >= BATCH_ROWS_MAX || self.bytes >= BATCH_BYTES_MAX {
            (self.rows, self.bytes) = (0, 0);
            self.database.commit(std::mem::take(&mut self.batch)).map_err(cause)?;
        }
        Ok(())
    }
}

/// The error without the name of the temporary file, which no longer exists.
pub(super) fn cause(error: bolt::Error) -> io::Error {
    match error {
        bolt::Error::Io { source, .. } => source,
        other => io::Error::other(other.finding()),
    }
}

/// The error for a row that no member could load.
fn invalid(row: &KeyValue, how: &str) -> io::Error {
    let reason = format!("the server sent the key {} {how}", base::go::quote(&row.key));
    io::Error::new(io::ErrorKind::InvalidData, reason)
}
