//! Every key with its revisions, in memory, ordered by key.
//!
//! ```text
//!  lower bounds: ""            "k/300"           "pods/7"        in groups: `groups`
//!                │                │                 │
//!  chunks:     [k/1 .. k/299]  [k/300 .. pods/6]  [pods/7 ..]    sorted, 128 keys each: `chunk`
//! ```
//!
//! A key costs its slot (40 bytes) and its bytes, which stand together with those of its
//! neighbours; chunks grow in small steps, so that little is reserved and not used.
//!
//! *Invariants.*
//! 1. Readers hold the lock for [`VISIT_MAX`] keys at most and go on after the last one they saw.
//!    What they see at a revision does not change meanwhile: later writes have later revisions,
//!    and a compaction above their revision shows in [`Index::compacted`].
//! 2. A count (`count`) does the same, with a chunk or a group that it need not look into in place
//!    of a key.
//!
//! *Contract.* `server/storage/mvcc/index.go` of etcd v3.7.

use base::mutant::{Mutant, is_on};
use base::{LeaseId, Revision};

use super::chunk::SLOT_BYTES;
use super::groups::{Groups, overlapping};
use super::key_index::{Found, KeyIndex, Payload, Retained};
use super::merge::Merger;
use super::revision::RevKey;
use super::run::Run;
use crate::restore::Join;
use crate::sync::RwLock;

/// Keys that are visited under one hold of the lock.
pub(crate) const VISIT_MAX: usize = if cfg!(feature = "interleave") { 2 } else { 1024 };

/// Where an interval of keys ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End<'a> {
    /// It holds one key only.
    Single,
    /// Before this key.
    Before(&'a [u8]),
    /// It has no end.
    Unbounded,
}

impl<'a> End<'a> {
    /// Reads the `range_end` of a request.
    pub(crate) fn of(range_end: &'a [u8]) -> Self {
        match range_end {
            [] => Self::Single,
            [0] => Self::Unbounded,
            end => Self::Before(end),
        }
    }

    pub(super) fn covers(self, key: &[u8]) -> bool {
        match self {
            Self::Single => false,
            Self::Before(end) => key < end,
            Self::Unbounded => true,
        }
    }
}

/// What [`Index::compact_chunk`] does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Progress {
    /// Go on at this chunk.
    More(Box<[u8]>),
    /// Every key has been compacted.
    Done,
}

/// All keys.
#[derive(Debug)]
pub(crate) struct Index {
    pub(super) groups: Groups,
    /// Without `live` and `turnover`, which the groups know.
    size: IndexSize,
    compacted: Revision,
}

/// What the index holds, and about how much memory that takes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct IndexSize {
    /// Keys with a revision retained, deleted ones included.
    pub keys: usize,
    /// Those of them that exist.
    pub live: usize,
    /// The bytes of all of them.
    pub key_bytes: usize,
    /// Revisions retained.
    pub revisions: usize,
    /// Creations and deletions of keys since the last compaction.
    pub turnover: usize,
}

impl IndexSize {
    /// An estimate of the memory in use.
    pub fn bytes(&self) -> usize {
        // A slot, and its share of what is not filled.
        const SLOT: usize = SLOT_BYTES + 8;
        let history = (self.revisions - self.keys) * size_of::<RevKey>();
        self.keys * SLOT + self.key_bytes + history + self.turnover * size_of::<Revision>()
    }
}

impl Default for Index {
    fn default() -> Self {
        let (groups, size) = (Groups::default(), IndexSize::default());
        Self { groups, size, compacted: Revision::NEVER }
    }
}

impl Index {
    /// The revision of the newest compaction; what was replaced or deleted below it may be gone.
    pub(crate) fn compacted(&self) -> Revision {
        self.compacted
    }

    /// From now on no reader may ask for what was visible only below `at`.
    pub(crate) fn set_compacted(&mut self, at: Revision) {
        self.compacted = at;
    }

    /// How much the index holds.
    pub(crate) fn size(&self) -> IndexSize {
        IndexSize { live: self.groups.live(), turnover: self.groups.turnover(), ..self.size }
    }

    /// The revisions of `key`.
    pub(crate) fn key(&self, key: &[u8]) -> Option<&KeyIndex> {
        let chunk = self.groups.chunk(key);
        chunk.find(key).ok().map(|at| &chunk.slots()[at].index)
    }

    /// What is visible of `key` at `at`.
    pub(crate) fn get(&self, key: &[u8], at: Revision) -> Option<Found> {
        self.key(key)?.get(at)
    }

    /// Adds a put; tells what was visible before.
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

    /// Notes that the newest put of `key` has a lease.
    pub(crate) fn mark_leased(&mut self, key: &[u8]) {
        self.update(key, |index| {
            if let Some(index) = index {
                index.mark_leased();
            }
            None
        });
    }

    /// Adds a delete; tells what was visible before, `None` when there was nothing to delete.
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

    /// Takes in sorted rows of the database, which are newer than all that are here. Shows the
    /// lease that each of their keys has now, 0 for none; a new key without one may be left out.
    pub(crate) fn merge(&mut self, run: &Run, leases: &mut dyn FnMut(&[u8], LeaseId)) {
        self.groups.merge(run.sorted(), &mut Merger::new(&mut self.size, leases));
    }

    /// After the last rows were merged. Without it counts of old revisions look at each key.
    pub(crate) fn build_timelines(&mut self, join: Join) {
        self.groups.build_timelines(self.compacted, join);
    }

