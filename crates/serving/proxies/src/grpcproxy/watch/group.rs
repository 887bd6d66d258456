//! Watchers of the same keys that share one watch at a member.
//!
//! ```text
//!                     ┌─ sent ───────► stays
//!  Follower ─► deliver┼─ queue full ─► unsynced: catches up, and rejoins
//!                     └─ ended ──────► removed; the last one ends the watch
//! ```
//!
//! *Invariants.* 1. Every watcher in a group has received all events between its start revision and
//! the group's position. 2. Delivery never waits for a client.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use grpc::Status;
use parking_lot::Mutex;
use proto::etcdserverpb::{ResponseHeader, WatchResponse};
use tokio::sync::{Notify, watch};

use super::follower::{Follower, PendingProgress, Update, Watched};
use super::position::{Position, revision_of};
use super::watcher::{Shared, Watcher};
use super::{cancellation, unsynced};
use crate::grpcproxy::Proxy;
use crate::grpcproxy::sender::Refused;

/// A watcher in a group, and the first revision that it wants to receive.
#[derive(Clone)]
struct Member {
    watcher: Arc<Watcher>,
    from: i64,
}

struct State {
    position: Position,
    members: BTreeMap<u64, Member>,
}

/// The watchers that share one watch at a member, because their [`Watched`] is equal.
pub(super) struct Group {
    state: Mutex<State>,
    /// Notified when the last watcher is removed, so that the group's task can exit.
    left: Notify,
    pending_progress: Arc<PendingProgress>,
    /// Notified when the member answers a progress request.
    answers: watch::Sender<()>,
}

/// Holds the group for one [`Watched`], if such a group currently exists.
pub(super) struct Slot {
    pub watched: Arc<Watched>,
    /// Whether a member has confirmed such a watch, which shows that its parameters are valid.
    pub is_valid: AtomicBool,
    /// The watchers that are about to share a watch from a past revision, by that revision.
    pub resuming: Mutex<BTreeMap<i64, Vec<Arc<Watcher>>>>,
    pub group: Mutex<Option<Arc<Group>>>,
    /// Held while the group is created, so that other watchers wait and then join it.
    pub founding: tokio::sync::Mutex<()>,
}

impl Slot {
    pub(super) fn new(watched: &Arc<Watched>) -> Self {
        let (is_valid, resuming, group, founding) = Default::default();
        Self { watched: Arc::clone(watched), is_valid, resuming, group, founding }
    }

    pub(super) fn current(&self) -> Option<Arc<Group>> {
        self.group.lock().clone()
    }

    /// Moves watchers that have caught up into the group, creating the group if necessary. If the
    /// group is still ahead, returns their follower so that it can continue.
    pub(super) fn join_synced(
        self: &Arc<Self>,
        watchers: &[Arc<Watcher>],
        mut follower: Box<Follower>,
    ) -> Result<(), Box<Follower>> {
        let (proxy, position) = (Arc::clone(&follower.proxy), follower.position);
        let member = |watcher| Member { watcher: Arc::clone(watcher), from: position.next };
        let mut slot = self.group.lock();
        let mut members = watchers.iter().filter(|it| !it.is_over()).map(member).peekable();
        if members.peek().is_none() {
            return Ok(());
        }
        if let Some(group) = &*slot {
            let mut state = group.state.lock();
            if !position.reaches(state.position) {
                return Err(follower);
            }
            members.for_each(|member| state.add(&proxy, member));
            return Ok(());
        }
        let group = Arc::new(Group {
            state: Mutex::new(State { position, members: BTreeMap::new() }),
            left: Notify::new(),
            pending_progress: Arc::clone(&follower.pending_progress),
            answers: watch::Sender::new(()),
        });
        members.for_each(|member| group.state.lock().add(&proxy, member));
        *slot = Some(Arc::clone(&group));
        follower.serve_group();
        net::spawn(Run { proxy, slot: Arc::clone(self), group }.follow(follower));
        Ok(())
    }

    /// Removes the group from the slot if it has no watchers, and returns whether it did.
    fn close_if_empty(&self, group: &Group) -> bool {
        let mut slot = self.group.lock();
        let is_empty = group.state.lock().members.is_empty();
        if is_empty {
            *slot = None;
        }
        is_empty
    }
}

impl State {
    fn add(&mut self, proxy: &Proxy, member: Member) {
        if !self.members.is_empty() {
            proxy.counts.watchers_merged.increment();
        }
        self.members.insert(member.watcher.number, member);
    }

    fn removed(&self, proxy: &Proxy, count: usize) {
        // The metric does not count the first watcher of a group.
        let uncounted = usize::from(self.members.is_empty());
        (uncounted..count).for_each(|_| proxy.counts.watchers_merged.decrement());
    }
}

impl Group {
    /// Adds a watcher that starts at revision `start` (0 means "now"). `revision` is a member's
    /// recent revision. Returns false if the group is closing or has already passed `start`.
    pub(super) fn join(
        &self,
        proxy: &Proxy,
        watcher: &Arc<Watcher>,
        (start, revision): (i64, i64),
        send_created: impl FnOnce(i64),
    ) -> bool {
        let mut state = self.state.lock();
        let now = Position::at(revision + 1).not_before(state.position.next);
        let from = if start == 0 { now.next } else { start };
        if state.members.is_empty() || !Position::at(from).reaches(state.position) {
            return false;
        }
        send_created(if start == 0 { from - 1 } else { revision });
        state.add(proxy, Member { watcher: Arc::clone(watcher), from });
        true
    }

