//! What a running member says about a witness that knows another history, or more of its own.

use std::fmt;

/// A source of knowledge about the cluster outside the member's own data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Witness {
    /// A member that sends raft requests to this one.
    Caller,
    /// A member at a peer URL of `--initial-cluster` or of the member list.
    ListedPeer,
    /// The location of `--backup-to`.
    Backup,
}

impl Witness {
    /// All kinds.
    pub const ALL: [Self; 3] = [Self::Caller, Self::ListedPeer, Self::Backup];

    /// The name in logs and metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Caller => "caller",
            Self::ListedPeer => "listed-peer",
            Self::Backup => "backup",
        }
    }
}

/// One finding for the log, `doctor` and `cluster status`. It never changes the member's health.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Report {
    /// The kind of witness.
    pub witness: Witness,
    /// The witness's peer URLs or timeline. Unlike `finding`, it does not change with each write.
    pub subject: String,
    /// Whether the other history is probably intended, as after a rehearsal.
    pub is_advice: bool,
    /// What each side holds. It may contain text from the witness.
    pub finding: String,
    /// What to do, without losing either side's data.
    pub remedy: String,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.finding, self.remedy)
    }
}
