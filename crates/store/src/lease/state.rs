//! The leases themselves, and the queue of what is due.
//!
//! *Invariants.*
//! 1. Every lease with an expiry is in the queue once, and not later than at its expiry; one that
//!    was handed out to be revoked is there at its next retry.
//! 2. A renewal moves a lease in the queue only when it would come too late: what comes early is
//!    put back, once for many renewals.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::mutant::{Mutant, is_on};
use base::{LeaseId, Moment};
use bytes::Bytes;
use proto::leasepb;

use super::{Checkpoints, EXPIRED_RETRY};

/// Expired leases that one second is meant to revoke. (etcd revokes a thousand.)
const REVOKES_PER_SECOND: u32 = 10_000;

#[derive(Debug)]
pub(super) struct Lease {
    pub(super) granted: i64,
    /// Seconds of its checkpoint; 0 for none.
    pub(super) remaining: i64,
    /// `None` is forever.
    pub(super) expiry: Option<Moment>,
    /// Its position in the queue.
    pub(super) due: Option<Moment>,
    /// It was handed out to be revoked.
    pub(super) is_expired: bool,
    /// When this primary last renewed it.
    pub(super) renewed: Option<Moment>,
    /// This primary has proposed a checkpoint that it has not cleared since.
    pub(super) is_checkpoint_proposed: bool,
    /// Its position in the queue of checkpoints.
    pub(super) checkpoint_due: Option<Moment>,
    pub(super) keys: BTreeSet<Bytes>,
}

impl Lease {
    pub(super) fn new(granted: i64, remaining: i64) -> Self {
        Self {
            granted,
            remaining,
            expiry: None,
            due: None,
            is_expired: false,
            renewed: None,
            is_checkpoint_proposed: false,
            checkpoint_due: None,
            keys: BTreeSet::new(),
        }
    }

    pub(super) fn lifetime(&self) -> Duration {
        let seconds = if self.remaining > 0 { self.remaining } else { self.granted };
        Duration::from_secs(seconds.unsigned_abs())
    }

    pub(super) fn granted(&self) -> Duration {
        Duration::from_secs(self.granted.unsigned_abs())
    }

    /// When it expires on a member that leads from now on.
    fn begin(&self, now: Moment, extend: Duration) -> Moment {
        if is_on(Mutant::PromoteWithoutTime) {
            return now;
        }
        now + self.lifetime() + extend
    }

    pub(super) fn row(&self, id: LeaseId) -> leasepb::Lease {
        leasepb::Lease { id: id.0, ttl: self.granted, remaining_ttl: self.remaining }
    }
}

pub(super) type Waiter = Box<dyn FnOnce() + Send>;

#[derive(Default)]
pub(super) struct State {
    pub(super) is_primary: bool,
    pub(super) checkpoints: Checkpoints,
    pub(super) checkpoint_queue: BTreeSet<(Moment, LeaseId)>,
    pub(super) leases: BTreeMap<LeaseId, Lease>,
    pub(super) attached: BTreeMap<Bytes, LeaseId>,
    pub(super) queue: BTreeSet<(Moment, LeaseId)>,
    pub(super) waiting: BTreeMap<LeaseId, Vec<Waiter>>,
    /// Leases whose renewal waits for the log to clear their checkpoint.
    pub(super) to_clear: BTreeSet<LeaseId>,
}

impl State {
    /// Whether no other lease may have that id.
    pub(super) fn is_taken(&self, id: LeaseId) -> bool {
        self.leases.contains_key(&id) && !is_on(Mutant::GrantOverLease)
    }

    /// Moves a lease to a position in the queue.
    pub(super) fn place(&mut self, id: LeaseId, due: Option<Moment>) {
        let Some(lease) = self.leases.get_mut(&id) else { return };
        if let Some(before) = std::mem::replace(&mut lease.due, due) {
            self.queue.remove(&(before, id));
        }
        if let Some(due) = due {
            self.queue.insert((due, id));
        }
    }

    /// Gives a lease an expiry, and its position in the queue.
    pub(super) fn schedule(&mut self, id: LeaseId, expiry: Option<Moment>) {
        let Some(lease) = self.leases.get_mut(&id) else { return };
        (lease.expiry, lease.is_expired) = (expiry, false);
        self.place(id, expiry);
    }

    pub(super) fn insert(&mut self, id: LeaseId, mut lease: Lease, now: Moment) {
        let expiry = self.is_primary.then(|| now + lease.lifetime());
        lease.expiry = expiry;
        self.leases.insert(id, lease);
        self.place(id, expiry);
        self.start_checkpoints(id, now);
    }

    /// Restarts the time of a lease.
    pub(super) fn restart(&mut self, id: LeaseId, now: Moment) {
        let Some(lease) = self.leases.get_mut(&id) else { return };
        let expiry = now + lease.granted();
        (lease.expiry, lease.renewed) = (Some(expiry), Some(now));
        if lease.due.is_none_or(|due| due > expiry) {
            self.place(id, Some(expiry));
        }
    }

    /// Looks after the lease that is due first. True when it has expired, and is to be revoked.
    pub(super) fn look(&mut self, id: LeaseId, now: Moment) -> bool {
        let Some(lease) = self.leases.get_mut(&id) else { return false };
        let Some(expiry) = lease.expiry else { return false };
        if expiry <= now {
            lease.is_expired = true;
            self.place(id, Some(now + EXPIRED_RETRY));
            return true;
        }
        self.place(id, Some(expiry));
        false
    }

    /// Begins to watch over all leases.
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

    /// Puts expiries off where more leases would expire in a second than can be revoked in it.
    fn spread(&mut self, now: Moment) {
        const SECOND: Duration = Duration::from_secs(1);
        // Fewer than can be revoked, so that those piled up leave room for others.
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
            // A lease that lies later in the window is put off the less.
            let share = SECOND * expires / TARGET;
            let delay = share.saturating_sub(remaining - window);
            next = window + delay;
            self.schedule(id, Some(now + (remaining + delay)));
        }
    }
}