    /// Changes the slot of `key`, or adds the one that `change` returns when there is none.
    fn update(
        &mut self,
        key: &[u8],
        change: impl FnOnce(Option<&mut KeyIndex>) -> Option<KeyIndex>,
    ) {
        let size = &mut self.size;
        self.groups.edit(key, |chunk| match chunk.find(key) {
            Ok(position) => {
                let has_grown = chunk.change(position, |index| {
                    let none = change(Some(index));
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
                chunk.add(position, key, index)
            }
        });
    }

    /// Shows slots from `from` on, in key order, without most of those that have not changed since
    /// `since`, in up to `max` steps: groups and chunks that are passed over, and slots. The key to
    /// go on with, when the interval is not exhausted.
    pub(super) fn slots(
        &self,
        from: &[u8],
        end: End<'_>,
        since: Revision,
        max: usize,
        mut show: impl FnMut(&[u8], &KeyIndex) -> bool,
    ) -> Option<Box<[u8]>> {
        if !end.covers(from) {
            return None;
        }
        let mut left = max;
        for (lower, group, _) in overlapping(&self.groups.0, from, end) {
            if left == 0 {
                return Some(lower.into());
            }
            if group.totals.newest() < since {
                left -= 1;
                continue;
            }
            for (lower, chunk, is_inside) in overlapping(&group.chunks, from, end) {
                if left == 0 {
                    return Some(lower.into());
                }
                let slots = chunk.within(from, end, is_inside);
                if chunk.totals().newest() < since || slots.is_empty() {
                    left -= 1;
                    continue;
                }
                for slot in slots {
                    if left == 0 {
                        return Some(chunk.key(slot).into());
                    }
                    left -= 1;
                    if !show(chunk.key(slot), &slot.index) {
                        return None;
                    }
                }
            }
        }
        None
    }

    /// Compacts one chunk of keys at `at`, reporting what is retained; `from` is what the last call
    /// returned, empty at first.
    pub(crate) fn compact_chunk(
        &mut self,
        from: &[u8],
        at: Revision,
        mut keep: impl FnMut(Retained),
    ) -> Progress {
        let size = &mut self.size;
        let next = self.groups.compact(from, at, |index, key_bytes| {
            if let Some(retained) = index.retained(at) {
                keep(retained);
            }
            size.revisions -= index.revisions();
            if index.compact(at) {
                size.revisions += index.revisions();
                return true;
            }
            size.keys -= 1;
            size.key_bytes -= key_bytes;
            false
        });
        next.map_or(Progress::Done, Progress::More)
    }

    #[cfg(test)]
    /// Memory of the index, the allocator's own share left out.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.groups.heap_bytes()
    }
}

/// The revision asked for lies below a compaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Compacted;

/// Shows every key of `[from, end)` that exists at `at`, in key order, until `show` returns
/// false. The lock is held for [`VISIT_MAX`] keys at a time.
pub(crate) fn visit(
    index: &RwLock<Index>,
    from: &[u8],
    end: End<'_>,
    at: Revision,
    mut show: impl FnMut(&[u8], Found) -> bool,
) -> Result<(), Compacted> {
    if end == End::Single {
        let index = index.read();
        if at < index.compacted {
            return Err(Compacted);
        }
        if let Some(found) = index.get(from, at) {
            show(from, found);
        }
        return Ok(());
    }
    let mut next: Option<Box<[u8]>> = None;
    loop {
        let index = index.read();
        if is_compacted(&index, at, next.is_none()) {
            return Err(Compacted);
        }
        let from = next.as_deref().unwrap_or(from);
        let more =
            index.slots(from, end, Revision::NEVER, VISIT_MAX, |key, slot| match slot.get(at) {
                Some(found) => show(key, found),
                None => true,
            });
        match more {
            Some(key) => next = Some(key),
            None => return Ok(()),
        }
    }
}

/// Whether a compaction has overtaken a visit at `at`. Each time the lock is taken it may have.
pub(super) fn is_compacted(index: &Index, at: Revision, is_first: bool) -> bool {
    if is_on(Mutant::VisitLooksOnce) && !is_first {
        return false;
    }
    at < index.compacted
}

/// As [`visit`], but ends after one hold of the lock too; then returns the key to go on with. It
/// leaves out most keys that have not changed since `since`.
pub(crate) fn visit_once(
    index: &RwLock<Index>,
    from: &[u8],
    end: End<'_>,
    at: Revision,
    since: Revision,
    mut show: impl FnMut(&[u8], Found) -> bool,
) -> Result<Option<Box<[u8]>>, Compacted> {
    let index = index.read();
    if at < index.compacted {
        return Err(Compacted);
    }
    Ok(index.slots(from, end, since, VISIT_MAX, |key, slot| match slot.get(at) {
        Some(found) => show(key, found),
        None => true,
    }))
}

/// Shows what a hash at `at` takes for retained of every key.
pub(crate) fn visit_retained(
    index: &RwLock<Index>,
    at: Revision,
    mut show: impl FnMut(Retained),
) -> Result<(), Compacted> {
    let mut next: Box<[u8]> = Box::default();
    loop {
        let index = index.read();
        if Revision(0) < at && at < index.compacted {
            return Err(Compacted);
        }
        let more = index.slots(&next, End::Unbounded, Revision::NEVER, VISIT_MAX, |_, slot| {
            if let Some(retained) = slot.retained_by_hash(at) {
                show(retained);
            }
            true
        });
        match more {
            Some(key) => next = key,
            None => return Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
