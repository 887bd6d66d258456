//! Chooses the objects that lead to a target, and checks that they belong to one history.
//!
//! ```text
//!  the newest base before the target ─► the longest segment with the next entry ─► ... ─► target
//!   unreadable: an older base            unreadable: an overlapping one, or else an error
//! ```
//!
//! *Invariants.* The restored history agrees with every object of the timeline that covers a part
//! of it. So if two clusters have written to the timeline, neither is chosen in silence.

use std::collections::BTreeMap;
use std::io::Read as _;

use base::LogIndex;
use base::mutant::{Mutant, is_on};

use super::candidates::{Found, Search};
use super::error::RestoreError;
use super::note::Protection;
use super::replay::{Batch, Replay};
use super::{
    Archive, OnProgress, Progress, Restored, Scratch, Stop, Target, base as bases, read_error,
};
use crate::bucket::Object;
use crate::name::{Base, Hash, Position, Segment, TimelineId};
use crate::segment::Decoder;
use crate::timeline::{Listed, Timeline};

/// How often a restore lists the timeline again, because merging has replaced segments.
const LISTINGS_MAX: usize = 64;

/// The number of upcoming segments that the store is told about.
const PREFETCH_MAX: usize = 16;

/// At most this much memory is reserved for a segment before its bytes have arrived.
const RESERVED_BYTES_MAX: u64 = 64 << 20;

impl Archive {
    /// Builds the state at `target` in the scratch file. The caller removes that file.
    pub fn restore(
        &self,
        timeline: &Timeline,
        target: Target,
        scratch: Scratch<'_>,
        progress: OnProgress<'_>,
    ) -> Result<Restored, RestoreError> {
        self.descriptor(timeline)?;
        let (stop, found) = self.resolve(timeline, target)?;
        let is_usable = |base: &Base| match stop {
            Stop::Latest => true,
            Stop::Index(index) => base.at.index <= index,
            Stop::Revision(revision)
                if target == Target::Keys(revision) || is_on(Mutant::RevisionFromLaterBase) =>
            {
                base.revision <= revision
            }
            // A base with the same revision may include later entries, which made no revision.
            Stop::Revision(revision) => {
                base.revision < revision
                    || (base.revision == revision && self.ends_with_write(timeline, base))
            }
        };
        let later = timeline.bases.iter().find(|it| target == Target::Revision(it.parts.revision));
        let result = self.restore_from_any(timeline, &is_usable, stop, scratch, progress);
        match (result, found, later) {
            (Ok(restored), Some(Found { span, is_latest }), _) => {
                Ok(Restored { time_ms: span.latest_ms, is_latest, ..restored })
            }
            (Err(RestoreError::TooEarly(_) | RestoreError::Stopped { .. }), _, Some(base)) => {
                Err(RestoreError::OnlyLater(base.parts))
            }
            (result, ..) => result,
        }
    }

    /// Whether the log shows that the last entry of `base` has made its revision.
    fn ends_with_write(&self, timeline: &Timeline, base: &Base) -> bool {
        let before = LogIndex(base.at.index.get().saturating_sub(1));
        let has_entry =
            |it: &&Listed<Segment>| it.parts.from.index < before && before <= it.parts.to.index;
        let segments = timeline.segments.iter().filter(has_entry);
        let mut batches =
            segments.filter_map(|it| Some(self.seek(timeline.id, it, before).ok()?.2));
        batches.any(|batch| batch.revision < base.revision)
    }

    /// Where the replay for `target` ends, and for a time also what the search has found.
    pub(super) fn resolve(
        &self,
        timeline: &Timeline,
        target: Target,
    ) -> Result<(Stop, Option<Found>), RestoreError> {
        Ok(match target {
            Target::Latest => (Stop::Latest, None),
            Target::Revision(revision) | Target::Keys(revision) => (Stop::Revision(revision), None),
            Target::Index(index) => (Stop::Index(index), None),
            Target::Time(time_ms) | Target::KeysAt(time_ms) => {
                let search = Search::new(time_ms, matches!(target, Target::KeysAt(_)));
                let found = self.find(timeline, search)?;
                (Stop::Index(found.span.index), Some(found))
            }
        })
    }

