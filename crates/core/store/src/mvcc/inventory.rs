//! Reads names, sizes and revisions of keys from the index alone, for `quorate.v1`.
//!
//! *Invariants.* The index lock is held for a bounded number of keys, bytes and revisions. Keys are
//! copied out, so that the caller's work on them never delays a write.

use base::Revision;
use bytes::Bytes;

use super::count;
use super::index::{self, End, Missing, VISIT_MAX};
use super::key_index::Found;
use super::revision::RevKey;
use super::row::Parts;
use super::view::View;
use crate::error::ReadError;

/// A batch ends when its keys reach this size.
const BATCH_KEY_BYTES_MAX: usize = 128 * 1024;

/// The most revisions that are summed before the index lock is released.
const BATCH_REVISIONS_MAX: usize = 4 * VISIT_MAX;

/// The version of a key that exists at a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LiveKey {
    /// The put that wrote this version.
    pub modified: RevKey,
    /// The number of puts since the key's creation.
    pub version: i64,
    /// The length of the stored row.
    pub bytes: usize,
}

impl LiveKey {
    fn of(key: &[u8], found: Found) -> Self {
        Self { modified: found.modified, version: found.version, bytes: row_bytes(key, found) }
    }
}

/// The lengths of all rows of one key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeySpace {
    /// The length of the current row, or `None` if the key is deleted.
    pub live_bytes: Option<usize>,
    /// The number of the other rows: old versions and deletions.
    pub history_rows: usize,
    /// The total length of the other rows.
    pub history_bytes: usize,
}

/// Walks through the keys of a range in batches. `T` is what it reports about each key.
#[derive(Debug)]
pub struct KeyScan<T> {
    /// The key at which to continue, or `None` at the end of the range.
    next: Option<Box<[u8]>>,
    range_end: Bytes,
    /// If a batch ended within the key `next`: its newest change that is not summed, and the sum.
    unfinished: Option<(RevKey, T)>,
    /// The concatenated keys of the batch.
    keys: Vec<u8>,
    /// Each key's end in `keys`, with its item.
    items: Vec<(usize, T)>,
}

impl<T: Copy> KeyScan<T> {
    /// Starts a scan of a range with more than one key.
    pub fn new(key: &[u8], range_end: Bytes) -> Self {
        let (keys, items) = (Vec::new(), Vec::new());
        Self { next: Some(key.into()), range_end, unfinished: None, keys, items }
    }

    /// Whether the current batch is the last one.
    pub fn is_finished(&self) -> bool {
        self.next.is_none()
    }

    /// The key and the item at a position in the current batch.
    pub fn get(&self, position: usize) -> Option<(&[u8], T)> {
        let (end, item) = *self.items.get(position)?;
        let start = position.checked_sub(1).map_or(0, |before| self.items[before].0);
        Some((&self.keys[start..end], item))
    }

    fn begin_batch(&mut self) -> Option<Box<[u8]>> {
        self.keys.clear();
        self.items.clear();
        self.next.take()
    }

    fn push(&mut self, key: &[u8], item: T) {
        self.keys.extend_from_slice(key);
        self.items.push((self.keys.len(), item));
    }
}

impl KeyScan<LiveKey> {
    /// Replaces the batch, which may stay empty, with the next keys that exist at revision `at`.
    pub fn advance(&mut self, view: &View, at: Revision) -> Result<(), ReadError> {
        let Some(from) = self.begin_batch() else { return Ok(()) };
        let (index, range_end) = (view.core.index.read(), self.range_end.clone());
        if at < index.compacted() {
            return Err(index.missing().into());
        }
        let end = End::of(&range_end);
        let more = index.slots(
            &from,
            end,
            |totals| totals.live_at(at) == Some(0),
            VISIT_MAX,
            |key, slot| {
                if self.keys.len() >= BATCH_KEY_BYTES_MAX {
                    self.next = Some(key.into());
                    return false;
                }
                if let Some(found) = slot.get(at) {
                    self.push(key, LiveKey::of(key, found));
                }
                true
            },
        );
        self.next = self.next.take().or(more);
        Ok(())
    }
}

