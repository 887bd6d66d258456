//! Matches each change once and delivers it to every stream that watches it.
//!
//! Watchers of the same keys form a group, so that ten thousand watchers of one key cost one
//! lookup. Within a group, watchers with the same filter and `prev_kv` setting share one batch.
//!
//! *Invariants.*
//! 1. Every subscription starts after the revisions whose publishing has begun.
//! 2. Every group has at least one member, and the group of a range is also listed in `ranges`.
//! 3. A revision leaves the backlog and is published under `publishing`, so any thread may publish.
//!    Streams never take that lock, and `state` is never held while a row is read.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::task::Waker;
use std::time::Duration;

use base::key::End;
use base::mutant;
use base::mutant::{Mutant, is_on};
use base::{Moment, Revision, WatchId};
use bytes::Bytes;

use super::event::{Filter, encode_event};
use super::events::{Event, Events};
use super::intervals::{Interval, Intervals};
use super::memory::EventMemory;
use super::pin::{Hold, Pin, Pins};
use super::queue::{Batch, Drained, Lagging, Queue, Waiting};
use super::stored::Stored;
use crate::mvcc::{Change, RevKey, View};
use crate::sync::{AtomicBool, AtomicI64, Mutex, Ordering};
use crate::{ReadError, Shared};

/// The bytes of events that one stream may queue while memory is scarce. An event that several
/// streams share counts fully for each of them.
const SCARCE_QUEUE_BYTES_MAX: usize = 4 << 20;

/// While memory is scarce, a revision that has matched groups this often gives each further change
/// to at most [`OVERLAPS_MAX`] groups. The other groups read the revision from history.
const MATCHES_MAX: usize = 1 << 18;
const OVERLAPS_MAX: usize = 8;

/// A growing list is charged again after this many events.
const EVENTS_PER_CHARGE: usize = 64;

/// The parameters of a subscription.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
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
        let end = match End::of(&self.range_end) {
            End::Single => return Scope::Key(self.key.clone()),
            End::Unbounded => None,
            End::Before(_) => Some(self.range_end.clone()),
        };
        Scope::Range(Interval { start: self.key.clone(), end })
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
pub(super) struct GroupId(u64);

pub(super) struct Group {
    pub(super) scope: Scope,
    pub(super) members: BTreeMap<SubscriptionId, Subscription>,
}

pub(super) struct Subscription {
    pub(super) queue: Arc<Queue>,
    pub(super) watch: WatchId,
    pub(super) from: Revision,
    variant: Variant,
}

impl Subscription {
    /// Whether the watcher wants the events of `revision`.
    fn wants(&self, revision: Revision) -> bool {
        mutant!(WatchBeforeStart, return true);
        revision >= self.from
    }
}

/// A watcher's filter and `prev_kv` setting. Watchers with the same variant share a batch.
type Variant = (Filter, bool);

#[derive(Default)]
pub(super) struct State {
    /// The newest revision whose publishing has begun.
    pub(super) revision: Revision,
    next_id: u64,
    pub(super) subscriptions: BTreeMap<SubscriptionId, GroupId>,
    pub(super) groups: BTreeMap<GroupId, Group>,
    pub(super) by_scope: BTreeMap<Scope, GroupId>,
    pub(super) ranges: Intervals<GroupId>,
    /// The streams that the next revision wakes even without an event, by their queue's address.
    pub(super) awaiting_revision: BTreeMap<usize, Arc<Queue>>,
    events_total: u64,
    lagging_total: u64,
}

/// The watch hub. The store publishes changes to it, and watch streams subscribe to it.
pub struct Hub {
    pub(super) state: Mutex<State>,
    publishing: Mutex<()>,
    /// The newest revision whose events are all queued. It changes only under `state`.
    published: AtomicI64,
    /// The revisions that are applied but not published, from at most two batches of entries.
    pub(super) backlog: Mutex<VecDeque<Unpublished>>,
    pub(super) pins: Mutex<Pins>,
    /// Whether the last published revision found subscriptions. A stale value costs only time.
    is_watched: AtomicBool,
    waiting: Waiting,
    memory: Arc<EventMemory>,
}

/// The arguments of a postponed [`Hub::publish`].
type Unpublished = (Arc<View>, Vec<Change>, bool);

