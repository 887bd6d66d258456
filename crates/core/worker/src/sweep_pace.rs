//! Paces the removal of compacted rows. They are removed in small slices between entries, so that
//! neither applying nor the log has to wait.
//!
//! *Invariants.*
//! 1. The first slice is due as soon as a compaction begins.
//! 2. Each pass of a compaction handles [`ROWS_PER_WRITE`] rows for each row that is written
//!    meanwhile, so it ends however fast clients write. It yields to them only while it is less
//!    than [`DEBT_MAX`] behind. On both sides, a large row [counts as several](SliceWork::effort).
//! 3. It also yields only while it is ahead of its schedule, which is one batch of rows for each
//!    pause. etcd takes those pauses besides its work, so it never pauses less.
//! 4. The node gets a receipt for the last slice, and periodically for earlier slices.
//!
//! *Absent.* Choosing the rows to remove, which the store does.

use std::time::Duration;

use base::mutant;
use base::{Moment, Revision};
use store::SliceWork;

/// etcd's default of `--compaction-sleep-interval`.
const ETCD_PAUSE: Duration = Duration::from_millis(10);

/// Without a configured pause, the pause after a slice is this many times the slice's duration.
const PAUSE_FACTOR: u32 = 3;

/// The number of uncommitted changes above which a compaction waits. It is below the number that
/// triggers an early commit, so a compaction causes no extra commits that compete with the log.
const PENDING_MAX: usize = 3_300;

/// A compaction that is behind its schedule fills larger commits: by this factor, or one batch.
const LATE_PENDING_FACTOR: usize = 3;

/// The most uncommitted changes that a large batch limit allows.
const BATCH_PENDING_MAX: usize = 100_000;

/// The rows that a compaction handles for each written row, in each of its passes. One would not
/// be enough to catch up. With more, a slow disk would delay the writes sooner.
const ROWS_PER_WRITE: usize = 2;

/// The most rows that one batch of entries has to wait for, even if it deletes a million keys.
const ROWS_PER_BATCH_MAX: usize = 100_000;

/// The number of rows by which a compaction may fall behind the writes.
const DEBT_MAX: usize = 8_000;

/// How long a compaction waits before it checks again whether the changes are committed.
const COMMIT_WAIT: Duration = Duration::from_millis(2);

/// The minimum time between two receipts for slices.
const RECEIPT_INTERVAL: Duration = Duration::from_millis(10);

/// The time between two reports of a compaction's progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// When a compaction yields to writes. Only the simulator changes these bounds.
#[derive(Debug, Clone, Copy)]
pub struct SweepBounds {
    /// The number of uncommitted changes above which a compaction waits.
    pub pending: usize,
    /// The number of rows by which a compaction may fall behind the writes.
    pub debt: usize,
}

impl Default for SweepBounds {
    fn default() -> Self {
        Self { pending: PENDING_MAX, debt: DEBT_MAX }
    }
}

/// A compaction whose rows are being removed.
#[derive(Debug)]
pub(crate) struct Sweep {
    pub(crate) revision: Revision,
    pub(crate) begun: Moment,
    /// When the next slice is due.
    pub(crate) next: Moment,
    /// When the node last got a receipt.
    reported: Moment,
    /// When the progress was last reported.
    logged: Moment,
    /// The rows that are still to be scanned for the writes since the compaction began.
    debt: usize,
    flags: Flags,
    /// The rows that slices have passed when they were due, rather than for the writes.
    passed: usize,
    /// Whether the compaction is behind its schedule, and waits for the next commit.
    pub(crate) needs_commit: bool,
}

/// The values of `--compaction-batch-limit` and, if it is set, `--compaction-sleep-interval`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Flags {
    pub(crate) batch: usize,
    pub(crate) pause: Option<Duration>,
}

impl Sweep {
    pub(crate) const fn new(revision: Revision, now: Moment, flags: Flags) -> Self {
        Self {
            revision,
            begun: now,
            next: now,
            reported: now,
            logged: now,
            debt: 0,
            flags,
            passed: 0,
            needs_commit: false,
        }
    }

    /// When the schedule reaches the next row.
    fn scheduled(&self) -> Moment {
        let batches = u32::try_from(self.passed / self.flags.batch).unwrap_or(u32::MAX);
        self.begun + self.flags.pause.unwrap_or(ETCD_PAUSE).saturating_mul(batches)
    }

    pub(crate) fn count_written(&mut self, rows: usize, passes: usize) {
        self.debt += (rows * passes * ROWS_PER_WRITE).min(ROWS_PER_BATCH_MAX);
    }

    /// Whether the compaction must no longer yield to writes.
    pub(crate) fn is_behind(&self, bounds: SweepBounds) -> bool {
        mutant!(StarveCompaction, return false);
        self.debt > bounds.debt
    }

    /// Returns true once in every [`PROGRESS_INTERVAL`].
    pub(crate) fn take_progress_report(&mut self, now: Moment) -> bool {
        let is_due = now - self.logged >= PROGRESS_INTERVAL;
        if is_due {
            self.logged = now;
        }
        is_due
    }

