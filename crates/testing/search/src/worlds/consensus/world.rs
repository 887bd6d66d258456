//! Lists the steps that the bounds allow in a cluster.

use std::hash::{Hash, Hasher};
use std::rc::Rc;

use proto::raftpb::MessageType;
use raft::{ProgressState, Role};

use super::bounds::{Bounds, Budget};
use super::cache::{Known, Packet};
use super::cluster::Cluster;
use super::item::small;
use super::member::{Event, Input, Stall};
use super::recovery::Recovery;
use super::step::{Delivery, Step};
use crate::{Reached, Violation, World};

/// What all states of a search share.
#[derive(Debug)]
struct Shared {
    /// Describes the first state.
    start: &'static str,
    bounds: Bounds,
    recovery: Recovery,
}

#[derive(Debug, Clone)]
pub(super) struct Consensus {
    shared: Rc<Shared>,
    cluster: Cluster,
    left: Budget,
    /// The number of changes that were proposed.
    changes: u8,
}

impl Hash for Consensus {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let Self { shared: _, cluster, left, changes } = self;
        (cluster, left, changes).hash(hasher);
    }
}

impl Consensus {
    pub(super) fn new(start: &'static str, cluster: Cluster, bounds: Bounds) -> Self {
        let shared = Rc::new(Shared { start, bounds, recovery: Recovery::default() });
        let mut world = Self { shared, cluster, left: bounds.budget, changes: 0 };
        world.sort_network();
        world
    }

    /// Loses what the partitions stop. The order of messages on different links means nothing.
    fn sort_network(&mut self) {
        let bounds = &self.shared.bounds;
        self.cluster.network.retain(|packet| bounds.connects(packet.from, packet.to));
        self.cluster.network.sort_by_key(Packet::link);
    }

    /// Adds the step for an input, and one for each stall that could follow it.
    fn offer(
        &self,
        steps: &mut Vec<Step>,
        member: &Rc<Known>,
        input: Input<Packet>,
        (delivery, older): (Option<(usize, Delivery)>, usize),
    ) {
        let cache = &self.cluster.cache;
        let reaction = cache.react(member, input, None);
        // An input without an effect would only use up the budget.
        if !reaction.has_effect() && delivery.is_none_or(|(_, how)| how == Delivery::Copy) {
            return;
        }
        let step = |reaction| Step { cache: Rc::clone(cache), reaction, delivery, older };
        steps.push(step(Rc::clone(&reaction)));
        if self.left.stalls > 0 && self.shared.bounds.fragile.contains(&member.id) {
            let stalled = |stall: &Stall| step(cache.react(member, input, Some(*stall)));
            steps.extend(reaction.output.stalls.iter().map(stalled));
        }
    }

    fn offer_messages(&self, steps: &mut Vec<Step>) {
        let (network, mut older) = (&self.cluster.network, 0);
        for (at, &packet) in network.iter().enumerate() {
            older = if at > 0 && network[at - 1].link() == packet.link() { older + 1 } else { 0 };
            let ways: &[Delivery] = match (older, self.left.faults) {
                (0, 0) => &[Delivery::InOrder],
                (0, _) if self.is_proposal(packet) => &[Delivery::InOrder],
                (0, _) => &[Delivery::InOrder, Delivery::Copy],
                (_, 0) => &[],
                _ => &[Delivery::AfterLoss, Delivery::Early],
            };
            for &way in ways {
                let member = self.cluster.member(packet.to);
                self.offer(steps, member, Input::Receive(packet), (Some((at, way)), older));
            }
        }
    }

    /// Raft cannot recognize the copy of a proposal, so the transport never repeats one.
    fn is_proposal(&self, packet: Packet) -> bool {
        self.cluster.cache.kind(packet) == MessageType::MsgProp
    }

