//! The file `member/backup`, in which a member remembers its cluster's timeline. etcd ignores it.
//! A snapshot file that was made from a timeline carries the record's parent in a row.
//!
//! *Invariants.* The file is replaced atomically. Losing it only starts a new timeline.

use std::io;
use std::num::NonZeroU64;
use std::path::Path;

use serde::{Deserialize, Serialize};
use storage::bolt::{self, Batch, Seal, View};
use storage::disk::Disk;
use storage::side_file::BACKUP;
use store::schema;

use crate::history::Cause;
use crate::name::TimelineId;
use crate::timeline::Parent;

/// The row in a snapshot's bucket `meta` that names its parent. etcd ignores the row.
const PARENT_ROW: &[u8] = b"quorateParent";

/// The content of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The timeline that the cluster writes to. `None` until there is one.
    pub timeline: Option<TimelineId>,
    /// The origin of that timeline, or of the next one.
    pub parent: Option<Parent>,
    /// The inode number of the directory when `timeline` was set. A copy has another number.
    pub inode: Option<u64>,
    /// The seal of the database when `timeline` was set. An offline change leads to another seal.
    pub seal: Option<NonZeroU64>,
}

impl Record {
    /// Leaves the timeline if the directory, with this inode and seal, was copied or changed.
    pub(crate) fn checked(self, inode: Option<u64>, seal: Option<Seal>) -> Self {
        let seal = seal.filter(|seal| *seal != Seal::RECEIVED);
        if self.seal.zip(seal).is_some_and(|(then, now)| then != now.0) {
            self.branch(Cause::Changed)
        } else if self.inode.zip(inode).is_some_and(|(then, now)| then != now) {
            self.branch(Cause::Copied)
        } else {
            self
        }
    }

    /// Whether the directory was changed during the current timeline, which the member has then
    /// learned again from the others. The timeline's log may not lead to this member's state.
    pub(crate) fn is_changed(&self) -> bool {
        let parent = self.parent.as_ref().filter(|it| Some(it.timeline) == self.timeline);
        parent.is_some_and(|it| it.cause() == Cause::Changed)
    }

    /// The record of a cluster that must start a new timeline, as a child of this record's.
    pub fn branch(self, cause: Cause) -> Self {
        let parent = |timeline| Parent::new(timeline, None, cause);
        Self { parent: self.timeline.map(parent).or(self.parent), ..Self::default() }
    }
}

/// Reads the record in the directory `member`. A missing or damaged file gives the default record.
pub fn read(disk: &dyn Disk, member: &Path) -> io::Result<Record> {
    Ok(BACKUP.read(disk, member)?.unwrap_or_default())
}

/// Stores the record durably in the directory `member`.
pub fn write(disk: &dyn Disk, member: &Path, record: &Record) -> io::Result<()> {
    BACKUP.write(disk, member, record)
}

/// Adds the row that makes a cluster which is restored from a snapshot a child of `parent`.
pub fn embed_parent(batch: &mut Batch, parent: &Parent) {
    if let Ok(json) = serde_json::to_vec(parent) {
        batch.create_bucket(schema::META);
        batch.put(schema::META, schema::name(PARENT_ROW), json.into());
    }
}

/// Returns the parent that a snapshot names. Adds the removal of its row to `batch`, because the
/// later snapshots of the restored cluster come from another timeline.
pub fn take_parent(view: &View, batch: &mut Batch) -> Result<Option<Parent>, bolt::Error> {
    let Some(row) = view.get(schema::META, PARENT_ROW)? else { return Ok(None) };
    batch.delete(schema::META, schema::name(PARENT_ROW));
    Ok(serde_json::from_slice(&row).ok())
}

/// Call this before `--force-new-cluster` changes the log. The record of an earlier release has no
/// seal that would show the change, so its timeline ends here.
pub fn leave_unsealed_timeline(disk: &dyn Disk, member: &Path) -> io::Result<()> {
    match read(disk, member)? {
        record @ Record { timeline: Some(_), seal: None, .. } => {
            write(disk, member, &record.branch(Cause::Changed))
        }
        _ => Ok(()),
    }
}
