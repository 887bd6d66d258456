//! Records roughly when the member's threads were active, to explain where a slow request spent its
//! time.
//!
//! ```text
//!  offered ── queue ──► taken by the pump ── sync ──► on the local disk ── quorum ──► committed
//!          ── apply ──► applied
//! ```
//!
//! *Invariants.* 1. The fast path costs one clock read and a few stores per batch. A response
//! carries its [`Steps`], and the timeline is searched only for slow requests. 2. Times shorter
//! than [`GRAIN`] are not resolved. 3. Each list of spans has one writer and a fixed length, and
//! overwrites its oldest span.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use base::Moment;

/// The resolution of the timeline, in nanoseconds.
const GRAIN: u64 = 1_000_000;

/// The number of spans kept. They cover at least 4 s, because each span or the gap before it lasts
/// at least [`GRAIN`].
const SPANS_MAX: usize = 4_096;

/// The times that the apply thread records in the response to a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Steps {
    /// When the entry was committed and handed to the apply thread.
    pub committed: Moment,
    /// When the entry was applied.
    pub applied: Moment,
}

/// The duration of each step of a proposal. A step is `None` if the proposal did not reach it, or
/// if the timeline no longer covers it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Spent {
    /// The time spent waiting for the pump.
    pub queue: Option<Duration>,
    /// The time until the entry was synced to this member's disk.
    pub sync: Option<Duration>,
    /// The time from the local sync until a quorum had the entry.
    pub quorum: Option<Duration>,
    /// The time from the commit until the entry was applied.
    pub apply: Option<Duration>,
    /// The time from applying the entry until the response was ready.
    pub send: Option<Duration>,
}

/// The periods in which the pump and the log thread were active.
#[derive(Default)]
pub(super) struct ActivityTimeline {
    taken: Spans,
    logged: Spans,
}

impl ActivityTimeline {
    /// Records that the pump has emptied its inbox.
    pub(super) fn note_taken(&self, now: Moment) {
        let now = now.as_nanos();
        if now.saturating_sub(self.taken.last_end()) < GRAIN {
            self.taken.prolong(now);
        } else {
            self.taken.add(now, now);
        }
    }

    /// Records a write of the log thread.
    pub(super) fn note_logged(&self, begun: Moment, ended: Moment) {
        let (begun, ended) = (begun.as_nanos(), ended.as_nanos());
        if ended.saturating_sub(begun) >= GRAIN {
            self.logged.add(begun, ended);
        }
    }

    /// Splits the time of a proposal that was submitted at `offered` and finished at `now` into
    /// steps.
    pub(super) fn spent(&self, offered: Moment, steps: Option<Steps>, now: Moment) -> Spent {
        let committed = steps.map_or(now, |steps| steps.committed);
        let mut spent = Spent {
            apply: steps.map(|steps| steps.applied - steps.committed),
            send: steps.map(|steps| now - steps.applied),
            ..Spent::default()
        };
        let Some(taken) = self.taken.first_from(offered.as_nanos()) else { return spent };
        let taken = Moment::from_nanos(taken).min(committed);
        spent.queue = Some(taken - offered);
        let synced = Moment::from_nanos(self.logged.done_from(taken.as_nanos())).min(committed);
        spent.sync = Some(synced - taken);
        spent.quorum = Some(committed - synced);
        spent
    }
}

/// A ring buffer of time spans in chronological order.
struct Spans {
    begins: Box<[AtomicU64]>,
    ends: Box<[AtomicU64]>,
    count: AtomicUsize,
}

impl Default for Spans {
    fn default() -> Self {
        let zeros = || (0..SPANS_MAX).map(|_| AtomicU64::new(0)).collect();
        Self { begins: zeros(), ends: zeros(), count: AtomicUsize::new(0) }
    }
}

impl Spans {
    fn last(&self) -> usize {
        self.count.load(Ordering::Acquire).wrapping_sub(1) % SPANS_MAX
    }

    fn last_end(&self) -> u64 {
        self.ends[self.last()].load(Ordering::Relaxed)
    }

    fn prolong(&self, to: u64) {
        self.ends[self.last()].store(to, Ordering::Relaxed);
    }

    fn add(&self, begin: u64, end: u64) {
        let next = self.count.load(Ordering::Relaxed);
        self.begins[next % SPANS_MAX].store(begin, Ordering::Relaxed);
        self.ends[next % SPANS_MAX].store(end, Ordering::Relaxed);
        self.count.store(next + 1, Ordering::Release);
    }

