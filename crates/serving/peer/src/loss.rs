//! Recognizes a link that loses packets, from the durations of its probes.
//!
//! TCP repeats a lost packet after 200 ms or more. So on such a link, prompt and late probes
//! alternate. An outage or a change of the route makes probes late in a row, and counts only once.
//!
//! *Absent.* The kernel's count of retransmissions, which misses the links behind a proxy. A host
//! that pauses again and again looks like a link that loses packets.

use std::collections::VecDeque;
use std::time::Duration;

/// How many recent probes are considered: those of one minute.
const PROBES_MAX: usize = 30;

/// A probe is late if it takes this much longer than the fastest. This is a little less than TCP's
/// shortest retransmission timeout.
const LATE_BY: Duration = Duration::from_millis(190);

/// How many separate runs of late probes make a link suspect.
const RUNS_MIN: usize = 3;

/// The durations of a link's recent probes, including the time to connect.
#[derive(Debug, Default)]
pub(crate) struct Probes(VecDeque<Duration>);

/// The evidence that a link loses packets.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Loss {
    pub(crate) probes: usize,
    pub(crate) late: usize,
    pub(crate) fastest: Duration,
    pub(crate) slowest: Duration,
}

impl Probes {
    /// Adds a probe that succeeded or timed out. Returns the evidence if the probe begins a run of
    /// late ones, and there were enough of them before.
    pub(crate) fn add(&mut self, took: Duration) -> Option<Loss> {
        if self.0.len() == PROBES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(took);
        let (fastest, slowest) = (*self.0.iter().min()?, *self.0.iter().max()?);
        let late = Vec::from_iter(self.0.iter().map(|took| *took >= fastest + LATE_BY));
        let runs = late.windows(2).filter(|pair| *pair == [false, true]).count();
        (runs >= RUNS_MIN && late.ends_with(&[false, true])).then(|| Loss {
            probes: late.len(),
            late: late.iter().filter(|is_late| **is_late).count(),
            fastest,
            slowest,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes a `.` for each prompt probe and an `x` for each late one. Returns where it reports.
    fn reports(pattern: &str) -> Vec<usize> {
        let mut probes = Probes::default();
        let took = |mark| Duration::from_millis(if mark == 'x' { 280 } else { 80 });
        let reported = pattern.char_indices().filter(|(_, mark)| probes.add(took(*mark)).is_some());
        reported.map(|(at, _)| at).collect()
    }

    #[test]
    fn only_repeated_delays_count_as_loss() {
        assert_eq!(reports(".x.xx..xx..x"), [7, 11]);
        for pattern in ["....xxxxxxxx....", "xxxxxxxx....", "..x....x....."] {
            assert_eq!(reports(pattern), [0; 0], "{pattern}");
        }
        let rare = format!("x{}", ".".repeat(PROBES_MAX / 2)).repeat(9);
        assert_eq!(reports(&rare), [0; 0], "old probes are forgotten");
    }
}
