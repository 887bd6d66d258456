//! Decides when a learner asks for its own promotion.
//!
//! The caller probes the learner with a linearizable read, once per [`Promotion::interval`]. Such a
//! read completes only when the learner reaches the leader and has applied the leader's commit
//! index. This is stricter than etcd's check, which accepts 90% of the log, applied or not.

use std::time::Duration;

use base::Moment;

/// For how many election timeouts a learner must be caught up without a break.
const HEALTHY_TIMEOUTS: u32 = 10;

/// The longest pause between two requests, in election timeouts.
const BACKOFF_TIMEOUTS_MAX: u32 = 8;

/// The state of a learner that wants to become a voter.
#[derive(Debug)]
pub struct Promotion {
    election_timeout: Duration,
    caught_up_since: Option<Moment>,
    /// The earliest time for the next request.
    next_request: Moment,
    /// The pause after the next request, in election timeouts.
    backoff: u32,
}

impl Promotion {
    /// Creates the state for a learner that has just started.
    pub const fn new(election_timeout: Duration) -> Self {
        let next_request = Moment::from_nanos(0);
        Self { election_timeout, caught_up_since: None, next_request, backoff: 1 }
    }

    /// The time between two probes, and the time within which a probe must complete.
    pub const fn interval(&self) -> Duration {
        self.election_timeout
    }

    /// Records the result of a probe. Returns whether to ask for the promotion now. The caller
    /// stops probing when the member is a voter.
    pub fn probed(&mut self, now: Moment, is_caught_up: bool) -> bool {
        if !is_caught_up {
            self.caught_up_since = None;
            return false;
        }
        let since = *self.caught_up_since.get_or_insert(now);
        if now - since < self.election_timeout * HEALTHY_TIMEOUTS || now < self.next_request {
            return false;
        }
        self.next_request = now + self.election_timeout * self.backoff;
        self.backoff = (self.backoff * 2).min(BACKOFF_TIMEOUTS_MAX);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_probe_restarts_the_wait_and_requests_back_off() {
        let mut promotion = Promotion::new(Duration::from_secs(1));
        let requests: Vec<u64> = (0..40)
            .filter(|second| {
                promotion.probed(Moment::from_nanos(second * 1_000_000_000), *second != 4)
            })
            .collect();
        assert_eq!(requests, [15, 16, 18, 22, 30, 38]);
    }
}
