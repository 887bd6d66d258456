//! What the log tells about the time of leases, so that they keep it when another member leads.
//!
//! ```text
//!  grant ───────────► every member counts its time ──┐
//!  first renewal ───► record "renewed" ─► answer     ├─► a new leader goes on with what is left
//!  client is late ──► record "so much is left" ──────┘
//! ```
//!
//! A renewal is answered by the leader alone. Others must not count the time of a lease that was
//! renewed: so the log tells of the first renewal in a term before it is answered, and further ones
//! cost nothing. When the client is late, the log tells what is left, and others count from there.
//!
//! Records are entries of etcd's own kind, checkpoints of leases. Their times are negative, or that
//! of the lease 0: an etcd takes the one for "no checkpoint", and knows no such lease. So it starts
//! every lease anew when it leads, as always, whatever it has read.
//!
//! | lease | time | meaning |
//! |---|---|---|
//! | any | n > 0 | etcd's checkpoint: the next leader starts it with n seconds |
//! | any | 0 | it was renewed: the next leader starts it anew |
//! | any | -n | n milliseconds are left |
//! | 0 | -1 | the leader has recorded all renewals of this term |
//! | 0 | -2 | it does so from here on |
//!
//! *Invariants.*
//! 1. A renewal is answered when no member counts the time of its lease.
//! 2. One entry of records is under way at most, so that they are applied in the order in which
//!    they were decided.
//! 3. What was counted in a term without the leader's word for its records counts no more.

use std::time::Duration;

use base::mutant::{Mutant, is_on};
use base::{LeaseId, Moment, Term};
use proto::leasepb;

use super::state::State;
use super::{Lessor, WAITERS_PER_LEASE_MAX};

/// How often a leader repeats its word while leases are granted: for members that have started
/// since.
const WORD_INTERVAL: Duration = Duration::from_secs(10);

/// The lease of a leader's word.
const NO_LEASE: LeaseId = LeaseId(0);

const SINCE_TERM_BEGAN: i64 = -1;
const FROM_HERE_ON: i64 = -2;

/// What the log is to tell of a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Record {
    Renewed,
    Left,
}

/// Whether a leader records renewals.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Tracking {
    /// Nobody would make use of it.
    #[default]
    Off,
    /// It does, and has not given its word.
    Undecided,
    On,
    /// The same, after a time in this term in which it did not.
    Resumed,
}

impl State {
    /// Lets the log tell of a renewal. True when nothing waited for that.
    pub(super) fn record_renewal(&mut self, id: LeaseId) -> bool {
        let is_first = self.records.is_empty();
        self.records.insert(id, Record::Renewed);
        is_first
    }

    /// The leader's word for its records, if it is due.
    fn word(&self, now: Moment) -> Option<i64> {
        let word = match self.tracking {
            Tracking::Off | Tracking::Undecided => return None,
            Tracking::On => SINCE_TERM_BEGAN,
            Tracking::Resumed => FROM_HERE_ON,
        };
        let is_due = self.tracked.is_none_or(|at| self.has_granted && now >= at + WORD_INTERVAL);
        (is_due && !self.leases.is_empty()).then_some(word)
    }

    /// The leader has given its word.
    fn believe(&mut self, word: i64, now: Moment) {
        if word == FROM_HERE_ON {
            self.count_anew(now, |_| true);
        }
        if self.tracking == Tracking::Resumed {
            self.tracking = Tracking::On;
        }
        (self.tracked, self.has_granted) = (Some(now), false);
    }

    /// Counts the time of leases as if they were renewed now.
    fn count_anew(&mut self, now: Moment, which: impl Fn(Option<Moment>) -> bool) {
        for lease in self.leases.values_mut().filter(|lease| which(lease.ends)) {
            (lease.ends, lease.is_restarted) = (Some(now + lease.lifetime()), true);
        }
    }
}

impl Lessor {
    /// The first entry of a term is applied: another member leads, or the same one again.
    pub(crate) fn begin_term(&self, term: Term, now: Moment) {
        let mut state = self.state.lock();
        if term <= state.term {
            return;
        }
        state.term = term;
        // An etcd that led has renewed leases without a record.
        let is_known = state.tracked.take().is_some();
        let is_known = is_known && !is_on(Mutant::RestartLeases);
        state.count_anew(now, |ends| !is_known || ends.is_none());
    }

    /// Forgets what the log has told.
    pub(super) fn forget(&self) {
        let mut state = self.state.lock();
        (state.term, state.tracked) = (Term::default(), None);
    }

