//! Checks the invariants that the modules of the key index state. Only tests call it
//! (decision 113).

use base::invariant::{Broken, Checked};
use base::{Revision, invariant};

use super::chunk::{CHUNK_MAX, Chunk, Totals};
use super::count_timeline::CountTimeline;
use super::groups::{GROUP_MAX, Group};
use super::index::{Index, IndexSize};
use super::key_index::{Found, KeyIndex};
use super::revision::RevKey;
use super::row::Parts;
use super::view::View;

impl View {
    /// Checks the whole key index. This must be the newest view, and no entry may be in progress.
    /// Reads no row, so the page cache stays as it is.
    pub fn check_invariants(&self) -> Checked {
        invariant!(self.swept() <= self.compact_revision(), self);
        invariant!(self.compact_revision() <= self.revision(), self);
        let index = self.core.index.read();
        if index.is_released() {
            return Ok(());
        }
        invariant!(index.compacted() == self.compact_revision(), index.compacted(), self);
        index.check_invariants(self.revision())
    }

    /// Checks that the index and the rows describe the same changes after the last compaction, and
    /// that the index describes the current row of every key. Reads those rows.
    pub fn check_index_against_rows(&self) -> Checked {
        let (index, compacted) = (self.core.index.read(), self.compact_revision());
        let mut indexed = 0;
        for chunk in index.chunks() {
            for slot in chunk.slots() {
                slot.index.changes_from(compacted.next(), |_, _| {
                    indexed += 1;
                    true
                });
                if let Some(found) = slot.index.get(self.revision()) {
                    let row = self.existing_row(found.modified).map_err(Broken::of)?;
                    check_row(&chunk.key(slot), found, &row)?;
                }
            }
        }
        let mut stored = 0;
        for change in self.changes_from(RevKey::first_of(compacted.next())) {
            let (change, mut newest) = (change.map_err(Broken::of)?, None);
            if let Some(revisions) = index.key(&change.key) {
                revisions.changes_before(change.at, |at, put| newest.replace((at, put)).is_some());
            }
            let described = newest.map(|(at, put)| (at, put.is_none()));
            invariant!(described == Some((change.at, change.tombstone)), change, newest);
            if let Some((_, Some(found))) = newest {
                check_row(&change.key, found, &change.row)?;
            }
            stored += 1;
        }
        invariant!(indexed == stored, indexed, stored);
        Ok(())
    }
}

fn check_row(key: &[u8], found: Found, row: &[u8]) -> Checked {
    let parts = Parts::read(row).unwrap_or_default();
    let stored = (parts.key, parts.create, parts.modified, parts.version);
    invariant!(stored == (key, found.create, found.modified.main, found.version), stored, found);
    invariant!(found.is_leased || parts.lease.0 == 0, key, found);
    invariant!(found.row_bytes(key).is_none_or(|bytes| bytes == row.len()), key, found);
    Ok(())
}

impl Index {
    fn chunks(&self) -> impl Iterator<Item = &Chunk> {
        self.groups.0.iter().flat_map(|(_, group)| &group.chunks).map(|(_, chunk)| chunk)
    }

    /// Checks an index whose newest change is at most `revision`.
    pub(super) fn check_invariants(&self, revision: Revision) -> Checked {
        let groups = &self.groups.0;
        invariant!(groups.first().is_some_and(|(lower, _)| lower.is_empty()));
        for (lower, group) in groups {
            invariant!(group.chunks.first().is_some_and(|(first, _)| first == lower), lower);
            group.check_summaries()?;
        }
        let mut chunks = groups.iter().flat_map(|(_, group)| &group.chunks).peekable();
        let mut counted = IndexSize::default();
        while let Some((lower, chunk)) = chunks.next() {
            chunk.check_keys(lower, chunks.peek().map(|(upper, _)| &**upper))?;
            for slot in chunk.slots() {
                // The empty key is the marker row of a restore, which has no version.
                if !chunk.key(slot).is_empty() {
                    slot.index.check(self.trimmed(), revision)?;
                }
                counted.keys += 1;
                counted.live += usize::from(slot.index.is_alive());
                counted.key_bytes += chunk.prefix().len() + chunk.suffix(slot).len();
                counted.revisions += slot.index.revisions();
                counted.heap_generations += slot.index.heap_generations();
            }
        }
        // The summaries above cover the other two counters.
        let size = IndexSize { shared_bytes: 0, turnover: 0, ..self.size() };
        invariant!(size == counted, size, counted);
        Ok(())
    }
}

