//! Tracks the callers that are waiting for a response, by request number.
//!
//! *Invariants.* Each number has at most one waiter. The requests in progress bound the size,
//! because a caller that gives up removes its entry.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{Context, Poll};

use net::{TaskWaker, Wakes};
use parking_lot::Mutex;

/// The map is sharded, so that handlers and the responding thread rarely contend for a lock.
const SHARDS: usize = 16;

/// The callers that wait for responses of type `T`, by request number.
pub(super) struct Waiters<T> {
    shards: [Mutex<BTreeMap<u64, Slot<T>>>; SHARDS],
}

enum Slot<T> {
    /// No response yet. The waker is set once the caller has polled.
    Waiting(Option<TaskWaker>),
    Done(T),
}

impl<T> Default for Waiters<T> {
    fn default() -> Self {
        Self { shards: std::array::from_fn(|_| Mutex::default()) }
    }
}

impl<T> Waiters<T> {
    fn shard(&self, number: u64) -> &Mutex<BTreeMap<u64, Slot<T>>> {
        &self.shards[(number % SHARDS as u64) as usize]
    }

    /// Registers a waiter for the response with this number.
    pub(super) fn wait(&self, number: u64) -> Waiting<'_, T> {
        self.shard(number).lock().insert(number, Slot::Waiting(None));
        Waiting { waiters: self, number }
    }

    /// Delivers a response, and adds the waiter's task to `wakes`.
    pub(super) fn respond(&self, number: u64, response: T, wakes: &mut Wakes) {
        let mut shard = self.shard(number).lock();
        // The caller may have given up in the meantime.
        let Some(slot) = shard.get_mut(&number) else { return };
        let before = std::mem::replace(slot, Slot::Done(response));
        drop(shard);
        if let Slot::Waiting(Some(task)) = before {
            wakes.push(task);
        }
    }

    /// Wakes all waiters with [`Gone`] instead of a response.
    pub(super) fn clear(&self) {
        for shard in &self.shards {
            let slots = std::mem::take(&mut *shard.lock());
            for slot in slots.into_values() {
                if let Slot::Waiting(Some(task)) = slot {
                    task.wake();
                }
            }
        }
    }

    /// The number of registered waiters.
    pub(super) fn len(&self) -> usize {
        self.shards.iter().map(|shard| shard.lock().len()).sum()
    }
}

/// No response will come: the member has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Gone;

/// A future for a response. Dropping it unregisters the waiter.
pub(super) struct Waiting<'a, T> {
    waiters: &'a Waiters<T>,
    number: u64,
}

impl<T> Waiting<'_, T> {
    /// The request number that this future waits for.
    pub(super) const fn number(&self) -> u64 {
        self.number
    }

    /// Waits for a further response, after one has been returned.
    pub(super) fn renew(&mut self) {
        self.waiters.shard(self.number).lock().insert(self.number, Slot::Waiting(None));
    }
}

impl<T> Future for Waiting<'_, T> {
    type Output = Result<T, Gone>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut shard = self.waiters.shard(self.number).lock();
        match shard.get_mut(&self.number) {
            None => Poll::Ready(Err(Gone)),
            Some(Slot::Waiting(task)) => {
                if !task.as_ref().is_some_and(|task| task.will_wake(context)) {
                    *task = Some(TaskWaker::current(context));
                }
                Poll::Pending
            }
            Some(Slot::Done(_)) => match shard.remove(&self.number) {
                Some(Slot::Done(response)) => Poll::Ready(Ok(response)),
                _ => Poll::Ready(Err(Gone)),
            },
        }
    }
}

impl<T> Drop for Waiting<'_, T> {
    fn drop(&mut self) {
        self.waiters.shard(self.number).lock().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    fn poll<T>(waiting: &mut Waiting<'_, T>) -> Poll<Result<T, Gone>> {
        Pin::new(waiting).poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn a_response_is_delivered_once_and_only_to_its_waiter() {
        let (waiters, mut wakes) = (Waiters::default(), Wakes::default());
        let (mut one, mut two) = (waiters.wait(1), waiters.wait(2));
        assert_eq!(poll(&mut one), Poll::Pending);
        // The first waiter polled before its response arrived; the second polls afterwards.
        waiters.respond(1, 'a', &mut wakes);
        waiters.respond(2, 'b', &mut wakes);
        waiters.respond(3, 'c', &mut wakes);
        assert_eq!(poll(&mut one), Poll::Ready(Ok('a')));
        assert_eq!(poll(&mut two), Poll::Ready(Ok('b')));
        assert_eq!(waiters.len(), 0);
    }

    #[test]
    fn a_dropped_waiter_is_unregistered() {
        let waiters = Waiters::<()>::default();
        let waiting = waiters.wait(1);
        assert_eq!(waiters.len(), 1);
        drop(waiting);
        assert_eq!(waiters.len(), 0);
    }

    #[test]
    fn all_waiters_are_released_when_the_member_stops() {
        let waiters = Waiters::<()>::default();
        let mut waiting = waiters.wait(1);
        assert_eq!(poll(&mut waiting), Poll::Pending);
        waiters.clear();
        assert_eq!(poll(&mut waiting), Poll::Ready(Err(Gone)));
    }
}
