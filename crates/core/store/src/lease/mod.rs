//! Leases: their expiry, and the keys attached to them.
//!
//! ```text
//!  apply thread ── grant, attach, remove ──────────►┐          ┌─ expired ─► revokes ─┐
//!                                                   ├─ Lessor ─┤                      ├─ proposed
//!  node ────────── renew, time_to_live ────────────►┘          └─ checkpoints ────────┘
//! ```
//!
//! *Invariants.*
//! 1. The log alone determines which leases exist and which keys are attached to them. Expiry times
//!    are local, and only decide which revocations the leader proposes.
//! 2. A key is attached to at most one lease, and only to a lease that exists.
//! 3. Only the primary (the leader) tracks expiry. On other members a lease never expires.
//! 4. A renewal never moves an expiry earlier, and never revives an expired lease.
//!
//! *Absent.* Writing database rows (the caller does that), clocks and proposals.
//!
//! *Contract.* `server/lease/lessor.go` of etcd v3.7.

mod attached;
mod checkpoint;
#[cfg(not(feature = "no-invariants"))]
mod invariants;
mod packed;
#[cfg(feature = "search")]
mod search;
mod state;

use std::time::Duration;

use base::limits::LEASE_TTL_MAX_SECONDS;
use base::mutant;
use base::mutant::{Mutant, is_on};
use base::{LeaseId, Moment};
use bytes::Bytes;
use proto::leasepb;
use thiserror::Error;

use crate::error::ApplyError;
use crate::sync::Mutex;
pub(crate) use attached::Attached;
use state::{Lease, State};

/// The memory of a lease in the table and in the queues, whose trees are about half full.
const LEASE_BYTES: usize = 2 * (size_of::<(LeaseId, Lease)>() + size_of::<(Moment, LeaseId)>());

/// How long to wait before the revocation of an expired lease is retried. This is etcd's request
/// timeout (`ReqTimeout`) with the default election timeout.
pub const EXPIRED_RETRY: Duration = Duration::from_secs(7);

/// The most queue entries that one expiry check examines. Renewed leases come up early, and the
/// check holds the lock that renewals need.
const EXPIRY_CHECKS_MAX: usize = 1_000;

/// The longest time between two checkpoints of a lease. This is etcd's checkpoint interval.
const CHECKPOINT_INTERVAL_MAX: Duration = Duration::from_secs(300);

/// The remaining TTL that a member reports for a lease while it is not the leader.
pub const REMAINING_FOREVER: i64 = i64::MAX;

/// Why a lease cannot be renewed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum RenewError {
    /// The lease does not exist.
    #[error("lease not found")]
    NotFound,
    /// This member is not the leader, and only the leader renews leases.
    #[error("not a primary lessor")]
    NotPrimary,
    /// The lease has expired and is being revoked.
    #[error("the lease has expired")]
    Expiring,
    /// A log entry must clear the lease's checkpoint first.
    #[error("the lease has a checkpoint")]
    Checkpointed,
}

/// The TTL of a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeToLive {
    /// The granted TTL in seconds.
    pub granted: i64,
    /// The whole seconds left. Negative after expiry, and [`REMAINING_FOREVER`] on a follower.
    pub remaining: i64,
}

/// The expired leases that one check has found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Expired {
    /// The leases to revoke, in the order in which they expired.
    pub leases: Vec<LeaseId>,
    /// Whether more leases are already due, so that the caller should check again.
    pub has_more: bool,
}

/// Whether the remaining time of leases is checkpointed in the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub enum Checkpoints {
    /// No checkpoints: a new leader restarts every lease with its full TTL.
    #[default]
    Off,
    /// Checkpoints are logged, and stored in the database unless the cluster has etcd 3.5.
    On,
    /// Checkpoints are logged, and stored in the database at any cluster version.
    Persisted,
}

/// All leases of a member.
#[derive(Default)]
pub struct Lessor {
    state: Mutex<State>,
}

impl Lessor {
    /// Sets whether remaining TTLs are checkpointed. Call this before adding leases.
    pub fn set_checkpoints(&self, checkpoints: Checkpoints) {
        self.state.lock().checkpoints = checkpoints;
    }

