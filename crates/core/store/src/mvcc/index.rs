//! The in-memory index of all keys and their revisions, ordered by key.
//!
//! ```text
//!  lower bounds: ""            "k/300"           "pods/7"        in groups: `groups`
//!                │                │                 │
//!  chunks:     [k/1 .. k/299]  [k/300 .. pods/6]  [pods/7 ..]    sorted, 128 keys each: `chunk`
//! ```
//!
//! A key costs a 40-byte slot plus its bytes after the prefix that the chunk's keys share.
//! Chunks grow in small steps, so that little memory is reserved but unused.
//!
//! *Invariants.*
//! 1. A reader holds the lock for at most [`VISIT_MAX`] keys, then resumes at the next key. The
//!    state at its revision cannot change meanwhile: new writes have later revisions, and a
//!    compaction beyond that revision is detected through [`Index::compacted`].
//! 2. Counting (`count`) follows the same rule. A chunk or group that it skips costs one step.
//!
//! *Contract.* `server/storage/mvcc/index.go` of etcd v3.7.

pub(crate) use base::key::End;
use base::mutant;
use base::{LeaseId, Revision};

use super::chunk::{SLOT_BYTES, Totals};
use super::groups::{Groups, overlapping};
use super::key_index::{Found, KeyIndex, Retained};
use super::merge::Merger;
use super::revision::RevKey;
use super::run::Run;
use super::sized_rev::Payload;
use crate::index_build::Join;
use crate::sync::RwLock;

/// The most keys that a reader visits before it releases the index lock.
pub(crate) const VISIT_MAX: usize = if cfg!(feature = "interleave") { 2 } else { 1024 };

/// The progress that [`Index::compact_chunk`] reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Progress {
    /// Continue with the chunk that has this lower bound.
    More(Box<[u8]>),
    /// Every key has been compacted.
    Done,
}

/// The index of all keys and their revisions.
#[derive(Debug)]
pub(crate) struct Index {
    pub(super) groups: Groups,
    /// The size counters, except those that [`Self::size`] computes from the groups.
    size: IndexSize,
    compacted: Revision,
    trimmed: Revision,
    /// The size before [`Self::release`]. It is still reported, because the next index needs it.
    released: Option<IndexSize>,
}

/// The size of the key index, from which its memory use is estimated.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct IndexSize {
    /// The number of keys with at least one retained revision, including deleted keys.
    pub keys: usize,
    /// The number of keys that currently exist.
    pub live: usize,
    /// The total length of all keys, including deleted keys.
    pub key_bytes: usize,
    /// The part of `key_bytes` that takes no memory, because adjacent keys share a prefix.
    pub shared_bytes: usize,
    /// The number of retained revisions.
    pub revisions: usize,
    /// The number of generations of the keys whose revisions do not fit into their slots.
    pub heap_generations: usize,
    /// The number of key creations and deletions since the last compaction.
    pub turnover: usize,
}

impl IndexSize {
    /// An estimate of the memory in use.
    pub fn bytes(&self) -> usize {
        // A slot, plus its share of the chunk's unused capacity.
        const SLOT: usize = SLOT_BYTES + 8;
        // The header of a generation and its first revision.
        const GENERATION: usize = 72;
        let history =
            (self.revisions - self.keys) * size_of::<RevKey>() + self.heap_generations * GENERATION;
        let key_bytes = self.key_bytes - self.shared_bytes;
        self.keys * SLOT + key_bytes + history + self.turnover * size_of::<Revision>()
    }
}

impl Default for Index {
    fn default() -> Self {
        let (groups, size) = (Groups::default(), IndexSize::default());
        Self { groups, size, compacted: Revision::NEVER, trimmed: Revision::NEVER, released: None }
    }
}

impl Index {
    /// The revision of the newest compaction. Versions superseded before it may be gone.
    pub(crate) fn compacted(&self) -> Revision {
        self.compacted
    }

    /// Makes reads below revision `at` fail from now on.
    pub(crate) fn set_compacted(&mut self, at: Revision) {
        self.compacted = at;
    }

    /// Gives up all keys, so that reads of any revision fail. Drop the result without holding the
    /// index's lock.
    pub(crate) fn release(&mut self) -> impl Sized + use<> {
        (self.released, self.compacted) = (Some(self.size()), Revision(i64::MAX));
        std::mem::take(&mut self.groups)
    }

    pub(crate) fn is_released(&self) -> bool {
        self.released.is_some()
    }

    /// The error for a read below [`Self::compacted`].
    #[cold]
    pub(super) fn missing(&self) -> Missing {
        if self.is_released() { Missing::Released } else { Missing::Compacted }
    }

