//! Locks and elections, for clients that use the server's implementation of the recipes.
//!
//! ```text
//!  name/<lease>     name/<lease>     name/<lease>      keys, in the order of their creation
//!     holds   ◄───── waits for ◄───── waits for        each for the deletion of the one before it
//! ```
//!
//! Locks and elections are built from keys, leases and watches, exactly as in etcd's client
//! library. So users of the library and users of these services share the same queue.
//!
//! *Invariants.*
//! 1. A waiter subscribes only to the key directly ahead of its own. So deleting a key wakes only
//!    the next waiter.
//! 2. The number of waiting calls is bounded (`Api::lock_waiters`).
//! 3. A caller that gives up while it waits leaves no key behind.
//!
//! *Absent.* Leases are not kept alive here; their owners must do that. Transactions, reads and
//! watches are the same as in the KV and Watch services.
//!
//! *Contract.* `server/etcdserver/api/v3lock`, `v3election` and `client/v3/concurrency` of etcd
//! v3.7. In etcd, an error from an inner request keeps its text but loses its gRPC code. The same
//! happens here.

pub(crate) mod election;
pub(crate) mod lock;
mod observe;
mod queue;

use grpc::Status;
use node::requests::lease::choose_id;
use node::requests::{Code, Rejected};
use proto::etcdserverpb::LeaseGrantRequest;

use crate::requests::pipeline::Permit;

pub(crate) use observe::Observer;

/// The TTL, in seconds, of the lease that is granted to a caller without a lease.
const LEASE_SECONDS: i64 = 60;

/// An error of the lock or election protocol itself, which has the code `Unknown`.
fn refused(text: &'static str) -> Status {
    Status::new(Code::Unknown, text)
}

/// Replaces the code of an inner request's error with `Unknown`, and keeps the text. Deadlines and
/// cancellations keep their code. So do a shutdown and a new password, so that the client calls
/// again.
pub(crate) fn without_inner_code(inside: Status) -> Status {
    match inside.code {
        Code::Canceled | Code::DeadlineExceeded => inside,
        Code::Unavailable if inside == Rejected::Stopped.into() => inside,
        Code::Unavailable if inside == Rejected::PasswordChanged.into() => inside,
        _ => Status { code: Code::Unknown, ..inside },
    }
}

/// Returns the caller's lease, or grants a new lease if `given` is 0.
async fn lease(permit: &Permit, given: i64) -> Result<i64, Status> {
    if given != 0 {
        return Ok(given);
    }
    let mut request = LeaseGrantRequest { id: 0, ttl: LEASE_SECONDS };
    choose_id(&mut request, permit.pipeline.lease_ids());
    Ok(permit.write_step(request).await?.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inner_errors_lose_their_code_except_for_deadlines_and_shutdown() {
        let code = |rejected: Rejected| without_inner_code(rejected.into()).code;
        assert_eq!(code(Rejected::LeaseNotFound), Code::Unknown);
        assert_eq!(code(Rejected::Timeout), Code::Unknown);
        assert_eq!(code(Rejected::DeadlineExceeded), Code::DeadlineExceeded);
        assert_eq!(code(Rejected::Canceled), Code::Canceled);
        assert_eq!(code(Rejected::Stopped), Code::Unavailable);
        assert_eq!(
            without_inner_code(Rejected::NoSpace.into()).message,
            Rejected::NoSpace.to_string()
        );
    }
}
