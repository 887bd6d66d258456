//! A chunk of the key index: consecutive keys, stored in two allocations.
//!
//! *Invariants.*
//! 1. `slots` is in key order. `keys` holds a prefix of all keys once, and then the rest of
//!    exactly the keys in `slots`. An empty chunk has no prefix.
//! 2. `totals` summarizes all slots.

use base::Revision;

use super::index::End;
use super::key_index::KeyIndex;
use super::merge::{Added, Merger};
use super::row::shared_prefix;
use super::run::{Sorted, head_of};

/// The most keys in a chunk. A full chunk is split.
pub(super) const CHUNK_MAX: usize = 128;
/// A chunk is also split when its keys exceed this many bytes, unless it has only one key.
const CHUNK_KEY_BYTES_MAX: usize = 1 << 20;
/// A compaction merges two adjacent chunks that together hold at most this many keys.
const CHUNK_MERGE: usize = CHUNK_MAX / 2;
/// The number of slots by which a chunk's capacity grows.
const CHUNK_STEP: usize = 8;
/// Key buffers are rounded up to a multiple of this size, because allocators are faster with few
/// distinct sizes.
const KEYS_STEP: usize = 128;
/// The memory per key, excluding the key's bytes and any additional revisions.
pub(super) const SLOT_BYTES: usize = size_of::<Slot>();

/// The position of a key's suffix in its chunk, and the key's revisions.
#[derive(Debug)]
pub(super) struct Slot {
    start: u32,
    len: u32,
    pub(super) index: KeyIndex,
}

impl Slot {
    fn suffix<'a>(&self, keys: &'a [u8]) -> &'a [u8] {
        &keys[self.start as usize..][..self.len as usize]
    }
}

/// A summary of a set of keys, which answers some queries without visiting each key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Totals {
    /// The number of keys that currently exist.
    pub(super) live: usize,
    /// The key bytes that take no memory, because a chunk stores its prefix once.
    pub(super) shared_bytes: usize,
    /// The revision of the newest put or delete of any key.
    newest: Revision,
    /// No retained version of any key was created before this revision.
    oldest: Revision,
    /// The revision at which a key was last created or deleted.
    last_lifecycle_change: Revision,
}

impl Totals {
    pub(super) const NONE: Self = Self {
        live: 0,
        shared_bytes: 0,
        newest: Revision::NEVER,
        oldest: Revision(i64::MAX),
        last_lifecycle_change: Revision::NEVER,
    };

    fn of(index: &KeyIndex) -> Self {
        let newest = index.newest().map_or(Revision::NEVER, |newest| newest.main);
        let last_lifecycle_change = index.last_lifecycle_change().unwrap_or(Revision::NEVER);
        Self {
            live: usize::from(index.is_alive()),
            shared_bytes: 0,
            newest,
            oldest: index.oldest_creation(),
            last_lifecycle_change,
        }
    }

    pub(super) fn newest(self) -> Revision {
        self.newest
    }

    pub(super) fn oldest(self) -> Revision {
        self.oldest
    }

    /// The number of keys that exist at revision `at`, if it is before or after all creations and
    /// deletions.
    pub(super) fn live_at(self, at: Revision) -> Option<usize> {
        if at < self.oldest {
            return Some(0);
        }
        (self.last_lifecycle_change <= at).then_some(self.live)
    }

    /// Updates the totals after a subset changed from `before` to `after`. No revision is lost.
    pub(super) fn replace(&mut self, before: Self, after: Self) {
        self.live = self.live + after.live - before.live;
        self.shared_bytes = self.shared_bytes + after.shared_bytes - before.shared_bytes;
        self.newest = self.newest.max(after.newest);
        self.oldest = self.oldest.min(after.oldest);
        self.last_lifecycle_change = self.last_lifecycle_change.max(after.last_lifecycle_change);
    }

    pub(super) fn sum(parts: impl Iterator<Item = Self>) -> Self {
        let mut sum = Self::NONE;
        parts.for_each(|part| sum.replace(Self::NONE, part));
        sum
    }
}

#[derive(Debug)]
pub(super) struct Chunk {
    /// The slots in key order.
    slots: Vec<Slot>,
    /// The prefix, and then the keys' suffixes in insertion order.
    pub(super) keys: Vec<u8>,
    prefix_len: usize,
    /// Without `shared_bytes`, which [`Self::totals`] adds.
    pub(super) totals: Totals,
}

