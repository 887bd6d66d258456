//! Names the members whose data differs, from one round of digests or hashes. Digests belong to one
//! log entry. Hashes do not, so their round has these steps:
//!
//! ```text
//!  own hash ─► each peer: linearizable read, hash ─► own linearizable read ─► own revisions
//! ```
//!
//! *Invariants.* In this order, each peer answers from a log index between those of this member's
//! two views. Lag therefore explains no difference, not even a lower revision.
//!
//! *Absent.* Requests, pacing and reports, which are in the server's `features::corruption`.

use std::collections::{BTreeMap, BTreeSet};

use base::{Comparison, HashKv, MemberId, Revision};
use store::Digests;

use super::corrupt::{NoHash, PeerHash};

/// How a member's data relates to this member's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Data {
    /// No difference was found.
    Equal,
    /// The member has a lower revision.
    Behind,
    /// The member has the same history, followed by more revisions.
    Ahead,
    /// The member has another compaction revision.
    OtherCompaction,
    /// The member has this other hash.
    OtherHash(u32),
    /// The member has this other digest.
    OtherDigest(u64),
}

/// This member's side of a round of hashes.
#[derive(Debug, Clone, Copy)]
pub struct Own {
    /// The hash at the start.
    pub hash: HashKv,
    /// The revision at the end.
    pub revision: Revision,
    /// The compaction revision at the end.
    pub compacted: Revision,
}

/// The revision to ask the peers for. At a compaction's revision, a member may answer with its
/// cached hash from before that compaction, and it withholds an ambiguous hash. Asking for 0, the
/// newest revision, avoids both.
pub fn revision_to_ask(own: HashKv) -> Revision {
    let is_served = own.hash_revision > own.compact_revision && own.is_unambiguous();
    if is_served { own.hash_revision } else { Revision(0) }
}

impl Own {
    /// Classifies a peer's answer. Returns `None` if the answer proves nothing.
    pub fn compare(&self, answer: &Result<PeerHash, NoHash>) -> Option<Data> {
        let (has_moved, asked) =
            (self.revision != self.hash.hash_revision, revision_to_ask(self.hash));
        if self.compacted != self.hash.compact_revision || (has_moved && asked == Revision(0)) {
            return None;
        }
        let peer = match answer {
            Err(NoHash::Failed(_) | NoHash::ClusterIdMismatch) => return None,
            Err(NoHash::FutureRevision) => return Some(Data::Behind),
            Err(NoHash::Compacted) => return Some(Data::OtherCompaction),
            Ok(peer) => peer,
        };
        let theirs = peer.at(asked);
        // The cached hash of a compaction at 0 does not tell the peer's present compaction.
        let has_other_compaction = theirs.hash_revision > Revision(0)
            && theirs.compact_revision.get().max(0) != self.compacted.get().max(0);
        match self.hash.compare(theirs) {
            _ if has_other_compaction => Some(Data::OtherCompaction),
            Comparison::Different => Some(Data::OtherHash(peer.hash)),
            _ if peer.revision < self.hash.hash_revision => Some(Data::Behind),
            _ if peer.revision > self.revision => Some(Data::Ahead),
            Comparison::Equal => Some(Data::Equal),
            Comparison::Incomparable => None,
        }
    }
}

/// The result for every member, this one included. `None` if a member was not compared.
pub type Round = BTreeMap<MemberId, Option<Data>>;

/// Classifies the peers' digests, which belong to the same entry as `own`. All are compared at one
/// compaction: the newest of those that most peers have finished.
pub fn compare_digests(own: &Digests, peers: &[(MemberId, Option<Digests>)]) -> Round {
    let answers = || peers.iter().filter_map(|(_, digests)| digests.as_ref());
    let holders = |at| answers().filter(|peer| peer.sums.contains_key(at)).count();
    let common = own.sums.iter().max_by_key(|(at, _)| holders(*at));
    let compare = |peer: &Digests| {
        if peer.compacted != own.compacted {
            return Some(Data::OtherCompaction);
        }
        let (at, expected) = common?;
        let found = peer.sums.get(at)?;
        Some(if found == expected { Data::Equal } else { Data::OtherDigest(*found) })
    };
    peers.iter().map(|(id, digests)| (*id, digests.as_ref().and_then(compare))).collect()
}