/// The key's row from before the change's revision.
fn previous(view: &View, change: &Change) -> Result<Option<RevKey>, ReadError> {
    match change.previous {
        Some(_) if is_on(Mutant::WatchPreviousIsNew) => Ok(Some(change.at)),
        Some(previous) if previous.main < change.at.main => Ok(Some(previous)),
        None if change.creates() => Ok(None),
        // The change comes from history, or its transaction put the key earlier.
        _ => view.put_before(&change.key, change.at.main),
    }
}

/// The events of one revision for each matching group, and each variant among its members.
type Matched = BTreeMap<GroupId, Vec<(Variant, Events)>>;

impl Hub {
    /// Creates a hub for the changes after `revision`. Earlier changes must be read from history.
    pub fn new(revision: Revision) -> Self {
        Self::of(Weak::new(), revision)
    }

    pub(crate) fn of(store: Weak<Shared>, revision: Revision) -> Self {
        Self {
            state: Mutex::new(State { revision, ..State::default() }),
            publishing: Mutex::default(),
            published: revision.0.into(),
            backlog: Mutex::default(),
            pins: Mutex::new(Pins::new(store)),
            is_watched: AtomicBool::new(false),
            waiting: Waiting::default(),
            memory: EventMemory::new(),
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

    /// The memory budget of all watchers.
    pub fn memory(&self) -> &Arc<EventMemory> {
        &self.memory
    }

    pub(crate) fn pin(&self) -> Arc<Pin> {
        Arc::clone(&self.pins.lock().current)
    }

    /// A hold on the history that is not compacted yet.
    pub fn hold(&self) -> Arc<Hold> {
        Arc::clone(&self.pins.lock().hold)
    }

    /// Keeps `view` for the unsent events, because the next view may lack their rows.
    pub(crate) fn keep_view(&self, view: Arc<View>) {
        self.pins.lock().keep(self.memory.charge(view.memtable_bytes(), view));
    }

    /// Releases each kept view for which `is_due` holds, given how long nobody has read from it.
    /// Loading an event that needed the view then fails with [`ReadError::Compacted`].
    pub fn release_views(&self, now: Moment, is_due: impl Fn(&View, Duration) -> bool) {
        self.pins.lock().release(now, is_due);
    }

    /// Builds the event of a change: a reference if there is a `pin`, and otherwise encoded.
    pub fn event(
        &self,
        view: &View,
        change: &Change,
        prev_kv: bool,
        pin: Option<&Arc<Pin>>,
    ) -> Result<Event, ReadError> {
        if let Some(pin) = pin {
            return Stored::new(view, pin, change, prev_kv).map(Event::Stored);
        }
        let before = if prev_kv { previous(view, change)? } else { None };
        let row = before.map(|before| view.existing_row(before)).transpose()?;
        Ok(Event::Here(self.memory.hold(encode_event(change, row.as_ref()))))
    }

    /// Leaves [`Self::publish`] to the next [`Self::publish_backlog`].
    pub(crate) fn publish_later(&self, view: &Arc<View>, changes: Vec<Change>, has_more: bool) {
        self.backlog.lock().push_back((Arc::clone(view), changes, has_more));
    }

    /// Whether publishing is likely to be more work than waking another thread for it.
    pub(crate) fn is_watched(&self) -> bool {
        self.is_watched.load(Ordering::Relaxed)
    }

    /// Whether a watcher of `key` asks for previous values.
    pub(crate) fn wants_previous(&self, key: &Bytes) -> bool {
        let (state, mut groups) = (self.state.lock(), Vec::new());
        state.groups_of(key, &mut groups);
        groups.iter().flat_map(|it| state.groups[it].members.values()).any(|it| it.variant.1)
    }

    /// Whether [`Self::publish_backlog`] has work.
    pub fn has_backlog(&self) -> bool {
        !self.backlog.lock().is_empty()
    }

    /// Publishes every revision that was applied before this call. That may take long.
    pub fn publish_backlog(&self) {
        let newest = self.backlog.lock().back().map(|(view, ..)| view.revision());
        self.shorten_backlog(newest.unwrap_or_default());
        // Another thread may still be publishing the last revision.
        drop(self.publishing.lock());
    }

    /// Publishes the backlog until only the revisions after `revision` remain in it.
    pub fn shorten_backlog(&self, revision: Revision) {
        let is_due = |(view, ..): &Unpublished| view.revision() <= revision;
        while self.published() < revision && self.backlog.lock().front().is_some_and(is_due) {
            let _publishing = self.publishing.lock();
            let Some((view, changes, has_more)) = self.backlog.lock().pop_front() else { return };
            self.publish(&view, &changes, has_more);
        }
    }

    /// The newest revision whose events have all been queued.
    pub fn published(&self) -> Revision {
        Revision(self.published.load(Ordering::Acquire))
    }

    /// Sends the changes of one revision to their watchers. `view` must be at that revision. With
    /// `has_more`, the revision's remaining changes are read from it. Calls must not overlap.
    ///
    /// This calls the streams' wakers, which must do no more than schedule a task.
    pub fn publish(&self, view: &View, changes: &[Change], has_more: bool) {
        let Some(revision) = changes.first().map(|change| change.at.main) else { return };
        let mut state = self.state.lock();
        assert!(state.revision < revision, "revisions are published once, in order");
        state.revision = revision;
        self.is_watched.store(!state.subscriptions.is_empty(), Ordering::Relaxed);
        if !state.subscriptions.is_empty() {
            drop(state);
            match self.collect(view, changes, has_more) {
                Ok(matched) => matched.into_iter().for_each(|(to, lists)| self.deliver(to, lists)),
                // An affected stream hits the same damage when it reads history, and reports it.
                Err(_) => self.evict_all(&mut self.state.lock(), revision),
            }
            state = self.state.lock();
        }
        self.finish_revision(&mut state);
    }

    fn finish_revision(&self, state: &mut State) {
        self.published.store(state.revision.0, Ordering::Release);
        if !state.awaiting_revision.is_empty() {
            std::mem::take(&mut state.awaiting_revision).values().for_each(|queue| queue.wake());
        }
    }

    /// Builds the events of a revision for the groups that watch its keys.
    fn collect(
        &self,
        view: &View,
        changes: &[Change],
        has_more: bool,
    ) -> Result<Matched, ReadError> {
        let (mut matched, mut groups, mut matches, pin) =
            (Matched::new(), Vec::new(), 0, self.pin());
        let mut add = |change: &Change, is_stored: bool| -> Result<(), ReadError> {
            let mut state = self.state.lock();
            state.groups_of(&change.key, &mut groups);
            matches += groups.len();
            if matches > MATCHES_MAX && groups.len() > OVERLAPS_MAX && self.memory.is_scarce() {
                let surplus = groups.drain(OVERLAPS_MAX..).map(|it| &state.groups[&it].members);
                let ids = surplus.flat_map(BTreeMap::keys).copied().collect();
                self.evict(&mut state, ids, change.at.main);
            }
            for group in &groups {
                matched.entry(*group).or_insert_with(|| state.variants(*group));
            }
            drop(state);
            let pin = (is_stored || self.memory.is_full()).then_some(&pin);
            let mut built = [None, None];
            for group in groups.drain(..) {
                for ((filter, prev_kv), events) in matched.entry(group).or_default() {
                    if filter.lets_through(change.tombstone) {
                        let event: &Event = match &mut built[usize::from(*prev_kv)] {
                            Some(event) => event,
                            none => none.insert(self.event(view, change, *prev_kv, pin)?),
                        };
                        events.push(event.borrowed());
                        if events.len().is_multiple_of(EVENTS_PER_CHARGE) {
                            events.charge(&self.memory);
                        }
                    }
                }
            }
            Ok(())
        };
        changes.iter().try_for_each(|change| add(change, false))?;
        if let Some(last) = changes.last().filter(|_| has_more) {
            view.changes_from(last.at.next()).try_for_each(|change| add(&change?, true))?;
        }
        Ok(matched)
    }

    /// Queues the events of each variant for the members of a group.
    fn deliver(&self, group: GroupId, lists: Vec<(Variant, Events)>) {
        let lists = lists.into_iter().filter(|(_, events)| !events.is_empty());
        let lists = Vec::from_iter(lists.map(|(of, events)| (of, events.share(&self.memory))));
        // As in etcd, the bytes in a queue are usually not limited.
        let bytes_max = if self.memory.is_scarce() { SCARCE_QUEUE_BYTES_MAX } else { usize::MAX };
        let bytes_max = if self.memory.is_full() { 0 } else { bytes_max };
        let state = &mut *self.state.lock();
        let Some(group) = state.groups.get(&group) else { return };
        let (revision, mut lagging) = (state.revision, Vec::new());
        for (&subscription, member) in &group.members {
            let found = lists.iter().find(|(of, _)| *of == member.variant);
            let Some((_, events)) = found.filter(|_| member.wants(revision)) else { continue };
            state.events_total += events.len() as u64;
            let (watch, events) = (member.watch, Arc::clone(events));
            let batch = Batch { watch, subscription, revision, events };
            let is_queued = member.queue.push(batch, bytes_max, &self.memory);
            if !is_queued && !is_on(Mutant::WatchDropsWhenFull) {
                lagging.push(subscription);
            }
        }
        self.evict(state, lagging, revision);
    }

    /// Ends subscriptions, and tells their streams to read history from revision `missed`.
    fn evict(&self, state: &mut State, ids: Vec<SubscriptionId>, missed: Revision) {
        state.lagging_total += ids.len() as u64;
        for subscription in ids {
            if let Some(Subscription { queue, watch, from, .. }) = state.remove(subscription) {
                let from = from.max(missed);
                queue.push_lagging(Lagging { watch, subscription, from }, self.hold());
            }
        }
    }

    fn evict_all(&self, state: &mut State, missed: Revision) {
        let ids = state.subscriptions.keys().copied().collect();
        self.evict(state, ids, missed);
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
        if from <= state.revision && !(is_on(Mutant::SubscribeMissesOne) && from == state.revision)
        {
            return Err(Behind);
        }
        let id = SubscriptionId(state.fresh_id());
        let variant = (watched.filter, watched.prev_kv);
        let subscription = Subscription { queue: Arc::clone(queue), watch, from, variant };
        let group = state.join(watched.scope(), id, subscription);
        state.subscriptions.insert(id, group);
        Ok(id)
    }

    /// Continues at `revision` after a snapshot has replaced the state. Every subscribed watcher is
    /// marked as lagging, so that it reads the missed changes from the new history.
    pub(crate) fn restart(&self, revision: Revision) {
        mutant!(InstallForgetsWatchers, return);
        let mut state = self.state.lock();
        assert!(revision >= state.revision, "revisions must not decrease");
        let previous = std::mem::replace(&mut state.revision, revision);
        self.evict_all(&mut state, previous.next());
        // History is not read from the replaced state, which may be damaged or lack its index.
        self.pins.lock().unlink();
        self.finish_revision(&mut state);
    }

    /// Ends a subscription. Returns false if it had already ended.
    pub fn unsubscribe(&self, id: SubscriptionId) -> bool {
        self.state.lock().remove(id).is_some()
    }

    /// Drains `queue`, and returns its content with a revision up to which no event can follow.
    pub fn settle(&self, queue: &Queue, waker: &Waker) -> (Revision, Drained) {
        let (settled, drained) = (self.published(), queue.drain(waker));
        mutant!(SettleInTwoSteps, let settled = self.published());
        (settled, drained)
    }

    /// Wakes a stream once: now if a revision after `seen` is published, or else with the next one.
    pub fn wake_after(&self, seen: Revision, queue: &Arc<Queue>) {
        let mut state = self.state.lock();
        if self.published() > seen {
            queue.wake();
        } else {
            state.awaiting_revision.insert(Arc::as_ptr(queue).addr(), Arc::clone(queue));
        }
    }

    /// Undoes [`Hub::wake_after`].
    pub fn cancel_wake(&self, queue: &Arc<Queue>) {
        self.state.lock().awaiting_revision.remove(&Arc::as_ptr(queue).addr());
    }

    /// How many watchers are subscribed.
    pub fn subscriptions(&self) -> usize {
        self.state.lock().subscriptions.len()
    }

    /// The total number of events queued for watchers, and of times that a watcher fell behind.
    pub fn totals(&self) -> (u64, u64) {
        let state = self.state.lock();
        (state.events_total, state.lagging_total)
    }
}

impl State {
    fn groups_of(&self, key: &Bytes, groups: &mut Vec<GroupId>) {
        groups.extend(self.by_scope.get(&Scope::Key(key.clone())).copied());
        self.ranges.stab(key, &mut |group| groups.push(group));
    }

    /// An empty list for each variant among the members of a group.
    fn variants(&self, group: GroupId) -> Vec<(Variant, Events)> {
        let mut variants = Vec::with_capacity(1);
        for member in self.groups[&group].members.values().filter(|it| it.wants(self.revision)) {
            if variants.iter().all(|(variant, _)| *variant != member.variant) {
                variants.push((member.variant, Events::default()));
            }
        }
        variants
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
        if let Scope::Range(interval) = &scope {
            self.ranges.insert(interval.clone(), group);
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
            if let Scope::Range(interval) = &group.scope {
                self.ranges.remove(interval);
            }
            self.by_scope.remove(&group.scope);
        }
        member
    }
}
