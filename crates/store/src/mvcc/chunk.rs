//! Some neighbouring keys of the index, in two blocks of memory.
//!
//! *Invariants.*
//! 1. `slots` are in the order of keys; `keys` holds the bytes of each, and, between an insertion
//!    and the next split or compaction, of no others.
//! 2. `totals` are those of all slots.

use base::Revision;

use super::index::End;
use super::key_index::KeyIndex;
use super::merge::{Added, Merger};
use super::row::shared_prefix;
use super::run::{Sorted, head_of};

/// Keys of a chunk before it is split.
const CHUNK_MAX: usize = 128;
/// Bytes of keys in a chunk before it is split, if it holds more than one.
const CHUNK_KEY_BYTES_MAX: usize = 1 << 20;
/// Two neighbours that hold no more than this together are merged by a compaction.
const CHUNK_MERGE: usize = CHUNK_MAX / 2;
/// Slots by which a chunk grows.
const CHUNK_STEP: usize = 8;
/// Memory for keys that are merged in has a multiple of this length: an allocator finds few lengths
/// faster than many.
const KEYS_STEP: usize = 256;
/// What a key takes beside its bytes and any further revisions.
pub(super) const SLOT_BYTES: usize = size_of::<Slot>();

/// A key's place in its chunk, and its revisions.
#[derive(Debug)]
pub(super) struct Slot {
    start: u32,
    len: u32,
    pub(super) index: KeyIndex,
}

/// What is known of some keys without a look at each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Totals {
    /// Keys that exist.
    pub(super) live: usize,
    /// The newest change of any key, a delete included.
    newest: Revision,
    /// The newest one that created or deleted a key.
    turned: Revision,
}

impl Totals {
    pub(super) const NONE: Self =
        Self { live: 0, newest: Revision::NEVER, turned: Revision::NEVER };

    fn of(index: &KeyIndex) -> Self {
        let newest = index.newest().map_or(Revision::NEVER, |newest| newest.main);
        let turned = index.turned().unwrap_or(Revision::NEVER);
        Self { live: usize::from(index.is_alive()), newest, turned }
    }

    pub(super) fn newest(self) -> Revision {
        self.newest
    }

    /// How many of the keys exist at `at`, if none was created or deleted since.
    pub(super) fn live_at(self, at: Revision) -> Option<usize> {
        (self.turned <= at).then_some(self.live)
    }

    /// Takes in that a part of the keys has changed. Changes only ever get newer.
    pub(super) fn replace(&mut self, before: Self, after: Self) {
        self.live = self.live + after.live - before.live;
        self.newest = self.newest.max(after.newest);
        self.turned = self.turned.max(after.turned);
    }

    pub(super) fn sum(parts: impl Iterator<Item = Self>) -> Self {
        let mut sum = Self::NONE;
        parts.for_each(|part| sum.replace(Self::NONE, part));
        sum
    }
}

#[derive(Debug)]
pub(super) struct Chunk {
    /// In the order of keys.
    slots: Vec<Slot>,
    /// Their bytes, in the order of arrival.
    keys: Vec<u8>,
    totals: Totals,
}

impl Default for Chunk {
    fn default() -> Self {
        Self { slots: Vec::new(), keys: Vec::new(), totals: Totals::NONE }
    }
}

impl Chunk {
    pub(super) fn slots(&self) -> &[Slot] {
        &self.slots
    }

    /// Whether it and its neighbour are nearly empty.
    pub(super) fn fits_with(&self, other: &Self) -> bool {
        self.slots.len() + other.slots.len() <= CHUNK_MERGE
            && self.keys.len() + other.keys.len() <= CHUNK_KEY_BYTES_MAX
    }

    pub(super) fn totals(&self) -> Totals {
        self.totals
    }

    fn recount(&self) -> Totals {
        Totals::sum(self.slots.iter().map(|slot| Totals::of(&slot.index)))
    }

    /// In debug builds: what was added up change by change is what the slots hold.
    fn check(&self) {
        debug_assert_eq!(
            self.totals,
            self.recount(),
            "the totals of a chunk are those of its keys"
        );
    }

