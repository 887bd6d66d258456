//! Takes renewals and TTL queries to the leader, whose node answers them.

use std::time::Duration;

use base::LeaseId;
use net::Url;
use node::LeaseRequest;
use node::requests::{Rejected, lease};
use peer::Client;
use peer::client::LeaseError;
use proto::etcdserverpb::{LeaseTimeToLiveRequest, LeaseTimeToLiveResponse};
use tokio::time::{Instant, sleep};

use super::{RETRY_INTERVAL, client, leader_urls};
use crate::state::core::Core;

/// The answer about a lease; `None` if the lease does not exist.
type Answer<T> = Result<Option<T>, Rejected>;

/// Renews a lease. Returns the TTL, or 0 if the lease does not exist.
pub(crate) async fn renew(core: &Core, id: LeaseId) -> Result<i64, Rejected> {
    let there = |peer: Client, url, within| async move { peer.lease_renew(&url, id, within).await };
    Ok(ask_leader(core, || renew_here(core, id), there).await?.unwrap_or(0))
}

/// Renews a lease if this member leads.
pub(crate) async fn renew_here(core: &Core, id: LeaseId) -> Answer<i64> {
    let renewed = core.member.lease(id, LeaseRequest::Renew).await?;
    Ok(renewed.inspect(|_| core.metrics.leases_renewed.increment()).map(|ttl| ttl.granted))
}

/// Reads the TTL of a lease.
pub(crate) async fn time_to_live(
    core: &Core,
    request: &LeaseTimeToLiveRequest,
) -> Result<LeaseTimeToLiveResponse, Rejected> {
    let (id, keys) = (LeaseId(request.id), request.keys);
    let there =
        |peer: Client, url, within| async move { peer.lease_ttl(&url, id, keys, within).await };
    let found = ask_leader(core, || time_to_live_here(core, id, keys), there).await?;
    Ok(found.unwrap_or_else(|| lease::no_lease(id)))
}

/// Reads the TTL of a lease if this member leads.
pub(crate) async fn time_to_live_here(
    core: &Core,
    id: LeaseId,
    with_keys: bool,
) -> Answer<LeaseTimeToLiveResponse> {
    let request = if with_keys { LeaseRequest::Keys } else { LeaseRequest::TimeToLive };
    let Some(found) = core.member.lease(id, request).await? else { return Ok(None) };
    lease::time_to_live(core.store.lessor(), id, found, with_keys).map(Some)
}

/// Repeats a request, which is safe, until a leader answers it or the request timeout has passed.
async fn ask_leader<T, H: Future<Output = Answer<T>>, F: Future<Output = Result<T, LeaseError>>>(
    core: &Core,
    here: impl Fn() -> H,
    there: impl Fn(Client, Url, Duration) -> F,
) -> Answer<T> {
    let until = Instant::now() + core.options.request_timeout;
    let forward = || async {
        for url in leader_urls(core, until).await? {
            match there(client(core)?, url, until - Instant::now()).await {
                Ok(response) => return Ok(Some(response)),
                Err(LeaseError::NotFound) => return Ok(None),
                Err(_) => {}
            }
        }
        sleep(RETRY_INTERVAL).await;
        Err(Rejected::NotPrimaryLessor)
    };
    while Instant::now() < until {
        let answer = match core.member.status().leader {
            leader if leader == core.member.id() => here().await,
            leader => tokio::select! {
                biased;
                // The former leader may never answer.
                () = core.member.leader_other_than(leader) => continue,
                answer = Box::pin(forward()) => answer,
            },
        };
        if !answer.as_ref().is_err_and(lease::is_repeated) {
            return answer;
        }
    }
    Err(Rejected::Timeout)
}