    /// The current size of the index.
    pub(crate) fn size(&self) -> IndexSize {
        if let Some(size) = self.released {
            return size;
        }
        let Totals { live, shared_bytes, .. } = self.groups.totals();
        IndexSize { live, shared_bytes, turnover: self.groups.turnover(), ..self.size }
    }

    /// The revisions of `key`.
    pub(crate) fn key(&self, key: &[u8]) -> Option<&KeyIndex> {
        let chunk = self.groups.chunk(key);
        chunk.find(key).ok().map(|at| &chunk.slots()[at].index)
    }

    /// The version of `key` that is visible at revision `at`.
    pub(crate) fn get(&self, key: &[u8], at: Revision) -> Option<Found> {
        self.key(key)?.get(at)
    }

    /// Records a put and returns the key's previous version.
    pub(crate) fn put(&mut self, key: &[u8], at: RevKey, payload: Payload) -> Option<Found> {
        let mut before = None;
        self.update(key, |index| match index {
            Some(index) => {
                before = index.get(at.main);
                index.put(at, payload);
                None
            }
            None => Some(KeyIndex::created(at, payload)),
        });
        before
    }

    /// Marks the newest put of `key` as having a lease.
    pub(crate) fn mark_leased(&mut self, key: &[u8]) {
        self.update(key, |index| {
            if let Some(index) = index {
                index.mark_leased();
            }
            None
        });
    }

    /// Records a delete and returns the deleted version, or `None` if the key did not exist.
    pub(crate) fn delete(&mut self, key: &[u8], at: RevKey) -> Option<Found> {
        let mut before = None;
        self.update(key, |index| {
            if let Some(index) = index {
                before = index.get(at.main);
                index.delete(at);
            }
            None
        });
        before
    }

    /// Merges sorted database rows, which must be newer than everything in the index. Calls
    /// `leases` with each key's current lease (0 for none), but may omit a new key without a lease.
    pub(crate) fn merge(&mut self, run: &Run, leases: &mut dyn FnMut(&[u8], LeaseId)) {
        self.groups.merge(run.sorted(), &mut Merger::new(&mut self.size, leases));
    }

    /// Call this after the last merge. Otherwise counts at old revisions must visit every key.
    pub(crate) fn build_timelines(&mut self, join: Join) {
        self.groups.build_timelines(self.compacted, join);
    }

    /// Calls `change` on the revisions of `key`. For a new key, inserts what `change` returns.
    fn update(
        &mut self,
        key: &[u8],
        change: impl FnOnce(Option<&mut KeyIndex>) -> Option<KeyIndex>,
    ) {
        let size = &mut self.size;
        self.groups.edit(key, |chunk| match chunk.find(key) {
            Ok(position) => {
                let has_grown = chunk.change(position, |index| {
                    size.heap_generations -= index.heap_generations();
                    let none = change(Some(index));
                    size.heap_generations += index.heap_generations();
                    assert!(none.is_none(), "a slot that exists is changed in place");
                });
                size.revisions += usize::from(has_grown);
                None
            }
            Err(position) => {
                let index = change(None)?;
                size.keys += 1;
                size.key_bytes += key.len();
                size.revisions += index.revisions();
                size.heap_generations += index.heap_generations();
                chunk.add(position, key, index)
            }
        });
    }

    /// Calls `show` for the keys in `[from, end)` in order, skipping groups and chunks that
    /// `skips` rules out. Stops after `max` steps (keys visited, or groups and chunks
    /// skipped) and returns the key at which to continue, unless the range is exhausted.
    pub(super) fn slots(
        &self,
        from: &[u8],
        end: End<'_>,
        skips: impl Fn(Totals) -> bool,
        max: usize,
        mut show: impl FnMut(&[u8], &KeyIndex) -> bool,
    ) -> Option<Box<[u8]>> {
        if !end.covers(from) {
            return None;
        }
        let (mut left, mut key) = (max, Vec::new());
        for (lower, group, _) in overlapping(&self.groups.0, from, end) {
            if left == 0 {
                return Some(lower.into());
            }
            if skips(group.totals) {
                left -= 1;
                continue;
            }
            for (lower, chunk, is_inside) in overlapping(&group.chunks, from, end) {
                if left == 0 {
                    return Some(lower.into());
                }
                let slots = chunk.within(from, end, is_inside);
                if skips(chunk.totals()) || slots.is_empty() {
                    left -= 1;
                    continue;
                }
                let prefix = chunk.prefix();
                prefix.clone_into(&mut key);
                for slot in slots {
                    if left == 0 {
                        return Some(chunk.key(slot));
                    }
                    left -= 1;
                    key.truncate(prefix.len());
                    key.extend_from_slice(chunk.suffix(slot));
                    if !show(&key, &slot.index) {
                        return None;
                    }
                }
            }
        }
        None
    }

