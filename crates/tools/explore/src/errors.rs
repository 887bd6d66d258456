//! Recognizes the errors of a cluster, and waits for its rate limit.
//!
//! *Contract.* `api/v3rpc/rpctypes/error.go` of etcd v3.7. etcd's gRPC proxy passes these errors on
//! with their text, but with the code `Unknown`.

use std::time::Duration;

use proto::Rejected;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

/// How long one request is retried. A large response can use up a minute of a user's allowance.
const RATE_LIMIT_WAIT_MAX: Duration = Duration::from_secs(90);
/// The pause before each retry.
const RATE_LIMIT_PAUSE: Duration = Duration::from_millis(500);

/// The code with which the member has sent `status`. If a proxy has dropped that code, it is
/// restored for the errors on which callers act.
pub fn code_of(status: &Status) -> Code {
    match Rejected::of(status.message()) {
        Some(
            known @ (Rejected::PermissionDenied
            | Rejected::AuthFailed
            | Rejected::TooManyOps
            | Rejected::RequestTooLarge
            | Rejected::UserEmpty
            | Rejected::InvalidAuthToken
            | Rejected::AuthOldRevision
            | Rejected::Compacted),
        ) => Code::from_i32(known.status().0.number()),
        _ => status.code(),
    }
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
        let retries = Rejected::TooManyRequests.is(message) && Instant::now() < deadline;
        if retries {
            sleep(RATE_LIMIT_PAUSE).await;
        }
        retries
    }
}
