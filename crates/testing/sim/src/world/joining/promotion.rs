//! Lets learners probe whether they have caught up, and ask for their own promotion.

use node::join::Promotion;
use node::{Input, Ticket};

use super::{Event, Operation};
use crate::world::{Failure, World};

/// The promotion state of one process.
pub(super) struct Probing {
    /// The process generation of the learner.
    life: u32,
    promotion: Promotion,
    /// The read that was started last, until it completes.
    pending: Option<Ticket>,
}

impl World {
    pub(super) fn probe_learners(&mut self) -> Result<(), Failure> {
        self.plan_joining(self.election_timeout(), Event::Probe);
        (0..self.fleet.machines.len()).try_for_each(|machine| self.probe(machine))
    }

    pub(super) fn probe_completed(&mut self, machine: usize, ticket: Ticket) {
        if let Some(probing) = &mut self.fleet.machines[machine].probing {
            probing.pending.take_if(|pending| *pending == ticket);
        }
    }

    /// Evaluates the previous probe of a learner, and starts the next.
    fn probe(&mut self, machine: usize) -> Result<(), Failure> {
        let Some(member) = self.member_on(machine) else { return Ok(()) };
        let (id, now) = (member.id, member.now());
        if self.votes_on(machine) || self.paused_until(id).is_some() {
            return Ok(());
        }
        let life = self.slots[&id].life;
        let previous = self.fleet.machines[machine].probing.take().filter(|it| it.life == life);
        let is_caught_up = previous.as_ref().is_some_and(|it| it.pending.is_none());
        let mut promotion =
            previous.map_or_else(|| Promotion::new(self.election_timeout()), |it| it.promotion);
        if promotion.probed(now, is_caught_up) {
            self.ask_promotion(machine);
        }
        let Some(ticket) = self.member(id).map(|member| member.ticket()) else { return Ok(()) };
        let probing = Probing { life, promotion, pending: Some(ticket) };
        self.fleet.machines[machine].probing = Some(probing);
        self.input(id, Input::ReadIndex { ticket })
    }

    fn ask_promotion(&mut self, machine: usize) {
        let Some(member) = self.member_on(machine) else { return };
        let (id, members) = (member.id, member.shared().members());
        let voters = members.iter().filter(|one| !one.is_learner);
        let homes: Vec<usize> =
            voters.filter_map(|voter| self.fleet.homes.get(&voter.id).copied()).collect();
        if homes.is_empty() {
            return;
        }
        self.fleet.candidates.insert(id);
        let (caller, to) = (self.next_turn(machine), *self.rng.pick(&homes));
        self.dial(machine, to, Event::Request(caller, to, Operation::Promote(id)));
    }
}
