//! The lock service.

use grpc::Status;
use node::requests::queue::{Queue, release};
use proto::etcdserverpb::DeleteRangeRequest;
use proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

use super::queue::{acquire, enqueue, get};
use super::{lease, refused};
use crate::protocols::services::Admitted;

/// The error for a waiter whose own key has been deleted by the time its turn comes.
const EXPIRED: &str = "mutex: session is expired";

/// Waits until the caller holds the lock.
pub(in crate::protocols::services) async fn lock(
    (permit, request): Admitted<'_, LockRequest>,
) -> Result<LockResponse, Status> {
    let permit = &permit.for_long_call();
    let lease = lease(permit, request.lease).await?;
    let queue = Queue::of(&request.name);
    // A waiting call must not keep the request's buffer alive.
    drop(request);
    let enqueued = enqueue(permit, queue, lease, None).await?;
    let header = acquire(permit, &enqueued).await?.ok_or_else(|| refused(EXPIRED))?;
    Ok(LockResponse { header: Some(header), key: enqueued.own_key.key })
}

/// Releases the lock by deleting its key, which any permitted caller may do.
pub(in crate::protocols::services) async fn unlock(
    (permit, request): Admitted<'_, UnlockRequest>,
) -> Result<UnlockResponse, Status> {
    // A comparison needs the permission to read, without which the caller cannot lock either. The
    // deletion of an empty key fails with etcd's error.
    if request.key.is_empty() || !permit.readable(&request).await?.holds(&request.key) {
        let delete = DeleteRangeRequest { key: request.key, ..DeleteRangeRequest::default() };
        return Ok(UnlockResponse { header: permit.write_step(delete).await?.header });
    }
    let read = permit.read(&request, |api| async {
        // The wait is bounded as a write's is. A call that resumes much later would read the next
        // hold's key.
        api.bounded_read_index().await?;
        let view = api.store.view();
        get(api, &view, &request.key).map(|row| (row, api.member.header(view.revision())))
    });
    let header = match read.await? {
        (Some(row), _) => permit.write_step(release(row)).await?.header,
        (None, header) => Some(header),
    };
    Ok(UnlockResponse { header })
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use node::requests::Rejected;
    use node::requests::plan::Entry as _;

    use super::*;
    use crate::requests::pipeline::Permit;
    use crate::tests::{apply, poll_once, put, with_member, with_paused_apply};

    #[tokio::test]
    async fn a_late_release_spares_the_next_hold() {
        with_member(<_>::default(), async |api| {
            let permit = &Permit::of(api, "");
            let release = |key: &'static str| unlock((permit, UnlockRequest { key: key.into() }));
            let is_held = || get(api, &api.store.view(), &"l/1".into()).unwrap().is_some();
            apply(api, put("l/1")).await;
            // The retry and the next hold enter the log between the call's read and its deletion.
            let retry = DeleteRangeRequest { key: "l/1".into(), ..<_>::default() };
            let mut retry = pin!(api.propose(retry.into_entry()));
            let (mut next, mut late) = (pin!(apply(api, put("l/1"))), pin!(release("l/1")));
            with_paused_apply(api, || {
                assert!(poll_once(retry.as_mut()).is_pending());
                assert!(poll_once(next.as_mut()).is_pending());
                assert!(poll_once(late.as_mut()).is_pending());
            });
            late.await.unwrap();
            next.await;
            assert!(is_held());
            for _ in 0..2 {
                assert!(release("l/1").await.unwrap().header.is_some() && !is_held());
            }
            assert_eq!(release("").await, Err(Rejected::EmptyKey.into()));
        })
        .await;
    }
}