    /// Restores from the newest usable base that can be read.
    fn restore_from_any(
        &self,
        timeline: &Timeline,
        is_usable: &dyn Fn(&Base) -> bool,
        target: Stop,
        scratch: Scratch<'_>,
        progress: OnProgress<'_>,
    ) -> Result<Restored, RestoreError> {
        let oldest = timeline.bases.first().ok_or(RestoreError::NoBase(timeline.id))?;
        let mut damaged = Vec::new();
        for base in timeline.bases.iter().rev().filter(|it| is_usable(&it.parts)) {
            let plan = Plan { timeline, base, is_local: false, target, hashes: Vec::new() };
            match self.restore_from(plan, scratch, progress) {
                Ok((mut restored, _)) => {
                    restored.damaged.splice(..0, damaged);
                    return Ok(restored);
                }
                Err(error) if error.is_about_one_object() => damaged.push(error),
                // The log from an older base ends early, which would not matter but for the damage.
                Err(RestoreError::Stopped { index, revision, time_ms, cause }) => {
                    let is_first_cause = !damaged.is_empty() && !cause.is_about_one_object();
                    let cause = if is_first_cause { Box::new(damaged.remove(0)) } else { cause };
                    return Err(RestoreError::Stopped { cause, index, revision, time_ms });
                }
                Err(error) => return Err(error),
            }
        }
        Err(damaged.into_iter().next().unwrap_or(RestoreError::TooEarly(oldest.parts)))
    }

    /// Restores from one base, and also returns the hashes that were compared.
    pub(super) fn restore_from(
        &self,
        plan: Plan<'_>,
        scratch: Scratch<'_>,
        on_progress: OnProgress<'_>,
    ) -> Result<(Restored, Vec<Hash>), RestoreError> {
        let Plan { timeline, base, is_local, target, hashes } = plan;
        let upcoming = upcoming(timeline, base.parts.at.index, target);
        let total = base.object.size + upcoming.iter().map(|object| object.size).sum::<u64>();
        let mut run = Run {
            archive: self,
            timeline: timeline.clone(),
            target,
            protection: Protection::begin(self, timeline.id, base.parts.at.index),
            on_progress,
            progress: Progress { done: 0, total },
            upcoming,
            named: BTreeMap::new(),
            last_read: base.object.name.clone(),
            rejected: BTreeMap::new(),
        };
        run.name_positions();
        if !is_local {
            let name = &base.object.name;
            let copied = self.open(name, base.parts.is_encrypted).and_then(|reader| {
                bases::copy_snapshot(name, reader, scratch, &mut |bytes| run.advance(bytes))
            });
            copied.map_err(|error| match error {
                RestoreError::Store(error) => RestoreError::UnreadableBase(error),
                other => other,
            })?;
        }
        run.prefetch(None);
        let mut replay = Replay::new(&base.parts, bases::open(base, scratch)?, target, hashes)?;
        let result = run.replay_log(&mut replay).and_then(|()| run.check_overlaps(&mut replay));
        self.bucket.prefetch(&[]);
        result?;
        replay.commit()?;
        let position = replay.tracker.position();
        // A segment that has vanished was replaced by a merged one.
        let is_damaged = |error: &RestoreError| !matches!(error, RestoreError::Vanished(_));
        let restored = Restored {
            position,
            term: replay.store.applied().1,
            database: replay.database,
            store: replay.store,
            revision: replay.revision,
            time_ms: replay.time_ms,
            is_latest: run.timeline.end().is_none_or(|end| end.at.index <= position.index),
            damaged: run.rejected.into_values().filter(is_damaged).collect(),
            unprotected: run.protection.error.take(),
        };
        Ok((restored, replay.compared))
    }

