//! A sorted set of byte strings, each of which is stored without the prefix that it shares with
//! the string before it.
//!
//! ```text
//!  bound "pods/a1" ─► (7, "") (6, "2") (5, "b1")      is   pods/a1  pods/a2  pods/b1
//! ```
//!
//! *Invariants.*
//! 1. No block is empty. Its strings are at or above its bound, and below the next block's bound.
//! 2. An entry omits the longest prefix that it shares with its predecessor. The bound is the
//!    predecessor of a block's first entry.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use prost::encoding::encode_varint;

use crate::mvcc::row::{shared_prefix, varint};

/// A block is split above this many entries or bytes, because a change scans and copies it.
const SPLIT_ENTRIES: usize = 64;
const SPLIT_BYTES: usize = 8 << 10;

/// The memory of a block's place in the tree, and the rounding of its two allocations.
const BLOCK_OVERHEAD_BYTES: usize = 128;

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct PackedSet {
    blocks: BTreeMap<Box<[u8]>, Block>,
    bytes: usize,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Block {
    /// For each entry, the lengths of the omitted prefix and of the rest, and then the rest.
    encoded: Box<[u8]>,
    len: usize,
}

struct Entry<'a> {
    shared: usize,
    rest: &'a [u8],
    /// The offset of the next entry.
    end: usize,
}

impl PackedSet {
    /// An estimate of the memory in use.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The first string at or after `from`.
    pub(super) fn first_from(&self, from: &[u8]) -> Option<Vec<u8>> {
        if let Some((bound, block)) = self.blocks.range::<[u8], _>(up_to(from)).next_back()
            && let (_, _, Some(entry)) = block.seek(bound, from)
        {
            return Some([&from[..entry.shared], entry.rest].concat());
        }
        let later = (Bound::Excluded(from), Bound::Unbounded);
        let (bound, block) = self.blocks.range::<[u8], _>(later).next()?;
        block.entry(0).map(|entry| [&bound[..entry.shared], entry.rest].concat())
    }

    /// The strings at or after `from`, ascending.
    pub(super) fn iter_from(&self, from: Vec<u8>) -> impl Iterator<Item = Vec<u8>> {
        let first = self.blocks.range::<[u8], _>(up_to(&from)).next_back();
        let first = first.map_or(Bound::Unbounded, |(bound, _)| Bound::Included(&bound[..]));
        let blocks = self.blocks.range::<[u8], _>((first, Bound::Unbounded));
        let strings = blocks.flat_map(|(bound, block)| block.strings(bound).map(|it| it.0));
        strings.skip_while(move |string| *string < from)
    }

    /// Adds a string that is not in the set.
    pub(super) fn insert(&mut self, string: &[u8]) {
        let Some((bound, block)) = self.blocks.range_mut::<[u8], _>(up_to(string)).next_back()
        else {
            self.add_block(Box::default(), Block::default());
            return self.insert(string);
        };
        self.bytes -= block.encoded.len();
        block.insert(bound, string);
        let upper = block.split(bound);
        self.bytes += block.encoded.len();
        if let Some((bound, block)) = upper {
            self.add_block(bound, block);
        }
    }

    /// Removes a string, if it is in the set.
    pub(super) fn remove(&mut self, string: &[u8]) {
        let Some((bound, block)) = self.blocks.range_mut::<[u8], _>(up_to(string)).next_back()
        else {
            return;
        };
        self.bytes -= block.encoded.len();
        block.remove(bound, string);
        self.bytes += block.encoded.len();
        if block.len == 0 {
            let bound = bound.clone();
            self.bytes -= BLOCK_OVERHEAD_BYTES + bound.len();
            self.blocks.remove(&bound);
        }
    }

    fn add_block(&mut self, bound: Box<[u8]>, block: Block) {
        self.bytes += BLOCK_OVERHEAD_BYTES + bound.len() + block.encoded.len();
        self.blocks.insert(bound, block);
    }
}

fn up_to(string: &[u8]) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (Bound::Unbounded, Bound::Included(string))
}

fn encode(out: &mut Vec<u8>, shared: usize, rest: &[u8]) {
    encode_varint(shared as u64, out);
    encode_varint(rest.len() as u64, out);
    out.extend_from_slice(rest);
}

