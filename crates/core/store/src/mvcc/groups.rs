//! The top level of the key index: groups of a few hundred adjacent chunks, with their totals.
//!
//! ```text
//!  groups:  2,981 keys exist, newest change 91   7,020 keys exist, newest change 88   ..
//!  chunks:  [k/1 ..] [k/300 ..] [pods/7 ..]      [pods/9 ..] [x/1 ..]                 ..
//! ```
//!
//! *Invariants.*
//! 1. The keys of a chunk or group lie between its lower bound and the next one's lower bound. The
//!    first lower bound is empty, and a group has the lower bound of its first chunk.
//! 2. Every group has between 1 and [`GROUP_MAX`] chunks.
//! 3. A group's totals and timeline summarize exactly the keys of its chunks.

use base::Revision;
use base::mutant::{Mutant, is_on};

use super::chunk::{Chunk, Totals};
use super::count_timeline::CountTimeline;
use super::index::End;
use super::key_index::KeyIndex;
use super::merge::{self, Merger};
use super::run::Sorted;
use crate::index_build::Join;

/// The most chunks in a group. Small in tests, so that they exercise many groups.
pub(super) const GROUP_MAX: usize = if cfg!(test) { 4 } else { 256 };
/// A compaction merges two adjacent groups that together have at most this many chunks.
const GROUP_MERGE: usize = GROUP_MAX / 2;

/// Groups or chunks with their lower bounds, in order. A vector beats a tree here: inserts are
/// rare, and a count sums hundreds of adjacent entries that are not in the CPU cache.
type Parts<T> = Vec<(Box<[u8]>, T)>;

#[derive(Debug)]
pub(super) struct Group {
    pub(super) chunks: Parts<Chunk>,
    pub(super) totals: Totals,
    pub(super) timeline: CountTimeline,
}

#[derive(Debug)]
pub(super) struct Groups(pub(super) Parts<Group>);

impl Default for Groups {
    fn default() -> Self {
        let group = Group::new(vec![(Box::default(), Chunk::default())]);
        Self(vec![(Box::default(), group)])
    }
}

/// The index of the part whose key range includes `key`, or 0 if `key` is below all parts.
fn position<T>(parts: &Parts<T>, key: &[u8]) -> usize {
    parts[1..].partition_point(|(lower, _)| **lower <= *key)
}

fn values<T>(parts: &Parts<T>) -> impl Iterator<Item = &T> {
    parts.iter().map(|(_, part)| part)
}

fn totals(chunks: &Parts<Chunk>) -> Totals {
    Totals::sum(values(chunks).map(Chunk::totals))
}

/// Iterates over the parts that may hold keys of the non-empty range `[from, end)`. Yields each
/// with its lower bound and whether it certainly lies entirely inside the range.
pub(super) fn overlapping<'a, T>(
    parts: &'a Parts<T>,
    from: &'a [u8],
    end: End<'a>,
) -> impl Iterator<Item = (&'a [u8], &'a T, bool)> {
    let parts = &parts[position(parts, from)..];
    let (count, is_bounded) = match end {
        End::Before(end) => (parts.partition_point(|(lower, _)| **lower < *end), true),
        End::Single | End::Unbounded => (parts.len(), false),
    };
    parts[..count].iter().enumerate().map(move |(at, (lower, part))| {
        let begins_inside = at > 0 || **lower >= *from;
        let ends_inside = !is_bounded || at + 1 < count;
        (&**lower, part, begins_inside && ends_inside)
    })
}

impl Group {
    /// Creates a group whose timeline starts at its newest change.
    fn new(chunks: Parts<Chunk>) -> Self {
        let totals = totals(&chunks);
        let timeline = CountTimeline::of(std::iter::empty(), totals.newest());
        Self { chunks, totals, timeline }
    }

    /// The number of keys that exist at revision `at`, if it is known without visiting them.
    pub(super) fn live_at(&self, at: Revision) -> Option<usize> {
        self.totals.live_at(at).or_else(|| self.timeline.live_at(at, self.totals.live))
    }

