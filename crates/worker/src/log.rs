//! The log worker, which owns the write-ahead log and the snapshot files.
//!
//! *Invariants.* A batch of effects costs at most one sync, except for snapshots. Those need two
//! syncs in order: first the snapshot file, then its record in the log.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::mutant::{Mutant, is_on};
use base::{Clock, LogIndex};
use node::{LogEffect, LogReceipt};
use proto::{raftpb, walpb};
use storage::disk::Disk;
use storage::snap::Snapshots;
use storage::wal::{self, Wal};

use crate::Fatal;

/// The result of a batch of effects.
#[derive(Debug, Default)]
pub struct Logged {
    /// The receipts for the node, in the order of the effects.
    pub receipts: Vec<LogReceipt>,
    /// How long each sync took.
    pub syncs: Vec<Duration>,
    /// Snapshot files that were written.
    pub snapshots: Vec<Saved>,
    /// Files that were removed.
    pub purged: Vec<PathBuf>,
}

impl Logged {
    /// Records removed files. If there are any, their directory has just been synced.
    fn note_removed(&mut self, paths: Vec<PathBuf>, on_progress: &dyn Fn()) {
        if !paths.is_empty() {
            on_progress();
        }
        self.purged.extend(paths);
    }
}

/// A snapshot file that was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Saved {
    /// The index of the last entry that the snapshot covers.
    pub index: LogIndex,
    /// The time spent encoding the snapshot.
    pub marshalled: Duration,
    /// The total time spent encoding, writing and syncing the file.
    pub took: Duration,
}

/// Executes the log effects.
pub struct LogWorker {
    wal: Wal,
    snapshots: Snapshots,
    disk: Arc<dyn Disk>,
    wal_dir: PathBuf,
    segments_max: usize,
    snapshots_max: usize,
    clock: Arc<dyn Clock>,
}

impl LogWorker {
    /// Creates a worker for an open log. `retained` is the number of log segments and of snapshot
    /// files to keep (`--max-wals`, `--max-snapshots`; 0 means unlimited).
    pub fn new(
        wal: Wal,
        snapshots: Snapshots,
        disk: Arc<dyn Disk>,
        wal_dir: PathBuf,
        retained: (usize, usize),
        clock: Arc<dyn Clock>,
    ) -> Self {
        let unbounded = |retained| if retained == 0 { usize::MAX } else { retained };
        let (segments_max, snapshots_max) = (unbounded(retained.0), unbounded(retained.1));
        Self { wal, snapshots, disk, wal_dir, segments_max, snapshots_max, clock }
    }

    /// Executes the effects in order, with a single sync for all appends. Saving a snapshot and
    /// removing files need further syncs. `on_progress` is called after each of those, so that a
    /// slow disk does not appear stalled.
    pub fn run(
        &mut self,
        effects: Vec<LogEffect>,
        on_progress: &dyn Fn(),
    ) -> Result<Logged, Fatal> {
        let mut logged = Logged::default();
        // An append is reported as synced once a later sync covers it: that of a snapshot, or the
        // final sync of the batch.
        let mut must_sync = false;
        let mut since_sync = 0;
        for effect in effects {
            match effect {
                LogEffect::Append { snapshot, entries, hard_state, must_sync: must } => {
                    if let Some(snapshot) = snapshot {
                        self.save_snapshot(
                            &snapshot,
                            hard_state.as_ref(),
                            &mut logged,
                            on_progress,
                        )?;
                        mark_synced(&mut logged.receipts[since_sync..]);
                        since_sync = logged.receipts.len();
                        must_sync = false;
                    }
                    self.wal.append(&entries, hard_state.as_ref())?;
                    must_sync |= must;
                    logged.receipts.push(LogReceipt::Appended { synced: false });
                }
                LogEffect::Sync => {
                    must_sync = true;
                    logged.receipts.push(LogReceipt::Synced);
                }
                LogEffect::Snapshot(snapshot) => {
                    self.save_snapshot(&snapshot, None, &mut logged, on_progress)?;
                    mark_synced(&mut logged.receipts[since_sync..]);
                    must_sync = false;
                    logged.receipts.push(LogReceipt::Snapshotted);
                    since_sync = logged.receipts.len();
                }
                LogEffect::Release(index) => {
                    self.wal.release_to(index)?;
                    logged.note_removed(self.snapshots.release_received(index)?, on_progress);
                }
                LogEffect::Discard(index) => {
                    logged.note_removed(self.snapshots.discard_received(index)?, on_progress);
                }
                LogEffect::Purge => self.purge(&mut logged, on_progress)?,
            }
        }
        if must_sync {
            self.sync(&mut logged)?;
            mark_synced(&mut logged.receipts[since_sync..]);
        }
        Ok(logged)
    }

    /// Syncs, and closes the log.
    pub fn close(self) -> Result<(), Fatal> {
        Ok(self.wal.close()?)
    }

    fn sync(&mut self, logged: &mut Logged) -> Result<(), Fatal> {
        if is_on(Mutant::ReportBeforeSync) {
            return Ok(());
        }
        let begun = self.clock.now();
        self.wal.sync()?;
        logged.syncs.push(self.clock.now() - begun);
        Ok(())
    }

    /// Writes the snapshot file, then its log record, and syncs both. For a received snapshot the
    /// hard state is synced too, with the commit index at the snapshot. Entries after the snapshot
    /// may enter the log only once a restart is sure to find the snapshot (etcd writes them first).
    fn save_snapshot(
        &mut self,
        snapshot: &raftpb::Snapshot,
        hard_state: Option<&raftpb::HardState>,
        logged: &mut Logged,
        on_progress: &dyn Fn(),
    ) -> Result<(), Fatal> {
        let begun = self.clock.now();
        let bytes = storage::snap::marshal(snapshot);
        let marshalled = self.clock.now() - begun;
        self.snapshots.save_marshalled(&bytes, on_progress)?;
        let took = self.clock.now() - begun;
        let metadata = snapshot.metadata.clone().unwrap_or_default();
        self.wal.save_snapshot(&walpb::Snapshot {
            index: metadata.index,
            term: metadata.term,
            conf_state: metadata.conf_state.clone(),
        })?;
        if let Some(state) = hard_state {
            let commit = Some(state.commit().min(metadata.index()));
            self.wal.append(&[], Some(&raftpb::HardState { commit, ..*state }))?;
        }
        self.sync(logged)?;
        on_progress();
        let index = LogIndex(metadata.index());
        logged.snapshots.push(Saved { index, marshalled, took });
        Ok(())
    }

    fn purge(&mut self, logged: &mut Logged, on_progress: &dyn Fn()) -> Result<(), Fatal> {
        logged
            .note_removed(wal::purge(&*self.disk, &self.wal_dir, self.segments_max)?, on_progress);
        logged.note_removed(self.snapshots.purge(self.snapshots_max)?, on_progress);
        Ok(())
    }
}

fn mark_synced(receipts: &mut [LogReceipt]) {
    for receipt in receipts {
        if let LogReceipt::Appended { synced } = receipt {
            *synced = true;
        }
    }
}
