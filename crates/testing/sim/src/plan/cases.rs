//! The cases that only some ordinary runs have.
//!
//! *Invariants.* Cases are drawn from a generator of their own. So a new case changes only the runs
//! that have it.

use std::time::Duration;

use base::{Retention, Rng};

use super::{Plan, small};

/// Separates the generator of the cases from the other generators of a seed.
const STREAM: u64 = 0xca5e_ca5e_ca5e_ca5e;

/// The longest pause of a caller in runs whose case takes seconds to unfold.
const SLOW_THINK: Duration = Duration::from_millis(80);

/// The cases of a run. The default has none.
#[derive(Debug, Clone, Copy, Default)]
pub struct Cases {
    /// Whether many values are large, so that the rows of some responses are deferred.
    pub has_large_values: bool,
    /// Whether clients delete all keys at times, and compact the empty store.
    pub empties_store: bool,
    /// Whether members have quotas, and clear their alarms by themselves.
    pub has_quotas: bool,
    /// Whether members have `--auto-compaction-when-full`.
    pub compacts_when_full: bool,
    /// The `--auto-compaction-retention` of all members.
    pub retention: Option<Retention>,
    /// Whether a client creates and cancels several watchers on one stream.
    pub shares_stream: bool,
    /// The number of clients that compete for locks.
    pub lockers: u32,
    /// For how long one member is away after the other calls have ended.
    pub absence: Option<Duration>,
}

impl Plan {
    /// Generates the plan of the ordinary run of `seed`.
    pub fn draw_ordinary(seed: u64) -> Self {
        let mut plan = Self::draw(seed);
        let rng = &mut Rng::new(plan.seed ^ STREAM);
        let (has_quotas, empties_store) = (rng.one_in(10), rng.one_in(12));
        let retention = match rng.below(24) {
            0 => Some(Retention::Period(Duration::from_millis(*rng.pick(&[300, 1_000, 3_000])))),
            1 => Some(Retention::Revisions(*rng.pick(&[1, 20, 100]))),
            _ => None,
        };
        // Guarantee 9 assumes that nobody else deletes the key of a lock.
        let has_locks = rng.one_in(7) && !empties_store;
        plan.cases = Cases {
            has_large_values: rng.one_in(16) || has_quotas,
            empties_store,
            has_quotas,
            compacts_when_full: has_quotas && rng.one_in(2),
            retention,
            shares_stream: rng.one_in(6),
            lockers: if has_locks { *rng.pick(&[2, 3, 5]) } else { 0 },
            absence: rng.one_in(16).then(|| Duration::from_secs(22 + rng.below(20))),
        };
        if has_quotas || has_locks || retention.is_some() {
            plan.load.think = SLOW_THINK;
        }
        if plan.members_max >= 4 && rng.one_in(if plan.founders >= 4 { 2 } else { 16 }) {
            plan.faults.split = Some(Duration::from_secs(*rng.pick(&[1, 3])));
        }
        let has_short_appends = rng.one_in(6);
        for settings in &mut plan.settings {
            if has_short_appends {
                settings.bounds.message_bytes = *rng.pick(&[1, 200, 2_000]);
                settings.bounds.inflight_messages = 2 + small(rng, 15);
            }
            if has_quotas {
                settings.quota_bytes =
                    Some(*rng.pick(&[192 << 10, 256 << 10, 256 << 10, 512 << 10]));
            }
            if plan.cases.absence.is_some() {
                settings.bounds.retained_wal_bytes = 16 << 10;
                settings.bounds.purge_interval = Duration::from_secs(5);
            }
        }
        plan
    }
}
