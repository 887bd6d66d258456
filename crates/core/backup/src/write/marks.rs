//! Remembers when entries were applied, because the log has no times.
//!
//! *Invariants.*
//! 1. An entry has the time of the first mark at or after it. Dropping a mark therefore makes
//!    entries look later, never earlier, so a restore to a time never includes a later write.
//! 2. That time is only an upper bound: the member may have been stopped, frozen or cut off. The
//!    lower bound is the last time at which the member had all that the cluster had committed. A
//!    dropped mark passes its lower bound on to the next mark.
//! 3. The age of a mark is measured with the monotonic clock.

use std::collections::VecDeque;
use std::time::Duration;

use base::{LogIndex, Moment, Revision, Term};

use super::clocks::Span;
use super::millis;
use crate::TOLERANCE_MS;
use crate::name::Setback;

/// The number of marks that are kept, about 6 MiB. Beyond it, older marks are thinned out.
const MARKS_MAX: usize = if cfg!(test) { 256 } else { 1 << 17 };

/// How long a mark outlives its release. A base can become restorable before the log that leads to
/// it is uploaded.
const LINGER: Duration = Duration::from_secs(60);

/// The state after a batch of entries was applied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Mark {
    /// The index of the batch's last entry.
    pub index: LogIndex,
    /// The term of that entry.
    pub term: Term,
    /// The revision after that entry.
    pub revision: Revision,
    /// When applying the batch began, in milliseconds since the Unix epoch. No client has seen any
    /// of its entries on this member before.
    pub time_ms: u64,
}

/// A mark, and a time before which none of its entries was committed. That time is 0 if unknown.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounded {
    pub(super) mark: Mark,
    /// When the mark was made.
    pub(super) at: Moment,
    earliest_ms: u64,
}

impl Bounded {
    /// The lower bound, if the entries may be older than the mark by more than the tolerance.
    pub(super) fn late_since(&self) -> Option<u64> {
        let is_late = self.mark.time_ms.saturating_sub(self.earliest_ms) > TOLERANCE_MS;
        is_late.then_some(self.earliest_ms)
    }
}

/// The marks of the entries that cannot be restored yet, and of the most recent others.
#[derive(Debug, Default)]
pub(super) struct Marks {
    marks: VecDeque<Bounded>,
    /// The lower bound for the entries after the last mark, as wall time and as monotonic time.
    earliest: (u64, Moment),
    /// A later bound, which holds for the entries after an index that has no mark yet.
    upcoming: Option<(LogIndex, (u64, Moment))>,
    /// A change of the clock that must be uploaded before any more entries.
    pub(super) setback: Option<Setback>,
}

impl Marks {
    pub(super) fn push(&mut self, mark: Mark, at: Moment, span: Span) {
        let mark = Mark { time_ms: span.latest_ms, ..mark };
        // A clock that was ahead makes the bound too late, so recompute it from the current time.
        let (bound_ms, moment) = self.earliest;
        let redated_ms = span.earliest_ms.saturating_sub(millis(at.since(moment)));
        let was_ahead = bound_ms.saturating_sub(redated_ms) > TOLERANCE_MS;
        let earliest_ms = if was_ahead { redated_ms } else { bound_ms.min(span.earliest_ms) };
        match self.marks.back_mut() {
            Some(last) if last.mark.index >= mark.index => {}
            // A late batch does not absorb a timely one, which would then be in doubt too.
            Some(last) if last.mark.time_ms == mark.time_ms && last.earliest_ms == earliest_ms => {
                last.mark = mark;
            }
            _ => self.marks.push_back(Bounded { mark, at, earliest_ms }),
        }
        self.raise_bound();
        if self.marks.len() > MARKS_MAX {
            self.thin_out();
        }
    }

    /// Records that the entries after `index` were committed after `moment` (wall time `time_ms`).
    pub(super) fn bound(&mut self, index: LogIndex, time_ms: u64, moment: Moment) {
        // Replacing a waiting bound could postpone it for ever.
        self.upcoming.get_or_insert((index, (time_ms, moment)));
        self.raise_bound();
    }

