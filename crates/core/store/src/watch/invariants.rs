//! Checks the invariants that the modules of the watch hub state. Only tests call it
//! (decision 113).
//!
//! *Absent.* Queues without a subscription, which the hub cannot reach. Whether a watcher gets each
//! event once, which the simulator's checker of watches decides.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::invariant::Checked;
use base::{Revision, invariant};

use super::hub::{GroupId, Hub, Scope, State};
use super::intervals::{Interval, Intervals, LEFT, RIGHT};
use super::pin::VIEWS_MAX;
use super::queue::{Queue, REVISIONS_MAX};

impl Hub {
    /// Checks the hub of a store whose newest revision is `newest`. No thread may be using it.
    pub fn check_invariants(&self, newest: Revision) -> Checked {
        let state = self.state.lock();
        invariant!(self.published() == state.revision, self.published(), state.revision);
        // Every applied revision is either published or in the backlog.
        let mut revision = state.revision;
        for (view, changes, _) in self.backlog.lock().iter() {
            revision = revision.next();
            invariant!(view.revision() == revision && !changes.is_empty(), view, revision);
            invariant!(changes.iter().all(|change| change.at.main == revision), revision);
        }
        invariant!(revision == newest, revision, newest);
        state.check_groups()?;
        let members = state.groups.values().flat_map(|group| group.members.values());
        let queues = members.map(|member| &member.queue).chain(state.awaiting_revision.values());
        let queues = BTreeMap::from_iter(queues.map(|queue| (Arc::as_ptr(queue), queue)));
        let mut events = 0;
        for queue in queues.into_values() {
            queue.check(&state)?;
            events += queue.state.lock().events;
        }
        invariant!(events <= self.events_waiting(), events, self.events_waiting());
        let pins = self.pins.lock();
        invariant!(pins.earlier.len() <= VIEWS_MAX && pins.current.retained.lock().is_none());
        Ok(())
    }
}

impl State {
    /// Checks that every subscription, and nothing else, can be found by its ID and by its keys.
    fn check_groups(&self) -> Checked {
        let (mut members, mut ranges) = (0, 0);
        for (id, group) in &self.groups {
            invariant!(!group.members.is_empty(), group.scope);
            invariant!(self.by_scope.get(&group.scope) == Some(id), group.scope);
            for member in group.members.keys() {
                invariant!(self.subscriptions.get(member) == Some(id), member, group.scope);
            }
            members += group.members.len();
            ranges += usize::from(matches!(group.scope, Scope::Range(_)));
        }
        invariant!(self.by_scope.len() == self.groups.len(), self.by_scope);
        invariant!(self.subscriptions.len() == members, self.subscriptions, members);
        let mut listed = Vec::new();
        self.ranges.check(&mut listed)?;
        invariant!(listed.len() == ranges, listed, ranges);
        invariant!(listed.is_sorted_by(|one, next| one.0 < next.0), listed);
        for (interval, id) in listed {
            let scope = self.groups.get(&id).map(|group| &group.scope);
            invariant!(
                matches!(scope, Some(Scope::Range(own)) if own == interval),
                interval,
                scope
            );
        }
        Ok(())
    }
}

impl Intervals<GroupId> {
    /// Checks the balance and the summary of each node, and lists the nodes from left to right.
    fn check<'a>(&'a self, listed: &mut Vec<(&'a Interval, GroupId)>) -> Checked {
        let Some(node) = &self.0 else { return Ok(()) };
        let first = listed.len();
        node.children[LEFT].check(listed)?;
        listed.push((&node.interval, node.value));
        node.children[RIGHT].check(listed)?;
        let [left, right] = node.children.each_ref().map(Self::height);
        invariant!(node.height == 1 + left.max(right) && left.abs_diff(right) <= 1, node);
        let ends = listed[first..].iter().map(|(interval, _)| interval.end.as_ref());
        let greatest = ends.max_by_key(|end| (end.is_none(), *end)).flatten();
        invariant!(node.greatest_end.as_ref() == greatest, node);
        Ok(())
    }
}

impl Queue {
    fn check(&self, hub: &State) -> Checked {
        let queue = self.state.lock();
        let (mut newest, mut revisions, mut bytes, mut events) = (Revision::NEVER, 0, 0, 0);
        for batch in &queue.drained.batches {
            let (id, revision) = (batch.subscription, batch.revision);
            invariant!(newest <= revision && revision <= hub.revision, newest, revision);
            invariant!(!batch.events.is_empty(), id, revision);
            let group = hub.subscriptions.get(&id).and_then(|group| hub.groups.get(group));
            if let Some(member) = group.and_then(|group| group.members.get(&id)) {
                invariant!(member.watch == batch.watch && member.from <= revision, id, revision);
            }
            revisions += usize::from(newest < revision);
            newest = revision;
            bytes += batch.events.encoded_len();
            events += batch.events.len() as u64;
        }
        let counters = (queue.revisions, queue.bytes, queue.events);
        invariant!(counters == (revisions, bytes, events), counters, revisions, bytes, events);
        invariant!(revisions <= REVISIONS_MAX, revisions);
        let lagging = &queue.drained.lagging;
        for (at, one) in lagging.iter().enumerate() {
            let id = one.subscription;
            invariant!(!hub.subscriptions.contains_key(&id), one);
            invariant!(lagging[..at].iter().all(|other| other.subscription != id), one);
            // Otherwise the watcher would get these events again from history.
            let mut own = queue.drained.batches.iter().filter(|batch| batch.subscription == id);
            invariant!(own.all(|batch| batch.revision < one.from), one);
        }
        Ok(())
    }
}
