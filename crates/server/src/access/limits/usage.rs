//! Tracks the space under one prefix: the stored data, and the reservations of writes in progress.
//!
//! *Invariants.*
//! 1. A reservation is released only after the count includes its write, so a single member never
//!    exceeds the limit. The reservation also covers the rows that the write replaces, because
//!    those rows may be deleted first.
//! 2. Members do not see each other's reservations. Each member reserves only its share of a tenth
//!    of the free space, but always at least one write. This bounds how far the cluster can exceed
//!    the limit.
//! 3. A write is rejected only based on a count that includes everything applied before the write
//!    arrived.

use std::ops::{Add, Sub};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::rules::Amount;

/// All members together reserve at most the free space divided by this number.
const SHARE_DIVISOR: i64 = 10;

/// Reservations that may be too large take at most a member's share divided by this number.
const AMPLE_DIVISOR: i64 = 16;

/// The extra space that locks and elections may use in a full prefix, so that its users can still
/// coordinate.
const LOCK_HEADROOM: Amount = Amount { keys: 100, bytes: 64 << 10 };

impl Add for Amount {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            keys: self.keys.saturating_add(other.keys),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }
}

impl Sub for Amount {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self { keys: self.keys - other.keys, bytes: self.bytes - other.bytes }
    }
}

/// The space that a write takes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Space {
    /// The growth that the write causes in the current state of the store.
    pub(super) growth: Amount,
    /// The additional growth if the rows that the write replaces are deleted before it is applied.
    pub(super) replaced: Amount,
}

impl Space {
    fn combine(self, other: Self, by: fn(Amount, Amount) -> Amount) -> Self {
        Self { growth: by(self.growth, other.growth), replaced: by(self.replaced, other.replaced) }
    }
}

/// The reason why space could not be reserved for a write.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The prefix is full. `limit` is the exceeded limit with its unit, such as `100 keys`.
    Full { prefix: String, limit: String },
    /// Earlier writes did not finish before the timeout.
    Busy,
}

/// One write's request for space.
pub(super) struct Claim<'a> {
    /// Computes the space that the write needs in the current state of the store.
    pub(super) space: &'a (dyn Fn() -> Space + Sync),
    pub(super) members: usize,
    pub(super) is_lock: bool,
}

impl Claim<'_> {
    /// This member's share is the free space divided by this number.
    fn parts(&self) -> i64 {
        if self.members > 1 { SHARE_DIVISOR * self.members as i64 } else { 1 }
    }
}

#[derive(Debug, Default)]
struct State {
    limit: Amount,
    /// The counted keys and bytes. `None` until the first count has finished.
    stored: Option<Amount>,
    reserved: Space,
    /// The part of `reserved` whose writes have finished.
    released: Space,
    /// The number of count updates that have been requested.
    requests: u64,
}

/// The releases and requests that an update of the count covers: all from before the update began.
pub(super) struct Update {
    released: Space,
    requests: u64,
}

/// The limit, the count and the reservations of one prefix.
#[derive(Debug)]
pub(super) struct Usage {
    pub(super) prefix: String,
    state: Mutex<State>,
    /// Wakes the counter task to update the count.
    pub(super) wake_counter: Arc<Notify>,
    /// The value of `State::requests` that the last update covers.
    updated: watch::Sender<u64>,
    /// Orders the waiting writes. The first waiting write holds this lock.
    turn: tokio::sync::Mutex<()>,
}

impl Usage {
    pub(super) fn new(prefix: String) -> Self {
        let (state, wake_counter, updated, turn) = Default::default();
        Self { prefix, state, wake_counter, updated, turn }
    }

    pub(super) fn set_limit(&self, limit: Amount) {
        self.state.lock().limit = limit;
        self.wake_counter.notify_one();
    }

    pub(super) fn stored(&self) -> Amount {
        self.state.lock().stored.unwrap_or_default()
    }

    /// Reserves `space`, which may be more than the write needs, but only far from the limit.
    pub(super) fn reserve_if_ample(&self, space: Space, claim: &Claim<'_>) -> bool {
        let (is_first, mut state) = (self.turn.try_lock().is_ok(), self.state.lock());
        let reserved = state.reserved.combine(space, Amount::add);
        let (taken, parts) = (reserved.growth + reserved.replaced, AMPLE_DIVISOR * claim.parts());
        let free = state.stored.map(|stored| state.limit - stored);
        let fits =
            |free: Amount| taken.keys <= free.keys / parts && taken.bytes <= free.bytes / parts;
        let is_ample = is_first && free.is_some_and(fits);
        if is_ample {
            state.reserved = reserved;
        }
        is_ample
    }

    /// Reserves and returns the space for a write. Waits while the decision depends on writes in
    /// progress.
    pub(super) async fn reserve(&self, claim: Claim<'_>) -> Result<Space, Refusal> {
        let space = (claim.space)();
        // Do not overtake a waiting write, or a large write could starve.
        let is_first = self.turn.try_lock().is_ok();
        if is_first && self.try_reserve(space, &claim) == Ok(true) {
            return Ok(space);
        }
        let mut updated = self.updated.subscribe();
        let request = {
            let mut state = self.state.lock();
            state.requests += 1;
            state.requests
        };
        self.wake_counter.notify_one();
        let _turn = self.turn.lock().await;
        // The sender is part of `self`, so these waits cannot fail.
        drop(updated.wait_for(|covered| *covered >= request).await);
        loop {
            let space = (claim.space)();
            if self.try_reserve(space, &claim)? {
                return Ok(space);
            }
            let _changed = updated.changed().await;
        }
    }