impl Default for Chunk {
    fn default() -> Self {
        Self { slots: Vec::new(), keys: Vec::new(), prefix_len: 0, totals: Totals::NONE }
    }
}

impl Chunk {
    pub(super) fn slots(&self) -> &[Slot] {
        &self.slots
    }

    /// Whether this chunk and `other` are small enough to be merged.
    pub(super) fn fits_with(&self, other: &Self) -> bool {
        self.slots.len() + other.slots.len() <= CHUNK_MERGE
            && self.key_bytes() + other.key_bytes() <= CHUNK_KEY_BYTES_MAX
    }

    pub(super) fn totals(&self) -> Totals {
        Totals { shared_bytes: self.prefix_len * self.slots.len() - self.prefix_len, ..self.totals }
    }

    /// The total length of the keys, which they would take if a new key shared no prefix.
    fn key_bytes(&self) -> usize {
        self.keys.len() + self.totals().shared_bytes
    }

    pub(super) fn recount(&self) -> Totals {
        Totals::sum(self.slots.iter().map(|slot| Totals::of(&slot.index)))
    }

    /// In debug builds, asserts that the incrementally maintained totals match the slots.
    fn check(&self) {
        debug_assert_eq!(self.totals, self.recount(), "a chunk's totals match its keys");
    }

    /// The bytes with which all keys begin.
    pub(super) fn prefix(&self) -> &[u8] {
        &self.keys[..self.prefix_len]
    }

    /// The bytes of a key after [`Self::prefix`].
    pub(super) fn suffix(&self, slot: &Slot) -> &[u8] {
        slot.suffix(&self.keys)
    }

    pub(super) fn key(&self, slot: &Slot) -> Box<[u8]> {
        [self.prefix(), self.suffix(slot)].concat().into()
    }

    /// The first key of the chunk, which must not be empty.
    pub(super) fn lowest(&self) -> Box<[u8]> {
        self.key(&self.slots[0])
    }

    /// The position of `key`, or `Err` with the position at which it would be inserted.
    pub(super) fn find(&self, key: &[u8]) -> Result<usize, usize> {
        match key.strip_prefix(self.prefix()) {
            Some(suffix) => self.slots.binary_search_by(|slot| self.suffix(slot).cmp(suffix)),
            None if key < self.prefix() => Err(0),
            None => Err(self.slots.len()),
        }
    }

    /// The position of the first key that is not below `key`.
    pub(super) fn position(&self, key: &[u8]) -> usize {
        self.find(key).unwrap_or_else(|position| position)
    }

    /// The slots with keys in `[from, end)`. `is_inside` skips the search if all keys are in range.
    pub(super) fn within(&self, from: &[u8], end: End<'_>, is_inside: bool) -> &[Slot] {
        if is_inside {
            return &self.slots;
        }
        let stop = match end {
            End::Before(end) => self.position(end),
            End::Single | End::Unbounded => self.slots.len(),
        };
        &self.slots[self.position(from)..stop]
    }

    /// Inserts a key at the position that [`Self::find`] reported. If the chunk is full, splits it
    /// and returns the new right-hand chunk.
    pub(super) fn add(&mut self, position: usize, key: &[u8], index: KeyIndex) -> Option<Self> {
        let (len, bytes) = (self.slots.len(), self.key_bytes() + key.len());
        if len < 2 || (len < CHUNK_MAX && bytes <= CHUNK_KEY_BYTES_MAX) {
            self.insert(position, key, index);
            return None;
        }
        // Split at the end for ascending inserts, so that chunks stay full. Otherwise halve.
        let cut = if position == len { len } else { len / 2 };
        let mut right = self.split(cut);
        if position < cut {
            self.insert(position, key, index);
        } else {
            right.insert(position - cut, key, index);
        }
        Some(right)
    }

    fn insert(&mut self, position: usize, key: &[u8], index: KeyIndex) {
        // A key between two others has their prefix.
        if position == 0 || position == self.slots.len() {
            self.shorten_prefix(key);
        }
        let key = &key[self.prefix_len..];
        if self.slots.len() == self.slots.capacity() {
            self.slots.reserve_exact(CHUNK_STEP);
        }
        if self.keys.capacity() - self.keys.len() < key.len() {
            self.keys.reserve_exact(key.len() * CHUNK_STEP);
        }
        assert!(self.keys.len() + key.len() <= u32::MAX as usize, "key offsets fit in u32");
        let (start, len) = (self.keys.len() as u32, key.len() as u32);
        self.keys.extend_from_slice(key);
        self.totals.replace(Totals::NONE, Totals::of(&index));
        self.slots.insert(position, Slot { start, len, index });
    }

