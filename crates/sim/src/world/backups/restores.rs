//! Restores random moments of a timeline, before and after damage to one of its objects.
//!
//! *Invariants checked.*
//! 1. A restored state is the one that was asked for, and the one that the cluster had there.
//! 2. A restore to a time has no entry that all members applied later, by their own clocks.
//! 3. A restore fails only outside the listed ranges, or with the name of a damaged object.
//! 4. The index that an error offers can be restored.

use std::ops::ControlFlow;
use std::path::Path;

use backup::{Listed, Range, RestoreError, Restored, Scratch, Segment, Target, Timeline};
use base::{LogIndex, MemberId, Revision, Rng};
use storage::disk::SimDisk;

use super::{Site, content, wrong};
use crate::checkers::model::{Logged, Truth, logged};
use crate::checkers::state;
use crate::coverage::Mark;
use crate::history::Log;
use crate::world::{Failure, World};

/// The number of random targets in the cluster's current timeline, and in each abandoned one.
const TARGETS: usize = 9;
const TARGETS_ABANDONED: usize = 2;

/// The number of objects that are damaged, one at a time.
const DAMAGES: usize = 3;

const SCRATCH: &str = "/restored";

fn restore(site: &Site, timeline: &Timeline, target: Target) -> Result<Restored, RestoreError> {
    let scratch = Scratch { disk: &SimDisk::new(0), path: Path::new(SCRATCH) };
    site.archive.restore(timeline, target, scratch, &mut |_| ControlFlow::Continue(()))
}

/// Chooses a target in a range or near it, and often at one of its ends.
fn draw_target(rng: &mut Rng, ranges: &[Range]) -> Target {
    if ranges.is_empty() {
        return Target::Latest;
    }
    let (Range { first, last_index, last_revision, last_time_ms }, kind) =
        (*rng.pick(ranges), rng.below(3));
    let mut near = |first: u64, last: u64| match rng.one_in(3) {
        true => {
            *rng.pick(&[first.saturating_sub(1), first, last.saturating_sub(1), last, last + 1])
        }
        false => first + rng.below(last.saturating_sub(first) + 1),
    };
    match kind {
        0 => Target::Index(LogIndex(near(first.at.index.get(), last_index.get()))),
        1 => Target::Time(near(first.time_ms, last_time_ms)),
        _ => {
            let [first, last] = [first.revision, last_revision].map(|it| it.get().cast_unsigned());
            Target::Revision(Revision(near(first, last).cast_signed()))
        }
    }
}

/// Whether the listing promises that `target` can be restored.
fn is_promised(timeline: &Timeline, target: Target) -> bool {
    let ranges = timeline.ranges();
    // Clocks differ, so the times of ranges can overlap. The newest base before the target decides.
    let base = timeline.bases.iter().rfind(|base| target.is_at_or_after(&base.parts));
    let Some(index) = base.map(|base| base.parts.at.index) else { return false };
    let Some(range) = ranges.iter().rfind(|it| it.first.at.index <= index) else { return false };
    let is_open = timeline.gaps().iter().all(|gap| gap.first <= range.last_index);
    match target {
        Target::Latest => is_open,
        Target::Time(time_ms) => is_open || time_ms <= range.last_time_ms,
        Target::Revision(revision) => revision <= range.last_revision,
        Target::Index(index) => index <= range.last_index,
    }
}

/// Whether a restore to `target` may end at this state.
fn is_wanted(site: &Site, timeline: &Timeline, target: Target, restored: &Restored) -> bool {
    let index = restored.position.index;
    match target {
        Target::Latest => timeline.ranges().last().is_some_and(|it| it.last_index == index),
        Target::Index(wanted) => index == wanted,
        Target::Revision(wanted) => restored.revision == wanted,
        Target::Time(wanted_ms) => {
            let was_reached = site.reached_ms.range(index..).any(|(_, ms)| *ms <= wanted_ms);
            let mut next = timeline.segments.iter().filter(|it| it.parts.continues(index));
            let is_last = next.clone().count() == 0;
            was_reached && (is_last || next.any(|it| it.parts.time_ms >= wanted_ms))
        }
    }
}

impl World {
    /// Checks one timeline, and then damages it. `is_current` if the cluster still writes to it.
    pub(super) fn check_restores(
        &mut self,
        site: &Site,
        timeline: &Timeline,
        is_current: bool,
    ) -> Result<(), Failure> {
        let (ranges, segments) = (timeline.ranges(), &timeline.segments);
        let overlaps = segments.iter().zip(segments.iter().skip(1)).any(|(one, next)| {
            one.parts.writer != next.parts.writer && next.parts.from.index < one.parts.to.index
        });
        self.coverage.add_if(overlaps, Mark::BackupOverlap);
        self.coverage.add_if(!is_current, Mark::BackupAbandoned);
        self.check_target(site, timeline, Target::Latest, None)?;
        for _ in 0..if is_current { TARGETS } else { TARGETS_ABANDONED } {
            let target = draw_target(&mut self.rng, &ranges);
            self.check_target(site, timeline, target, None)?;
        }
        if !is_current {
            return Ok(());
        }
        let scratch = Scratch { disk: &SimDisk::new(0), path: Path::new(SCRATCH) };
        let verified = site.archive.verify(timeline, scratch, &mut |_| ControlFlow::Continue(()));
        verified.map_err(|error| wrong(format!("the verification fails: {error}")))?;
        (0..DAMAGES).try_for_each(|_| self.check_damage(site, timeline))
    }