    /// Reserves the space if possible. Returns false if the write has to wait.
    fn try_reserve(&self, space: Space, claim: &Claim<'_>) -> Result<bool, Refusal> {
        let mut state = self.state.lock();
        if state.stored.is_none() && space.growth != Amount::default() {
            return Ok(false);
        }
        let limit = if claim.is_lock { state.limit + LOCK_HEADROOM } else { state.limit };
        let free = limit - state.stored.unwrap_or_default();
        let keys: fn(Amount) -> i64 = |amount| amount.keys;
        for (of, unit) in [(keys, "keys"), (|amount| amount.bytes, "bytes")] {
            let (growth, reserved, free) = (of(space.growth), of(state.reserved.growth), of(free));
            if growth == 0 {
                continue;
            }
            if reserved > 0 && reserved + growth > free / claim.parts() {
                return Ok(false);
            }
            if growth > free {
                let (prefix, limit) = (self.prefix.clone(), format!("{} {unit}", of(state.limit)));
                return Err(Refusal::Full { prefix, limit });
            }
            if reserved + of(state.reserved.replaced) + growth > free {
                return Ok(false);
            }
        }
        state.reserved = state.reserved.combine(space, Amount::add);
        Ok(true)
    }

    /// Marks a reservation for release, which happens once the count includes its write.
    pub(super) fn release(&self, space: Space) {
        let mut state = self.state.lock();
        state.released = state.released.combine(space, Amount::add);
        // A write that begins to wait later requests an update itself.
        if self.updated.receiver_count() > 0 {
            self.wake_counter.notify_one();
        }
    }

    /// Begins an update. The counter calls this before it reads the store.
    pub(super) fn begin_update(&self) -> Update {
        let state = self.state.lock();
        Update { released: state.released, requests: state.requests }
    }

    /// Finishes an update. `stored` must be at least as recent as the beginning of the update.
    pub(super) fn finish_update(&self, update: &Update, stored: Amount) {
        let mut state = self.state.lock();
        state.stored = Some(stored);
        state.reserved = state.reserved.combine(update.released, Amount::sub);
        state.released = state.released.combine(update.released, Amount::sub);
        self.updated.send_replace(update.requests);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: Amount = Amount { keys: 1, bytes: 10 };
    const NOTHING: Amount = Amount { keys: 0, bytes: 0 };
    const NEW_KEY: Space = Space { growth: KEY, replaced: NOTHING };

    fn counted(keys_max: i64, keys: i64) -> Usage {
        let usage = Usage::new("/a/".to_owned());
        usage.set_limit(Amount { keys: keys_max, bytes: i64::MAX });
        usage.finish_update(&usage.begin_update(), Amount { keys, bytes: 0 });
        usage
    }

    fn try_key(usage: &Usage, members: usize, is_lock: bool) -> Result<bool, Refusal> {
        usage.try_reserve(NEW_KEY, &Claim { space: &|| NEW_KEY, members, is_lock })
    }

    #[test]
    fn members_together_reserve_a_tenth_of_the_free_space() {
        for (free, members, expected) in [(900, 1, 900), (900, 3, 30), (5, 3, 1)] {
            let usage = counted(1_000, 1_000 - free);
            let reserved = (0..).take_while(|_| try_key(&usage, members, false) == Ok(true));
            assert_eq!(reserved.count(), expected);
        }
    }

    #[test]
    fn estimates_leave_most_of_the_share_to_other_writes() {
        for (free, estimates, others) in [(40, 0, 1), (4_800, 10, 150)] {
            let usage = counted(5_000, 5_000 - free);
            let claim = Claim { space: &|| NEW_KEY, members: 3, is_lock: false };
            assert_eq!(
                (0..).take_while(|_| usage.reserve_if_ample(NEW_KEY, &claim)).count(),
                estimates
            );
            assert_eq!((0..).take_while(|_| try_key(&usage, 3, false) == Ok(true)).count(), others);
        }
    }

    #[test]
    fn the_space_of_a_deleted_key_is_not_free_while_a_write_may_restore_it() {
        let (usage, overwrite) = (counted(1, 1), Space { growth: NOTHING, replaced: KEY });
        let claim = Claim { space: &|| overwrite, members: 1, is_lock: false };
        assert_eq!(usage.try_reserve(overwrite, &claim), Ok(true));
        usage.finish_update(&usage.begin_update(), NOTHING);
        assert_eq!(try_key(&usage, 1, false), Ok(false));
        usage.release(overwrite);
        usage.finish_update(&usage.begin_update(), NOTHING);
        assert_eq!(try_key(&usage, 1, false), Ok(true));
    }

    #[test]
    fn a_reservation_lasts_until_its_write_is_counted() {
        let usage = counted(1, 0);
        assert_eq!(try_key(&usage, 1, false), Ok(true));
        let earlier = usage.begin_update();
        usage.release(NEW_KEY);
        usage.finish_update(&earlier, Amount::default());
        assert_eq!(try_key(&usage, 1, false), Ok(false));
        usage.finish_update(&usage.begin_update(), KEY);
        let full = Refusal::Full { prefix: "/a/".to_owned(), limit: "1 keys".to_owned() };
        assert_eq!(try_key(&usage, 1, false), Err(full));
        assert_eq!(try_key(&usage, 1, true), Ok(true));
    }
}
