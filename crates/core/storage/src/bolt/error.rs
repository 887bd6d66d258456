//! Database errors. Each is one line that includes the path and the offset.

use std::io;
use std::path::PathBuf;

use base::Generation;

/// An error from opening, reading or writing the database.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file operation failed.
    #[error("{}: cannot {action} at byte {offset}: {source}", file.display())]
    Io {
        /// The database file.
        file: PathBuf,
        /// The operation that failed.
        action: &'static str,
        /// The byte offset in the file.
        offset: u64,
        /// The operating system's error.
        source: io::Error,
    },
    /// The file is damaged or is not a database.
    #[error("{}: damaged at byte {offset}: {what}; {}", file.display(), crate::REMEDY)]
    Corrupt {
        /// The database file.
        file: PathBuf,
        /// Tells the file from others that have had the same path.
        generation: Generation,
        /// The byte offset of the damage.
        offset: u64,
        /// A description of the damage.
        what: String,
    },
    /// Another process holds the file lock.
    #[error("{}: the database is in use by another process", file.display())]
    Locked {
        /// The database file.
        file: PathBuf,
    },
    /// An earlier write or sync failed, so the file's content beyond the last commit is unknown.
    #[error(
        "{}: an earlier commit failed ({first}); restart to recover the last durable commit",
        file.display()
    )]
    Poisoned {
        /// The database file.
        file: PathBuf,
        /// The text of the first error.
        first: String,
    },
    /// A batch writes to a bucket that does not exist and that the batch does not create.
    #[error("bucket {bucket:?} does not exist")]
    NoBucket {
        /// The bucket's name.
        bucket: String,
    },
    /// A batch treats a nested bucket as a row, or a row as a bucket.
    #[error("key {key:?} is a nested bucket and cannot be used as a row")]
    Incompatible {
        /// The conflicting key.
        key: String,
    },
    /// A key is empty or longer than the format allows.
    #[error("key length {0} is invalid; it must be between 1 and 32768 bytes")]
    KeyLength(usize),
    /// A value is longer than the format allows.
    #[error("value length {0} exceeds the limit of 2147483646 bytes")]
    ValueLength(usize),
}

impl Error {
    /// Formats the error without the recovery advice. A damaged meta page, for example, needs no
    /// action if the other meta page is valid.
    pub fn finding(&self) -> String {
        match self {
            Self::Corrupt { file, offset, what, .. } => {
                format!("{}: damaged at byte {offset}: {what}", file.display())
            }
            other => other.to_string(),
        }
    }

    /// What the operator can do without losing data.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Io { source, .. } => crate::io_remedy(source),
            Self::Locked { .. } => crate::IN_USE_REMEDY,
            Self::Poisoned { .. } => "restart to recover the last durable commit",
            Self::Corrupt { .. }
            | Self::NoBucket { .. }
            | Self::Incompatible { .. }
            | Self::KeyLength(_)
            | Self::ValueLength(_) => crate::REMEDY,
        }
    }

    /// The file whose content is damaged. Any other error counts for the newest file.
    pub const fn generation(&self) -> Generation {
        if let Self::Corrupt { generation, .. } = self { *generation } else { Generation::NEWEST }
    }

    /// An error for damage that was found before the file was opened as a database.
    pub fn corrupt(file: impl Into<PathBuf>, offset: u64, what: impl Into<String>) -> Self {
        Self::Corrupt { file: file.into(), generation: Generation(0), offset, what: what.into() }
    }

    /// Whether the error reports damaged file content.
    pub const fn is_corrupt(&self) -> bool {
        matches!(self, Self::Corrupt { .. })
    }

    /// Whether the disk failed or the data is damaged, so that the process must stop. Otherwise the
    /// batch was invalid and the database is unchanged.
    pub const fn is_fatal(&self) -> bool {
        matches!(self, Self::Io { .. } | Self::Corrupt { .. } | Self::Poisoned { .. })
    }
}
