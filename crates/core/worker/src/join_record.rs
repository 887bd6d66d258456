//! Reads and writes the file with the [`Record`] of `--auto-join` and `--force-new-cluster`.
//!
//! The file is `member/auto-join`, so it disappears together with the member's data. etcd ignores
//! unknown files in that directory.
//!
//! *Invariants.* The file is replaced atomically, and is durable when [`write()`] returns.

use node::start::Record;
use storage::datadir::DataDir;
use storage::disk::Disk;
use storage::side_file::AUTO_JOIN;

use crate::bootstrap::{StartError, directory};
use crate::record;

/// Reads the record. A missing file gives the default record.
pub fn read(disk: &dyn Disk, dir: &DataDir) -> Result<Record, StartError> {
    record::read(disk, dir, AUTO_JOIN, "remove it and start again")
}

/// Stores the record durably. Creates the data directory if necessary.
pub fn write(disk: &dyn Disk, dir: &DataDir, record: &Record) -> Result<(), StartError> {
    dir.create(disk).map_err(directory(dir.root(), "create the data directory"))?;
    record::write(disk, dir, AUTO_JOIN, record)
}

/// Replaces an existing record with the default one. It writes whatever the file has, because a
/// killed process may not have synced it.
pub(crate) fn reset(disk: &dyn Disk, dir: &DataDir) -> Result<(), StartError> {
    let path = AUTO_JOIN.path(dir);
    if disk.exists(&path).map_err(directory(&path, "read"))? {
        write(disk, dir, &Record::default())?;
    }
    Ok(())
}

/// Erases the nonce, and returns the remaining record. Call this at every start, once the WAL is
/// complete and before the member takes part in raft.
pub fn erase_nonce(disk: &dyn Disk, dir: &DataDir) -> Result<Record, StartError> {
    let mut record = read(disk, dir)?;
    if record.nonce.take().is_some() {
        // A killed process may have created the WAL without syncing the names of its first segment
        // and its directory.
        storage::wal::sync_names(disk, dir.wal())?;
        write(disk, dir, &record)?;
    }
    Ok(record)
}
