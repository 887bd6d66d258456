//! Finds out whether `--restore-from` names a snapshot or a continuous backup, and opens it.

use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;

use backup::{Archive, Bucket, BucketError, Cause, RestoreError, Timeline};
use base::go;
use bucket::{Access, Location};
use platform::clock::SystemClock;

/// Why a source cannot be opened.
#[derive(Debug, thiserror::Error)]
pub(super) enum SourceError {
    #[error(transparent)]
    Location(#[from] bucket::LocationError),
    #[error(transparent)]
    Store(#[from] BucketError),
    #[error(transparent)]
    Backup(#[from] RestoreError),
    #[error("{0} holds no snapshot or backup; {REMEDY}")]
    Empty(String),
    #[error("{0} holds no backup; {REMEDY}")]
    NoBackup(String),
    #[error("cannot read {}: {}; every member needs a source that it can read",
        .0, go::error_text(.1))]
    Unreadable(String, std::io::Error),
    #[error(
        "{0} is a data directory; make a snapshot of it with `quorate utl rescue --snapshot-file`"
    )]
    DataDir(String),
}

const REMEDY: &str = "name a snapshot file, or exactly the URL that the members had as --backup-to";

/// An open source.
pub(super) enum Source {
    /// A local snapshot, and its size.
    File(File, u64),
    /// A snapshot in an object store, and its name there.
    Object(Arc<dyn Bucket>, String),
    /// A continuous backup, and its timelines.
    Backup(Archive, Vec<Timeline>),
}

impl Source {
    /// Opens a path or a URL. If that succeeds, the text contains no credentials.
    pub(super) fn open(text: &str) -> Result<Self, SourceError> {
        if !text.contains("://") {
            return Self::open_path(text);
        }
        let location = Location::parse(text)?;
        if let Some(path) = location.path() {
            return Self::open_path(&path);
        }
        let refusal = match Self::open_backup(&location) {
            Ok(Some(backup)) => return Ok(backup),
            Ok(None) => None,
            // Reading one object needs no permission to list.
            Err(RestoreError::Store(error)) if error.cause == Cause::Refused => Some(error),
            Err(error) => return Err(error.into()),
        };
        let (above, name) = location.split_name();
        let bucket = bucket::open(&above, Access::Tool)?;
        let found = bucket.get(name).map(drop);
        match (found, refusal) {
            (Ok(()), _) => Ok(Self::Object(bucket, name.to_owned())),
            (Err(_), Some(refusal)) => Err(refusal.into()),
            (Err(error), None) if error.cause == Cause::NotFound || name.is_empty() => {
                Err(SourceError::Empty(location.identity()))
            }
            (Err(error), None) => Err(error.into()),
        }
    }

    fn open_path(path: &str) -> Result<Self, SourceError> {
        let failed = |error| SourceError::Unreadable(path.to_owned(), error);
        let found = fs::metadata(path).map_err(failed)?;
        if !found.is_dir() {
            return Ok(Self::File(File::open(path).map_err(failed)?, found.len()));
        }
        if ["member", "snap"].iter().any(|name| Path::new(path).join(name).exists()) {
            return Err(SourceError::DataDir(path.to_owned()));
        }
        let absolute = fs::canonicalize(path).map_err(failed)?;
        let escaped = absolute.to_string_lossy().replace('%', "%25").replace('?', "%3F");
        let location = Location::parse(&format!("file://{escaped}"))?;
        let backup = Self::open_backup(&location)?;
        backup.ok_or_else(|| SourceError::NoBackup(path.to_owned()))
    }

    fn open_backup(location: &Location) -> Result<Option<Self>, RestoreError> {
        let archive = Archive {
            bucket: bucket::open(location, Access::Tool)?,
            identities: Vec::new(),
            excluded: Vec::new(),
            clock: Arc::new(SystemClock::start()),
        };
        let timelines = archive.timelines()?;
        Ok((!timelines.is_empty()).then_some(Self::Backup(archive, timelines)))
    }
}
