//! The durable state of `--auto-join`, and the status that a member derives from it for its peers.
//!
//! ```text
//!  (no file) ─► nonce ─┬─► nonce, founders ─► the WAL is created ─► founders
//!                      └─► a new nonce ─────► the WAL is created ─► (nothing)
//! ```
//!
//! *Invariants.* The nonce is erased before the member first takes part in raft. A member that
//! later loses only its WAL therefore cannot be mistaken for the founder that it once was.

use serde::{Deserialize, Serialize};

/// A random number that identifies one empty data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Nonce(pub u64);

/// Identifies a list of members and a cluster token. It is the ID of the cluster that they found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint(pub u64);

/// The data directories that were all empty at one instant, and may therefore found a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founders {
    /// The configuration that all founders had.
    pub fingerprint: Fingerprint,
    /// One nonce for each listed member.
    pub nonces: Vec<Nonce>,
}

/// What a member stores in its data directory. The default stands for a missing file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Set until the member starts for the first time.
    pub nonce: Option<Nonce>,
    /// Set if the member has decided to found the cluster.
    pub founders: Option<Founders>,
}

impl Record {
    /// Whether the member has decided to found a cluster, but has not started yet. If it has a WAL,
    /// that WAL may be incomplete.
    pub const fn is_founding(&self) -> bool {
        self.nonce.is_some() && self.founders.is_some()
    }

    /// The status that the member reports to its peers once this record is durable.
    pub fn status(&self, fingerprint: Fingerprint) -> Status {
        match (self.nonce, &self.founders) {
            (Some(nonce), None) => Status::Empty { nonce, fingerprint },
            (_, founders) => Status::HasData { founders: founders.clone() },
        }
    }
}

/// What a member reports about its data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum Status {
    /// The member belongs to no cluster.
    Empty {
        /// Identifies the member's data directory.
        nonce: Nonce,
        /// Identifies the member's configuration.
        fingerprint: Fingerprint,
    },
    /// The member belongs to a cluster.
    HasData {
        /// Set if the member founded the cluster with `--auto-join`.
        founders: Option<Founders>,
    },
}