impl KeyScan<KeySpace> {
    /// Replaces the batch, which may stay empty, with the next keys that have rows at or before
    /// revision `at`. If a compaction has passed `at`, its revision is used instead.
    pub fn advance(&mut self, view: &View, at: Revision) -> Result<(), ReadError> {
        let Some(from) = self.begin_batch() else { return Ok(()) };
        let (index, range_end) = (view.core.index.read(), self.range_end.clone());
        if index.is_released() {
            return Err(Missing::Released.into());
        }
        let newest = RevKey::last_of(at.max(index.compacted()));
        let (mut resumed, mut left) = (self.unfinished.take(), BATCH_REVISIONS_MAX);
        let end = End::of(&range_end);
        let more = index.slots(
            &from,
            end,
            |_| false,
            VISIT_MAX,
            |key, slot| {
                // A compaction may have removed the unfinished key.
                let resumed = resumed.take().filter(|_| *key == *from);
                let (upto, mut space) = resumed.unwrap_or((newest, KeySpace::default()));
                let mut stopped = (self.keys.len() >= BATCH_KEY_BYTES_MAX).then_some(upto);
                slot.changes_before(upto, |change, put| {
                    if stopped.is_some() || left == 0 {
                        stopped = Some(change);
                        return false;
                    }
                    left -= 1;
                    space.add_older(key, put);
                    true
                });
                match stopped {
                    Some(change) => {
                        self.next = Some(key.into());
                        self.unfinished = space.has_rows().then_some((change, space));
                    }
                    None if space.has_rows() => self.push(key, space),
                    None => {}
                }
                stopped.is_none()
            },
        );
        self.next = self.next.take().or(more);
        Ok(())
    }
}

impl KeySpace {
    fn has_rows(&self) -> bool {
        self.live_bytes.is_some() || self.history_rows > 0
    }

    /// Adds a put, or a deletion for `None`, that is older than all rows added so far.
    fn add_older(&mut self, key: &[u8], put: Option<Found>) {
        let bytes = match put {
            Some(found) => row_bytes(key, found),
            None => Parts { key, ..Parts::default() }.row_bytes(),
        };
        if put.is_some() && !self.has_rows() {
            self.live_bytes = Some(bytes);
        } else {
            self.history_rows += 1;
            self.history_bytes += bytes;
        }
    }
}

/// The length of a put's row. The index lacks the payload only for rows that no etcd writes.
fn row_bytes(key: &[u8], found: Found) -> usize {
    found.known_bytes(key) + found.payload.bytes().unwrap_or(0)
}

impl View {
    /// The number of keys in a range that exist at revision `at`.
    pub fn count_keys(
        &self,
        (key, range_end): (&[u8], &[u8]),
        at: Revision,
    ) -> Result<usize, ReadError> {
        Ok(count::count(&self.core.index, key, End::of(range_end), at)?)
    }

    /// The first key in a range that exists at revision `at`.
    pub fn first_key(
        &self,
        (key, range_end): (&[u8], &[u8]),
        at: Revision,
    ) -> Result<Option<(Bytes, LiveKey)>, ReadError> {
        let (index, end) = (&self.core.index, End::of(range_end));
        // Skipping zero keys passes over whole groups and chunks of deleted keys.
        let skipped = count::skip(index, key, end, at, 0)?;
        let Some(from) = skipped.next else { return Ok(None) };
        let mut first = None;
        let take = |key: &[u8], found| {
            first = Some((Bytes::copy_from_slice(key), LiveKey::of(key, found)));
            false
        };
        index::visit(index, &from, end, at, take)?;
        Ok(first)
    }

    /// Up to `limit` changes of `key` at or before revision `at`, newest first. Each comes with
    /// whether it is a deletion. The list ends with the version that the last compaction retained.
    pub fn key_changes(
        &self,
        key: &[u8],
        at: Revision,
        limit: usize,
    ) -> Result<Vec<(RevKey, bool)>, ReadError> {
        let index = self.core.index.read();
        // A newer compaction may already have removed changes that this view promises.
        if index.compacted() > self.compact_revision() {
            return Err(index.missing().into());
        }
        let Some(slot) = index.key(key) else { return Ok(Vec::new()) };
        // The index may still have changes that the compaction is about to remove.
        let retained = slot.retained(self.compact_revision());
        let is_retained = |change: RevKey| {
            change.main >= self.compact_revision() || retained.is_some_and(|it| it.at == change)
        };
        let mut changes = Vec::new();
        slot.changes_before(RevKey::last_of(at), |change, put| {
            let is_wanted = changes.len() < limit && is_retained(change);
            changes.extend(is_wanted.then_some((change, put.is_none())));
            is_wanted
        });
        Ok(changes)
    }
}