    /// Applies `change`, which may add at most one revision, to a key and returns whether it did.
    /// Recounting the revisions instead would be slow for a key that is often deleted and
    /// recreated.
    pub(super) fn change(&mut self, position: usize, change: impl FnOnce(&mut KeyIndex)) -> bool {
        let index = &mut self.slots[position].index;
        let (before, newest) = (Totals::of(index), index.newest());
        change(index);
        self.totals.replace(before, Totals::of(index));
        index.newest() != newest
    }

    /// Calls `compact` with each key's revisions and key length, and drops the keys for which it
    /// returns false. Returns whether the totals have changed.
    pub(super) fn compact(
        &mut self,
        mut compact: impl FnMut(&mut KeyIndex, usize) -> bool,
    ) -> bool {
        self.check();
        let (keys, totals) = (self.slots.len(), self.totals());
        self.slots.retain_mut(|slot| compact(&mut slot.index, self.prefix_len + slot.len as usize));
        if self.slots.len() < keys {
            self.repack();
        } else {
            self.totals = self.recount();
        }
        self.totals() != totals
    }

    /// Shortens the prefix until `key` has it too.
    fn shorten_prefix(&mut self, key: &[u8]) {
        if !key.starts_with(self.prefix()) {
            let len = shared_prefix(self.prefix(), key);
            let keys = std::mem::take(&mut self.keys);
            self.copy_keys(&keys, len);
        }
    }

    /// Copies the keys out of the buffer that the slots refer to, with the longest prefix.
    fn pack_keys(&mut self, keys: &[u8]) {
        let len = match &self.slots[..] {
            [first, .., last] => {
                self.prefix_len + shared_prefix(first.suffix(keys), last.suffix(keys))
            }
            _ => 0,
        };
        self.copy_keys(keys, len);
    }

    /// Copies the keys out of the buffer that the slots refer to, with a prefix of `len` bytes.
    fn copy_keys(&mut self, keys: &[u8], len: usize) {
        // Either bytes move from the prefix into each suffix, or the other way round.
        let (common, unshared) = keys[..self.prefix_len].split_at(len.min(self.prefix_len));
        let gained = len - common.len();
        let suffixes = self.slots.iter().map(|slot| unshared.len() + slot.len as usize - gained);
        self.keys = Vec::with_capacity((len + suffixes.sum::<usize>()).next_multiple_of(KEYS_STEP));
        self.keys.extend_from_slice(common);
        if let Some(first) = self.slots.first() {
            self.keys.extend_from_slice(&first.suffix(keys)[..gained]);
        }
        for slot in &mut self.slots {
            let start = self.keys.len();
            self.keys.extend_from_slice(unshared);
            self.keys.extend_from_slice(&slot.suffix(keys)[gained..]);
            (slot.start, slot.len) = (start as u32, (self.keys.len() - start) as u32);
        }
        self.prefix_len = len;
    }

    /// Builds a chunk from `slots`, copying only their key bytes out of `keys`.
    fn packed(slots: impl ExactSizeIterator<Item = Slot>, keys: &[u8], prefix_len: usize) -> Self {
        let mut packed = Self::with_capacity(slots.len(), prefix_len);
        packed.slots.extend(slots);
        packed.pack_keys(keys);
        packed.totals = packed.recount();
        packed
    }

    /// Splits off the slots from position `cut` onwards as a new chunk.
    fn split(&mut self, cut: usize) -> Self {
        self.check();
        let right = Self::packed(self.slots.drain(cut..), &self.keys, self.prefix_len);
        self.repack();
        right
    }

