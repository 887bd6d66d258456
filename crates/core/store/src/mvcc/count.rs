//! Counts or skips the keys of a range that exist at a revision, without visiting each key.
//!
//! ```text
//!  from                                                                end
//!   │ keys │ chunks to the end of the group │ groups │ chunks │ keys │
//! ```
//!
//! *Invariants.*
//! 1. A group knows its count at every revision (`count_timeline`), so only the two groups at the
//!    ends of the range are opened. A chunk's total is used if no key in it was created or deleted
//!    after the revision; other chunks are counted key by key.
//! 2. The lock is held for at most [`VISIT_MAX`] groups, chunks or keys, which takes microseconds.

use base::Revision;

use super::groups::overlapping;
use super::index::{End, Index, Missing, VISIT_MAX, is_compacted};
use crate::sync::RwLock;

/// Counts the keys in `[from, end)` that exist at revision `at`.
pub(super) fn count(
    index: &RwLock<Index>,
    from: &[u8],
    end: End<'_>,
    at: Revision,
) -> Result<usize, Missing> {
    Ok(skip(index, from, end, at, usize::MAX)?.keys)
}

/// The result of skipping keys: how many were skipped, and where to continue.
pub(super) struct Skipped {
    pub(super) keys: usize,
    /// The key at which to continue, or `None` if the range is exhausted.
    pub(super) next: Option<Box<[u8]>>,
}

/// Skips up to `keys` keys in `[from, end)` that exist at revision `at`.
pub(super) fn skip(
    index: &RwLock<Index>,
    from: &[u8],
    end: End<'_>,
    at: Revision,
    keys: usize,
) -> Result<Skipped, Missing> {
    let (mut count, mut next) = (0, None::<Box<[u8]>>);
    loop {
        let index = index.read();
        if is_compacted(&index, at, next.is_none()) {
            return Err(index.missing());
        }
        let from = next.as_deref().unwrap_or(from);
        let (more, rest) = index.skip(from, end, at, keys - count, VISIT_MAX);
        count += more;
        if rest.is_none() || count == keys {
            return Ok(Skipped { keys: count, next: rest });
        }
        next = rest;
    }
}

