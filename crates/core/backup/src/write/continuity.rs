//! Checks that a timeline has this member's data. Equal logs do not prove that: the base may have
//! come from a member whose data had diverged.
//!
//! *Invariant.* A member records hashes only after it has uploaded the newest base itself, or has
//! passed this check. So the newest hash stands for that base.

use base::Revision;
use store::ReadError;

use super::state::Backup;
use super::{Failure, Source};
use crate::timeline::Timeline;

/// How a timeline's keys compare with this member's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Continuity {
    Equal,
    Different,
    /// No recorded hash can be computed here, usually because of a later compaction.
    Unknown,
}

/// Compares the newest recorded hash with this member's keys at that revision.
pub(super) fn check(
    backup: &Backup,
    source: &dyn Source,
    timeline: &Timeline,
) -> Result<Continuity, Failure> {
    let (Some(recorded), Some(mut keys)) = (timeline.hash_of_newest_base(), source.view()) else {
        return Ok(Continuity::Unknown);
    };
    if keys.revision() < recorded.revision {
        // This member may only be lagging.
        let committed = source.committed();
        let applied = backup.marks.lock().last().unwrap_or_default();
        if committed.is_some_and(|it| it <= applied.index) && applied.revision < recorded.revision {
            return Ok(Continuity::Different);
        }
        keys = source.view().unwrap_or(keys);
    }
    let is_comparable = |compacted: Revision| compacted.max(Revision(0)) == recorded.compacted;
    if keys.revision() < recorded.revision || !is_comparable(keys.compact_revision()) {
        return Ok(Continuity::Unknown);
    }
    match keys.hash_rows(recorded.revision) {
        Ok(own) if own.hash == recorded.hash => Ok(Continuity::Equal),
        Ok(_) => Ok(Continuity::Different),
        Err(ReadError::Compacted | ReadError::Installing) => Ok(Continuity::Unknown),
        Err(error) => Err(error.into()),
    }
}
