//! Matches each change once and delivers it to every stream that watches it.
//!
//! Watchers of the same keys form a group, so that ten thousand watchers of one key cost one
//! lookup. Within a group, watchers with the same filter and `prev_kv` setting share one batch.
//!
//! *Invariants.*
//! 1. `revision` is the newest published revision, and every subscription starts after it.
//! 2. Every group has at least one member, and is listed in either `exact` or `ranges`.
//! 3. A revision leaves the backlog and is published under one lock, so any thread may publish.
//!    A method that reports on the published revisions first publishes the backlog.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::key::{End, KeyRange};
use base::mutant::{Mutant, is_on};
use base::{Revision, WatchId};
use bytes::Bytes;

use super::backlog::{Backlog, Unpublished};
use super::event::{Filter, encode_event};
use super::events::{Event, Events};
use super::intervals::{Interval, Intervals};
use super::queue::{Batch, Drained, Lagging, Queue, Waiting};
use super::stored::Stored;
use crate::ReadError;
use crate::mvcc::{Change, RevKey, View};
use crate::sync::{AtomicBool, AtomicUsize, Mutex, MutexGuard, Ordering, gap};

/// The parameters of a subscription.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Watched {
    /// The watched key, or the first key of the watched range.
    pub key: Bytes,
    /// The end of the range, as in a range request: empty for a single key, `\0` for no end.
    pub range_end: Bytes,
    /// Which kinds of events to leave out.
    pub filter: Filter,
    /// Whether each event includes the key's previous version.
    pub prev_kv: bool,
}

impl Watched {
    pub(super) fn scope(&self) -> Scope {
        match End::of(&self.range_end) {
            End::Single => Scope::Key(self.key.clone()),
            End::Unbounded => Scope::Range(Interval { start: self.key.clone(), end: None }),
            End::Before(_) => Scope::Range(Interval {
                start: self.key.clone(),
                end: Some(self.range_end.clone()),
            }),
        }
    }

    /// Whether `key` is in the watched range, ignoring the filter.
    pub fn covers(&self, key: &[u8]) -> bool {
        KeyRange::new(&self.key, &self.range_end).contains(key)
    }
}

/// The ID of a subscription. A hub never reuses one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubscriptionId(u64);

/// The error for a watcher that cannot subscribe yet, because it must first read more history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Behind;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scope {
    Key(Bytes),
    Range(Interval),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct GroupId(u64);

struct Group {
    scope: Scope,
    members: BTreeMap<SubscriptionId, Subscription>,
}

struct Subscription {
    queue: Arc<Queue>,
    watch: WatchId,
    from: Revision,
    filter: Filter,
    prev_kv: bool,
}

impl Subscription {
    fn variant(&self) -> Variant {
        (self.filter, self.prev_kv)
    }

    /// Whether the watcher wants the events of `revision`.
    fn wants(&self, revision: Revision) -> bool {
        revision >= self.from || is_on(Mutant::WatchBeforeStart)
    }

    /// Queues a batch for the watcher's stream. Returns false if the queue is full.
    fn offer(&self, batch: Batch, memory: &EventMemory) -> bool {
        self.queue.push(batch, memory.queue_bytes_max()) || is_on(Mutant::WatchDropsWhenFull)
    }
}

/// A watcher's filter and `prev_kv` setting. Watchers with the same variant share a batch.
type Variant = (Filter, bool);

#[derive(Default)]
struct State {
    revision: Revision,
    next_id: u64,
    subscriptions: BTreeMap<SubscriptionId, GroupId>,
    groups: BTreeMap<GroupId, Group>,
    by_scope: BTreeMap<Scope, GroupId>,
    exact: BTreeMap<Bytes, GroupId>,
    ranges: Intervals<GroupId>,
    /// The streams that the next revision wakes, even if it has no event for them.
    awaiting_revision: Vec<Arc<Queue>>,
    events_total: u64,
    lagging_total: u64,
}

