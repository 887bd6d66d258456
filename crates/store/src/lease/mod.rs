//! Leases: their expiry, and the keys attached to them.
//!
//! ```text
//!  apply thread ── grant, attach, remove ──────────►┐          ┌─ expired ─► revokes ─┐
//!                                                   ├─ Lessor ─┤                      ├─ proposed
//!  serving threads ── renew, time_to_live, leases ─►┘          └─ checkpoints ────────┘
//! ```
//!
//! *Invariants.*
//! 1. Which leases exist and what is attached to them follows from the log alone; when a lease
//!    expires does not, and decides nothing but what the leader proposes.
//! 2. A key is attached to one lease at most, and to one that exists.
//! 3. Only a primary (the leader) has expiries; elsewhere a lease lasts forever.
//!
//! *Absent.* Rows in the database (the caller writes them), clocks, proposals.
//!
//! *Contract.* `server/lease/lessor.go` of etcd v3.7.

mod checkpoint;
mod state;

use std::time::Duration;

use base::limits::LEASE_TTL_MAX_SECONDS;
use base::mutant::{Mutant, is_on};
use base::{LeaseId, Moment};
use bytes::Bytes;
use proto::leasepb;
use thiserror::Error;

use crate::sync::{Mutex, gap};
use state::{Lease, State};

/// How long an expired lease is left alone after it was handed out to be revoked: the time that
/// etcd, with its default election timeout, gives a request (`ReqTimeout`).
pub const EXPIRED_RETRY: Duration = Duration::from_secs(7);

/// Callers that may wait for one lease.
pub const WAITERS_PER_LEASE_MAX: usize = 10_000;

/// Leases that one look may find in the queue before their time, because they were renewed: it
/// holds the lock that renewals need.
const LOOKS_MAX: usize = 1_000;

/// The longest time between two checkpoints of a lease, while checkpoints are on; etcd's interval.
const CHECKPOINT_INTERVAL_MAX: Duration = Duration::from_secs(300);

/// The remaining time of a lease that does not expire here.
pub const REMAINING_FOREVER: i64 = i64::MAX;

/// Why a lease cannot be granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum LeaseError {
    /// The id means "no lease".
    #[error("lease not found")]
    NotFound,
    /// The id is in use.
    #[error("lease already exists")]
    Exists,
    /// It would live longer than is allowed.
    #[error("too large lease TTL")]
    TtlTooLarge,
}

/// Why a lease cannot be renewed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum RenewError {
    /// It does not exist.
    #[error("lease not found")]
    NotFound,
    /// Only the leader renews.
    #[error("not a primary lessor")]
    NotPrimary,
    /// It has expired, and its revocation is under way (see [`Lessor::when_removed`]).
    #[error("the lease has expired")]
    Expiring,
    /// The log must clear its checkpoint first (see [`Lessor::when_cleared`]).
    #[error("the lease has a checkpoint")]
    Checkpointed {
        /// No other renewal waits for that, so the node has to be notified.
        is_first: bool,
    },
}

/// The state of a lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimeToLive {
    /// Seconds granted.
    pub granted: i64,
    /// Full seconds left; negative when it has expired, [`REMAINING_FOREVER`] off the leader.
    pub remaining: i64,
    /// The attached keys, ascending.
    pub keys: Vec<Bytes>,
}

/// Leases that are due.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Expired {
    /// To be revoked, first expired first.
    pub leases: Vec<LeaseId>,
    /// More are due now.
    pub has_more: bool,
}

/// Whether the remaining time of leases is checkpointed in the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Checkpoints {
    /// It is not: a new leader restarts every lease.
    #[default]
    Off,
    /// It is, and a cluster of at least 3.6 stores it in the database.
    On,
    /// It is, and every cluster stores it.
    Persisted,
}

/// All leases of a member.
pub struct Lessor {
    min_ttl_seconds: i64,
    state: Mutex<State>,
}

impl Lessor {
    /// No leases yet. A lease shorter than the minimum is extended to it.
    pub fn new(min_ttl_seconds: i64) -> Self {
        Self { min_ttl_seconds, state: Mutex::default() }
    }

    /// Sets whether the remaining time of leases is checkpointed. To be called before leases are
    /// added.
    pub fn set_checkpoints(&self, checkpoints: Checkpoints) {
        self.state.lock().checkpoints = checkpoints;
    }

