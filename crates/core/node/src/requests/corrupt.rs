//! The corruption check: compares the hashes of the members' key-value histories.
//!
//! ```text
//!  own hash ──┐
//!             ├─► initial / periodic / CompactionCheck ─► findings (for the log), alarms
//!  peers' ────┘
//! ```
//!
//! *Invariants.* Only [`HashKv::compare`] decides that two hashes differ.
//!
//! *Absent.* Asking the members, raising alarms.
//!
//! *Contract.* `server/etcdserver/corrupt.go` of etcd v3.7.

use std::collections::BTreeMap;

use base::{Comparison, HashKv, MemberId, Revision};
use proto::Rejected;
use thiserror::Error;

/// The hash that another member reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerHash {
    /// The hash of the member's history.
    pub hash: u32,
    /// The member's compaction revision when it computed the hash.
    pub compact_revision: Revision,
    /// The member's newest revision.
    pub revision: Revision,
}

impl PeerHash {
    /// This answer to a request for revision `asked`, in the form that can be compared.
    pub fn at(self, asked: Revision) -> HashKv {
        HashKv::of_answer(asked, self.hash, self.compact_revision, self.revision)
    }

    /// Compares this answer with `own`, at whose revision it was requested.
    fn compare(self, own: HashKv) -> Comparison {
        own.compare(self.at(own.hash_revision))
    }
}

/// The reasons why another member returned no hash.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum NoHash {
    /// The member has not reached the requested revision yet.
    #[error("{}", Rejected::FutureRevision)]
    FutureRevision,
    /// The member has already compacted the requested revision.
    #[error("{}", Rejected::Compacted)]
    Compacted,
    /// The member belongs to another cluster.
    #[error("{}", Rejected::ClusterIdMismatch)]
    ClusterIdMismatch,
    /// The request failed.
    #[error("{0}")]
    Failed(String),
}

/// The result of asking another member for its hash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The member that was asked.
    pub member: MemberId,
    /// The member's hash, or the reason why it returned none.
    pub answer: Result<PeerHash, NoHash>,
}

/// A result of a corruption check, to be logged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    /// At startup: a member has a different hash for the same revisions.
    Different(MemberId, PeerHash),
    /// At startup: a member has a different hash, but also a different compaction revision.
    DifferentCompaction(MemberId, PeerHash),
    /// At startup: a member returned no hash.
    Silent(MemberId, NoHash),
    /// This member's own hash of unchanged data has changed.
    OwnChanged(HashKv),
    /// A follower has a higher revision than the leader.
    RevisionAhead(MemberId, PeerHash),
    /// A follower has a higher compaction revision than the leader.
    CompactionAhead(MemberId, PeerHash),
    /// A follower has a different hash than the leader for the same revisions.
    Mismatch(MemberId, PeerHash),
    /// A member could not be compared, for the given reason.
    Skipped(MemberId, String),
    /// A hash, the members that reported it, and whether a majority reported another hash.
    Minority(u32, Vec<MemberId>, bool),
    /// No hash was reported by a majority of the members.
    NoMajority,
    /// Only some peers could be compared: their number, and the number of all peers.
    Incomplete(usize, usize),
    /// All peers agree with the leader; holds the number of peers.
    Agreed(usize),
}

/// The check at startup. Returns whether this member's data differs from another member's.
pub fn initial(own: HashKv, peers: &[Peer]) -> (bool, Vec<Finding>) {
    let mut is_corrupt = false;
    let mut findings = Vec::new();
    for peer in peers {
        match &peer.answer {
            Ok(theirs) if theirs.compare(own) == Comparison::Different => {
                is_corrupt = true;
                findings.push(Finding::Different(peer.member, *theirs));
            }
            Ok(theirs)
                if theirs.hash != own.hash && theirs.compact_revision != own.compact_revision =>
            {
                findings.push(Finding::DifferentCompaction(peer.member, *theirs));
            }
            Ok(_) | Err(NoHash::Failed(_)) => {}
            Err(no_hash) => findings.push(Finding::Silent(peer.member, no_hash.clone())),
        }
    }
    (is_corrupt, findings)
}

