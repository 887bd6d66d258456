//! Decides whether a quorum certainly survives the loss of one more disk.
//!
//! A member acts on the last membership change that it knows to be committed. A quorum of disks
//! must therefore survive in every membership that a surviving voter may still use, and in the
//! membership that a requested promotion would create.
//!
//! *Absent.* An exact answer. A cluster may well recover from a loss that is judged risky here.

use std::collections::BTreeSet;

use base::{LogIndex, MemberId};
use prost::Message as _;
use proto::raftpb::{ConfChange, ConfChangeType, EntryType};

use crate::coverage::Mark;
use crate::world::World;

type Voters = BTreeSet<MemberId>;

impl World {
    /// Whether any member has ever been elected.
    pub(super) fn has_had_leader(&self) -> bool {
        self.coverage.count(Mark::LeaderChanged) > 0
    }

    /// Whether the cluster must recover if `victim` loses its disk now.
    pub(super) fn can_spare(&self, victim: usize) -> bool {
        if !self.has_had_leader() {
            let mut lost = self.fleet.lost_early.clone();
            lost.insert(victim);
            return 2 * lost.range(..self.founders.len()).count() < self.founders.len();
        }
        let others = self.fleet.machines.iter().enumerate().filter(|(at, _)| *at != victim);
        let survivors: Vec<(MemberId, LogIndex)> =
            others.filter_map(|(_, machine)| Some((machine.member?, machine.durable))).collect();
        let has_quorum = |voters: &Voters| {
            2 * survivors.iter().filter(|(id, _)| voters.contains(id)).count() > voters.len()
        };
        let (memberships, removed) = self.memberships();
        let Some((_, newest)) = memberships.last() else { return false };
        let voting = survivors.iter().filter(|(id, _)| newest.contains(id));
        let oldest = voting.map(|(_, durable)| *durable).min().unwrap_or(LogIndex(0));
        let first = memberships.iter().rposition(|(index, _)| *index <= oldest).unwrap_or(0);
        let mut candidates = self.fleet.candidates.difference(&removed);
        memberships[first..].iter().all(|(_, voters)| has_quorum(voters))
            && candidates.all(|id| has_quorum(&(newest | &Voters::from([*id]))))
    }

    /// The voters after each applied membership change, and the members that were removed.
    fn memberships(&self) -> (Vec<(LogIndex, Voters)>, BTreeSet<MemberId>) {
        let (_, founders, _) = crate::world::lifecycle::found(self.plan.founders);
        let mut voters: Voters = founders.into_iter().collect();
        let (mut all, mut removed) = (vec![(LogIndex(0), voters.clone())], BTreeSet::new());
        let entries = self.history.log.entries.iter();
        for (index, entry) in entries.filter(|(_, it)| it.r#type() == EntryType::EntryConfChange) {
            let Ok(change) = ConfChange::decode(entry.data()) else { continue };
            let id = MemberId(change.node_id());
            match change.r#type() {
                ConfChangeType::ConfChangeAddNode if !removed.contains(&id) => voters.insert(id),
                ConfChangeType::ConfChangeRemoveNode => removed.insert(id) && voters.remove(&id),
                _ => continue,
            };
            all.push((*index, voters.clone()));
        }
        (all, removed)
    }
}