    /// The last compaction that has passed over this index. A key whose newest change is older has
    /// only one put, which no compaction drops.
    pub(super) fn trimmed(&self) -> Revision {
        self.trimmed
    }

    /// Compacts one chunk at revision `at`. `from` is the key that the previous call returned, or
    /// empty for the first call.
    pub(crate) fn compact_chunk(&mut self, from: &[u8], at: Revision) -> Progress {
        let size = &mut self.size;
        let next = self.groups.compact(from, self.trimmed, at, |index, key_bytes| {
            size.revisions -= index.revisions();
            size.heap_generations -= index.heap_generations();
            if index.compact(at) {
                size.revisions += index.revisions();
                size.heap_generations += index.heap_generations();
                return true;
            }
            size.keys -= 1;
            size.key_bytes -= key_bytes;
            false
        });
        // Set this only after the last chunk. The remaining chunks could otherwise be skipped as
        // already compacted.
        if next.is_none() {
            self.trimmed = at;
        }
        next.map_or(Progress::Done, Progress::More)
    }

    #[cfg(test)]
    /// The heap memory of the index, excluding allocator overhead.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.groups.heap_bytes()
    }
}

/// Why the index no longer has a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Missing {
    Compacted,
    /// See [`Index::release`].
    Released,
}

/// Calls `show` for every key in `[from, end)` that exists at revision `at`, in key order, until it
/// returns false. Releases the lock every [`VISIT_MAX`] keys.
pub(crate) fn visit(
    index: &RwLock<Index>,
    from: &[u8],
    end: End<'_>,
    at: Revision,
    mut show: impl FnMut(&[u8], Found) -> bool,
) -> Result<(), Missing> {
    if end == End::Single {
        let index = index.read();
        if at < index.compacted {
            return Err(index.missing());
        }
        if let Some(found) = index.get(from, at) {
            show(from, found);
        }
        return Ok(());
    }
    let mut next: Option<Box<[u8]>> = None;
    loop {
        let index = index.read();
        // A compaction may have removed versions while the lock was released. Their keys would
        // silently be missing from the result.
        if is_compacted(&index, at, next.is_none()) {
            return Err(index.missing());
        }
        let from = next.as_deref().unwrap_or(from);
        let skips = |totals: Totals| totals.live_at(at) == Some(0);
        let more = index.slots(from, end, skips, VISIT_MAX, |key, slot| match slot.get(at) {
            Some(found) => show(key, found),
            None => true,
        });
        match more {
            Some(key) => next = Some(key),
            None => return Ok(()),
        }
    }
}

/// Whether revision `at` has been compacted. A visit must recheck each time it takes the lock.
pub(super) fn is_compacted(index: &Index, at: Revision, is_first: bool) -> bool {
    mutant!(VisitLooksOnce if !is_first, return false);
    at < index.compacted
}

/// Like [`visit`], but takes the lock only once and returns the key at which to continue. Skips
/// the groups and chunks that `excludes` rules out.
pub(super) fn visit_once(
    index: &RwLock<Index>,
    from: &[u8],
    end: End<'_>,
    at: Revision,
    excludes: impl Fn(Totals) -> bool,
    mut show: impl FnMut(&[u8], Found) -> bool,
) -> Result<Option<Box<[u8]>>, Missing> {
    let index = index.read();
    if at < index.compacted {
        return Err(index.missing());
    }
    let skips = |totals: Totals| excludes(totals) || totals.live_at(at) == Some(0);
    Ok(index.slots(from, end, skips, VISIT_MAX, |key, slot| match slot.get(at) {
        Some(found) => show(key, found),
        None => true,
    }))
}

/// Calls `show` with the revision of each key that a hash at `at` treats as retained.
pub(crate) fn visit_retained(
    index: &RwLock<Index>,
    at: Revision,
    mut show: impl FnMut(Retained),
) -> Result<(), Missing> {
    let mut next: Box<[u8]> = Box::default();
    loop {
        let index = index.read();
        if Revision(0) < at && at < index.compacted {
            return Err(index.missing());
        }
        let more = index.slots(
            &next,
            End::Unbounded,
            |_| false,
            VISIT_MAX,
            |_, slot| {
                if let Some(retained) = slot.retained_by_hash(at) {
                    show(retained);
                }
                true
            },
        );
        match more {
            Some(key) => next = key,
            None => return Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
