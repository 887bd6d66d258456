//! Recognizes the errors of a cluster, and waits for its rate limit.
//!
//! *Contract.* `api/v3rpc/rpctypes/error.go` of etcd v3.7. etcd's gRPC proxy passes these errors on
//! with their text, but with the code `Unknown`.

use std::time::Duration;

use rpc::status::{COMPACTED, OUTDATED_TOKEN, USER_EMPTY};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

/// The error of a member that is overloaded, or that limits the user's rate. The request had no
/// effect.
pub const TOO_MANY_REQUESTS: &str = "etcdserver: too many requests";

/// How long one request is retried. A large response can use up a minute of a user's allowance.
const RATE_LIMIT_WAIT_MAX: Duration = Duration::from_secs(90);
/// The pause before each retry.
const RATE_LIMIT_PAUSE: Duration = Duration::from_millis(500);

/// The codes of the errors on which callers act.
const CODES: [(&str, Code); 8] = [
    ("etcdserver: permission denied", Code::PermissionDenied),
    ("etcdserver: authentication failed, invalid user ID or password", Code::InvalidArgument),
    ("etcdserver: too many operations in txn request", Code::InvalidArgument),
    ("etcdserver: request is too large", Code::InvalidArgument),
    (USER_EMPTY, Code::InvalidArgument),
    (OUTDATED_TOKEN[0], Code::Unauthenticated),
    (OUTDATED_TOKEN[1], Code::InvalidArgument),
    (COMPACTED, Code::OutOfRange),
];

/// The code with which the member has sent `status`, even if a proxy has dropped that code.
pub fn code_of(status: &Status) -> Code {
    let known = CODES.iter().find(|(text, _)| *text == status.message());
    known.map_or(status.code(), |(_, code)| *code)
}

/// Whether the request was rejected for its content or its user. It had no effect, and a retry
/// would fail in the same way.
pub fn is_refusal(status: &Status) -> bool {
    let code = code_of(status);
    matches!(code, Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated)
}

/// The retries of one request that exceeds a rate limit.
#[derive(Default)]
pub struct Backoff {
    deadline: Option<Instant>,
}

impl Backoff {
    /// Returns true, after a pause, if the request that failed with `message` should be resent.
    pub async fn should_retry(&mut self, message: &str) -> bool {
        let deadline = *self.deadline.get_or_insert_with(|| Instant::now() + RATE_LIMIT_WAIT_MAX);
        let retries = message == TOO_MANY_REQUESTS && Instant::now() < deadline;
        if retries {
            sleep(RATE_LIMIT_PAUSE).await;
        }
        retries
    }
}
