//! Paces the removal of compacted rows. They are removed in small slices between entries, so that
//! neither applying nor the log has to wait.
//!
//! *Invariants.*
//! 1. The first slice is due as soon as a compaction begins.
//! 2. A compaction scans [`ROWS_PER_WRITE`] rows for each row that is written meanwhile, so it ends
//!    however fast clients write. It yields to them only while it is less than [`DEBT_MAX`] behind.
//! 3. The node gets a receipt for the last slice, and periodically for earlier slices.
//!
//! *Absent.* Choosing the rows to remove, which the store does.

use std::time::Duration;

use base::mutant::{Mutant, is_on};
use base::{Moment, Revision};

/// Without a configured pause, the pause after a slice is this many times the slice's duration.
const PAUSE_FACTOR: u32 = 3;

/// The number of uncommitted changes above which a compaction waits. It is below the number that
/// triggers an early commit, so a compaction causes no extra commits that compete with the log.
const PENDING_MAX: usize = 3_300;

/// The rows that a compaction scans for each written row. One would not be enough, because a
/// compaction also spends slices on the index.
const ROWS_PER_WRITE: usize = 4;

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
}

impl Sweep {
    pub(crate) const fn new(revision: Revision, now: Moment) -> Self {
        Self { revision, begun: now, next: now, reported: now, logged: now, debt: 0 }
    }

    pub(crate) fn count_written(&mut self, rows: usize) {
        self.debt += (rows * ROWS_PER_WRITE).min(ROWS_PER_BATCH_MAX);
    }

    pub(crate) fn count_scanned(&mut self, rows: usize) {
        self.debt = self.debt.saturating_sub(rows);
    }

    /// Whether the compaction must no longer yield to writes.
    pub(crate) fn is_behind(&self, bounds: SweepBounds) -> bool {
        self.debt > bounds.debt && !is_on(Mutant::StarveCompaction)
    }

    /// Returns true once in every [`PROGRESS_INTERVAL`].
    pub(crate) fn take_progress_report(&mut self, now: Moment) -> bool {
        let is_due = now - self.logged >= PROGRESS_INTERVAL;
        if is_due {
            self.logged = now;
        }
        is_due
    }

    /// Postpones the next slice, because too many changes wait for a commit.
    pub(crate) fn wait(&mut self, now: Moment) {
        self.next = now + COMMIT_WAIT;
    }

    /// Schedules the next slice after one has finished. Returns whether the node is due a receipt.
    pub(crate) fn swept(&mut self, now: Moment, took: Duration, pause: Option<Duration>) -> bool {
        self.next = now + pause.unwrap_or(took * PAUSE_FACTOR);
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

    #[test]
    fn slices_are_paced_and_receipts_rate_limited() {
        let at = |ms: u64| Moment::from_nanos(ms * 1_000_000);
        let ms = Duration::from_millis;
        let mut sweep = Sweep::new(Revision(7), at(100));
        assert_eq!(sweep.next, at(100));
        assert!(!sweep.swept(at(102), ms(2), None));
        assert_eq!(sweep.next, at(108));
        assert!(sweep.swept(at(110), ms(2), Some(ms(1))));
        assert_eq!(sweep.next, at(111));
        assert!(!sweep.swept(at(119), ms(2), None));
        sweep.wait(at(130));
        assert_eq!(sweep.next, at(132));
        let reports = [10_099, 10_100, 20_099, 20_100].map(|ms| sweep.take_progress_report(at(ms)));
        assert_eq!(reports, [false, true, false, true]);
    }

    #[test]
    fn a_huge_batch_waits_for_a_bounded_number_of_rows() {
        let mut sweep = Sweep::new(Revision(7), Moment::default());
        sweep.count_written(1_000_000);
        sweep.count_scanned(ROWS_PER_BATCH_MAX - DEBT_MAX - 1);
        assert!(sweep.is_behind(SweepBounds::default()));
        sweep.count_scanned(1);
        assert!(!sweep.is_behind(SweepBounds::default()));
    }
}
