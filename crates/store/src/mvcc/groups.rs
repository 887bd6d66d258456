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

use std::collections::BTreeMap;
use std::ops::Bound;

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

/// By their lower bounds.
type Parts<T> = BTreeMap<Box<[u8]>, T>;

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
        let group = Group::new(BTreeMap::from([(Box::default(), Chunk::default())]));
        Self(BTreeMap::from([(Box::default(), group)]))
    }
}

/// The part whose bounds `key` is in, unless it is below all of them.
fn find<'a, T>(parts: &'a Parts<T>, key: &[u8]) -> Option<(&'a [u8], &'a T)> {
    let mut before = parts.range::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
    before.next_back().map(|(lower, part)| (&**lower, part))
}

fn find_mut<'a, T>(parts: &'a mut Parts<T>, key: &[u8]) -> &'a mut T {
    let mut before = parts.range_mut::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
    before.next_back().expect("a key is looked for behind the first lower bound").1
}

/// The lower bound after `lower`.
fn after<'a, T>(parts: &'a Parts<T>, lower: &[u8]) -> Option<&'a [u8]> {
    let mut after = parts.range::<[u8], _>((Bound::Excluded(lower), Bound::Unbounded));
    after.next().map(|(lower, _)| &**lower)
}

/// The parts that may hold keys of `[from, end)`, which is not empty: their lower bounds, and
/// whether all of their keys are known to be inside.
pub(super) fn overlapping<'a, T>(
    parts: &'a Parts<T>,
    from: &'a [u8],
    end: End<'a>,
) -> impl Iterator<Item = (&'a [u8], &'a T, bool)> {
    let first = find(parts, from).map_or(Bound::Unbounded, |(lower, _)| Bound::Included(lower));
    let last = match end {
        End::Before(end) => Bound::Excluded(end),
        End::Single | End::Unbounded => Bound::Unbounded,
    };
    let mut parts = parts.range::<[u8], _>((first, last)).peekable();
    let mut is_first = true;
    std::iter::from_fn(move || {
        let (lower, part) = parts.next()?;
        let begins_inside = !std::mem::take(&mut is_first) || **lower >= *from;
        let ends_inside = last == Bound::Unbounded || parts.peek().is_some();
        Some((&**lower, part, begins_inside && ends_inside))
    })
}

impl Group {
    /// A group whose timeline begins now.
    fn new(chunks: Parts<Chunk>) -> Self {
        let totals = Totals::sum(chunks.values().map(Chunk::totals));
        let timeline = Timeline::of(std::iter::empty(), totals.newest());
        Self { chunks, totals, timeline }
    }

    /// How many of its keys exist at `at`, if that is known without a look at them.
    pub(super) fn live_at(&self, at: Revision) -> Option<usize> {
        self.totals.live_at(at).or_else(|| self.timeline.live_at(at, self.totals.live))
    }

    /// Takes out the chunks from `cut` on.
    fn split(&mut self, cut: &[u8]) -> Self {
        let mut right = Self::new(self.chunks.split_off(cut));
        right.timeline = Timeline::of(right.chunks.values(), self.timeline.since());
        self.timeline.subtract(&right.timeline);
        self.totals = Totals::sum(self.chunks.values().map(Chunk::totals));
        right
    }

    /// In debug builds: what was added up change by change is what the chunks hold.
    fn check(&self) {
        let sum = || Totals::sum(self.chunks.values().map(Chunk::totals));
        debug_assert_eq!(self.totals, sum(), "the totals of a group are those of its chunks");
    }

    /// Joins the chunk at `lower` to the one before it when both are nearly empty.
    fn merge_back(&mut self, lower: &[u8]) {
        let mut before =
            self.chunks.range_mut::<[u8], _>((Bound::Unbounded, Bound::Included(lower)));
        let (Some((_, chunk)), Some((_, left))) = (before.next_back(), before.next_back()) else {
            return;
        };
        if left.fits_with(chunk) {
            left.append(std::mem::take(chunk));
            self.chunks.remove(lower);
        }
    }
}

