//! Keeps the stamps of a cluster's founders in the file `stamps.json`.
//!
//! The file lies among the log's segments, so that it is copied and removed together with them,
//! also by tools that know only etcd's files. A directory may have `stamps.tmp` instead, or beside
//! it. That file is then the newer one, and goes once `stamps.json` is durable.
//!
//! *Invariants.* A founder's stamp is durable before the member first takes part in raft. The
//! stamps of a fork are durable before its log removes the other members.

use std::collections::BTreeSet;

use base::Term;
use node::start::{Stamp, StampRecord, Stamps};
use storage::datadir::DataDir;
use storage::disk::Disk;
use storage::side_file::{OLD_STAMPS, STAMPS};

use crate::bootstrap::{Opened, StartError, directory, members_after};
use crate::record;

const REMEDY: &str =
    "copy it from another member, or remove only this file if there is no other member";

/// Returns the stamps of a directory that was just opened. It gets `fresh` if it was founded or
/// restored, and has not taken part in its cluster yet. `is_forced` is `--force-new-cluster`.
pub fn establish(
    disk: &dyn Disk,
    dir: &DataDir,
    opened: &Opened,
    is_forced: bool,
    fresh: Stamp,
) -> Result<Stamps, StartError> {
    let Opened { identity, restored, .. } = opened;
    let log_term = restored.entries.last().map_or(restored.base.term, |it| Term(it.term()));
    let stored = read(disk, dir);
    let is_due = |stored| Stamps::is_due(identity.member, restored.term(), log_term, stored);
    let missing = StampRecord::default();
    if is_due(stored.as_ref().unwrap_or(&missing)) {
        // Such a log has one entry for each founder.
        let is_alone = is_forced || restored.hard_state.commit() == 1;
        let stamps = Stamps::begin(identity.member, &stored.unwrap_or_default(), fresh, is_alone);
        write(disk, dir, stamps.record())?;
        return Ok(stamps);
    }
    let stored = stored?;
    if disk.exists(&OLD_STAMPS.path(dir)).is_ok_and(|exists| exists) {
        // The old file is enough, so a full disk must not keep the member from starting.
        let _unwritten = write(disk, dir, &stored);
    }
    Ok(Stamps::resume(identity.member, stored))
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

/// Reads the record. A directory without the file gives the default record.
pub fn read(disk: &dyn Disk, dir: &DataDir) -> Result<StampRecord, StartError> {
    let has_old = disk.exists(&OLD_STAMPS.path(dir)).map_err(directory(dir.wal(), "read"))?;
    record::read(disk, dir, if has_old { OLD_STAMPS } else { STAMPS }, REMEDY)
}

/// Stores the record durably.
pub fn write(disk: &dyn Disk, dir: &DataDir, record: &StampRecord) -> Result<(), StartError> {
    record::write(disk, dir, STAMPS, record)?;
    record::remove(disk, dir, OLD_STAMPS)
}
