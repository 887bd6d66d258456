//! Lease requests that only the leader can serve: renewals and TTL queries.

use std::time::Duration;

use base::LeaseId;
use net::Url;
use node::Status;
use node::requests::Rejected;
use node::requests::lease::{self, KeepAlive, NextStep};
use peer::client::LeaseError;
use proto::etcdserverpb::{LeaseTimeToLiveRequest, LeaseTimeToLiveResponse};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{
    RETRY_INTERVAL, RETRY_INTERVAL_MIN, client, confirm_leadership, leader_urls, may_be_replaced,
    wait_applied,
};
use crate::core::Core;

/// Waits until the entries that are committed now and may concern a lease have been applied. With
/// `needs_keys` that is every entry. Returns false if this member stops leading first, so that the
/// request can go to the new leader.
pub(crate) async fn catch_up(core: &Core, id: LeaseId, needs_keys: bool) -> Result<bool, Rejected> {
    let arrived = core.member.status();
    let lessor = core.store.lessor();
    let outcome = |now: &Status| match lease::next_step(lessor, id, needs_keys, &arrived, now) {
        NextStep::Answer => Some(true),
        NextStep::Forward => Some(false),
        NextStep::Wait => None,
    };
    wait_applied(core, outcome).await
}

/// The fast path of a renewal: returns the new TTL if this member leads, is up to date, and has
/// nothing to wait for. Otherwise returns `None`; a renewal that must go through the raft log has
/// then been started.
pub(crate) fn renew_at_once(core: &Core, id: LeaseId) -> Option<i64> {
    let status = core.member.status();
    if status.leader != core.member.id() || may_be_replaced(core) {
        return None;
    }
    let is_current = status.applied >= status.committed || may_skip_entries(core, id);
    match keep_alive(core, id) {
        KeepAlive::Response(response) if response.ttl > 0 && is_current => {
            core.metrics.leases_renewed.increment();
            Some(response.ttl)
        }
        _ => None,
    }
}

/// Whether the leader may renew a lease for its own client before it has applied committed entries.
fn may_skip_entries(core: &Core, id: LeaseId) -> bool {
    core.options.fast_lease_keep_alive && core.store.lessor().is_live(id)
}

/// Restarts the TTL of a lease whose renewal must wait for its response, so that the lease does not
/// expire during the wait.
pub(crate) fn extend_while_waiting(core: &Core, id: LeaseId) {
    let _answered_later = keep_alive(core, id);
}

/// Renews a lease in this member's own lessor.
fn keep_alive(core: &Core, id: LeaseId) -> KeepAlive {
    let renewed = lease::keep_alive(core.store.lessor(), id, core.now());
    if renewed == (KeepAlive::Checkpointed { is_first: true }) {
        core.member.report_renewals();
    }
    renewed
}

/// Renews a lease locally or through the leader. Returns the TTL, or 0 if the lease does not exist.
pub(crate) async fn renew(core: &Core, id: LeaseId) -> Result<i64, Rejected> {
    if core.member.is_leader() {
        if confirm_leadership(core).await {
            // A grant or a revocation of the lease may be committed but not yet applied.
            if (may_skip_entries(core, id) || catch_up(core, id, false).await?)
                && let Some(seconds) = renew_here(core, id).await?
            {
                return Ok(seconds);
            }
        } else if !core.member.status().follows_leader() {
            return Err(Rejected::NotPrimaryLessor);
        }
    }
    let client = &client(core)?;
    let ttl =
        ask_leader(core, |url, within| async move { client.lease_renew(&url, id, within).await });
    Ok(ttl.await?.unwrap_or(0))
}

/// Sends a lease request to the leader, and retries until the request timeout. Returns `None` if
/// the lease does not exist.
async fn ask_leader<T, F: Future<Output = Result<T, LeaseError>>>(
    core: &Core,
    ask: impl Fn(Url, Duration) -> F,
) -> Result<Option<T>, Rejected> {
    let until = Instant::now() + core.options.request_timeout;
    loop {
        let leader = core.member.status().leader;
        tokio::select! {
            biased;
            // The former leader may never answer. Lease requests are safe to repeat.
            () = core.member.leader_other_than(leader), if Instant::now() < until => {}
            answer = ask_until(core, &ask, until) => return answer,
        }
    }
}