    pub(super) fn key(&self, slot: &Slot) -> &[u8] {
        &self.keys[slot.start as usize..][..slot.len as usize]
    }

    /// The first key of a chunk that was split off, which has one.
    pub(super) fn lowest(&self) -> &[u8] {
        self.key(&self.slots[0])
    }

    /// The position of `key`, or where it would be.
    pub(super) fn find(&self, key: &[u8]) -> Result<usize, usize> {
        self.slots.binary_search_by(|slot| self.key(slot).cmp(key))
    }

    /// The position of the first key that is not below `key`.
    pub(super) fn position(&self, key: &[u8]) -> usize {
        self.find(key).unwrap_or_else(|position| position)
    }

    /// The slots of `[from, end)`. `is_inside`: all are known to be.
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

    /// Adds a key where [`Self::find`] has not found it. A full chunk is split, and the keys from
    /// somewhere on are returned.
    pub(super) fn add(&mut self, position: usize, key: &[u8], index: KeyIndex) -> Option<Self> {
        let (len, bytes) = (self.slots.len(), self.keys.len() + key.len());
        if len < 2 || (len < CHUNK_MAX && bytes <= CHUNK_KEY_BYTES_MAX) {
            self.insert(position, key, index);
            return None;
        }
        // Keys that arrive in order leave full chunks behind; others leave halves.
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
        if self.slots.len() == self.slots.capacity() {
            self.slots.reserve_exact(CHUNK_STEP);
        }
        if self.keys.capacity() - self.keys.len() < key.len() {
            self.keys.reserve_exact(key.len() * CHUNK_STEP);
        }
        assert!(self.keys.len() + key.len() <= u32::MAX as usize, "two keys of a request fit");
        let (start, len) = (self.keys.len() as u32, key.len() as u32);
        self.keys.extend_from_slice(key);
        self.totals.replace(Totals::NONE, Totals::of(&index));
        self.slots.insert(position, Slot { start, len, index });
    }

    /// Changes one key; returns whether it has a revision more, which is the most that `change` may
    /// add. To count them all would make a key that comes and goes slower each time.
    pub(super) fn change(&mut self, position: usize, change: impl FnOnce(&mut KeyIndex)) -> bool {
        let index = &mut self.slots[position].index;
        let (before, newest) = (Totals::of(index), index.newest());
        change(index);
        self.totals.replace(before, Totals::of(index));
        index.newest() != newest
    }

    /// Compacts each key by `compact`, which gets the length of the key too, and drops those for
    /// which it returns false: deleted ones. Returns whether there were any.
    pub(super) fn compact(
        &mut self,
        mut compact: impl FnMut(&mut KeyIndex, usize) -> bool,
    ) -> bool {
        self.check();
        let before = self.slots.len();
        self.slots.retain_mut(|slot| compact(&mut slot.index, slot.len as usize));
        let has_dropped = self.slots.len() < before;
        if has_dropped {
            self.repack();
        }
        has_dropped
    }

    /// A chunk of `slots`, whose keys stand in `keys`, without the bytes of any other.
    fn packed(slots: impl ExactSizeIterator<Item = Slot>, keys: &[u8]) -> Self {
        let mut packed = Self::default();
        packed.slots.reserve_exact(slots.len() + CHUNK_STEP);
        for slot in slots {
            let start = packed.keys.len() as u32;
            let key = &keys[slot.start as usize..][..slot.len as usize];
            packed.keys.extend_from_slice(key);
            packed.totals.replace(Totals::NONE, Totals::of(&slot.index));
            packed.slots.push(Slot { start, ..slot });
        }
        packed.keys.shrink_to_fit();
        packed
    }

    /// Takes out the slots from `cut` on.
    fn split(&mut self, cut: usize) -> Self {
        self.check();
        let right = Self::packed(self.slots.drain(cut..), &self.keys);
        self.repack();
        right
    }