    /// Whether checkpoints are stored in the database regardless of the cluster version.
    pub fn keeps_checkpoints(&self) -> bool {
        self.state.lock().checkpoints == Checkpoints::Persisted
    }

    /// Adds the leases that were loaded from a database.
    pub fn restore(&self, rows: Vec<leasepb::Lease>, now: Moment) {
        let mut state = self.state.lock();
        for row in rows {
            // etcd may have stored a negative time that an earlier build of Quorate proposed.
            let lease = Lease::new(row.ttl.max(1), row.remaining_ttl.max(0));
            state.insert(LeaseId(row.id), lease, now);
        }
    }

    /// Sets the keys that were loaded from a database, except those whose lease does not exist.
    pub(crate) fn restore_keys(&self, mut attached: Attached) {
        let mut state = self.state.lock();
        let missing = Vec::from_iter(attached.leases().filter(|id| !state.leases.contains_key(id)));
        missing.into_iter().for_each(|id| attached.remove(id));
        state.attached = attached;
    }

    /// Creates a lease and returns its database row. ID 0 means "no lease" and is rejected.
    pub fn grant(
        &self,
        id: LeaseId,
        ttl_seconds: i64,
        now: Moment,
    ) -> Result<leasepb::Lease, ApplyError> {
        if id.0 == 0 {
            return Err(ApplyError::LeaseNotFound);
        }
        if ttl_seconds > LEASE_TTL_MAX_SECONDS {
            return Err(ApplyError::TtlTooLarge);
        }
        let mut state = self.state.lock();
        if state.is_taken(id) {
            return Err(ApplyError::LeaseExists);
        }
        state.insert(id, Lease::new(ttl_seconds, 0), now);
        Ok(leasepb::Lease { id: id.0, ttl: ttl_seconds, remaining_ttl: 0 })
    }

    /// The keys attached to a lease, ascending; `None` when there is no such lease.
    pub fn keys(&self, id: LeaseId) -> Option<Vec<Bytes>> {
        let state = self.state.lock();
        state.leases.contains_key(&id).then(|| state.attached.keys(id).collect())
    }

    /// The first key at or after `from` that is attached to a lease.
    pub(crate) fn first_key(&self, id: LeaseId, from: &[u8]) -> Option<Bytes> {
        self.state.lock().attached.first_key(id, from)
    }

    /// Whether the lease exists.
    pub fn exists(&self, id: LeaseId) -> bool {
        self.state.lock().leases.contains_key(&id)
    }

    /// Whether the lease exists and has expired.
    pub fn has_expired(&self, id: LeaseId, now: Moment) -> bool {
        let expiry = self.state.lock().leases.get(&id).and_then(|lease| lease.expiry);
        mutant!(ExpireEarly, return true);
        expiry.is_some_and(|expiry| expiry <= now)
    }

    /// Removes a lease and detaches its keys.
    pub fn remove(&self, id: LeaseId) -> bool {
        let mut state = self.state.lock();
        state.schedule(id, None);
        state.queue_checkpoint(id, None);
        state.to_clear.remove(&id);
        state.attached.remove(id);
        state.leases.remove(&id).is_some()
    }

    /// Removes all leases, before the leases of an installed snapshot are loaded.
    pub(crate) fn clear(&self) {
        mutant!(InstallKeepsLeases, return);
        self.state.lock().attached = Attached::default();
        for lease in self.leases() {
            self.remove(lease);
        }
    }

    /// Attaches a key to a lease and detaches it from its previous lease. Does nothing if the lease
    /// does not exist.
    pub fn attach(&self, id: LeaseId, key: &[u8]) {
        let mut state = self.state.lock();
        if state.leases.contains_key(&id) {
            state.attached.set(key, id);
        }
    }

    /// Detaches a key from its lease, if it has one.
    pub fn detach(&self, key: &[u8]) {
        self.state.lock().attached.set(key, LeaseId::default());
    }

    /// The lease that a key is attached to.
    pub fn lease_of(&self, key: &[u8]) -> Option<LeaseId> {
        self.state.lock().attached.lease_of(key)
    }

    /// An estimate of the memory that the leases and their keys take.
    pub(crate) fn bytes(&self) -> usize {
        let state = self.state.lock();
        state.leases.len() * LEASE_BYTES + state.attached.bytes()
    }

