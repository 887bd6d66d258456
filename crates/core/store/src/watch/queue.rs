//! The queue of one watch stream: event batches from the hub, and watchers that fell behind.
//!
//! *Invariants.* `revisions <= REVISIONS_MAX`, and an empty queue accepts any batch. `lagging`
//! lists a subscription at most once, because the hub ends those that it adds there.

use std::collections::VecDeque;
use std::mem::replace;
use std::sync::Arc;
use std::task::Waker;

use base::mutant::Mutant;
use base::{Revision, WatchId};

use super::events::Events;
use super::hub::SubscriptionId;
use super::memory::{Charged, EventMemory};
use super::pin::Hold;
use crate::sync::{AtomicU64, Mutex, MutexGuard, Ordering, gap};

/// The most revisions that may be queued for a stream. etcd's `chanBufLen` counts batches.
pub(super) const REVISIONS_MAX: usize = 128;

/// The events of one revision for one watcher.
#[derive(Debug, Clone)]
pub struct Batch {
    /// The ID of the watch within its stream.
    pub watch: WatchId,
    /// The subscription that produced the batch, which distinguishes reuses of one watch ID.
    pub subscription: SubscriptionId,
    /// The revision of the events.
    pub revision: Revision,
    /// The events, in order; not empty.
    pub events: Arc<Events>,
}

/// A watcher that the hub has unsubscribed, and that must catch up from history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lagging {
    /// The ID of the watch within its stream.
    pub watch: WatchId,
    /// The subscription that ended.
    pub subscription: SubscriptionId,
    /// The first revision that the watcher has missed.
    pub from: Revision,
}

/// The content that was taken out of a queue.
#[derive(Debug, Default)]
pub struct Drained {
    /// The event batches in the order in which they were published.
    pub batches: VecDeque<Batch>,
    /// The watchers that must catch up from history.
    pub lagging: Vec<Lagging>,
    /// Keeps the history that the watchers in `lagging` have missed.
    pub hold: Option<Arc<Hold>>,
    /// The memory of `batches`, once they are more than a single watcher can have.
    charge: Option<Charged<()>>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) drained: Drained,
    pub(super) revisions: usize,
    pub(super) bytes: usize,
    pub(super) events: u64,
    waker: Option<Waker>,
}

impl State {
    fn take(&mut self, waiting: &Waiting) -> Drained {
        (self.revisions, self.bytes) = (0, 0);
        waiting.fetch_sub(std::mem::take(&mut self.events), Ordering::Relaxed);
        std::mem::take(&mut self.drained)
    }
}

/// The shared count of the events in all queues of a hub.
pub(super) type Waiting = Arc<AtomicU64>;

/// The queue of one stream.
#[derive(Default)]
pub struct Queue {
    pub(super) state: Mutex<State>,
    waiting: Waiting,
}

impl Queue {
    /// Creates a queue whose events are counted in `waiting`.
    pub(super) fn new(waiting: Waiting) -> Self {
        Self { state: Mutex::default(), waiting }
    }

    /// Empties the queue and registers `waker` for the next addition. The waker is registered even
    /// if the queue was not empty, because the stream may discard the content and keep waiting.
    pub fn drain(&self, waker: &Waker) -> Drained {
        let mut state = self.state.lock();
        let drained = state.take(&self.waiting);
        let mut state = gap(Mutant::DrainInTwoSteps, &self.state, state);
        match &mut state.waker {
            Some(old) => old.clone_from(waker),
            none => *none = Some(waker.clone()),
        }
        drained
    }

    /// Empties the queue, keeping the waker that the last [`Queue::drain`] registered.
    pub fn take(&self) -> Drained {
        self.state.lock().take(&self.waiting)
    }

    /// Replaces [`Drained::hold`], if the queue has one.
    pub fn replace_hold(&self, hold: &Arc<Hold>) {
        let _released =
            self.state.lock().drained.hold.as_mut().map(|it| replace(it, Arc::clone(hold)));
    }

