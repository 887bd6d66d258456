//! Receives a database from another member, verifies it before raft sees its snapshot, and later
//! installs it in place of the current database.
//!
//! ```text
//!  tmp* ─► verify_received ─► %016x.snap.db ─► raft ─► log: .snap, record, hard state, sync
//!   (synced)                                                            └─► put_in_place = db
//! ```
//!
//! *Invariants.*
//! 1. A received database replaces the current one only after the log has recorded its snapshot. A
//!    member that crashes in between can recover at its next start (see [`crate::bootstrap`]).
//! 2. The installed file is the verified file: in between, no other thread writes to it or opens it
//!    under its temporary name.
//!
//! *Contract.* `OpenSnapshotBackend`, `RecoverSnapshotBackend` of `server/storage/backend.go` of
//! etcd v3.7, which verifies less.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::{Generation, LogIndex, Moment};
use node::Input;
use proto::raftpb::Message;
use storage::bolt::{self, Database, Incoming, Seal};
use storage::datadir::DataDir;
use storage::disk::{Disk, Open};
use store::Store;
use store::v2::Census;
use thiserror::Error;

use crate::old_members::check_snapshot;
use crate::pump::snapshot_index;

/// The location of a member's database.
#[derive(Clone)]
pub struct DataFiles {
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The member's data directory.
    pub dir: DataDir,
    /// The options for opening the database.
    pub database: bolt::Options,
}

/// The reasons why a received database cannot be used. Each message is a single line.
#[derive(Debug, Error)]
pub enum ReceivedError {
    /// The file is missing, unreadable or damaged.
    #[error("received database: {0}")]
    Database(#[from] bolt::Error),
    /// The database holds state that this version cannot serve.
    #[error("received database: {0}")]
    State(#[from] store::OpenError),
    /// The index of the database differs from the index in the snapshot message.
    #[error("received database: its last entry is {found}, but the snapshot is at {expected}")]
    Index {
        /// The index of the last entry in the database.
        found: LogIndex,
        /// The snapshot's index.
        expected: LogIndex,
    },
    /// The snapshot comes from an etcd before 3.6, and has keys of the v2 API.
    #[error(
        "received snapshot: it has keys of the v2 API ({0}), which would be lost: delete them with \
         etcd, or stop all members and migrate the keys"
    )]
    V2Keys(Census),
    /// The snapshot's message names no entry.
    #[error("the snapshot is invalid: its log index is 0")]
    NoIndex,
    /// The transfer ended early.
    #[error("the sender disconnected before the snapshot was complete")]
    Incomplete,
    /// The temporary file could not be written, renamed or removed.
    #[error("{}: {source}", path.display())]
    File {
        /// The temporary file.
        path: PathBuf,
        /// The error from the operating system.
        source: io::Error,
    },
    /// A file operation on the received database failed.
    #[error("received database: cannot {action} {}: {source}", path.display())]
    Move {
        /// The file or directory that the operation failed on.
        path: PathBuf,
        /// The operation that failed, as a verb.
        action: &'static str,
        /// The error from the operating system.
        source: io::Error,
    },
}

/// The size of the page cache used while a received database is verified.
const VERIFY_CACHE_BYTES: usize = 4 << 20;

/// Verifies that the received database at `path` is undamaged, matches the snapshot at `index`, and
/// can be served by a server of `server_version`. `incoming` has seen its bytes. Call it before
/// renaming the file and sending [`node::Input::SnapshotReceived`], which cannot be undone.
pub fn verify_received(
    files: &DataFiles,
    path: &Path,
    incoming: Incoming,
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
    let mut database = incoming.open(&*files.disk, path, options)?;
    let found = Store::inspect(&database.view(), server_version)?;
    // Without a seal, a crash during the installation would look like an offline change.
    database.set_seal(Some(Seal::RECEIVED));
    database.write_again()?;
    if found == index { Ok(()) } else { Err(ReceivedError::Index { found, expected: index }) }
}

