//! A queue whose reader, a thread or a task, takes all items at once.

use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// Whether the inbox accepted an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Offered {
    Taken,
    Full,
    Closed,
}

struct State<T> {
    items: Vec<T>,
    /// Whether the reader is a thread that waits for an item.
    is_waiting: bool,
    /// Set while the reader is a task that waits for an item.
    waker: Option<Waker>,
    is_closed: bool,
}

impl<T> State<T> {
    fn take(&mut self) -> Option<Vec<T>> {
        self.waker = None;
        (!self.items.is_empty() || !self.is_closed).then(|| std::mem::take(&mut self.items))
    }
}

/// A queue with many senders and one reader.
pub(super) struct Inbox<T> {
    state: Mutex<State<T>>,
    arrived: Condvar,
}

impl<T> Default for Inbox<T> {
    fn default() -> Self {
        let state = State { items: Vec::new(), is_waiting: false, waker: None, is_closed: false };
        Self { state: Mutex::new(state), arrived: Condvar::new() }
    }
}

impl<T> Inbox<T> {
    /// Adds an item and wakes the reader, unless `max` items are already queued.
    pub(super) fn offer(&self, item: T, max: usize) -> Offered {
        let offered = self.offer_quietly(item, max);
        if offered == Offered::Taken {
            self.notify();
        }
        offered
    }

    /// Wakes the reader if it is waiting and the queue is not empty.
    pub(super) fn notify(&self) {
        let mut state = self.state.lock();
        if state.items.is_empty() {
            return;
        }
        let (is_waiting, waker) = (std::mem::take(&mut state.is_waiting), state.waker.take());
        drop(state);
        if is_waiting {
            self.arrived.notify_one();
        }
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Adds an item unless `max` items are already queued. The caller must call [`Self::notify`].
    pub(super) fn offer_quietly(&self, item: T, max: usize) -> Offered {
        let mut state = self.state.lock();
        if state.is_closed {
            return Offered::Closed;
        }
        if state.items.len() >= max {
            return Offered::Full;
        }
        state.items.push(item);
        Offered::Taken
    }

    /// Adds an item without a limit, for senders that are bounded in another way: there is one
    /// receipt per effect, and the node limits its effects. A closed inbox drops the item.
    pub(super) fn push(&self, item: T) {
        self.offer(item, usize::MAX);
    }

    /// Like [`Self::push`] for several items, which the reader gets together.
    pub(super) fn push_all(&self, items: impl IntoIterator<Item = T>) {
        self.push_all_quietly(items);
        self.notify();
    }

    /// Adds items without waking the reader, which gets them with later items or after the close.
    pub(super) fn push_all_quietly(&self, items: impl IntoIterator<Item = T>) {
        let mut state = self.state.lock();
        if !state.is_closed {
            state.items.extend(items);
        }
    }

    /// The number of queued items.
    pub(super) fn len(&self) -> usize {
        self.state.lock().items.len()
    }

    /// Takes all items, waiting up to `timeout` if there are none. Returns `None` once the inbox is
    /// closed and empty.
    pub(super) fn take(&self, timeout: Option<Duration>) -> Option<Vec<T>> {
        let mut state = self.state.lock();
        if state.items.is_empty() && !state.is_closed {
            state.is_waiting = true;
            match timeout {
                Some(timeout) => {
                    self.arrived.wait_for(&mut state, timeout);
                }
                None => self.arrived.wait(&mut state),
            }
            state.is_waiting = false;
        }
        state.take()
    }

    /// Like [`Self::take`], but never waits.
    pub(super) fn take_now(&self) -> Option<Vec<T>> {
        self.state.lock().take()
    }

    /// Is ready once the inbox has an item or is closed.
    pub(super) fn poll_ready(&self, context: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if !state.items.is_empty() || state.is_closed {
            return Poll::Ready(());
        }
        state.waker = Some(context.waker().clone());
        Poll::Pending
    }

    /// Rejects new items. The reader still receives the items that are already queued.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        let waker = state.waker.take();
        drop(state);
        self.arrived.notify_all();
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}
