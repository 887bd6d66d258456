//! Keeps the stamps of a cluster's founders in the file `stamps.tmp`.
//!
//! The file lies among the log's segments, so that it is copied and removed together with them,
//! also by tools that know only etcd's files.
//!
//! *Invariants.* A founder's stamp is durable before the member first takes part in raft.

use node::start::{Stamp, StampRecord, Stamps};
use storage::datadir::DataDir;
use storage::disk::Disk;
use storage::wal::STAMPS;

use crate::bootstrap::{Opened, StartError};
use crate::record;

/// Returns the stamps of a directory that was just opened. It gets `fresh` if it was founded or
/// restored, and has not taken part in its cluster yet. `is_forced` is `--force-new-cluster`.
pub fn establish(
    disk: &dyn Disk,
    dir: &DataDir,
    Opened { identity, restored, .. }: &Opened,
    is_forced: bool,
    fresh: Stamp,
) -> Result<Stamps, StartError> {
    if !Stamps::is_due(restored.term()) {
        return Ok(Stamps::resume(identity.member, read(disk, dir)?));
    }
    // Such a log has one entry for each founder.
    let is_alone = is_forced || restored.hard_state.commit() == 1;
    let stored = read(disk, dir).unwrap_or_default();
    let stamps = Stamps::begin(identity.member, &stored, fresh, is_alone);
    write(disk, dir, stamps.record())?;
    Ok(stamps)
}

/// Reads the record. A missing file gives the default record.
pub fn read(disk: &dyn Disk, dir: &DataDir) -> Result<StampRecord, StartError> {
    let remedy =
        "copy it from another member, or remove only this file if there is no other member";
    record::read(disk, dir.wal(), STAMPS, remedy)
}

/// Stores the record durably.
pub fn write(disk: &dyn Disk, dir: &DataDir, record: &StampRecord) -> Result<(), StartError> {
    record::write(disk, dir.wal(), STAMPS, record)
}
