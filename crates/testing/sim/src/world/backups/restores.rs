//! Restores random moments of a timeline, before and after damage to one of its objects.
//!
//! *Invariants checked.*
//! 1. A restored state is the one that was asked for, and the one that the cluster had there.
//! 2. A restore to a time is judged by the true time: see [`super::clocks`].
//! 3. A restore fails only outside the listed ranges, or with the name of a damaged object.
//! 4. The index that an error offers can be restored.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use backup::{
    Archive, Candidates, Cause, Listed, Range, RestoreError, Restored, Scratch, Segment, Target,
    Timeline,
};
use base::{LogIndex, MemberId, Revision, Rng};
use storage::disk::SimDisk;

use super::bucket::Unreadable;
use super::clocks::unix_ms;
use super::{Site, content, wrong};
use crate::checkers::model::{Logged, Truth, logged};
use crate::checkers::state;
use crate::coverage::Mark;
use crate::history::Log;
use crate::plan::WallClocks;
use crate::world::{Failure, World};

/// The number of random targets in the cluster's current timeline, and in each abandoned one.
const TARGETS: usize = 9;
const TARGETS_ABANDONED: usize = 2;

/// The number of objects that are damaged, one at a time.
const DAMAGES: usize = 3;

const SCRATCH: &str = "/restored";