    /// Splits off the chunks from position `cut` onwards as a new group.
    fn split(&mut self, cut: usize) -> Self {
        let mut right = Self::new(self.chunks.split_off(cut));
        right.timeline = CountTimeline::of(values(&right.chunks), self.timeline.since());
        self.timeline.subtract(&right.timeline);
        self.totals = totals(&self.chunks);
        self.chunks.shrink_to_fit();
        right
    }

    /// In debug builds, asserts that the incrementally maintained totals match the chunks.
    fn check(&self) {
        debug_assert_eq!(self.totals, totals(&self.chunks), "a group has the totals of its chunks");
    }

    /// Merges chunk `at` into its predecessor if both are nearly empty.
    fn merge_back(&mut self, at: usize) {
        if at > 0 && self.chunks[at - 1].1.fits_with(&self.chunks[at].1) {
            let (_, chunk) = self.chunks.remove(at);
            self.chunks[at - 1].1.append(chunk);
            // The merged chunk may have another prefix.
            self.totals = totals(&self.chunks);
        }
    }
}

/// Merges sorted rows, which all belong to one group, into that group's chunks.
fn merge_chunks<'run>(
    chunks: Parts<Chunk>,
    mut rows: Sorted<'run>,
    merger: &mut Merger<'run, '_>,
) -> Parts<Chunk> {
    let mut merged = Vec::with_capacity(chunks.len());
    let mut left: Vec<_> = chunks.into_iter().rev().collect();
    while let Some((lower, mut chunk)) = left.pop() {
        let next = left.last().map(|(next, _)| &**next);
        let own = rows.split_before(next, merge::ROWS_MAX);
        if own.is_empty() {
            merged.push((lower, chunk));
            continue;
        }
        // Requeue the chunk and its new siblings, because more rows may belong to any of them.
        let others = chunk.merge(own, merger).into_iter().rev();
        left.extend(others.map(|chunk| (chunk.lowest(), chunk)));
        left.push((lower, chunk));
    }
    merged
}

impl Groups {
    /// The chunk whose key range includes `key`.
    pub(super) fn chunk(&self, key: &[u8]) -> &Chunk {
        let chunks = &self.0[position(&self.0, key)].1.chunks;
        &chunks[position(chunks, key)].1
    }

    /// The totals of all keys.
    pub(super) fn totals(&self) -> Totals {
        Totals::sum(values(&self.0).map(|group| group.totals))
    }

    /// The number of creations and deletions recorded in all timelines.
    pub(super) fn turnover(&self) -> usize {
        values(&self.0).map(|group| group.timeline.len()).sum()
    }

    /// Rebuilds the timelines of all groups, starting at revision `since`.
    pub(super) fn build_timelines(&mut self, since: Revision, join: Join) {
        let build = |groups: &mut [(_, Group)]| {
            for (_, group) in groups {
                group.timeline = CountTimeline::of(values(&group.chunks), since);
            }
        };
        let middle = self.0.len() / 2;
        let (left, right) = self.0.split_at_mut(middle);
        join(&mut || build(left), &mut || build(right));
    }

    /// Calls `edit` on the chunk whose key range includes `key`, and updates the group's totals. If
    /// `edit` splits the chunk, it returns the right half.
    pub(super) fn edit(&mut self, key: &[u8], edit: impl FnOnce(&mut Chunk) -> Option<Chunk>) {
        let group_at = position(&self.0, key);
        let group = &mut self.0[group_at].1;
        let chunk_at = position(&group.chunks, key);
        let chunk = &mut group.chunks[chunk_at].1;
        let before = chunk.totals();
        let right = edit(chunk);
        let mut after = chunk.totals();
        if let Some(right) = &right {
            after.replace(Totals::NONE, right.totals());
        }
        group.totals.replace(before, after);
        let is_missed = is_on(Mutant::TimelineMissesDeletes) && after.live < before.live;
        if after.live != before.live && !is_missed {
            group.timeline.push(after.newest(), after.live > before.live);
        }
        if let Some(right) = right {
            self.insert(group_at, chunk_at + 1, right);
        }
    }

