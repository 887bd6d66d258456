//! Logs why a member waits, without a line for every attempt.

use std::fmt::Display;
use std::time::{Duration, Instant};

/// The minimum time before a different reason is logged, in election timeouts.
const CHANGE_TIMEOUTS: u32 = 5;

/// The time after which the same reason is logged again, in election timeouts.
const REPEAT_TIMEOUTS: u32 = 30;

/// The log of one wait.
pub(super) struct WaitLog {
    msg: &'static str,
    election_timeout: Duration,
    began: Instant,
    /// The reason that was logged last, and when.
    last: Option<(String, Instant)>,
}

impl WaitLog {
    pub(super) fn new(msg: &'static str, election_timeout: Duration) -> Self {
        Self { msg, election_timeout, began: Instant::now(), last: None }
    }

    /// Logs the reason, unless the previous line is recent.
    pub(super) fn report(&mut self, reason: &dyn Display) {
        let reason = reason.to_string();
        let is_due = self.last.as_ref().is_none_or(|(last, at)| {
            let timeouts = if *last == reason { REPEAT_TIMEOUTS } else { CHANGE_TIMEOUTS };
            at.elapsed() >= self.election_timeout * timeouts
        });
        if is_due {
            let waited = Duration::from_secs(self.began.elapsed().as_secs());
            logging::warn(self.msg).field("reason", &reason).duration("waited", waited).emit();
            self.last = Some((reason, Instant::now()));
        }
    }
}
