//! Decides which objects of a timeline are no longer needed.
//!
//! *Invariants.*
//! 1. The newest base at or before the oldest retained moment stays, with everything after it.
//! 2. A base goes one review before its log. So a restore that has announced itself and then found
//!    its base also finds the log.
//! 3. Age counts only if the member's clock and the store's clock agree on it, so that one clock
//!    which jumps ahead deletes nothing.

use std::time::Duration;

use base::LogIndex;

use super::millis;
use crate::name::{Note, Segment};
use crate::read::NOTE_LIFETIME;
use crate::timeline::{Listed, Timeline};

/// The facts on which the decision rests.
pub(super) struct Review<'a> {
    pub(super) timeline: &'a Timeline,
    pub(super) notes: &'a [Note],
    pub(super) now_ms: u64,
    pub(super) retention: Option<Duration>,
    /// The merged segments that an earlier review has already seen. A listing that began before a
    /// merged segment existed may lack it, so its parts must stay until that listing has ended.
    pub(super) is_settled: &'a dyn Fn(&Listed<Segment>) -> bool,
}

impl Review<'_> {
    /// The names of the objects to delete.
    pub(super) fn obsolete(&self) -> Vec<String> {
        let mut names = self.expired();
        names.extend(self.merged());
        names.extend(self.old_notes());
        names.sort_unstable();
        names.dedup();
        names
    }

    fn now_ms(&self) -> u64 {
        let newest = self.timeline.ends().map(|end| end.object.modified_ms).max();
        self.now_ms.min(newest.unwrap_or_default())
    }

    /// The base that a note protects, if the note is still valid.
    fn protected(&self, note: &Note) -> Option<LogIndex> {
        let Note::Restoring { base, time_ms } = *note else { return None };
        (time_ms.saturating_add(millis(NOTE_LIFETIME)) > self.now_ms()).then_some(base)
    }

    fn expired(&self) -> Vec<String> {
        let Timeline { bases, segments, hashes, .. } = self.timeline;
        let (Some(retention), Some(oldest)) = (self.retention, bases.first()) else {
            return Vec::new();
        };
        let cutoff = self.now_ms().saturating_sub(millis(retention));
        let protected = self.notes.iter().filter_map(|note| self.protected(note)).min();
        let unless_protected = |index: LogIndex| protected.map_or(index, |it| it.min(index));
        let old = bases.iter().take_while(|base| base.parts.time_ms <= cutoff).last();
        let first_retained = unless_protected(old.unwrap_or(oldest).parts.at.index);
        let log_start = unless_protected(oldest.parts.at.index);
        let bases = bases.iter().filter(|base| base.parts.at.index < first_retained);
        let segments = segments
            .iter()
            .filter(|it| it.parts.to.index <= log_start && it.parts.time_ms <= cutoff);
        let hashes = hashes.iter().filter(|it| it.parts.revision < oldest.parts.revision);
        let objects = bases.map(|it| &it.object).chain(segments.map(|it| &it.object));
        let hashes = hashes.filter(|_| protected.is_none()).map(|it| &it.object);
        objects.chain(hashes).map(|object| object.name.clone()).collect()
    }

    /// The segments whose entries are all in a larger segment of the same writer.
    fn merged(&self) -> Vec<String> {
        let mut segments: Vec<&Listed<Segment>> = self.timeline.segments.iter().collect();
        segments.sort_by_key(|Listed { parts, .. }| {
            (parts.writer, parts.from.index, std::cmp::Reverse(parts.to.index))
        });
        let (mut names, mut covering) = (Vec::new(), None::<Segment>);
        for listed in segments {
            let Segment { writer, to, .. } = listed.parts;
            if covering.is_some_and(|it| it.writer == writer && to.index <= it.to.index) {
                names.push(listed.object.name.clone());
            } else if (self.is_settled)(listed) {
                covering = Some(listed.parts);
            }
        }
        names
    }

    /// The notes of restores that have died, and those of all verifications but the last.
    fn old_notes(&self) -> Vec<String> {
        let newest = |like: &Note| {
            let kind = std::mem::discriminant(like);
            self.notes.iter().filter(|note| std::mem::discriminant(*note) == kind).max()
        };
        let is_old = |note: &&Note| match note {
            Note::Restoring { .. } => self.protected(note).is_none(),
            _ => newest(note) != Some(note),
        };
        self.notes.iter().filter(is_old).map(|note| note.name(self.timeline.id)).collect()
    }
}
