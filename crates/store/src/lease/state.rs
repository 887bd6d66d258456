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
use base::{LeaseId, Moment, Term};
use bytes::Bytes;
use proto::leasepb;

use super::record::{Record, Tracking};
use super::{ANSWER_TIME, CHECKPOINT_INTERVAL, Checkpoints, EXPIRED_RETRY};

/// Expired leases that one second is meant to revoke. (etcd revokes a thousand.)
const REVOKES_PER_SECOND: u32 = 10_000;

#[derive(Debug)]
pub(super) struct Lease {
    pub(super) granted: i64,
    /// Seconds of etcd's checkpoint; 0 for none.
    pub(super) remaining: i64,
    /// `None` is forever.
    pub(super) expiry: Option<Moment>,
    /// Its position in the queue.
    pub(super) due: Option<Moment>,
    /// It was handed out to be revoked.
    pub(super) is_expired: bool,
    /// When it ends by what the log tells. `None`: it was renewed in this term, or this member has
    /// not read enough of the log to know.
    pub(super) ends: Option<Moment>,
    /// `ends` was counted anew, without knowing the last renewal: a leader that was replaced may
    /// answer one until it notices that.
    pub(super) is_restarted: bool,
    /// On a primary: no member counts its time, so that a renewal needs no record.
    pub(super) is_free: bool,
    /// When its remaining time is to be checkpointed for members of etcd.
    pub(super) checkpoint: Option<Moment>,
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
            ends: None,
            is_restarted: false,
            is_free: false,
            checkpoint: None,
            keys: BTreeSet::new(),
        }
    }

    pub(super) fn lifetime(&self) -> Duration {
        let seconds = if self.remaining > 0 { self.remaining } else { self.granted };
        Duration::from_secs(seconds.unsigned_abs())
    }

    fn granted(&self) -> Duration {
        Duration::from_secs(self.granted.unsigned_abs())
    }

    /// When it expires on a member that leads from now on.
    fn begin(&self, now: Moment, extend: Duration) -> Moment {
        if is_on(Mutant::PromoteWithoutTime) {
            return now;
        }
        let anew = now + self.lifetime();
        match self.ends.map(|ends| ends + ANSWER_TIME) {
            None => anew + extend,
            Some(ends) if self.is_restarted => ends.clamp(now, anew) + extend,
            // Its client needs time to find this leader, not more time than it had.
            Some(ends) => ends.clamp(now + extend, anew + extend),
        }
    }

    /// How much of its time is left when its client is late: clients renew after a third of it.
    fn late(&self) -> Duration {
        self.granted() / 3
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
    /// What the log is to tell next; one at most for each lease.
    pub(super) records: BTreeMap<LeaseId, Record>,
    pub(super) tracking: Tracking,
    /// The newest term whose first entry is applied; 0 when this member has not seen it.
    pub(super) term: Term,
    /// When the log told last that this term's leader records renewals.
    pub(super) tracked: Option<Moment>,
    /// Whether a lease was granted since.
    pub(super) has_granted: bool,
}

impl State {
    /// Whether no other lease may have that id.
    pub(super) fn is_taken(&self, id: LeaseId) -> bool {
        self.leases.contains_key(&id) && !is_on(Mutant::GrantOverLease)
    }

    /// Whether a renewal must wait until the log tells of it.
    pub(super) fn must_record(&self, lease: &Lease) -> bool {
        let counts = self.tracking != Tracking::Off || self.checkpoints != Checkpoints::Off;
        lease.remaining > 0 || counts && !lease.is_free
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
        self.schedule_checkpoint(id, now);
    }

    /// Restarts the time of a lease.
    pub(super) fn restart(&mut self, id: LeaseId, now: Moment) {
        let is_tracked = self.tracking == Tracking::On;
        let Some(lease) = self.leases.get_mut(&id) else { return };
        let expiry = now + lease.granted();
        lease.expiry = Some(expiry);
        let until_look = if is_tracked { lease.granted() - lease.late() } else { lease.granted() };
        let look = now + until_look;
        if lease.due.is_none_or(|due| due > look) {
            self.place(id, Some(look));
        }
    }

    /// Looks after the lease that is due first. True when it has expired, and is to be revoked.
    pub(super) fn look(&mut self, id: LeaseId, now: Moment) -> bool {
        let is_tracked = self.tracking == Tracking::On;
        let Some(lease) = self.leases.get_mut(&id) else { return false };
        let Some(expiry) = lease.expiry else { return false };
        if expiry <= now {
            lease.is_expired = true;
            self.records.remove(&id);
            self.place(id, Some(now + EXPIRED_RETRY));
            return true;
        }
        if is_tracked && lease.is_free {
            let until_late = (expiry - now).saturating_sub(lease.late());
            if until_late > Duration::ZERO {
                self.place(id, Some(now + until_late));
                return false;
            }
            // From here on others may count its time.
            lease.is_free = false;
            self.records.insert(id, Record::Left);
        }
        self.place(id, Some(expiry));
        false
    }

    /// Plans the next checkpoint of a lease, if it lives long enough for one.
    pub(super) fn schedule_checkpoint(&mut self, id: LeaseId, now: Moment) {
        self.drop_checkpoint(id);
        let is_on = self.is_primary && self.checkpoints != Checkpoints::Off;
        let Some(lease) = self.leases.get_mut(&id).filter(|_| is_on) else { return };
        if lease.lifetime() > CHECKPOINT_INTERVAL {
            let due = now + CHECKPOINT_INTERVAL;
            lease.checkpoint = Some(due);
            self.checkpoint_queue.insert((due, id));
        }
    }

    pub(super) fn drop_checkpoint(&mut self, id: LeaseId) {
        if let Some(due) = self.leases.get_mut(&id).and_then(|lease| lease.checkpoint.take()) {
            self.checkpoint_queue.remove(&(due, id));
        }
    }

    /// Begins to watch over all leases.
    pub(super) fn promote(&mut self, now: Moment, extend: Duration) {
        self.is_primary = true;
        self.tracking = Tracking::Undecided;
        let begin = |(id, lease): (&LeaseId, &mut Lease)| {
            lease.is_free = false;
            (*id, lease.begin(now, extend))
        };
        let expiries: Vec<_> = self.leases.iter_mut().map(begin).collect();
        for (id, expiry) in expiries {
            self.schedule(id, Some(expiry));
            self.schedule_checkpoint(id, now);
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