    /// Adds a batch, or returns false when the queue is full or would exceed `bytes_max`.
    pub(super) fn push(&self, batch: Batch, bytes_max: usize, memory: &Arc<EventMemory>) -> bool {
        let bytes = batch.events.encoded_len();
        let mut state = self.state.lock();
        let newest = state.drained.batches.back().map(|it| it.revision);
        let revisions = state.revisions + usize::from(newest != Some(batch.revision));
        if newest.is_some() && (revisions > REVISIONS_MAX || state.bytes + bytes > bytes_max) {
            return false;
        }
        state.revisions = revisions;
        state.bytes += bytes;
        let events = batch.events.len() as u64;
        state.events += events;
        self.waiting.fetch_add(events, Ordering::Relaxed);
        let Drained { batches, charge, .. } = &mut state.drained;
        if batches.is_empty() {
            // A stream that keeps up takes each batch before the next.
            *batches = VecDeque::with_capacity(1);
        }
        let covered = batches.capacity().max(REVISIONS_MAX);
        batches.push_back(batch);
        if batches.len() > covered {
            *charge = Some(memory.charge(batches.capacity() * size_of::<Batch>(), ()));
        }
        wake(state);
        true
    }

    /// Wakes the stream without adding anything.
    pub(super) fn wake(&self) {
        wake(self.state.lock());
    }

    pub(super) fn push_lagging(&self, lagging: Lagging, hold: Arc<Hold>) {
        let mut state = self.state.lock();
        state.drained.hold.get_or_insert(hold);
        state.drained.lagging.push(lagging);
        wake(state);
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        drop(self.take());
    }
}

fn wake(mut state: MutexGuard<'_, State>) {
    let waker = state.waker.take();
    drop(state);
    if let Some(waker) = waker {
        waker.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;
    use std::task::Wake;

    use bytes::Bytes;

    use super::*;
    use crate::watch::{Event, Filter, Hub, Watched};

    const BYTES_MAX: usize = 1_000;

    #[derive(Default)]
    struct Calls(AtomicUsize);

    impl Wake for Calls {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn subscription() -> SubscriptionId {
        let watched = Watched {
            key: "k".into(),
            range_end: Bytes::new(),
            filter: Filter::default(),
            prev_kv: false,
        };
        Hub::new(Revision(1)).subscribe(&Arc::default(), WatchId(0), &watched, Revision(2)).unwrap()
    }

    fn batch(bytes: usize) -> Batch {
        let mut events = Events::default();
        events.push(Event::Here(&vec![0; bytes].into()));
        Batch {
            watch: WatchId(0),
            subscription: subscription(),
            revision: Revision(2),
            events: Arc::new(events),
        }
    }

    fn push(queue: &Queue, bytes: usize) -> bool {
        queue.push(batch(bytes), BYTES_MAX, &EventMemory::new())
    }

    #[test]
    fn the_last_waker_is_called_once() {
        let (queue, calls) = (Queue::default(), Arc::new(Calls::default()));
        let waker = Waker::from(Arc::clone(&calls));
        let called = || calls.0.load(Ordering::Relaxed);
        queue.drain(&waker);
        assert!(push(&queue, 1) && push(&queue, 1));
        assert_eq!(called(), 1);
        assert_eq!(queue.drain(&waker).batches.len(), 2);
        assert_eq!(queue.take().batches.len(), 0);
        push(&queue, 1);
        assert_eq!(called(), 2, "also after a drain that found something");
    }

    #[test]
    fn events_wait_until_they_are_taken_or_the_stream_ends() {
        let waiting = Waiting::default();
        let waits = || waiting.load(Ordering::Relaxed);
        let (one, other) = (Queue::new(Arc::clone(&waiting)), Queue::new(Arc::clone(&waiting)));
        assert!(push(&one, 1) && push(&one, 1) && push(&other, 1));
        assert_eq!(waits(), 3);
        one.take();
        assert_eq!(waits(), 1);
        drop(other);
        assert_eq!(waits(), 0);
    }

    #[test]
    fn number_and_bytes_are_bounded_but_one_always_fits() {
        let queue = Queue::default();
        assert!(push(&queue, 2 * BYTES_MAX));
        assert!(!push(&queue, 0));
        queue.take();
        let memory = EventMemory::new();
        let push = |at: usize| {
            queue.push(Batch { revision: Revision(at as i64), ..batch(1) }, BYTES_MAX, &memory)
        };
        assert!((0..REVISIONS_MAX).all(|at| push(at) && push(at)));
        assert!(!push(REVISIONS_MAX));
        assert!(memory.bytes() >= 2 * REVISIONS_MAX * size_of::<Batch>());
        queue.take();
        assert_eq!(memory.bytes(), 0);
    }
}
