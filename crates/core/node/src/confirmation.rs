//! Decides from the answers of other members when a change of voters holds on every quorum.
//!
//! A member waits for that before it acknowledges the change, and before it exits after its own
//! removal. Until then, the members that have not applied the change may still need the old voters.
//!
//! *Invariants.* A voter counts only if its answer proves that it has applied the change.
//!
//! *Absent.* Asking the other members, and the timeouts.
//!
//! *Contract.* None; see decision 109.

use base::{LogIndex, MemberId};
use proto::raftpb::{ConfChange, ConfChangeType};
use raft::ChangeQuorum;
use store::Member;

/// The count of the voters that have applied a change of members.
#[derive(Debug, Clone)]
pub struct Confirmation {
    /// The member that is added, promoted or removed.
    subject: MemberId,
    is_removal: bool,
    /// An answer from before this log index proves nothing.
    index: LogIndex,
    /// The members after the change. While they include a removed subject, they are from before.
    members: Vec<Member>,
    quorum: ChangeQuorum,
}

/// What another member answers when it is asked for the members.
#[derive(Debug, Clone, Copy)]
pub struct Reply<'a> {
    /// The member that has answered.
    pub id: MemberId,
    /// The index of an entry that it has applied. etcd does not tell.
    pub applied: Option<LogIndex>,
    /// The members that it lists.
    pub members: &'a [Member],
}

impl Confirmation {
    /// Begins to count for `change`, which `own` has applied at `index`, and which left `members`.
    pub fn new(own: MemberId, change: &ConfChange, index: LogIndex, members: Vec<Member>) -> Self {
        let is_removal = change.r#type() == ConfChangeType::ConfChangeRemoveNode;
        // After a new learner or new URLs, every quorum of the voters can still elect a leader.
        let mut quorum = match is_removal || change.r#type() == ConfChangeType::ConfChangeAddNode {
            true => count_voters(index, &members),
            false => count_voters(index, &[]),
        };
        quorum.record(own, index);
        Self { subject: MemberId(change.node_id()), is_removal, index, members, quorum }
    }

    /// Begins to count for the removal of `own`, which may know of it only because another member
    /// has turned it away. `applied` and `members` are its own state.
    pub fn of_own_removal(own: MemberId, applied: LogIndex, members: Vec<Member>) -> Self {
        let quorum = count_voters(applied, &members);
        Self { subject: own, is_removal: true, index: applied, members, quorum }
    }

    /// Whether the change is the removal of `member`.
    pub fn removes(&self, member: MemberId) -> bool {
        self.is_removal && self.subject == member
    }

    /// The voters whose answer is still of use.
    pub fn to_ask(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| self.quorum.missing().contains(&member.id))
    }

    /// Counts an answer, if it proves that its sender has applied the change.
    pub fn note(&mut self, reply: Reply<'_>) {
        let listed = reply.members.iter().find(|member| member.id == self.subject);
        let shows_change = match reply.applied {
            Some(applied) if applied < self.index => false,
            _ if self.is_removal => listed.is_none(),
            Some(_) => true,
            None => listed.is_some_and(|member| !member.is_learner),
        };
        if !shows_change {
            return;
        }
        if self.is_outdated() {
            self.members = reply.members.to_vec();
            self.quorum = count_voters(self.index, &self.members);
        }
        self.quorum.record(reply.id, self.index);
    }

    fn is_outdated(&self) -> bool {
        self.is_removal && self.members.iter().any(|member| member.id == self.subject)
    }

    /// Whether the change now holds on every quorum of the new voters.
    pub fn is_complete(&self) -> bool {
        !self.is_outdated() && self.quorum.is_reached()
    }

    /// The log index of the change; for a member's own removal, the index that it had applied.
    pub fn index(&self) -> LogIndex {
        self.index
    }

    /// The members after the change.
    pub fn into_members(self) -> Vec<Member> {
        self.members
    }
}

fn count_voters(index: LogIndex, members: &[Member]) -> ChangeQuorum {
    ChangeQuorum::new(index, members.iter().filter(|it| !it.is_learner).map(|it| it.id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::membership;

    const OWN: MemberId = MemberId(1);
    const INDEX: LogIndex = LogIndex(10);

    /// Members with these IDs, of which those from 8 on are learners.
    fn members(ids: &[u64]) -> Vec<Member> {
        let one = |id: &u64| Member { id: MemberId(*id), is_learner: *id >= 8, ..<_>::default() };
        ids.iter().map(one).collect()
    }

    fn note(count: &mut Confirmation, id: u64, applied: Option<u64>, listed: &[u64]) -> bool {
        let (id, applied) = (MemberId(id), applied.map(LogIndex));
        count.note(Reply { id, applied, members: &members(listed) });
        count.is_complete()
    }

    #[test]
    fn half_of_the_new_voters_rounded_up_must_have_applied_a_change() {
        let needed = (1..=7).map(|voters| {
            let all = Vec::from_iter((1..=voters).chain([8]));
            let removal = membership::remove(MemberId(9));
            let mut count = Confirmation::new(OWN, &removal, INDEX, members(&all));
            note(&mut count, 8, Some(10), &all);
            (1..=voters).find(|id| note(&mut count, *id, Some(10), &all))
        });
        assert_eq!(Vec::from_iter(needed), [1, 1, 2, 2, 3, 3, 4].map(Some));
    }

    #[test]
    fn a_change_that_leaves_the_voters_alone_needs_no_answer() {
        let all = members(&[1, 2, 3, 8]);
        for change in [membership::add(&all[3]), membership::update(MemberId(2), Vec::new())] {
            assert!(Confirmation::new(OWN, &change, INDEX, all.clone()).is_complete());
        }
    }

    #[test]
    fn a_member_that_does_not_report_its_index_counts_by_its_list() {
        let promotion = membership::promote(MemberId(3));
        let mut count = Confirmation::new(OWN, &promotion, INDEX, members(&[1, 2, 3]));
        assert!(!note(&mut count, 2, None, &[1, 2]));
        assert!(!note(&mut count, 2, Some(9), &[1, 2, 3]));
        assert!(note(&mut count, 2, None, &[1, 2, 3]));
    }

    #[test]
    fn a_member_that_was_turned_away_learns_the_voters_from_an_answer() {
        let mut count = Confirmation::of_own_removal(OWN, INDEX, members(&[1, 2, 3]));
        assert!(!note(&mut count, 3, Some(12), &[1, 2, 3]));
        assert!(!note(&mut count, 3, Some(4), &[2, 3]), "from before this member was added");
        assert!(!note(&mut count, 2, Some(12), &[2, 3, 4]));
        assert_eq!(Vec::from_iter(count.to_ask().map(|it| it.id.0)), [3, 4]);
        assert!(note(&mut count, 4, Some(12), &[2, 3, 4]));
        assert_eq!(count.into_members(), members(&[2, 3, 4]));
    }
}