    /// Merges sorted rows whose keys belong in this chunk. If the keys no longer fit, spreads them
    /// over as few chunks as possible and returns the chunks after the first.
    pub(super) fn merge<'run>(
        &mut self,
        rows: Sorted<'run>,
        merger: &mut Merger<'run, '_>,
    ) -> Vec<Self> {
        if let Some((first, last)) = rows.ends() {
            self.shorten_prefix(first);
            self.shorten_prefix(last);
        }
        let shared = self.prefix_len;
        merger.decode(rows, shared);
        let Merger { tally, rows, heads, added, keys } = merger;
        heads.clear();
        heads.extend(self.slots.iter().map(|slot| head_of(self.suffix(slot), 0)));
        let mut position = 0;
        for same in rows.chunk_by(|one, other| one.head == other.head && one.key == other.key) {
            let (first, others) = same.split_first().expect("rows are grouped by their keys");
            let mut is_there = false;
            while let Some(head) = heads.get(position).filter(|head| **head <= first.head) {
                if *head == first.head {
                    let order = self.suffix(&self.slots[position]).cmp(&first.key[shared..]);
                    is_there = order.is_eq();
                    if order.is_ge() {
                        break;
                    }
                }
                position += 1;
            }
            if is_there {
                let index = &mut self.slots[position].index;
                let before = Totals::of(index);
                tally.add(first.key, index, same);
                self.totals.replace(before, Totals::of(index));
            } else {
                let index = tally.create(first, others);
                added.push(Added { position, key: first.key, index });
            }
        }
        let bytes = self.key_bytes() + added.iter().map(|added| added.key.len()).sum::<usize>();
        let fits = self.slots.len() + added.len() <= CHUNK_MAX && bytes <= CHUNK_KEY_BYTES_MAX;
        if added.len() > if fits { CHUNK_STEP } else { 0 } {
            return self.spread(added, keys);
        }
        // In a large index, a run has too few keys for each chunk to be worth rebuilding it.
        for Added { position, key, index } in added.drain(..).rev() {
            self.insert(position, key, index);
        }
        Vec::new()
    }

    /// Inserts `added`, which have the prefix, and splits the result evenly into chunks. `bytes` is
    /// a scratch buffer.
    fn spread(&mut self, added: &mut Vec<Added<'_>>, bytes: &mut Vec<u8>) -> Vec<Self> {
        self.prefix().clone_into(bytes);
        let Self { slots, keys, prefix_len, .. } = std::mem::take(self);
        let total = slots.len() + added.len();
        let share = total.div_ceil(total.div_ceil(CHUNK_MAX));
        let mut added = added.drain(..).peekable();
        let mut slots = slots.into_iter().enumerate().peekable();
        let mut chunks = Vec::new();
        let mut chunk = Self::with_capacity(share, prefix_len);
        loop {
            let position = slots.peek().map_or(usize::MAX, |(position, _)| *position);
            let (key, index) = match added.next_if(|added| added.position <= position) {
                Some(added) => (&added.key[prefix_len..], added.index),
                None => match slots.next() {
                    Some((_, slot)) => (slot.suffix(&keys), slot.index),
                    None => break,
                },
            };
            let key_bytes = bytes.len() + key.len() + chunk.slots.len() * prefix_len;
            let is_full = chunk.slots.len() == share || key_bytes > CHUNK_KEY_BYTES_MAX;
            if is_full && !chunk.slots.is_empty() {
                chunk.pack_keys(bytes);
                bytes.truncate(prefix_len);
                chunks.push(std::mem::replace(&mut chunk, Self::with_capacity(share, prefix_len)));
            }
            chunk.totals.replace(Totals::NONE, Totals::of(&index));
            chunk.slots.push(Slot { start: bytes.len() as u32, len: key.len() as u32, index });
            bytes.extend_from_slice(key);
        }
        chunk.pack_keys(bytes);
        chunks.push(chunk);
        *self = chunks.remove(0);
        chunks
    }

    /// Begins a chunk with capacity for `slots` keys, which [`Self::pack_keys`] completes.
    fn with_capacity(slots: usize, prefix_len: usize) -> Self {
        let slots = Vec::with_capacity(slots.next_multiple_of(CHUNK_STEP));
        Self { slots, prefix_len, ..Self::default() }
    }

    /// Rebuilds the chunk to free the bytes of removed keys.
    fn repack(&mut self) {
        let Self { slots, keys, prefix_len, .. } = std::mem::take(self);
        *self = Self::packed(slots.into_iter(), &keys, prefix_len);
    }

    pub(super) fn append(&mut self, mut other: Self) {
        for slot in std::mem::take(&mut other.slots) {
            self.insert(self.slots.len(), &other.key(&slot), slot.index);
        }
        self.repack();
    }

    /// The heap memory that the chunk owns.
    #[cfg(test)]
    pub(super) fn heap_bytes(&self) -> usize {
        let revisions: usize = self.slots.iter().map(|slot| slot.index.heap_bytes()).sum();
        self.slots.capacity() * SLOT_BYTES + self.keys.capacity() + revisions
    }
}
