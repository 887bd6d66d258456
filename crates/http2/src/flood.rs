//! Limits the rate of frames that cause work without carrying a request.
//!
//! *Invariants.* A client that exceeds [`BUDGET`] is throttled, never disconnected. Only grpc-go's
//! own ping policy ends a connection.
//!
//! *Contract.* Pings: `handlePing` of `internal/transport/http2_server.go` of grpc-go v1.82, with
//! the policy of `server/embed/etcd.go` of etcd v3.7: pings without an open stream are not
//! permitted.

use std::time::{Duration, Instant};

/// The cost that a client's frames may have in one [`PERIOD`]. Beyond it, the connection is not
/// read for the rest of the period.
pub(crate) const BUDGET: u32 = 10_000;

/// The period of the budget, and so the longest pause.
pub(crate) const PERIOD: Duration = Duration::from_millis(100);

/// The cost of a frame that carries no part of a request.
pub(crate) const FRAME_COST: u32 = 1;

/// Visiting this many streams after a change of settings costs as much as one frame.
pub(crate) const STREAMS_PER_COST: usize = 16;

/// Strikes that a client may have.
const STRIKES_MAX: u8 = 2;

/// The interval of pings while no stream is open.
const IDLE_INTERVAL: Duration = Duration::from_secs(2 * 60 * 60);

/// The interval when none is given: grpc-go's.
const INTERVAL_DEFAULT: Duration = Duration::from_secs(5 * 60);

/// The cost of the frames in the current period.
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

    /// The end of the period, if its budget is exceeded and it has not ended yet.
    pub(crate) fn exceeded_until(&self, now: Instant) -> Option<Instant> {
        let since = self.since.filter(|_| self.spent > BUDGET)?;
        Some(since + PERIOD).filter(|end| *end > now)
    }
}

/// The pings of a client.
#[derive(Debug)]
pub(crate) struct Pings {
    interval: Duration,
    strikes: u8,
    /// Something was sent since the last ping.
    are_forgiven: bool,
    last: Option<Instant>,
}

impl Pings {
    /// A client that may ping once in `interval`; zero is grpc-go's default, as in etcd.
    pub(crate) fn new(interval: Duration) -> Self {
        let interval = if interval.is_zero() { INTERVAL_DEFAULT } else { interval };
        Self { interval, strikes: 0, are_forgiven: false, last: None }
    }

    /// Counts a ping; false when it is one too many.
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

    /// Notes that HEADERS or DATA were sent. Clients answer both with a ping to measure the round
    /// trip time.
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
