//! The reasons why a member exits instead of starting. Each text says what both sides hold, names
//! the other machine, and gives a remedy that keeps the data.

use base::{ClusterId, MemberId};
use thiserror::Error;

use super::{Content, Removal};
use crate::origin::Origin;

const EMPTY: &str = "refusing to found an empty cluster";

const JOIN: &str =
    "join that cluster with --auto-join, or with `member add` and --initial-cluster-state=existing";

/// Why a member exits. A `peer` is the name and the URL of a listed member, and what it holds.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the texts explain the fields")]
pub enum Refusal {
    /// This empty member has started before. The text begins with etcd's, up to the colon.
    #[error(
        "member {id} has already been bootstrapped: its data directory is empty, but {peer}, and \
         has seen it start; correct --data-dir, or replace the member with --auto-join, or with \
         `member remove` and `member add`"
    )]
    StartedBefore { id: MemberId, peer: String },
    /// A listed member waits to found a cluster with restored data.
    #[error(
        "{EMPTY}: the member at {url} is restoring {content}; give this member the same \
         --restore-from"
    )]
    BesideRestoring { url: String, content: Content },
    /// A listed member is in a cluster that began with a restore.
    #[error(
        "{EMPTY}: {peer}, which began with a restore of {origin}; restore the same data for this \
         member, or {JOIN}"
    )]
    BesideRestored { peer: String, origin: Origin },
    /// A listed member is in a cluster that this member's flags would found a second time.
    #[error(
        "{EMPTY}: {peer}, which does not expect this member as a founder; {JOIN}. For a new \
         cluster, give all founders the same --initial-cluster and a new --initial-cluster-token"
    )]
    BesideCluster { peer: String },
    /// This empty member was removed from a cluster that may still run.
    #[error("{EMPTY}: {0}")]
    Removed(Removal),
    /// Another cluster has taken the place of this member's cluster.
    #[error(
        "data directory {path} {holds}, but most members of --initial-cluster form cluster \
         {other}, which expects a member at this address ({peer}): start the member with its \
         correct --data-dir, or stop the others if they have lost their data. Keep this \
         directory, which may hold the only copy; if their data is right, move it aside, and add \
         the member again or use --auto-join"
    )]
    Replaced { path: String, holds: String, other: ClusterId, peer: String },
    /// This member has `--replica`, but would vote in another cluster than a listed member's.
    #[error(
        "this member has --replica, but it is a voter, and its data directory {path} {holds}, \
         while {peer}: to become a replica of that cluster, move the directory aside and keep \
         it; to run on this data, remove --replica"
    )]
    VoterAsReplica { path: String, holds: String, peer: String },
}
