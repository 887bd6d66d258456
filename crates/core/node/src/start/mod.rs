//! Decides how a member starts, from its directory, its settings and what the witnesses say.
//!
//! ```text
//!  directory ─┐            ┌─ Run (with reports), Wait, Refuse       a directory with data
//!  settings  ─┼─► decide ──┤
//!  witnesses ─┘            └─ Found, Join, Restore, Wait, Refuse     an empty directory
//! ```
//!
//! The *witnesses* are the listed peers, the members that call this one, and the backup location.
//!
//! *Invariants.*
//! 1. A member with data runs if its cluster may have a quorum. Only a voter with `--replica` does
//!    not, beside a listed peer of another history.
//! 2. An empty member founds no cluster beside a listed member of a cluster with the same token,
//!    unless that cluster still expects this founder.
//! 3. A running member reports each witness of another history.
//! 4. No empty cluster is founded inside the data directory of another member.
//!
//! *Absent.* I/O and clocks. [`crate::join`] orders the steps of an empty member that waits.

pub mod archive;
mod automatic;
#[cfg(test)]
mod fuzz;
mod history;
mod plain;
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
mod with_data;

pub use archive::Archive;
use base::{ClusterId, MemberId};
use store::Member;

pub use history::{Difference, History, Mismatch};
pub use record::{Fingerprint, Founders, Nonce, Record, Removal, Status, TokenHash};
pub use refusal::Refusal;
pub use report::{Report, Witness};
pub use settings::{Mode, Nesting, Settings};
pub use staged::{Content, Staged};
pub use stamps::{Founding, Stamp, StampRecord, Stamps};
pub use survey::{Answer, Caller, Membership, Survey, Testimony};
pub use waiting::{Failure, Request, Waiting};

/// What a data directory holds.
#[derive(Debug, Clone, Copy)]
pub enum Directory<'a> {
    /// It has no log, and this record of an earlier or the present wait.
    Empty(&'a Record),
    /// It has a log.
    Data(&'a Data),
}

/// A data directory that has a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Data {
    /// The path, which only appears in messages.
    pub path: String,
    /// The ID of its member.
    pub member: MemberId,
    /// Its history.
    pub history: History,
    /// The members of its cluster. A new member may not know any yet.
    pub members: Vec<Member>,
    /// How far the member has got.
    pub phase: Phase,
}

/// How far a member with data has got in its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// It has not opened its directory, and may wait for silent members.
    Asking,
    /// It has not reached a quorum, and waits no longer.
    Starting,
    /// It has reached a quorum.
    Serving,
}

/// What a member does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// It runs on its data.
    Run {
        /// What the witnesses know of other histories.
        reports: Vec<Report>,
        /// Whether most listed members, and not only this one, are in its cluster or in a fork of
        /// it. It then has no reason for `--force-new-cluster`.
        has_majority: bool,
    },
    /// It founds the listed cluster, with the IDs that etcd derives from the flags.
    FoundAsListed,
    /// It takes the ID that an operator has added for it.
    JoinAsAdded,
    /// It adds itself to this cluster, whose voters serve clients at these URLs.
    Join(ClusterId, Vec<String>),
    /// It reads its `--restore-from`.
    Restore,
    /// It founds a cluster with these empty directories, once all of them have seen the same.
    Agree(Founders),
    /// It founds a cluster with these directories, of which another has already done so.
    Found(Founders),
    /// It asks again later.
    Wait(Waiting),
    /// It exits, and leaves its directory as it is.
    Refuse(Refusal),
}

/// Decides what a member does. A member asks again until it runs, and regularly while it runs.
pub fn decide(directory: Directory<'_>, settings: &Settings, witnesses: &Survey) -> Decision {
    match (directory, settings.mode) {
        (Directory::Data(data), _) => with_data::decide(data, settings, witnesses),
        (Directory::Empty(_), Mode::Existing) => Decision::JoinAsAdded,
        (Directory::Empty(record), Mode::New) => match plain::check(record, settings, witnesses) {
            Ok(()) => Decision::FoundAsListed,
            Err(refusal) => Decision::Refuse(refusal),
        },
        (Directory::Empty(record), Mode::AutoJoin | Mode::Restore) => {
            automatic::decide(record, settings, witnesses).unwrap_or_else(Decision::Wait)
        }
    }
}
