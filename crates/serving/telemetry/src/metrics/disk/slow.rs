//! Remembers the slowest write or sync of each recent minute. A histogram has no times.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use proto::quorate::v1::SlowSync;

/// Faster operations are not recorded, and take no lock. This is the default heartbeat interval.
const SLOW: Duration = Duration::from_millis(100);

/// The minutes that are remembered for each file. A further one replaces the oldest.
const MINUTES_MAX: usize = 60;

/// The slow operations of one minute.
#[derive(Debug)]
struct Minute {
    /// When the slowest has ended.
    ended: Duration,
    took: Duration,
    count: i64,
}

/// The slow operations on one file, the oldest first. All times count from the member's start.
#[derive(Debug, Default)]
pub(super) struct SlowMinutes(Mutex<VecDeque<Minute>>);

impl SlowMinutes {
    pub(super) fn observe(&self, ended: Duration, took: Duration) {
        if took <= SLOW {
            return;
        }
        let (mut minutes, minute) = (self.0.lock(), |time: Duration| time.as_secs() / 60);
        match minutes.back_mut().filter(|it| minute(it.ended) == minute(ended)) {
            Some(it) if took > it.took => *it = Minute { ended, took, count: it.count + 1 },
            Some(it) => it.count += 1,
            None => minutes.push_back(Minute { ended, took, count: 1 }),
        }
        if minutes.len() > MINUTES_MAX {
            minutes.pop_front();
        }
    }

    pub(super) fn read(&self, now: Duration, is_database: bool) -> Vec<SlowSync> {
        let show = |it: &Minute| SlowSync {
            is_database,
            age_ms: now.saturating_sub(it.ended).as_millis() as i64,
            duration_ms: it.took.as_millis() as i64,
            count: it.count,
        };
        self.0.lock().iter().map(show).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_recent_minute_has_its_slowest_sync() {
        let (slow, seconds) = (SlowMinutes::default(), Duration::from_secs);
        for minute in 0..100 {
            slow.observe(seconds(minute * 60), SLOW);
            for (second, took) in [(10, 2), (20, 8), (30, 1)] {
                slow.observe(seconds(minute * 60 + second), seconds(took));
            }
        }
        let all = slow.read(seconds(6_000), false);
        let newest = SlowSync { is_database: false, age_ms: 40_000, duration_ms: 8_000, count: 3 };
        assert_eq!((all.len(), all.last()), (MINUTES_MAX, Some(&newest)));
    }
}
