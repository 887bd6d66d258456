//! Small JSON files of Quorate's own in the directory `member`. etcd ignores them.

use std::io;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::disk::{Disk, Open, with_suffix};

/// The size limit of a record, which is enough for the IDs of thousands of members.
const BYTES_MAX: u64 = 64 << 10;

/// Reads a record. A missing file gives the default, and a damaged file the inner error.
pub fn read<T: DeserializeOwned + Default>(
    disk: &dyn Disk,
    path: &Path,
) -> io::Result<serde_json::Result<T>> {
    if !disk.exists(path)? {
        return Ok(Ok(T::default()));
    }
    let file = disk.open(path, Open::Read)?;
    let mut bytes = vec![0; file.len()?.min(BYTES_MAX) as usize];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(serde_json::from_slice(&bytes))
}

/// Replaces the record `name` in `dir` atomically and durably.
pub fn write(disk: &dyn Disk, dir: &Path, name: &str, record: &impl Serialize) -> io::Result<()> {
    let path = dir.join(name);
    let temporary = with_suffix(&path, ".tmp");
    let file = disk.open(&temporary, Open::Truncate)?;
    file.write_all_at(&serde_json::to_vec(record)?, 0)?;
    file.sync_data()?;
    disk.rename(&temporary, &path)?;
    disk.sync_dir(dir)
}
