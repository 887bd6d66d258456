//! The interface to an object store. Production uses the `bucket` crate; tests and the simulator
//! use [`crate::MemoryBucket`].
//!
//! *Invariants.* The backup relies only on what every store offers:
//! 1. An object appears complete or not at all.
//! 2. A listing includes every object whose upload was acknowledged before it began.
//! 3. A request that failed may still have taken effect, even later.
//! 4. A store may refuse to replace or delete an object.

use std::collections::BTreeSet;
use std::io::{self, Read};

use bytes::Bytes;

/// An object in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Object {
    /// The path below the backup's location, with `/` as the separator.
    pub name: String,
    /// The size in bytes.
    pub size: u64,
    /// When the object was written, by the store's clock, in milliseconds since the Unix epoch.
    pub modified_ms: u64,
}

/// The kind of a failed request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The object does not exist.
    NotFound,
    /// The store refused the request: a wrong bucket or credential, a missing permission, or an
    /// object lock. Repeating the request does not help.
    Refused,
    /// The store could not be reached or did not respond.
    Unavailable,
}

/// A failed request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct BucketError {
    /// The kind of failure.
    pub cause: Cause,
    /// One line with the request, the cause and the remedy. It never contains a credential.
    pub message: String,
}

impl From<BucketError> for io::Error {
    fn from(error: BucketError) -> Self {
        Self::other(error)
    }
}

/// A location in an object store. Every call blocks, and ends within a bounded time.
pub trait Bucket: Send + Sync {
    /// Lists all objects below `directory`, in any order. The empty string lists everything.
    fn list(&self, directory: &str) -> Result<Vec<Object>, BucketError>;

    /// Lists the objects below `directory` whose names sort after `name`. A store that charges for
    /// each page of a listing skips the earlier pages.
    fn list_after(&self, directory: &str, name: &str) -> Result<Vec<Object>, BucketError> {
        let mut objects = self.list(directory)?;
        objects.retain(|object| object.name.as_str() > name);
        Ok(objects)
    }

    /// Lists the directories directly below the location. A store that charges for each page of a
    /// listing skips their contents.
    fn folders(&self) -> Result<BTreeSet<String>, BucketError> {
        let objects = self.list("")?;
        Ok(objects.iter().filter_map(|it| Some(it.name.split_once('/')?.0.to_owned())).collect())
    }

    /// Writes an object that fits in memory.
    fn put(&self, name: &str, content: Bytes) -> Result<(), BucketError>;

    /// Writes an object of `size` bytes, approximately, in bounded memory. If `content` returns an
    /// error, no object appears.
    fn put_stream(&self, name: &str, size: u64, content: &mut dyn Read) -> Result<(), BucketError>;

    /// Reads an object in bounded memory. The reader's errors wrap a [`BucketError`].
    fn get(&self, name: &str) -> Result<Box<dyn Read + '_>, BucketError>;

    /// Deletes objects. An object that does not exist is not an error.
    fn delete(&self, names: &[String]) -> Result<(), BucketError>;

    /// Announces the objects that will be read next, in order, so that the first few can be
    /// downloaded concurrently. Each call replaces the previous announcement.
    fn prefetch(&self, _objects: &[Object]) {}
}
