//! The note with which a running restore keeps retention from deleting what it needs.

use std::time::Duration;

use base::{LogIndex, Moment};
use bytes::Bytes;

use super::Archive;
use crate::bucket::BucketError;
use crate::name::{Note, TimelineId};

/// How long a note protects its objects, from when the uploader first sees it.
pub(crate) const NOTE_LIFETIME: Duration = Duration::from_secs(3600);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(300);

/// Protects a base and the log after it until it is dropped.
pub(super) struct Protection<'a> {
    archive: &'a Archive,
    timeline: TimelineId,
    base: LogIndex,
    /// The name of the current note.
    name: Option<String>,
    renewed: Moment,
    /// Why the last note could not be written.
    pub(super) error: Option<BucketError>,
}

impl<'a> Protection<'a> {
    pub(super) fn begin(archive: &'a Archive, timeline: TimelineId, base: LogIndex) -> Self {
        let renewed = archive.clock.now();
        let mut protection = Self { archive, timeline, base, name: None, renewed, error: None };
        protection.write();
        protection
    }

    pub(super) fn renew_if_due(&mut self) {
        let now = self.archive.clock.now();
        if now.since(self.renewed) >= RENEWAL_INTERVAL {
            self.renewed = now;
            self.write();
        }
    }

    fn write(&mut self) {
        let note = Note::Restoring { base: self.base, time_ms: self.archive.clock.unix_ms() };
        let name = note.name(self.timeline);
        self.error = self.archive.bucket.put(&name, Bytes::new()).err();
        if self.error.is_none() {
            self.remove();
            self.name = Some(name);
        }
    }

    fn remove(&mut self) {
        if let Some(name) = self.name.take() {
            // A note that cannot be deleted expires.
            let _undeleted = self.archive.bucket.delete(&[name]);
        }
    }
}

impl Drop for Protection<'_> {
    fn drop(&mut self) {
        self.remove();
    }
}
