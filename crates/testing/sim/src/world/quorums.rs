//! Draws a quorum, and requires that it serves without the other members.
//!
//! *Contract.* Guarantee 11. Its quorum is one of the last acknowledged membership, and of each
//! membership that has been applied since. It assumes that the disks of such a quorum survive.

use std::collections::BTreeSet;
use std::time::Duration;

use base::{LogIndex, MemberId};
use proto::raftpb::EntryType;
use store::membership::Membership;

use super::{Absence, Failure, World};
use crate::coverage::Mark;
use crate::plan::Network;

/// The time for an election, and for the minute in which a damaged member asks for a database.
const REPAIR_TIME_MAX: Duration = Duration::from_secs(90);

pub(super) type Voters = BTreeSet<MemberId>;

/// Whether `members` include a majority of `voters`.
pub(super) fn is_quorum(members: &BTreeSet<MemberId>, voters: &Voters) -> bool {
    2 * members.intersection(voters).count() > voters.len()
}

impl World {
    /// The log index of the newest change of voters that was acknowledged.
    pub(crate) fn acknowledged(&self) -> LogIndex {
        self.acknowledged
    }

    /// Records that the change at `index` was acknowledged.
    pub(super) fn note_acknowledged(&mut self, index: LogIndex) {
        let (history, _) = self.memberships();
        if let Some((_, voters)) = history.iter().skip(1).find(|(at, _)| *at == index) {
            self.coverage.add_if(voters.len() == 1, Mark::ShrunkToOne);
            self.acknowledged = self.acknowledged.max(index);
        }
    }

    /// The founders, the voters after each applied change of them, and the newest membership.
    fn memberships(&self) -> (Vec<(LogIndex, Voters)>, Membership) {
        let (_, founders, _) = super::lifecycle::found(self.plan.founders);
        let mut history = vec![(LogIndex(0), Voters::from_iter(founders))];
        let mut members = Membership::default();
        let entries = self.history.log.entries.iter();
        for (index, entry) in entries.filter(|(_, it)| it.r#type() == EntryType::EntryConfChange) {
            members.replay(entry, usize::MAX);
            let voters = Voters::from_iter(members.conf_state().voters.into_iter().map(MemberId));
            let is_founded = index.0 > self.plan.founders;
            if is_founded && history.last().is_some_and(|(_, before)| *before != voters) {
                history.push((*index, voters));
            }
        }
        (history, members)
    }

    /// The voters of the last acknowledged membership and of each later one, and the newest
    /// membership.
    pub(super) fn memberships_in_force(&self) -> (Vec<Voters>, Membership) {
        let (history, newest) = self.memberships();
        let first = history.iter().rposition(|(index, _)| *index <= self.acknowledged).unwrap_or(0);
        (history.into_iter().skip(first).map(|(_, voters)| voters).collect(), newest)
    }

    /// Whether a member's disk has kept its data. A member that has yet to start has lost none.
    fn has_intact_disk(&self, id: MemberId) -> bool {
        self.slots.get(&id).is_none_or(|slot| {
            let is_repairing = slot.member.as_ref().is_some_and(|it| it.status().is_damaged);
            slot.absence == Absence::Down && !slot.is_damaged && !is_repairing
        })
    }

    /// Waits until the voters with sound databases are a quorum. `docs/guarantees.md` assumes that
    /// "the disks of a quorum of voters survive". A repair that finds no copy ends the process,
    /// which undoes the simulated corruption.
    pub(super) fn await_quorum_of_databases(&mut self) -> Result<(), Failure> {
        let until = self.now() + REPAIR_TIME_MAX;
        let is_sound = |world: &Self, id: &MemberId| {
            !world.member_ref(*id).is_some_and(|member| member.status().is_damaged)
        };
        loop {
            let voters = self.memberships_in_force().0.pop().unwrap_or_default();
            let sound = voters.iter().copied().filter(|id| is_sound(self, id)).collect();
            if is_quorum(&sound, &voters) {
                return Ok(());
            } else if self.now() >= until {
                return Err(Failure::Liveness(format!("a repair never ends: {}", self.describe())));
            }
            self.run_for(Duration::from_secs(1))?;
        }
    }

    /// Whether the intact disks would still be a quorum if `id` were removed too. All guarantees
    /// assume that.
    pub(super) fn keeps_quorum_of_disks_without(&self, id: MemberId) -> bool {
        let voters = self.memberships_in_force().0.pop().unwrap_or_default();
        let is_damaged = |id| self.slots.get(id).is_some_and(|slot| slot.is_damaged);
        let stays = |it: &&MemberId| {
            **it != id && !self.slots.get(it).is_some_and(|slot| slot.is_removal_proposed)
        };
        let damaged = self.slots.keys().filter(|id| is_damaged(id));
        let damaged = damaged.filter(|id| self.slots[id].absence != Absence::Gone).count();
        damaged == 0 || voters.iter().filter(stays).filter(|id| !is_damaged(id)).count() > damaged
    }

    /// Crashes all members, and checks that a quorum then serves alone. The run's faults resume
    /// afterwards.
    pub fn check_quorum_after_crash(&mut self) -> Result<(), Failure> {
        for id in Vec::from_iter(self.running().map(|member| member.id)) {
            self.kill(id)?;
        }
        let network = std::mem::replace(&mut self.network, Network::QUIET);
        self.is_calm = true;
        if self.check_quorum_alone()? {
            self.coverage.add(Mark::QuorumAfterChange);
        }
        (self.network, self.is_calm) = (network, false);
        self.restore_links();
        Ok(())
    }

    /// Heals a drawn quorum, isolates all other members, and checks that the quorum serves. Returns
    /// false if too many disks are damaged for a quorum.
    pub(super) fn check_quorum_alone(&mut self) -> Result<bool, Failure> {
        let mut chosen = BTreeSet::new();
        self.progress_at("a quorum alone", |world| {
            // A change that was requested earlier may take effect meanwhile.
            let (mut in_force, _) = world.memberships_in_force();
            chosen.retain(|id| world.has_intact_disk(*id));
            for voters in in_force.iter().rev() {
                world.complete_quorum(&mut chosen, voters)?;
            }
            world.restore_links();
            for id in world.ids().into_iter().filter(|id| !chosen.contains(id)) {
                world.isolate(id);
            }
            Some(in_force.pop()?.intersection(&chosen).copied().collect())
        })
    }

    /// Adds random members to `chosen`, and heals them, until it is a quorum of `voters`.
    fn complete_quorum(&mut self, chosen: &mut Voters, voters: &Voters) -> Option<()> {
        while !is_quorum(chosen, voters) {
            let left = voters.difference(chosen).filter(|id| self.has_intact_disk(**id));
            let left = Some(Vec::from_iter(left.copied())).filter(|left| !left.is_empty())?;
            let id = *self.rng.pick(&left);
            self.trace(|| format!("{id} is healed, as part of a quorum"));
            self.heal_one(id);
            chosen.insert(id);
        }
        Some(())
    }
}
