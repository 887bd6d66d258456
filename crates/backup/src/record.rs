//! The file `member/backup`, in which a member remembers its cluster's timeline. etcd ignores it.
//!
//! *Invariants.* The file is replaced atomically. Losing it only starts a new timeline.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use storage::disk::Disk;

use crate::name::TimelineId;
use crate::timeline::Parent;

const NAME: &str = "backup";

/// The content of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The timeline that the cluster writes to. `None` until there is one.
    pub timeline: Option<TimelineId>,
    /// The origin of that timeline, or of the next one.
    pub parent: Option<Parent>,
    /// The inode number of the directory when `timeline` was set. A copy has another number.
    pub inode: Option<u64>,
}

impl Record {
    /// The record of a cluster that must start a new timeline, as a child of this record's.
    pub fn branch(self, reason: &str) -> Self {
        let parent = |timeline| Parent { timeline, revision: None, reason: reason.to_owned() };
        Self { parent: self.timeline.map(parent).or(self.parent), ..Self::default() }
    }
}

/// Reads the record in the directory `member`. A missing or damaged file gives the default record.
pub fn read(disk: &dyn Disk, member: &Path) -> io::Result<Record> {
    Ok(storage::record::read(disk, &member.join(NAME))?.unwrap_or_default())
}

/// Stores the record durably in the directory `member`.
pub fn write(disk: &dyn Disk, member: &Path, record: &Record) -> io::Result<()> {
    storage::record::write(disk, member, NAME, record)
}

/// Makes the member leave its timeline, if it has one. Call this before `--force-new-cluster`
/// changes the log, also if the member makes no backup now.
pub fn leave_timeline(disk: &dyn Disk, member: &Path) -> io::Result<()> {
    match read(disk, member)? {
        Record { timeline: None, .. } => Ok(()),
        record => write(disk, member, &record.branch("forced")),
    }
}
