//! The replicated state of one data directory. Its writes are the ground truth of all checks, and
//! the product sees only their number and their digest.

use base::MemberId;
use node::origin::Origin;
use node::start::archive::Branch;

use super::machine::{MACHINES, Set, client_url, name, peer_url};
use crate::fingerprint;

/// A number that stands for a random one. It differs whenever `cause` does.
pub(super) fn unique(cause: impl std::hash::Hash) -> u64 {
    fingerprint(&cause) as u64
}

/// The keys of a store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Keys {
    /// The acknowledged writes, each with a unique number.
    pub(super) writes: Vec<u64>,
    /// By how much restores have raised the revision.
    pub(super) bump: i64,
}

impl Keys {
    pub(super) fn revision(&self) -> i64 {
        1 + self.bump + self.writes.len() as i64
    }

    pub(super) fn origin(&self) -> Origin {
        Origin { revision: self.revision(), digest: unique(&self.writes) }
    }

    /// Whether these keys have every write of `other`.
    pub(super) fn include(&self, other: &Self) -> bool {
        self.writes.starts_with(&other.writes)
    }
}

/// An entry of the member list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Seat {
    pub(super) id: MemberId,
    pub(super) is_learner: bool,
    /// Whether the member has published its client URLs.
    pub(super) has_started: bool,
}

/// A log and the state that it leads to. Every entry is committed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Log {
    pub(super) keys: Keys,
    /// The data before the first entry. `None` for a member that joins, and has received nothing.
    pub(super) base: Option<Keys>,
    /// The members, by machine. A member that joins knows them before its store lists them.
    pub(super) seats: [Option<Seat>; MACHINES],
    pub(super) removed: Vec<MemberId>,
    /// The machines that are known to have the last write.
    pub(super) holders: Set,
    /// The timeline that the cluster writes to.
    pub(super) timeline: Option<u64>,
    /// The parent of its next timeline.
    pub(super) parent: Option<Branch>,
    /// Whether a leader was elected with the help of a member that has reused its ID.
    pub(super) has_vote_of_reused_id: bool,
}

impl Log {
    /// The log of a founder. `id` gives the ID of the member on each of the `machines`.
    pub(super) fn founded(keys: Keys, machines: Set, id: impl Fn(usize) -> MemberId) -> Self {
        let seat = |at| Seat { id: id(at), is_learner: false, has_started: false };
        let seats = std::array::from_fn(|at| machines.has(at).then(|| seat(at)));
        Self { base: Some(keys.clone()), keys, seats, ..Self::default() }
    }

    /// Whether a leader has added to this log.
    pub(super) fn has_run(&self) -> bool {
        self.base.as_ref().is_some_and(|base| base.writes.len() < self.keys.writes.len())
    }

    pub(super) fn is_restored(&self) -> bool {
        self.base.as_ref().is_some_and(|base| !base.writes.is_empty())
    }

    /// What raft compares in an election. Of two logs without a conflict, one extends the other.
    pub(super) fn length(&self) -> usize {
        self.keys.writes.len()
    }

    /// Whether replication between the two would overwrite a write or leave them unequal.
    pub(super) fn conflicts_with(&self, other: &Self) -> bool {
        let Some((own, theirs)) = self.base.as_ref().zip(other.base.as_ref()) else { return false };
        own != theirs || !(self.keys.include(&other.keys) || other.keys.include(&self.keys))
    }

    pub(super) fn lists(&self, at: usize, id: MemberId) -> bool {
        self.seats[at].is_some_and(|seat| seat.id == id)
    }

    pub(super) fn machines(&self) -> Set {
        Set::of(|at| self.seats[at].is_some())
    }

    pub(super) fn voters(&self) -> Set {
        Set::of(|at| self.seats[at].is_some_and(|seat| !seat.is_learner))
    }

    pub(super) fn is_quorum(&self, machines: Set) -> bool {
        2 * self.voters().and(machines).len() > self.voters().len()
    }

    /// The members that the store lists.
    pub(super) fn members(&self) -> Vec<store::Member> {
        let mut members = self.members_without_names();
        for (member, at) in members.iter_mut().zip(self.machines().iter()) {
            (member.name, member.peer_urls) = (name(at).to_owned(), vec![peer_url(at)]);
            member.client_urls.fill_with(|| client_url(at));
        }
        members
    }

    /// The same without any text, which is faster and enough for a history.
    pub(super) fn members_without_names(&self) -> Vec<store::Member> {
        let member = |&Seat { id, is_learner, has_started }: &Seat| {
            let client_urls = Vec::from_iter(has_started.then(String::new));
            store::Member { id, client_urls, is_learner, ..store::Member::default() }
        };
        self.seats.iter().flatten().filter(|_| self.base.is_some()).map(member).collect()
    }
}
