//! Finds the newest or the oldest keys of a range without visiting all keys.
//!
//! ```text
//!  newest change:  group 91 ──► chunk 91 ──► keys 91, 40     the latest key: 91, above all else
//!                  group 88     chunk 67
//!                  group 12
//! ```
//!
//! *Invariants.*
//! 1. The totals of a chunk or group bound the revisions of its keys. It is skipped only if that
//!    bound is too poor for the result, or if none of its keys exists.
//! 2. The search needs a consistent index, so it holds the lock throughout, for at most
//!    [`SEARCH_MAX`] groups, chunks or keys.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use base::Revision;

use super::chunk::{Chunk, Totals};
use super::groups::{Group, overlapping};
use super::index::{End, Index, Missing, VISIT_MAX};
use super::key_index::Found;
use crate::sync::RwLock;

/// The step limit of a search. It covers the groups of a hundred million keys, and takes a fraction
/// of a millisecond.
const SEARCH_MAX: usize = 8 * VISIT_MAX;

/// Keys with their visible versions.
type Keys = Vec<(Box<[u8]>, Found)>;

/// Finds the `max` keys in `[from, end)` with the highest `rank`, highest first and ties in key
/// order. A rank must not exceed the `bound` of the key's chunk and group. `None` means that the
/// key, chunk or group is ignored.
///
/// Returns `None` if the search would hold the lock too long. The caller must then visit every key.
pub(super) fn highest(
    index: &RwLock<Index>,
    from: &[u8],
    end: End<'_>,
    at: Revision,
    max: usize,
    bound: impl Fn(Totals) -> Option<i64>,
    rank: impl Fn(&Found) -> Option<i64>,
) -> Result<Option<Keys>, Missing> {
    let index = index.read();
    if at < index.compacted() {
        return Err(index.missing());
    }
    Ok(index.highest(from, end, at, max, bound, rank))
}

/// A group or chunk that is waiting to be searched.
enum Part<'a> {
    Group(&'a Group),
    /// A chunk, and whether all its keys are inside the range.
    Chunk(&'a Chunk, bool),
}

impl Index {
    fn highest(
        &self,
        from: &[u8],
        end: End<'_>,
        at: Revision,
        max: usize,
        bound: impl Fn(Totals) -> Option<i64>,
        rank: impl Fn(&Found) -> Option<i64>,
    ) -> Option<Keys> {
        if !end.covers(from) {
            return Some(Vec::new());
        }
        let bound = |totals: Totals| bound(totals).filter(|_| totals.live_at(at) != Some(0));
        let mut parts = Vec::new();
        // A max-heap of the parts, ordered by their bound.
        let mut next = BinaryHeap::new();
        for (_, group, _) in overlapping(&self.groups.0, from, end) {
            let Some(bound) = bound(group.totals) else { continue };
            next.push((bound, parts.len()));
            parts.push(Part::Group(group));
        }
        let mut left = SEARCH_MAX.checked_sub(parts.len())?;
        let mut best: BTreeMap<(Reverse<i64>, Box<[u8]>), Found> = BTreeMap::new();
        while let Some((possible, part)) = next.pop() {
            let worst = best.last_key_value().map(|((Reverse(rank), _), _)| *rank);
            let needed = worst.filter(|_| best.len() == max).unwrap_or(i64::MIN);
            if possible < needed {
                break;
            }
            match parts[part] {
                Part::Group(group) => {
                    left = left.checked_sub(group.chunks.len())?;
                    for (_, chunk, is_inside) in overlapping(&group.chunks, from, end) {
                        let Some(bound) = bound(chunk.totals()) else { continue };
                        next.push((bound, parts.len()));
                        parts.push(Part::Chunk(chunk, is_inside));
                    }
                }
                Part::Chunk(chunk, is_inside) => {
                    let slots = chunk.within(from, end, is_inside);
                    left = left.checked_sub(slots.len())?;
                    for slot in slots {
                        let Some(found) = slot.index.get(at) else { continue };
                        if let Some(rank) = rank(&found).filter(|rank| *rank >= needed) {
                            best.insert((Reverse(rank), chunk.key(slot)), found);
                        }
                        if best.len() > max {
                            best.pop_last();
                        }
                    }
                }
            }
        }
        Some(best.into_iter().map(|((_, key), found)| (key, found)).collect())
    }
}

#[cfg(test)]
mod tests {
    use arbtest::arbitrary::{Result, Unstructured};
    use arbtest::arbtest;

    use super::super::index::{Progress, visit, visit_once};
    use super::super::revision::RevKey;
    use super::super::sized_rev::Payload;
    use super::*;

    fn bound(totals: Totals) -> Option<i64> {
        Some(totals.newest().0)
    }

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
            while let Progress::More(next) = index.compact_chunk(&from, Revision(compacted)) {
                from = next;
            }
        }
        Ok((RwLock::new(index), main, compacted))
    }

    #[test]
    fn no_newest_or_oldest_key_is_skipped() {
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
                    let is_old = |totals: Totals| totals.newest() < since;
                    next = visit_once(&index, &from, end, at, is_old, show).expect("not compacted");
                }
                let is_new = |(_, found): &&(Box<[u8]>, Found)| found.modified.main >= since;
                assert_eq!(seen, all.iter().filter(is_new).cloned().collect::<Vec<_>>());

                let max = u.int_in_range(1..=9)?;
                let mut oldest = all.clone();
                oldest.sort_by_key(|(_, found)| found.create);
                oldest.truncate(max);
                let by_age = |totals: Totals| Some(-totals.oldest().0);
                let found = highest(&index, &from, end, at, max, by_age, |it| Some(-it.create.0));
                assert_eq!(found, Ok(Some(oldest)));

                // Give some keys no rank, as when a request filters them out.
                let rank = |found: &Found| {
                    (found.modified.main.0 % 5 > 0).then_some(found.modified.main.0)
                };
                let latest =
                    highest(&index, &from, end, at, max, bound, rank).expect("not compacted");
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
            let rank = |found: &Found| Some(found.modified.main.0);
            index.highest(b"k", End::Unbounded, Revision(2), max, bound, rank)
        };
        assert_eq!(latest(1), None, "all of them are the latest");
        index.put(b"k000099", RevKey::first_of(Revision(3)), Payload::default());
        let rank = |found: &Found| Some(found.modified.main.0);
        let found =
            index.highest(b"k", End::Unbounded, Revision(3), 1, bound, rank).expect("one chunk");
        assert_eq!(&*found[0].0, b"k000099");
    }
}
