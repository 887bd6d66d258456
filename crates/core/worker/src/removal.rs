//! Keeps the note of a removed member in the file `removed`. The file lies beside `member`, which
//! the operator is advised to move aside.

use node::start::Removal;
use storage::datadir::DataDir;
use storage::disk::Disk;
use storage::side_file::REMOVED;

use crate::bootstrap::StartError;
use crate::record;

/// Reads the note, if the directory has one.
pub fn read(disk: &dyn Disk, dir: &DataDir) -> Result<Option<Removal>, StartError> {
    let remedy = "remove it, and make sure that --initial-cluster lists the voters of the cluster \
                  that this member has left";
    record::read(disk, dir, REMOVED, remedy)
}

/// Stores the note durably.
pub fn write(disk: &dyn Disk, dir: &DataDir, removal: &Removal) -> Result<(), StartError> {
    record::write(disk, dir, REMOVED, removal)
}

/// Removes the note, once the directory's new member has reached its cluster.
pub fn forget(disk: &dyn Disk, dir: &DataDir) -> Result<(), StartError> {
    record::remove(disk, dir, REMOVED)
}