    /// Whether the database stores checkpoints whatever the cluster's version.
    pub fn keeps_checkpoints(&self) -> bool {
        self.state.lock().checkpoints == Checkpoints::Persisted
    }

    /// Reads the leases of a database.
    pub fn restore(&self, rows: Vec<leasepb::Lease>, now: Moment) {
        let mut state = self.state.lock();
        for row in rows {
            let granted = row.ttl.max(self.min_ttl_seconds);
            // etcd may have stored a negative time that an earlier build of Quorate proposed.
            let lease = Lease::new(granted, row.remaining_ttl.max(0));
            state.insert(LeaseId(row.id), lease, now);
        }
    }

    /// Creates a lease, and returns the row to store.
    pub fn grant(
        &self,
        id: LeaseId,
        ttl_seconds: i64,
        now: Moment,
    ) -> Result<leasepb::Lease, LeaseError> {
        if id.0 == 0 {
            return Err(LeaseError::NotFound);
        }
        if ttl_seconds > LEASE_TTL_MAX_SECONDS {
            return Err(LeaseError::TtlTooLarge);
        }
        let mut state = self.state.lock();
        if state.is_taken(id) {
            return Err(LeaseError::Exists);
        }
        let granted = ttl_seconds.max(self.min_ttl_seconds);
        state.insert(id, Lease::new(granted, 0), now);
        Ok(leasepb::Lease { id: id.0, ttl: granted, remaining_ttl: 0 })
    }

    /// The keys attached to a lease, ascending; `None` when there is no such lease.
    pub fn keys(&self, id: LeaseId) -> Option<Vec<Bytes>> {
        let state = self.state.lock();
        state.leases.get(&id).map(|lease| lease.keys.iter().cloned().collect())
    }

    /// Whether the lease exists.
    pub fn exists(&self, id: LeaseId) -> bool {
        self.state.lock().leases.contains_key(&id)
    }

    /// Removes a lease and detaches its keys. Notifies the callers that wait for that.
    pub fn remove(&self, id: LeaseId) -> bool {
        let waiters = {
            let mut state = self.state.lock();
            let waiters = state.waiting.remove(&id);
            let mut state = gap(Mutant::RemoveInTwoSteps, &self.state, state);
            state.schedule(id, None);
            state.queue_checkpoint(id, None);
            state.to_clear.remove(&id);
            let Some(lease) = state.leases.remove(&id) else { return false };
            for key in &lease.keys {
                state.attached.remove(key);
            }
            waiters
        };
        for waiter in waiters.into_iter().flatten() {
            waiter();
        }
        true
    }

    /// Removes all leases, before those of another state are read.
    pub(crate) fn clear(&self) {
        if is_on(Mutant::InstallKeepsLeases) {
            return;
        }
        for lease in self.leases() {
            self.remove(lease);
        }
    }

    /// Attaches a key to a lease, and detaches it from any other one. Nothing happens when there
    /// is no such lease.
    pub fn attach(&self, id: LeaseId, key: Bytes) {
        let mut state = self.state.lock();
        let state = &mut *state;
        let Some(lease) = state.leases.get_mut(&id) else { return };
        if lease.keys.contains(&key) {
            return;
        }
        // Copied: the key may be a slice of a request with a large value.
        let key = Bytes::copy_from_slice(&key);
        lease.keys.insert(key.clone());
        if let Some(old) = state.attached.insert(key.clone(), id)
            && let Some(old) = state.leases.get_mut(&old)
        {
            old.keys.remove(&key);
        }
    }

    /// Detaches a key from its lease, if it has one.
    pub fn detach(&self, key: &[u8]) {
        let mut state = self.state.lock();
        let Some(id) = state.attached.remove(key) else { return };
        if let Some(lease) = state.leases.get_mut(&id) {
            lease.keys.remove(key);
        }
    }

    /// The lease that a key is attached to.
    pub fn lease_of(&self, key: &[u8]) -> Option<LeaseId> {
        self.state.lock().attached.get(key).copied()
    }

