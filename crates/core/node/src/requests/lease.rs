//! Builds the requests and responses about leases.
//!
//! *Invariants.* A missing lease is not an error: a keepalive gets TTL 0, and a TTL query gets -1.
//!
//! *Contract.* `server/etcdserver/v3_server.go` of etcd v3.7, `LeaseRenew` and
//! `LeaseTimeToLive`.

use std::time::Duration;

use base::{LeaseId, RequestIds};
use proto::etcdserverpb::{
    LeaseCheckpoint, LeaseCheckpointRequest, LeaseGrantRequest, LeaseKeepAliveResponse,
    LeaseLeasesResponse, LeaseStatus, LeaseTimeToLiveResponse,
};
use store::lease::{Lessor, TimeToLive};

use super::Rejected;

/// The minimum TTL in seconds: one and a half election timeouts, rounded up.
pub fn minimum_ttl(heartbeat: Duration, election_ticks: u32) -> i64 {
    let millis = (heartbeat * (3 * election_ticks / 2)).as_millis();
    i64::try_from(millis.div_ceil(1000)).unwrap_or(i64::MAX)
}

/// Assigns a new lease ID to a grant request that specifies none.
pub fn choose_id(request: &mut LeaseGrantRequest, ids: &RequestIds) {
    if request.id == 0 {
        request.id = ids.next_lease().get();
    }
}

/// Builds a request that checkpoints the remaining TTLs of leases (see [`store::lease`]).
pub fn checkpoints(leases: impl IntoIterator<Item = (LeaseId, i64)>) -> LeaseCheckpointRequest {
    let one = |(id, remaining_ttl): (LeaseId, i64)| LeaseCheckpoint { id: id.get(), remaining_ttl };
    LeaseCheckpointRequest { checkpoints: leases.into_iter().map(one).collect() }
}

/// The response to a keepalive.
pub fn renewed(id: LeaseId, ttl: i64) -> LeaseKeepAliveResponse {
    LeaseKeepAliveResponse { header: None, id: id.get(), ttl }
}

/// The response to a TTL query that the leader's node has answered with `found`.
pub fn time_to_live(
    lessor: &Lessor,
    id: LeaseId,
    found: TimeToLive,
    with_keys: bool,
) -> Result<LeaseTimeToLiveResponse, Rejected> {
    let keys = if with_keys { lessor.keys(id) } else { Some(Vec::new()) };
    // If the lease has just disappeared, ask again: only the node may say that it does not exist.
    let keys = keys.ok_or(Rejected::NotPrimaryLessor)?;
    let (ttl, granted_ttl) = (found.remaining, found.granted);
    Ok(LeaseTimeToLiveResponse { header: None, id: id.get(), ttl, granted_ttl, keys })
}

/// Whether the member that a client has asked repeats a renewal or a TTL query after this error of
/// its own node. Repeating is safe. A request that another member fails is always repeated.
pub fn is_repeated(error: &Rejected) -> bool {
    *error == Rejected::NotPrimaryLessor
}

/// The TTL of a lease that does not exist.
const NO_LEASE_TTL: i64 = -1;

/// The response about a lease that does not exist.
pub fn no_lease(id: LeaseId) -> LeaseTimeToLiveResponse {
    let (id, ttl) = (id.get(), NO_LEASE_TTL);
    LeaseTimeToLiveResponse { id, ttl, ..LeaseTimeToLiveResponse::default() }
}

/// Lists all leases.
pub fn leases(lessor: &Lessor) -> LeaseLeasesResponse {
    let status = |id: LeaseId| LeaseStatus { id: id.get() };
    let leases = lessor.leases().into_iter().map(status).collect();
    LeaseLeasesResponse { header: None, leases }
}
