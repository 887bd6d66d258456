//! Decides whether a quorum survives the loss of one more disk.
//!
//! Guarantee 11 needs a quorum of the last acknowledged membership, and of each membership that was
//! requested since: those that were applied, and those that a requested promotion would create.

use std::collections::BTreeSet;

use crate::coverage::Mark;
use crate::world::World;
use crate::world::quorums::{Voters, is_quorum};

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
        let survivors: BTreeSet<_> = others.filter_map(|(_, machine)| machine.member).collect();
        let (in_force, newest) = self.memberships_in_force();
        let Some(voters) = in_force.last() else { return false };
        let mut candidates = self.fleet.candidates.iter().filter(|id| !newest.is_removed(**id));
        in_force.iter().all(|voters| is_quorum(&survivors, voters))
            && candidates.all(|id| is_quorum(&survivors, &(voters | &Voters::from([*id]))))
    }
}