    /// Downloads a segment, and verifies its checksum.
    pub(super) fn segment(
        &self,
        timeline: TimelineId,
        segment: &Listed<Segment>,
    ) -> Result<Decoder, RestoreError> {
        let Object { name, size, .. } = &segment.object;
        let mut content = Vec::with_capacity((*size).min(RESERVED_BYTES_MAX) as usize);
        let read = self.open(name, segment.parts.is_encrypted)?.read_to_end(&mut content);
        read.map_err(|error| read_error(name, error))?;
        Decoder::open(timeline, &segment.parts, content.into())
            .map_err(|what| RestoreError::damaged(name, what))
    }
}

/// What to restore, and from which base.
pub(super) struct Plan<'a> {
    pub(super) timeline: &'a Timeline,
    pub(super) base: &'a Listed<Base>,
    /// Whether `base` is no object, but describes the database that is in the scratch file.
    pub(super) is_local: bool,
    pub(super) target: Stop,
    /// The recorded hashes to compare on the way.
    pub(super) hashes: Vec<Listed<Hash>>,
}

/// The segments that a restore from `index` to `target` will read if none is damaged.
fn upcoming(timeline: &Timeline, mut index: LogIndex, target: Stop) -> Vec<Object> {
    let (mut objects, mut rest) = (Vec::new(), &timeline.segments[..]);
    loop {
        let started;
        (started, rest) = rest.split_at(rest.partition_point(|it| it.parts.from.index <= index));
        let longest = started.iter().max_by_key(|it| it.parts.to.index);
        let Some(Listed { parts, object }) = longest.filter(|it| it.parts.continues(index)) else {
            return objects;
        };
        objects.push(object.clone());
        index = parts.to.index;
        if target.is_reached(index, parts.revision) {
            return objects;
        }
    }
}

/// A restore in progress.
struct Run<'a> {
    archive: &'a Archive,
    timeline: Timeline,
    target: Stop,
    protection: Protection<'a>,
    on_progress: OnProgress<'a>,
    progress: Progress,
    /// The segments that are expected to be read next.
    upcoming: Vec<Object>,
    /// The positions at which objects end, with the names of those objects.
    named: BTreeMap<LogIndex, Vec<(Position, String)>>,
    /// The name of the object that the last entry came from.
    last_read: String,
    /// The segments that could not be read, with the reasons.
    rejected: BTreeMap<Segment, RestoreError>,
}

