//! Finds the most recently changed keys of a range without visiting all keys.
//!
//! ```text
//!  newest change:  group 91 ──► chunk 91 ──► keys 91, 40     the latest key: 91, above all else
//!                  group 88     chunk 67
//!                  group 12
//! ```
//!
//! *Invariants.*
//! 1. No revision of a key exceeds the newest change of its chunk and its group. A chunk or group
//!    is skipped only if its newest change is too old for the result.
//! 2. The search needs a consistent index, so it holds the lock throughout, for at most
//!    [`SEARCH_MAX`] groups, chunks or keys.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use base::Revision;

use super::chunk::Chunk;
use super::groups::{Group, overlapping};
use super::index::{Compacted, End, Index, VISIT_MAX};
use super::key_index::Found;
use crate::sync::RwLock;

/// The step limit of a search. It covers the groups of a hundred million keys, and takes a fraction
/// of a millisecond.
const SEARCH_MAX: usize = 8 * VISIT_MAX;

/// Keys with their visible versions.
type Keys = Vec<(Box<[u8]>, Found)>;

/// Finds the `max` keys in `[from, end)` with the highest `rank`, highest first and ties in key
/// order. A rank must not exceed the key's last revision; keys without a rank are ignored.
///
/// Returns `None` if the search would hold the lock too long. The caller must then visit every key.
pub(super) fn latest(
    index: &RwLock<Index>,
    from: &[u8],
    end: End<'_>,
    at: Revision,
    max: usize,
    rank: impl Fn(&Found) -> Option<Revision>,
) -> Result<Option<Keys>, Compacted> {
    let index = index.read();
    if at < index.compacted() {
        return Err(Compacted);
    }
    Ok(index.latest(from, end, at, max, rank))
}