    /// Merges sorted rows into the index in one pass over all groups.
    pub(super) fn merge<'run>(&mut self, mut rows: Sorted<'run>, merger: &mut Merger<'run, '_>) {
        let mut groups = Vec::with_capacity(self.0.len());
        let mut before = std::mem::take(&mut self.0).into_iter().peekable();
        while let Some((lower, group)) = before.next() {
            let next = before.peek().map(|(next, _)| &**next);
            let own = rows.split_before(next, usize::MAX);
            if own.is_empty() {
                groups.push((lower, group));
                continue;
            }
            let chunks = merge_chunks(group.chunks, own, merger);
            let share = chunks.len().div_ceil(chunks.len().div_ceil(GROUP_MAX));
            let mut chunks = chunks.into_iter().peekable();
            while let Some(lower) = chunks.peek().map(|(lower, _)| lower.clone()) {
                groups.push((lower, Group::new(chunks.by_ref().take(share).collect())));
            }
        }
        self.0 = groups;
    }

    /// Inserts a chunk that was split off. The group's totals already include its keys.
    fn insert(&mut self, group_at: usize, chunk_at: usize, chunk: Chunk) {
        let group = &mut self.0[group_at].1;
        group.chunks.insert(chunk_at, (chunk.lowest(), chunk));
        if group.chunks.len() <= GROUP_MAX {
            return;
        }
        // As with chunks, split at the end for ascending inserts and in the middle otherwise.
        let right = group.split(if chunk_at == GROUP_MAX { GROUP_MAX } else { GROUP_MAX / 2 });
        self.0.insert(group_at + 1, (right.chunks[0].0.clone(), right));
    }

    /// Compacts the chunk whose key range includes `key` (see [`Chunk::compact`]) and merges it
    /// into its predecessor if both are nearly empty. After a group's last chunk, does the same for
    /// the group. Returns the lower bound of the next chunk.
    ///
    /// First skips the group's chunks that have no change from revision `since` onwards.
    pub(super) fn compact(
        &mut self,
        key: &[u8],
        since: Revision,
        at: Revision,
        compact: impl FnMut(&mut KeyIndex, usize) -> bool,
    ) -> Option<Box<[u8]>> {
        let group_at = position(&self.0, key);
        let group = &mut self.0[group_at].1;
        let (chunks, last) = (&group.chunks, group.chunks.len() - 1);
        let has_work = |&at: &usize| {
            let chunk = &chunks[at].1;
            chunk.totals().newest() >= since || (at > 0 && chunks[at - 1].1.fits_with(chunk))
        };
        let chunk_at = (position(chunks, key)..last).find(has_work).unwrap_or(last);
        group.check();
        group.timeline.compact(at);
        if group.chunks[chunk_at].1.compact(compact) {
            group.totals = totals(&group.chunks);
        }
        let next = group.chunks.get(chunk_at + 1).map(|(lower, _)| lower.clone());
        group.merge_back(chunk_at);
        next.or_else(|| {
            let next = self.0.get(group_at + 1).map(|(lower, _)| lower.clone());
            self.merge_back(group_at);
            next
        })
    }

    /// Merges group `at` into its predecessor if both are nearly empty.
    fn merge_back(&mut self, at: usize) {
        let [.., (_, left), (_, group)] = &mut self.0[..=at] else { return };
        let seam = left.chunks.len();
        if seam + group.chunks.len() <= GROUP_MERGE {
            left.totals.replace(Totals::NONE, group.totals);
            left.timeline.append(&mut group.timeline);
            left.chunks.append(&mut group.chunks);
            left.merge_back(seam);
            self.0.remove(at);
        }
    }

    /// The heap memory of all chunks, excluding allocator overhead.
    #[cfg(test)]
    pub(super) fn heap_bytes(&self) -> usize {
        fn bytes<T>(parts: &Parts<T>, of: impl Fn(&T) -> usize) -> usize {
            let own = |lower: &[u8]| lower.len() + size_of::<(Box<[u8]>, T)>();
            parts.iter().map(|(lower, part)| own(lower) + of(part)).sum()
        }
        bytes(&self.0, |group| {
            bytes(&group.chunks, Chunk::heap_bytes) + group.timeline.heap_bytes()
        })
    }
}
