//! Remembers when entries were applied, because the log has no times.
//!
//! *Invariants.* An entry has the time of the first mark at or after it. Dropping a mark therefore
//! makes entries look later, never earlier, so a restore to a time never includes a later write.

use std::collections::VecDeque;

use base::{LogIndex, Revision, Term};

/// The number of marks that are kept, about 4 MiB. Beyond it, older marks are thinned out.
const MARKS_MAX: usize = if cfg!(test) { 256 } else { 1 << 17 };

/// How long a mark outlives its release. A base can become restorable before the log that leads to
/// it is uploaded.
const LINGER_MS: u64 = 60_000;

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

/// The marks of the entries that cannot be restored yet, and of the most recent others.
#[derive(Debug, Default)]
pub(super) struct Marks(VecDeque<Mark>);

impl Marks {
    pub(super) fn push(&mut self, mark: Mark) {
        match self.0.back_mut() {
            Some(last) if last.index >= mark.index => {}
            Some(last) if last.time_ms == mark.time_ms => *last = mark,
            _ => self.0.push_back(mark),
        }
        if self.0.len() > MARKS_MAX {
            self.thin_out();
        }
    }

    /// Keeps the first mark of each period, with periods that are long enough to halve the number
    /// of marks. The periods are aligned, so that repeated thinning leaves the marks evenly spread.
    fn thin_out(&mut self) {
        let (Some(oldest), Some(newest)) = (self.0.front().copied(), self.last()) else { return };
        let span_ms = newest.time_ms.saturating_sub(oldest.time_ms);
        let mut shift = (span_ms / MARKS_MAX as u64).max(1).ilog2();
        while self.0.len() > MARKS_MAX / 2 {
            shift += 1;
            let mut previous = None;
            self.0.retain(|mark| {
                let period = Some(mark.time_ms.checked_shr(shift).unwrap_or(0));
                std::mem::replace(&mut previous, period) != period || *mark == newest
            });
        }
    }

    pub(super) fn last(&self) -> Option<Mark> {
        self.0.back().copied()
    }

    /// The marks of the entries after `index`.
    pub(super) fn after(&self, index: LogIndex) -> impl Iterator<Item = Mark> {
        self.0.range(self.0.partition_point(|mark| mark.index <= index)..).copied()
    }

    /// Forgets the marks of the entries up to `index`, except for the most recent.
    pub(super) fn release(&mut self, index: LogIndex) {
        let released = self.0.partition_point(|mark| mark.index <= index);
        let Some(newest_ms) = released.checked_sub(1).map(|at| self.0[at].time_ms) else { return };
        let is_old = |mark: &&Mark| mark.time_ms.abs_diff(newest_ms) > LINGER_MS;
        self.0.drain(..self.0.range(..released).take_while(is_old).count());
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
        }
        let times: Vec<u64> = marks.after(LogIndex(0)).map(|mark| mark.time_ms).collect();
        assert!(times.len() <= MARKS_MAX);
        assert_eq!((times[0], times[times.len() - 1]), (1, 100_000));
        let widest = times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap();
        assert!(widest < 8 * 100_000 / MARKS_MAX as u64, "{widest}");
    }
}
