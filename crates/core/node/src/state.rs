//! The parts of the store that a node accesses directly, without a worker.

use std::sync::Arc;
use std::time::Duration;

use base::{LeaseId, Moment};
use store::lease::{Expired, Lessor};

/// The state from which a leader derives its own proposals. The methods read applied state, and
/// change nothing that is replicated.
pub trait State: Send + Sync {
    /// The version of the cluster: `major.minor.patch`.
    fn cluster_version(&self) -> Option<String>;
    /// The size of the database.
    fn database_bytes(&self) -> u64;
    /// The downgrade in progress, if any.
    fn downgrade(&self) -> store::Downgrade;
    /// Up to `max` expired leases. A lease is returned again only after a retry interval.
    fn expired_leases(&self, now: Moment, max: usize) -> Expired;
    /// Whether lease checkpoints are due, or a renewal waits for a checkpoint to be cleared.
    fn has_lease_checkpoints(&self, now: Moment) -> bool;
    /// Up to `max` checkpoints to propose, as lease IDs with their remaining seconds.
    fn lease_checkpoints(&self, now: Moment, max: usize) -> Vec<(LeaseId, i64)>;
    /// The revision of the auth store; `None` if authentication is disabled.
    fn auth_revision(&self) -> Option<u64>;
    /// Starts tracking lease expiry as the new leader, and extends every lease by `extend`.
    fn promote(&self, now: Moment, extend: Duration);
    /// Stops tracking lease expiry, because this member is no longer the leader.
    fn demote(&self);
    /// Whether the lease exists and has expired.
    fn has_expired(&self, lease: LeaseId, now: Moment) -> bool;
    /// The leases, for renewals and TTL queries.
    fn lessor(&self) -> &Lessor;
}

impl State for Arc<store::Shared> {
    fn cluster_version(&self) -> Option<String> {
        store::Shared::cluster_version(self)
    }

    fn database_bytes(&self) -> u64 {
        self.db_size()
    }

    fn downgrade(&self) -> store::Downgrade {
        store::Shared::downgrade(self)
    }

    fn expired_leases(&self, now: Moment, max: usize) -> Expired {
        self.lessor().expired(now, max)
    }

    fn has_lease_checkpoints(&self, now: Moment) -> bool {
        self.lessor().has_due_checkpoints(now)
    }

    fn lease_checkpoints(&self, now: Moment, max: usize) -> Vec<(LeaseId, i64)> {
        self.lessor().due_checkpoints(now, max)
    }

    fn auth_revision(&self) -> Option<u64> {
        let is_enabled = self.auth().is_enabled();
        is_enabled.then(|| self.auth().read(store::auth::Auth::revision))
    }

    fn promote(&self, now: Moment, extend: Duration) {
        self.lessor().promote(now, extend);
    }

    fn demote(&self) {
        self.lessor().demote();
    }

    fn has_expired(&self, lease: LeaseId, now: Moment) -> bool {
        self.lessor().has_expired(lease, now)
    }

    fn lessor(&self) -> &Lessor {
        store::Shared::lessor(self)
    }
}
