//! Tells from their duration whether reads of the database wait for the disk.
//!
//! *Invariants.* The answer only chooses the thread that reads, so a wrong one costs only time.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// Longer reads are ignored, because copying them from the kernel's cache takes time too.
const READ_BYTES_MAX: usize = 16 << 10;

/// A slower read takes several times as long as handing it to another thread.
const SLOW: Duration = Duration::from_micros(50);

/// The slow reads are counted in windows of this length.
const WINDOW: Duration = Duration::from_secs(1);

/// Preempted threads explain fewer slow reads than this in a window.
const SLOW_READS_MIN: u64 = 64;

/// Counts the slow reads of a database.
#[derive(Debug)]
pub struct ColdReads {
    origin: Instant,
    window: AtomicU64,
    slow_reads: AtomicU64,
    /// The first window that no longer counts as cold, or 0.
    cold_before: AtomicU64,
}

impl Default for ColdReads {
    fn default() -> Self {
        let [window, slow_reads, cold_before] = <_>::default();
        Self { origin: Instant::now(), window, slow_reads, cold_before }
    }
}

impl ColdReads {
    /// Whether many reads have waited for the disk in this window or the one before.
    #[inline]
    pub fn are_frequent(&self) -> bool {
        self.cold_before.load(Relaxed) != 0 && self.is_cold(self.current_window())
    }

    /// Records a read of `bytes`.
    pub(super) fn observe(&self, bytes: usize, took: Duration) {
        if took > SLOW && bytes <= READ_BYTES_MAX {
            self.count(self.current_window());
        }
    }

    fn current_window(&self) -> u64 {
        self.origin.elapsed().div_duration_f64(WINDOW) as u64
    }

    fn count(&self, window: u64) {
        if self.window.fetch_max(window, Relaxed) < window {
            self.slow_reads.store(0, Relaxed);
        }
        if self.slow_reads.fetch_add(1, Relaxed) + 1 >= SLOW_READS_MIN {
            self.cold_before.store(window + 2, Relaxed);
        }
    }

    fn is_cold(&self, window: u64) -> bool {
        self.cold_before.try_update(Relaxed, Relaxed, |end| (end <= window).then_some(0)).is_err()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_many_recent_slow_reads_make_a_database_cold() {
        let reads = ColdReads::default();
        for _ in 0..SLOW_READS_MIN {
            reads.observe(READ_BYTES_MAX, SLOW);
            reads.observe(READ_BYTES_MAX + 1, WINDOW);
        }
        assert!(!reads.are_frequent());
        for window in 0..=3 {
            (1..SLOW_READS_MIN).for_each(|_| reads.count(window));
            assert!(!reads.is_cold(window));
        }
        reads.count(3);
        assert_eq!([3, 4, 5].map(|window| reads.is_cold(window)), [true, true, false]);
    }
}
