//! The read timeout of a stream, which allows for pauses of this process.
//!
//! Data that is read right after a pause may be as old as the pause, so it does not restart the
//! timeout. But a working stream always gets the time to deliver a new link heartbeat.

use std::time::Duration;

use tokio::time::Instant;

/// The timeout is split into this many waits. A wait that takes twice its time reveals a pause.
const WAITS_PER_TIMEOUT: u32 = 5;

/// For how long after a pause the data that is read counts as old.
const OLD_DATA_PERIOD: Duration = Duration::from_millis(50);

/// Measures for how long one stream has been silent.
pub(crate) struct ReadTimer {
    timeout: Duration,
    deadline: Instant,
    last_wait_ended: Instant,
    data_is_old_until: Instant,
}

impl ReadTimer {
    pub(crate) fn start(timeout: Duration, now: Instant) -> Self {
        Self { timeout, deadline: now + timeout, last_wait_ended: now, data_is_old_until: now }
    }

    /// When the next wait for data must end, or `None` if the timeout has expired.
    pub(crate) fn next_wait_end(&self) -> Option<Instant> {
        let end = self.deadline.min(self.last_wait_ended + self.timeout / WAITS_PER_TIMEOUT);
        (end > self.last_wait_ended).then_some(end)
    }

    /// Records the end of a wait.
    pub(crate) fn wait_ended(&mut self, has_data: bool, now: Instant) {
        // A wait that took twice its time reveals a pause. The stream then gets two more waits,
        // which is enough for a heartbeat: the sender writes one every third of the timeout.
        let two_waits = self.timeout / WAITS_PER_TIMEOUT * 2;
        if now >= self.last_wait_ended + two_waits {
            self.data_is_old_until = now + OLD_DATA_PERIOD;
            self.deadline = self.deadline.max(now + two_waits);
        } else if has_data && now >= self.data_is_old_until {
            self.deadline = now + self.timeout;
        }
        self.last_wait_ended = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When a timeout of 5 s expires, after waits that ended at these times, with or without data.
    fn expiry_ms(waits: &[(u64, bool)]) -> u128 {
        let start = Instant::now();
        let mut timer = ReadTimer::start(Duration::from_secs(5), start);
        for &(ms, has_data) in waits {
            timer.wait_ended(has_data, start + Duration::from_millis(ms));
        }
        while let Some(end) = timer.next_wait_end() {
            timer.wait_ended(false, end);
        }
        (timer.last_wait_ended - start).as_millis()
    }

    #[test]
    fn data_restarts_the_timeout() {
        assert_eq!(expiry_ms(&[]), 5_000);
        assert_eq!(expiry_ms(&[(1_000, false), (2_000, false), (2_500, true)]), 7_500);
    }

    #[test]
    fn data_from_a_pause_does_not_restart_the_timeout() {
        assert_eq!(expiry_ms(&[(2_500, true), (2_501, true)]), 5_000);
        assert_eq!(expiry_ms(&[(2_500, true), (2_600, true)]), 7_600);
    }

    #[test]
    fn a_long_pause_leaves_time_for_a_link_heartbeat() {
        assert_eq!(expiry_ms(&[(60_000, false)]), 62_000);
    }
}