    /// Records that the wall clock was set back to `time_ms`.
    pub(super) fn set_back(&mut self, time_ms: u64) {
        let time_ms = self.setback.map_or(time_ms, |waiting| waiting.time_ms.min(time_ms));
        self.setback = self.last().map(|last| Setback { index: last.index, time_ms });
    }

    fn raise_bound(&mut self) {
        let last = self.last().unwrap_or_default().index;
        if let Some((_, earliest)) = self.upcoming.take_if(|(index, _)| *index <= last) {
            self.earliest = earliest;
        }
    }

    /// Keeps the first mark of each period, with periods that are long enough to halve the number
    /// of marks. The periods are aligned, so that repeated thinning leaves the marks evenly spread.
    fn thin_out(&mut self) {
        let (Some(oldest), Some(newest)) = (self.marks.front(), self.marks.back().copied()) else {
            return;
        };
        let span_ns = newest.at.as_nanos().saturating_sub(oldest.at.as_nanos());
        let mut shift = (span_ns / MARKS_MAX as u64).max(1).ilog2();
        while self.marks.len() > MARKS_MAX / 2 {
            shift += 1;
            let (mut previous, mut dropped_ms) = (None, u64::MAX);
            self.marks.retain_mut(|Bounded { mark, at, earliest_ms }| {
                let period = Some(at.as_nanos().checked_shr(shift).unwrap_or(0));
                let stays =
                    std::mem::replace(&mut previous, period) != period || *mark == newest.mark;
                *earliest_ms = dropped_ms.min(*earliest_ms);
                dropped_ms = if stays { u64::MAX } else { *earliest_ms };
                stays
            });
        }
    }

    pub(super) fn last(&self) -> Option<Mark> {
        self.marks.back().map(|it| it.mark)
    }

    /// The marks of the entries after `index`.
    pub(super) fn after(&self, index: LogIndex) -> impl Iterator<Item = Bounded> {
        self.marks.range(self.marks.partition_point(|it| it.mark.index <= index)..).copied()
    }

    /// Forgets the marks of the entries up to `index`, except for the most recent.
    pub(super) fn release(&mut self, index: LogIndex) {
        let released = self.marks.partition_point(|it| it.mark.index <= index);
        let Some(newest) = released.checked_sub(1).map(|at| self.marks[at].at) else { return };
        let is_old = |it: &&Bounded| newest.since(it.at) > LINGER;
        let count = self.marks.range(..released).take_while(is_old).count();
        let dropped_ms = self.marks.drain(..count).map(|it| it.earliest_ms).min();
        let oldest = &mut self.marks[0];
        oldest.earliest_ms = oldest.earliest_ms.min(dropped_ms.unwrap_or(u64::MAX));
        self.setback.take_if(|setback| setback.index < oldest.mark.index);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_is_corrected_during_a_partition_does_not_hide_the_delay() {
        let (mut marks, cut_off) = (Marks::default(), Moment::default());
        marks.bound(LogIndex(0), 9_000_000, cut_off);
        let mark = Mark { index: LogIndex(1), ..Mark::default() };
        let span = Span { earliest_ms: 60_000, latest_ms: 9_010_000 };
        marks.push(mark, cut_off + Duration::from_secs(10), span);
        assert_eq!(marks.after(LogIndex(0)).next().unwrap().late_since(), Some(50_000));
    }

    #[test]
    fn a_long_outage_keeps_few_marks_that_are_evenly_spread() {
        let mut marks = Marks::default();
        for number in 1..=100_000 {
            let mark = Mark { index: LogIndex(number), ..Mark::default() };
            marks.push(
                mark,
                Moment::from_nanos(number),
                Span { earliest_ms: number, latest_ms: number },
            );
            marks.bound(LogIndex(number), number, Moment::from_nanos(number));
        }
        let times: Vec<u64> = marks.after(LogIndex(0)).map(|it| it.mark.time_ms).collect();
        let bounds: Vec<u64> = marks.after(LogIndex(1)).map(|it| it.earliest_ms).collect();
        assert_eq!(bounds, times[..times.len() - 1]);
        assert!(times.len() <= MARKS_MAX);
        assert_eq!((times[0], times[times.len() - 1]), (1, 100_000));
        let widest = times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap();
        assert!(widest < 8 * 100_000 / MARKS_MAX as u64, "{widest}");
    }
}
