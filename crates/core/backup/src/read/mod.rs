//! The side of the backup that lists, restores and verifies it.
//!
//! *Invariants.*
//! 1. Nothing is written into a timeline. A reader only leaves notes beside it, and works without
//!    the permission to do so.
//! 2. A restore yields exactly the state that was asked for, or an error.

mod base;
mod candidates;
mod error;
mod note;
mod packed;
mod replay;
mod restore;
mod resume;
mod times;
mod verify;

use std::io::{self, Read};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use ::base::{Clock, LogIndex, Revision, Term};
use encryption::{DecryptError, Decryptor, Identity};
use storage::bolt::Database;
use storage::disk::Disk;
use store::Store;

pub use self::base::copy_snapshot;
pub use candidates::Candidates;
pub use error::RestoreError;
pub(crate) use note::NOTE_LIFETIME;
pub use packed::packed_reason;
pub use verify::Verified;

use crate::bucket::{Bucket, BucketError, Cause, Object};
use crate::name::{Note, Position, TimelineId};
use crate::timeline::{Descriptor, Timeline};
use crate::{FORMAT, history};

/// The size limit of `timeline.json`, far above its real size.
const DESCRIPTOR_BYTES_MAX: u64 = 64 << 10;

/// The moment to restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The last entry of the timeline.
    Latest,
    /// The state at this time, in milliseconds since the Unix epoch.
    Time(u64),
    /// The state right after the write that has this revision.
    Revision(Revision),
    /// Any state with the keys of this revision. Its users, roles and leases may be later ones.
    Keys(Revision),
    /// The same for the keys at this time.
    KeysAt(u64),
    /// The state after this log entry.
    Index(LogIndex),
}

/// Where a replay ends. Unlike a [`Target`], it is never a time.
#[derive(Debug, Clone, Copy)]
enum Stop {
    Latest,
    Revision(Revision),
    Index(LogIndex),
}

impl Stop {
    /// Whether a state with this index and revision is at the stop or beyond it.
    fn is_reached(self, index: LogIndex, revision: Revision) -> bool {
        match self {
            Self::Latest => false,
            Self::Revision(last) => revision >= last,
            Self::Index(last) => index >= last,
        }
    }
}

/// How far a restore has got, in bytes of downloaded objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// The bytes that have been processed.
    pub done: u64,
    /// An estimate of all bytes.
    pub total: u64,
}

/// Receives the progress of a restore, and may cancel it.
pub type OnProgress<'a> = &'a mut dyn FnMut(Progress) -> ControlFlow<()>;

/// The file in which a database is built. An existing file is overwritten.
#[derive(Clone, Copy)]
pub struct Scratch<'a> {
    /// The disk with the file.
    pub disk: &'a dyn Disk,
    /// The path of the file, in a directory that exists.
    pub path: &'a Path,
}

/// A restored state. Its database has every change, but is not synced.
#[derive(Debug)]
pub struct Restored {
    /// The open database file.
    pub database: Database,
    /// The state that the database holds.
    pub store: Store,
    /// The last entry that was applied.
    pub position: Position,
    /// The term of that entry.
    pub term: Term,
    /// The revision of the state.
    pub revision: Revision,
    /// The time of the last entry, or of the base if no entry was applied, in milliseconds since
    /// the Unix epoch.
    pub time_ms: u64,
    /// Whether no entry of the timeline is known to be after the target.
    pub is_latest: bool,
    /// The errors for damaged or missing objects, if other objects could take their place.
    pub damaged: Vec<RestoreError>,
    /// Why the objects could not be protected from retention during the restore, if so.
    pub unprotected: Option<BucketError>,
}

/// A backup location, opened for reading.
pub struct Archive {
    /// The location in the object store.
    pub bucket: Arc<dyn Bucket>,
    /// The secret keys for encrypted objects.
    pub identities: Vec<Identity>,
    /// Objects whose name contains one of these texts are treated as absent.
    pub excluded: Vec<String>,
    /// The clock for the times of notes.
    pub clock: Arc<dyn Clock>,
}

impl Archive {
    /// Lists all timelines that have any data, oldest first.
    pub fn timelines(&self) -> Result<Vec<Timeline>, RestoreError> {
        Ok(Timeline::group(self.list("")?))
    }

