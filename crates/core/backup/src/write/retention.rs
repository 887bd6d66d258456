//! Decides which objects of a timeline are no longer needed.
//!
//! *Invariants.*
//! 1. The newest base at or before the oldest retained moment stays, with everything after it.
//! 2. A base goes one review before its log. So a restore that has announced itself and then found
//!    its base also finds the log.
//! 3. History expires in the order of the log, up to the first object that is recent by the
//!    member's clock or by the store's. So one wrong clock deletes nothing early.
//! 4. A time far in the future is neither recent nor old, so it does not hold up later objects.

use std::collections::BTreeMap;
use std::time::Duration;

use base::mutant::{Mutant, is_on};
use base::{LogIndex, Moment};

use super::millis;
use crate::name::{Note, Segment};
use crate::read::NOTE_LIFETIME;
use crate::timeline::{Listed, Timeline};

/// How long after its start a member lets nothing expire. A machine may boot with a wrong time, and
/// a store in a local directory has the same clock.
const START_WAIT_MAX: Duration = Duration::from_secs(600);

/// What retention measures with the monotonic clock.
pub(super) struct Ages {
    started: Moment,
    now: Moment,
    /// When each note was first listed. The time in its name is from another machine.
    notes: BTreeMap<Note, Moment>,
}

impl Ages {
    pub(super) const fn new(now: Moment) -> Self {
        Self { started: now, now, notes: BTreeMap::new() }
    }

    /// Whether a clock that was wrong at the start has had time to be corrected.
    pub(super) fn has_settled(&self) -> bool {
        self.now.since(self.started) >= START_WAIT_MAX
    }

    /// Takes note of a new listing.
    pub(super) fn advance(&mut self, now: Moment, notes: &[Note]) -> &Self {
        let first_listed = |note: &Note| (*note, self.notes.get(note).copied().unwrap_or(now));
        (self.notes, self.now) = (notes.iter().map(first_listed).collect(), now);
        self
    }
}

/// The facts on which the decision rests.
pub(super) struct Review<'a> {
    pub(super) timeline: &'a Timeline,
    pub(super) notes: &'a [Note],
    pub(super) ages: &'a Ages,
    pub(super) now_ms: u64,
    pub(super) retention: Option<Duration>,
    /// The merged segments that an earlier review has already seen. A listing that began before a
    /// merged segment existed may lack it, so its parts must stay until that listing has ended.
    pub(super) is_settled: &'a dyn Fn(&Listed<Segment>) -> bool,
}

impl Review<'_> {
    /// The parts of merged segments, and the outdated notes.
    pub(super) fn redundant(&self) -> Vec<String> {
        [self.merged(), self.old_notes()].concat()
    }

    /// The base that a note protects, if the note is still valid.
    fn protected(&self, note: &Note) -> Option<LogIndex> {
        let Note::Restoring { base, .. } = *note else { return None };
        (self.ages.now.since(*self.ages.notes.get(note)?) < NOTE_LIFETIME).then_some(base)
    }

    /// The last entry that is older than `retention`.
    fn horizon(&self, retention: Duration) -> Option<LogIndex> {
        if self.ages.now.since(self.ages.started) < retention.min(START_WAIT_MAX) {
            return None;
        }
        let store_now_ms = self.timeline.end()?.object.modified_ms;
        let mut ends: Vec<_> = self.timeline.ends().collect();
        ends.sort_by_key(|end| end.at.index);
        let mut horizon = None;
        for end in ends {
            let clocks = [(end.time_ms, self.now_ms), (end.object.modified_ms, store_now_ms)];
            let recent =
                clocks.iter().filter(|(then, now)| then.abs_diff(*now) < millis(retention));
            if recent.count() > usize::from(is_on(Mutant::RetentionTrustsOneClock))
                || (is_on(Mutant::RetentionAwaitsFuture) && end.time_ms > self.now_ms)
            {
                break;
            }
            if clocks.iter().any(|(then, now)| then < now) {
                horizon = Some(end.at.index);
            }
        }
        horizon
    }

    /// The history that is older than the retention.
    pub(super) fn expired(&self) -> Vec<String> {
        let Timeline { id, bases, segments, hashes, setbacks, .. } = self.timeline;
        let (Some(retention), Some(oldest)) = (self.retention, bases.first()) else {
            return Vec::new();
        };
        let horizon = self.horizon(retention).unwrap_or_default();
        let protected = self.notes.iter().filter_map(|note| self.protected(note)).min();
        let unless_protected = |index: LogIndex| protected.map_or(index, |it| it.min(index));
        let old = bases.iter().rfind(|base| base.parts.at.index <= horizon);
        let first_retained = unless_protected(old.unwrap_or(oldest).parts.at.index);
        let log_start = unless_protected(oldest.parts.at.index).min(horizon);
        let bases = bases.iter().filter(|base| base.parts.at.index < first_retained);
        let segments = segments.iter().filter(|it| it.parts.to.index <= log_start);
        let setbacks = setbacks.iter().filter(|it| it.index < log_start).map(|it| it.name(*id));
        let hashes = hashes.iter().filter(|it| it.parts.revision < oldest.parts.revision);
        let objects = bases.map(|it| &it.object).chain(segments.map(|it| &it.object));
        let hashes = hashes.filter(|_| protected.is_none()).map(|it| &it.object);
        objects.chain(hashes).map(|object| object.name.clone()).chain(setbacks).collect()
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
