//! Limits the rate of frames that cause work without carrying a request.
//!
//! *Invariants.* A client that exceeds [`BUDGET`] is throttled, never disconnected. Only grpc-go's
//! own ping policy ends a connection.
//!
//! *Contract.* Pings: `handlePing` of `internal/transport/http2_server.go` of grpc-go v1.82, with
//! the policy of `server/embed/etcd.go` of etcd v3.7: pings without an open stream are not
//! permitted.

use std::time::{Duration, Instant};

/// The total cost of frames that a client may send in one [`PERIOD`]. Beyond that cost, the
/// connection is not read for the rest of the period.
pub(crate) const BUDGET: u32 = 10_000;

/// The length of a budget period, which is also the longest pause in reading.
pub(crate) const PERIOD: Duration = Duration::from_millis(100);

/// The cost of a frame that carries no part of a request.
pub(crate) const FRAME_COST: u32 = 1;

/// Visiting this many streams after a change of settings costs as much as one frame.
pub(crate) const STREAMS_PER_COST: usize = 16;

/// The number of too-early pings that are tolerated before the connection is closed.
const STRIKES_MAX: u8 = 2;

/// The minimum interval between pings while no stream is open.
const IDLE_INTERVAL: Duration = Duration::from_secs(2 * 60 * 60);

/// grpc-go's default for the minimum interval between pings.
const INTERVAL_DEFAULT: Duration = Duration::from_secs(5 * 60);

/// Tracks the cost of a client's frames in the current period.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    spent: u32,
    since: Option<Instant>,
}

impl Budget {
    /// Adds the cost of a frame.
    pub(crate) fn charge(&mut self, cost: u32, now: Instant) {
        if self.since.is_none_or(|since| now.saturating_duration_since(since) >= PERIOD) {
            *self = Self { spent: 0, since: Some(now) };
        }
        self.spent = self.spent.saturating_add(cost);
    }

    /// Returns the end of the current period if the period's budget is exceeded.
    pub(crate) fn exceeded_until(&self, now: Instant) -> Option<Instant> {
        let since = self.since.filter(|_| self.spent > BUDGET)?;
        Some(since + PERIOD).filter(|end| *end > now)
    }
}

/// Enforces grpc-go's limit on the rate of a client's pings.
#[derive(Debug)]
pub(crate) struct Pings {
    interval: Duration,
    strikes: u8,
    /// Whether the server has sent headers or data since the last ping, which resets the strikes.
    are_forgiven: bool,
    last: Option<Instant>,
}

impl Pings {
    /// Allows one ping per `interval`. As in etcd, zero selects grpc-go's default.
    pub(crate) fn new(interval: Duration) -> Self {
        let interval = if interval.is_zero() { INTERVAL_DEFAULT } else { interval };
        Self { interval, strikes: 0, are_forgiven: false, last: None }
    }

    /// Counts a ping. Returns false if the client has pinged too often.
    pub(crate) fn ping(&mut self, is_idle: bool, now: Instant) -> bool {
        let interval = if is_idle { IDLE_INTERVAL } else { self.interval };
        let last = self.last.replace(now);
        if std::mem::take(&mut self.are_forgiven) {
            self.strikes = 0;
        } else if last.is_some_and(|last| now.saturating_duration_since(last) < interval) {
            self.strikes = self.strikes.saturating_add(1);
        }
        self.strikes <= STRIKES_MAX
    }

    /// Records that HEADERS or DATA were sent. Clients answer both with a ping to measure the
    /// round-trip time.
    pub(crate) fn forgive(&mut self) {
        self.are_forgiven = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exceeded_budget_lasts_to_the_end_of_its_period() {
        let now = Instant::now();
        let mut budget = Budget::default();
        budget.charge(BUDGET, now);
        assert_eq!(budget.exceeded_until(now), None);
        budget.charge(FRAME_COST, now + PERIOD / 2);
        assert_eq!(budget.exceeded_until(now + PERIOD / 2), Some(now + PERIOD));
        assert_eq!(budget.exceeded_until(now + PERIOD), None);
        budget.charge(BUDGET, now + PERIOD);
        assert_eq!(budget.exceeded_until(now + PERIOD), None);
    }

    #[test]
    fn the_third_strike_is_one_too_many() {
        let now = Instant::now();
        let mut pings = Pings::new(Duration::from_secs(5));
        assert_eq!([(); 4].map(|()| pings.ping(true, now)), [true, true, true, false]);
        pings.forgive();
        assert!(pings.ping(true, now), "something was sent");
    }

    #[test]
    fn the_interval_is_shorter_while_a_stream_is_open() {
        let mut now = Instant::now();
        let mut pings = Pings::new(Duration::from_secs(5));
        for _ in 0..9 {
            now += Duration::from_secs(5);
            assert!(pings.ping(false, now));
        }
        assert!(pings.ping(true, now) && pings.ping(true, now) && !pings.ping(true, now));
    }
}
