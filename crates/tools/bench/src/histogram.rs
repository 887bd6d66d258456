//! Records any number of latencies in bounded memory, in an HDR histogram.
//!
//! *Invariants.* A percentile is off by at most one part in 256. The count, the mean, the standard
//! deviation, the minimum and the maximum are exact, because they do not come from the buckets.

use std::time::Duration;

/// The precision of the buckets in decimal digits. A third digit would need eight times the memory,
/// and every connection has its own histograms.
const DIGITS: u8 = 2;
/// Latencies above this (73 minutes) are counted in the last bucket.
const NANOS_MAX: u64 = 1 << 42;

/// A distribution of latencies. They are stored in nanoseconds and returned in seconds.
#[derive(Debug, Clone)]
pub(crate) struct Histogram {
    buckets: hdrhistogram::Histogram<u64>,
    min: u64,
    max: u64,
    sum: f64,
    sum_of_squares: f64,
}

impl Default for Histogram {
    fn default() -> Histogram {
        let buckets = hdrhistogram::Histogram::new_with_max(NANOS_MAX, DIGITS);
        let buckets = buckets.expect("the constant bounds are valid");
        Histogram { buckets, min: u64::MAX, max: 0, sum: 0.0, sum_of_squares: 0.0 }
    }
}

impl Histogram {
    pub(crate) fn add(&mut self, latency: Duration) {
        let nanos = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
        self.buckets.saturating_record(nanos);
        (self.min, self.max) = (self.min.min(nanos), self.max.max(nanos));
        self.sum += nanos as f64;
        self.sum_of_squares += (nanos as f64).powi(2);
    }

    /// Adds all latencies of `other`.
    pub(crate) fn merge(&mut self, other: &Histogram) {
        self.buckets.add(&other.buckets).expect("all histograms have the same bounds");
        (self.min, self.max) = (self.min.min(other.min), self.max.max(other.max));
        self.sum += other.sum;
        self.sum_of_squares += other.sum_of_squares;
    }

    pub(crate) fn count(&self) -> u64 {
        self.buckets.len()
    }

    /// The lowest latency, or 0 if there is none.
    pub(crate) fn fastest(&self) -> f64 {
        self.min.min(self.max) as f64 / 1e9
    }

    pub(crate) fn slowest(&self) -> f64 {
        self.max as f64 / 1e9
    }

    pub(crate) fn average(&self) -> f64 {
        self.sum / self.count().max(1) as f64 / 1e9
    }

    /// The standard deviation.
    pub(crate) fn deviation(&self) -> f64 {
        let mean_square = self.sum_of_squares / self.count().max(1) as f64 / 1e18;
        (mean_square - self.average().powi(2)).max(0.0).sqrt()
    }

    /// A percentile as etcd's tool defines it: the first latency with `percent` of all latencies
    /// sorted before it. `None` if there are too few: the 99.9th percentile needs a thousand.
    pub(crate) fn percentile(&self, percent: f64) -> Option<f64> {
        // Subtract a little, so that a rounding error cannot lift 999 to 999.0000000001.
        let rank = (percent * self.count() as f64 / 100.0 - 1e-6).ceil().max(0.0) as u64;
        let mut seen = 0;
        self.each().find_map(|(latency, count)| {
            seen += count;
            (seen > rank).then_some(latency)
        })
    }

    /// The latency and the count of each non-empty bucket, in ascending order.
    pub(crate) fn each(&self) -> impl Iterator<Item = (f64, u64)> {
        self.buckets.iter_recorded().map(|bucket| {
            // Report the middle of a bucket, but never a value outside the exact extremes.
            let middle = self.buckets.median_equivalent(bucket.value_iterated_to());
            let is_first = self.buckets.equivalent(middle, self.min);
            let nanos = if is_first { self.min } else { middle.min(self.max) };
            (nanos as f64 / 1e9, bucket.count_at_value())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::Rng;

    #[test]
    fn extreme_latencies_are_counted() {
        let mut histogram = Histogram::default();
        histogram.add(Duration::ZERO);
        histogram.add(Duration::from_secs(100_000));
        assert_eq!(histogram.count(), 2);
        assert_eq!((histogram.fastest(), histogram.slowest()), (0.0, 100_000.0));
    }

    #[test]
    fn percentiles_are_those_of_the_sorted_latencies() {
        let mut rng = Rng::new(7);
        for count in [1, 10, 99, 1000, 30_000] {
            let mut parts = [Histogram::default(), Histogram::default()];
            let mut sorted = Vec::new();
            for _ in 0..count {
                // Spread the latencies evenly over the powers of two from 1 µs to a few seconds.
                let octave = rng.below(22);
                let nanos = 1000 + rng.below(1000 << octave);
                parts[(nanos % 2) as usize].add(Duration::from_nanos(nanos));
                sorted.push(nanos as f64 / 1e9);
            }
            let [mut histogram, other] = parts;
            histogram.merge(&other);
            sorted.sort_by(f64::total_cmp);
            for percent in [0.0, 10.0, 50.0, 90.0, 99.0, 99.9, 99.99] {
                let at = (0..count).find(|at| *at as f64 * 100.0 / count as f64 >= percent);
                match (at, histogram.percentile(percent)) {
                    (None, None) => {}
                    (Some(at), Some(found)) => {
                        let error = (found / sorted[at] - 1.0).abs();
                        assert!(error < 1.0 / 256.0, "{percent} % of {count}: {error}");
                    }
                    found => panic!("{percent} % of {count}: {found:?}"),
                }
            }
            let mean = sorted.iter().sum::<f64>() / count as f64;
            let squares: f64 = sorted.iter().map(|value| (value - mean).powi(2)).sum();
            assert!((histogram.average() - mean).abs() < 1e-9);
            assert!((histogram.deviation() - (squares / count as f64).sqrt()).abs() < 1e-6);
            assert_eq!(histogram.fastest(), sorted[0]);
            assert_eq!(histogram.slowest(), sorted[count - 1]);
        }
    }
}
