//! Keeps long data in the server while the client is slow to read it.
//!
//! Once data is in the socket, a short response cannot overtake it. So a ping follows long data,
//! and the time until its answer sets how much long data may be sent before the next answer.
//!
//! *Invariants.*
//! 1. Long data waits only for the answer to a ping, and never for a client that has answered none.
//! 2. An answer is late only after twice the usual round trip, so half of the allowance still keeps
//!    the link busy.
//! 3. A delay that less data does not shorten becomes the usual round trip, which ends the pacing.
//!
//! Decision 102 has the reasons.

use std::time::{Duration, Instant};

/// The amount of long data after which a ping is sent.
const PING_BYTES: usize = 64 * 1_024;

/// The smallest allowance.
const ALLOWED_BYTES_MIN: usize = 128 * 1_024;
const _: () = assert!(PING_BYTES <= ALLOWED_BYTES_MIN, "held data needs a ping to end its wait");

/// The delay that counts as noise, also on a short link.
const SLACK: Duration = Duration::from_millis(5);

/// The time constant with which the usual round trip rises towards that of slower answers.
const RISE_TIME: Duration = Duration::from_secs(4);

/// The allowance of long data on one connection.
#[derive(Debug)]
pub(crate) struct Pacing {
    /// The long data sent since the last answer.
    sent: usize,
    /// The long data that may be sent between two answers.
    allowed: usize,
    /// When the unanswered ping was sent.
    pinged: Option<Instant>,
    /// The round trip of a ping that waits for nothing. It falls at once, and rises slowly.
    usual: Duration,
}

impl Default for Pacing {
    fn default() -> Self {
        Self { sent: 0, allowed: usize::MAX, pinged: None, usual: Duration::MAX }
    }
}

impl Pacing {
    /// Whether long data must wait for the next answer.
    pub(crate) const fn is_holding(&self) -> bool {
        self.sent >= self.allowed
    }

    /// Counts long data that was added to the output.
    pub(crate) const fn count(&mut self, bytes: usize) {
        self.sent = self.sent.saturating_add(bytes);
    }

    /// Whether the caller must send a ping now.
    pub(crate) fn start_ping(&mut self, now: impl FnOnce() -> Instant) -> bool {
        let is_due = self.pinged.is_none() && self.sent >= PING_BYTES;
        if is_due {
            self.pinged = Some(now());
        }
        is_due
    }

    /// Doubles the allowance after a timely answer, and halves it after a late one. A delay behind
    /// little data has another cause, and changes nothing.
    pub(crate) fn answered(&mut self, now: Instant) {
        let Some(pinged) = self.pinged.take() else { return };
        let took = now.saturating_duration_since(pinged);
        let usual = self.usual.min(took);
        if took <= 2 * usual + SLACK {
            self.allowed = self.allowed.saturating_mul(2);
        } else if self.is_holding() || self.sent >= 2 * ALLOWED_BYTES_MIN {
            self.allowed = (self.allowed.min(self.sent) / 2).max(ALLOWED_BYTES_MIN);
        }
        self.usual = usual + (took - usual).mul_f32(took.div_duration_f32(RISE_TIME).min(1.0));
        self.sent = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: usize = 16 << 20;

    /// Sends as much as the pacing and a large window allow, and lets the ping take the time that
    /// `took_ms` gives for that amount. Returns the amount of each round.
    fn rounds(pacing: &mut Pacing, count: usize, took_ms: impl Fn(usize) -> usize) -> Vec<usize> {
        let now = Instant::now();
        let round = |_| {
            while !pacing.is_holding() && pacing.sent < WINDOW {
                pacing.count(PING_BYTES);
            }
            let sent = pacing.sent;
            assert!(pacing.start_ping(|| now) && !pacing.start_ping(|| now));
            pacing.answered(now + Duration::from_millis(took_ms(sent) as u64));
            sent
        };
        (0..count).map(round).collect()
    }

    #[test]
    fn a_distant_client_that_keeps_up_is_not_paced() {
        assert_eq!(rounds(&mut Pacing::default(), 20, |_| 200), [WINDOW; 20]);
    }

    #[test]
    fn a_busy_client_gets_little_data_at_a_time_until_it_keeps_up() {
        let mut pacing = Pacing::default();
        rounds(&mut pacing, 1, |_| 1);
        let busy = rounds(&mut pacing, 30, |bytes| bytes / 200_000);
        assert!(busy.iter().any(|bytes| *bytes <= WINDOW / 8), "{busy:?}");
        assert_eq!(rounds(&mut pacing, 10, |_| 1).last(), Some(&WINDOW));
    }

    #[test]
    fn a_stall_during_a_small_response_does_not_slow_the_next() {
        let (mut pacing, now) = (Pacing::default(), Instant::now());
        rounds(&mut pacing, 1, |_| 80);
        pacing.count(PING_BYTES);
        assert!(pacing.start_ping(|| now));
        pacing.answered(now + Duration::from_secs(1));
        assert_eq!(rounds(&mut pacing, 1, |_| 80), [WINDOW]);
    }

    #[test]
    fn a_slow_link_stays_busy() {
        // The link carries 1 MB in its round trip of 50 ms.
        let mut pacing = Pacing::default();
        rounds(&mut pacing, 1, |_| 50);
        let sent = rounds(&mut pacing, 200, |bytes| (bytes / 20_000).max(50));
        assert!(sent.iter().all(|bytes| *bytes >= 1_000_000), "{sent:?}");
    }

    #[test]
    fn pacing_ends_if_it_does_not_shorten_the_delay() {
        let mut pacing = Pacing::default();
        rounds(&mut pacing, 1, |_| 1);
        let sent = rounds(&mut pacing, 40, |_| 100);
        assert!(sent.contains(&ALLOWED_BYTES_MIN), "{sent:?}");
        assert_eq!(sent.last(), Some(&WINDOW));
    }
}
