//! The reasons why a member exits instead of starting. Each text says what both sides hold, names
//! the other machine, and gives a remedy that keeps the data.

use base::MemberId;
use thiserror::Error;

use super::Nesting;

/// Why a member exits. A `peer` is the name and the URL of another member, and what it holds.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the texts explain the fields")]
pub enum Refusal {
    /// This empty member has started before. The text begins with etcd's, up to the colon.
    #[error(
        "member {id} has already been bootstrapped: its data directory is empty, but {peer}, and \
         has seen it start; {}",
        self.remedy()
    )]
    StartedBefore { id: MemberId, peer: String },
    /// This empty member would hide the data of the member in whose directory it starts.
    #[error("{0}")]
    Nested(Nesting),
    /// See [`super::History::is_superseded_by`].
    #[error(
        "the leader at {urls} has this cluster ID, and knows this member from another data \
         directory: it {leader}, while this member {holds}; {}",
        self.remedy()
    )]
    Superseded { urls: String, leader: String, holds: String },
    /// This member has `--replica`, but would vote in another cluster than a listed member's.
    #[error(
        "this member has --replica, but it is a voter, and its data directory {holds}, while \
         {peer}: {}",
        self.remedy()
    )]
    VoterAsReplica { holds: String, peer: String },
}

impl Refusal {
    /// What the operator can do without losing data. The refusal's text ends with it.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub const fn remedy(&self) -> &'static str {
        match self {
            Self::StartedBefore { .. } => {
                "correct --data-dir, or replace the member with --auto-join, or with `member \
                 remove` and `member add`"
            }
            Self::Nested(_) => Nesting::REMEDY,
            Self::Superseded { .. } => {
                "keep this directory, which may hold later writes. If the leader's data is right, \
                 move the directory aside and replace this member; otherwise stop the members of \
                 that cluster, and start this one again"
            }
            Self::VoterAsReplica { .. } => {
                "to become a replica of that cluster, move the directory aside and keep it; to \
                 run on this data, remove --replica"
            }
        }
    }
}