/// Durably renames the database received with the snapshot at `index` to the member's database
/// file, and loads it into `store`.
pub(crate) fn put_in_place(
    files: &DataFiles,
    index: LogIndex,
    generation: Generation,
    store: &mut Store,
    now: Moment,
) -> Result<Database, ReceivedError> {
    let (received, path) = (files.dir.received(index), files.dir.database());
    let failed = |path, action, source| ReceivedError::Move { path, action, source };
    // While a file is open, removing it only removes its name. No thread waits for its last close.
    let _replaced = [&path, &files.dir.sums()].map(|old| files.disk.open(old, Open::Read));
    let renamed = files.disk.rename(&received, &path);
    renamed.map_err(|source| failed(received, "rename", source))?;
    let snap = files.dir.snap();
    files.disk.sync_dir(&snap).map_err(|source| failed(snap, "sync", source))?;
    let sums = files.dir.sums();
    let forgotten = files.dir.forget_sums(&*files.disk);
    forgotten.map_err(|source| failed(sums.clone(), "remove", source))?;
    let mut database = Database::open_unvalidated(&files.disk, &path, sums, files.database)?;
    database.set_seal(Some(Seal::RECEIVED));
    database.set_generation(generation);
    let found = Store::consistent_index(&database.view())?;
    if found != index {
        return Err(ReceivedError::Index { found, expected: index });
    }
    store.replace_checked(database.view(), now, || {
        database.validate()?;
        // Saves the checksums now: in an idle cluster the next commit may be far away.
        database.write_again()
    })?;
    Ok(database)
}

/// A snapshot that is being received. The caller writes and syncs the bytes as they arrive, and
/// passes the snapshot to the node only after [`Reception::finish`] has succeeded.
#[derive(Clone)]
pub struct Reception {
    files: DataFiles,
    index: LogIndex,
    path: PathBuf,
    is_lent: bool,
}

impl Reception {
    /// Checks the snapshot's message. `number` differs for each reception of a process.
    pub fn begin(files: DataFiles, message: &Message, number: u64) -> Result<Self, ReceivedError> {
        let index = snapshot_index(message);
        if index == LogIndex(0) {
            return Err(ReceivedError::NoIndex);
        }
        message.snapshot.as_ref().map_or(Ok(()), check_snapshot)?;
        let path = files.dir.snap().join(format!("tmp{:016x}-{number}", index.0));
        Ok(Self { files, index, path, is_lent: node::is_lent(message) })
    }

    /// The temporary file to which the caller writes the database.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// What the node must be told when the transfer begins (`true`), and if it fails (`false`).
    pub fn notice(&self, is_coming: bool) -> Option<Input> {
        self.is_lent.then_some(Input::LentComing(is_coming))
    }

    /// Verifies the temporary file and gives it its final name, or removes it. `written` has seen
    /// the bytes of the synced file, and is `None` if the sender disconnected early.
    pub fn finish(
        &self,
        written: io::Result<Option<Incoming>>,
        server_version: (u64, u64),
    ) -> Result<(), ReceivedError> {
        let Self { files, index, path, .. } = self;
        let (disk, received) = (&*files.disk, files.dir.received(*index));
        let failed = |source| ReceivedError::File { path: path.clone(), source };
        let verified = match written {
            // This snapshot was already received. Keep the earlier file, as etcd does, and do not
            // open it, because it may be about to be installed.
            Ok(Some(_)) if disk.exists(&received).map_err(failed)? => {
                return disk.remove(path).map_err(failed);
            }
            Ok(Some(incoming)) => verify_received(files, path, incoming, *index, server_version),
            Ok(None) => Err(ReceivedError::Incomplete),
            Err(error) => Err(failed(error)),
        };
        // If the removal fails, the next startup removes the file.
        verified.inspect_err(|_| drop(disk.remove(path)))?;
        disk.rename(path, &received).and_then(|()| disk.sync_dir(&files.dir.snap())).map_err(failed)
    }
}
