//! The lock service.

use bytes::Bytes;
use grpc::Status;
use proto::etcdserverpb::DeleteRangeRequest;
use proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

use super::queue::{self, Enqueued, KeyGuard, OwnKey, Queue};
use super::{Client, lease, refused};

/// The error of a waiter whose key is gone when its turn comes.
const EXPIRED: &str = "mutex: session is expired";

/// Waits until the caller holds the lock.
pub(crate) async fn lock(client: &Client, request: LockRequest) -> Result<LockResponse, Status> {
    let client = &client.admit(&request).await?;
    let lease = lease(client, request.lease).await?;
    let queue = Queue::of(&request.name);
    // The waiter does not hold the request.
    drop(request);
    let enqueued = OwnKey::enqueue(client, queue, lease, Bytes::new()).await?;
    let mut guard = KeyGuard::new(client, &enqueued);
    let Enqueued { own_key, header, .. } = enqueued;
    if !own_key.wait_deletes(client, &mut guard).await? {
        guard.disarm();
        return Ok(LockResponse { header, key: own_key.key });
    }
    // Meanwhile the lease may have ended, which another member may know first.
    client.api.read_index().await?;
    let view = client.api.store.view();
    let own = queue::get(&client.api, &view, &own_key.key)?;
    guard.disarm();
    if own.is_none() {
        return Err(refused(EXPIRED));
    }
    Ok(LockResponse { header: Some(client.api.member.header(view.revision())), key: own_key.key })
}

/// Releases the lock by deleting its key, which any permitted caller may do.
pub(crate) async fn unlock(
    client: &Client,
    request: UnlockRequest,
) -> Result<UnlockResponse, Status> {
    let delete = DeleteRangeRequest { key: request.key, ..DeleteRangeRequest::default() };
    let header = client.api.write(&client.caller, delete).await?.header;
    Ok(UnlockResponse { header })
}
