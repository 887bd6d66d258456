//! Reads, writes and removes the side files that hold JSON, with errors for the operator.

use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;
use storage::datadir::DataDir;
use storage::disk::Disk;
use storage::side_file::SideFile;

use crate::bootstrap::{StartError, directory};

/// Reads the record in `file`. A missing file gives the default. `remedy` says what to do about a
/// damaged file.
pub(crate) fn read<T: DeserializeOwned + Default>(
    disk: &dyn Disk,
    dir: &DataDir,
    file: SideFile,
    remedy: &str,
) -> Result<T, StartError> {
    let damaged = |error| io::Error::other(format!("the file is damaged ({error}); {remedy}"));
    let record = file.read(disk, &file.parent(dir)).and_then(|it| it.map_err(damaged));
    record.map_err(directory(file.path(dir), "read"))
}

/// Replaces the record atomically and durably.
pub(crate) fn write(
    disk: &dyn Disk,
    dir: &DataDir,
    file: SideFile,
    record: &impl Serialize,
) -> Result<(), StartError> {
    file.write(disk, &file.parent(dir), record).map_err(directory(file.path(dir), "write"))
}

/// Removes the record durably, if it exists.
pub(crate) fn remove(disk: &dyn Disk, dir: &DataDir, file: SideFile) -> Result<(), StartError> {
    let path = file.path(dir);
    let remove = || match disk.exists(&path)? {
        true => disk.remove(&path).and_then(|()| disk.sync_dir(&file.parent(dir))),
        false => Ok(()),
    };
    remove().map_err(directory(&path, "remove"))
}