impl Group {
    fn check_summaries(&self) -> Checked {
        invariant!(self.chunks.len() <= GROUP_MAX, self.chunks.len());
        let chunks = || self.chunks.iter().map(|(_, chunk)| chunk);
        for chunk in chunks() {
            invariant!(chunk.totals == chunk.recount(), chunk.totals, chunk.recount());
        }
        let totals = Totals::sum(chunks().map(Chunk::totals));
        invariant!(self.totals == totals, self.totals, totals);
        let timeline = CountTimeline::of(chunks(), self.timeline.since());
        invariant!(self.timeline == timeline, self.timeline, timeline);
        Ok(())
    }
}

impl Chunk {
    /// Checks that the keys ascend within `[lower, upper)`, and fill their buffer exactly.
    fn check_keys(&self, lower: &[u8], upper: Option<&[u8]>) -> Checked {
        let slots = self.slots();
        invariant!(slots.len() <= CHUNK_MAX && upper.is_none_or(|upper| lower < upper), lower);
        let suffixes = || slots.iter().map(|slot| self.suffix(slot));
        invariant!(suffixes().is_sorted_by(|one, next| one < next), lower);
        let bytes = self.prefix().len() + suffixes().map(<[u8]>::len).sum::<usize>();
        invariant!(bytes == self.keys.len(), bytes, self.keys.len());
        let (Some(first), Some(last)) = (slots.first(), slots.last()) else {
            invariant!(self.prefix().is_empty(), lower);
            return Ok(());
        };
        let (first, last) = (self.key(first), self.key(last));
        invariant!(*lower <= *first && upper.is_none_or(|upper| *last < *upper), lower, upper);
        Ok(())
    }
}

impl KeyIndex {
    /// Checks a key that the compaction at `trimmed` has passed.
    fn check(&self, trimmed: Revision, revision: Revision) -> Checked {
        let (mut later, mut count, mut is_sound) = (None, 0, true);
        self.changes_before(RevKey::last_of(revision), |at, put| {
            // A compaction leaves one change up to its revision, and no delete before it.
            is_sound = later
                .is_none_or(|later: Step| later.0.main > trimmed && follows((at, put), later))
                && put.map_or(at.main >= trimmed, |put| put.version > 0 && put.create <= at.main);
            (later, count) = (Some((at, put)), count + 1);
            is_sound
        });
        invariant!(is_sound, self, trimmed);
        invariant!(count > 0 && count == self.revisions(), self, revision);
        invariant!(self.is_alive() == self.get(revision).is_some(), self, revision);
        if let (1, Some(put)) = (count, self.get(revision)) {
            let fits = u32::try_from(put.version.max(put.modified.sub)).is_ok();
            invariant!(!fits || self.heap_generations() == 0, self);
        }
        Ok(())
    }
}

/// A change of a key: a put with its description, or a delete.
type Step = (RevKey, Option<Found>);

/// Whether `later` can be the next change of a key after `earlier`.
fn follows(earlier: Step, later: Step) -> bool {
    earlier.0 < later.0
        && match (earlier.1, later.1) {
            (Some(old), Some(new)) => (new.create, new.version) == (old.create, old.version + 1),
            (None, Some(new)) => (new.create, new.version) == (later.0.main, 1),
            (old, None) => old.is_some(),
        }
}
