//! WAL errors. Each is one line with the path and, for damage, the offset and recovery advice.

use std::io;
use std::path::{Path, PathBuf};

use base::{LogIndex, Term};

use crate::disk::is_full;

/// An error from reading or writing the WAL. Every such error is fatal to a running member.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A file operation failed.
    #[error("{}: cannot {action}: {source}", path.display())]
    Io {
        /// The file or directory on which the operation failed.
        path: PathBuf,
        /// The operation that failed, as a verb that can follow "cannot".
        action: &'static str,
        /// The operating system's error.
        source: io::Error,
    },
    /// A segment is damaged in a way that a crash cannot explain.
    #[error("{}; {}", self.finding(), crate::REMEDY)]
    Corrupt {
        /// The damaged segment.
        path: PathBuf,
        /// The offset of the damaged record.
        offset: u64,
        /// A description of the damage.
        what: String,
    },
    /// Another process has the log open.
    #[error("{}: locked: another process uses this data directory", path.display())]
    Locked {
        /// The first segment whose lock is held.
        path: PathBuf,
    },
    /// A WAL cannot be created because the directory already has one.
    #[error("{}: the directory already contains a log", dir.display())]
    Exists {
        /// The directory of the log.
        dir: PathBuf,
    },
    /// A WAL cannot be created because the directory contains unrelated files.
    #[error(
        "{}: cannot create a write-ahead log here because {} exists; use an empty or new directory",
        dir.display(),
        path.display()
    )]
    Foreign {
        /// The intended WAL directory.
        dir: PathBuf,
        /// The first file in the directory that does not belong to a WAL.
        path: PathBuf,
    },
    /// No segment holds the entries that follow the snapshot.
    #[error("{}; {}", self.finding(), crate::REMEDY)]
    NoSegment {
        /// The directory of the log.
        dir: PathBuf,
        /// The index of the requested snapshot.
        index: LogIndex,
    },
    /// A segment in the middle is missing.
    #[error("{}; {}", self.finding(), crate::REMEDY)]
    MissingSegment {
        /// The segment that follows the gap.
        path: PathBuf,
        /// The sequence number of the missing segment.
        expected: u64,
    },
    /// The snapshot to start from was never recorded.
    #[error("{}; {}", self.finding(), crate::REMEDY)]
    SnapshotNotFound {
        /// The directory of the log.
        dir: PathBuf,
        /// The index of the requested snapshot.
        index: LogIndex,
        /// The term of the requested snapshot.
        term: Term,
    },
    /// An earlier write or sync failed: the content of the file is unknown until it is read again.
    #[error("{}: stopped after an earlier failure of a write or sync", dir.display())]
    Stopped {
        /// The directory of the log.
        dir: PathBuf,
    },
}

impl Error {
    /// The message without the recovery advice, for the tools that the advice names.
    pub fn finding(&self) -> String {
        let (path, what) = match self {
            Self::Corrupt { path, offset, what } => {
                (path, format!("damaged at byte {offset}: {what}"))
            }
            Self::NoSegment { dir, index } => {
                (dir, format!("no segment holds the entry after snapshot index {index}"))
            }
            Self::MissingSegment { path, expected } => {
                (path, format!("a segment is missing before this one, number {expected:016x}"))
            }
            Self::SnapshotNotFound { dir, index, term } => {
                (dir, format!("no record of the snapshot at index {index}, term {term}"))
            }
            other => return other.to_string(),
        };
        format!("{}: {what}", path.display())
    }

    /// What the operator can do without losing data.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Io { source, .. } => crate::io_remedy(source),
            Self::Corrupt { .. }
            | Self::NoSegment { .. }
            | Self::MissingSegment { .. }
            | Self::SnapshotNotFound { .. } => crate::REMEDY,
            Self::Locked { .. } => crate::IN_USE_REMEDY,
            Self::Exists { .. } | Self::Foreign { .. } => "use an empty or new directory",
            Self::Stopped { .. } => "check the disk, and start again on the same directory",
        }
    }

    /// Whether the disk is full.
    pub fn is_no_space(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_full(source))
    }

    pub(super) fn corrupt(path: &Path, offset: u64, what: impl Into<String>) -> Self {
        Self::Corrupt { path: path.to_owned(), offset, what: what.into() }
    }
}

/// Adds the path and the operation to an error of the system.
pub(super) trait Context<T> {
    fn context(self, action: &'static str, path: &Path) -> Result<T, Error>;
}

impl<T> Context<T> for io::Result<T> {
    fn context(self, action: &'static str, path: &Path) -> Result<T, Error> {
        self.map_err(|source| Error::Io { path: path.to_owned(), action, source })
    }
}
