//! Keeps the note of a removed member in the file `removed`. The file lies beside `member`, which
//! the operator is advised to move aside.

use node::start::Removal;
use storage::datadir::DataDir;
use storage::disk::Disk;

use crate::bootstrap::StartError;
use crate::record;

/// The name of the file in the data directory.
pub const NAME: &str = "removed";

/// Reads the note, if the directory has one.
pub fn read(disk: &dyn Disk, dir: &DataDir) -> Result<Option<Removal>, StartError> {
    let remedy = "remove it, and make sure that --initial-cluster lists the voters of the cluster \
                  that this member has left";
    record::read(disk, dir.root(), NAME, remedy)
}

/// Stores the note durably.
pub fn write(disk: &dyn Disk, dir: &DataDir, removal: &Removal) -> Result<(), StartError> {
    record::write(disk, dir.root(), NAME, removal)
}

/// Removes the note, once the directory's new member has reached its cluster.
pub fn forget(disk: &dyn Disk, dir: &DataDir) -> Result<(), StartError> {
    record::remove(disk, dir.root(), NAME)
}
