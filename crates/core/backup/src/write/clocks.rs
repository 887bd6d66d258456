//! Tells the time as a span that covers three clocks, because any of them may be wrong.
//!
//! | clock | is right although |
//! |---|---|
//! | the member's wall clock | the machine was suspended, or has started with a wrong time |
//! | the wall clock as it would be without its recent steps | the wall clock has jumped |
//! | the median of the members' wall clocks | this member's clock was always wrong |
//!
//! *Invariants.* If one of the clocks is right, the span includes the true time. Each clock is kept
//! as its offset from the monotonic clock.

use std::time::Duration;

use base::mutant::{Mutant, is_on};
use base::{Clock, Moment};

use super::millis;
use crate::TOLERANCE_MS;

/// How long the wall clock must run without a step before its earlier setting is forgotten.
const SETTLE_TIME: Duration = Duration::from_secs(3600);

/// The bounds of a time, in milliseconds since the Unix epoch.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    pub(super) earliest_ms: u64,
    pub(super) latest_ms: u64,
}

/// The result of [`Clocks::read`].
pub(super) struct Reading {
    pub(super) at: Moment,
    pub(super) span: Span,
    /// The time of the wall clock, if that was just set back, other than to undo a step ahead.
    pub(super) set_back_to_ms: Option<u64>,
}

/// The offsets of the clocks, in milliseconds.
#[derive(Debug)]
pub(super) struct Clocks {
    wall: i64,
    steady: i64,
    /// The two middle offsets of the members, which are equal if their number is odd.
    median: Option<[i64; 2]>,
    /// When the wall clock made its last step.
    stepped: Moment,
}

fn offset(at: Moment, unix_ms: u64) -> i64 {
    unix_ms.wrapping_sub(at.as_nanos() / 1_000_000).cast_signed()
}

impl Clocks {
    pub(super) fn new(clock: &dyn Clock) -> Self {
        let stepped = clock.now();
        let wall = offset(stepped, clock.unix_ms());
        Self { wall, steady: wall, median: None, stepped }
    }

    /// Takes note of the times that the other members have just reported.
    pub(super) fn compare(&mut self, clock: &dyn Clock, others_ms: impl Iterator<Item = u64>) {
        let at = clock.now();
        let mut all: Vec<i64> =
            others_ms.chain([clock.unix_ms()]).map(|it| offset(at, it)).collect();
        all.sort_unstable();
        self.median = (all.len() > 1).then(|| [all[(all.len() - 1) / 2], all[all.len() / 2]]);
    }

    /// Widens `time_ms`, a recent time of the wall clock, to the clocks that disagree with it.
    pub(super) fn read(&mut self, clock: &dyn Clock, time_ms: u64) -> Reading {
        let (at, wall_ms) = (clock.now(), clock.unix_ms());
        let wall = offset(at, wall_ms);
        let is_set_back = wall.saturating_add_unsigned(TOLERANCE_MS) < self.wall.min(self.steady);
        if wall.abs_diff(std::mem::replace(&mut self.wall, wall)) > TOLERANCE_MS {
            self.stepped = at;
        }
        if wall.abs_diff(self.steady) <= TOLERANCE_MS || at.since(self.stepped) >= SETTLE_TIME {
            self.steady = wall;
        }
        let mut span = Span { earliest_ms: time_ms, latest_ms: time_ms };
        for other in [wall, self.steady].into_iter().chain(self.median.into_iter().flatten()) {
            let other_ms = wall_ms.saturating_add_signed(other.saturating_sub(wall));
            if other_ms.abs_diff(time_ms) > TOLERANCE_MS && !is_on(Mutant::TrustWallClock) {
                span.earliest_ms = span.earliest_ms.min(other_ms);
                span.latest_ms = span.latest_ms.max(other_ms);
            }
        }
        Reading { at, span, set_back_to_ms: is_set_back.then_some(wall_ms) }
    }
}

/// Whether periodic work that was last done at `last_ms` is due. A time in the future says nothing
/// about the age of that work, so the work is repeated.
pub(super) fn is_due(last_ms: u64, interval: Duration, now_ms: u64) -> bool {
    last_ms.saturating_sub(now_ms) > TOLERANCE_MS
        || now_ms.saturating_sub(last_ms) >= millis(interval)
}
