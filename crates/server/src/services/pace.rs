//! How fast a watcher that is far behind is given its history: with rests, in which others are
//! served.
//!
//! ```text
//!  slice · rest · slice · rest … a response is full: part · part · part, in the time saved
//! ```
//!
//! Beside writes the slices are short and the rests long: a write that meets a piece of this work
//! waits for all of it, for the processor or for the executor.
//!
//! *Invariant.* It does not fall further behind by them: at the rate of the latest writes, a slice
//! and its rest are over before a quarter as many revisions are written as it has covered.

use std::time::Duration;

use base::Revision;
use tokio::time::{Instant, sleep_until};

/// A rest takes so many times as long as the slice of history before it.
const RESTS: u32 = 3;

/// The same while somebody writes.
const RESTS_BESIDE_WRITES: u32 = 50;

/// But these rests take no longer than this for a revision: 20,000 a second, where etcd sends a
/// watcher 10,000 at most.
const REST_PER_REVISION_MAX: Duration = Duration::from_micros(50);

/// The longest rest, and the most time that is saved.
const REST_MAX: Duration = Duration::from_millis(50);

/// How late a timer may be.
const TIMER_STEP: Duration = Duration::from_millis(1);

/// Rests leave a watcher at least so many times as fast as the writes.
const SPEED_MIN: f64 = 4.0;

/// The time over which writes are counted.
const WINDOW: Duration = Duration::from_millis(50);

/// Revisions of a short slice: about a tenth of a millisecond.
const SHORT_SLICE: usize = 128;

/// The pace of one stream, until it is up to date.
#[derive(Default)]
pub(super) struct Pace {
    /// When the window under way began, and the revision at that time.
    window: Option<(Instant, Revision)>,
    /// Of the window before it.
    writes_per_second: f64,
    /// When the next slice may be read.
    next: Option<Instant>,
    /// Half of each rest is not taken at once, but between the parts of the next long response.
    saved: Duration,
}

impl Pace {
    /// Waits until the next slice may be read: not before `drained`.
    pub(super) async fn wait(&self, drained: impl Future<Output = ()>) {
        drained.await;
        if let Some(next) = self.next {
            sleep_until(next).await;
        }
    }

    /// A slice is about to be read, at this revision of the store. Returns how many revisions it
    /// may have.
    pub(super) fn begin(&mut self, now: Instant, revision: Revision) -> usize {
        let (then, before) = *self.window.get_or_insert((now, revision));
        if now - then >= WINDOW {
            self.writes_per_second = (revision.0 - before.0) as f64 / (now - then).as_secs_f64();
            self.window = Some((now, revision));
        }
        let has_time = self.allowed(SHORT_SLICE as u64) >= 4 * TIMER_STEP;
        if self.writes_per_second > 0.0 && has_time { SHORT_SLICE } else { usize::MAX }
    }

    /// The slice, which has covered so many revisions, has been read, and others follow.
    pub(super) fn end(&mut self, begun: Instant, took: Duration, covered: u64) {
        let mut rest = RESTS * took;
        if self.writes_per_second > 0.0 {
            let longest = REST_PER_REVISION_MAX * u32::try_from(covered).unwrap_or(u32::MAX);
            rest = rest.max(longest.min(RESTS_BESIDE_WRITES * took));
        }
        let left = self.allowed(covered).saturating_sub(took + TIMER_STEP);
        let rest = rest.min(left).min(REST_MAX);
        self.next = (!rest.is_zero()).then(|| begun + took + rest / 2);
        self.saved = (self.saved + rest / 2).min(REST_MAX);
    }

    /// The time that a long response may take.
    pub(super) fn take_saved(&mut self) -> Duration {
        std::mem::take(&mut self.saved)
    }

    /// The time that so many revisions may take.
    fn allowed(&self, revisions: u64) -> Duration {
        let seconds = revisions as f64 / (SPEED_MIN * self.writes_per_second);
        Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rests_leave_a_watcher_faster_than_the_writes() {
        const SLICE: Duration = Duration::from_millis(1);
        let paced = |writes_per_second: i64, covered| {
            let (mut pace, before) = (Pace::default(), Instant::now());
            let begun = before + Duration::from_secs(1);
            pace.begin(before, Revision(1));
            let is_short = pace.begin(begun, Revision(1 + writes_per_second)) == SHORT_SLICE;
            pace.end(begun, SLICE, covered);
            let at_once = pace.next.map_or(Duration::ZERO, |next| next - (begun + SLICE));
            (is_short, at_once + pace.take_saved())
        };
        assert_eq!(paced(0, 1000), (false, RESTS * SLICE));
        assert_eq!(paced(100, 128), (true, 128 * REST_PER_REVISION_MAX));
        assert_eq!(paced(1, u64::MAX), (true, RESTS_BESIDE_WRITES * SLICE));
        assert_eq!(paced(50_000, 1000), (false, 3 * SLICE));
        assert_eq!(paced(500_000, 1000), (false, Duration::ZERO), "it would fall behind");
        assert_eq!(paced(1000, 2).1, Duration::ZERO, "slices of large values have few revisions");
    }
}
