//! The chunks of the index, some hundred neighbours to a group, whose totals are known.
//!
//! ```text
//!  groups:  2,981 keys exist, newest change 91   7,020 keys exist, newest change 88   ..
//!  chunks:  [k/1 ..] [k/300 ..] [pods/7 ..]      [pods/9 ..] [x/1 ..]                 ..
//! ```
//!
//! *Invariants.*
//! 1. The lower bound of a chunk, and of a group, bounds its keys from below, the next one's from
//!    above. That of the first is empty; a group has that of its first chunk.
//! 2. No group is empty, and none has more than [`GROUP_MAX`] chunks.
//! 3. The totals of a group are those of its chunks, and its timeline is that of their keys.

use base::Revision;

use super::chunk::{Chunk, Totals};
use super::index::End;
use super::key_index::KeyIndex;
use super::merge::{self, Merger};
use super::run::Sorted;
use super::timeline::Timeline;
use crate::restore::Join;

/// Chunks of a group before it is split. Few in tests, so that they see many groups.
const GROUP_MAX: usize = if cfg!(test) { 4 } else { 256 };
/// Two neighbours that have no more chunks than this together are merged by a compaction.
const GROUP_MERGE: usize = GROUP_MAX / 2;

/// With their lower bounds, ascending. Not a tree: they are few and seldom added, and a count adds
/// up hundreds of neighbours, which are not in the processor's cache.
type Parts<T> = Vec<(Box<[u8]>, T)>;

#[derive(Debug)]
pub(super) struct Group {
    pub(super) chunks: Parts<Chunk>,
    pub(super) totals: Totals,
    timeline: Timeline,
}

#[derive(Debug)]
pub(super) struct Groups(pub(super) Parts<Group>);

impl Default for Groups {
    fn default() -> Self {
        let group = Group::new(vec![(Box::default(), Chunk::default())]);
        Self(vec![(Box::default(), group)])
    }
}

/// Which part has `key` in its bounds; the first if it is below all of them.
fn position<T>(parts: &Parts<T>, key: &[u8]) -> usize {
    parts[1..].partition_point(|(lower, _)| **lower <= *key)
}

fn values<T>(parts: &Parts<T>) -> impl Iterator<Item = &T> {
    parts.iter().map(|(_, part)| part)
}

fn totals(chunks: &Parts<Chunk>) -> Totals {
    Totals::sum(values(chunks).map(Chunk::totals))
}

/// The parts that may hold keys of `[from, end)`, which is not empty: their lower bounds, and
/// whether all of their keys are known to be inside.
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
    /// A group whose timeline begins now.
    fn new(chunks: Parts<Chunk>) -> Self {
        let totals = totals(&chunks);
        let timeline = Timeline::of(std::iter::empty(), totals.newest());
        Self { chunks, totals, timeline }
    }

    /// How many of its keys exist at `at`, if that is known without a look at them.
    pub(super) fn live_at(&self, at: Revision) -> Option<usize> {
        self.totals.live_at(at).or_else(|| self.timeline.live_at(at, self.totals.live))
    }

    /// Takes out the chunks from `cut` on.
    fn split(&mut self, cut: usize) -> Self {
        let mut right = Self::new(self.chunks.split_off(cut));
        right.timeline = Timeline::of(values(&right.chunks), self.timeline.since());
        self.timeline.subtract(&right.timeline);
        self.totals = totals(&self.chunks);
        self.chunks.shrink_to_fit();
        right
    }

    /// In debug builds: what was added up change by change is what the chunks hold.
    fn check(&self) {
        debug_assert_eq!(self.totals, totals(&self.chunks), "a group has the totals of its chunks");
    }

    /// Joins the chunk at `at` to the one before it when both are nearly empty.
    fn merge_back(&mut self, at: usize) {
        if at > 0 && self.chunks[at - 1].1.fits_with(&self.chunks[at].1) {
            let (_, chunk) = self.chunks.remove(at);
            self.chunks[at - 1].1.append(chunk);
        }
    }
}

/// Takes sorted rows into the chunks of a group, in whose bounds all of them are.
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
        // More rows may belong to any of them.
        let others = chunk.merge(own, merger).into_iter().rev();
        left.extend(others.map(|chunk| (chunk.lowest().into(), chunk)));
        left.push((lower, chunk));
    }
    merged
}

impl Groups {
    /// The chunk whose bounds `key` is in.
    pub(super) fn chunk(&self, key: &[u8]) -> &Chunk {
        let chunks = &self.0[position(&self.0, key)].1.chunks;
        &chunks[position(chunks, key)].1
    }

    /// How many keys exist.
    pub(super) fn live(&self) -> usize {
        Totals::sum(values(&self.0).map(|group| group.totals)).live
    }

    /// Creations and deletions in all timelines.
    pub(super) fn turnover(&self) -> usize {
        values(&self.0).map(|group| group.timeline.len()).sum()
    }

    /// Lets all timelines begin at `since`.
    pub(super) fn build_timelines(&mut self, since: Revision, join: Join) {
        let build = |groups: &mut [(_, Group)]| {
            for (_, group) in groups {
                group.timeline = Timeline::of(values(&group.chunks), since);
            }
        };
        let middle = self.0.len() / 2;
        let (left, right) = self.0.split_at_mut(middle);
        join(&mut || build(left), &mut || build(right));
    }

    /// Changes `key` in the chunk whose bounds it is in. That may be split: then `edit` returns the
    /// keys of the right half.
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
        if after.live != before.live {
            group.timeline.push(after.newest(), after.live > before.live);
        }
        if let Some(right) = right {
            self.insert(group_at, chunk_at + 1, right);
        }
    }

    /// Takes in sorted rows, in one pass over all groups.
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

    /// Adds a chunk that was split off, whose keys its group has counted already.
    fn insert(&mut self, group_at: usize, chunk_at: usize, chunk: Chunk) {
        let group = &mut self.0[group_at].1;
        group.chunks.insert(chunk_at, (chunk.lowest().into(), chunk));
        if group.chunks.len() <= GROUP_MAX {
            return;
        }
        // As for chunks: keys that arrive in order leave full groups behind, others leave halves.
        let right = group.split(if chunk_at == GROUP_MAX { GROUP_MAX } else { GROUP_MAX / 2 });
        self.0.insert(group_at + 1, (right.chunks[0].0.clone(), right));
    }

    /// Compacts the chunk whose bounds `key` is in, as [`Chunk::compact`] does. When it and the one
    /// before it are nearly empty they are merged, and so are groups after their last chunk.
    /// Returns the lower bound of the next chunk.
    pub(super) fn compact(
        &mut self,
        key: &[u8],
        at: Revision,
        compact: impl FnMut(&mut KeyIndex, usize) -> bool,
    ) -> Option<Box<[u8]>> {
        let group_at = position(&self.0, key);
        let group = &mut self.0[group_at].1;
        let chunk_at = position(&group.chunks, key);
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

    /// Joins the group at `at` to the one before it when both are nearly empty.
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

    /// Memory of all chunks, the allocator's own share left out.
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