/// The members that contradict a majority or, without a majority, each other. A member stays in
/// `reported` until it agrees with a majority or leaves the cluster.
pub fn diverged(round: &Round, reported: &BTreeSet<MemberId>) -> BTreeSet<MemberId> {
    let all = || round.values().flatten();
    let majority = all().find(|data| 2 * all().filter(|it| it == data).count() > round.len());
    // The absence of a good member must not turn a known difference against the other good ones.
    let unreported = round.iter().filter(|(id, _)| !reported.contains(id));
    let kinds: BTreeSet<_> = unreported.filter_map(|(_, data)| *data).collect();
    let is_named = |id, data: &Option<Data>| match (data, majority) {
        (Some(data), Some(majority)) => data != majority,
        (Some(_), None) if kinds.len() > 1 => true,
        _ => reported.contains(id),
    };
    round.iter().filter(|(id, data)| is_named(*id, data)).map(|(id, _)| *id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_are_compared_while_a_compaction_runs() {
        let of = |compacted, sums: &[_]| Digests {
            compacted,
            sums: sums.iter().copied().collect(),
            role_order: None,
        };
        let own = of(9, &[(3, 30), (5, 50), (9, 90)]);
        let check = |one, other, expected: [Option<Data>; 2]| {
            let peers = [(MemberId(1), Some(one)), (MemberId(2), Some(other))];
            assert_eq!(Vec::from_iter(compare_digests(&own, &peers).into_values()), expected);
        };
        let (equal, other) = (Some(Data::Equal), Some(Data::OtherDigest(51)));
        check(own.clone(), of(9, &[(3, 30)]), [equal, equal]);
        check(of(9, &[(5, 51), (9, 91)]), of(9, &[(3, 31), (5, 51)]), [other, other]);
        check(of(9, &[(3, 31), (9, 90)]), of(9, &[]), [equal, None]);
        check(own.clone(), of(8, &[(8, 80)]), [equal, Some(Data::OtherCompaction)]);
    }

    #[test]
    fn writes_and_compactions_during_a_round_are_no_difference() {
        let (compact_revision, hash_revision) = (Revision(3), Revision(10));
        let hash = HashKv { hash: 7, compact_revision, hash_revision, has_keys: true };
        let own = Own { hash, revision: Revision(12), compacted: Revision(3) };
        let peer = |hash, compacted, at| {
            Ok(PeerHash { hash, compact_revision: Revision(compacted), revision: Revision(at) })
        };
        assert_eq!(own.compare(&peer(7, 3, 12)), Some(Data::Equal));
        assert_eq!(own.compare(&peer(7, 3, 13)), Some(Data::Ahead));
        assert_eq!(own.compare(&peer(8, 3, 10)), Some(Data::OtherHash(8)));
        assert_eq!(own.compare(&peer(8, 4, 10)), Some(Data::OtherCompaction));
        assert_eq!(Own { compacted: Revision(4), ..own }.compare(&peer(8, 4, 10)), None);
        let empty =
            Own { hash: HashKv { has_keys: false, ..hash }, revision: hash_revision, ..own };
        assert_eq!(empty.compare(&peer(8, 3, 10)), None);
        assert_eq!(empty.compare(&peer(7, 3, 10)), Some(Data::Equal));
        let hash = HashKv { hash_revision: Revision(3), ..hash };
        assert_eq!(Own { hash, ..own }.compare(&peer(8, 3, 11)), None);
        // The peer still has the cached hash of a compaction at 0.
        let idle = Own { hash, revision: Revision(3), ..own };
        assert_eq!(idle.compare(&peer(1_084_519_789, -1, 3)), None);
        assert_eq!(idle.compare(&peer(8, -1, 3)), Some(Data::OtherCompaction));
    }

    #[test]
    fn the_minority_is_named_until_it_agrees_or_leaves() {
        let check = |round: &[Option<Data>], reported: &[u64], expected: &[u64]| {
            let ids = |ids: &[u64]| ids.iter().copied().map(MemberId).collect::<BTreeSet<_>>();
            let round = (1..).map(MemberId).zip(round.iter().copied()).collect();
            assert_eq!(diverged(&round, &ids(reported)), ids(expected), "{round:?}");
        };
        let (equal, other) = (Some(Data::Equal), Some(Data::Behind));
        check(&[equal, other, other], &[], &[1]);
        check(&[equal, None, None], &[], &[]);
        check(&[equal, None, other], &[], &[1, 3]);
        check(&[equal, equal, other], &[1, 3], &[3]);
        check(&[equal, None, other], &[3], &[3]);
        check(&[equal, equal, None], &[3], &[3]);
        check(&[equal, equal, equal], &[3], &[]);
        check(&[equal, equal], &[3], &[]);
    }
}