    /// Restarts the lease's time and returns it in seconds.
    pub fn renew(&self, id: LeaseId, now: Moment) -> Result<i64, RenewError> {
        let mut state = self.state.lock();
        if !state.is_primary {
            return Err(RenewError::NotPrimary);
        }
        let lease = state.leases.get(&id).ok_or(RenewError::NotFound)?;
        // The clock may have been read before the lease was handed out.
        let is_expired = lease.is_expired && !is_on(Mutant::RenewWhileRevoked);
        if lease.expiry.is_some_and(|expiry| expiry <= now) || is_expired {
            return Err(RenewError::Expiring);
        }
        let (granted, has_checkpoint) = (lease.granted, lease.has_checkpoint());
        // The time restarts at once, so that the lease cannot expire while the renewal waits.
        if !is_on(Mutant::RenewWithoutTime) {
            state.restart(id, now);
        }
        if has_checkpoint {
            let is_first = state.to_clear.is_empty();
            state.to_clear.insert(id);
            return Err(RenewError::Checkpointed { is_first });
        }
        Ok(granted)
    }

    /// Calls back once the lease is gone, at once when it is not there, or once this member is no
    /// longer primary: the caller asks again. False when too many wait already: then there is no
    /// call.
    pub fn when_removed(&self, id: LeaseId, waiter: impl FnOnce() + Send + 'static) -> bool {
        let state = self.state.lock();
        if !state.is_primary || !state.leases.contains_key(&id) {
            drop(state);
            waiter();
            return true;
        }
        let mut state = gap(Mutant::WaitInTwoSteps, &self.state, state);
        let waiting = state.waiting.entry(id).or_default();
        let has_room = waiting.len() < WAITERS_PER_LEASE_MAX;
        if has_room {
            waiting.push(Box::new(waiter));
        }
        has_room
    }

    /// The remaining time of a lease, and its keys.
    pub fn time_to_live(&self, id: LeaseId, now: Moment) -> Option<TimeToLive> {
        let state = self.state.lock();
        let lease = state.leases.get(&id)?;
        let remaining = lease.expiry.map_or(REMAINING_FOREVER, |expiry| {
            let seconds = |span: Duration| i64::try_from(span.as_secs()).unwrap_or(i64::MAX);
            if expiry >= now { seconds(expiry - now) } else { -seconds(now - expiry) }
        });
        let keys = lease.keys.iter().cloned().collect();
        Some(TimeToLive { granted: lease.granted, remaining, keys })
    }

    /// All leases: the one that expires first comes first, on a primary; by id elsewhere.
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

    /// How many leases there are.
    pub fn len(&self) -> usize {
        self.state.lock().leases.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The member leads now: every lease starts with its TTL or its checkpoint, and `extend` more.
    pub fn promote(&self, now: Moment, extend: Duration) {
        self.state.lock().promote(now, extend);
    }

    /// The member does not lead any more: nothing expires here.
    pub fn demote(&self) {
        let waiting = {
            let mut state = self.state.lock();
            let waiting = std::mem::take(&mut state.waiting);
            let mut state = gap(Mutant::DemoteInTwoSteps, &self.state, state);
            state.is_primary = false;
            state.queue.clear();
            state.checkpoint_queue.clear();
            state.to_clear.clear();
            for lease in state.leases.values_mut() {
                (lease.expiry, lease.due, lease.checkpoint_due) = (None, None, None);
                (lease.is_expired, lease.is_checkpoint_proposed) = (false, false);
            }
            waiting
        };
        // Another member may renew the leases whose removal they wait for.
        for waiter in waiting.into_values().flatten() {
            waiter();
        }
    }

    /// Whether the member leads.
    pub fn is_primary(&self) -> bool {
        self.state.lock().is_primary
    }

    /// Leases to revoke, `max` at most. Each is handed out again when it is still there after
    /// [`EXPIRED_RETRY`].
    pub fn expired(&self, now: Moment, max: usize) -> Expired {
        let ahead = Duration::from_secs(u64::from(is_on(Mutant::ExpireEarly)));
        let now = now + ahead;
        let mut state = self.state.lock();
        let mut leases = Vec::new();
        for _ in 0..LOOKS_MAX {
            let due = state.queue.first().filter(|(due, _)| *due <= now).copied();
            let Some((_, id)) = due.filter(|_| leases.len() < max) else { break };
            if state.look(id, now) {
                leases.push(id);
            }
        }
        Expired { leases, has_more: state.queue.first().is_some_and(|(due, _)| *due <= now) }
    }
}

#[cfg(test)]
mod tests;