    /// Takes in rows whose keys belong here. When that is too much for one chunk, the keys are
    /// spread over as few as hold them, and those after the first are returned.
    pub(super) fn merge<'run>(
        &mut self,
        rows: Sorted<'run>,
        merger: &mut Merger<'run, '_>,
    ) -> Vec<Self> {
        let shared = self.shared_prefix(rows);
        merger.decode(rows, shared);
        let Merger { tally, rows, heads, added, keys } = merger;
        heads.clear();
        heads.extend(self.slots.iter().map(|slot| head_of(self.key(slot), shared)));
        let mut position = 0;
        for same in rows.chunk_by(|one, other| one.head == other.head && one.key == other.key) {
            let (first, others) = same.split_first().expect("rows are grouped by their keys");
            let mut is_there = false;
            while let Some(head) = heads.get(position).filter(|head| **head <= first.head) {
                if *head == first.head {
                    let order = self.key(&self.slots[position]).cmp(first.key);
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
        if added.is_empty() { Vec::new() } else { self.spread(added, keys) }
    }

    /// How many bytes all keys here and all of the rows begin with alike.
    fn shared_prefix(&self, rows: Sorted<'_>) -> usize {
        let Some((mut first, mut last)) = rows.ends() else { return 0 };
        if let (Some(lowest), Some(highest)) = (self.slots.first(), self.slots.last()) {
            (first, last) = (first.min(self.key(lowest)), last.max(self.key(highest)));
        }
        shared_prefix(first, last)
    }

    /// Adds keys; `bytes` is empty, and is left so.
    fn spread(&mut self, added: &mut Vec<Added<'_>>, bytes: &mut Vec<u8>) -> Vec<Self> {
        let Self { slots, keys, .. } = std::mem::take(self);
        let total = slots.len() + added.len();
        let share = total.div_ceil(total.div_ceil(CHUNK_MAX));
        let mut added = added.drain(..).peekable();
        let mut slots = slots.into_iter().enumerate().peekable();
        let mut chunks = Vec::new();
        let mut chunk = Self::with_capacity(share);
        loop {
            let position = slots.peek().map_or(usize::MAX, |(position, _)| *position);
            let (key, index) = match added.next_if(|added| added.position <= position) {
                Some(added) => (added.key, added.index),
                None => match slots.next() {
                    Some((_, slot)) => {
                        (&keys[slot.start as usize..][..slot.len as usize], slot.index)
                    }
                    None => break,
                },
            };
            let is_full =
                chunk.slots.len() == share || bytes.len() + key.len() > CHUNK_KEY_BYTES_MAX;
            if is_full && !chunk.slots.is_empty() {
                chunk.take_keys(bytes);
                chunks.push(std::mem::replace(&mut chunk, Self::with_capacity(share)));
            }
            chunk.totals.replace(Totals::NONE, Totals::of(&index));
            chunk.slots.push(Slot { start: bytes.len() as u32, len: key.len() as u32, index });
            bytes.extend_from_slice(key);
        }
        chunk.take_keys(bytes);
        chunks.push(chunk);
        *self = chunks.remove(0);
        chunks
    }

    /// An empty chunk with room.
    fn with_capacity(slots: usize) -> Self {
        Self { slots: Vec::with_capacity(slots.next_multiple_of(CHUNK_STEP)), ..Self::default() }
    }

    /// Gets the bytes of all its keys.
    fn take_keys(&mut self, bytes: &mut Vec<u8>) {
        self.keys.reserve_exact(bytes.len().next_multiple_of(KEYS_STEP));
        self.keys.append(bytes);
    }

    /// Gives back the memory of keys that are gone.
    fn repack(&mut self) {
        let Self { slots, keys, .. } = std::mem::take(self);
        *self = Self::packed(slots.into_iter(), &keys);
    }

    pub(super) fn append(&mut self, other: Self) {
        self.totals.replace(Totals::NONE, other.totals);
        let shift = self.keys.len() as u32;
        self.keys.extend_from_slice(&other.keys);
        let shifted = |slot: Slot| Slot { start: slot.start + shift, ..slot };
        self.slots.extend(other.slots.into_iter().map(shifted));
        self.check();
    }

    /// Memory of the chunk beside itself.
    #[cfg(test)]
    pub(super) fn heap_bytes(&self) -> usize {
        let revisions: usize = self.slots.iter().map(|slot| slot.index.heap_bytes()).sum();
        self.slots.capacity() * SLOT_BYTES + self.keys.capacity() + revisions
    }
}
