//! Locks and elections, for clients that use the server's implementation of the recipes.
//!
//! ```text
//!  name/<lease>     name/<lease>     name/<lease>      keys, in the order of their creation
//!     holds   ◄───── waits for ◄───── waits for        each for the deletion of the one before it
//! ```
//!
//! Both are recipes on keys, leases and watches, the same as in etcd's client library: users of the
//! library and of these services share one queue.
//!
//! *Invariants.*
//! 1. A waiter subscribes to one key, the one before its own, and sleeps: when a key is deleted,
//!    only the waiter behind it is woken.
//! 2. [`WAITERS_MAX`] calls wait at most.
//! 3. A caller that gives up while it waits leaves no key behind.
//!
//! *Absent.* A lease that is kept alive: its owner does that. Everything below: transactions,
//! reads and watches are those of the KV and Watch services.
//!
//! *Contract.* `server/etcdserver/api/v3lock`, `v3election` and `client/v3/concurrency` of etcd
//! v3.7. What is refused inside keeps its text and loses its code there, so it does here.

pub(crate) mod election;
pub(crate) mod lock;
mod observe;
mod queue;

use grpc::Status;
use node::requests::lease::choose_id;
use node::requests::{Code, Rejected};
use proto::etcdserverpb::LeaseGrantRequest;

use crate::pipeline::Permit;

pub(crate) use observe::Observer;

/// The time to live in seconds of a lease for a caller that has none.
const LEASE_SECONDS: i64 = 60;

/// An error of the recipe itself.
fn refused(text: &'static str) -> Status {
    Status::new(Code::Unknown, text)
}

/// The status for the client of an error inside the recipe: the text without its code. Except for a
/// deadline or a cancellation, and for a stop of this member, where the client may go to another
/// one.
pub(crate) fn without_inner_code(inside: Status) -> Status {
    match inside.code {
        Code::Canceled | Code::DeadlineExceeded => inside,
        Code::Unavailable if inside == Rejected::Stopped.into() => inside,
        _ => Status { code: Code::Unknown, ..inside },
    }
}

/// The caller's lease, or a new one.
async fn lease(permit: &Permit, given: i64) -> Result<i64, Status> {
    if given != 0 {
        return Ok(given);
    }
    let mut request = LeaseGrantRequest { id: 0, ttl: LEASE_SECONDS };
    choose_id(&mut request, &permit.lease_ids);
    Ok(permit.write_step(request).await?.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_refused_inside_loses_its_code_but_not_its_time() {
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