    /// Restarts the lease's TTL and returns the TTL in seconds. `now` must not be earlier than in
    /// any previous call of [`Self::expired`].
    pub fn renew(&self, id: LeaseId, now: Moment) -> Result<i64, RenewError> {
        let mut state = self.state.lock();
        if !state.is_primary {
            return Err(RenewError::NotPrimary);
        }
        let lease = state.leases.get(&id).ok_or(RenewError::NotFound)?;
        if lease.expiry.is_some_and(|expiry| expiry <= now) {
            return Err(RenewError::Expiring);
        }
        let (granted, has_checkpoint) = (lease.granted, lease.has_checkpoint());
        // Restart the TTL right away, so that the lease cannot expire while the renewal waits.
        if !is_on(Mutant::RenewWithoutTime) {
            state.restart(id, now);
        }
        if has_checkpoint {
            state.to_clear.insert(id);
            return Err(RenewError::Checkpointed);
        }
        Ok(granted)
    }

    /// The remaining time of a lease.
    pub fn time_to_live(&self, id: LeaseId, now: Moment) -> Option<TimeToLive> {
        let state = self.state.lock();
        let lease = state.leases.get(&id)?;
        let remaining = lease.expiry.map_or(REMAINING_FOREVER, |expiry| {
            let seconds = |span: Duration| i64::try_from(span.as_secs()).unwrap_or(i64::MAX);
            if expiry >= now { seconds(expiry - now) } else { -seconds(now - expiry) }
        });
        Some(TimeToLive { granted: lease.granted, remaining })
    }

    /// The IDs of all leases, ordered by expiry on the leader and by ID on other members.
    pub fn leases(&self) -> Vec<LeaseId> {
        let state = self.state.lock();
        if state.is_primary {
            let mut all: Vec<_> =
                state.leases.iter().map(|(id, lease)| (lease.expiry, *id)).collect();
            all.sort_unstable();
            return all.into_iter().map(|(_, id)| id).collect();
        }
        state.leases.keys().copied().collect()
    }

    /// The number of leases.
    pub fn len(&self) -> usize {
        self.state.lock().leases.len()
    }

    /// Whether there are no leases.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Starts expiry on a new leader. Each lease gets its TTL or its checkpoint, plus `extend`.
    pub fn promote(&self, now: Moment, extend: Duration) {
        self.state.lock().promote(now, extend);
    }

    /// Stops expiry when this member loses leadership.
    pub fn demote(&self) {
        let mut state = self.state.lock();
        state.is_primary = false;
        state.queue.clear();
        state.revoking.clear();
        state.checkpoint_queue.clear();
        state.to_clear.clear();
        for lease in state.leases.values_mut() {
            (lease.expiry, lease.due, lease.checkpoint_due) = (None, None, None);
            lease.is_checkpoint_proposed = false;
        }
    }

    /// Whether this member is the leader and therefore expires leases.
    pub fn is_primary(&self) -> bool {
        self.state.lock().is_primary
    }

    /// How long the oldest expired lease has been waiting for its revocation.
    pub fn backlog(&self, now: Moment) -> Duration {
        let state = self.state.lock();
        let next = state.queue.first().and_then(|(_, id)| state.leases.get(id)?.expiry);
        let reported = state.revoking.first().map(|(expiry, _)| *expiry);
        now - next.into_iter().chain(reported).fold(now, Moment::min)
    }

    /// Returns up to `max` expired leases to revoke. A lease that still exists after
    /// [`EXPIRED_RETRY`] is returned again.
    pub fn expired(&self, now: Moment, max: usize) -> Expired {
        mutant!(ExpireEarly, let now = now + Duration::from_secs(1));
        let mut state = self.state.lock();
        let mut leases = Vec::new();
        for _ in 0..EXPIRY_CHECKS_MAX {
            let due = state.queue.first().filter(|(due, _)| *due <= now).copied();
            let Some((_, id)) = due.filter(|_| leases.len() < max) else { break };
            if state.check_expiry(id, now) {
                leases.push(id);
            }
        }
        Expired { leases, has_more: state.queue.first().is_some_and(|(due, _)| *due <= now) }
    }
}

#[cfg(test)]
mod tests;
