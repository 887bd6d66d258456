//! Remembers when entries were applied, because the log has no times.
//!
//! *Invariants.*
//! 1. An entry has the time of the first mark at or after it. Dropping a mark therefore makes
//!    entries look later, never earlier, so a restore to a time never includes a later write.
//! 2. That time is only an upper bound: the member may have been stopped, frozen or cut off. The
//!    lower bound is the last time at which the member had all that the cluster had committed. A
//!    dropped mark passes its lower bound on to the next mark.

use std::collections::VecDeque;

use base::{LogIndex, Revision, Term};

/// The number of marks that are kept, about 5 MiB. Beyond it, older marks are thinned out.
const MARKS_MAX: usize = if cfg!(test) { 256 } else { 1 << 17 };

/// How long a mark outlives its release. A base can become restorable before the log that leads to
/// it is uploaded.
const LINGER_MS: u64 = 60_000;

/// A mark is late if its entries may be older than its time by more than this.
const TOLERANCE_MS: u64 = 1500;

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
    earliest_ms: u64,
}

impl Bounded {
    /// The lower bound, if the mark is late.
    pub(super) fn late_since(&self) -> Option<u64> {
        let is_late = self.mark.time_ms.saturating_sub(self.earliest_ms) > TOLERANCE_MS;
        is_late.then_some(self.earliest_ms)
    }
}

/// The marks of the entries that cannot be restored yet, and of the most recent others.
#[derive(Debug, Default)]
pub(super) struct Marks {
    marks: VecDeque<Bounded>,
    /// The lower bound for the entries after the last mark.
    earliest_ms: u64,
    /// A later bound, which holds for the entries after an index that has no mark yet.
    upcoming: Option<(LogIndex, u64)>,
}

impl Marks {
    pub(super) fn push(&mut self, mark: Mark) {
        match self.marks.back_mut() {
            Some(last) if last.mark.index >= mark.index => {}
            // A late batch does not absorb a timely one, which would then be in doubt too.
            Some(last)
                if last.mark.time_ms == mark.time_ms && last.earliest_ms == self.earliest_ms =>
            {
                last.mark = mark;
            }
            _ => self.marks.push_back(Bounded { mark, earliest_ms: self.earliest_ms }),
        }
        self.raise_bound();
        if self.marks.len() > MARKS_MAX {
            self.thin_out();
        }
    }

    /// Records that the entries after `index` were committed after `time_ms`.
    pub(super) fn bound(&mut self, index: LogIndex, time_ms: u64) {
        // Replacing a waiting bound could postpone it for ever.
        self.upcoming.get_or_insert((index, time_ms));
        self.raise_bound();
    }

    fn raise_bound(&mut self) {
        let last = self.last().unwrap_or_default().index;
        if let Some((_, time_ms)) = self.upcoming.take_if(|(index, _)| *index <= last) {
            self.earliest_ms = time_ms;
        }
    }

    /// Keeps the first mark of each period, with periods that are long enough to halve the number
    /// of marks. The periods are aligned, so that repeated thinning leaves the marks evenly spread.
    fn thin_out(&mut self) {
        let (Some(oldest), Some(newest)) = (self.marks.front(), self.last()) else { return };
        let span_ms = newest.time_ms.saturating_sub(oldest.mark.time_ms);
        let mut shift = (span_ms / MARKS_MAX as u64).max(1).ilog2();
        while self.marks.len() > MARKS_MAX / 2 {
            shift += 1;
            let (mut previous, mut dropped_ms) = (None, u64::MAX);
            self.marks.retain_mut(|Bounded { mark, earliest_ms }| {
                let period = Some(mark.time_ms.checked_shr(shift).unwrap_or(0));
                let stays = std::mem::replace(&mut previous, period) != period || *mark == newest;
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
        let Some(newest) = released.checked_sub(1).map(|at| self.marks[at].mark) else { return };
        let is_old = |it: &&Bounded| it.mark.time_ms.abs_diff(newest.time_ms) > LINGER_MS;
        let count = self.marks.range(..released).take_while(is_old).count();
        self.marks[count].earliest_ms = self.marks[0].earliest_ms;
        self.marks.drain(..count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_outage_keeps_few_marks_that_are_evenly_spread() {
        let mut marks = Marks::default();
        for number in 1..=100_000 {
            marks.push(Mark { index: LogIndex(number), time_ms: number, ..Mark::default() });
            marks.bound(LogIndex(number), number);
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
