//! Reads what a data directory records without its database: the log, and the snapshot file at
//! which the log begins. The start and `preflight` both use it.
//!
//! ```text
//!  .snap ─► v2 store ─┬─► members_at: the members, after the log's changes up to an index
//!                     └─► replay_v2:  the v2 keys of an older etcd, likewise
//! ```
//!
//! *Invariants.* Nothing here writes to the disk, or takes a lock.
//!
//! *Absent.* Reading past damage, which `utl` does with [`storage::wal::salvage`].

use std::sync::Arc;

use base::{LogIndex, Term};
use proto::raftpb::Entry;
use proto::walpb;
use storage::datadir::DataDir;
use storage::disk::Disk;
use storage::snap::Snapshots;
use storage::wal::Contents;
use store::membership::Membership;
use store::v2::Old;

use crate::bootstrap::StartError;

/// Every release sets this cluster version while the version of some member is unknown.
pub const UNDECIDED: (u64, u64) = (3, 0);

/// A log that has been read, with its directory.
#[derive(Clone, Copy)]
pub struct Recorded<'a> {
    /// The disk of the data directory.
    pub disk: &'a Arc<dyn Disk>,
    /// The data directory.
    pub dir: &'a DataDir,
    /// The log after its last snapshot.
    pub log: &'a Contents,
}

impl Recorded<'_> {
    /// Reads the v2 store in the snapshot file. It has the members, and an older etcd's keys.
    pub fn snapshot(self) -> Result<Old, StartError> {
        read_snapshot(self.disk, self.dir, &self.log.start)
    }

    /// The members and the cluster version once the entries up to `index` are applied to those of
    /// the [snapshot](Self::snapshot).
    pub fn members_at(self, snapshot: &Old, index: u64, max_learners: usize) -> Membership {
        let mut members = snapshot.membership().clone();
        let entries = self.log.entries.iter().take_while(|entry| entry.index() <= index);
        entries.for_each(|entry| members.replay(entry, max_learners));
        members
    }
}

/// Reads the v2 store in the snapshot file that the record `at` names.
pub(crate) fn read_snapshot(
    disk: &Arc<dyn Disk>,
    dir: &DataDir,
    at: &walpb::Snapshot,
) -> Result<Old, StartError> {
    let index = LogIndex(at.index());
    if index == LogIndex(0) {
        return Ok(Old::default());
    }
    let snapshots = Snapshots::new(Arc::clone(disk), dir.snap());
    let path = snapshots.path(Term(at.term()), index);
    let read = snapshots.read_recorded(at)?;
    read.and_then(|snapshot| Old::read(snapshot.data(), index).map_err(|error| error.to_string()))
        .map_err(|what| StartError::OldSnapshot { path, what })
}

/// Applies the entries up to `index` that the v2 store does not have yet.
pub fn replay_v2(old: &mut Old, entries: &[Entry], index: u64) -> Result<(), StartError> {
    let done = old.upto().get();
    let mut entries = entries.iter().filter(|entry| entry.index() > done && entry.index() <= index);
    entries.try_for_each(|entry| old.replay(entry)).map_err(StartError::OldRequest)
}
