//! The watchers of the v2 API.
//!
//! *Invariants.* A watcher receives each event once. A slow watcher's watch is ended instead of
//! skipping events, so that the client can resume from the last index that it has seen.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;

use super::event::Event;
use super::history::EVENTS_MAX;
use super::node::Node;
use super::path::{is_below, is_hidden, join, parts};
use super::{V2, Watched};
use crate::sync::Mutex;

/// The most events that may be queued for one watcher. etcd's limit is 100.
const WAITING_MAX: usize = EVENTS_MAX;

#[derive(Default)]
struct Waiting {
    events: VecDeque<Arc<Event>>,
    is_over: bool,
    waker: Option<Waker>,
}

/// The queue of a watcher.
#[derive(Default)]
pub(super) struct Queue(Mutex<Waiting>);

impl Queue {
    /// Queues an event. If the queue is full, ends the watch and returns false.
    fn push(&self, event: &Arc<Event>) -> bool {
        let mut waiting = self.0.lock();
        let has_room = waiting.events.len() < WAITING_MAX;
        if has_room {
            waiting.events.push_back(Arc::clone(event));
        } else {
            waiting.is_over = true;
        }
        wake(waiting.waker.take());
        has_room
    }

    fn end(&self) {
        let mut waiting = self.0.lock();
        waiting.is_over = true;
        wake(waiting.waker.take());
    }
}

fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}

struct Subscription {
    id: u64,
    watched: Watched,
    queue: Arc<Queue>,
}

/// All watchers, by watched path.
#[derive(Default)]
pub(super) struct Watchers {
    by_path: BTreeMap<Bytes, Vec<Subscription>>,
    last: u64,
    count: usize,
}

impl Watchers {
    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// Registers a watcher whose queue starts with the past events `known`. A non-stream watcher
    /// that already has its event is not subscribed to new events.
    pub(super) fn add(
        &mut self,
        path: Bytes,
        watched: Watched,
        known: Vec<Arc<Event>>,
    ) -> Registration {
        self.last += 1;
        let (id, queue) = (self.last, Arc::new(Queue::default()));
        let is_done = !watched.is_stream && !known.is_empty();
        let mut waiting = queue.0.lock();
        (waiting.events, waiting.is_over) = (known.into(), is_done);
        drop(waiting);
        if !is_done {
            let subscription = Subscription { id, watched, queue: Arc::clone(&queue) };
            self.by_path.entry(path.clone()).or_default().push(subscription);
            self.count += 1;
        }
        Registration { path, id, queue }
    }

    pub(super) fn remove(&mut self, path: &Bytes, id: u64) {
        self.keep(path, |subscription| subscription.id != id);
    }

    fn keep(&mut self, path: &Bytes, keep: impl FnMut(&Subscription) -> bool) {
        let Some(here) = self.by_path.get_mut(path) else { return };
        let before = here.len();
        here.retain(keep);
        self.count -= before - here.len();
        if here.is_empty() {
            self.by_path.remove(path);
        }
    }

    /// Sends an event to the watchers of its key, of a directory above it, or of a node that was
    /// removed with it.
    pub(super) fn notify(&mut self, event: &Arc<Event>, removed: Option<&Node>) {
        if self.by_path.is_empty() {
            return;
        }
        let (key, mut end) = (&event.node().key, 0);
        self.notify_at(&Bytes::from_static(b"/"), event, |watched| watched.is_recursive);
        for part in parts(key) {
            end += 1 + part.len();
            let is_itself = end == key.len();
            self.notify_at(&key.slice(..end), event, |watched| is_itself || watched.is_recursive);
        }
        let Some(removed) = removed.filter(|removed| removed.is_dir()) else { return };
        let first = Bound::Excluded(join(key, b""));
        let below = self.by_path.range((first, Bound::Unbounded)).map(|(path, _)| path);
        let below = below.take_while(|path| is_below(path, key));
        let gone = below.filter(|path| has(removed, &path[key.len()..])).cloned();
        for path in gone.collect::<Vec<_>>() {
            self.notify_at(&path, event, |_| true);
        }
    }

    fn notify_at(&mut self, path: &Bytes, event: &Arc<Event>, wants: impl Fn(Watched) -> bool) {
        let key = &event.node().key;
        self.keep(path, |Subscription { watched, queue, .. }| {
            let matches =
                wants(*watched) && event.index() >= watched.since && !is_hidden(key, path);
            let stays = !matches || queue.push(event) && watched.is_stream;
            if !stays {
                queue.end();
            }
            stays
        });
    }
}

/// Whether `node` has a descendant at the relative path `path`.
fn has(node: &Node, path: &[u8]) -> bool {
    parts(path).try_fold(node, |node, part| node.children()?.get(part).map(Arc::as_ref)).is_some()
}

impl Drop for Watchers {
    fn drop(&mut self) {
        let all = self.by_path.values().flatten();
        all.for_each(|subscription| subscription.queue.end());
    }
}

/// A watcher's queue, and the path and ID under which it is registered.
pub(super) struct Registration {
    path: Bytes,
    id: u64,
    queue: Arc<Queue>,
}

/// The receiving end of a v2 watch. Dropping it cancels the watch.
pub struct Watcher {
    store: Arc<V2>,
    registration: Registration,
    /// The store's index when the watch was created.
    pub index: u64,
}

impl Watcher {
    pub(super) fn new(store: &Arc<V2>, registration: Registration, index: u64) -> Self {
        Self { store: Arc::clone(store), registration, index }
    }

    /// Polls for the next event. Returns `None` when the watch has ended.
    pub fn poll_next(&self, context: &Context<'_>) -> Poll<Option<Arc<Event>>> {
        let mut waiting = self.registration.queue.0.lock();
        match waiting.events.pop_front() {
            Some(event) => Poll::Ready(Some(event)),
            None if waiting.is_over => Poll::Ready(None),
            None => {
                waiting.waker = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.store.forget(&self.registration.path, self.registration.id);
    }
}
