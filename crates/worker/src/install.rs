//! A database received from a leader: verified before raft receives the snapshot, and installed in
//! place of the present one.
//!
//! ```text
//!  tmp* ─► verify_received ─► %016x.snap.db ─► raft ─► log: .snap, record, hard state, sync
//!   (synced)                                                            └─► put_in_place = db
//! ```
//!
//! *Invariants.*
//! 1. A received database replaces the other only when the log has its record: a member that is
//!    stopped in between finds the one or the other when it starts (see [`crate::bootstrap`]).
//! 2. What was verified is what is installed: no other thread writes to the file in between, or
//!    opens it under the name that will be moved.
//!
//! *Contract.* `OpenSnapshotBackend`, `RecoverSnapshotBackend` of `server/storage/backend.go` of
//! etcd v3.7, which verifies less.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::LogIndex;
use storage::bolt::{self, Database};
use storage::datadir::DataDir;
use storage::disk::Disk;
use store::Store;
use store::v2::Census;
use thiserror::Error;

/// The location of a member's database.
#[derive(Clone)]
pub struct DataFiles {
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The member's directory.
    pub dir: DataDir,
    /// How the database is opened.
    pub database: bolt::Options,
}

/// A received database cannot be used. One line.
#[derive(Debug, Error)]
pub enum ReceivedError {
    /// It is not there, cannot be read, or is damaged.
    #[error("received database: {0}")]
    Database(#[from] bolt::Error),
    /// It holds what this version cannot serve: it is refused, and an error is logged.
    #[error("received database: {0}")]
    State(#[from] store::OpenError),
    /// Its last entry is not that of the snapshot message.
    #[error("received database: it has entry {found}, the snapshot is at {expected}")]
    Index {
        /// The last entry it has.
        found: LogIndex,
        /// The snapshot's index.
        expected: LogIndex,
    },
    /// Its sender is an etcd before 3.6 with keys of the v2 API.
    #[error(
        "received snapshot: it has keys of the v2 API ({0}), which would be lost: delete them with \
         etcd, or stop all members and migrate the keys"
    )]
    V2Keys(Census),
    /// It cannot be moved.
    #[error("received database: cannot {action} {}: {source}", path.display())]
    Move {
        /// The file.
        path: PathBuf,
        /// The operation, as an infinitive.
        action: &'static str,
        /// The error of the system.
        source: io::Error,
    },
}

/// The page cache of a database that is only verified.
const VERIFY_CACHE_BYTES: usize = 4 << 20;

/// Verifies the complete database at `path`, received with the snapshot at `index` and not renamed
/// yet: that it is undamaged, belongs to the snapshot, and can be served by a server of that
/// version. To be called before it gets its name, and that before
/// [`node::Input::SnapshotReceived`]: afterwards there is no way back. Takes as long as reading the
/// file.
pub fn verify_received(
    files: &DataFiles,
    path: &Path,
    index: LogIndex,
    server_version: (u64, u64),
) -> Result<(), ReceivedError> {
    let failed = |action, source| ReceivedError::Move { path: path.to_owned(), action, source };
    match files.disk.exists(path) {
        Ok(true) => {}
        Ok(false) => return Err(failed("find", io::ErrorKind::NotFound.into())),
        Err(error) => return Err(failed("find", error)),
    }
    let options = bolt::Options { cache_bytes: VERIFY_CACHE_BYTES, ..files.database };
    let database = Database::open(&*files.disk, path, options)?;
    let found = Store::inspect(&database.view(), server_version)?;
    if found == index { Ok(()) } else { Err(ReceivedError::Index { found, expected: index }) }
}

/// Renames the database received with the snapshot at `index` to that of the member, durably, and
/// opens it.
pub(crate) fn put_in_place(files: &DataFiles, index: LogIndex) -> Result<Database, ReceivedError> {
    let (received, path) = (files.dir.received(index), files.dir.database());
    let failed = |path, action, source| ReceivedError::Move { path, action, source };
    let renamed = files.disk.rename(&received, &path);
    renamed.map_err(|source| failed(received, "rename", source))?;
    let snap = files.dir.snap();
    files.disk.sync_dir(&snap).map_err(|source| failed(snap, "sync", source))?;
    let sums = files.dir.sums();
    let forgotten = files.dir.forget_sums(&*files.disk);
    forgotten.map_err(|source| failed(sums.clone(), "remove", source))?;
    let mut database = Database::open_with_sums(&files.disk, &path, sums, files.database)?;
    // Saves the checksums now: in an idle cluster the next commit may be far away.
    database.write_again()?;
    let found = Store::consistent_index(&database.view())?;
    if found == index { Ok(database) } else { Err(ReceivedError::Index { found, expected: index }) }
}