    /// Lists one timeline.
    pub fn timeline(&self, id: TimelineId) -> Result<Timeline, RestoreError> {
        Ok(Timeline::of(id, self.list(&id.to_string())?))
    }

    fn list(&self, directory: &str) -> Result<Vec<Object>, BucketError> {
        let mut objects = self.bucket.list(directory)?;
        objects.retain(|it| !self.excluded.iter().any(|text| it.name.contains(text)));
        Ok(objects)
    }

    /// Reads a timeline's descriptor, and rejects a newer format. Returns `None` if the descriptor
    /// is missing, archived or damaged, because a restore does not need it.
    pub fn descriptor(&self, timeline: &Timeline) -> Result<Option<Descriptor>, RestoreError> {
        if !timeline.has_descriptor {
            return Ok(None);
        }
        let (name, mut content) = (timeline.id.descriptor(), Vec::new());
        let reader = match self.open(&name, false) {
            Err(error) if error.is_about_one_object() => return Ok(None),
            result => result?,
        };
        let read = reader.take(DESCRIPTOR_BYTES_MAX).read_to_end(&mut content);
        read.map_err(|error| read_error(&name, error))?;
        let document: serde_json::Value = serde_json::from_slice(&content).unwrap_or_default();
        match document["format"].as_u64() {
            Some(format) if format > FORMAT.into() => {
                Err(RestoreError::NewerFormat { name, format })
            }
            _ => Ok(serde_json::from_value(document).ok()),
        }
    }

    /// Like [`Self::descriptor`], but a timeline in a newer format counts as one of unknown origin.
    pub(crate) fn known_descriptor(
        &self,
        timeline: &Timeline,
    ) -> Result<Option<Descriptor>, RestoreError> {
        match self.descriptor(timeline) {
            Err(RestoreError::NewerFormat { .. }) => Ok(None),
            result => result,
        }
    }

    /// Summarizes `timelines`, and reads their descriptors for that.
    pub fn history(&self, timelines: &[Timeline]) -> Result<history::Archive, RestoreError> {
        let summary = |it: &Timeline| Ok(it.summary(self.known_descriptor(it)?.as_ref()));
        Ok(history::Archive {
            timelines: timelines.iter().map(summary).collect::<Result<_, RestoreError>>()?,
            listed_ms: self.clock.unix_ms(),
            ..history::Archive::default()
        })
    }

    /// The result of the last verification of a timeline.
    pub fn last_verification(
        &self,
        id: TimelineId,
    ) -> Result<Option<crate::Verification>, RestoreError> {
        let notes = self.bucket.list(&id.notes())?;
        let results = notes.iter().filter_map(|it| Note::parse(id, &it.name)?.verification());
        Ok(results.max())
    }

    /// Opens an object, and decrypts it if necessary.
    fn open(&self, name: &str, is_encrypted: bool) -> Result<Box<dyn Read + '_>, RestoreError> {
        if is_encrypted && self.identities.is_empty() {
            return Err(RestoreError::NoKey(name.to_owned()));
        }
        let reader = self.bucket.get(name).map_err(|error| read_error(name, error.into()))?;
        if !is_encrypted {
            return Ok(reader);
        }
        let plain = Decryptor::new(&self.identities, reader);
        Ok(Box::new(plain.map_err(|error| read_error(name, error))?))
    }
}

/// Classifies an error that occurred while the object `name` was read.
fn read_error(name: &str, error: io::Error) -> RestoreError {
    let name = name.to_owned();
    match error.downcast::<BucketError>().map_err(io::Error::downcast::<DecryptError>) {
        Ok(BucketError { cause: Cause::NotFound, .. }) => RestoreError::Vanished(name),
        Ok(error) => RestoreError::Store(error),
        Err(Ok(DecryptError::NoMatchingIdentity)) => RestoreError::WrongKey(name),
        Err(Ok(error)) => RestoreError::Damaged { name, what: error.to_string() },
        Err(Err(error)) => RestoreError::Store(BucketError {
            cause: Cause::Unavailable,
            message: format!("cannot read {name}: {error}"),
        }),
    }
}
