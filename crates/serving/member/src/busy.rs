//! Measures how long a worker's current disk write has taken.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::Moment;

/// Marks that no write is in progress. A write that starts at time 0 is recorded as 1 ns.
const IDLE: u64 = 0;

/// The start time of a worker's current disk write.
#[derive(Debug, Default)]
pub(super) struct Busy(AtomicU64);

impl Busy {
    pub(super) fn begin(&self, now: Moment) {
        self.0.store(now.as_nanos().max(1), Ordering::Relaxed);
    }

    pub(super) fn end(&self) {
        self.0.store(IDLE, Ordering::Relaxed);
    }

    /// How long the current write has taken so far; zero if there is none.
    pub(super) fn so_far(&self, now: Moment) -> Duration {
        match self.0.load(Ordering::Relaxed) {
            IDLE => Duration::ZERO,
            begun => now.since(Moment::from_nanos(begun)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_work_under_way_counts() {
        let busy = Busy::default();
        let at = |seconds: u64| Moment::from_nanos(seconds * 1_000_000_000);
        assert_eq!(busy.so_far(at(9)), Duration::ZERO);
        busy.begin(at(2));
        assert_eq!(busy.so_far(at(9)), Duration::from_secs(7));
        busy.end();
        assert_eq!(busy.so_far(at(9)), Duration::ZERO);
    }
}
