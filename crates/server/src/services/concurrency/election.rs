//! The unary calls of the Election service. The `Observe` stream is in `observe`.

use bytes::Bytes;
use grpc::Status;
use proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};

use super::queue::{Enqueued, KeyGuard, OwnKey, Queue};
use super::{lease, refused};
use crate::services::Admitted;

const NOT_LEADER: &str = "election: not leader";
const NO_LEADER: &str = "election: no leader";
const LEADER_MISSING: &str = "\"leader\" field must be provided";

/// Waits until the caller is elected.
pub(in crate::services) async fn campaign(
    (permit, request): Admitted<'_, CampaignRequest>,
) -> Result<CampaignResponse, Status> {
    let permit = &permit.for_long_call();
    let CampaignRequest { name, lease: brought, value } = request;
    // Copy the name, so that a waiting call does not keep the request's buffer alive.
    let name = Bytes::copy_from_slice(&name);
    let lease = lease(permit, brought).await?;
    let enqueued = OwnKey::enqueue(permit, Queue::of(&name), lease, Some(value)).await?;
    let mut guard = KeyGuard::new(permit, &enqueued);
    let Enqueued { own_key, header, .. } = enqueued;
    own_key.wait_deletes(permit, &mut guard).await?;
    guard.disarm();
    let leader = LeaderKey { name, key: own_key.key, rev: own_key.created, lease };
    Ok(CampaignResponse { header, leader: Some(leader) })
}

/// Converts the `LeaderKey` from a client to the key in the election's queue.
fn own_key(leader: &LeaderKey) -> OwnKey {
    OwnKey { queue: Queue::of(&leader.name), key: leader.key.clone(), created: leader.rev }
}

/// Updates the leader's value.
pub(in crate::services) async fn proclaim(
    (permit, request): Admitted<'_, ProclaimRequest>,
) -> Result<ProclaimResponse, Status> {
    let leader = request.leader.ok_or_else(|| refused(LEADER_MISSING))?;
    let lease = lease(permit, leader.lease).await?;
    let response = own_key(&leader).put(permit, lease, request.value).await?;
    if !response.succeeded {
        return Err(refused(NOT_LEADER));
    }
    Ok(ProclaimResponse { header: response.header })
}

/// Ends the leadership, so that the next candidate is elected.
pub(in crate::services) async fn resign(
    (permit, request): Admitted<'_, ResignRequest>,
) -> Result<ResignResponse, Status> {
    let leader = request.leader.ok_or_else(|| refused(LEADER_MISSING))?;
    // etcd opens a session here, which grants a lease if the request has none.
    lease(permit, leader.lease).await?;
    let response = own_key(&leader).leave(permit).await?;
    Ok(ResignResponse { header: response.header })
}

/// Returns the current leader of the election.
pub(in crate::services) async fn leader(
    (permit, request): Admitted<'_, LeaderRequest>,
) -> Result<LeaderResponse, Status> {
    permit.catch_up(&request).await?;
    let (view, first) = Queue::of(&request.name).first(permit).await?;
    let kv = Some(first.ok_or_else(|| refused(NO_LEADER))?);
    Ok(LeaderResponse { header: Some(permit.member.header(view.revision())), kv })
}
