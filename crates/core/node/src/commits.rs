//! Decides when the database is committed and when a snapshot is written, and orders the steps.
//!
//! ```text
//!   apply worker      Freeze ─────────────► Frozen(upto)
//!   here                                        │ wait: log synced upto and a commit >= upto
//!   commit worker                              └─► CommitEffect ─► CommitReceipt(upto, snapshot)
//!   apply worker                                                      ├─► Publish
//!   log worker                                                        ├─► RecordSnapshot, Release
//!   other members                                                     └─► SendSnapshot
//! ```
//!
//! *Invariants.*
//! 1. Only one commit runs at a time, and `database <= synced commit index`.
//! 2. A snapshot is made right after a database commit, and has the index of that commit. The
//!    commit worker saves its file, so that appends to the log do not wait for those syncs.
//! 3. Log segments are released only after the snapshot's record, through the same queue.
//! 4. A snapshot for another member comes from a commit that was frozen after the request. Its
//!    index, term, configuration, members and pages all describe the same state.
//! 5. No changes are frozen while a received database is about to replace the current one.

use std::time::Duration;

use base::{LogIndex, Moment, limits};
use proto::raftpb::{Message, Snapshot};

use crate::effect::{ApplyEffect, CommitEffect, Completion, Effects, LogEffect, SendSnapshot};
use crate::input::{Pending, Ticket, is_lent};

/// The size of uncommitted changes that forces a database commit. Under load a member holds about
/// four times as much: the active, the frozen and the last committed changes, and the new pages.
const COMMIT_BYTES_MAX: usize = 4 << 20;

/// The size of uncommitted changes, including those being committed, above which applying pauses
/// until the commit is done.
const PENDING_BYTES_MAX: usize = 64 << 20;

/// The size of changes since the last snapshot that triggers the next snapshot, however few entries
/// there are. This bounds the log that a restart reads into memory.
const SNAPSHOT_BYTES_MAX: usize = 128 << 20;

/// The maximum number of callers that wait for a commit. Further callers are rejected.
const TICKETS_MAX: usize = 4096;

#[derive(Default)]
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(crate) enum Stage {
    #[default]
    Idle,
    /// The apply worker is handing its changes to the commit worker.
    Freezing,
    /// The frozen changes wait until the log has synced a commit index that covers them.
    Frozen(LogIndex),
    /// The database is being written. With `to_disk`, a snapshot file is saved afterwards.
    Committing { upto: LogIndex, to_disk: bool },
}

/// The state machine for database commits and snapshots.
#[derive(Default)]
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(crate) struct Commits {
    pub(crate) stage: Stage,
    /// The index of the last entry in the database.
    database: LogIndex,
    pending: Pending,
    /// When the oldest pending change was made.
    since: Option<Moment>,
    /// When the next step of shrinking the file is due, which takes a commit.
    next_shrink: Option<Moment>,
    /// Callers that wait for the next commit.
    waiting: Vec<Ticket>,
    /// Callers that wait for the commit in progress.
    pub(crate) committing_tickets: Vec<Ticket>,
    /// `MsgSnap` messages that wait for the next commit.
    waiting_snapshots: Vec<Message>,
    /// `MsgSnap` messages that wait for the commit in progress.
    pub(crate) committing_snapshots: Vec<Message>,
    /// Whether commits are paused because the database is about to be replaced.
    pub(crate) is_held: bool,
    /// Whether a newly installed database has yet to be passed to the commit worker.
    is_replaced: bool,
    /// The index of the last snapshot that was installed, or passed to the log worker.
    snapshot: LogIndex,
    snapshot_count: u64,
    /// The size of the changes committed since the last snapshot.
    snapshot_bytes: usize,
    pace: CommitPace,
    snapshot_forced: bool,
    /// Whether the member is stopping, so that only a final commit is needed.
    pub(crate) draining: bool,
}

/// The limits that trigger a database commit. A caller or a large batch can trigger one earlier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub struct CommitPace {
    /// The longest time that a change may stay uncommitted.
    pub interval: Duration,
    /// The number of uncommitted changes that triggers a commit.
    pub changes_max: usize,
}

impl Default for CommitPace {
    fn default() -> Self {
        Self { interval: limits::COMMIT_INTERVAL, changes_max: limits::COMMIT_CHANGES_MAX }
    }
}

impl Commits {
    pub(crate) fn new(
        database: LogIndex,
        snapshot: LogIndex,
        snapshot_count: u64,
        pace: CommitPace,
    ) -> Self {
        Self { database, snapshot, snapshot_count, pace, ..Self::default() }
    }

