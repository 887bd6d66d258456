//! Reads, writes and removes the small records of a data directory, with errors for the operator.

use std::io;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;
use storage::disk::Disk;

use crate::bootstrap::{StartError, directory};

/// Reads the record `name` in `dir`. A missing file gives the default. `remedy` says what to do
/// about a damaged file.
pub(crate) fn read<T: DeserializeOwned + Default>(
    disk: &dyn Disk,
    dir: &Path,
    name: &str,
    remedy: &str,
) -> Result<T, StartError> {
    let path = dir.join(name);
    let damaged = |error| io::Error::other(format!("the file is damaged ({error}); {remedy}"));
    let record = storage::record::read(disk, &path).and_then(|it| it.map_err(damaged));
    record.map_err(directory(path, "read"))
}

/// Replaces the record atomically and durably.
pub(crate) fn write(
    disk: &dyn Disk,
    dir: &Path,
    name: &str,
    record: &impl Serialize,
) -> Result<(), StartError> {
    storage::record::write(disk, dir, name, record).map_err(directory(dir.join(name), "write"))
}

/// Removes the record durably, if it exists.
pub(crate) fn remove(disk: &dyn Disk, dir: &Path, name: &str) -> Result<(), StartError> {
    let path = dir.join(name);
    let remove = || match disk.exists(&path)? {
        true => disk.remove(&path).and_then(|()| disk.sync_dir(dir)),
        false => Ok(()),
    };
    remove().map_err(directory(&path, "remove"))
}