/// A group or chunk that is waiting to be searched.
enum Part<'a> {
    Group(&'a Group),
    /// A chunk, and whether all its keys are inside the range.
    Chunk(&'a Chunk, bool),
}

impl Index {
    fn latest(
        &self,
        from: &[u8],
        end: End<'_>,
        at: Revision,
        max: usize,
        rank: impl Fn(&Found) -> Option<Revision>,
    ) -> Option<Keys> {
        if !end.covers(from) {
            return Some(Vec::new());
        }
        let mut parts = Vec::new();
        // A max-heap of the parts, ordered by their newest change.
        let mut next = BinaryHeap::new();
        for (_, group, _) in overlapping(&self.groups.0, from, end) {
            next.push((group.totals.newest(), parts.len()));
            parts.push(Part::Group(group));
        }
        let mut left = SEARCH_MAX.checked_sub(parts.len())?;
        let mut best: BTreeMap<(Reverse<Revision>, &[u8]), Found> = BTreeMap::new();
        while let Some((newest, part)) = next.pop() {
            let worst = best.last_key_value().map(|((Reverse(rank), _), _)| *rank);
            if best.len() == max && worst.is_some_and(|worst| newest < worst) {
                break;
            }
            match parts[part] {
                Part::Group(group) => {
                    left = left.checked_sub(group.chunks.len())?;
                    for (_, chunk, is_inside) in overlapping(&group.chunks, from, end) {
                        next.push((chunk.totals().newest(), parts.len()));
                        parts.push(Part::Chunk(chunk, is_inside));
                    }
                }
                Part::Chunk(chunk, is_inside) => {
                    let slots = chunk.within(from, end, is_inside);
                    left = left.checked_sub(slots.len())?;
                    for slot in slots {
                        let Some(found) = slot.index.get(at) else { continue };
                        if let Some(rank) = rank(&found) {
                            best.insert((Reverse(rank), chunk.key(slot)), found);
                        }
                        if best.len() > max {
                            best.pop_last();
                        }
                    }
                }
            }
        }
        Some(best.into_iter().map(|((_, key), found)| (key.into(), found)).collect())
    }
}

#[cfg(test)]
mod tests {
    use arbtest::arbitrary::{Result, Unstructured};
    use arbtest::arbtest;

    use super::super::index::{Progress, visit, visit_once};
    use super::super::revision::RevKey;
    use super::super::stamp::Payload;
    use super::*;

    fn key(u: &mut Unstructured<'_>) -> Result<Vec<u8>> {
        Ok(format!("k{:04}", u.int_in_range(0..=2999)?).into_bytes())
    }

    /// Builds an index of several groups, parts of which have not changed for a long time. Also
    /// returns the newest revision and the compaction revision.
    fn history(u: &mut Unstructured<'_>) -> Result<(RwLock<Index>, i64, i64)> {
        let (mut index, mut main) = (Index::default(), 1);
        for number in 0..3000 {
            // Several keys have the same revision.
            main += i64::from(u.ratio(1, 2)?);
            let at = RevKey::new(Revision(main), number);
            index.put(format!("k{number:04}").as_bytes(), at, Payload::default());
        }
        for _ in 0..u.int_in_range(0..=60)? {
            main += 1;
            let (key, at) = (key(u)?, RevKey::first_of(Revision(main)));
            if u.ratio(1, 3)? {
                index.delete(&key, at);
            } else {
                index.put(&key, at, Payload::default());
            }
        }
        let compacted = if u.arbitrary()? { u.int_in_range(1..=main)? } else { 0 };
        if compacted > 0 {
            index.set_compacted(Revision(compacted));
            let mut from = Box::default();
            while let Progress::More(next) = index.compact_chunk(&from, Revision(compacted), |_| {})
            {
                from = next;
            }
        }
        Ok((RwLock::new(index), main, compacted))
    }

    #[test]
    fn no_recently_changed_key_is_skipped() {
        arbtest(|u| {
            let (index, newest, compacted) = history(u)?;
            for _ in 0..10 {
                let at = Revision(newest - u.int_in_range(0..=(newest - compacted).min(80))?);
                let (from, end) = (key(u)?, key(u)?);
                let end = if u.arbitrary()? { End::Before(&end) } else { End::Unbounded };
                let mut all = Vec::new();
                visit(&index, &from, end, at, |key, found| {
                    all.push((Box::from(key), found));
                    true
                })
                .expect("not compacted");

                let since = Revision(at.0 - u.int_in_range(0..=100)?);
                let (mut seen, mut next) = (Vec::new(), Some(Box::from(&from[..])));
                while let Some(from) = next {
                    let show = |key: &[u8], found: Found| {
                        if found.modified.main >= since {
                            seen.push((Box::from(key), found));
                        }
                        true
                    };
                    next = visit_once(&index, &from, end, at, since, show).expect("not compacted");
                }
                let is_new = |(_, found): &&(Box<[u8]>, Found)| found.modified.main >= since;
                assert_eq!(seen, all.iter().filter(is_new).cloned().collect::<Vec<_>>());

                let max = u.int_in_range(1..=9)?;
                // Give some keys no rank, as when a request filters them out.
                let rank =
                    |found: &Found| (found.modified.main.0 % 5 > 0).then_some(found.modified.main);
                let latest = latest(&index, &from, end, at, max, rank).expect("not compacted");
                all.retain(|(_, found)| rank(found).is_some());
                all.sort_by_key(|(_, found)| Reverse(found.modified.main));
                all.truncate(max);
                assert_eq!(latest.expect("few steps"), all);
            }
            Ok(())
        })
        .budget_ms(500);
    }

    #[test]
    fn a_search_that_takes_long_ends() {
        let mut index = Index::default();
        for number in 0..2 * SEARCH_MAX {
            let at = RevKey::new(Revision(2), number as i64);
            index.put(format!("k{number:06}").as_bytes(), at, Payload::default());
        }
        let latest = |max| {
            let rank = |found: &Found| Some(found.modified.main);
            index.latest(b"k", End::Unbounded, Revision(2), max, rank)
        };
        assert_eq!(latest(1), None, "all of them are the latest");
        index.put(b"k000099", RevKey::first_of(Revision(3)), Payload::default());
        let rank = |found: &Found| Some(found.modified.main);
        let found = index.latest(b"k", End::Unbounded, Revision(3), 1, rank).expect("one chunk");
        assert_eq!(&*found[0].0, b"k000099");
    }
}