    /// Registers a caller that waits until everything applied so far is in the database. Returns
    /// false if too many callers are waiting.
    pub(crate) fn want(&mut self, ticket: Ticket) -> bool {
        let fits = self.waiting.len() < TICKETS_MAX;
        if fits {
            self.waiting.push(ticket);
        }
        fits
    }

    /// Queues a `MsgSnap`, to be sent with the state of the next commit.
    pub(crate) fn want_snapshot(&mut self, message: Message) {
        self.waiting_snapshots.push(message);
    }

    /// Removes and returns raft's `MsgSnap` messages that still wait for the next commit. Snapshots
    /// for a repair stay queued.
    pub(crate) fn abandon_snapshots(&mut self) -> Vec<Message> {
        self.waiting_snapshots.extract_if(.., |message| !is_lent(message)).collect()
    }

    /// Handles a commit that failed without effect because the database is damaged.
    pub(crate) fn failed(&mut self) {
        assert!(matches!(self.stage, Stage::Committing { .. }), "no commit is in progress");
        self.stage = Stage::Idle;
        self.waiting.append(&mut self.committing_tickets);
        self.waiting_snapshots.append(&mut self.committing_snapshots);
    }

    /// Pauses or resumes starting new commits.
    pub(crate) fn hold(&mut self, is_held: bool) {
        self.is_held = is_held;
    }

    /// Records that a received database has replaced the state. That database is complete up to
    /// `index`, and also counts as a snapshot on disk.
    pub(crate) fn installed(&mut self, index: LogIndex) {
        assert!(matches!(self.stage, Stage::Idle), "a commit was in progress during an install");
        assert!(index >= self.database, "the installed database is older than the old one");
        (self.database, self.snapshot, self.snapshot_bytes) = (index, index, 0);
        self.since = None;
        self.is_replaced = true;
    }

    pub(crate) fn force_snapshot(&mut self) {
        self.snapshot_forced = true;
    }

    pub(crate) fn set_pending(&mut self, pending: Pending, now: Moment) {
        self.pending = pending;
        self.since = match pending.changes {
            0 => None,
            _ => self.since.or(Some(now)),
        };
    }

    pub(crate) fn set_shrinking(&mut self, is_shrinking: bool, now: Moment) {
        self.next_shrink = is_shrinking.then(|| now + limits::COMMIT_INTERVAL);
    }

    fn next_commit(&self) -> Option<Moment> {
        self.since.map(|since| since + self.pace.interval).into_iter().chain(self.next_shrink).min()
    }

    /// When the pending changes must be committed. A stopping member has no deadline: it commits as
    /// soon as everything is applied.
    pub(crate) fn deadline(&self) -> Option<Moment> {
        match self.stage {
            Stage::Idle if !self.is_held && !self.draining => self.next_commit(),
            _ => None,
        }
    }

    /// Whether applying must pause until the commit in progress frees memory.
    pub(crate) fn is_full(&self) -> bool {
        self.pending.bytes > PENDING_BYTES_MAX && !matches!(self.stage, Stage::Idle)
    }

    pub(crate) fn is_idle(&self) -> bool {
        matches!(self.stage, Stage::Idle)
            && self.waiting.is_empty()
            && self.waiting_snapshots.is_empty()
    }

    /// Whether no commit is in progress.
    pub(crate) fn is_quiet(&self) -> bool {
        matches!(self.stage, Stage::Idle)
    }

    /// Whether the commit in progress ends by saving a snapshot file.
    pub(crate) fn is_saving_snapshot(&self) -> bool {
        matches!(self.stage, Stage::Committing { to_disk: true, .. })
    }

    /// Whether the database has all entries up to `applied`. Rows that a compaction has yet to
    /// remove do not count, because the next start resumes that work.
    pub(crate) fn is_drained(&self, applied: LogIndex) -> bool {
        self.is_idle() && self.database >= applied
    }

    /// Stops periodic commits. A final commit follows once the whole log is applied.
    pub(crate) fn drain(&mut self) {
        self.draining = true;
    }

    /// The index of the last entry in the database.
    pub(crate) fn database(&self) -> LogIndex {
        self.database
    }

    /// The index of a snapshot whose record is in the log, or in the log worker's queue.
    pub(crate) fn snapshot(&self) -> LogIndex {
        self.snapshot
    }