fn restore(
    archive: &Archive,
    timeline: &Timeline,
    target: Target,
) -> Result<Restored, RestoreError> {
    let scratch = Scratch { disk: &SimDisk::new(0), path: Path::new(SCRATCH) };
    archive.restore(timeline, target, scratch, &mut |_| ControlFlow::Continue(()))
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

/// The last entry that any object has.
fn end_of(timeline: &Timeline) -> LogIndex {
    let bases = timeline.bases.iter().map(|it| it.parts.at.index);
    bases.chain(timeline.segments.iter().map(|it| it.parts.to.index)).max().unwrap_or_default()
}

/// Whether the listing promises that the state after entry `index` can be restored.
fn covers(timeline: &Timeline, index: LogIndex) -> bool {
    timeline.ranges().iter().any(|it| (it.first.at.index..=it.last_index).contains(&index))
}

impl World {
    /// Whether the listing promises that `target` can be restored, or has candidates.
    fn is_promised(&self, site: &Site, timeline: &Timeline, target: Target) -> bool {
        let ranges = timeline.ranges();
        match target {
            Target::Latest => ranges.len() > timeline.gaps().len(),
            Target::Time(time_ms) | Target::KeysAt(time_ms) => {
                let (first, last) = self.indexes_at(time_ms).into_inner();
                let is_inside = |it: &Range| {
                    it.first.time_ms <= time_ms
                        && it.first.at.index <= first
                        && last <= it.last_index
                };
                site.plan.clocks == WallClocks::Right && ranges.iter().any(is_inside)
            }
            Target::Revision(revision) | Target::Keys(revision) => {
                ranges.iter().any(|it| it.first.revision < revision && revision <= it.last_revision)
            }
            Target::Index(index) => covers(timeline, index),
        }
    }

    /// Whether a restore to `target` may end at this state.
    fn is_wanted(
        &self,
        site: &Site,
        timeline: &Timeline,
        target: Target,
        restored: &Restored,
    ) -> Result<bool, Failure> {
        let index = restored.position.index;
        let revision_at = |index| self.truth_at(index).map(|truth| truth.revision());
        Ok(match target {
            Target::Latest => timeline.ranges().last().is_some_and(|it| it.last_index == index),
            Target::Index(wanted) => index == wanted,
            Target::Keys(wanted) => restored.revision == wanted,
            Target::Revision(wanted) => {
                restored.revision == wanted && revision_at(LogIndex(index.get() - 1))? < wanted
            }
            Target::Time(_) if site.plan.clocks == WallClocks::Arbitrary => true,
            Target::Time(time_ms) | Target::KeysAt(time_ms) => {
                let (first, last) = self.indexes_at(time_ms).into_inner();
                let first = first.min(end_of(timeline));
                index <= last && (first <= index || revision_at(first)? == restored.revision)
            }
        })
    }

    /// Whether the state at the time `target` is among the candidates, as far as the backup goes.
    fn includes_truth(
        &self,
        site: &Site,
        timeline: &Timeline,
        target: Target,
        candidates: &Candidates,
    ) -> bool {
        let Target::Time(time_ms) = target else { return false };
        let (first, last) = self.indexes_at(time_ms).into_inner();
        let start = timeline.bases.first().map(|it| it.parts.at.index).unwrap_or_default();
        site.plan.clocks == WallClocks::Arbitrary
            || (candidates.first.1 <= last.max(start)
                && first.min(end_of(timeline)) <= candidates.last.1)
    }

    /// Chooses a true time near that of an entry in one of `ranges`.
    fn draw_time(&mut self, ranges: &[Range]) -> Option<Target> {
        let (first, last) = (ranges.first()?.first.at.index.get(), ranges.last()?.last_index.get());
        let index = LogIndex(first + self.rng.below(last - first + 1));
        let (_, at) = self.history.log.applied.range((index, MemberId::NONE)..).next()?;
        Some(Target::Time(unix_ms(*at) + self.rng.below(2000)))
    }

    /// Restores the latest state without the newest base, if the log of an older one leads there.
    fn check_archived(&mut self, site: &Site, timeline: &Timeline) -> Result<(), Failure> {
        let (Some(newest), Some(range)) = (timeline.bases.last(), timeline.ranges().pop()) else {
            return Ok(());
        };
        let (objects, name) = (Arc::clone(&site.archive.bucket), newest.object.name.clone());
        let cause = *self.rng.pick(&[Cause::Refused, Cause::Unavailable]);
        let (bucket, clock) = (Arc::new(Unreadable { objects, name, cause }), site.clock.clone());
        let archive = Archive { bucket, identities: vec![], excluded: vec![], clock };
        match restore(&archive, timeline, Target::Latest) {
            Ok(restored) if restored.position.index == range.last_index => {
                self.coverage.add(Mark::RestoredPastArchive);
                self.check_state(&restored)
            }
            Err(_) if range.first == newest.parts => Ok(()),
            other => {
                Err(wrong(format!("without the newest base: {:?}", other.map(|it| it.position))))
            }
        }
    }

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
            let random = draw_target(&mut self.rng, &ranges);
            for target in self.draw_time(&ranges).into_iter().chain([random]) {
                self.check_target(site, timeline, target, None)?;
            }
        }
        if !is_current {
            return Ok(());
        }
        let scratch = Scratch { disk: &SimDisk::new(0), path: Path::new(SCRATCH) };
        let verified = site.archive.verify(timeline, scratch, &mut |_| ControlFlow::Continue(()));
        verified.map_err(|error| wrong(format!("the verification fails: {error}")))?;
        self.check_archived(site, timeline)?;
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
        let error = match restore(&site.archive, timeline, target) {
            Ok(restored) if self.is_wanted(site, timeline, target, &restored)? => {
                let has_jumps = site.plan.clocks == WallClocks::Jumping;
                self.coverage.add_if(
                    has_jumps && matches!(target, Target::Time(_)),
                    Mark::RestoredDespiteJumps,
                );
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
            RestoreError::Ambiguous(it) if self.includes_truth(site, timeline, target, it) => {
                self.coverage.add(Mark::RestoreListedCandidates);
            }
            RestoreError::OnlyLater(_) if damaged.is_some() => {}
            RestoreError::NoBase(_)
            | RestoreError::OnlyLater(_)
            | RestoreError::TooEarly(_)
            | RestoreError::TooLate { .. }
            | RestoreError::Missing { .. }
                if !self.is_promised(site, timeline, target) => {}
            _ => return Err(fail(error.to_string())),
        }
        let (RestoreError::Stopped { index, .. } | RestoreError::TooLate { index, .. }) = error
        else {
            return Ok(());
        };
        match restore(&site.archive, timeline, Target::Index(index)) {
            Ok(restored) if restored.position.index == index => self.check_state(&restored),
            Ok(restored) => Err(fail(format!("offered {index}, got {}", restored.position.index))),
            Err(error) => Err(fail(format!("the offered index {index} fails: {error}"))),
        }
    }

    /// The model of the log up to `index`.
    fn truth_at(&self, index: LogIndex) -> Result<Truth, Failure> {
        let Log { entries, outcomes, .. } = &self.history.log;
        let entries = entries.range(..=index).map(|(index, entry)| (*index, entry.clone()));
        let mut log = Log { entries: entries.collect(), ..Log::default() };
        let outcome = |it: Logged| Some((it.request, outcomes.get(&it.request)?.clone()));
        log.outcomes = logged(&log)?.into_iter().filter_map(outcome).collect();
        Ok(Truth::of(&log)?)
    }

    /// Compares a restored state with the model of the log, and with the members' states there.
    fn check_state(&mut self, restored: &Restored) -> Result<(), Failure> {
        let (index, shared) = (restored.position.index, restored.store.handle());
        if (restored.store.applied().0, shared.revision()) != (index, restored.revision) {
            return Err(wrong("the result does not describe its database"));
        }
        state::compare_with_truth(&shared, &self.truth_at(index)?)?;
        self.fingerprints.compare(MemberId::NONE, index, &shared, &mut self.coverage)?;
        self.coverage.add(Mark::Restored);
        Ok(())
    }
}
