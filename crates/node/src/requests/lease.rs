//! Answers lease keepalives and TTL queries on the leader. Other members forward these requests.
//!
//! *Invariants.* A missing lease is not an error: a keepalive gets TTL 0, and a TTL query gets -1.
//!
//! *Absent.* Forwarding, which the server does. Granting and revoking, which go through the log.
//!
//! *Contract.* `server/etcdserver/v3_server.go` of etcd v3.7, `LeaseRenew` and
//! `LeaseTimeToLive`.

use base::{LeaseId, Moment, RequestIds};
use proto::etcdserverpb::{
    LeaseCheckpoint, LeaseCheckpointRequest, LeaseGrantRequest, LeaseKeepAliveResponse,
    LeaseLeasesResponse, LeaseStatus, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use raft::Role;
use store::lease::{Lessor, REMAINING_FOREVER, RenewError};

use super::error::Rejected;
use crate::Status;

/// The outcome of a keepalive.
#[derive(Debug, Clone, PartialEq)]
pub enum KeepAlive {
    /// The response. The server fills in its header.
    Response(LeaseKeepAliveResponse),
    /// The lease has expired and is being revoked. Retry when [`Lessor::when_removed`] signals that
    /// the lease is gone or that another member leads.
    Expiring,
    /// The lease's checkpoint must first be cleared through the log. Retry when
    /// [`Lessor::when_cleared`] signals that.
    Checkpointed {
        /// Whether the caller must wake the node with [`crate::Input::LeasesRenewed`].
        is_first: bool,
    },
    /// This member is not the leader, so the request must be forwarded.
    NotPrimary,
}

/// The next step of a lease request that has reached the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NextStep {
    /// Answer from this member's lessor.
    Answer,
    /// Wait until more entries are applied.
    Wait,
    /// Send the request to the new leader.
    Forward,
}

/// Decides whether a request must wait for the entries that were committed when it `arrived`.
/// Entries that the leader's own disk has not synced matter only if they may grant or revoke the
/// lease, or if the request `needs_keys`.
pub fn next_step(
    lessor: &Lessor,
    id: LeaseId,
    needs_keys: bool,
    arrived: &Status,
    current: &Status,
) -> NextStep {
    if current.applied >= arrived.committed {
        NextStep::Answer
    } else if current.role != Role::Leader {
        NextStep::Forward
    } else if !needs_keys && current.applied >= arrived.applicable && lessor.is_live(id) {
        NextStep::Answer
    } else {
        NextStep::Wait
    }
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

/// Renews a lease.
pub fn keep_alive(lessor: &Lessor, id: LeaseId, now: Moment) -> KeepAlive {
    match lessor.renew(id, now) {
        Ok(ttl) => KeepAlive::Response(renewed(id, ttl)),
        Err(RenewError::NotFound) => KeepAlive::Response(renewed(id, 0)),
        Err(RenewError::Expiring) => KeepAlive::Expiring,
        Err(RenewError::Checkpointed { is_first }) => KeepAlive::Checkpointed { is_first },
        Err(RenewError::NotPrimary) => KeepAlive::NotPrimary,
    }
}

/// The TTL of a lease that does not exist.
pub const NO_LEASE_TTL: i64 = -1;

/// The response about a lease that does not exist.
pub fn no_lease(id: LeaseId) -> LeaseTimeToLiveResponse {
    let (id, ttl) = (id.get(), NO_LEASE_TTL);
    LeaseTimeToLiveResponse { id, ttl, ..LeaseTimeToLiveResponse::default() }
}

/// Returns the remaining TTL of a lease, which only the leader knows.
pub fn time_to_live(
    lessor: &Lessor,
    request: &LeaseTimeToLiveRequest,
    now: Moment,
) -> Result<LeaseTimeToLiveResponse, Rejected> {
    let id = request.id;
    Ok(match lessor.time_to_live(LeaseId(id), now) {
        None => no_lease(LeaseId(id)),
        Some(found) if found.remaining == REMAINING_FOREVER => {
            return Err(Rejected::LeaderChanged);
        }
        Some(found) => LeaseTimeToLiveResponse {
            header: None,
            id,
            ttl: found.remaining,
            granted_ttl: found.granted,
            keys: if request.keys { found.keys } else { Vec::new() },
        },
    })
}

/// Lists all leases.
pub fn leases(lessor: &Lessor) -> LeaseLeasesResponse {
    let status = |id: LeaseId| LeaseStatus { id: id.get() };
    let leases = lessor.leases().into_iter().map(status).collect();
    LeaseLeasesResponse { header: None, leases }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_unknown_lease_is_not_an_error() {
        let lessor = Lessor::new(2);
        let now = Moment::default();
        assert_eq!(keep_alive(&lessor, LeaseId(1), now), KeepAlive::NotPrimary);
        lessor.promote(now, Duration::ZERO);
        let answer = KeepAlive::Response(renewed(LeaseId(1), 0));
        assert_eq!(keep_alive(&lessor, LeaseId(1), now), answer);
        let request = LeaseTimeToLiveRequest { id: 1, keys: true };
        assert_eq!(time_to_live(&lessor, &request, now).unwrap().ttl, -1);

        lessor.grant(LeaseId(1), 5, now).unwrap();
        lessor.attach(LeaseId(1), "k".into());
        assert_eq!(time_to_live(&lessor, &request, now).unwrap().keys, ["k"]);
        let late = now + Duration::from_secs(5);
        assert_eq!(keep_alive(&lessor, LeaseId(1), late), KeepAlive::Expiring);

        lessor.demote();
        assert_eq!(time_to_live(&lessor, &request, late), Err(Rejected::LeaderChanged));
    }
}