/// The leader's periodic check. `before` is the leader's hash when it asked the members. `after`
/// is its hash after a later linearizable read. Returns the first inconsistent member, which gets
/// the alarm.
pub fn periodic(
    own: MemberId,
    before: HashKv,
    peers: &[Peer],
    after: HashKv,
) -> (Option<MemberId>, Vec<Finding>) {
    let mut alarm = None;
    let mut findings = Vec::new();
    let mut accuse = |member: MemberId, finding| {
        alarm.get_or_insert(member);
        findings.push(finding);
    };
    if before.compare(after) == Comparison::Different {
        accuse(own, Finding::OwnChanged(after));
    }
    for peer in peers {
        let Ok(theirs) = peer.answer else { continue };
        if theirs.revision > after.hash_revision {
            accuse(peer.member, Finding::RevisionAhead(peer.member, theirs));
        }
        if theirs.compact_revision > after.compact_revision {
            accuse(peer.member, Finding::CompactionAhead(peer.member, theirs));
        }
        if theirs.compare(before) == Comparison::Different {
            accuse(peer.member, Finding::Mismatch(peer.member, theirs));
        }
    }
    (alarm, findings)
}

/// The leader's comparison of the hashes that each member computes at every compaction.
#[derive(Debug, Default)]
pub struct CompactionCheck {
    /// The newest compaction revision at which all members agreed.
    agreed: Revision,
}

/// The result of comparing one compaction's hashes.
#[derive(Debug, PartialEq, Eq)]
pub struct Verdict {
    /// The members that get an alarm; [`MemberId::NONE`] if no majority shows which are wrong.
    pub alarms: Vec<MemberId>,
    /// The findings to log.
    pub findings: Vec<Finding>,
    /// Whether older compactions need not be compared.
    pub is_final: bool,
}

impl CompactionCheck {
    /// Selects from the stored `hashes` those that still need comparing, newest first.
    pub fn due(&self, mut hashes: Vec<HashKv>) -> Vec<HashKv> {
        hashes.retain(|hash| hash.hash_revision > self.agreed);
        hashes.sort_by_key(|hash| std::cmp::Reverse(hash.hash_revision));
        hashes
    }