impl Run<'_> {
    fn name_positions(&mut self) {
        self.named.clear();
        for end in self.timeline.ends() {
            self.named.entry(end.at.index).or_default().push((end.at, end.object.name.clone()));
        }
    }

    fn advance(&mut self, bytes: u64) -> Result<(), RestoreError> {
        self.protection.renew_if_due();
        self.progress.done += bytes;
        self.progress.total = self.progress.total.max(self.progress.done);
        let is_cancelled = (self.on_progress)(self.progress).is_break();
        if is_cancelled { Err(RestoreError::Cancelled) } else { Ok(()) }
    }

    /// Announces the segments from `current` on.
    fn prefetch(&mut self, current: Option<&Object>) {
        let passed = self.upcoming.iter().position(|object| Some(object) == current);
        self.upcoming.drain(..passed.unwrap_or_default());
        self.archive.bucket.prefetch(&self.upcoming[..self.upcoming.len().min(PREFETCH_MAX)]);
    }

    fn replay_log(&mut self, replay: &mut Replay) -> Result<(), RestoreError> {
        self.check_named(replay)?;
        let mut listings = 0;
        while !replay.has_reached_target() {
            let index = replay.tracker.index();
            let is_usable = |it: &&Listed<Segment>| {
                it.parts.continues(index) && !self.rejected.contains_key(&it.parts)
            };
            let usable = self.timeline.segments.iter().filter(is_usable);
            let Some(segment) = usable.max_by_key(|it| it.parts.to.index).cloned() else {
                return self.end_of_log(replay);
            };
            self.prefetch(Some(&segment.object));
            match self.replay_segment(replay, &segment) {
                Ok(()) => self.advance(segment.object.size)?,
                Err(error) if error.is_about_one_object() => {
                    if matches!(error, RestoreError::Vanished(_)) && listings < LISTINGS_MAX {
                        listings += 1;
                        self.list_again(replay.tracker.index())?;
                    }
                    self.rejected.insert(segment.parts, error);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Finds the segments that have replaced others. Entries that were uploaded since the first
    /// listing are left out, so that a restore of a busy cluster's latest state comes to an end.
    fn list_again(&mut self, index: LogIndex) -> Result<(), RestoreError> {
        let end = self.timeline.end().map(|end| end.at.index).unwrap_or_default();
        self.timeline.segments = self.archive.timeline(self.timeline.id)?.segments;
        self.timeline.segments.retain(|segment| segment.parts.from.index < end);
        self.upcoming = upcoming(&self.timeline, index, self.target);
        self.name_positions();
        Ok(())
    }

    /// Decides whether the target is reached, now that no segment has the next entry.
    fn end_of_log(&self, replay: &Replay) -> Result<(), RestoreError> {
        let (index, revision, time_ms) = (replay.tracker.index(), replay.revision, replay.time_ms);
        let timeline = self.timeline.id;
        let gap = self.timeline.gap_after(index).map(|gap| RestoreError::Missing { timeline, gap });
        let unreadable = self.rejected.iter().find(|(segment, _)| segment.continues(index));
        match (unreadable.map(|(_, error)| error.clone()).or(gap), self.target) {
            (None, Stop::Latest) => Ok(()),
            (None, _) => Err(RestoreError::TooLate { revision, index }),
            (Some(cause), _) => {
                Err(RestoreError::Stopped { cause: Box::new(cause), index, revision, time_ms })
            }
        }
    }

    /// Skips the entries of `segment` that are already applied, and checks that they lead to the
    /// same position. Returns the rest of the segment, and the batch of the next entry.
    fn join(
        &self,
        replay: &mut Replay,
        segment: &Listed<Segment>,
    ) -> Result<(Decoder, Batch), RestoreError> {
        let (name, own) = (&segment.object.name, replay.tracker.position());
        let (position, decoder, batch) = self.archive.seek(self.timeline.id, segment, own.index)?;
        if position.conflicts_with(own) {
            return Err(self.forked(name, own.index));
        }
        Ok((decoder, batch))
    }

    fn replay_segment(
        &mut self,
        replay: &mut Replay,
        segment: &Listed<Segment>,
    ) -> Result<(), RestoreError> {
        let name = &segment.object.name;
        let (mut decoder, mut batch) = self.join(replay, segment)?;
        while !replay.has_reached_target()
            && let Some(record) =
                decoder.next().map_err(|what| RestoreError::damaged(name, what))?
        {
            if let Some(entry) = batch.take(record) {
                self.last_read.clone_from(name);
                replay.apply(entry, batch, name)?;
                self.check_named(replay)?;
            }
        }
        Ok(())
    }

    /// Compares the current position with the objects that end there.
    fn check_named(&self, replay: &mut Replay) -> Result<(), RestoreError> {
        let Some(named) = self.named.get(&replay.tracker.index()) else { return Ok(()) };
        let own = replay.tracker.position();
        match named.iter().find(|(position, _)| position.conflicts_with(own)) {
            Some((_, name)) => Err(self.forked(name, own.index)),
            None => Ok(()),
        }
    }

    /// Compares the final position with the segments of other writers that reach across it.
    fn check_overlaps(&mut self, replay: &mut Replay) -> Result<(), RestoreError> {
        let index = replay.tracker.index();
        let last = self.timeline.segments.iter().find(|it| it.object.name == self.last_read);
        let writer = last.map(|segment| segment.parts.writer);
        for segment in &self.timeline.segments {
            let Segment { from, to, .. } = segment.parts;
            if from.index < index && index < to.index && Some(segment.parts.writer) != writer {
                match self.join(replay, segment) {
                    Err(error) if !error.is_about_one_object() => return Err(error),
                    _ => {}
                }
            }
        }
        Ok(())
    }

    fn forked(&self, other: &str, index: LogIndex) -> RestoreError {
        RestoreError::Forked { one: self.last_read.clone(), other: other.to_owned(), index }
    }
}