/// Takes sorted rows into the chunks of a group, in whose bounds all of them are.
fn merge_chunks<'run>(
    chunks: Parts<Chunk>,
    mut rows: Sorted<'run>,
    merger: &mut Merger<'run, '_>,
) -> Vec<(Box<[u8]>, Chunk)> {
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
        let chunk = find(&self.0, key).and_then(|(_, group)| find(&group.chunks, key));
        chunk.expect("the first lower bound is empty").1
    }

    /// How many keys exist.
    pub(super) fn live(&self) -> usize {
        Totals::sum(self.0.values().map(|group| group.totals)).live
    }

    /// Creations and deletions in all timelines.
    pub(super) fn turnover(&self) -> usize {
        self.0.values().map(|group| group.timeline.len()).sum()
    }

    /// Lets all timelines begin at `since`.
    pub(super) fn build_timelines(&mut self, since: Revision, join: Join) {
        let build = |groups: &mut [&mut Group]| {
            for group in groups {
                group.timeline = Timeline::of(group.chunks.values(), since);
            }
        };
        let middle = self.0.len() / 2;
        let mut groups: Vec<_> = self.0.values_mut().collect();
        let (left, right) = groups.split_at_mut(middle);
        join(&mut || build(left), &mut || build(right));
    }

    /// Changes `key` in the chunk whose bounds it is in. That may be split: then `edit` returns the
    /// keys of the right half.
    pub(super) fn edit(&mut self, key: &[u8], edit: impl FnOnce(&mut Chunk) -> Option<Chunk>) {
        let group = find_mut(&mut self.0, key);
        let chunk = find_mut(&mut group.chunks, key);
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
            self.insert(right);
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
        self.0 = groups.into_iter().collect();
    }

    /// Adds a chunk that was split off, whose keys its group has counted already.
    fn insert(&mut self, chunk: Chunk) {
        let lower: Box<[u8]> = chunk.lowest().into();
        let group = find_mut(&mut self.0, &lower);
        let is_last = group.chunks.last_key_value().is_some_and(|(last, _)| *last < lower);
        group.chunks.insert(lower, chunk);
        if group.chunks.len() <= GROUP_MAX {
            return;
        }
        // As for chunks: keys that arrive in order leave full groups behind, others leave halves.
        let retained = if is_last { GROUP_MAX } else { GROUP_MAX / 2 };
        let cut = group.chunks.keys().nth(retained).expect("the group is too large").clone();
        let right = group.split(&cut);
        self.0.insert(cut, right);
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
        let (first, group) = find(&self.0, key)?;
        let (lower, _) = find(&group.chunks, key)?;
        let (first, lower): (Box<[u8]>, Box<[u8]>) = (first.into(), lower.into());
        let group = find_mut(&mut self.0, key);
        group.check();
        group.timeline.compact(at);
        if find_mut(&mut group.chunks, key).compact(compact) {
            group.totals = Totals::sum(group.chunks.values().map(Chunk::totals));
        }
        let next = after(&group.chunks, &lower).map(Box::from);
        group.merge_back(&lower);
        next.or_else(|| {
            let next = after(&self.0, &first).map(Box::from);
            self.merge_back(&first);
            next
        })
    }

    /// Joins the group at `lower` to the one before it when both are nearly empty.
    fn merge_back(&mut self, lower: &[u8]) {
        let mut before = self.0.range_mut::<[u8], _>((Bound::Unbounded, Bound::Included(lower)));
        let (Some((_, group)), Some((_, left))) = (before.next_back(), before.next_back()) else {
            return;
        };
        if left.chunks.len() + group.chunks.len() <= GROUP_MERGE {
            left.totals.replace(Totals::NONE, group.totals);
            left.timeline.append(&mut group.timeline);
            left.chunks.append(&mut group.chunks);
            left.merge_back(lower);
            self.0.remove(lower);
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