    /// Postpones the next slice, and returns true, if too many changes wait for a commit.
    pub(crate) fn waits_for_commit(
        &mut self,
        now: Moment,
        pending: usize,
        bounds: SweepBounds,
    ) -> bool {
        let is_late = now >= self.scheduled();
        mutant!(StarveCompaction, let is_late = false);
        let pending_max = match is_late {
            true => {
                self.flags.batch.min(BATCH_PENDING_MAX).max(bounds.pending * LATE_PENDING_FACTOR)
            }
            false => bounds.pending,
        };
        let waits = pending > pending_max;
        if waits {
            (self.next, self.needs_commit) = (now + COMMIT_WAIT, is_late);
        }
        waits
    }

    /// Schedules the next slice after one that was due has finished.
    pub(crate) fn schedule(&mut self, now: Moment, took: Duration, work: SliceWork) {
        self.passed += work.passed;
        self.next = match self.flags.pause {
            Some(_) => self.scheduled(),
            None => self.scheduled().min(now + took * PAUSE_FACTOR),
        };
    }

    /// Counts a finished slice. Returns whether the node is due a receipt.
    pub(crate) fn swept(&mut self, now: Moment, work: SliceWork) -> bool {
        self.debt = self.debt.saturating_sub(work.effort);
        let is_due = now - self.reported >= RECEIPT_INTERVAL;
        if is_due {
            self.reported = now;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn at(ms: u64) -> Moment {
        Moment::from_nanos(ms * 1_000_000)
    }

    fn sweep(batch: usize, pause: Option<Duration>) -> Sweep {
        Sweep::new(Revision(7), at(100), Flags { batch, pause })
    }

    fn rows(rows: usize) -> SliceWork {
        SliceWork { effort: rows, passed: rows }
    }

    #[test]
    fn a_configured_pause_is_charged_for_each_full_batch() {
        let mut paced = sweep(2_500, Some(200 * MS));
        let index = SliceWork { effort: 125, passed: 0 };
        let next = [index, rows(1_000), rows(1_000), rows(1_000), rows(1_000), rows(1_000)];
        let next = next.map(|work| {
            paced.schedule(at(101), MS, work);
            paced.next
        });
        assert_eq!(next, [100, 100, 100, 300, 300, 500].map(at));
        let mut extreme = sweep(1, Some(Duration::MAX));
        extreme.schedule(at(101), MS, rows(2));
        assert_eq!(extreme.next, Moment::from_nanos(u64::MAX));
    }

    #[test]
    fn a_compaction_yields_only_while_it_is_ahead_of_etcd() {
        let (mut sweep, bounds) = (sweep(1_000, None), SweepBounds::default());
        sweep.schedule(at(102), 2 * MS, rows(1_000));
        assert_eq!(sweep.next, at(108));
        assert!(sweep.waits_for_commit(at(108), PENDING_MAX + 1, bounds) && !sweep.needs_commit);
        assert!(!sweep.waits_for_commit(at(110), PENDING_MAX + 1, bounds));
        sweep.schedule(at(115), 5 * MS, rows(1_000));
        assert_eq!(sweep.next, at(120));
        assert!(sweep.waits_for_commit(at(120), 10_000, bounds) && sweep.needs_commit);
    }

    #[test]
    fn a_huge_batch_limit_allows_a_bounded_commit() {
        let waits = |pending| {
            sweep(usize::MAX, None).waits_for_commit(at(100), pending, SweepBounds::default())
        };
        assert_eq!([BATCH_PENDING_MAX, BATCH_PENDING_MAX + 1].map(waits), [false, true]);
    }

    #[test]
    fn receipts_and_reports_are_rate_limited() {
        let mut sweep = sweep(1_000, None);
        assert_eq!([102, 110, 119].map(|ms| sweep.swept(at(ms), rows(1))), [false, true, false]);
        let reports = [10_099, 10_100, 20_099, 20_100].map(|ms| sweep.take_progress_report(at(ms)));
        assert_eq!(reports, [false, true, false, true]);
    }

    #[test]
    fn a_compaction_without_a_hash_yields_to_twice_as_many_writes() {
        let is_behind = |rows, passes| {
            let mut sweep = sweep(1_000, None);
            sweep.count_written(rows, passes);
            sweep.is_behind(SweepBounds::default())
        };
        assert_eq!([2_000, 2_001].map(|rows| is_behind(rows, 2)), [false, true]);
        assert_eq!([4_000, 4_001].map(|rows| is_behind(rows, 1)), [false, true]);
    }

    #[test]
    fn a_huge_batch_waits_for_a_bounded_number_of_rows() {
        let mut sweep = sweep(1_000, None);
        sweep.count_written(1_000_000, 1);
        sweep.swept(at(100), rows(ROWS_PER_BATCH_MAX - DEBT_MAX - 1));
        assert!(sweep.is_behind(SweepBounds::default()));
        sweep.swept(at(100), rows(1));
        assert!(!sweep.is_behind(SweepBounds::default()));
    }
}