    /// Whether other members would make use of records, which cost a renewal in each term: none
    /// does when there is no other, and an etcd does not.
    pub fn track(&self, is_useful: bool) {
        let mut state = self.state.lock();
        match (state.tracking, is_useful) {
            (Tracking::Undecided, true) => state.tracking = Tracking::On,
            (Tracking::Undecided, false) => {
                state.tracking = Tracking::Off;
                let waiting = std::mem::take(&mut state.waiting);
                drop(state);
                // They need not wait for the log any more.
                waiting.into_values().flatten().for_each(|waiter| waiter());
            }
            (Tracking::Off, true) if state.is_primary => {
                state.tracking = Tracking::Resumed;
                state.tracked = None;
                state.leases.values_mut().for_each(|lease| lease.is_free = false);
            }
            // What was promised holds for the term.
            _ => {}
        }
    }

    /// Whether a renewal or a lease waits for a record.
    pub fn has_records(&self) -> bool {
        !self.state.lock().records.is_empty()
    }

    /// What the log is to tell now, `max` leases at most: ids and times. They are named again until
    /// they are applied.
    pub fn records(&self, now: Moment, max: usize) -> Vec<(LeaseId, i64)> {
        let mut state = self.state.lock();
        if !state.is_primary {
            return Vec::new();
        }
        let mut records: Vec<_> =
            state.word(now).map(|word| (NO_LEASE, word)).into_iter().collect();
        for (id, record) in state.records.iter().take(max) {
            let Some(lease) = state.leases.get(id) else { continue };
            let left = lease.expiry.map_or(Duration::ZERO, |expiry| expiry - now);
            records.push((
                *id,
                match record {
                    Record::Renewed => 0,
                    Record::Left => -i64::try_from(left.as_millis().max(1)).unwrap_or(i64::MAX),
                },
            ));
        }
        let room = max.saturating_sub(records.len());
        records.extend(state.due_checkpoints(now, room));
        records
    }

    /// Applies a record. Returns the row to store, if it changes.
    pub fn record(&self, id: LeaseId, time: i64, now: Moment) -> Option<leasepb::Lease> {
        let (row, waiting) = {
            let mut state = self.state.lock();
            let state = &mut *state;
            if id == NO_LEASE && time < 0 {
                state.believe(time, now);
                return None;
            }
            let lease = state.leases.get_mut(&id)?;
            if time < 0 {
                lease.ends = Some(now + Duration::from_millis(time.unsigned_abs()));
                lease.is_restarted = false;
                if state.records.get(&id) == Some(&Record::Left) {
                    state.records.remove(&id);
                }
                return None;
            }
            let is_changed = time > 0 || lease.remaining > 0;
            lease.remaining = time;
            let row = is_changed.then(|| lease.row(id));
            if time > 0 {
                state.schedule_checkpoint(id, now);
                return row;
            }
            if !is_on(Mutant::CountRenewedLease) {
                lease.ends = None;
            }
            // Not one that another leader had proposed, and that was forwarded here.
            if state.records.get(&id) == Some(&Record::Renewed) {
                state.records.remove(&id);
                lease.is_free = true;
            }
            state.schedule_checkpoint(id, now);
            (row, state.waiting.remove(&id))
        };
        waiting.into_iter().flatten().for_each(|waiter| waiter());
        row
    }

    /// Calls back once a renewal can be answered, at once when it need not wait, or once this
    /// member is no longer primary: the caller asks again. False when too many wait already: then
    /// there is no call.
    pub fn when_recorded(&self, id: LeaseId, waiter: impl FnOnce() + Send + 'static) -> bool {
        let mut state = self.state.lock();
        let must_wait = state.leases.get(&id).is_some_and(|lease| state.must_record(lease));
        if !state.is_primary || !must_wait {
            drop(state);
            waiter();
            return true;
        }
        let waiting = state.waiting.entry(id).or_default();
        let has_room = waiting.len() < WAITERS_PER_LEASE_MAX;
        if has_room {
            waiting.push(Box::new(waiter));
        }
        has_room
    }
}

impl State {
    /// The checkpoints for members of etcd that are due: ids and remaining seconds.
    fn due_checkpoints(&mut self, now: Moment, max: usize) -> Vec<(LeaseId, i64)> {
        let mut checkpoints = Vec::new();
        while checkpoints.len() < max {
            let Some(&(due, id)) = self.checkpoint_queue.first() else { break };
            if due > now {
                break;
            }
            // If it is not stored, another follows.
            self.schedule_checkpoint(id, now);
            if self.records.contains_key(&id) {
                continue;
            }
            let Some(lease) = self.leases.get_mut(&id) else { continue };
            let Some(left) = lease.expiry.filter(|expiry| *expiry > now) else { continue };
            let remaining = i64::try_from((left - now).as_millis().div_ceil(1000));
            let remaining = remaining.unwrap_or(i64::MAX);
            if remaining < lease.granted {
                lease.is_free = false;
                checkpoints.push((id, remaining));
            }
        }
        checkpoints
    }
}
