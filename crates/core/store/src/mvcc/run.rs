//! A run is a batch of database rows for rebuilding the index. Rows are collected in revision order
//! and then sorted by key, so that a merge ([`super::merge`]) updates each chunk of the index only
//! once per run.
//!
//! ```text
//!  gathered:  2 pods/7   3 pods/1   4 pods/9   5 pods/1
//!  sorted:    pods/1: 3, 5   pods/7: 2   pods/9: 4
//! ```
//!
//! *Invariants.* The rows of one key stay in revision order.

use base::{LeaseId, Revision};
use prost::encoding::encode_varint;

use super::revision::RevKey;
use super::row::{shared_prefix, varint};

/// Up to this many rows are sorted by comparing their full keys.
const FEW: usize = 32;
/// The most rounds of sorting by eight-byte heads before full keys are compared. This bounds the
/// work, and covers a longer prefix than most keys share.
const HEADS_MAX: usize = 8;
/// The size of a CPU cache line. Most encoded rows are shorter.
const LINE: usize = 64;
/// The capacity, in bytes and in rows, that a cleared run keeps.
const RETAINED: usize = 4096;
/// No row may be added beyond this size, because row offsets have 32 bits.
const BYTES_MAX: usize = 1 << 31;

/// The fields of a database row that the index needs, except the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Row {
    /// The revision of the change.
    pub(crate) at: RevKey,
    /// Whether the row puts or deletes the key.
    pub(crate) change: Change,
}

/// The change that a [`Row`] records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    /// The key is deleted.
    Delete,
    /// The key is put.
    Put {
        /// The revision of the key's creation.
        create: Revision,
        /// The number of puts since the key's creation.
        version: i64,
        /// The length of the stored row.
        row_bytes: usize,
        /// The ID of the key's lease, or 0 if it has none.
        lease: LeaseId,
    },
}

/// A batch of rows that are sorted and merged into the index together.
#[derive(Debug, Default)]
pub(crate) struct Run {
    /// The encoded rows in revision order, each starting with its key.
    rows: Vec<u8>,
    /// For each row, eight bytes of its key to sort by and its offset in `rows`.
    order: Vec<(u64, u32)>,
    /// The length of the prefix that all keys share.
    shared: usize,
    is_sorted: bool,
}

impl Run {
    pub(crate) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    /// Empties the run and shrinks its buffers instead of freeing them. The allocator then regrows
    /// the same blocks, away from the memory that the index grows into.
    pub(crate) fn clear(&mut self) {
        self.rows.clear();
        self.rows.shrink_to(RETAINED);
        self.order.clear();
        self.order.shrink_to(RETAINED);
    }

    /// The memory that the rows use.
    pub(crate) fn bytes(&self) -> usize {
        self.rows.len() + self.order.len() * size_of::<(u64, u32)>()
    }

    /// Adds a row, which must be newer than all rows in the run.
    pub(crate) fn push(&mut self, key: &[u8], row: Row) {
        assert!(self.rows.len() <= BYTES_MAX, "a run is merged before it is too large");
        self.shared = match self.order.first() {
            Some((_, first)) => shared_prefix(&self.key(*first)[..self.shared], key),
            None => key.len(),
        };
        self.order.push((0, self.rows.len() as u32));
        self.is_sorted = false;
        let out = &mut self.rows;
        encode_varint(key.len() as u64, out);
        out.extend_from_slice(key);
        let Row { at, change } = row;
        encode_varint(at.main.0.cast_unsigned(), out);
        encode_varint(at.sub.cast_unsigned() << 1 | u64::from(change == Change::Delete), out);
        if let Change::Put { create, version, row_bytes, lease } = change {
            encode_varint((at.main.0 - create.0).cast_unsigned(), out);
            encode_varint(version.cast_unsigned(), out);
            encode_varint(row_bytes as u64, out);
            encode_varint(lease.0.cast_unsigned(), out);
        }
    }

    /// Splits the row at offset `row` into its key and the bytes that follow the key.
    fn split(&self, row: u32) -> (&[u8], &[u8]) {
        let mut rest = &self.rows[row as usize..];
        let len = read(&mut rest) as usize;
        rest.split_at(len)
    }

    fn key(&self, row: u32) -> &[u8] {
        self.split(row).0
    }

