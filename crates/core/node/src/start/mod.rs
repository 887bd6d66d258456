//! Decides what a member does at its start, from its directory, its settings and the *witnesses*:
//! the listed peers, the members that call this one, and the backup location.
//!
//! *Invariants.*
//! 1. A member with [`Data`] starts raft, refuses and reports other histories, and serves once its
//!    own history has a quorum. It stops only when it is told that it was removed, or when it
//!    [is superseded](History::is_superseded_by).
//! 2. An empty member founds no cluster beside a listed member of a cluster with the same token,
//!    unless that cluster still expects this founder. It waits until that member has gone.
//! 3. No empty cluster is founded inside the data directory of a stopped member.
//!
//! *Absent.* I/O and clocks. [`crate::join`] orders the steps of an empty member.

pub mod archive;
pub(crate) mod automatic;
mod data;
#[cfg(test)]
mod fuzz;
mod history;
pub(crate) mod plain;
mod record;
mod refusal;
mod report;
mod settings;
mod staged;
mod stamps;
mod survey;
#[cfg(test)]
mod tests;
mod waiting;

pub use archive::Archive;
pub use data::Data;
pub use history::{Difference, History, Mismatch};
pub use record::{Fingerprint, Founders, Nonce, Record, Removal, Status, TokenHash};
pub use refusal::Refusal;
pub use report::{Report, Witness};
pub use settings::{Mode, Nesting, Settings};
pub use staged::{Content, Staged};
pub use stamps::{Founding, Stamp, StampRecord, Stamps};
pub use survey::{Answer, Caller, Membership, Survey, Testimony};
pub use waiting::{Failure, Request, Waiting};

/// The number of election timeouts after which a silent caller counts as gone.
pub const SILENCE_TIMEOUTS: u32 = 5;