    /// The spans that are still in the buffer, oldest first.
    fn all(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        let count = self.count.load(Ordering::Acquire);
        (count.saturating_sub(SPANS_MAX)..count).map(|index| {
            let slot = index % SPANS_MAX;
            let begin = self.begins[slot].load(Ordering::Relaxed);
            (begin, self.ends[slot].load(Ordering::Relaxed))
        })
    }

    /// The earliest time from `at` on that lies in a span. `None` if there is none, or if the
    /// buffer no longer reaches back to `at`.
    fn first_from(&self, at: u64) -> Option<u64> {
        let is_forgotten = self.count.load(Ordering::Acquire) > SPANS_MAX
            && self.all().next().is_some_and(|(begin, _)| begin > at);
        if is_forgotten {
            return None;
        }
        self.all().find(|(_, end)| *end >= at).map(|(begin, _)| begin.max(at))
    }

    /// When an entry that was queued at `at` was synced: after the write that was in progress at
    /// `at`, and after the write that directly followed it.
    fn done_from(&self, at: u64) -> u64 {
        let mut done = at;
        for (begin, end) in self.all().filter(|(_, end)| *end > at) {
            if begin <= at {
                done = end;
            } else {
                // The first later write includes the entry only if it began without a gap.
                return if begin - done < GRAIN { end } else { done };
            }
        }
        done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Moment {
        Moment::from_nanos(ms * 1_000_000)
    }

    fn spans(spent: Spent) -> [Option<u64>; 5] {
        let ms =
            |span: Option<Duration>| span.map(|span| u64::try_from(span.as_millis()).unwrap_or(0));
        let Spent { queue, sync, quorum, apply, send } = spent;
        [ms(queue), ms(sync), ms(quorum), ms(apply), ms(send)]
    }

    #[test]
    fn the_steps_of_a_slow_request_add_up() {
        let timeline = ActivityTimeline::default();
        let steps =
            |committed, applied| Some(Steps { committed: ms(committed), applied: ms(applied) });
        timeline.note_taken(ms(10));
        timeline.note_logged(ms(90), ms(150));
        timeline.note_taken(ms(100));
        timeline.note_logged(ms(150), ms(300));
        timeline.note_taken(ms(400));
        timeline.note_logged(ms(401), ms(402));

        // Offered at 20 and taken at 100. An earlier sync ran until 150, the entry's sync until
        // 300.
        let spent = timeline.spent(ms(20), steps(450, 500), ms(510));
        assert_eq!(spans(spent), [Some(80), Some(200), Some(150), Some(50), Some(10)]);
        // Without a quorum, the later steps never happen.
        let spent = timeline.spent(ms(20), None, ms(900));
        assert_eq!(spans(spent), [Some(80), Some(200), Some(600), None, None]);
        // The entry was committed before this member's disk had it.
        let spent = timeline.spent(ms(20), steps(200, 200), ms(200));
        assert_eq!(spans(spent), [Some(80), Some(100), Some(0), Some(0), Some(0)]);
        // The pump never took the proposal.
        let spent = timeline.spent(ms(500), None, ms(900));
        assert_eq!(spans(spent), [None; 5]);
    }

    #[test]
    fn a_busy_pump_takes_at_once() {
        let timeline = ActivityTimeline::default();
        for at in 0..3_000 {
            timeline.note_taken(Moment::from_nanos(5_000_000 + at * 500_000));
        }
        let spent = timeline.spent(ms(700), None, ms(800));
        assert_eq!(spans(spent), [Some(0), Some(0), Some(100), None, None]);
    }

    #[test]
    fn forgotten_spans_are_not_reported() {
        let timeline = ActivityTimeline::default();
        for at in 0..2 * SPANS_MAX as u64 {
            timeline.note_taken(ms(10 + 2 * at));
        }
        assert_eq!(spans(timeline.spent(ms(20), None, ms(90_000))), [None; 5]);
        let recent = 10 + 2 * (2 * SPANS_MAX as u64 - 5) - 1;
        let spent = timeline.spent(ms(recent), None, ms(recent + 50));
        assert_eq!(spans(spent), [Some(1), Some(0), Some(49), None, None]);
    }
}
