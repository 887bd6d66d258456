//! The durable state of `--auto-join`, and the status that a member derives from it for its peers.
//!
//! ```text
//!  (no file) ─► nonce ─┬─► nonce, founders ─► the WAL is created ─► founders
//!                      └─► a new nonce ─────► the WAL is created ─► (nothing)
//! ```
//!
//! *Invariants.* The nonce is erased before the member first takes part in raft. A member that
//! later loses only its WAL therefore cannot be mistaken for the founder that it once was.

use base::{ClusterId, mutant};
use serde::{Deserialize, Serialize};
use store::identity::member_id;

use super::{Content, Settings, Staged, Waiting};

/// A random number that identifies one empty data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Nonce(pub u64);

/// Identifies a list of members and a cluster token. etcd uses it as the cluster ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Fingerprint(pub u64);

/// The hash of a cluster token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TokenHash(pub u64);

impl TokenHash {
    /// The hash of `token`.
    pub fn of(token: &str) -> Self {
        Self(member_id(&[], token).get())
    }
}

/// The data directories that were all empty at one instant, and may therefore found a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Founders {
    /// The configuration that all founders had.
    pub fingerprint: Fingerprint,
    /// One nonce for each listed member.
    pub nonces: Vec<Nonce>,
    /// The cluster ID, which depends on the nonces. A stored record may lack it.
    pub cluster: Option<u64>,
    /// The first revision of a restored cluster: the highest that a founder has proposed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub raised: Option<i64>,
}

impl Founders {
    /// The ID of the cluster that these directories found.
    pub fn cluster_id(&self) -> ClusterId {
        ClusterId(self.cluster.unwrap_or(self.fingerprint.0))
    }
}

/// What a member stores in its data directory. The default stands for a missing file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Record {
    /// Set until the member starts for the first time.
    pub nonce: Option<Nonce>,
    /// Set if the member has decided to found the cluster.
    pub founders: Option<Founders>,
    /// The token with which the member has founded or joined its cluster.
    pub token: Option<TokenHash>,
    /// The cluster ID that follows from the last survey in which all members were empty.
    pub seen: Option<u64>,
    /// The cluster whose membership this member has begun to change.
    pub joining: Option<u64>,
    /// Whether the previous start had `--force-new-cluster`.
    #[serde(default)]
    pub had_force_flag: bool,
    /// Whether that flag has acted or met an empty member, and every start since then has had it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_force_used: bool,
    /// Whether the member has joined with `--replica`. It then never promotes itself, even if a
    /// later start lacks the flag.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_replica: bool,
    /// Set if the data comes from `--restore-from`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore: Option<Staged>,
    /// The note that a removed member has left. It has its own file, which outlives the others.
    #[serde(skip)]
    pub removal: Option<Removal>,
}

/// What a member with `--auto-join` leaves in its data directory when it is removed. The remaining
/// members no longer call it, so nothing else would keep it from founding their cluster again.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Removal {
    /// The cluster that the member has left.
    pub cluster: u64,
    /// The member's token at that time.
    pub token: TokenHash,
    /// The remaining voters, in the syntax of `--initial-cluster`.
    pub voters: String,
}

impl Record {
    /// Whether the member has decided to found a cluster, but has not started yet. If it has a WAL,
    /// that WAL may be incomplete.
    pub const fn is_founding(&self) -> bool {
        self.nonce.is_some() && self.founders.is_some()
    }

    /// Fails after a removal, unless a new token or a restore shows that another cluster is wanted.
    pub(crate) fn check_not_removed(&self, settings: &Settings) -> Result<(), Waiting> {
        let applies = |it: &Removal| it.token == settings.token_hash() && self.restore.is_none();
        mutant!(RemovalForgotten, return Ok(()));
        self.removal.clone().filter(applies).map_or(Ok(()), |it| Err(Waiting::Removed(it)))
    }

    pub(super) fn content(&self) -> Option<Content> {
        self.restore.as_ref().map(|staged| staged.content)
    }

    /// The status that the member reports to its peers once this record is durable.
    /// `cluster` is the ID in its WAL, if it has one.
    pub fn status(&self, settings: &Settings, cluster: Option<ClusterId>) -> Status {
        // The log of another cluster may have been put beside this record.
        let named =
            self.founders.as_ref().map(Founders::cluster_id).or(self.joining.map(ClusterId));
        if named.zip(cluster).is_some_and(|(named, found)| named != found) {
            return Self::default().status(settings, cluster);
        }
        let token = self.token.or(Some(settings.token_hash()));
        match (self.nonce, self.founders.clone(), cluster.map(ClusterId::get)) {
            (Some(nonce), None, None) => Status::Empty {
                nonce,
                fingerprint: settings.fingerprint(),
                token,
                seen: self.seen,
                restore: self.content(),
                raised: self.restore.as_ref().map(|staged| staged.raised),
            },
            (_, founders, cluster) => Status::HasData { founders, token, cluster },
        }
    }
}

/// What a member reports about its data directory.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum Status {
    /// The member belongs to no cluster.
    Empty {
        /// Identifies the member's data directory.
        nonce: Nonce,
        /// Identifies the member's configuration.
        fingerprint: Fingerprint,
        /// The recorded token.
        token: Option<TokenHash>,
        /// See [`Record::seen`].
        seen: Option<u64>,
        /// The data with which the member would found the cluster.
        #[serde(skip_serializing_if = "Option::is_none")]
        restore: Option<Content>,
        /// See [`Staged::raised`].
        #[serde(skip_serializing_if = "Option::is_none")]
        raised: Option<i64>,
    },
    /// The member belongs to a cluster.
    HasData {
        /// Set if the member founded the cluster with `--auto-join`.
        founders: Option<Founders>,
        /// The recorded token, or the configured one if `--auto-join` did not create the directory.
        token: Option<TokenHash>,
        /// The cluster ID in the member's WAL.
        cluster: Option<u64>,
    },
}

impl Status {
    /// The status of a member that does not report one.
    pub const UNREPORTED: Self = Self::HasData { founders: None, token: None, cluster: None };
}
