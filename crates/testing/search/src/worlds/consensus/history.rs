//! What has happened in a cluster so far, and the checks that compare members with it.
//!
//! *Invariants.*
//! 1. A term has at most one leader, which is elected once.
//! 2. All members commit the same entry at an index, and only a leader commits it first.
//! 3. A put is committed at most once.
//! 4. Two logs with an entry of the same index and term are equal up to that entry.
//! 5. A leader counts only entries that the member really has.
//! 6. A read sees every entry that any member had applied when the read began.

use std::hash::{Hash, Hasher};
use std::rc::Rc;

use base::{LogIndex, MemberId};
use raft::{ChangeQuorum, Role};

use super::cache::{Known, Reaction};
use super::item::{Content, Id, Item, MEMBERS_MAX, Membership, small};
use super::member::{Event, Input};
use super::situation;
use crate::{Reached, Violation, fingerprint, require};

const TERMS_MAX: usize = 24;
const READS_MAX: usize = 4;

/// The entries that any member has committed.
#[derive(Debug, Default)]
pub(super) struct Committed {
    pub(super) items: Vec<Item>,
    fingerprint: u128,
}

impl Hash for Committed {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.fingerprint.hash(hasher);
    }
}

#[derive(Debug, Clone, Default, Hash)]
pub(super) struct History {
    pub(super) committed: Rc<Committed>,
    /// The index of the newest change that each member has ever applied.
    changes_applied: [u8; MEMBERS_MAX],
    /// The index of the newest change that may have been acknowledged.
    pub(super) acknowledged: u8,
    /// The leader of each term, or 0.
    leaders: [Id; TERMS_MAX],
    /// The highest index that any member has applied.
    applied: u8,
    /// The value of `applied` when the read of each number began.
    read_floors: [u8; READS_MAX],
}

impl History {
    /// The history of a cluster that was founded with `items`.
    pub(super) fn founded(items: Vec<Item>) -> Self {
        let acknowledged = items.len() as u8;
        let committed = Rc::new(Committed { fingerprint: fingerprint(&items), items });
        Self { committed, acknowledged, ..Self::default() }
    }

    /// The part that stays binding when all members crash.
    pub(super) fn promises(&self) -> Self {
        let committed = Rc::clone(&self.committed);
        Self { committed, acknowledged: self.acknowledged, ..Self::default() }
    }

    /// Checks and records a member's step.
    pub(super) fn record(
        &mut self,
        reaction: &Reaction,
        reached: &mut Reached,
    ) -> Result<(), Violation> {
        if let Some(violation) = &reaction.violation {
            return Err(violation.clone());
        }
        let Reaction { before, after, output, .. } = reaction;
        output.situations.iter().for_each(|situation| reached.note(situation));
        let leads = |it: &Known| (it.status.role == Role::Leader).then_some(it.status.term.0);
        if let Some(term) = leads(after).filter(|term| leads(before) != Some(*term)) {
            let other = std::mem::replace(&mut self.leaders[term as usize], after.id);
            require!(other == 0, "{other} and {} are both elected in term {term}", after.id);
            reached.note(situation::ELECTED);
        }
        self.record_commit(after, leads(before).or(leads(after)).is_some(), reached)?;
        if let Input::Local(Event::Read(number)) = reaction.input {
            self.read_floors[usize::from(number)] = self.applied;
        }
        for &(number, index) in &output.served {
            let (id, floor) = (after.id, self.read_floors[usize::from(number)]);
            require!(index >= floor, "{id} reads at index {index}, after {floor} was applied");
            reached.note(match after.status.role {
                Role::Leader => situation::LEADER_READ,
                _ if after.membership.learners.has(id) => situation::LEARNER_READ,
                _ => situation::FOLLOWER_READ,
            });
        }
        if output.applied > 0 {
            self.record_applied(after.id, output.applied, reached);
        }
        Ok(())
    }

    fn record_commit(
        &mut self,
        member: &Known,
        leads: bool,
        reached: &mut Reached,
    ) -> Result<(), Violation> {
        let (id, items) = (member.id, &member.log[..member.status.committed.0 as usize]);
        for (index, (own, known)) in (1..).zip(items.iter().zip(&self.committed.items)) {
            require!(own == known, "{id} commits {own} at index {index}, in place of {known}");
        }
        let known = self.committed.items.len();
        if items.len() <= known {
            return Ok(());
        }
        require!(leads, "{id} commits index {}, which no leader has committed", items.len());
        for (at, item) in items.iter().enumerate().skip(known) {
            let is_put = matches!(item.content, Content::Put(_));
            let is_repeated = is_put && items[..at].iter().any(|it| it.content == item.content);
            require!(!is_repeated, "{item} is committed twice");
        }
        reached.note(situation::COMMITTED);
        self.committed =
            Rc::new(Committed { items: items.to_vec(), fingerprint: fingerprint(&items) });
        Ok(())
    }

    /// Acknowledges a change at the earliest moment that [`ChangeQuorum`] allows: the answering
    /// member learns at once what each member has applied.
    fn record_applied(&mut self, id: Id, index: u8, reached: &mut Reached) {
        self.applied = self.applied.max(index);
        let items = &self.committed.items;
        let is_change = |index: &u8| items[usize::from(*index) - 1].change().is_some();
        let own = &mut self.changes_applied[usize::from(id) - 1];
        let Some(newest) = (*own + 1..=index).rfind(is_change) else { return };
        *own = newest;
        for change in (self.acknowledged + 1..=newest).filter(is_change) {
            let members = Membership::after(&items[..change.into()]);
            let mut quorum = ChangeQuorum::new(LogIndex(change.into()), members.voter_ids());
            for (id, applied) in (1..).zip(self.changes_applied) {
                quorum.record(MemberId(id), LogIndex(applied.into()));
            }
            if quorum.is_reached() {
                self.acknowledged = change;
                reached.note(situation::ACKNOWLEDGED);
            }
        }
    }
}

/// Compares the log of a member that has taken a step with the log of another member.
pub(super) fn compare_logs(one: &Known, other: &Known) -> Result<(), Violation> {
    let pairs = || one.log.iter().zip(&other.log);
    let common = pairs().take_while(|(own, theirs)| own == theirs).count();
    let matches_later = pairs().skip(common).any(|(own, theirs)| own.term == theirs.term);
    let (first, second, index) = (one.id, other.id, common + 1);
    require!(!matches_later, "the logs of {first} and {second} differ at {index}, but match later");
    for (leader, follower) in [(one, other), (other, one)] {
        if leader.status.role == Role::Leader && follower.status.term <= leader.status.term {
            let progress = leader.member.raft.tracker().progress(MemberId(follower.id.into()));
            let matched = progress.map_or(0, |progress| small(progress.matched.0));
            let (leader, follower) = (leader.id, follower.id);
            require!(
                usize::from(matched) <= common,
                "leader {leader} counts entry {matched} on {follower}, which lacks it"
            );
        }
    }
    Ok(())
}
