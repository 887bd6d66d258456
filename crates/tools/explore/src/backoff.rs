//! Waits for the rate limit of a cluster.

use std::time::Duration;

use proto::Rejected;
use tokio::time::{Instant, sleep};

/// How long one request is retried. A large response can use up a minute of a user's allowance.
const RATE_LIMIT_WAIT_MAX: Duration = Duration::from_secs(90);
/// The pause before each retry.
const RATE_LIMIT_PAUSE: Duration = Duration::from_millis(500);

/// The retries of one request that exceeds a rate limit.
#[derive(Default)]
pub struct Backoff {
    deadline: Option<Instant>,
}

impl Backoff {
    /// Returns true, after a pause, if the request that failed with `message` should be resent.
    pub async fn should_retry(&mut self, message: &str) -> bool {
        let deadline = *self.deadline.get_or_insert_with(|| Instant::now() + RATE_LIMIT_WAIT_MAX);
        let retries = Rejected::TooManyRequests.is(message) && Instant::now() < deadline;
        if retries {
            sleep(RATE_LIMIT_PAUSE).await;
        }
        retries
    }
}
