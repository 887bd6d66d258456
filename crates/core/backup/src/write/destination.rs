//! Writes objects to the store, and encrypts those that hold data.
//!
//! *Invariants.* An object's name determines its data, so no object needs to be replaced.

use std::io::{self, Read};
use std::sync::Arc;

use base::ClusterId;
use bytes::Bytes;
use encryption::{Encryptor, Recipient};

use super::Failure;
use crate::FORMAT;
use crate::bucket::{Bucket, BucketError, Cause};
use crate::name::{Segment, TimelineId};
use crate::segment;
use crate::timeline::{Descriptor, Parent};

/// Where a backup is written to, and who can decrypt it.
#[derive(Clone)]
pub struct Destination {
    /// The location in the object store.
    pub bucket: Arc<dyn Bucket>,
    /// The public keys to encrypt to. If there are none, objects are not encrypted.
    pub recipients: Vec<Recipient>,
}

impl Destination {
    pub(super) fn is_encrypted(&self) -> bool {
        !self.recipients.is_empty()
    }

    /// Returns a reader of `plain` in the form in which it is stored.
    pub(super) fn encrypt<'a>(&self, plain: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
        Ok(match self.is_encrypted() {
            true => Box::new(Encryptor::new(&self.recipients, plain)?),
            false => Box::new(plain),
        })
    }

    /// Uploads an object that fits in memory.
    pub(super) fn put(&self, name: &str, content: Bytes) -> Result<(), BucketError> {
        self.bucket.put(name, content).or_else(|error| self.unless_stored(name, error))
    }

    /// Returns the `error` of an upload, unless the store has the object. An upload is repeated if
    /// its response is lost, and a store with a retention policy refuses that.
    pub(super) fn unless_stored(&self, name: &str, error: BucketError) -> Result<(), BucketError> {
        let (directory, _) = name.rsplit_once('/').unwrap_or_default();
        let list = || self.bucket.list_after(directory, &name[..name.len() - 1]);
        let is_stored = error.cause == Cause::Refused
            && list().is_ok_and(|listed| listed.iter().any(|object| object.name == name));
        if is_stored { Ok(()) } else { Err(error) }
    }

    /// Uploads `timeline.json`.
    pub(super) fn put_descriptor(
        &self,
        timeline: TimelineId,
        cluster: ClusterId,
        parent: Option<Parent>,
    ) -> Result<(), Failure> {
        let descriptor = Descriptor { format: FORMAT, cluster: cluster.to_string(), parent };
        let content = serde_json::to_string(&descriptor)? + "\n";
        Ok(self.put(&timeline.descriptor(), content.into())?)
    }

    /// Uploads a segment, and returns its size.
    pub(super) fn put_segment(
        &self,
        timeline: TimelineId,
        segment: &Segment,
        blocks: &[u8],
    ) -> Result<u64, Failure> {
        let mut content = segment::seal(timeline, segment, blocks);
        if self.is_encrypted() {
            // Encryption adds 16 bytes to each 64 KiB, and a header of a few hundred bytes.
            let room = content.len() / 4096 + 512 * self.recipients.len();
            let mut encrypted = Vec::with_capacity(content.len() + room);
            self.encrypt(&content[..])?.read_to_end(&mut encrypted)?;
            content = encrypted;
        }
        let size = content.len() as u64;
        self.put(&segment.name(timeline), content.into())?;
        Ok(size)
    }
}
