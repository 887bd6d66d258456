//! The reasons why a member exits instead of starting. Each text says what both sides hold, names
//! the other machine, and gives a remedy that keeps the data.

use base::{ClusterId, MemberId};
use thiserror::Error;

use super::{Content, Nesting, Removal};
use crate::origin::Origin;

const EMPTY: &str = "refusing to found an empty cluster";

/// Why a member exits. A `peer` is the name and the URL of a listed member, and what it holds.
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
    /// A listed member waits to found a cluster with restored data.
    #[error("{EMPTY}: the member at {url} is restoring {content}; {}", self.remedy())]
    BesideRestoring { url: String, content: Content },
    /// A listed member is in a cluster that began with a restore.
    #[error("{EMPTY}: {peer}, which began with a restore of {origin}; {}", self.remedy())]
    BesideRestored { peer: String, origin: Origin },
    /// A listed member is in a cluster that this member's flags would found a second time.
    #[error("{EMPTY}: {peer}, which does not expect this member as a founder; {}", self.remedy())]
    BesideCluster { peer: String },
    /// This empty member would hide the data of the member in whose directory it starts.
    #[error("{0}")]
    Nested(Nesting),
    /// This empty member was removed from a cluster that may still run.
    #[error("{EMPTY}: {0}")]
    Removed(Removal),
    /// Another cluster has taken the place of this member's cluster.
    #[error(
        "data directory {path} {holds}, but most members of --initial-cluster form cluster \
         {other}, which expects a member at this address ({peer}): {}",
        self.remedy()
    )]
    Replaced { path: String, holds: String, other: ClusterId, peer: String },
    /// This member has `--replica`, but would vote in another cluster than a listed member's.
    #[error(
        "this member has --replica, but it is a voter, and its data directory {path} {holds}, \
         while {peer}: {}",
        self.remedy()
    )]
    VoterAsReplica { path: String, holds: String, peer: String },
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
            Self::BesideRestoring { .. } => "give this member the same --restore-from",
            Self::BesideRestored { .. } => {
                "restore the same data for this member, or join that cluster with --auto-join, or \
                 with `member add` and --initial-cluster-state=existing"
            }
            Self::BesideCluster { .. } => {
                "join that cluster with --auto-join, or with `member add` and \
                 --initial-cluster-state=existing. For a new cluster, give all founders the same \
                 --initial-cluster and a new --initial-cluster-token"
            }
            Self::Nested(_) => Nesting::REMEDY,
            Self::Removed(_) => Removal::REMEDY,
            Self::Replaced { .. } => {
                "start the member with its correct --data-dir, or stop the others if they have \
                 lost their data. Keep this directory, which may hold the only copy; if their \
                 data is right, move it aside, and add the member again or use --auto-join"
            }
            Self::VoterAsReplica { .. } => {
                "to become a replica of that cluster, move the directory aside and keep it; to \
                 run on this data, remove --replica"
            }
        }
    }
}
