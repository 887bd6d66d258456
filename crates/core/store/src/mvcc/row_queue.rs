//! Sorts the names of rows by revision, in about five bytes each. The index yields them by key.
//!
//! *Invariants.* No call sorts more than [`RUN_ROWS`] names. Each sorted run is stored as
//! differences, and the runs are merged as the names are taken.

use std::collections::BTreeMap;

use base::Revision;
use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint};

use super::revision::RevKey;

const RUN_ROWS: usize = 8192;

/// A row's revision, whether the row is a delete, and the effort of removing it.
type Name = (RevKey, bool, usize);

/// A priority queue of distinct rows, oldest first.
#[derive(Debug, Default)]
pub(super) struct RowQueue {
    unsorted: Vec<Name>,
    /// The first name of each run, and the encoded names that follow it.
    runs: BTreeMap<Name, Bytes>,
    len: usize,
}

impl RowQueue {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn push(&mut self, name: Name) {
        self.len += 1;
        self.unsorted.push(name);
        if self.unsorted.len() == RUN_ROWS {
            self.end_run();
        }
    }

    fn end_run(&mut self) {
        self.unsorted.sort_unstable();
        let Some(&first) = self.unsorted.first() else { return };
        let (mut rest, mut previous) = (Vec::new(), first.0.main);
        for (at, tombstone, effort) in self.unsorted.drain(..).skip(1) {
            encode_varint(at.main.0.abs_diff(previous.0), &mut rest);
            encode_varint((at.sub as u64) << 1 | u64::from(tombstone), &mut rest);
            encode_varint(effort as u64, &mut rest);
            previous = at.main;
        }
        self.runs.insert(first, rest.into_boxed_slice().into());
    }

    /// Takes the oldest row, unless it is newer than `upto`.
    pub(super) fn pop(&mut self, upto: RevKey) -> Option<Name> {
        self.end_run();
        let run = self.runs.first_entry().filter(|run| run.key().0 <= upto)?;
        let (first, mut rest) = run.remove_entry();
        if !rest.is_empty() {
            let mut number = || decode_varint(&mut rest).expect("`end_run` wrote three") as i64;
            let (main, sub) = (Revision(first.0.main.0 + number()), number());
            let next = (RevKey::new(main, sub >> 1), sub & 1 == 1, number() as usize);
            self.runs.insert(next, rest);
        }
        self.len -= 1;
        Some(first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_sorted_in_a_few_bytes_each() {
        const ROWS: i64 = 50_000;
        let name =
            |n: i64| (RevKey::new(Revision(n / 3 * 100), n % 3), n % 5 == 0, n as usize % 70);
        let last = (RevKey::new(Revision(i64::MAX / 2), i64::MAX / 2), true, 1 << 20);
        let mut queue = RowQueue::default();
        (0..ROWS).map(|n| name(n * 7919 % ROWS)).chain([last]).for_each(|name| queue.push(name));
        assert!(queue.runs.values().map(Bytes::len).sum::<usize>() < 5 * queue.len());
        assert!(std::iter::from_fn(|| queue.pop(name(ROWS).0)).eq((0..ROWS).map(name)));
        assert_eq!((queue.pop(last.0), queue.len()), (Some(last), 0));
    }
}
