//! The members and the messages between them, and runs without faults.

use std::hash::{Hash, Hasher};
use std::rc::Rc;

use super::bounds::Settings;
use super::cache::{Cache, Known, Packet, Reaction};
use super::disk::Disk;
use super::history::{History, compare_logs};
use super::item::Id;
use super::member::{Event, Input};
use crate::{Reached, Violation, require};

/// The number of messages after which a run without faults counts as endless.
const DELIVERIES_MAX: usize = 10_000;

#[derive(Debug, Clone)]
pub(super) struct Cluster {
    pub(super) cache: Rc<Cache>,
    pub(super) members: Vec<Rc<Known>>,
    /// The messages in flight, in the order in which each link has got them.
    pub(super) network: Vec<Packet>,
    pub(super) history: History,
}

impl Hash for Cluster {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let Self { cache: _, members, network, history } = self;
        members.iter().for_each(|member| member.number.hash(hasher));
        (network, history).hash(hasher);
    }
}

impl Cluster {
    /// The first `founders` of `count` members found a cluster. The others have empty disks.
    pub(super) fn found(founders: Id, count: Id, settings: Settings) -> Result<Self, Violation> {
        let (cache, founded) = (Rc::new(Cache::new(settings)), Disk::founded(founders));
        let disk = |id| if id <= founders { founded.clone() } else { Disk::default() };
        let members = (1..=count).map(|id| cache.start(id, disk(id))).collect::<Result<_, _>>()?;
        let history = History::founded(founded.items());
        let mut cluster = Self { cache, members, network: Vec::new(), history };
        (1..=count).try_for_each(|id| cluster.happen(id, Event::TakeReady))?;
        Ok(cluster)
    }

    pub(super) fn member(&self, id: Id) -> &Rc<Known> {
        &self.members[usize::from(id) - 1]
    }

    /// Lets a member take a step, and checks it.
    pub(super) fn advance(
        &mut self,
        reaction: &Reaction,
        reached: &mut Reached,
    ) -> Result<(), Violation> {
        self.history.record(reaction, reached)?;
        let after = &reaction.after;
        self.members[usize::from(after.id) - 1] = Rc::clone(after);
        self.network.extend(&reaction.sent);
        let mut others = self.members.iter().filter(|other| other.id != after.id);
        others.try_for_each(|other| compare_logs(after, other))
    }

    fn handle(&mut self, id: Id, input: Input<Packet>) -> Result<(), Violation> {
        let reaction = self.cache.react(self.member(id), input, None);
        self.advance(&reaction, &mut Reached::default())
    }

    /// Lets an event happen at a member, without a stall.
    pub(super) fn happen(&mut self, id: Id, event: Event) -> Result<(), Violation> {
        self.handle(id, Input::Local(event))
    }

    /// Delivers the oldest message until none is left, and loses those for which `arrives` is
    /// false. As the peer port does, a member refuses the members whose removal it has applied.
    pub(super) fn settle(
        &mut self,
        arrives: impl Fn(&Self, Packet) -> bool,
    ) -> Result<(), Violation> {
        let mut next = 0;
        while let Some(&packet) = self.network.get(next) {
            next += 1;
            require!(next < DELIVERIES_MAX, "the members never stop sending messages");
            if arrives(self, packet) && !self.member(packet.to).membership.removed.has(packet.from)
            {
                self.handle(packet.to, Input::Receive(packet))?;
            }
        }
        self.network.clear();
        Ok(())
    }
}