/// The watch hub. The store publishes changes to it, and watch streams subscribe to it.
pub struct Hub {
    state: Mutex<State>,
    backlog: Backlog,
    /// Whether the last published revision found subscriptions. A stale value costs only time.
    is_watched: AtomicBool,
    waiting: Waiting,
    memory: Arc<EventMemory>,
}

/// The memory limit for events that some stream has not sent yet, including streams whose clients
/// do not read. [`Hub::set_event_bytes_max`] can lower it.
const EVENT_BYTES_MAX: usize = 512 << 20;

/// The bytes of events that one stream may queue once half of the memory for events is in use. An
/// event that several streams share counts fully for each of them.
const SCARCE_QUEUE_BYTES_MAX: usize = 4 << 20;

/// The approximate memory that an encoded event takes besides its bytes.
pub const EVENT_OVERHEAD_BYTES: usize = 192;

/// Tracks the memory of encoded events until the last stream has sent them.
struct EventMemory {
    bytes: AtomicUsize,
    /// The limit on `bytes`. Above it, slow streams must read history instead of queueing.
    bytes_max: AtomicUsize,
}

/// An encoded event whose size counts against the event memory until it is dropped.
struct CountedEvent {
    event: Bytes,
    memory: Arc<EventMemory>,
}

impl AsRef<[u8]> for CountedEvent {
    fn as_ref(&self) -> &[u8] {
        &self.event
    }
}

impl Drop for CountedEvent {
    fn drop(&mut self) {
        self.memory.bytes.fetch_sub(self.event.len() + EVENT_OVERHEAD_BYTES, Ordering::Relaxed);
    }
}

impl EventMemory {
    fn hold(self: &Arc<Self>, event: Bytes) -> Bytes {
        self.bytes.fetch_add(event.len() + EVENT_OVERHEAD_BYTES, Ordering::Relaxed);
        Bytes::from_owner(CountedEvent { event, memory: Arc::clone(self) })
    }

    /// The bytes that one stream may queue now. As in etcd, they are usually not limited.
    fn queue_bytes_max(&self) -> usize {
        if !self.is_fuller_than(2) {
            usize::MAX
        } else if !self.is_fuller_than(1) {
            SCARCE_QUEUE_BYTES_MAX
        } else {
            0
        }
    }

    /// Whether more than `1 / parts` of the event memory is in use.
    fn is_fuller_than(&self, parts: usize) -> bool {
        self.bytes.load(Ordering::Relaxed) > self.bytes_max.load(Ordering::Relaxed) / parts
    }
}

/// Builds the event of a change that was just applied. It is only a reference if `is_stored`, or if
/// the memory for events is full.
fn event(
    view: &Arc<View>,
    change: &Change,
    (prev_kv, is_stored): (bool, bool),
    memory: &Arc<EventMemory>,
) -> Result<Event, ReadError> {
    let before = if prev_kv { previous(view, change) } else { None };
    // The size of a request bounds its new values, but not those that it replaces or deletes.
    if is_stored || (before.is_some() || change.tombstone) && memory.is_fuller_than(1) {
        let stored = Stored::new(view, change, prev_kv)?;
        if !stored.is_negligible() {
            return Ok(Event::Stored(stored));
        }
    }
    let row = before.map(|before| view.row(before)).transpose()?.flatten();
    Ok(Event::Here(memory.hold(encode_event(change, row.as_ref()))))
}

/// The key's row from before the change's revision.
fn previous(view: &View, change: &Change) -> Option<RevKey> {
    let previous = change.previous?;
    if is_on(Mutant::WatchPreviousIsNew) {
        return Some(change.at);
    }
    if previous.main < change.at.main {
        Some(previous)
    } else {
        // The same transaction put the key earlier, so find the row from before it.
        view.put_before(&change.key, change.at.main)
    }
}

/// The events of one revision for each matching group, and each variant among its members.
type Matched = BTreeMap<GroupId, Vec<(Variant, Events)>>;

