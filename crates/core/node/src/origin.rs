//! Decides whether two members may exchange raft messages, by the data that each began with.
//!
//! Raft assumes that an equal index and term mean an equal state. A restore breaks that assumption,
//! because it gives any data the same IDs, index and term.
//!
//! *Invariants.*
//! 1. A member with an origin talks only to members with the same origin, and to members without
//!    one that its own history has admitted, and that have never shown one.
//! 2. [`Claim::check`] gives the same verdict on both sides.
//!
//! *Absent.* etcd and Quorate 1.0 make no claim, so nothing is checked with them.

use std::fmt;

use base::MemberId;
use serde::{Deserialize, Serialize};
use store::{Member, Shared};
use thiserror::Error;

/// Identifies the data of a restore, whichever tool has restored it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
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
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
    pub fn note(&mut self, peer: MemberId, claim: Claim) -> bool {
        let is_new = claim.origin == Some(self.origin)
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

/// What a member tells a peer about its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// `None` if the member knows of no restore.
    pub origin: Option<Origin>,
    /// Whether the peer must have an origin too.
    pub is_required: bool,
    /// The member's current revision, which only appears in messages.
    pub revision: i64,
}

impl Claim {
    /// The claim towards `peer` of a member with this record and this state.
    pub fn new(record: Option<&Record>, state: &Shared, peer: MemberId) -> Self {
        // A removed member must get far enough to be told of its removal.
        let is_required = record.is_some_and(|record| {
            record.is_required_of(peer, state.member(peer).as_ref()) && !state.is_removed(peer)
        });
        Self { origin: record.map(|it| it.origin), is_required, revision: state.revision().get() }
    }

    /// Compares this member's claim towards a peer with that peer's claim towards this member.
    pub fn check(self, peer: Self) -> Result<(), Mismatch> {
        let is_accepted = match (self.origin, peer.origin) {
            (Some(own), Some(other)) => own == other,
            _ => !self.is_required && !peer.is_required,
        };
        if is_accepted { Ok(()) } else { Err(Mismatch { own: self, peer }) }
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "is at revision {} and ", self.revision)?;
        match self.origin {
            Some(origin) => write!(f, "began with a restore of {origin}"),
            None => f.write_str("has no record of a restore"),
        }
    }
}

/// Two members began with different data. A majority does not prove which data is right.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error(
    "this member {own}, but the peer {peer}; keep both data directories, decide which data is \
     right, and restore it on all members with the same flags, or replace the other member"
)]
pub struct Mismatch {
    own: Claim,
    peer: Claim,
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORIGIN: Origin = Origin { revision: 7, digest: 1 };

    #[test]
    fn both_sides_reach_the_same_verdict() {
        let claim = |origin, is_required| Claim { origin, is_required, revision: 9 };
        let (none, other) = (claim(None, false), Origin { digest: 2, ..ORIGIN });
        for (one, other, is_accepted) in [
            (none, none, true),
            (claim(Some(ORIGIN), true), claim(Some(ORIGIN), true), true),
            (claim(Some(ORIGIN), false), claim(Some(other), false), false),
            (claim(Some(ORIGIN), true), none, false),
            (claim(Some(ORIGIN), false), none, true),
        ] {
            let verdicts = [one.check(other).is_ok(), other.check(one).is_ok()];
            assert_eq!(verdicts, [is_accepted; 2], "{one:?} {other:?}");
        }
    }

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
