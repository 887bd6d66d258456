//! The data that a restored cluster began with.

use std::fmt;

use serde::{Deserialize, Serialize};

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
