//! The part of a prefix that a caller may read, and a walk through its keys.

use std::collections::VecDeque;

use base::Revision;
use bytes::Bytes;
use grpc::Status;
use keyspace::range_from;
use node::requests::Rejected;
use store::auth::Readable;
use store::{KeyScan, ReadError, View};

/// Key ranges in ascending order, each as `key` and `range_end`.
pub(super) type Ranges = VecDeque<(Bytes, Bytes)>;

/// The readable ranges with `prefix`, from `start` onwards.
pub(super) fn ranges(readable: &Readable, prefix: &[u8], start: &[u8]) -> Ranges {
    let (key, range_end) = range_from(prefix, start);
    readable.within(&key, &range_end).into()
}

/// Rejects a prefix in which the caller may read nothing, because an empty response would suggest
/// that there are no keys.
pub(super) fn check_access(readable: &Readable, prefix: &[u8]) -> Result<(), Status> {
    match ranges(readable, prefix, &[]).is_empty() {
        true => Err(Rejected::PermissionDenied.into()),
        false => Ok(()),
    }
}

/// The number of keys in `ranges` that exist at revision `at`.
pub(super) fn count(view: &View, ranges: &Ranges, at: Revision) -> Result<i64, ReadError> {
    ranges.iter().map(|(key, end)| view.count_keys((key, end), at).map(|keys| keys as i64)).sum()
}

/// Scans several ranges in turn.
pub(super) struct Walk<T> {
    ranges: Ranges,
    scan: Option<KeyScan<T>>,
}

impl<T: Copy> Walk<T> {
    pub(super) fn new(ranges: Ranges) -> Self {
        Self { ranges, scan: None }
    }

    /// The scan that holds the current batch.
    pub(super) fn current(&self) -> Option<&KeyScan<T>> {
        self.scan.as_ref()
    }

    /// The scan that has the next batch, or `None` at the end of the last range.
    pub(super) fn unfinished(&mut self) -> Option<&mut KeyScan<T>> {
        if self.scan.as_ref().is_none_or(KeyScan::is_finished) {
            self.scan = self.ranges.pop_front().map(|(key, end)| KeyScan::new(&key, end));
        }
        self.scan.as_mut()
    }
}
