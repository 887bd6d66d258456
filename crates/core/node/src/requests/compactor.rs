//! Automatic compaction: decides when, and at which revision.
//!
//! The caller invokes [`Compactor::tick`] every [`Compactor::interval`], proposes the compaction
//! that it returns, and reports success with [`Compactor::done`]. Only the leader does this.
//!
//! *Invariants.* A revision is retained for at least the period (periodic), or while it is among
//! the newest `n` (revision). `samples <= period / interval + 1`.
//!
//! *Absent.* Clocks and proposals.
//!
//! *Contract.* `server/etcdserver/api/v3compactor` of etcd v3.7.

use std::collections::VecDeque;
use std::time::Duration;

use base::{Moment, Retention, Revision};

const HOUR: Duration = Duration::from_secs(3600);
/// How often the current revision is sampled per compaction interval.
const SAMPLES_PER_INTERVAL: u32 = 10;
/// How often compaction is considered in revision mode.
const REVISION_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// Schedules automatic compactions.
#[derive(Debug, Clone)]
pub struct Compactor {
    retention: Retention,
    /// In periodic mode, the revisions sampled at recent ticks, oldest first.
    samples: VecDeque<Revision>,
    last: Revision,
    last_success: Moment,
    /// The time between a success and the next compaction: the full period at first.
    wait: Duration,
}

impl Compactor {
    /// Creates a compactor that starts at time `now` and at `revision`.
    pub fn new(retention: Retention, now: Moment, revision: Revision) -> Self {
        let wait = match retention {
            Retention::Period(period) => period,
            Retention::Revisions(_) => Duration::ZERO,
        };
        let samples = VecDeque::from([revision]);
        Self { retention, samples, last: Revision(0), last_success: now, wait }
    }

    /// How often [`Self::tick`] must be called.
    pub fn interval(&self) -> Duration {
        match self.retention {
            Retention::Period(period) => period.min(HOUR) / SAMPLES_PER_INTERVAL,
            Retention::Revisions(_) => REVISION_INTERVAL,
        }
    }

    /// Returns the revision to compact at, if a compaction is due.
    pub fn tick(&mut self, now: Moment, revision: Revision) -> Option<Revision> {
        match self.retention {
            Retention::Revisions(retained) => {
                let at = Revision(revision.0 - retained);
                (at.0 > 0 && at != self.last).then_some(at)
            }
            Retention::Period(period) => {
                let oldest = self.samples.front().copied();
                let is_due = now.since(self.last_success) >= self.wait;
                let at = oldest.filter(|at| is_due && *at != self.last);
                if at.is_some() {
                    self.wait = period.min(HOUR);
                }
                self.sample(revision, period);
                at
            }
        }
    }

    fn sample(&mut self, revision: Revision, period: Duration) {
        let interval = self.interval().max(Duration::from_nanos(1));
        let samples_max =
            usize::try_from(period.as_nanos() / interval.as_nanos()).unwrap_or(usize::MAX);
        self.samples.push_back(revision);
        while self.samples.len() > samples_max.saturating_add(1) {
            self.samples.pop_front();
        }
    }

    /// Records that the history is compacted up to `at`, by this compactor or by a client.
    pub fn done(&mut self, at: Revision, now: Moment) {
        self.last = at;
        self.last_success = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs `ticks` intervals with one write in each. Returns each compaction's tick and revision.
    fn run(retention: Retention, ticks: u32) -> Vec<(u32, i64)> {
        let start = Moment::default();
        let mut compactor = Compactor::new(retention, start, Revision(1));
        let mut compactions = Vec::new();
        for tick in 1..=ticks {
            let now = start + compactor.interval() * tick;
            if let Some(at) = compactor.tick(now, Revision(1 + i64::from(tick))) {
                compactions.push((tick, at.0));
                compactor.done(at, now);
            }
        }
        compactions
    }

    #[test]
    fn periodic_compaction_retains_the_full_period() {
        // With one hour of retention, a compaction runs every ten ticks, which is once an hour.
        let hourly = run(Retention::Period(HOUR), 30);
        assert_eq!(hourly, [(10, 1), (20, 10), (30, 20)]);
        // With a day of retention, compactions start after a day and then run once an hour.
        let daily = run(Retention::Period(24 * HOUR), 260);
        assert_eq!(daily, [(240, 1), (250, 10), (260, 20)]);
    }

    #[test]
    fn revision_compaction_retains_that_many_revisions() {
        assert_eq!(run(Retention::Revisions(3), 5), [(3, 1), (4, 2), (5, 3)]);
    }
}
