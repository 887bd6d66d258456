//! Keeps the stamps of a cluster's founders in the file `stamps.tmp`.
//!
//! The file lies among the log's segments, so that it is copied and removed together with them,
//! also by tools that know only etcd's files.
//!
//! *Invariants.* A founder's stamp is durable before the member first takes part in raft. The
//! stamps of a fork are durable before its log removes the other members.

use std::collections::BTreeSet;

use node::start::{Stamp, StampRecord, Stamps};
use storage::datadir::DataDir;
use storage::disk::Disk;
use storage::wal::STAMPS;

use crate::bootstrap::{Opened, StartError, members_after};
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

/// Replaces the stamps with `fresh`, unless the member is alone already. Call this before
/// [`Opened::leave_others`], which would otherwise leave two histories that accept each other.
pub fn fork(
    disk: &dyn Disk,
    dir: &DataDir,
    opened: &Opened,
    fresh: Stamp,
) -> Result<(), StartError> {
    let Opened { identity, store, restored, .. } = opened;
    // The others may or may not have committed the end of this log.
    let mut members = BTreeSet::new();
    for upto in [restored.hard_state.commit(), u64::MAX] {
        let entries = restored.entries.iter().take_while(|entry| entry.index() <= upto);
        members.extend(members_after(Some(store), BTreeSet::new(), entries)?.into_keys());
    }
    if members.remove(&identity.member) && members.is_empty() {
        return Ok(());
    }
    let mut record = read(disk, dir)?;
    record.fork(identity.member, &members, fresh);
    write(disk, dir, &record)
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
