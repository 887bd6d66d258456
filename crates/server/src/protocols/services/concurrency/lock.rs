//! The lock service.

use grpc::Status;
use node::requests::queue::Queue;
use proto::etcdserverpb::DeleteRangeRequest;
use proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

use super::queue::{acquire, enqueue};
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
    let delete = DeleteRangeRequest { key: request.key, ..DeleteRangeRequest::default() };
    let header = permit.write_step(delete).await?.header;
    Ok(UnlockResponse { header })
}
