//! The lessor's state: the leases and their expiry queue.
//!
//! *Invariants.*
//! 1. Every lease with an expiry is in the queue once, no later than its expiry. A lease that was
//!    reported as expired is queued for its next retry instead.
//! 2. A renewal does not move a lease in the queue. A lease that comes up early is requeued then,
//!    so many renewals share one queue update.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::mutant;
use base::{LeaseId, Moment};
use proto::leasepb;

use super::{Attached, Checkpoints, EXPIRED_RETRY};

/// The target rate for revoking expired leases. etcd's rate is 1,000 per second.
const REVOKES_PER_SECOND: u32 = 10_000;

#[derive(Debug)]
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(super) struct Lease {
    pub(super) granted: i64,
    /// The remaining seconds recorded by the last checkpoint, or 0 if there is none.
    pub(super) remaining: i64,
    /// When the lease expires. `None` on a member that is not the leader.
    pub(super) expiry: Option<Moment>,
    /// The time under which the lease is in the expiry queue.
    pub(super) due: Option<Moment>,
    /// When this leader last renewed the lease.
    pub(super) renewed: Option<Moment>,
    /// Whether this leader has proposed a checkpoint that has not been cleared since.
    pub(super) is_checkpoint_proposed: bool,
    /// The time under which the lease is in the checkpoint queue.
    pub(super) checkpoint_due: Option<Moment>,
}

impl Lease {
    pub(super) fn new(granted: i64, remaining: i64) -> Self {
        Self {
            granted,
            remaining,
            expiry: None,
            due: None,
            renewed: None,
            is_checkpoint_proposed: false,
            checkpoint_due: None,
        }
    }

    pub(super) fn lifetime(&self) -> Duration {
        let seconds = if self.remaining > 0 { self.remaining } else { self.granted };
        Duration::from_secs(seconds.unsigned_abs())
    }

    pub(super) fn granted(&self) -> Duration {
        Duration::from_secs(self.granted.unsigned_abs())
    }

    /// The lease's expiry on a member that becomes the leader at `now`.
    fn begin(&self, now: Moment, extend: Duration) -> Moment {
        mutant!(PromoteWithoutTime, return now);
        now + self.lifetime() + extend
    }

    pub(super) fn row(&self, id: LeaseId) -> leasepb::Lease {
        leasepb::Lease { id: id.0, ttl: self.granted, remaining_ttl: self.remaining }
    }
}

#[derive(Default)]
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(super) struct State {
    pub(super) is_primary: bool,
    pub(super) checkpoints: Checkpoints,
    pub(super) checkpoint_queue: BTreeSet<(Moment, LeaseId)>,
    pub(super) leases: BTreeMap<LeaseId, Lease>,
    pub(super) attached: Attached,
    pub(super) queue: BTreeSet<(Moment, LeaseId)>,
    /// The leases that were reported as expired and still exist, by their expiry.
    pub(super) revoking: BTreeSet<(Moment, LeaseId)>,
    /// Leases whose renewal waits for the log to clear their checkpoint.
    pub(super) to_clear: BTreeSet<LeaseId>,
}

impl State {
    /// Whether a lease with this ID exists.
    pub(super) fn is_taken(&self, id: LeaseId) -> bool {
        mutant!(GrantOverLease, return false);
        self.leases.contains_key(&id)
    }

    /// Moves a lease to time `due` in the expiry queue, or dequeues it if `due` is `None`.
    pub(super) fn place(&mut self, id: LeaseId, due: Option<Moment>) {
        let Some(lease) = self.leases.get_mut(&id) else { return };
        if let Some(before) = std::mem::replace(&mut lease.due, due) {
            self.queue.remove(&(before, id));
        }
        if let Some(due) = due {
            self.queue.insert((due, id));
        }
    }

    /// Sets a lease's expiry and queues the lease for that time.
    pub(super) fn schedule(&mut self, id: LeaseId, expiry: Option<Moment>) {
        let Some(lease) = self.leases.get_mut(&id) else { return };
        if let Some(before) = std::mem::replace(&mut lease.expiry, expiry) {
            self.revoking.remove(&(before, id));
        }
        self.place(id, expiry);
    }

    pub(super) fn insert(&mut self, id: LeaseId, mut lease: Lease, now: Moment) {
        let expiry = self.is_primary.then(|| now + lease.lifetime());
        lease.expiry = expiry;
        self.leases.insert(id, lease);
        self.place(id, expiry);
        self.start_checkpoints(id, now);
    }

    /// Gives a lease at least its full TTL. It keeps a later expiry, such as that of a new leader.
    pub(super) fn restart(&mut self, id: LeaseId, now: Moment) {
        let Some(lease) = self.leases.get_mut(&id) else { return };
        lease.expiry = lease.expiry.max(Some(now + lease.granted()));
        lease.renewed = Some(now);
    }

    /// Requeues a lease that has come up in the expiry queue. Returns true if it has expired.
    pub(super) fn check_expiry(&mut self, id: LeaseId, now: Moment) -> bool {
        let Some(lease) = self.leases.get_mut(&id) else { return false };
        let Some(expiry) = lease.expiry else { return false };
        if expiry <= now {
            self.place(id, Some(now + EXPIRED_RETRY));
            self.revoking.insert((expiry, id));
            return true;
        }
        self.place(id, Some(expiry));
        false
    }

    /// Gives every lease an expiry when this member becomes the leader.
    pub(super) fn promote(&mut self, now: Moment, extend: Duration) {
        self.is_primary = true;
        let expiries: Vec<_> =
            self.leases.iter().map(|(id, lease)| (*id, lease.begin(now, extend))).collect();
        for (id, expiry) in expiries {
            self.schedule(id, Some(expiry));
            self.start_checkpoints(id, now);
        }
        self.spread(now);
    }

    /// Delays expiries where more leases would expire per second than can be revoked.
    fn spread(&mut self, now: Moment) {
        const SECOND: Duration = Duration::from_secs(1);
        // Stay below the revocation rate, so that the backlog leaves room for other leases.
        const TARGET: u32 = 3 * REVOKES_PER_SECOND / 4;
        if self.leases.len() < REVOKES_PER_SECOND as usize {
            return;
        }
        let mut all: Vec<_> =
            self.leases.iter().filter_map(|(id, lease)| Some((lease.expiry? - now, *id))).collect();
        all.sort_unstable();
        let mut window = all.first().map_or(Duration::ZERO, |(remaining, _)| *remaining);
        let mut next = window + SECOND;
        let mut expires: u32 = 0;
        for (remaining, id) in all {
            if remaining > next {
                (window, next, expires) = (remaining, remaining + SECOND, 1);
                continue;
            }
            expires = expires.saturating_add(1);
            if expires <= TARGET {
                continue;
            }
            // The later a lease already expires within the window, the less delay it needs.
            let share = SECOND * expires / TARGET;
            let delay = share.saturating_sub(remaining - window);
            next = window + delay;
            self.schedule(id, Some(now + (remaining + delay)));
        }
    }
}
