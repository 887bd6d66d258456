//! The reasons why a backup cannot be restored. Each is one line with the cause and the remedy.

use base::{LogIndex, Revision};
use thiserror::Error;

use super::Candidates;
use crate::bucket::{BucketError, Cause};
use crate::choice::format_time;
use crate::name::{Base, TimelineId};
use crate::timeline::Gap;

/// A restore or a verification has failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RestoreError {
    /// The store cannot be used.
    #[error(transparent)]
    Store(#[from] BucketError),
    /// The store does not deliver a base, but may deliver an older one.
    #[error(transparent)]
    UnreadableBase(BucketError),
    /// The database file cannot be written or read.
    #[error("{0}")]
    Local(String),
    /// The caller has cancelled the restore.
    #[error("interrupted")]
    Cancelled,
    /// A later release has written the timeline.
    #[error("{name}: the backup has format {format}, which needs a newer release of Quorate")]
    NewerFormat {
        /// The name of the descriptor.
        name: String,
        /// The version of the format.
        format: u64,
    },
    /// An object is encrypted, and no key was given.
    #[error("{0} is encrypted; pass the file with the secret key as --identity")]
    NoKey(String),
    /// An object is encrypted to other keys.
    #[error("{0} is encrypted to another key, or its header is damaged; pass the right secret key")]
    WrongKey(String),
    /// The timeline has no base.
    #[error("timeline {0} has no base, so nothing can be restored from it")]
    NoBase(TimelineId),
    /// The target is before the oldest base.
    #[error(
        "the backup does not reach back that far; its oldest moment is {}, revision {}",
        format_time(.0.time_ms), .0.revision
    )]
    TooEarly(Base),
    /// Several states are possible at the requested time.
    #[error(
        "the state at that time is not known: {0}; choose one with \"backup diff\", and pass it as \
         --revision"
    )]
    Ambiguous(Box<Candidates>),
    /// Only this base has the requested revision, and it was taken some time after that write.
    #[error(
        "the backup cannot reach the write with revision {}; pass --index {} for a later state with \
         the same keys, in which users, roles and leases may have changed",
        .0.revision, .0.at.index
    )]
    OnlyLater(Base),
    /// The target is after the last entry.
    #[error("the backup ends at revision {revision}, log index {index}; choose an earlier moment")]
    TooLate {
        /// The last revision.
        revision: Revision,
        /// The last entry.
        index: LogIndex,
    },
    /// An object that was listed no longer exists.
    #[error("{0} was deleted during the restore")]
    Vanished(String),
    /// An object is truncated or altered.
    #[error("{name} is damaged: {what}")]
    Damaged {
        /// The name of the object.
        name: String,
        /// What is wrong with it.
        what: String,
    },
    /// No object holds the next entries.
    #[error(
        "log entries {} to {} are missing: no object {timeline}/log/{:012}-* comes before {}",
        gap.first, gap.last, gap.first.get(), gap.before
    )]
    Missing {
        /// The timeline with the gap.
        timeline: TimelineId,
        /// The missing entries.
        gap: Gap,
    },
    /// A recorded hash shows that the cluster has got further than the log.
    #[error(
        "revisions {} to {hashed} are missing: the cluster has recorded {hash}, but no object \
         {timeline}/log/{:012}-* exists; the newest objects are lost",
        revision.next(), index.next().get()
    )]
    EndMissing {
        /// The timeline without an end.
        timeline: TimelineId,
        /// The last entry that the timeline has.
        index: LogIndex,
        /// The last revision that the timeline has.
        revision: Revision,
        /// The name of the hash.
        hash: String,
        /// The revision of the hash.
        hashed: Revision,
    },
    /// The log cannot be read up to the target.
    #[error(
        "{cause}; everything before that can be restored, up to {} (--revision {revision}, or \
         exactly --index {index})",
        format_time(*time_ms)
    )]
    Stopped {
        /// The error for the missing or damaged object.
        cause: Box<Self>,
        /// The last entry before it.
        index: LogIndex,
        /// The revision of that entry.
        revision: Revision,
        /// The time of that entry, in milliseconds since the Unix epoch.
        time_ms: u64,
    },
    /// Two objects belong to different histories.
    #[error(
        "two clusters have written to this timeline: {one} and {other} differ at log index \
         {index}; restore an earlier moment, or leave out one cluster's objects with one --exclude \
         for the wXXXXXXXX in the names of its segments, and one for the name of each of its bases"
    )]
    Forked {
        /// The name of one object.
        one: String,
        /// The name of the other object.
        other: String,
        /// An index at which their histories differ.
        index: LogIndex,
    },
    /// Replaying an object gives another state than the cluster had.
    #[error("the restored state does not match {name}: {what}")]
    Mismatch {
        /// The name of the object that has recorded the cluster's state.
        name: String,
        /// The difference.
        what: String,
    },
    /// A verification has found no hash to compare with.
    #[error(
        "timeline {0} can be restored, but has no recorded hash to compare with yet; try again"
    )]
    NoHash(TimelineId),
}

impl RestoreError {
    /// Whether the error shows that the backup is damaged, rather than out of reach.
    pub const fn is_damage(&self) -> bool {
        match self {
            Self::Stopped { cause, .. } => cause.is_damage(),
            Self::NoBase(_)
            | Self::Vanished(_)
            | Self::Damaged { .. }
            | Self::Missing { .. }
            | Self::EndMissing { .. }
            | Self::Forked { .. }
            | Self::Mismatch { .. } => true,
            _ => false,
        }
    }

    /// Whether another object with the same entries may still be usable.
    pub(super) const fn is_about_one_object(&self) -> bool {
        matches!(
            self,
            Self::Vanished(_)
                | Self::Damaged { .. }
                | Self::NoKey(_)
                | Self::WrongKey(_)
                | Self::UnreadableBase(_)
                | Self::Store(BucketError { cause: Cause::Refused, .. })
        )
    }

    pub(super) fn damaged(name: &str, what: impl ToString) -> Self {
        Self::Damaged { name: name.to_owned(), what: what.to_string() }
    }

    pub(super) fn local(error: impl ToString) -> Self {
        Self::Local(error.to_string())
    }
}