    /// Decodes the row at offset `row`.
    fn row(&self, row: u32) -> (&[u8], Row) {
        let (key, mut rest) = self.split(row);
        let main = read(&mut rest).cast_signed();
        let sub = read(&mut rest);
        let at = RevKey::new(Revision(main), (sub >> 1).cast_signed());
        let change = if sub & 1 == 1 {
            Change::Delete
        } else {
            Change::Put {
                create: Revision(main - read(&mut rest).cast_signed()),
                version: read(&mut rest).cast_signed(),
                row_bytes: read(&mut rest) as usize,
                lease: LeaseId(read(&mut rest).cast_signed()),
            }
        };
        (key, Row { at, change })
    }

    /// Sorts the rows by key, which a merge requires.
    pub(crate) fn sort(&mut self) {
        let mut order = std::mem::take(&mut self.order);
        self.sort_from(&mut order, self.shared, HEADS_MAX);
        (self.order, self.is_sorted) = (order, true);
    }

    /// Sorts rows whose keys share their first `from` bytes, keeping revision order for equal keys.
    fn sort_from(&self, order: &mut [(u64, u32)], from: usize, heads_max: usize) {
        if order.len() <= FEW || heads_max == 0 {
            return order.sort_unstable_by(|(_, one), (_, other)| {
                self.key(*one).cmp(self.key(*other)).then(one.cmp(other))
            });
        }
        for (head, row) in &mut *order {
            *head = head_of(self.key(*row), from);
        }
        order.sort_unstable();
        for alike in order.chunk_by_mut(|(one, _), (other, _)| one == other) {
            if alike.len() > 1 {
                self.sort_from(alike, from + size_of::<u64>(), heads_max - 1);
            }
        }
    }

    /// The rows in key order. The run must have been sorted.
    pub(super) fn sorted(&self) -> Sorted<'_> {
        assert!(self.is_sorted || self.is_empty(), "a run is sorted before it is merged");
        Sorted { run: self, order: &self.order }
    }
}

/// Reads a varint that [`Run::push`] has written.
fn read(rest: &mut &[u8]) -> u64 {
    varint(rest).expect("a run holds complete rows")
}

/// Returns a key's head: its eight bytes from offset `from`, zero-padded, as a number. Heads sort
/// like their keys, but keys with equal heads may still differ later or in trailing zeros.
pub(super) fn head_of(key: &[u8], from: usize) -> u64 {
    let rest = key.get(from..).unwrap_or_default();
    let mut head = [0; size_of::<u64>()];
    match rest.first_chunk() {
        Some(first) => head = *first,
        None => head[..rest.len()].copy_from_slice(rest),
    }
    u64::from_be_bytes(head)
}

/// A range of a run's rows in key order.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sorted<'a> {
    run: &'a Run,
    order: &'a [(u64, u32)],
}

impl<'a> Sorted<'a> {
    /// The keys of the first and the last row.
    pub(super) fn ends(&self) -> Option<(&'a [u8], &'a [u8])> {
        let (first, last) = (self.order.first()?, self.order.last()?);
        Some((self.run.key(first.1), self.run.key(last.1)))
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    /// Decodes the rows in key order.
    pub(super) fn rows(&self) -> impl Iterator<Item = (&'a [u8], Row)> {
        self.fetch();
        self.order.iter().map(|(_, row)| self.run.row(*row))
    }

    /// Prefetches the rows, which are scattered across the run. In a loop this short the CPU
    /// overlaps the cache misses, which it cannot do while decoding.
    fn fetch(&self) {
        let seen = |at: usize| self.run.rows.get(at).map_or(0, |byte| u32::from(*byte));
        let lines = self.order.iter().map(|(_, row)| *row as usize);
        let sum = lines.fold(0u32, |sum, at| sum.wrapping_add(seen(at)) ^ seen(at + LINE / 2));
        std::hint::black_box(sum);
    }

    /// Splits off up to `max` leading rows whose keys are below `end`.
    pub(super) fn split_before(&mut self, end: Option<&[u8]>, max: usize) -> Self {
        let near = &self.order[..self.order.len().min(max)];
        let at = end.map_or(near.len(), |end| {
            let is_before = |(_, row): &(u64, u32)| self.run.key(*row) < end;
            // Use an exponential search, because the split point is usually near the start.
            let mut step = 1;
            while near.get(step - 1).is_some_and(is_before) {
                step *= 2;
            }
            let before = step / 2;
            before + near[before..near.len().min(step)].partition_point(is_before)
        });
        let (before, after) = self.order.split_at(at);
        self.order = after;
        Self { order: before, ..*self }
    }
}