/// Repeats a lease request, with growing pauses, until the leader answers it or `until` has passed.
async fn ask_until<T, F: Future<Output = Result<T, LeaseError>>>(
    core: &Core,
    ask: impl Fn(Url, Duration) -> F,
    until: Instant,
) -> Result<Option<T>, Rejected> {
    let mut pause = RETRY_INTERVAL_MIN;
    loop {
        for url in leader_urls(core, until).await? {
            match ask(url, until - Instant::now()).await {
                Ok(response) => return Ok(Some(response)),
                Err(LeaseError::NotFound) => return Ok(None),
                Err(_) => {}
            }
        }
        let retry = Instant::now() + pause;
        tokio::time::sleep_until(retry.min(until)).await;
        if retry >= until {
            return Err(Rejected::Timeout);
        }
        pause = (pause * 2).min(RETRY_INTERVAL);
    }
}

/// Renews a lease in this member's own lessor, and waits if a checkpoint or an expiry is pending.
/// Returns the TTL (0 if the lease does not exist), or `None` if another member is the leader.
pub(crate) async fn renew_here(core: &Core, id: LeaseId) -> Result<Option<i64>, Rejected> {
    let lessor = core.store.lessor();
    let until = Instant::now() + core.options.request_timeout;
    loop {
        match keep_alive(core, id) {
            KeepAlive::Response(response) => {
                if response.ttl > 0 {
                    core.metrics.leases_renewed.increment();
                }
                return Ok(Some(response.ttl));
            }
            KeepAlive::NotPrimary => return Ok(None),
            KeepAlive::Checkpointed { .. } => {
                wait(until, |waiter| lessor.when_cleared(id, waiter)).await?;
            }
            KeepAlive::Expiring => wait(until, |waiter| lessor.when_removed(id, waiter)).await?,
        }
    }
}

type Waiter = Box<dyn FnOnce() + Send>;

/// Registers a callback with the lessor and waits for it. Fails if the lessor has too many waiters.
async fn wait(until: Instant, register: impl FnOnce(Waiter) -> bool) -> Result<(), Rejected> {
    let (done, called) = oneshot::channel();
    let waiter = Box::new(move || {
        // Sending fails only if the client has stopped waiting.
        let _ = done.send(());
    });
    if !register(waiter) {
        return Err(Rejected::TooManyRequests);
    }
    tokio::time::timeout_at(until, called).await.map(drop).map_err(|_| Rejected::Timeout)
}

/// Reads the TTL of a lease from this member's own lessor. Before reporting that the TTL has run
/// out, the member confirms that it still leads, because it may have been frozen during an
/// election.
pub(crate) async fn time_to_live_here(
    core: &Core,
    request: &LeaseTimeToLiveRequest,
) -> Result<LeaseTimeToLiveResponse, Rejected> {
    let response = lease::time_to_live(core.store.lessor(), request, core.now())?;
    let is_over = response.ttl <= 0 && response.granted_ttl > 0;
    if is_over {
        let _current = core.bounded_read_index().await;
        if !core.member.is_leader() {
            return Err(Rejected::LeaderChanged);
        }
    }
    Ok(response)
}

/// Reads the TTL of a lease locally or from the leader.
pub(crate) async fn time_to_live(
    core: &Core,
    request: &LeaseTimeToLiveRequest,
) -> Result<LeaseTimeToLiveResponse, Rejected> {
    let (id, keys) = (LeaseId(request.id), request.keys);
    if core.member.is_leader() && confirm_leadership(core).await && catch_up(core, id, keys).await?
    {
        match time_to_live_here(core, request).await {
            // The leadership has just ended, or has not reached the lessor yet.
            Err(Rejected::LeaderChanged) => {}
            answer => return answer,
        }
    }
    let client = &client(core)?;
    let ttl =
        ask_leader(
            core,
            |url, within| async move { client.lease_ttl(&url, id, keys, within).await },
        );
    Ok(ttl.await?.unwrap_or_else(|| lease::no_lease(id)))
}
