//! Wall clocks that jump, and what the backup must do in spite of them.
//!
//! *Invariants checked.*
//! 1. A time gives the state at that true time, or candidates that include it.
//! 2. Retention deletes nothing early.
//! 3. Once the clocks are right, everything that was written before expires. If the store locks it
//!    for longer, a member reports that.
//!
//! The first two need a right clock somewhere, which [`WallClocks::Arbitrary`] lacks.

use std::ops::RangeInclusive;
use std::time::Duration;

use backup::{Activity, Report, TimelineId};
use base::{LogIndex, MemberId, Moment, Rng};

use super::{TICK, wrong};
use crate::clock::BEGINNING_UNIX_MS;
use crate::coverage::Mark;
use crate::plan::WallClocks;
use crate::world::{Failure, World};

/// How far a right clock may be ahead.
const SKEW_MS_MAX: u64 = 50;

/// How late the time of an entry may be, according to the manual.
const LATE_MS_MAX: u64 = 1500;

const TWO_HOURS_MS: i64 = 7_200_000;
const ERRORS_MS: [i64; 4] = [5_000, 15_000, TWO_HOURS_MS, 10 * 365 * 12 * TWO_HOURS_MS];

/// Each clock is set in one of this many ticks.
const JUMP_ONE_IN: u64 = 5;

/// Expiry is awaited only if the retention and the base interval are at most this long.
const INTERVAL_MAX: Duration = Duration::from_secs(10);
const EXPIRY_TIME_MAX: Duration = Duration::from_secs(90);

fn draw_error(rng: &mut Rng) -> i64 {
    *rng.pick(&ERRORS_MS) * *rng.pick(&[-1, 0, 0, 1])
}

pub(super) fn unix_ms(at: Moment) -> u64 {
    BEGINNING_UNIX_MS + at.as_nanos() / 1_000_000
}

impl World {
    /// Sets the wall clock of a process that starts.
    pub(super) fn boot_clock(&mut self, id: MemberId) {
        let (Some(site), Some(slot)) = (&mut self.site, self.slots.get(&id)) else { return };
        let error_ms = match site.plan.clocks {
            WallClocks::Arbitrary if site.has_faults => draw_error(&mut self.rng),
            WallClocks::Jumping if site.has_faults && self.rng.one_in(4) => TWO_HOURS_MS,
            _ => 0,
        };
        site.boot_errors_ms.insert(id, error_ms);
        slot.setup.clock.set_wall(error_ms + self.rng.below(SKEW_MS_MAX).cast_signed());
    }

    /// Lets some clocks jump, or corrects all of them once the faults have ended.
    pub(super) fn change_clocks(&mut self) {
        let Some(site) = self.site.as_ref().filter(|it| it.plan.clocks != WallClocks::Right) else {
            return;
        };
        let is_arbitrary = site.plan.clocks == WallClocks::Arbitrary;
        let members = self
            .slots
            .iter()
            .map(|(id, slot)| (&slot.setup.clock, site.boot_errors_ms.get(id) == Some(&0)));
        for (clock, has_booted_right) in members.chain([(&site.clock, false)]) {
            if !site.has_faults {
                clock.set_wall(0);
            } else if self.rng.one_in(JUMP_ONE_IN) {
                let may_err = is_arbitrary || has_booted_right;
                clock.set_wall(if may_err { draw_error(&mut self.rng) } else { 0 });
                self.coverage.add_if(may_err, Mark::WallClockJumped);
            }
        }
    }

    /// With [`WallClocks::Jumping`], a member that has started with a wrong clock learns no wrong
    /// time from another. All of its clocks would be wrong, which is [`WallClocks::Arbitrary`].
    pub(super) fn as_seen_by(&self, id: MemberId, mut report: Report) -> Report {
        if let Some(site) = self.site.as_ref().filter(|it| it.plan.clocks == WallClocks::Jumping)
            && site.boot_errors_ms.get(&id) != Some(&0)
        {
            report.time_ms.take_if(|it| it.abs_diff(unix_ms(self.now())) > LATE_MS_MAX);
        }
        report
    }

    /// The last entry that any member had applied at a true time.
    fn index_at(&self, time_ms: u64) -> LogIndex {
        let found = self.history.log.applied.iter().rfind(|(_, at)| unix_ms(**at) <= time_ms);
        found.map(|((index, _), _)| *index).unwrap_or_default()
    }

    /// The indexes that count as the state at a true time.
    pub(super) fn indexes_at(&self, time_ms: u64) -> RangeInclusive<LogIndex> {
        self.index_at(time_ms.saturating_sub(LATE_MS_MAX + SKEW_MS_MAX))
            ..=self.index_at(time_ms + SKEW_MS_MAX)
    }

    /// Checks that a base has gone only in favour of one that is older than the retention.
    pub(super) fn check_retention(&mut self) -> Result<(), Failure> {
        let plan = self.plan.backups.filter(|it| it.clocks != WallClocks::Arbitrary);
        let Some(retention) = plan.and_then(|it| it.settings.retention) else { return Ok(()) };
        let cutoff_ms = unix_ms(self.now()) - retention.as_secs() * 1000;
        let expired = *self.indexes_at(cutoff_ms).end();
        let Some(site) = &mut self.site else { return Ok(()) };
        let timelines = site.bucket.state.lock().timelines.clone();
        for id in timelines {
            let bases = site.archive.timeline(id).map_err(wrong)?.bases;
            let Some(oldest) = bases.first().map(|it| it.parts.at.index) else { continue };
            let before = site.oldest_bases.insert(id, oldest);
            if before.is_some_and(|before| oldest > before.max(expired)) {
                return Err(wrong(format!(
                    "{id} begins at {oldest}, but only {expired} has expired"
                )));
            }
        }
        Ok(())
    }

    /// Writes until retention has deleted all objects that the timeline has now.
    pub(super) fn check_expiry(&mut self, id: TimelineId) -> Result<(), Failure> {
        let Some(site) = &self.site else { return Ok(()) };
        let backup::Settings { retention, base_interval, .. } = site.plan.settings;
        if retention.is_none_or(|it| it.max(base_interval) > INTERVAL_MAX) {
            return Ok(());
        }
        let (bucket, until) = (site.archive.bucket.clone(), self.now() + EXPIRY_TIME_MAX);
        let mut old = bucket.list(&id.to_string()).map_err(wrong)?;
        old.retain(|object| !object.name.ends_with("timeline.json"));
        let is_locked = site.plan.lock > EXPIRY_TIME_MAX;
        while let Some(object) = old.first() {
            let is_reported = (self.running().filter_map(|member| member.backups.as_ref()))
                .any(|workers| workers.backup.status().failing.contains(&Activity::Delete));
            if is_locked && is_reported {
                return Ok(());
            }
            if self.now() >= until {
                return Err(Failure::Liveness(format!("{} does not expire", object.name)));
            }
            self.put_many(1, "later")?;
            self.run_for(TICK)?;
            let listed = bucket.list(&id.to_string()).map_err(wrong)?;
            old.retain(|object| listed.contains(object));
        }
        self.coverage.add(Mark::BackupExpired);
        Ok(())
    }
}
