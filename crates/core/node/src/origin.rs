//! The record of a restore, which gives a [`crate::start::History`] its origin.
//!
//! Raft assumes that an equal index and term mean an equal state. A restore breaks that assumption,
//! because it gives any data the same IDs, index and term.
//!
//! *Invariants.* A member with an origin talks only to members with the same origin, and to members
//! without one that its own history has admitted, and that have never shown one.
//!
//! *Absent.* etcd shows no origin, so nothing is checked with it.

use std::fmt;

use base::MemberId;
use serde::{Deserialize, Serialize};
use store::Member;

/// Identifies the data of a restore, whichever tool has restored it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Origin {
    /// The revision after the restore, including any bump.
    pub revision: i64,
    /// The [`store::Digest`] of the data.
    pub digest: u64,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "revision {} with digest {:016x}", self.revision, self.digest)
    }
}

/// What a member of a restored cluster stores about the restore.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Record {
    /// The data that the cluster began with.
    pub origin: Origin,
    /// The members that the restore has listed. The cluster before it may have had the same IDs.
    pub founders: Vec<u64>,
    /// The members that were admitted when this member joined. Its store lists them only later.
    pub admitted: Vec<u64>,
    /// The founders that have shown the origin. One that stops doing so is on its old directory.
    pub shown: Vec<u64>,
}

impl Record {
    /// The record of a member that joins through a peer with this record and these members.
    pub fn for_joiner(self, members: &[Member]) -> Self {
        let admitted = members.iter().filter(|it| self.admits(it)).map(|it| it.id.get()).collect();
        Self { admitted, ..self }
    }

    /// Remembers a founder that shows the origin. Returns whether the record has changed.
    pub fn note(&mut self, peer: MemberId, shown: Option<Origin>) -> bool {
        let is_new = shown == Some(self.origin)
            && self.founders.contains(&peer.get())
            && !self.shown.contains(&peer.get());
        self.shown.extend(is_new.then_some(peer.get()));
        is_new
    }

    /// Whether a listed member was added after the restore, or has published itself since.
    fn admits(&self, member: &Member) -> bool {
        !self.founders.contains(&member.id.get()) || !member.client_urls.is_empty()
    }

    /// Whether `peer` must show the origin. `listed` is its entry in the member list.
    pub fn is_required_of(&self, peer: MemberId, listed: Option<&Member>) -> bool {
        let is_admitted =
            self.admitted.contains(&peer.get()) || listed.is_some_and(|it| self.admits(it));
        !is_admitted || self.shown.contains(&peer.get())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORIGIN: Origin = Origin { revision: 7, digest: 1 };

    #[test]
    fn only_members_of_this_history_need_no_origin() {
        let member = |id| Member { id: MemberId(id), ..Member::default() };
        let published = Member { client_urls: vec!["http://a:1".into()], ..member(2) };
        // An unstarted founder, a started founder and an added member. Member 4 is unknown.
        let members = [member(1), published, member(3)];
        let record =
            Record { origin: ORIGIN, founders: vec![1, 2], admitted: vec![], shown: vec![] };
        let joiner = record.clone().for_joiner(&members);
        for (id, expected) in (1..).map(MemberId).zip([true, false, false, true]) {
            assert_eq!(record.is_required_of(id, members.iter().find(|it| it.id == id)), expected);
            assert_eq!(joiner.is_required_of(id, None), expected);
        }
    }
}