    /// Removes a watcher, if it is in the group.
    pub(super) fn remove(&self, proxy: &Proxy, watcher: &Watcher) {
        let mut state = self.state.lock();
        if state.members.remove(&watcher.number).is_some() {
            state.removed(proxy, 1);
            if state.members.is_empty() {
                self.left.notify_one();
            }
        }
    }

    /// Returns the revision up to which a watcher has received all events. Returns `None` if it is
    /// not in the group, or if the group has not reached its start revision.
    pub(super) fn delivered(&self, watcher: &Watcher) -> Option<i64> {
        let state = self.state.lock();
        let member = state.members.get(&watcher.number)?;
        (member.from <= state.position.next).then_some(state.position.next - 1)
    }

    /// Notifies one watcher of the revision up to which it has received everything, if it can.
    pub(super) fn notify_progress(&self, watcher: &Watcher, header: ResponseHeader) -> bool {
        let state = self.state.lock();
        let header = Some(ResponseHeader { revision: state.position.next - 1, ..header });
        state.members.get(&watcher.number).is_some_and(|it| it.from <= state.position.next)
            && watcher.offer(&Shared::of(WatchResponse { header, ..Default::default() })).is_ok()
    }

    /// Requests progress from the member. The receiver changes with the answer, and closes if the
    /// group is dropped.
    pub(super) fn ask_progress(&self) -> watch::Receiver<()> {
        let answers = self.answers.subscribe();
        self.pending_progress.request();
        answers
    }

    /// Sends a response to all watchers. Removes and returns the watchers whose queues are full.
    fn deliver(&self, proxy: &Proxy, fragments: &[WatchResponse], after: Position) -> Vec<Member> {
        let first = fragments.first().and_then(|it| it.events.first()).map_or(0, revision_of);
        let mut state = self.state.lock();
        let count = state.members.len();
        let mut late = Vec::new();
        let shared = Shared::of_fragments(fragments.iter().cloned());
        state.members.retain(|_, member| {
            let delivered = if member.from <= first {
                member.watcher.offer(&shared)
            } else {
                match member.part(fragments) {
                    Some(part) => member.watcher.offer(&part),
                    None => Ok(()),
                }
            };
            if delivered == Err(Refused::Full) {
                late.push(member.clone());
            }
            delivered.is_ok()
        });
        state.removed(proxy, count - state.members.len());
        state.position = after;
        proxy.counts.events_merged.add(count.saturating_sub(1) as u64);
        late
    }

    /// Sends progress notifications to the watchers that want them.
    fn deliver_progress(&self, response: &WatchResponse, is_asked: bool, after: Position) {
        let revision = response.header.unwrap_or_default().revision;
        let mut state = self.state.lock();
        state.position = after;
        if !is_asked {
            let shared = Shared::of(response.clone());
            for Member { watcher, from } in state.members.values() {
                if watcher.wants_progress && *from <= revision + 1 {
                    // Skip a client whose queue is full: it has unread events and needs no
                    // notification.
                    let _full = watcher.offer(&shared);
                }
            }
        }
        drop(state);
        if is_asked {
            self.answers.send_replace(());
        }
    }
}

impl Member {
    /// Returns the events of a response that are at or after this watcher's start revision.
    fn part(&self, fragments: &[WatchResponse]) -> Option<Shared> {
        let mut part = fragments.to_vec();
        Position::at(self.from).pass(&mut part);
        (!part.is_empty()).then(|| Shared::of_fragments(part))
    }
}

/// The background task that delivers a member's responses to a group.
struct Run {
    proxy: Arc<Proxy>,
    slot: Arc<Slot>,
    group: Arc<Group>,
}

impl Run {
    async fn follow(self, mut follower: Box<Follower>) {
        loop {
            let before = follower.position;
            let update = tokio::select! {
                update = follower.next() => update,
                () = self.group.left.notified() => {
                    if self.slot.close_if_empty(&self.group) {
                        return;
                    }
                    continue;
                }
            };
            match update {
                Ok(Update::Events(fragments)) => {
                    let late = self.group.deliver(&self.proxy, &fragments, follower.position);
                    for Member { watcher, from } in late {
                        let position = before.not_before(from);
                        unsynced::leave_behind(&self.proxy, &self.slot, watcher, position);
                    }
                    if self.slot.close_if_empty(&self.group) {
                        return;
                    }
                }
                Ok(Update::Progress(response, is_asked)) => {
                    self.group.deliver_progress(&response, is_asked, follower.position);
                }
                Ok(Update::Ended(response)) => return self.end(Ok(response), follower.position),
                Err(status) => return self.end(Err(status), follower.position),
            }
        }
    }

    /// Dissolves the group: forwards the member's cancellation, or ends the streams with an error.
    fn end(self, ended: Result<WatchResponse, Status>, position: Position) {
        let mut slot = self.slot.group.lock();
        *slot = None;
        let members = std::mem::take(&mut self.group.state.lock().members);
        self.group.state.lock().removed(&self.proxy, members.len());
        drop(slot);
        for Member { watcher, from } in members.into_values() {
            match &ended {
                Ok(response) => {
                    let position = position.not_before(from);
                    net::spawn(cancellation::forward(watcher, response.clone(), position));
                }
                Err(status) => watcher.end_stream(status.clone()),
            }
        }
    }
}