    fn snapshot_due(&self, at: LogIndex) -> bool {
        self.snapshot_forced
            || self.snapshot_bytes > SNAPSHOT_BYTES_MAX
            || at.0.saturating_sub(self.snapshot.0) > self.snapshot_count
    }

    /// Records that the changes up to `upto` were handed to the commit worker. `None` means that
    /// there were no changes.
    pub(crate) fn frozen(&mut self, upto: Option<LogIndex>) {
        assert!(matches!(self.stage, Stage::Freezing), "no freeze was requested");
        self.stage = Stage::Frozen(upto.unwrap_or(self.database));
        self.since = None;
    }

    /// Handles a finished commit. Returns true if a snapshot is now being recorded in the log.
    pub(crate) fn committed(
        &mut self,
        upto: LogIndex,
        snapshot: Option<Box<Snapshot>>,
        effects: &mut Effects,
    ) -> bool {
        let Stage::Committing { upto: expected, to_disk } = self.stage else {
            panic!("got a commit receipt, but no commit is in progress");
        };
        assert!(
            upto == expected && upto >= self.database,
            "the commit receipt has an unexpected index"
        );
        self.stage = Stage::Idle;
        self.database = upto;
        effects.apply.push(ApplyEffect::Publish);
        match &snapshot {
            Some(snapshot) => {
                effects.snapshots.extend(self.committing_snapshots.drain(..).map(|message| {
                    let snapshot = Some((**snapshot).clone());
                    SendSnapshot { message: Message { snapshot, ..message } }
                }))
            }
            // The database is damaged, so the commit produced no snapshot. Wait for the next one.
            None => self.waiting_snapshots.append(&mut self.committing_snapshots),
        }
        // While commits are paused the log may already have a newer snapshot, which must stay last.
        let snapshot = snapshot.filter(|_| to_disk && !self.is_held);
        let is_written = snapshot.is_some();
        if let Some(snapshot) = snapshot {
            self.snapshot = upto;
            self.snapshot_bytes = 0;
            self.snapshot_forced = false;
            // The record comes first. Until it is durable, a restart begins at the previous
            // snapshot, and needs the segments that are released here.
            effects.log.push(LogEffect::RecordSnapshot(snapshot));
            effects.log.push(LogEffect::Release(upto));
        }
        effects
            .completions
            .extend(self.committing_tickets.drain(..).map(Completion::DatabaseCommitted));
        is_written
    }

    /// Takes the next step if it is due. `synced_commit` is the commit index that is durable in the
    /// log, and `last` is the last entry that a stopping member will apply. Returns true if the
    /// commit waits for a sync of the log.
    pub(crate) fn advance(
        &mut self,
        now: Moment,
        (applied, last): (LogIndex, LogIndex),
        synced_commit: LogIndex,
        effects: &mut Effects,
    ) -> bool {
        match self.stage {
            Stage::Idle if self.is_due(now, applied, last) => {
                // Only the callers that wait now join this commit. A later caller may expect
                // entries that are applied after the freeze.
                self.committing_tickets.append(&mut self.waiting);
                self.committing_snapshots.append(&mut self.waiting_snapshots);
                (self.is_replaced, self.next_shrink) = (false, None);
                self.snapshot_bytes += self.pending.bytes;
                self.stage = Stage::Freezing;
                effects.apply.push(ApplyEffect::Freeze);
                false
            }
            // Wait, or a crash could leave entries in the database that the log does not know to be
            // committed.
            Stage::Frozen(upto) if upto > synced_commit => true,
            Stage::Frozen(upto) => {
                let to_disk = upto > self.snapshot && self.snapshot_due(upto);
                self.stage = Stage::Committing { upto, to_disk };
                let views = self.committing_snapshots.len();
                effects.commit.push(CommitEffect { upto, saves_snapshot: to_disk, views });
                false
            }
            _ => false,
        }
    }

    fn is_due(&self, now: Moment, applied: LogIndex, last: LogIndex) -> bool {
        if self.is_held {
            return false;
        }
        let is_asked =
            !self.waiting.is_empty() || !self.waiting_snapshots.is_empty() || self.is_replaced;
        if self.draining {
            return is_asked || (self.database < applied && applied == last);
        }
        is_asked
            || self.pending.changes >= self.pace.changes_max
            || self.pending.is_awaited
            || self.pending.bytes >= COMMIT_BYTES_MAX
            || self.next_commit().is_some_and(|due| now >= due)
            || (self.pending.changes > 0 && self.snapshot_due(applied))
    }
}