impl Index {
    /// Skips up to `keys` existing keys in at most `max` steps (`max >= 1`). Returns the number
    /// skipped and, unless the range is exhausted, the key at which to continue.
    fn skip(
        &self,
        from: &[u8],
        end: End<'_>,
        at: Revision,
        keys: usize,
        max: usize,
    ) -> (usize, Option<Box<[u8]>>) {
        if end == End::Single {
            return (usize::from(self.get(from, at).is_some()), None);
        }
        if !end.covers(from) {
            return (0, None);
        }
        let (mut count, mut left) = (0, max);
        let passes = |count: usize, live: &usize| count + live <= keys;
        for (lower, group, is_inside) in overlapping(&self.groups.0, from, end) {
            if left == 0 {
                return (count, Some(lower.into()));
            }
            let live = group.live_at(at).filter(|live| passes(count, live));
            if is_inside && let Some(live) = live {
                (count, left) = (count + live, left - 1);
                continue;
            }
            let end = if is_inside { End::Unbounded } else { end };
            for (lower, chunk, is_inside) in overlapping(&group.chunks, from, end) {
                if left == 0 {
                    return (count, Some(lower.into()));
                }
                let live = chunk.totals().live_at(at).filter(|live| passes(count, live));
                if is_inside && let Some(live) = live {
                    (count, left) = (count + live, left - 1);
                    continue;
                }
                let slots = chunk.within(from, end, is_inside);
                for slot in slots {
                    if left == 0 || count == keys {
                        return (count, Some(chunk.key(slot)));
                    }
                    count += usize::from(slot.index.get(at).is_some());
                    left -= 1;
                }
                // An empty chunk also costs one step.
                left -= usize::from(slots.is_empty() && left > 0);
            }
        }
        (count, None)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use arbtest::arbitrary::{Result, Unstructured};
    use arbtest::arbtest;

    use base::LeaseId;

    use super::super::index::Progress;
    use super::super::revision::RevKey;
    use super::super::run::{Change, Row, Run};
    use super::super::sized_rev::Payload;
    use super::*;

    /// The number of distinct keys: enough for several groups, which are small in tests.
    const KEYS: usize = 3000;

    fn key(number: usize) -> Vec<u8> {
        format!("k{number:04}").into_bytes()
    }

    /// The index, and the keys that exist at every revision.
    struct History {
        index: RwLock<Index>,
        states: Vec<BTreeSet<usize>>,
        rows: Vec<(usize, Row)>,
        compacted: usize,
        /// The next key and the revision of the compaction in progress.
        sweep: Option<(Box<[u8]>, Revision)>,
    }

    impl History {
        fn new() -> Self {
            let (index, states) = (RwLock::default(), vec![BTreeSet::new()]);
            Self { index, states, rows: Vec::new(), compacted: 0, sweep: None }
        }

        fn newest(&self) -> usize {
            self.states.len() - 1
        }

        /// Applies one transaction that deletes keys and then puts keys, which may be the same.
        fn change(&mut self, deletes: &[usize], puts: &[usize]) {
            let main = Revision(self.states.len() as i64);
            let mut state = self.states[self.newest()].clone();
            let mut index = self.index.write();
            for number in deletes {
                let at = RevKey::new(main, self.rows.len() as i64);
                let existed = index.delete(&key(*number), at).is_some();
                assert_eq!(existed, state.remove(number));
                if existed {
                    self.rows.push((*number, Row { at, change: Change::Delete }));
                }
            }
            for number in puts {
                let at = RevKey::new(main, self.rows.len() as i64);
                let (create, version) = match index.put(&key(*number), at, Payload::default()) {
                    Some(found) => (found.create, found.version + 1),
                    None => (main, 1),
                };
                let lease = LeaseId::default();
                let change = Change::Put { create, version, row_bytes: 0, lease };
                self.rows.push((*number, Row { at, change }));
                state.insert(*number);
            }
            self.states.push(state);
        }

        /// Starts a compaction, or continues the compaction in progress, for up to `chunks` chunks.
        fn compact(&mut self, at: usize, chunks: usize) {
            let mut index = self.index.write();
            let (mut from, at) = self.sweep.take().unwrap_or_else(|| {
                self.compacted = at;
                index.set_compacted(Revision(at as i64));
                (Box::default(), Revision(at as i64))
            });
            for _ in 0..chunks {
                match index.compact_chunk(&from, at) {
                    Progress::More(next) => from = next,
                    Progress::Done => return,
                }
            }
            self.sweep = Some((from, at));
        }

        /// Rebuilds the index from the rows that compactions have kept, as a restart does.
        fn restart(&mut self) {
            let mut index = Index::default();
            for rows in self.rows.chunks(1000) {
                let mut run = Run::default();
                for (number, row) in rows {
                    let key = key(*number);
                    if self.index.read().key(&key).is_some_and(|index| index.retains(row.at)) {
                        run.push(&key, *row);
                    }
                }
                run.sort();
                index.merge(&run, &mut |_, _| {});
            }
            index.set_compacted(Revision(self.compacted as i64));
            index.build_timelines(crate::index_build::in_turn);
            (self.index, self.sweep) = (RwLock::new(index), None);
        }

        fn check(&self, from: &[u8], end: &[u8], at: usize) {
            let interval = End::of(end);
            let is_inside = |number: &&usize| match (key(**number), interval) {
                (key, End::Single) => key == from,
                (key, _) => key[..] >= *from && interval.covers(&key),
            };
            let inside: Vec<_> = self.states[at].iter().filter(is_inside).collect();
            let expected = inside.len();
            let counted = count(&self.index, from, interval, Revision(at as i64));
            assert_eq!(counted, Ok(expected), "{from:?} to {end:?} at {at}");
            if interval == End::Single {
                return;
            }
            let skipped = expected / 3;
            let Skipped { keys: count, next } =
                skip(&self.index, from, interval, Revision(at as i64), skipped)
                    .expect("not compacted");
            assert_eq!(count, skipped);
            let Some(next) = next else {
                return assert_eq!(expected, skipped);
            };
            let left = |number: &&&usize| key(***number)[..] >= *next;
            assert_eq!(inside.iter().filter(left).count(), expected - skipped, "from {next:?}");
        }
    }

    /// Picks consecutive keys, or every second or third key, in ascending or descending order.
    fn stretch(u: &mut Unstructured<'_>) -> Result<Vec<usize>> {
        let (first, len) = (u.int_in_range(0..=KEYS - 1)?, u.int_in_range(0..=900)?);
        let keys = (first..KEYS.min(first + len)).step_by(u.int_in_range(1..=3)?);
        Ok(if u.arbitrary()? { keys.rev().collect() } else { keys.collect() })
    }

    fn bound(u: &mut Unstructured<'_>) -> Result<Vec<u8>> {
        let mut key = key(u.int_in_range(0..=KEYS)?);
        match u.int_in_range(0..=9)? {
            0 => key = vec![0],
            1 => key.truncate(3),
            2 => key.push(0),
            _ => {}
        }
        Ok(key)
    }

    fn step(u: &mut Unstructured<'_>, history: &mut History) -> Result<()> {
        match u.int_in_range(0..=11)? {
            0..=3 => history.change(&[], &stretch(u)?),
            4 => history.change(&stretch(u)?, &[]),
            5 => history.change(&(0..KEYS).collect::<Vec<_>>(), &stretch(u)?),
            6..=7 => history.change(&[u.int_in_range(0..=KEYS - 1)?], &[]),
            8 => history.change(&stretch(u)?, &stretch(u)?),
            9..=10 => {
                let at = u.int_in_range(history.compacted..=history.newest())?;
                history.compact(at, u.int_in_range(1..=60)?);
            }
            _ => history.restart(),
        }
        for _ in 0..4 {
            let at = u.int_in_range(history.compacted..=history.newest())?;
            let end = if u.ratio(1, 8)? { Vec::new() } else { bound(u)? };
            history.check(&bound(u)?, &end, at);
        }
        Ok(())
    }

    #[test]
    fn every_count_is_that_of_a_naive_history() {
        arbtest(|u| {
            let mut history = History::new();
            for _ in 0..u.int_in_range(1..=40)? {
                step(u, &mut history)?;
            }
            for at in history.compacted..=history.newest() {
                history.check(b"\0", b"\0", at);
                let index = history.index.read();
                let groups =
                    index.groups.0.iter().map(|(_, group)| group.live_at(Revision(at as i64)));
                let without_a_look_at_keys: Option<usize> = groups.sum();
                assert_eq!(without_a_look_at_keys, Some(history.states[at].len()));
            }
            Ok(())
        })
        .size_min(1 << 10)
        .budget_ms(1000);
    }

    #[test]
    fn groups_that_are_nearly_empty_are_merged() {
        let all: Vec<_> = (0..KEYS).collect();
        let mut history = History::new();
        history.change(&[], &all);
        assert!(history.index.read().groups.0.len() > 4);
        history.change(&all, &[7, 1000, 2999]);
        // A compaction retains the deletes of its own revision.
        history.change(&[7], &[8, 9]);
        history.compact(3, usize::MAX);
        assert_eq!(history.index.read().groups.0.len(), 1);
        history.change(&[8], &[]);
        assert_eq!(history.index.read().size().live, 3);
        for at in 3..=4 {
            history.check(b"\0", b"\0", at);
            history.check(b"k0008", b"k2999", at);
        }
    }

    #[test]
    fn a_count_below_a_compaction_is_refused() {
        let mut history = History::new();
        history.change(&[], &[1, 2, 3]);
        history.change(&[2], &[]);
        history.compact(2, 1);
        let counted = |at| count(&history.index, b"\0", End::Unbounded, Revision(at));
        assert_eq!((counted(1), counted(2)), (Err(Missing::Compacted), Ok(2)));
    }

    #[test]
    fn a_count_looks_only_into_the_groups_at_its_ends() {
        let mut history = History::new();
        history.change(&[], &(0..KEYS).collect::<Vec<_>>());
        let count = |history: &History, at, max| {
            let index = history.index.read();
            let (count, rest) =
                index.skip(b"k0500", End::Before(b"k2500"), Revision(at), usize::MAX, max);
            (count, rest.is_none())
        };
        // The steps cover two chunks of 128 keys at the ends, plus the groups between them.
        assert_eq!(count(&history, 1, 270), (2000, true));
        history.change(&[1000], &[]);
        assert_eq!(count(&history, 2, 270), (1999, true));
        assert_eq!(count(&history, 1, 400), (2000, true));
        let all: Vec<_> = (0..KEYS).collect();
        history.change(&[], &all);
        assert_eq!(count(&history, 2, 400), (1999, true), "all but one were there");
        history.change(&all, &all);
        assert_eq!(count(&history, 2, 500), (1999, true), "a group has 512 keys");
        history.restart();
        assert_eq!(count(&history, 2, 1030), (1999, true));
    }
}
