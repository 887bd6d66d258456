//! The unary calls of the Election service. The `Observe` stream is in `observe`.

use bytes::Bytes;
use grpc::Status;
use node::requests::queue::{Enqueued, OwnKey, Queue};
use proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};

use super::queue::{acquire, enqueue, first};
use super::{lease, refused};
use crate::protocols::services::Admitted;

const NOT_LEADER: &str = "election: not leader";
const NO_LEADER: &str = "election: no leader";
const LEADER_MISSING: &str = "\"leader\" field must be provided";

/// Waits until the caller is elected.
pub(in crate::protocols::services) async fn campaign(
    (permit, request): Admitted<'_, CampaignRequest>,
) -> Result<CampaignResponse, Status> {
    let permit = &permit.for_long_call();
    let CampaignRequest { name, lease: brought, value } = request;
    // Copy the name, so that a waiting call does not keep the request's buffer alive.
    let name = Bytes::copy_from_slice(&name);
    let lease = lease(permit, brought).await?;
    let enqueued = enqueue(permit, Queue::of(&name), lease, Some(value)).await?;
    acquire(permit, &enqueued).await?.ok_or_else(|| refused(NOT_LEADER))?;
    let Enqueued { own_key, header, .. } = enqueued;
    let leader = LeaderKey { name, key: own_key.key, rev: own_key.created, lease };
    Ok(CampaignResponse { header, leader: Some(leader) })
}

/// Converts the `LeaderKey` from a client to the key in the election's queue.
fn own_key(leader: &LeaderKey) -> OwnKey {
    OwnKey { queue: Queue::of(&leader.name), key: leader.key.clone(), created: leader.rev }
}

/// Updates the leader's value.
pub(in crate::protocols::services) async fn proclaim(
    (permit, request): Admitted<'_, ProclaimRequest>,
) -> Result<ProclaimResponse, Status> {
    let leader = request.leader.ok_or_else(|| refused(LEADER_MISSING))?;
    let lease = lease(permit, leader.lease).await?;
    let response = permit.write_step(own_key(&leader).put(lease, request.value)).await?;
    if !response.succeeded {
        return Err(refused(NOT_LEADER));
    }
    Ok(ProclaimResponse { header: response.header })
}

/// Ends the leadership, so that the next candidate is elected.
pub(in crate::protocols::services) async fn resign(
    (permit, request): Admitted<'_, ResignRequest>,
) -> Result<ResignResponse, Status> {
    let leader = request.leader.ok_or_else(|| refused(LEADER_MISSING))?;
    // etcd opens a session here, which grants a lease if the request has none.
    lease(permit, leader.lease).await?;
    let response = permit.write_step(own_key(&leader).leave()).await?;
    Ok(ResignResponse { header: response.header })
}

/// Returns the current leader of the election.
pub(in crate::protocols::services) async fn leader(
    (permit, request): Admitted<'_, LeaderRequest>,
) -> Result<LeaderResponse, Status> {
    let read = permit.read(&request, |api| async {
        let (view, first) = first(api, &Queue::of(&request.name)).await?;
        let kv = Some(first.ok_or_else(|| refused(NO_LEADER))?);
        Ok(LeaderResponse { header: Some(api.member.header(view.revision())), kv })
    });
    read.await
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use node::requests::Rejected;

    use super::*;
    use crate::requests::pipeline::Permit;
    use crate::tests::{enable_auth, pause_pool, put, with_member};

    #[tokio::test]
    async fn the_leader_is_not_shown_if_the_permission_ends_while_the_read_is_queued() {
        with_member(crate::Capacities { read_threads: 1, ..<_>::default() }, async |api| {
            let (permit, mut context) = (Permit::of(api, ""), Context::from_waker(Waker::noop()));
            permit.write(put("e/1")).await.unwrap();
            let paused = pause_pool(api).await;
            let mut call = pin!(leader((&permit, LeaderRequest { name: "e".into() })));
            assert!(call.as_mut().poll(&mut context).is_pending());
            // The call's own read index is answered no later than this one.
            api.read_index().await.unwrap();
            assert!(call.as_mut().poll(&mut context).is_pending());
            enable_auth(api).await;
            drop(paused);
            assert_eq!(call.await, Err(Rejected::UserEmpty.into()));
        })
        .await;
    }
}
