//! Describes the database that `--restore-from` has prepared for a founder.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Fingerprint;

/// The data that founders compare.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Content {
    /// The revision in the source.
    pub revision: i64,
    /// The value of `--restore-bump-revision`.
    pub bump: Option<u64>,
    /// The beginning of a snapshot's SHA-256 digest, or the digest of a state from a backup.
    pub checksum: u64,
}

impl fmt::Display for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { revision, bump, checksum } = self;
        let bump = bump.map(|bump| format!(", bump {bump}")).unwrap_or_default();
        write!(f, "revision {revision} (checksum {checksum:016x}{bump})")
    }
}

/// A complete and durable database.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Staged {
    /// The flags that have named the source. Empty once the member has started without them.
    pub source: String,
    /// The configuration for which the database was staged.
    pub fingerprint: Fingerprint,
    /// Its data.
    pub content: Content,
    /// The revision at which this member proposes to begin.
    #[serde(default)]
    pub raised: i64,
}