impl Block {
    fn entry(&self, offset: usize) -> Option<Entry<'_>> {
        let mut bytes = &self.encoded[offset..];
        let (shared, len) = (varint(&mut bytes)? as usize, varint(&mut bytes)? as usize);
        Some(Entry { shared, rest: &bytes[..len], end: self.encoded.len() - bytes.len() + len })
    }

    /// Each string, with the offsets of its entry.
    fn strings(&self, bound: &[u8]) -> impl Iterator<Item = (Vec<u8>, Range<usize>)> {
        let after = |before: &[u8], start| {
            let entry = self.entry(start)?;
            Some(([&before[..entry.shared], entry.rest].concat(), start..entry.end))
        };
        std::iter::successors(after(bound, 0), move |(before, at)| after(before, at.end))
    }

    /// Finds the first entry at or after `string`. Returns its offset, the length of the prefix
    /// that `string` shares with the entry's predecessor, and the entry.
    fn seek(&self, bound: &[u8], string: &[u8]) -> (usize, usize, Option<Entry<'_>>) {
        let (mut offset, mut matched) = (0, shared_prefix(bound, string));
        while let Some(entry) = self.entry(offset) {
            // An entry that shares more with its predecessor is below `string` as that is.
            if entry.shared <= matched {
                if entry.shared < matched || entry.rest >= &string[matched..] {
                    return (offset, matched, Some(entry));
                }
                matched += shared_prefix(entry.rest, &string[matched..]);
            }
            offset = entry.end;
        }
        (offset, matched, None)
    }

    fn insert(&mut self, bound: &[u8], string: &[u8]) {
        let (start, matched, next) = self.seek(bound, string);
        let (mut entries, mut end) = (Vec::with_capacity(string.len()), start);
        encode(&mut entries, matched, &string[matched..]);
        if let Some(next) = next.filter(|next| next.shared == matched) {
            let more = shared_prefix(next.rest, &string[matched..]);
            encode(&mut entries, matched + more, &next.rest[more..]);
            end = next.end;
        }
        self.replace(start..end, &entries);
        self.len += 1;
    }

    fn remove(&mut self, bound: &[u8], string: &[u8]) {
        let (start, _, Some(found)) = self.seek(bound, string) else { return };
        if found.rest != &string[found.shared..] {
            return;
        }
        let (mut entries, mut end) = (Vec::new(), found.end);
        if let Some(next) = self.entry(end).filter(|next| next.shared > found.shared) {
            let rest = [&string[found.shared..next.shared], next.rest].concat();
            encode(&mut entries, found.shared, &rest);
            end = next.end;
        }
        self.replace(start..end, &entries);
        self.len -= 1;
    }

    fn replace(&mut self, range: Range<usize>, entries: &[u8]) {
        let parts = [&self.encoded[..range.start], entries, &self.encoded[range.end..]];
        self.encoded = parts.concat().into();
    }

    /// Splits off the upper half of a block that is too large, and returns it with its bound.
    fn split(&mut self, bound: &[u8]) -> Option<(Box<[u8]>, Self)> {
        if self.len < 2 || self.len <= SPLIT_ENTRIES && self.encoded.len() <= SPLIT_BYTES {
            return None;
        }
        let lower = self.len / 2;
        let (middle, Range { start, end }) = self.strings(bound).nth(lower)?;
        let mut encoded = Vec::new();
        encode(&mut encoded, middle.len(), &[]);
        encoded.extend_from_slice(&self.encoded[end..]);
        let upper = Self { encoded: encoded.into(), len: self.len - lower };
        *self = Self { encoded: self.encoded[..start].into(), len: lower };
        Some((middle.into(), upper))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use base::Rng;

    use super::*;

    /// Few letters make many strings prefixes of each other. Some strings exceed a block.
    fn string(rng: &mut Rng) -> Vec<u8> {
        let mut string = Vec::from_iter((0..rng.below(8)).map(|_| *rng.pick(&[0, 1, 255])));
        if rng.one_in(200) {
            string.resize(*rng.pick(&[200, 2 * SPLIT_BYTES]), 1);
        }
        string
    }

    #[test]
    fn it_behaves_like_a_tree_and_frees_all_memory() {
        let (mut rng, mut set, mut model) = (Rng::new(1), PackedSet::default(), BTreeSet::new());
        for step in 0..40_000 {
            let (changed, asked) = (string(&mut rng), string(&mut rng));
            let is_growing = step / 10_000 % 2 == 0;
            if rng.one_in(10) == is_growing {
                set.remove(&changed);
                model.remove(&changed);
            } else if model.insert(changed.clone()) {
                set.insert(&changed);
            }
            for from in [changed, asked] {
                let later = || model.range(from.clone()..).cloned();
                assert_eq!(set.first_from(&from), later().next());
                assert!(step % 100 > 0 || set.iter_from(from.clone()).eq(later()));
            }
        }
        assert!(set.blocks.len() > 10);
        model.iter().for_each(|string| set.remove(string));
        assert_eq!(set, PackedSet::default());
    }
}
