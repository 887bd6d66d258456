//! The measurements of a load: latencies, error counts, and statistics for each second.
//!
//! *Invariants.* Each connection has its own tallies, which are merged at the end. Recording a
//! request therefore takes no lock.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::histogram::Histogram;

/// The number of distinct error texts to count. Any further texts are counted under [`MORE`].
const TEXTS_MAX: usize = 100;
const MORE: &str = "other errors";

/// The measurements of one kind of request.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tally {
    /// The latencies of successful requests.
    pub(crate) latencies: Histogram,
    /// The number of occurrences of each error text.
    pub(crate) errors: BTreeMap<String, u64>,
    /// The statistics for each second of the run, by the time at which requests started.
    pub(crate) seconds: Vec<Second>,
}

/// The latency statistics of the requests that started in one second.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Second {
    pub(crate) count: u64,
    pub(crate) min: Duration,
    pub(crate) max: Duration,
    pub(crate) sum: Duration,
}

impl Tally {
    /// Records a successful request. `began` is its start time, relative to the start of the run.
    pub(crate) fn add(&mut self, began: Duration, latency: Duration) {
        self.latencies.add(latency);
        let one = Second { count: 1, min: latency, max: latency, sum: latency };
        self.second(began.as_secs() as usize).merge(&one);
    }

    /// Records a failed request.
    pub(crate) fn fail(&mut self, text: &str) {
        self.add_errors(text, 1);
    }

    fn add_errors(&mut self, text: &str, count: u64) {
        let is_new = !self.errors.contains_key(text);
        let text = if is_new && self.errors.len() >= TEXTS_MAX { MORE } else { text };
        *self.errors.entry(text.to_owned()).or_default() += count;
    }

    /// Adds the measurements of `other`.
    fn merge(&mut self, other: &Tally) {
        self.latencies.merge(&other.latencies);
        for (text, count) in &other.errors {
            self.add_errors(text, *count);
        }
        for (index, second) in other.seconds.iter().enumerate() {
            self.second(index).merge(second);
        }
    }

    fn second(&mut self, index: usize) -> &mut Second {
        if index >= self.seconds.len() {
            self.seconds.resize(index + 1, Second::default());
        }
        &mut self.seconds[index]
    }

    /// The number of failed requests.
    pub(crate) fn failed(&self) -> u64 {
        self.errors.values().sum()
    }
}

impl<'a> std::iter::Sum<&'a Tally> for Tally {
    fn sum<I: Iterator<Item = &'a Tally>>(tallies: I) -> Tally {
        let mut sum = Tally::default();
        tallies.for_each(|tally| sum.merge(tally));
        sum
    }
}

impl Second {
    fn merge(&mut self, other: &Second) {
        if other.count == 0 {
            return;
        }
        self.min = if self.count == 0 { other.min } else { self.min.min(other.min) };
        self.max = self.max.max(other.max);
        self.sum += other.sum;
        self.count += other.count;
    }

    /// The mean latency.
    pub(crate) fn average(&self) -> Duration {
        self.sum.checked_div(self.count.max(1) as u32).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tallies_are_merged_by_second_and_by_text() {
        let (mut one, mut two) = (Tally::default(), Tally::default());
        let ms = Duration::from_millis;
        one.add(ms(100), ms(4));
        two.add(ms(900), ms(2));
        two.add(ms(2100), ms(6));
        one.fail("gone");
        two.fail("gone");
        for number in 0..200 {
            two.fail(&format!("error {number}"));
        }
        one.merge(&two);
        assert_eq!(one.latencies.count(), 3);
        assert_eq!(one.seconds.iter().map(|second| second.count).collect::<Vec<_>>(), [2, 0, 1]);
        let first = one.seconds[0];
        assert_eq!((first.min, first.average(), first.max), (ms(2), ms(3), ms(4)));
        assert_eq!((one.errors["gone"], one.failed()), (2, 202));
        assert!(one.errors.len() <= TEXTS_MAX + 1 && one.errors[MORE] > 0);
    }
}
