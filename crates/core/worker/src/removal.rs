//! Keeps the note of a removed member in the file `removed`. The file lies beside `member`, which
//! the operator is advised to move aside.

use std::io;

use node::start::Removal;
use storage::datadir::DataDir;
use storage::disk::Disk;

use crate::bootstrap::{StartError, directory};

/// The name of the file in the data directory.
pub const NAME: &str = "removed";

/// Reads the note, if the directory has one.
pub fn read(disk: &dyn Disk, dir: &DataDir) -> Result<Option<Removal>, StartError> {
    let path = dir.root().join(NAME);
    let read = || {
        storage::record::read(disk, &path)?.map_err(|error| {
            io::Error::other(format!(
                "the file is damaged ({error}); remove it, and make sure that --initial-cluster \
                 lists the voters of the cluster that this member has left"
            ))
        })
    };
    read().map_err(directory(&path, "read"))
}

/// Stores the note durably.
pub fn write(disk: &dyn Disk, dir: &DataDir, removal: &Removal) -> Result<(), StartError> {
    storage::record::write(disk, dir.root(), NAME, removal)
        .map_err(directory(dir.root().join(NAME), "write"))
}

/// Removes the note, once the directory's new member has reached its cluster.
pub fn forget(disk: &dyn Disk, dir: &DataDir) -> Result<(), StartError> {
    let path = dir.root().join(NAME);
    let remove = || match disk.exists(&path)? {
        true => disk.remove(&path).and_then(|()| disk.sync_dir(dir.root())),
        false => Ok(()),
    };
    remove().map_err(directory(&path, "remove"))
}