    /// Compares the hashes of one compaction. `peers` are all other members.
    pub fn compare(&mut self, own: MemberId, leader: HashKv, peers: &[Peer]) -> Verdict {
        let mut groups = BTreeMap::from([(leader.hash, vec![own])]);
        let mut findings = Vec::new();
        let mut compared = 0;
        for peer in peers {
            match &peer.answer {
                Err(_) => {
                    findings.push(Finding::Skipped(peer.member, "no response".to_owned()));
                }
                Ok(theirs) if theirs.compare(leader) == Comparison::Incomparable => {
                    let reason = match theirs.compact_revision == leader.compact_revision {
                        true => "no key exists at this revision".to_owned(),
                        false => format!(
                            "the peer's CompactRevision {} doesn't match leader's CompactRevision {}",
                            theirs.compact_revision, leader.compact_revision
                        ),
                    };
                    findings.push(Finding::Skipped(peer.member, reason));
                }
                Ok(theirs) => {
                    compared += 1;
                    groups.entry(theirs.hash).or_default().push(peer.member);
                }
            }
        }
        if groups.len() == 1 {
            let is_final = compared == peers.len();
            if is_final {
                self.agreed = self.agreed.max(leader.hash_revision);
                findings.push(Finding::Agreed(compared));
            } else {
                findings.push(Finding::Incomplete(compared, peers.len()));
            }
            return Verdict { alarms: Vec::new(), findings, is_final };
        }
        let quorum = peers.len().div_ceil(2) + 1;
        let majority =
            groups.iter().find(|(_, members)| members.len() >= quorum).map(|(hash, _)| *hash);
        let mut alarms = Vec::new();
        match majority {
            Some(majority) => {
                groups.remove(&majority);
                alarms.extend(groups.values().flatten().copied());
            }
            None => {
                alarms.push(MemberId::NONE);
                findings.push(Finding::NoMajority);
            }
        }
        let minority = |(hash, members)| Finding::Minority(hash, members, majority.is_some());
        findings.extend(groups.into_iter().map(minority));
        Verdict { alarms, findings, is_final: true }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: MemberId = MemberId(1);

    fn hash(hash: u32, compact: i64, at: i64) -> HashKv {
        let (compact_revision, hash_revision) = (Revision(compact), Revision(at));
        HashKv { hash, compact_revision, hash_revision, has_keys: true }
    }

    fn hashed(member: u64, hash: u32, compact: i64, revision: i64) -> Peer {
        let (compact_revision, revision) = (Revision(compact), Revision(revision));
        Peer { member: MemberId(member), answer: Ok(PeerHash { hash, compact_revision, revision }) }
    }

    fn silent(member: u64, no_hash: NoHash) -> Peer {
        Peer { member: MemberId(member), answer: Err(no_hash) }
    }

    #[test]
    fn a_member_starts_unless_the_same_history_has_another_hash() {
        let own = hash(7, 3, 10);
        let (is_corrupt, findings) = initial(
            own,
            &[
                hashed(2, 7, 3, 12),
                hashed(3, 8, 2, 12),
                silent(4, NoHash::FutureRevision),
                silent(5, NoHash::Failed("refused".into())),
            ],
        );
        assert!(!is_corrupt);
        assert_eq!(findings.len(), 2);
        let (is_corrupt, findings) = initial(own, &[hashed(2, 8, 3, 10)]);
        assert!(is_corrupt);
        assert!(matches!(findings[..], [Finding::Different(MemberId(2), _)]));
    }

    #[test]
    fn a_follower_must_not_be_ahead_or_differ() {
        let (before, after) = (hash(7, 3, 10), hash(9, 4, 11));
        let check = |peers: &[Peer]| periodic(OWN, before, peers, after);
        assert_eq!(check(&[hashed(2, 7, 3, 11), hashed(3, 0, 4, 11)]).0, None);
        assert_eq!(check(&[hashed(2, 7, 3, 12)]).0, Some(MemberId(2)));
        assert_eq!(check(&[hashed(2, 7, 5, 10)]).0, Some(MemberId(2)));
        assert_eq!(check(&[hashed(3, 8, 3, 10), hashed(2, 8, 3, 10)]).0, Some(MemberId(3)));
        assert_eq!(check(&[silent(2, NoHash::Compacted)]).0, None);
    }

    #[test]
    fn the_leader_gets_the_alarm_if_its_own_hash_changes() {
        let check = |after| periodic(OWN, hash(7, 3, 10), &[], after).0;
        assert_eq!(check(hash(8, 3, 10)), Some(OWN));
        assert_eq!(check(hash(8, 4, 10)), None);
        assert_eq!(check(hash(8, 3, 11)), None);
    }

    #[test]
    fn no_check_draws_a_verdict_from_a_store_without_keys() {
        let own = HashKv { has_keys: false, ..hash(7, 3, 10) };
        let peers = [hashed(2, 8, 3, 10), hashed(3, 8, 3, 10)];
        assert_eq!(initial(own, &peers), (false, Vec::new()));
        assert_eq!(periodic(OWN, own, &peers, own).0, None);
        assert_eq!(CompactionCheck::default().compare(OWN, own, &peers).alarms, []);
    }

    #[test]
    fn the_majority_hash_decides_the_alarms() {
        let verdict =
            |peers: &[Peer]| CompactionCheck::default().compare(OWN, hash(7, 3, 10), peers);
        let alarms = |peers: &[Peer]| verdict(peers).alarms;
        assert_eq!(alarms(&[hashed(2, 7, 3, 10), hashed(3, 8, 3, 10)]), [MemberId(3)]);
        assert_eq!(alarms(&[hashed(2, 8, 3, 10), hashed(3, 8, 3, 10)]), [OWN]);
        assert_eq!(alarms(&[hashed(2, 8, 3, 10)]), [MemberId::NONE]);
        assert_eq!(alarms(&[hashed(2, 8, 3, 10), hashed(3, 9, 3, 10)]), [MemberId::NONE]);
        // A member that could not be compared still counts for the quorum.
        let absent = silent(4, NoHash::FutureRevision);
        let four = [hashed(2, 7, 3, 10), hashed(3, 8, 3, 10), absent];
        assert_eq!(alarms(&four), [MemberId::NONE]);
        let five = [&four[..], &[hashed(5, 7, 3, 10)]].concat();
        assert_eq!(alarms(&five), [MemberId(3)]);
    }

    #[test]
    fn agreed_compactions_are_not_compared_again() {
        let mut check = CompactionCheck::default();
        let hashes = vec![hash(1, -1, 5), hash(2, 5, 9), hash(3, 9, 12)];
        let at = |hashes: Vec<HashKv>| -> Vec<_> {
            hashes.iter().map(|hash| hash.hash_revision.0).collect()
        };
        assert_eq!(at(check.due(hashes.clone())), [12, 9, 5]);
        // A member has not reached the newest compaction yet, so the previous one is compared.
        let verdict = check.compare(OWN, hashes[2], &[silent(2, NoHash::FutureRevision)]);
        assert!(!verdict.is_final && verdict.alarms.is_empty());
        let verdict = check.compare(OWN, hashes[1], &[hashed(2, 2, 5, 12)]);
        assert!(verdict.is_final && verdict.alarms.is_empty());
        assert_eq!(at(check.due(hashes.clone())), [12]);
        // Hashes that follow different compactions cannot be compared.
        let verdict = check.compare(OWN, hashes[2], &[hashed(2, 8, 5, 12)]);
        assert!(!verdict.is_final && verdict.alarms.is_empty());
    }
}
