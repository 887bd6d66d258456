//! Reads and writes the file in which `--auto-join` keeps its [`Record`].
//!
//! The file is `member/auto-join`, so it disappears together with the member's data. etcd ignores
//! unknown files in that directory.
//!
//! *Invariants.* The file is replaced atomically, and is durable when [`write()`] returns.

use std::io;
use std::path::PathBuf;

use node::join::Record;
use storage::datadir::DataDir;
use storage::disk::{Disk, Open};

use crate::bootstrap::{StartError, directory};

/// The size limit of the file, which is enough for thousands of founders.
const BYTES_MAX: u64 = 64 << 10;

fn path(dir: &DataDir) -> PathBuf {
    dir.member().join("auto-join")
}

/// Reads the record. A missing file gives the default record.
pub fn read(disk: &dyn Disk, dir: &DataDir) -> Result<Record, StartError> {
    let path = path(dir);
    let read = || {
        if !disk.exists(&path)? {
            return Ok(Record::default());
        }
        let file = disk.open(&path, Open::Read)?;
        let mut bytes = vec![0; file.len()?.min(BYTES_MAX) as usize];
        file.read_exact_at(&mut bytes, 0)?;
        serde_json::from_slice(&bytes).map_err(|error| {
            io::Error::other(format!("the file is damaged ({error}); remove it and start again"))
        })
    };
    read().map_err(directory(&path, "read"))
}

/// Stores the record durably. Creates the data directory if necessary.
pub fn write(disk: &dyn Disk, dir: &DataDir, record: &Record) -> Result<(), StartError> {
    dir.create(disk).map_err(directory(dir.root(), "create the data directory"))?;
    let path = path(dir);
    let write = || {
        let temporary = path.with_extension("tmp");
        let file = disk.open(&temporary, Open::Truncate)?;
        file.write_all_at(&serde_json::to_vec(record)?, 0)?;
        file.sync_data()?;
        disk.rename(&temporary, &path)?;
        disk.sync_dir(&dir.member())
    };
    write().map_err(directory(&path, "write"))
}

/// Erases the nonce, and returns the remaining record. Call this at every start, once the WAL is
/// complete and before the member takes part in raft.
pub fn erase_nonce(disk: &dyn Disk, dir: &DataDir) -> Result<Record, StartError> {
    let mut record = read(disk, dir)?;
    if record.nonce.take().is_some() {
        // A killed process may have created the WAL without syncing its name.
        if let Some(parent) = dir.wal().parent().filter(|it| !it.as_os_str().is_empty()) {
            disk.sync_dir(parent).map_err(directory(parent, "sync"))?;
        }
        write(disk, dir, &record)?;
    }
    Ok(record)
}
