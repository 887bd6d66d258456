//! What a node reads and changes of the replicated state directly, without a worker.

use std::sync::Arc;
use std::time::Duration;

use base::{LeaseId, Moment};
use store::lease::Expired;

/// The part of the state that a leader has to propose changes of. Reads what is applied; changes
/// nothing that is replicated.
pub trait State: Send {
    /// The version of the cluster: `major.minor.patch`.
    fn cluster_version(&self) -> Option<String>;
    /// The downgrade under way.
    fn downgrade(&self) -> store::Downgrade;
    /// Leases whose time is over, at most `max` of them. Each is named again only after a while.
    fn expired_leases(&self, now: Moment, max: usize) -> Expired;
    /// Whether a renewal waits for the log, or checkpoints of leases are due.
    fn has_lease_checkpoints(&self, now: Moment) -> bool;
    /// The checkpoints to propose, at most `max` of them: ids and remaining seconds.
    fn lease_checkpoints(&self, now: Moment, max: usize) -> Vec<(LeaseId, i64)>;
    /// The revision of users and roles, while authentication is on.
    fn auth_revision(&self) -> Option<u64>;
    /// This member leads: it watches over leases, all of which live at least `extend` more.
    fn promote(&self, now: Moment, extend: Duration);
    /// This member does not lead any more.
    fn demote(&self);
}

impl State for Arc<store::Shared> {
    fn cluster_version(&self) -> Option<String> {
        store::Shared::cluster_version(self)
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
}