impl Hub {
    /// Creates a hub for the changes after `revision`. Earlier changes must be read from history.
    pub fn new(revision: Revision) -> Self {
        let state = Mutex::new(State { revision, ..State::default() });
        let memory = EventMemory { bytes: AtomicUsize::new(0), bytes_max: EVENT_BYTES_MAX.into() };
        Self {
            state,
            backlog: Backlog::default(),
            is_watched: AtomicBool::new(false),
            waiting: Waiting::default(),
            memory: Arc::new(memory),
        }
    }

    /// Creates the queue for a new watch stream.
    pub fn queue(&self) -> Arc<Queue> {
        Arc::new(Queue::new(Arc::clone(&self.waiting)))
    }

    /// The number of events in all streams' queues.
    pub fn events_waiting(&self) -> u64 {
        self.waiting.load(Ordering::Relaxed)
    }

    /// The memory used by events that some stream has not sent yet.
    pub fn event_bytes(&self) -> usize {
        self.memory.bytes.load(Ordering::Relaxed)
    }

    /// Limits the memory for unsent events. Above the limit, each stream queues only one batch and
    /// reads the rest from history.
    pub fn set_event_bytes_max(&self, bytes: usize) {
        self.memory.bytes_max.store(bytes.min(EVENT_BYTES_MAX), Ordering::Relaxed);
    }

    /// Counts an event read from history against the event memory until it is dropped. Returns
    /// `None` if half of that memory is in use, which leaves the rest to streams that keep up.
    pub fn hold(&self, event: Bytes) -> Option<Bytes> {
        (!self.memory.is_fuller_than(2)).then(|| self.memory.hold(event))
    }

    /// Sends the changes of one revision to their watchers. `view` must be at that revision. With
    /// `has_more`, the revision's remaining changes are read from it.
    ///
    /// This calls the streams' wakers, which must do no more than schedule a task.
    pub fn publish(&self, view: &Arc<View>, changes: &[Change], has_more: bool) {
        self.publish_to(&mut self.current(), view, changes, has_more);
    }

    /// Leaves [`Self::publish`] to the next [`Self::publish_backlog`].
    pub(crate) fn publish_later(&self, view: &Arc<View>, changes: Vec<Change>, has_more: bool) {
        self.backlog.push(Unpublished { view: Arc::clone(view), changes, has_more });
    }

    /// Whether publishing is likely to be more work than waking another thread for it.
    pub(crate) fn is_watched(&self) -> bool {
        self.is_watched.load(Ordering::Relaxed)
    }

    /// Whether [`Self::publish_backlog`] has work.
    pub fn has_backlog(&self) -> bool {
        self.backlog.newest().is_some()
    }

    /// Publishes every revision that was applied before this call.
    pub fn publish_backlog(&self) {
        drop(self.current());
    }

    /// Publishes the backlog until only the revisions after `revision` remain in it.
    pub fn shorten_backlog(&self, revision: Revision) {
        while self.backlog.oldest().is_some_and(|oldest| oldest <= revision) {
            let mut state = self.state.lock();
            if let Some(Unpublished { view, changes, has_more }) = self.backlog.pop() {
                self.publish_to(&mut state, &view, &changes, has_more);
            }
        }
    }

