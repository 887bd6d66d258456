//! Splits the members into two groups that cannot reach each other.

use std::time::Duration;

use base::{MemberId, Term};

use super::faults::Fault;
use super::{Event, World, within};
use crate::coverage::Mark;

/// The longest time for which a split lasts.
const SPLIT_MAX: Duration = Duration::from_secs(5);

/// A split in progress.
pub(super) struct Split {
    sides: [Vec<MemberId>; 2],
    /// The leader when the split began, and its term.
    leader: Option<(MemberId, Term)>,
}

impl Split {
    fn links(&self) -> impl Iterator<Item = (MemberId, MemberId)> {
        let [one, other] = &self.sides;
        one.iter().flat_map(move |from| other.iter().flat_map(|to| [(*from, *to), (*to, *from)]))
    }
}

impl World {
    /// Cuts all links between two random groups of members, unless they are already split.
    pub(super) fn begin_split(&mut self) {
        let mut rest = self.ids();
        if self.split.is_some() || rest.len() < 4 {
            return;
        }
        // Other faults cut off a single member.
        let size = 2 + self.rng.below(rest.len() as u64 / 2 - 1);
        let take = |_| rest.swap_remove(self.rng.below(rest.len() as u64) as usize);
        let few = Vec::from_iter((0..size).map(take));
        self.trace(|| format!("{few:?} are split from the others"));
        let split = Split { sides: [few, rest], leader: self.leader_with_term() };
        split.links().for_each(|(from, to)| self.cut_link(from, to));
        let voters = self.voters();
        let has_two = |side: &Vec<_>| side.iter().filter(|id| voters.contains(id)).count() >= 2;
        self.coverage.add_if(split.sides.iter().all(has_two), Mark::Split);
        self.split = Some(split);
        let at = self.now() + within(&mut self.rng, SPLIT_MAX);
        self.agenda.plan(at, Event::Fault(Fault::EndSplit));
    }

    /// Restores the links of the split.
    pub(super) fn end_split(&mut self) {
        let Some(split) = self.split.take() else { return };
        // While a quorum must serve alone, the cut links are those of that check.
        if self.is_calm || self.faults.split.is_none() {
            return;
        }
        let side = |id| split.sides.iter().position(|side| side.contains(&id));
        let is_replaced = split
            .leader
            .zip(self.leader_with_term())
            .is_some_and(|(old, new)| new.1 > old.1 && side(old.0) != side(new.0));
        let has_lasted = split.links().all(|link| self.cut.contains(&link));
        self.coverage.add_if(is_replaced && has_lasted, Mark::ElectedInSplit);
        for link in split.links() {
            self.cut.remove(&link);
        }
    }

    fn leader_with_term(&self) -> Option<(MemberId, Term)> {
        let leader = self.member_ref(self.leader()?)?;
        Some((leader.id, leader.node().status().term))
    }
}
