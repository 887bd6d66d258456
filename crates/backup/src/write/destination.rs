//! Writes objects to the store, and encrypts those that hold data.

use std::io::{self, Read};
use std::sync::Arc;

use age::{Encryptor, Recipient};

use super::Failure;
use crate::bucket::Bucket;
use crate::name::{Segment, TimelineId};
use crate::segment;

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

    /// Uploads a segment, and returns its size.
    pub(super) fn put_segment(
        &self,
        timeline: TimelineId,
        segment: &Segment,
        blocks: &[u8],
    ) -> Result<u64, Failure> {
        let mut content = segment::seal(timeline, segment, blocks);
        if self.is_encrypted() {
            // Encryption adds 16 bytes to each 64 KiB, and about 100 bytes for each recipient.
            let room = content.len() / 4096 + 256 * self.recipients.len();
            let mut encrypted = Vec::with_capacity(content.len() + room);
            self.encrypt(&content[..])?.read_to_end(&mut encrypted)?;
            content = encrypted;
        }
        let size = content.len() as u64;
        self.bucket.put(&segment.name(timeline), content.into())?;
        Ok(size)
    }
}