    /// Deletes, truncates or alters a base or a segment, and restores moments that may need it.
    fn check_damage(&mut self, site: &Site, timeline: &Timeline) -> Result<(), Failure> {
        // A restore reads no segment that a longer one covers.
        let all = || timeline.segments.iter();
        let is_longest = |it: &&Listed<Segment>| {
            let Segment { from, to, .. } = it.parts;
            !all().any(|other| other.parts.continues(from.index) && other.parts.to.index > to.index)
        };
        let segments: Vec<_> = all().filter(is_longest).collect();
        let (name, index) = if segments.is_empty() || self.rng.one_in(3) {
            let base = self.rng.pick(&timeline.bases);
            (&base.object.name, base.parts.at.index)
        } else {
            let segment = *self.rng.pick(&segments);
            (&segment.object.name, segment.parts.to.index)
        };
        let bucket = &*site.archive.bucket;
        let intact = content(bucket, name)?;
        let mut bytes = intact.clone();
        let at = usize::try_from(self.rng.below(bytes.len() as u64)).unwrap_or(0);
        let how = *self.rng.pick(&["deleted", "truncated", "altered"]);
        self.trace(|| format!("{name} is {how}"));
        match how {
            "altered" => bytes[at] ^= 1 << self.rng.below(8),
            _ => bytes.truncate(at),
        }
        let done = match how {
            "deleted" => bucket.delete(std::slice::from_ref(name)),
            _ => bucket.put(name, bytes.into()),
        };
        done.map_err(wrong)?;
        let random = draw_target(&mut self.rng, &timeline.ranges());
        let damaged = site.archive.timeline(timeline.id).map_err(wrong)?;
        for target in [Target::Index(index), *self.rng.pick(&[random, Target::Latest])] {
            self.check_target(site, &damaged, target, Some(name))?;
        }
        bucket.put(name, intact.into()).map_err(wrong)
    }

    fn check_target(
        &mut self,
        site: &Site,
        timeline: &Timeline,
        target: Target,
        damaged: Option<&str>,
    ) -> Result<(), Failure> {
        let (id, ranges) = (timeline.id, timeline.ranges());
        let fail =
            |what: String| wrong(format!("restoring {target:?} of {id}: {what}; {ranges:?}"));
        let error = match restore(site, timeline, target) {
            Ok(restored) if is_wanted(site, timeline, target, &restored) => {
                return self.check_state(&restored).map_err(|failure| fail(failure.to_string()));
            }
            Ok(restored) => return Err(fail(format!("it ends at {}", restored.position.index))),
            Err(error) => error,
        };
        let cause = match &error {
            RestoreError::Stopped { cause, .. } => cause,
            other => other,
        };
        match cause {
            RestoreError::Damaged { name, .. } if Some(name.as_str()) == damaged => {
                self.coverage.add(Mark::RestoreNamedDamage);
            }
            RestoreError::NoBase(_)
            | RestoreError::TooEarly(_)
            | RestoreError::TooLate { .. }
            | RestoreError::Missing { .. }
                if !is_promised(timeline, target) => {}
            _ => return Err(fail(error.to_string())),
        }
        let (RestoreError::Stopped { index, .. } | RestoreError::TooLate { index, .. }) = error
        else {
            return Ok(());
        };
        match restore(site, timeline, Target::Index(index)) {
            Ok(restored) if restored.position.index == index => self.check_state(&restored),
            Ok(restored) => Err(fail(format!("offered {index}, got {}", restored.position.index))),
            Err(error) => Err(fail(format!("the offered index {index} fails: {error}"))),
        }
    }

    /// Compares a restored state with the model of the log, and with the members' states there.
    fn check_state(&mut self, restored: &Restored) -> Result<(), Failure> {
        let (index, shared) = (restored.position.index, restored.store.handle());
        if (restored.store.applied().0, shared.revision()) != (index, restored.revision) {
            return Err(wrong("the result does not describe its database"));
        }
        let Log { entries, outcomes, .. } = &self.history.log;
        let entries = entries.range(..=index).map(|(index, entry)| (*index, entry.clone()));
        let mut log = Log { entries: entries.collect(), ..Log::default() };
        let outcome = |it: Logged| Some((it.request, outcomes.get(&it.request)?.clone()));
        log.outcomes = logged(&log)?.into_iter().filter_map(outcome).collect();
        state::compare_with_truth(&shared, &Truth::of(&log)?)?;
        self.fingerprints.compare(MemberId::NONE, index, &shared)?;
        self.coverage.add(Mark::Restored);
        Ok(())
    }
}
