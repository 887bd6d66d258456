//! Timeouts, retry intervals and size limits of the recipes.

use std::time::Duration;

/// The default time for which a request is retried while the cluster does not respond.
pub const PATIENCE: Duration = Duration::from_secs(30);
/// The timeout of one attempt of a request, after which another member is tried.
pub const ATTEMPT_MAX: Duration = Duration::from_secs(5);
/// The pause between two attempts of a request.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The timeout for opening a connection.
pub(crate) const CONNECT_MAX: Duration = Duration::from_secs(3);
/// The HTTP/2 ping interval. etcd closes connections that ping more often than every 5 seconds.
pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(10);
/// The timeout for the acknowledgement of an HTTP/2 ping.
pub(crate) const PING_MAX: Duration = Duration::from_secs(5);
/// The HTTP/2 window of a connection, which is the largest possible. Each watch that is not being
/// read fills up to 2 MiB of it, and a full window would block all other calls.
pub const CONNECTION_WINDOW: u32 = (1 << 31) - 1;
/// The maximum size of a response message.
pub(crate) const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// The minimum TTL of a session. With less, a short load spike would expire the lease.
pub const TTL_MIN: Duration = Duration::from_secs(1);

/// The maximum number of concurrent writes of one session. Further writes wait.
pub const WRITES_MAX: usize = 64;
/// The maximum number of attempts of a transaction that keeps conflicting with other writes.
pub const CONFLICTS_MAX: usize = 10_000;
/// Each conflict raises the upper bound of the random backoff by this amount.
pub(crate) const CONFLICT_PAUSE: Duration = Duration::from_millis(5);
/// The maximum backoff after a conflict.
pub(crate) const CONFLICT_PAUSE_MAX: Duration = Duration::from_millis(100);

/// The maximum number of taken queue elements that are checked for a dead consumer.
pub(crate) const TAKEN_MAX: i64 = 1000;
/// From this size on, the put of a queue element also checks that a consumer could take it.
pub(crate) const LARGE_ELEMENT_BYTES: usize = 16 << 10;
/// After conflicts, a consumer picks at random among at most this many of the first elements.
pub const NEIGHBOURS_MAX: usize = 16;

/// The capacity of the queue of endpoint changes that feeds a load-balanced channel.
pub(crate) const ENDPOINTS_WAITING_MAX: usize = 64;

/// How long a background task waits after an error before it retries.
pub(crate) const REFUSED_PAUSE: Duration = Duration::from_secs(1);
