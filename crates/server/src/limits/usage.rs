//! The space under one prefix: what is stored, and what writes in progress have reserved.
//!
//! *Invariants.*
//! 1. A reservation ends only after the count includes its write, so one member alone never exceeds
//!    the limit.
//! 2. Members do not see each other's reservations. Each reserves only its part of a tenth of the
//!    free space, but always one write, which bounds what they exceed the limit by together.
//! 3. A write is refused only by a count that includes everything applied before it arrived.

use std::ops::{Add, Sub};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::rules::Amount;

/// All members together reserve at most the free space divided by this.
const SHARE_DIVISOR: i64 = 10;

/// What locks and elections may add to a full prefix, so that its users can still coordinate.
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

/// Why a write gets no space.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// `limit` is the number that it would exceed, with its unit.
    Full { prefix: String, limit: String },
    /// Earlier writes did not end in time.
    Busy,
}

/// The demand of one write.
pub(super) struct Claim<'a> {
    /// What it would add to the store as that is now.
    pub(super) growth: &'a (dyn Fn() -> Amount + Sync),
    pub(super) members: usize,
    pub(super) is_lock: bool,
}

#[derive(Debug, Default)]
struct State {
    limit: Amount,
    /// `None` until the first count.
    stored: Option<Amount>,
    reserved: Amount,
    /// The part of `reserved` whose writes have ended.
    released: Amount,
    /// How often an update of the count has been requested.
    requests: u64,
}

/// What an update of the count covers: everything before it began.
pub(super) struct Update {
    released: Amount,
    requests: u64,
}

/// The space under one prefix.
#[derive(Debug)]
pub(super) struct Usage {
    pub(super) prefix: String,
    state: Mutex<State>,
    /// Asks the counter for an update.
    pub(super) wake_counter: Arc<Notify>,
    /// The requests that the last update covers.
    updated: watch::Sender<u64>,
    /// Held by the first of the writes that wait.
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

    /// Reserves the space of a write, and returns how much that is. Waits while the answer depends
    /// on writes in progress.
    pub(super) async fn reserve(&self, claim: Claim<'_>) -> Result<Amount, Refusal> {
        let growth = (claim.growth)();
        if growth == Amount::default() {
            return Ok(growth);
        }
        // A write that waits is not overtaken, or a large one might never get its turn.
        if self.turn.try_lock().is_ok() && self.try_reserve(growth, &claim) == Ok(true) {
            return Ok(growth);
        }
        let request = {
            let mut state = self.state.lock();
            state.requests += 1;
            state.requests
        };
        self.wake_counter.notify_one();
        let _turn = self.turn.lock().await;
        let mut updated = self.updated.subscribe();
        // The sender is part of `self`, so these waits cannot fail.
        drop(updated.wait_for(|covered| *covered >= request).await);
        loop {
            let growth = (claim.growth)();
            if growth == Amount::default() || self.try_reserve(growth, &claim)? {
                return Ok(growth);
            }
            let _changed = updated.changed().await;
        }
    }

    /// Returns false if the write has to wait.
    fn try_reserve(&self, growth: Amount, claim: &Claim<'_>) -> Result<bool, Refusal> {
        let mut state = self.state.lock();
        let Some(stored) = state.stored else { return Ok(false) };
        let (limit, reserved) = (state.limit, state.reserved);
        let free = if claim.is_lock { limit + LOCK_HEADROOM } else { limit } - stored;
        let parts = if claim.members > 1 { SHARE_DIVISOR * claim.members as i64 } else { 1 };
        for (growth, reserved, free, limit, unit) in [
            (growth.keys, reserved.keys, free.keys, limit.keys, "keys"),
            (growth.bytes, reserved.bytes, free.bytes, limit.bytes, "bytes"),
        ] {
            if growth == 0 {
                continue;
            }
            if reserved > 0 && reserved + growth > free / parts {
                return Ok(false);
            }
            if growth > free {
                let (prefix, limit) = (self.prefix.clone(), format!("{limit} {unit}"));
                return Err(Refusal::Full { prefix, limit });
            }
        }
        state.reserved = reserved + growth;
        Ok(true)
    }

    /// Ends a reservation as soon as the count includes its write.
    pub(super) fn release(&self, amount: Amount) {
        let mut state = self.state.lock();
        state.released = state.released + amount;
        self.wake_counter.notify_one();
    }

    /// Called by the counter before it looks at the store.
    pub(super) fn begin_update(&self) -> Update {
        let state = self.state.lock();
        Update { released: state.released, requests: state.requests }
    }

    /// Called by the counter with a count that is at least as new as the update's beginning.
    pub(super) fn finish_update(&self, update: &Update, stored: Amount) {
        let mut state = self.state.lock();
        state.stored = Some(stored);
        state.reserved = state.reserved - update.released;
        state.released = state.released - update.released;
        self.updated.send_replace(update.requests);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: Amount = Amount { keys: 1, bytes: 10 };

    fn counted(keys_max: i64, keys: i64) -> Usage {
        let usage = Usage::new("/a/".to_owned());
        usage.set_limit(Amount { keys: keys_max, bytes: i64::MAX });
        usage.finish_update(&usage.begin_update(), Amount { keys, bytes: 0 });
        usage
    }

    fn try_key(usage: &Usage, members: usize, is_lock: bool) -> Result<bool, Refusal> {
        usage.try_reserve(KEY, &Claim { growth: &|| KEY, members, is_lock })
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
    fn a_reservation_lasts_until_its_write_is_counted() {
        let usage = counted(1, 0);
        assert_eq!(try_key(&usage, 1, false), Ok(true));
        let earlier = usage.begin_update();
        usage.release(KEY);
        usage.finish_update(&earlier, Amount::default());
        assert_eq!(try_key(&usage, 1, false), Ok(false));
        usage.finish_update(&usage.begin_update(), KEY);
        let full = Refusal::Full { prefix: "/a/".to_owned(), limit: "1 keys".to_owned() };
        assert_eq!(try_key(&usage, 1, false), Err(full));
        assert_eq!(try_key(&usage, 1, true), Ok(true));
    }
}