    /// Locks the state once it includes every revision that was applied before this call.
    fn current(&self) -> MutexGuard<'_, State> {
        if let Some(newest) = self.backlog.newest() {
            self.shorten_backlog(newest);
        }
        self.state.lock()
    }

    fn publish_to(&self, state: &mut State, view: &Arc<View>, changes: &[Change], has_more: bool) {
        let Some(revision) = changes.first().map(|change| change.at.main) else { return };
        assert!(state.revision < revision, "revisions are published once, in order");
        state.revision = revision;
        while let Some(queue) = state.awaiting_revision.pop() {
            queue.wake();
        }
        self.is_watched.store(!state.subscriptions.is_empty(), Ordering::Relaxed);
        if state.subscriptions.is_empty() {
            return;
        }

        let mut lagging = Vec::new();
        let matched = state.collect(view, changes, has_more, &self.memory).unwrap_or_else(|_| {
            // An affected stream hits the same damage when it reads history, and reports it.
            let all = state.groups.values().flat_map(|group| &group.members);
            lagging.extend(all.filter(|(_, it)| it.wants(revision)).map(|(id, _)| *id));
            Matched::new()
        });
        for (group, variants) in matched {
            let variants = Vec::from_iter(variants.into_iter().map(|(of, it)| (of, Arc::new(it))));
            for (id, subscription) in &state.groups[&group].members {
                let found = variants.iter().find(|(of, _)| *of == subscription.variant());
                let Some((_, events)) = found.filter(|_| subscription.wants(revision)) else {
                    continue;
                };
                if events.is_empty() {
                    continue;
                }
                state.events_total += events.len() as u64;
                let batch = Batch {
                    watch: subscription.watch,
                    subscription: *id,
                    revision,
                    events: Arc::clone(events),
                };
                if !subscription.offer(batch, &self.memory) {
                    lagging.push(*id);
                }
            }
        }
        state.lagging_total += lagging.len() as u64;
        for id in lagging {
            if let Some(subscription) = state.remove(id) {
                let watch = subscription.watch;
                subscription.queue.push_lagging(Lagging {
                    watch,
                    subscription: id,
                    from: revision,
                });
            }
        }
    }

    /// Subscribes a watcher that has been sent all events below revision `from`, which may be a
    /// future revision.
    pub fn subscribe(
        &self,
        queue: &Arc<Queue>,
        watch: WatchId,
        watched: &Watched,
        from: Revision,
    ) -> Result<SubscriptionId, Behind> {
        let mut state = self.state.lock();
        if state.has_published(from) {
            return Err(Behind);
        }
        let id = SubscriptionId(state.fresh_id());
        let subscription = Subscription {
            queue: Arc::clone(queue),
            watch,
            from,
            filter: watched.filter,
            prev_kv: watched.prev_kv,
        };
        let group = state.join(watched.scope(), id, subscription);
        state.subscriptions.insert(id, group);
        Ok(id)
    }

    /// Continues at `revision` after a snapshot has replaced the state. Every subscribed watcher is
    /// marked as lagging, so that it reads the missed changes from the new history.
    pub(crate) fn restart(&self, revision: Revision) {
        if is_on(Mutant::InstallForgetsWatchers) {
            return;
        }
        let mut state = self.current();
        assert!(revision >= state.revision, "revisions must not decrease");
        let previous = std::mem::replace(&mut state.revision, revision);
        let all: Vec<SubscriptionId> = state.subscriptions.keys().copied().collect();
        state.lagging_total += all.len() as u64;
        for id in all {
            if let Some(subscription) = state.remove(id) {
                let from = previous.next().max(subscription.from);
                let lagging = Lagging { watch: subscription.watch, subscription: id, from };
                subscription.queue.push_lagging(lagging);
            }
        }
    }

    /// Ends a subscription. Returns false if it had already ended.
    pub fn unsubscribe(&self, id: SubscriptionId) -> bool {
        self.state.lock().remove(id).is_some()
    }

    /// Atomically drains `queue` and returns the newest published revision with the queue's
    /// content. No event of that revision or an earlier one can be queued afterwards.
    pub fn settle(&self, queue: &Queue) -> (Revision, Drained) {
        let state = self.current();
        let drained = queue.take();
        let state = gap(Mutant::SettleInTwoSteps, &self.state, state);
        (state.revision, drained)
    }

    /// Wakes a stream once, when a revision after `seen` is published. Callers must keep the number
    /// of waiting streams small, because the thread that publishes wakes them.
    pub fn wake_after(&self, seen: Revision, queue: &Arc<Queue>) {
        let mut state = self.state.lock();
        if state.revision > seen {
            queue.wake();
        } else if !state.awaiting_revision.iter().any(|other| Arc::ptr_eq(other, queue)) {
            state.awaiting_revision.push(Arc::clone(queue));
        }
    }

    /// Undoes [`Hub::wake_after`].
    pub fn cancel_wake(&self, queue: &Arc<Queue>) {
        self.state.lock().awaiting_revision.retain(|other| !Arc::ptr_eq(other, queue));
    }

    /// How many watchers are subscribed.
    pub fn subscriptions(&self) -> usize {
        self.state.lock().subscriptions.len()
    }

    /// The total number of events queued for watchers, and of times that a watcher fell behind.
    pub fn totals(&self) -> (u64, u64) {
        let state = self.current();
        (state.events_total, state.lagging_total)
    }
}

