//! Counters, gauges and histograms that many threads can update concurrently.
//!
//! *Invariants.* An update takes no lock, allocates nothing and formats no text. Updating a counter
//! is one atomic addition, and recording a duration in a histogram is two.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A counter that only increases.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Increases the counter by `amount`.
    pub fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    /// Increases the counter by one.
    pub fn increment(&self) {
        self.add(1);
    }

    /// Returns the current count.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A value that can increase and decrease, such as the number of operations in progress.
#[derive(Debug, Default)]
pub struct Gauge(AtomicU64);

/// A guard that decrements its gauge when dropped.
#[derive(Debug)]
pub struct GaugeGuard<'a>(&'a Gauge);

impl Gauge {
    /// Increments the gauge until the returned guard is dropped.
    pub fn enter(&self) -> GaugeGuard<'_> {
        self.increment();
        GaugeGuard(self)
    }

    /// Increments the gauge. The caller must call [`Self::decrement`] later.
    pub fn increment(&self) {
        self.add(1);
    }

    /// Increases the gauge by `amount`.
    pub fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    /// Sets the gauge to `value`.
    pub fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    /// Decrements the gauge.
    pub fn decrement(&self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }

    /// Returns the current value.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Drop for GaugeGuard<'_> {
    fn drop(&mut self) {
        self.0.decrement();
    }
}

/// Counts observed values in buckets.
#[derive(Debug)]
pub struct Histogram {
    /// The upper bounds of the buckets, in ascending order.
    bounds: Vec<f64>,
    /// The upper bounds converted from seconds to nanoseconds, so that recording a duration needs
    /// no floating-point arithmetic.
    nanos: Vec<u64>,
    /// The count of each bucket. There is one more bucket than bounds, for values above the last
    /// bound.
    buckets: Vec<Counter>,
    /// The sum of all durations, in nanoseconds.
    sum_nanos: AtomicU64,
    /// The sum of the values from [`Self::observe_value`], as the bits of an `f64`.
    sum: AtomicU64,
}

impl Histogram {
    /// Creates a histogram with these upper bounds, which must be in ascending order.
    pub fn new(bounds: impl IntoIterator<Item = f64>) -> Self {
        let bounds: Vec<f64> = bounds.into_iter().collect();
        let nanos = bounds.iter().map(|bound| (bound * 1e9).round() as u64).collect();
        let buckets = (0..=bounds.len()).map(|_| Counter::default()).collect();
        let (sum_nanos, sum) = (AtomicU64::new(0), AtomicU64::new(0f64.to_bits()));
        Self { bounds, nanos, buckets, sum_nanos, sum }
    }

    /// Creates a histogram with `count` upper bounds that start at `first` and double each time.
    pub fn exponential(first: f64, count: usize) -> Self {
        Self::new(std::iter::successors(Some(first), |bound| Some(bound * 2.0)).take(count))
    }

    /// Creates a histogram with the default buckets of the Prometheus client libraries.
    pub fn with_default_buckets() -> Self {
        Self::new([0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0])
    }

    /// Records a duration in a histogram whose bounds are in seconds.
    pub fn observe(&self, duration: Duration) {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        let at = self.nanos.partition_point(|bound| *bound < nanos);
        self.buckets[at].increment();
        self.sum_nanos.fetch_add(nanos, Ordering::Relaxed);
    }

    /// Records a value in the unit of the bounds. This is slower than [`Self::observe`], so use it
    /// only for infrequent events.
    pub fn observe_value(&self, value: f64) {
        let at = self.bounds.partition_point(|bound| *bound < value);
        self.buckets[at].increment();
        let add = |bits: u64| Some((f64::from_bits(bits) + value).to_bits());
        // The update cannot fail, because `add` always returns `Some`.
        let _sum = self.sum.try_update(Ordering::Relaxed, Ordering::Relaxed, add);
    }

    /// Returns a snapshot of the current counts.
    pub fn counted(&self) -> HistogramSnapshot {
        let sum = f64::from_bits(self.sum.load(Ordering::Relaxed))
            + self.sum_nanos.load(Ordering::Relaxed) as f64 / 1e9;
        let buckets = self.buckets.iter().map(Counter::get).collect();
        HistogramSnapshot { bounds: self.bounds.clone(), buckets, sum }
    }

    /// Returns whether the histogram has no observations.
    pub fn is_unused(&self) -> bool {
        self.buckets.iter().all(|bucket| bucket.get() == 0)
    }
}

/// The counts of a histogram at one point in time.
#[derive(Debug, Clone)]
pub struct HistogramSnapshot {
    /// The upper bounds of the buckets, in ascending order.
    pub bounds: Vec<f64>,
    /// The count of each bucket, not cumulative. The last bucket has no upper bound.
    pub buckets: Vec<u64>,
    /// The sum of all observed values.
    pub sum: f64,
}

impl<const N: usize> From<&peer::Histogram<N>> for HistogramSnapshot {
    fn from(histogram: &peer::Histogram<N>) -> Self {
        let first = histogram.first.as_secs_f64();
        let bounds = std::iter::successors(Some(first), |bound| Some(bound * 2.0)).take(N);
        let mut buckets = histogram.buckets.to_vec();
        let below: u64 = buckets.iter().sum();
        buckets.push(histogram.count.saturating_sub(below));
        Self { bounds: bounds.collect(), buckets, sum: histogram.sum.as_secs_f64() }
    }
}

/// A pair of duration histograms: one for successful and one for failed operations.
#[derive(Debug)]
pub struct Outcomes {
    /// The durations of successful operations.
    pub succeeded: Histogram,
    /// The durations of failed operations.
    pub failed: Histogram,
}

impl Outcomes {
    /// Creates both histograms with the buckets of [`Histogram::exponential`].
    pub fn exponential(first: f64, count: usize) -> Self {
        let histogram = || Histogram::exponential(first, count);
        Self { succeeded: histogram(), failed: histogram() }
    }

    /// Records the duration of an operation that succeeded or failed.
    pub fn observe(&self, is_ok: bool, duration: Duration) {
        if is_ok { &self.succeeded } else { &self.failed }.observe(duration);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_bounds_are_inclusive() {
        let histogram = Histogram::exponential(0.001, 3);
        for micros in [500, 1_000, 1_001, 4_000, 4_001, 9_000_000] {
            histogram.observe(Duration::from_micros(micros));
        }
        assert_eq!(histogram.counted().buckets, [2, 1, 1, 2]);
    }

    #[test]
    fn durations_and_values_fall_into_the_same_buckets() {
        for first in [0.0001, 0.001, 0.01, 0.1] {
            let (by_time, by_value) =
                (Histogram::exponential(first, 20), Histogram::exponential(first, 20));
            for bound in by_time.bounds.clone() {
                by_time.observe(Duration::from_secs_f64(bound));
                by_value.observe_value(bound);
            }
            assert_eq!(by_time.counted().buckets, by_value.counted().buckets);
            let sums = (by_time.counted().sum, by_value.counted().sum);
            assert!((sums.0 - sums.1).abs() < 1e-6, "{sums:?}");
        }
    }
}