    fn offer_events(&self, steps: &mut Vec<Step>, member: &Rc<Known>) {
        let (bounds, left, id) = (&self.shared.bounds, self.left, member.id);
        let mut offer = |is_possible: bool, event| {
            if is_possible {
                self.offer(steps, member, Input::Local(event), (None, 0));
            }
        };
        offer(member.member.is_stalled(Stall::Ready), Event::TakeReady);
        offer(member.member.is_stalled(Stall::Disk), Event::FinishWrite);
        offer(member.member.is_stalled(Stall::Apply), Event::FinishApply);
        if bounds.impatient.contains(&id) {
            offer(left.timeouts > 0, Event::Timeout);
            offer(left.suspicions > 0 && member.status.leader.0 != 0, Event::Suspect);
        }
        if bounds.serving.contains(&id) {
            offer(left.puts > 0, Event::Put(left.puts));
            offer(left.reads > 0, Event::Read(left.reads));
            if let Some(change) = bounds.changes.get(usize::from(self.changes)) {
                offer(true, Event::Change(*change));
            }
        }
        if bounds.fragile.contains(&id) {
            offer(left.compactions > 0, Event::Compact);
            for count in 0..=member.member.endangered().count() {
                offer(left.crashes > 0, Event::Crash(count as u8));
            }
        }
        if member.status.role != Role::Leader {
            return;
        }
        offer(left.heartbeats > 0, Event::Heartbeat);
        for (other, progress) in member.member.raft.tracker().members() {
            let other = small(other.0);
            let is_target = other == id || bounds.impatient.contains(&other);
            offer(left.transfers > 0 && is_target, Event::Transfer(other));
            let is_linked = other != id && bounds.connects(id, other);
            offer(left.faults > 0 && is_linked, Event::Unreachable(other));
            if matches!(progress.state, ProgressState::Snapshot(_)) {
                offer(true, Event::SnapshotSent(other, true));
                offer(left.faults > 0, Event::SnapshotSent(other, false));
            }
        }
    }

    fn spend(&mut self, event: Event) {
        let left = &mut self.left;
        match event {
            Event::Timeout => left.timeouts -= 1,
            Event::Suspect => left.suspicions -= 1,
            Event::Heartbeat => left.heartbeats -= 1,
            Event::Put(_) => left.puts -= 1,
            Event::Change(_) => self.changes += 1,
            Event::Read(_) => left.reads -= 1,
            Event::Transfer(_) => left.transfers -= 1,
            Event::Unreachable(_) | Event::SnapshotSent(_, false) => left.faults -= 1,
            Event::Compact => left.compactions -= 1,
            Event::Crash(_) => left.crashes -= 1,
            Event::SnapshotSent(_, true)
            | Event::TakeReady
            | Event::FinishWrite
            | Event::FinishApply => {}
        }
    }
}

impl World for Consensus {
    type Step = Step;

    fn bounds(&self) -> String {
        let Shared { start, bounds, .. } = &*self.shared;
        format!("{start}; then {}", bounds.describe(self.cluster.cache.settings))
    }

    fn situations(&self) -> Vec<&'static str> {
        self.shared.bounds.situations.to_vec()
    }

    fn steps(&self) -> Vec<Step> {
        let mut steps = Vec::with_capacity(32);
        self.offer_messages(&mut steps);
        for member in &self.cluster.members {
            self.offer_events(&mut steps, member);
        }
        steps
    }

    fn take(&mut self, step: &Step, reached: &mut Reached) -> Result<(), Violation> {
        let reaction = &step.reaction;
        if let Some((at, delivery)) = step.delivery {
            let gone = match delivery {
                Delivery::InOrder | Delivery::Early => at..at + 1,
                Delivery::Copy => at..at,
                Delivery::AfterLoss => at - step.older..at + 1,
            };
            self.cluster.network.drain(gone);
            self.left.faults -= u8::from(delivery != Delivery::InOrder);
        }
        if let Input::Local(event) = reaction.input {
            self.spend(event);
            if matches!(event, Event::Crash(_)) && self.shared.bounds.crash_loses_messages {
                let id = reaction.after.id;
                self.cluster.network.retain(|packet| packet.from != id && packet.to != id);
            }
        }
        self.left.stalls -= u8::from(reaction.stall.is_some());
        let promises = |world: &Self| {
            let history = &world.cluster.history;
            (history.committed.items.len(), history.acknowledged)
        };
        let before = promises(self);
        self.cluster.advance(reaction, reached)?;
        if !reaction.sent.is_empty() {
            self.sort_network();
        }
        if promises(self) != before || reaction.after.disk != reaction.before.disk {
            self.shared.recovery.check(&self.cluster, reached)?;
        }
        Ok(())
    }
}