impl State {
    /// Builds the events of a revision for the groups that watch its keys.
    fn collect(
        &self,
        view: &Arc<View>,
        changes: &[Change],
        has_more: bool,
        memory: &Arc<EventMemory>,
    ) -> Result<Matched, ReadError> {
        let (mut matched, mut groups) = (Matched::new(), Vec::new());
        let mut add = |change: &Change, is_stored| -> Result<(), ReadError> {
            groups.extend(self.exact.get(&change.key).copied());
            self.ranges.stab(&change.key, &mut |group| groups.push(group));
            let mut built = [None, None];
            for group in groups.drain(..) {
                let variants = matched.entry(group).or_insert_with(|| self.variants(group));
                for ((filter, prev_kv), events) in variants {
                    if filter.lets_through(change.tombstone) {
                        let event: &Event = match &mut built[usize::from(*prev_kv)] {
                            Some(event) => event,
                            none => {
                                none.insert(event(view, change, (*prev_kv, is_stored), memory)?)
                            }
                        };
                        events.push(event.borrowed());
                    }
                }
            }
            Ok(())
        };
        changes.iter().try_for_each(|change| add(change, false))?;
        if let Some(last) = changes.last().filter(|_| has_more) {
            view.changes_after(last.at).try_for_each(|change| add(&change?, true))?;
        }
        Ok(matched)
    }

    /// An empty list for each variant among the members of a group.
    fn variants(&self, group: GroupId) -> Vec<(Variant, Events)> {
        let mut variants = Vec::with_capacity(1);
        for member in self.groups[&group].members.values().filter(|it| it.wants(self.revision)) {
            if variants.iter().all(|(variant, _)| *variant != member.variant()) {
                variants.push((member.variant(), Events::default()));
            }
        }
        variants
    }

    /// Whether the events of `revision` have already been published.
    fn has_published(&self, revision: Revision) -> bool {
        if is_on(Mutant::SubscribeMissesOne) && revision == self.revision {
            return false;
        }
        revision <= self.revision
    }

    fn fresh_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    /// Adds a subscription to the group for `scope`, creating the group if needed.
    fn join(&mut self, scope: Scope, id: SubscriptionId, member: Subscription) -> GroupId {
        if let Some(group) = self.by_scope.get(&scope)
            && let Some(there) = self.groups.get_mut(group)
        {
            there.members.insert(id, member);
            return *group;
        }
        let group = GroupId(self.fresh_id());
        match &scope {
            Scope::Key(key) => {
                self.exact.insert(key.clone(), group);
            }
            Scope::Range(interval) => self.ranges.insert(interval.clone(), group),
        }
        self.by_scope.insert(scope.clone(), group);
        self.groups.insert(group, Group { scope, members: BTreeMap::from([(id, member)]) });
        group
    }

    fn remove(&mut self, id: SubscriptionId) -> Option<Subscription> {
        let at = self.subscriptions.remove(&id)?;
        let group = self.groups.get_mut(&at)?;
        let member = group.members.remove(&id);
        if group.members.is_empty()
            && let Some(group) = self.groups.remove(&at)
        {
            match &group.scope {
                Scope::Key(key) => {
                    self.exact.remove(key);
                }
                Scope::Range(interval) => self.ranges.remove(interval),
            }
            self.by_scope.remove(&group.scope);
        }
        member
    }
}
