//! The one comparison that decides whether two data directories belong to the same history.
//!
//! Peers apply it to each raft connection, [`super::Data`] to each witness, and `utl rescue` to
//! the directories that it is given.
//!
//! *Invariants.* [`History::compare`] gives the same verdict on both sides.

use std::fmt;

use base::mutant;
use base::{ClusterId, MemberId};
use serde::{Deserialize, Serialize};
use store::{Member, Shared};
use thiserror::Error;

use super::{Founding, Stamps};
use crate::origin::{Origin, Record};

/// What is known about the history of one data directory. etcd shows only its cluster ID.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct History {
    /// The cluster ID.
    pub cluster: Option<u64>,
    /// `None` if the member knows of no restore.
    pub origin: Option<Origin>,
    /// Whether the other side must have an origin too.
    pub is_required: bool,
    /// The current revision, or 0 if it is unknown. It only appears in messages.
    pub revision: i64,
    /// The stamps of the founders.
    pub founding: Option<Founding>,
    /// Whether the member leads its cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_leader: bool,
}

impl History {
    /// The history of a directory of which only the cluster ID is known.
    pub fn of_cluster(cluster: ClusterId) -> Self {
        Self { cluster: Some(cluster.get()), ..Self::default() }
    }

    /// What a running member shows to the member `peer`, or to anyone who asks.
    pub fn new(
        cluster: ClusterId,
        restore: Option<&Record>,
        stamps: &Stamps,
        state: &Shared,
        peer: Option<MemberId>,
    ) -> Self {
        let history = Self::of(cluster, restore, stamps, &state.members(), peer);
        Self { revision: state.revision().get(), ..history }
    }

    /// Like [`Self::new`], without a revision, for a state that lists `members`.
    pub fn of(
        cluster: ClusterId,
        restore: Option<&Record>,
        stamps: &Stamps,
        members: &[Member],
        peer: Option<MemberId>,
    ) -> Self {
        let is_required = restore.zip(peer).is_some_and(|(record, peer)| {
            record.is_required_of(peer, members.iter().find(|it| it.id == peer))
        });
        let (origin, founding) = (restore.map(|it| it.origin), Some(stamps.founding(members)));
        Self { origin, is_required, founding, ..Self::of_cluster(cluster) }
    }

    /// Fails if the two are known to be different histories.
    pub fn compare(&self, other: &Self) -> Result<(), Difference> {
        if self.cluster.zip(other.cluster).is_some_and(|(own, other)| own != other) {
            return Err(Difference::Cluster);
        }
        let has_same_origin = match (self.origin, other.origin) {
            (Some(own), Some(other)) => own == other,
            (None, None) => true,
            (Some(_), None) => !self.is_required && !other.is_empty_founder(),
            (None, Some(_)) => !other.is_required && !self.is_empty_founder(),
        };
        mutant!(OriginIgnored, let has_same_origin = true);
        if !has_same_origin {
            return Err(Difference::Origin);
        }
        let foundings = self.founding.as_ref().zip(other.founding.as_ref());
        match foundings.and_then(|(own, other)| own.conflict(other)) {
            Some(founder) => Err(Difference::Founding(founder)),
            None => Ok(()),
        }
    }

    /// Whether a directory without an origin was just founded. Its first entries look like those of
    /// a restore, so a restored leader would append to them instead of sending its data.
    fn is_empty_founder(&self) -> bool {
        mutant!(EmptyFounderAdmitted, return false);
        self.founding.as_ref().is_some_and(|it| it.is_blank)
    }

    /// Like [`Self::compare`], with an error for the log of a member that refuses a connection.
    pub fn admit(&self, peer: &Self) -> Result<(), Box<Mismatch>> {
        let mismatch = |difference| Mismatch { difference, own: self.clone(), peer: peer.clone() };
        self.compare(peer).map_err(|difference| Box::new(mismatch(difference)))
    }

    /// Whether `--force-new-cluster` has removed `member` in this history.
    pub fn has_evicted(&self, member: MemberId) -> bool {
        self.founding.as_ref().is_some_and(|it| it.evicted.contains(&member.get()))
    }

    /// Whether a member that has reached a quorum of its `members` must stop, because the leader of
    /// a second quorum with its cluster ID has called, and knows its ID from another directory.
    pub fn is_superseded_by(&self, caller: &Self, members: &[Member]) -> bool {
        mutant!(SupersededServes, return false);
        let foundings = self.founding.as_ref().zip(caller.founding.as_ref());
        foundings.is_some_and(|(own, other)| {
            other.started.contains(&own.member)
                // A fellow member that still leads another history is about to miss its quorum.
                && !members.iter().any(|it| it.id.get() == other.member)
                // A forced member has superseded those that know nothing of the fork.
                && other.evicted.is_superset(&own.evicted)
        }) && caller.is_leader
            && self.compare(caller).is_err_and(|it| it != Difference::Cluster)
    }

    /// Says what this side holds, as the predicate of a sentence.
    pub fn holds(&self, difference: Difference) -> String {
        let revision = (self.revision > 0).then(|| format!("is at revision {}", self.revision));
        let beginning = match (difference, self.origin) {
            (Difference::Origin, Some(origin)) => Some(format!("began with a restore of {origin}")),
            (Difference::Origin, None) => Some("has no record of a restore".to_owned()),
            (Difference::Cluster, _) => {
                self.cluster.map(|id| format!("belongs to cluster {}", ClusterId(id)))
            }
            (Difference::Founding(founder), _) => {
                let stamp = self.founding.as_ref().and_then(|it| it.stamps.get(&founder.get()));
                let evicted = self.founding.iter().flat_map(|it| &it.evicted);
                let evicted =
                    Vec::from_iter(evicted.map(|id| MemberId(*id).to_string())).join(", ");
                Some(match stamp {
                    _ if !evicted.is_empty() => {
                        format!("has gone on without {evicted} after --force-new-cluster")
                    }
                    Some(stamp) => format!("knows member {founder} by the stamp {:x}", stamp.0),
                    None => format!("knows member {founder} without a stamp"),
                })
            }
        };
        Vec::from_iter(revision.into_iter().chain(beginning)).join(" and ")
    }
}

/// The evidence that two directories have different histories.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Difference {
    /// Their cluster IDs differ.
    Cluster,
    /// They have the same IDs, but did not begin with the same restore.
    Origin,
    /// They have the same IDs, but this founder has had a different directory in each, or
    /// `--force-new-cluster` has replaced this member's stamp in one.
    Founding(MemberId),
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Cluster => "another cluster",
            Self::Origin => "a cluster that has the same IDs, but began with other data",
            Self::Founding(_) => {
                "a cluster that has the same IDs, but was founded separately or has split off"
            }
        })
    }
}

/// Why a member refuses a connection. A majority does not prove which data is right.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "this member {}, but the peer {}, so the peer is in {difference}; keep both data directories, \
     decide which data is right, and restore it on all members with the same flags, or replace \
     the other member",
    own.holds(*difference),
    peer.holds(*difference)
)]
pub struct Mismatch {
    difference: Difference,
    own: History,
    peer: History,
}
