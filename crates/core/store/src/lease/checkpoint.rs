//! Lease checkpoints: log entries that pass a lease's remaining seconds on to the next leader.
//!
//! ```text
//!  time passes ─► checkpoint n > 0 ─► the next leader starts the lease with n seconds
//!  renewal ─────► checkpoint 0 ─────► answer; the next leader starts it with its full TTL
//! ```
//!
//! A checkpoint is a duration, not a deadline. So time without a leader never counts, and every
//! member derives the same value from the log or its database. Leaders write checkpoints only if
//! the feature gate `LeaseCheckpoint` is on.
//!
//! *Invariants.*
//! 1. A renewal is answered only when its lease has no applied or proposed checkpoint.
//! 2. At most one checkpoint entry is in flight, so checkpoints are applied in the order in which
//!    they were decided.
//! 3. Negative values, which earlier builds of Quorate wrote, are ignored.

use std::time::Duration;

use base::mutant;
use base::{LeaseId, Moment};
use proto::leasepb;

use super::state::{Lease, State};
use super::{CHECKPOINT_INTERVAL_MAX, Checkpoints, Lessor};

/// A lease that is not renewed gets about this many checkpoints, unless it is very short or long.
const CHECKPOINTS_PER_TTL: u32 = 10;

/// Checkpoints have a resolution of one second, so a shorter interval would be useless.
const CHECKPOINT_INTERVAL_MIN: Duration = Duration::from_secs(1);

impl Lease {
    /// The time between two checkpoints.
    fn checkpoint_interval(&self) -> Duration {
        (self.granted() / CHECKPOINTS_PER_TTL)
            .clamp(CHECKPOINT_INTERVAL_MIN, CHECKPOINT_INTERVAL_MAX)
    }

    /// When the first checkpoint after a renewal is due. Clients normally renew after a third of
    /// the TTL, so they cause no checkpoints.
    pub(super) fn first_checkpoint_after(&self, renewed: Moment) -> Moment {
        renewed + (self.granted() / 2).min(CHECKPOINT_INTERVAL_MAX)
    }

    /// Whether a renewal must wait for the log to clear a checkpoint.
    pub(super) fn has_checkpoint(&self) -> bool {
        mutant!(RenewalKeepsCheckpoint, return false);
        self.remaining > 0 || self.is_checkpoint_proposed
    }
}

impl Lessor {
    /// Returns up to `max` checkpoints to propose now, as lease IDs and remaining seconds. A
    /// checkpoint of 0, which clears a lease's checkpoint, is returned again until it is applied.
    pub fn due_checkpoints(&self, now: Moment, max: usize) -> Vec<(LeaseId, i64)> {
        let mut state = self.state.lock();
        let mut due: Vec<_> = state.to_clear.iter().take(max).map(|id| (*id, 0)).collect();
        // Bound the leases examined, not those returned, because renewals wait for this lock.
        for _ in due.len()..max {
            let first = state.checkpoint_queue.first().filter(|(at, _)| *at <= now);
            let Some(&(_, id)) = first else { break };
            due.extend(state.take_checkpoint(id, now).map(|seconds| (id, seconds)));
        }
        due
    }

    /// Whether a renewal waits for the log, or a lease is due to be considered for a checkpoint.
    pub fn has_due_checkpoints(&self, now: Moment) -> bool {
        let state = self.state.lock();
        !state.to_clear.is_empty()
            || state.checkpoint_queue.first().is_some_and(|(at, _)| *at <= now)
    }

    /// Applies a checkpoint and returns the lease's row if it has changed.
    pub fn apply_checkpoint(&self, id: LeaseId, seconds: i64) -> Option<leasepb::Lease> {
        let mut state = self.state.lock();
        let is_awaited = seconds == 0 && state.to_clear.remove(&id);
        let lease = state.leases.get_mut(&id).filter(|_| seconds >= 0)?;
        let is_changed = std::mem::replace(&mut lease.remaining, seconds) != seconds;
        lease.is_checkpoint_proposed &= !is_awaited;
        is_changed.then(|| lease.row(id))
    }
}

impl State {
    /// Schedules the first checkpoint of a lease whose TTL starts now.
    pub(super) fn start_checkpoints(&mut self, id: LeaseId, now: Moment) {
        let Some(lease) = self.leases.get_mut(&id) else { return };
        lease.renewed = None;
        let is_on = self.is_primary && self.checkpoints != Checkpoints::Off;
        let due = now + lease.checkpoint_interval();
        self.queue_checkpoint(id, is_on.then_some(due));
    }

    /// Sets when a lease's next checkpoint is due, or cancels it if `due` is `None`.
    pub(super) fn queue_checkpoint(&mut self, id: LeaseId, due: Option<Moment>) {
        let Some(lease) = self.leases.get_mut(&id) else { return };
        if let Some(before) = std::mem::replace(&mut lease.checkpoint_due, due) {
            self.checkpoint_queue.remove(&(before, id));
        }
        if let Some(due) = due {
            self.checkpoint_queue.insert((due, id));
        }
    }

    /// Reschedules a lease that is due, and returns its remaining seconds if it needs a checkpoint.
    fn take_checkpoint(&mut self, id: LeaseId, now: Moment) -> Option<i64> {
        let lease = self.leases.get_mut(&id)?;
        let first = lease.renewed.map(|renewed| lease.first_checkpoint_after(renewed));
        if first.is_some_and(|first| first > now) {
            self.queue_checkpoint(id, first);
            return None;
        }
        let left = lease.expiry.map_or(Duration::ZERO, |expiry| expiry - now);
        let seconds = i64::try_from(left.as_nanos().div_ceil(1_000_000_000)).unwrap_or(i64::MAX);
        let is_needed = seconds > 0
            && Duration::from_secs(seconds.unsigned_abs()) < lease.lifetime()
            && !self.to_clear.contains(&id);
        mutant!(RestartLeases, let is_needed = false);
        lease.is_checkpoint_proposed |= is_needed;
        let next = now + lease.checkpoint_interval();
        self.queue_checkpoint(id, Some(next));
        is_needed.then_some(seconds)
    }
}
