//! Lets key and lease calls wait while no member is reachable, as etcd's proxy does.
//!
//! *Invariants.* A call is repeated only if no member has received it. The client's deadline or
//! cancellation drops the waiting call.

use std::time::Duration;

use grpc::method::Method;
use grpc::{Interruption, Status};

/// The first pause between two attempts. It doubles up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(50);

/// The longest pause between two attempts.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The limit for the sum of a call's pauses.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(3600);

/// Repeats `send` until it reaches a member, if calls of `method` wait for one.
pub(super) async fn wait_for_member<T, F: Future<Output = Result<T, Status>>>(
    method: Method,
    send: impl Fn() -> F,
) -> Result<T, Status> {
    let (mut pause, mut waited) = (PAUSE_MIN, Duration::ZERO);
    loop {
        match send().await {
            Err(status) if waits(method) && is_unsent(&status) && waited < WAIT_MAX => {}
            result => return result,
        }
        tokio::time::sleep(pause).await;
        waited += pause;
        pause = PAUSE_MAX.min(2 * pause);
    }
}

const fn waits(method: Method) -> bool {
    use Method as M;
    matches!(method, M::Range | M::RangeStream | M::Put | M::DeleteRange | M::Txn | M::Compact)
        || matches!(method, M::LeaseGrant | M::LeaseRevoke | M::LeaseTimeToLive | M::LeaseLeases)
}

/// Whether a call has failed before it reached a member.
pub(super) fn is_unsent(status: &Status) -> bool {
    status.interruption == Some(Interruption::Unsent)
}
