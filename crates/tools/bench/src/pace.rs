//! Decides how many requests are sent, and when each is due.
//!
//! ```text
//!  closed loop   a client sends its next request as soon as it has the previous response
//!  open loop     request n is due at n / rate, whether or not the server keeps up
//! ```
//!
//! *Invariants.* In an open loop, latency is measured from the time a request was due. A server
//! that stalls for a second therefore delays every request that was due in that second, not only
//! the few that the clients managed to send. This avoids coordinated omission.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// How long after the end of a load its overdue requests are still sent.
const OVERTIME_MAX: Duration = Duration::from_secs(10);

/// Hands out turns to all clients of a load.
#[derive(Debug)]
pub(crate) struct Pace {
    began: Instant,
    /// The number of the next turn.
    next: AtomicU64,
    limits: Limits,
}

/// The limits on the number, rate and duration of requests.
#[derive(Debug, Clone, Default)]
pub(crate) struct Limits {
    /// The total number of requests.
    pub(crate) total: Option<u64>,
    /// The requests per second, or 0 for a closed loop.
    pub(crate) rate: u64,
    /// The duration of the load. No request is due after it.
    pub(crate) length: Option<Duration>,
    /// Setting this flag stops new requests.
    pub(crate) stop: Arc<AtomicBool>,
}

impl Limits {
    /// `total` requests at `rate` per second, or as fast as possible if `rate` is 0.
    pub(crate) fn of(total: u64, rate: u64) -> Limits {
        Limits { total: Some(total), rate, ..Limits::default() }
    }
}

/// Permission to send one request, or one sequence of requests that is measured together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Turn {
    pub(crate) number: u64,
    /// The earliest time to send the request; `None` means immediately.
    pub(crate) due: Option<Instant>,
}

impl Pace {
    /// Starts the schedule at the current time.
    pub(crate) fn new(limits: Limits) -> Pace {
        Pace { began: Instant::now(), next: AtomicU64::new(0), limits }
    }

    pub(crate) fn began(&self) -> Instant {
        self.began
    }

    /// Claims the next turn, or returns `None` if the load is over.
    pub(crate) fn claim(&self) -> Option<Turn> {
        let Limits { total, rate, length, ref stop } = self.limits;
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        if total.is_some_and(|total| number >= total) || stop.load(Ordering::Relaxed) {
            return None;
        }
        let due = (rate > 0).then(|| {
            let seconds = Duration::from_secs(number / rate);
            self.began + seconds + Duration::from_secs(number % rate) / rate.min(1 << 30) as u32
        });
        let is_late = |length| {
            let (now, end) = (Instant::now(), self.began + length);
            due.unwrap_or(now) >= end || now >= end + OVERTIME_MAX
        };
        (!length.is_some_and(is_late)).then_some(Turn { number, due })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turns_are_due_at_the_rate_and_end() {
        let limits = Limits { total: Some(2500), rate: 1000, ..Limits::default() };
        let pace = Pace::new(limits);
        let turns: Vec<Turn> = std::iter::from_fn(|| pace.claim()).collect();
        assert_eq!(turns.len(), 2500);
        let after = |number: usize| turns[number].due.map(|due| due - pace.began());
        assert_eq!(after(0), Some(Duration::ZERO));
        assert_eq!(after(1), Some(Duration::from_millis(1)));
        assert_eq!(after(2499), Some(Duration::from_millis(2499)));

        let length = Some(Duration::from_millis(20));
        let pace = Pace::new(Limits { rate: 100, length, ..Limits::default() });
        assert_eq!(std::iter::from_fn(|| pace.claim()).count(), 2);
    }

    #[test]
    fn a_load_ends_also_if_the_server_has_fallen_behind() {
        let length = Duration::from_secs(1);
        let mut pace = Pace::new(Limits { rate: 100, length: Some(length), ..Limits::default() });
        pace.began -= length;
        assert!(pace.claim().is_some());
        pace.began -= OVERTIME_MAX;
        assert_eq!(pace.claim(), None);
    }

    #[test]
    fn a_closed_loop_is_never_late() {
        let pace = Pace::new(Limits { total: Some(2), ..Limits::default() });
        assert_eq!(pace.claim(), Some(Turn { number: 0, due: None }));
        assert_eq!(pace.claim(), Some(Turn { number: 1, due: None }));
        assert_eq!(pace.claim(), None);
    }
}
