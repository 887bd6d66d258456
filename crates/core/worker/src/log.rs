//! The log worker, which owns the write-ahead log, saves received snapshots, and chooses the old
//! files that the purge worker removes.
//!
//! *Invariants.* The writes of a batch cost at most one sync, except for a received snapshot, whose
//! file is synced before its record in the log. Files are chosen after the writes of the batch.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::mutant;
use base::{Clock, LogIndex};
use node::{Input, LogEffect, LogReceipt};
use proto::{raftpb, walpb};
use storage::disk::Disk;
use storage::snap::Snapshots;
use storage::wal::Wal;

use crate::old_entries::OldEntries;
use crate::snapshot_file::{self, Saved};
use crate::{Fatal, PurgeWorker};

/// The result of a batch of effects.
#[derive(Debug, Default)]
pub struct Logged {
    /// The receipts for the node, in the order of the effects.
    pub receipts: Vec<LogReceipt>,
    /// The results of reads, for the node.
    pub read: Vec<Input>,
    /// How long each sync took.
    pub syncs: Vec<Duration>,
    /// Snapshot files that were written.
    pub saved: Vec<Saved>,
    /// The indexes of the snapshots that were recorded in the log.
    pub recorded: Vec<LogIndex>,
    /// Whether the purge worker has been given files, or a new count of them.
    pub has_chosen: bool,
}

/// Executes the log effects.
pub struct LogWorker {
    pub(crate) wal: Wal,
    snapshots: Snapshots,
    disk: Arc<dyn Disk>,
    wal_dir: PathBuf,
    segments_max: usize,
    snapshots_max: usize,
    clock: Arc<dyn Clock>,
    old_entries: OldEntries,
    purge: Arc<PurgeWorker>,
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
        Self {
            purge: Arc::new(PurgeWorker::new(Arc::clone(&disk))),
            wal,
            snapshots,
            disk,
            wal_dir,
            segments_max,
            snapshots_max,
            clock,
            old_entries: OldEntries::default(),
        }
    }

    /// The worker that removes the files which this one has chosen.
    pub const fn purge(&self) -> &Arc<PurgeWorker> {
        &self.purge
    }

    /// See [`Wal::needed`].
    pub fn needed_segments(&self) -> std::ops::Range<u64> {
        self.wal.needed()
    }

    /// Executes the effects with a single sync for all appends and snapshot records. Saving a
    /// received snapshot needs further syncs. `on_progress` is called between the syncs, so that a
    /// slow disk does not appear stalled. Do not call this while [`PurgeWorker::is_behind`].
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
        let mut removals = Vec::new();
        let segments_end = self.wal.needed().end;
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
                LogEffect::CommitIndex(state) => self.wal.append(&[], Some(&state))?,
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
                LogEffect::RecordSnapshot(snapshot) => {
                    self.record_snapshot(&snapshot, &mut logged)?;
                    must_sync = true;
                    logged.receipts.push(LogReceipt::Snapshotted);
                }
                LogEffect::Release(index) => removals.push(Removal::Release(index)),
                LogEffect::Discard(index) => removals.push(Removal::Discard(index)),
                LogEffect::Purge(recorded, needed) => {
                    removals.push(Removal::Purge(recorded, needed))
                }
                LogEffect::Read(request) => {
                    logged.read.push(self.old_entries.read(&self.disk, &self.wal_dir, request));
                }
            }
        }
        if must_sync {
            self.sync(&mut logged)?;
            mark_synced(&mut logged.receipts[since_sync..]);
        }
        let created = (self.wal.needed().end - segments_end) as usize + logged.recorded.len();
        if created > 0 {
            self.purge.note_created(created, self.wal.is_disk_almost_full());
        }
        logged.has_chosen = !removals.is_empty();
        for removal in removals {
            self.choose(removal)?;
        }
        Ok(logged)
    }

    /// Syncs, and closes the log.
    pub fn close(self) -> Result<(), Fatal> {
        Ok(self.wal.close()?)
    }

    fn sync(&mut self, logged: &mut Logged) -> Result<(), Fatal> {
        mutant!(ReportBeforeSync, return Ok(()));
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
        let saved = snapshot_file::save(&self.snapshots, snapshot, &*self.clock, on_progress)?;
        logged.saved.push(saved);
        let index = self.record_snapshot(snapshot, logged)?;
        if let Some(state) = hard_state {
            let commit = Some(state.commit().min(index.get()));
            self.wal.append(&[], Some(&raftpb::HardState { commit, ..*state }))?;
        }
        self.sync(logged)?;
        on_progress();
        Ok(())
    }

    /// Appends the record of a snapshot whose file is durable, and returns the snapshot's index.
    fn record_snapshot(
        &mut self,
        snapshot: &raftpb::Snapshot,
        logged: &mut Logged,
    ) -> Result<LogIndex, Fatal> {
        let metadata = snapshot.metadata.clone().unwrap_or_default();
        let index = LogIndex(metadata.index());
        self.wal.save_snapshot(&walpb::Snapshot {
            index: metadata.index,
            term: metadata.term,
            conf_state: metadata.conf_state,
        })?;
        logged.recorded.push(index);
        Ok(index)
    }

    fn choose(&mut self, removal: Removal) -> Result<(), Fatal> {
        let files = match removal {
            Removal::Release(index) => {
                self.wal.release_to(index)?;
                self.snapshots.received(..index)?
            }
            Removal::Discard(index) => self.snapshots.received(index..=index)?,
            Removal::Purge(recorded, needed) => {
                let mut segments = self.segments_max;
                match needed {
                    Some((after, bytes)) => {
                        segments = segments.max(self.wal.segments_after(after, bytes)?)
                    }
                    None => self.old_entries = OldEntries::default(),
                }
                let snapshots = self.snapshots.obsolete(self.snapshots_max, recorded)?;
                [snapshots, self.wal.obsolete(segments)?].concat()
            }
        };
        let snapshots = self.snapshots.obsolete(self.snapshots_max, LogIndex(u64::MAX))?;
        self.purge.choose(files, snapshots.len() + self.wal.obsolete(self.segments_max)?.len());
        Ok(())
    }
}

/// An effect that deletes files, and therefore waits for the sync of its batch.
#[derive(Clone, Copy)]
enum Removal {
    Release(LogIndex),
    Discard(LogIndex),
    Purge(LogIndex, Option<(LogIndex, u64)>),
}

fn mark_synced(receipts: &mut [LogReceipt]) {
    for receipt in receipts {
        if let LogReceipt::Appended { synced } = receipt {
            *synced = true;
        }
    }
}
