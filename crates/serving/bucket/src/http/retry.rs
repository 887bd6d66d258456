//! Decides how long to wait for a server, and how often to repeat a request.

use std::time::Duration;

use backup::Cause;
use http::Method;
use object_store::client::HttpRequest;
use tokio::time::{Instant, sleep};

use crate::Access;
use crate::failure::Failure;

/// The first pause between attempts. It doubles with each retry.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(4);

/// How many bytes of an upload may wait in buffers, where their progress cannot be seen.
const BUFFERED_BYTES_MAX: usize = 8 << 20;

/// The rate in bytes per second at which those buffers are assumed to drain.
const DRAIN_RATE_MIN: f64 = (256 << 10) as f64;

/// How long a store may work in silence on a bulk deletion, or on joining the parts of an upload.
const LONG_WORK: Duration = Duration::from_secs(60);

/// How long a part of an upload is repeated. Credentials are renewed five minutes before they
/// expire, so the signature of the request stays valid.
const PART_RETRY_WINDOW: Duration = Duration::from_secs(240);
const PART_RETRIES_MAX: u32 = 64;

/// A response that delivers fewer bytes than this within its timeout has made no progress.
pub(crate) const PROGRESS_BYTES_MIN: usize = 4 << 10;

/// The timeouts and the limits on retries.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Policy {
    pub(crate) retries_max: u32,
    /// The same for a request whose failure would discard the parts that are already uploaded.
    pub(crate) part_retries_max: u32,
    /// No retry starts later than this after the first failure.
    pub(crate) retry_window: Duration,
    pub(crate) connect_timeout: Duration,
    /// How long the first attempt of a small PUT may make no progress.
    pub(crate) put_silence: Duration,
    /// How long any other request may make no progress.
    pub(crate) silence: Duration,
}

impl Policy {
    pub(crate) fn of(access: Access) -> Self {
        let seconds = Duration::from_secs;
        match access {
            Access::Member => Self {
                retries_max: 2,
                part_retries_max: PART_RETRIES_MAX,
                retry_window: seconds(5),
                connect_timeout: seconds(4),
                put_silence: seconds(3),
                silence: seconds(10),
            },
            Access::Tool => Self {
                retries_max: 20,
                part_retries_max: PART_RETRIES_MAX,
                retry_window: seconds(50),
                connect_timeout: seconds(10),
                put_silence: seconds(10),
                silence: seconds(15),
            },
        }
    }

    /// The policy for one request.
    pub(super) fn for_request(self, request: &HttpRequest) -> Self {
        let mut query = request.uri().query().unwrap_or_default().split('&');
        // Azure's requests for parts have `comp=block` and `comp=blocklist`.
        if query.any(|pair| pair.starts_with("uploadId=") || pair.starts_with("comp=block")) {
            return Self {
                retries_max: self.part_retries_max,
                retry_window: PART_RETRY_WINDOW,
                ..self
            };
        }
        self
    }

    /// How long a request may go without sending or receiving a byte.
    pub(super) fn silence(&self, request: &HttpRequest, retries: u32) -> Duration {
        let len = request.body().content_length();
        let wait = match *request.method() {
            // A retry waits longer, so that a store which is always slow still works.
            Method::PUT => self.put_silence * (retries + 1).min(3),
            Method::POST if len > 0 && request.uri().query().is_some() => LONG_WORK,
            _ => self.silence,
        };
        wait + Duration::from_secs_f64(len.min(BUFFERED_BYTES_MAX) as f64 / DRAIN_RATE_MIN)
    }
}

/// Counts the failed attempts of one request.
pub(crate) struct Retry {
    policy: Policy,
    count: u32,
    first_failure: Option<Instant>,
}

impl Retry {
    pub(crate) fn new(policy: Policy) -> Self {
        Self { policy, count: 0, first_failure: None }
    }

    pub(super) fn count(&self) -> u32 {
        self.count
    }

    /// Gives up as early as a member does.
    pub(super) fn shorten(&mut self) {
        self.policy.retries_max = Policy::of(Access::Member).retries_max;
    }

    /// Waits before the next attempt, or returns `failure` if there should be none.
    pub(crate) async fn pause(&mut self, failure: Failure) -> Result<(), Failure> {
        let failing_for = self.first_failure.get_or_insert_with(Instant::now).elapsed();
        if failure.cause != Cause::Unavailable
            || self.count >= self.policy.retries_max
            || failing_for >= self.policy.retry_window
        {
            return Err(failure);
        }
        sleep(PAUSE_MIN.saturating_mul(2_u32.saturating_pow(self.count)).min(PAUSE_MAX)).await;
        self.count += 1;
        Ok(())
    }
}
