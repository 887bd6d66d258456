//! Enforces the request rate of one user.
//!
//! *Invariants.* Requests within the rate never wait. Each [`RateClass`] gets the full rate. Excess
//! requests are delayed, queued or rejected, depending on how much a rejection would hurt the
//! client.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use node::requests::plan::RateClass;
use parking_lot::Mutex;
use telemetry::metrics::Counter;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until};

use super::queue::FairQueue;

/// Unused capacity accumulates for this long.
const BURST: Duration = Duration::from_secs(1);

/// The longest delay of an ordinary request, a login or a rejection.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// A large request or response uses up at most this much of the user's future capacity.
const DEBT_MAX: Duration = Duration::from_secs(60);

/// The maximum number of rejections per user that are being delayed. Rejections are delayed because
/// clients retry immediately.
const SLOW_REFUSALS_MAX: usize = 4_096;

/// The maximum number of a user's requests of one class that are queued or delayed beyond the rate.
/// Further ones are rejected.
const WAITING_MAX: usize = 65_536;

/// Knuth's multiplicative hash constant, whose multiples spread evenly over the range of `u32`.
const SPREAD: u32 = 2_654_435_769;

/// A user's allowed requests and bytes per second. 0 means unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Rates {
    pub(super) requests: f64,
    pub(super) bytes: f64,
}

/// The amount that a request or a response is charged.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cost {
    pub(super) requests: usize,
    pub(super) bytes: usize,
}

/// A rate limiter for one class. It stores the times up to which the request capacity and the byte
/// capacity are used up.
#[derive(Debug, Default)]
struct Bucket(Mutex<[Option<Instant>; 2]>);

impl Bucket {
    /// The earliest time at which the next request may run.
    fn free_at(&self, now: Instant) -> Instant {
        self.0.lock().iter().flatten().fold(now, |latest, used| latest.max(*used))
    }

    /// Charges the cost and returns how long the request must wait. If the wait would exceed
    /// `wait_max`, charges nothing and returns `None`.
    fn reserve(
        &self,
        cost: Cost,
        rates: Rates,
        wait_max: Duration,
        now: Instant,
    ) -> Option<Duration> {
        let mut used = self.0.lock();
        let wait = used.iter().flatten().map(|used| *used - now).max().unwrap_or_default();
        if wait > wait_max {
            return None;
        }
        let earliest = now.checked_sub(BURST).unwrap_or(now);
        let costs = [(cost.requests, rates.requests), (cost.bytes, rates.bytes)];
        for (used, (amount, rate)) in used.iter_mut().zip(costs) {
            let seconds = if rate > 0.0 { amount as f64 / rate } else { 0.0 };
            let time = Duration::from_secs_f64(seconds.min(DEBT_MAX.as_secs_f64()));
            *used = Some((used.unwrap_or(earliest).max(earliest) + time).min(now + DEBT_MAX));
        }
        Some(wait)
    }
}

/// The rate-limiting state of one request class.
#[derive(Debug, Default)]
struct ClassState {
    bucket: Bucket,
    /// A request is charged only at the head of this queue, so a cancelled request delays no
    /// others.
    queue: FairQueue,
    /// Each waiting request holds a reference, which counts them.
    waiting: Arc<()>,
}

/// The rate-limiting state of one user.
#[derive(Debug)]
pub(super) struct Account {
    rates: Mutex<Rates>,
    /// The state of each class, indexed by [`RateClass`]. The last class, `Exempt`, needs no state.
    classes: [ClassState; RateClass::Exempt as usize],
    /// The rate limiter for invalid and unauthorized requests.
    refused: Bucket,
    slow_refusals: Semaphore,
    refusal_count: AtomicU32,
    /// The number of requests charged to this account, whether or not they were served.
    pub(super) requests: Counter,
}

impl Account {
    pub(super) fn new(rates: Rates) -> Self {
        Self {
            rates: Mutex::new(rates),
            classes: Default::default(),
            refused: Bucket::default(),
            slow_refusals: Semaphore::new(SLOW_REFUSALS_MAX),
            refusal_count: AtomicU32::new(0),
            requests: Counter::default(),
        }
    }

    /// Changes the rates. Usage under the old rates is reset, so a raised limit applies
    /// immediately.
    pub(super) fn set(&self, rates: Rates) {
        if std::mem::replace(&mut *self.rates.lock(), rates) != rates {
            self.buckets().for_each(|bucket| *bucket.0.lock() = [None; 2]);
        }
    }

    fn buckets(&self) -> impl Iterator<Item = &Bucket> {
        self.classes.iter().map(|state| &state.bucket).chain([&self.refused])
    }

    pub(super) fn is_idle(&self) -> bool {
        let now = Instant::now();
        self.buckets().all(|bucket| bucket.free_at(now) == now)
    }

    /// Waits until a request may run. Returns false if the request must be rejected. `key` is the
    /// first key that the request accesses, or empty.
    pub(super) async fn pace(&self, class: RateClass, key: &[u8], cost: Cost) -> bool {
        let Some(state) = self.classes.get(class as usize) else { return true };
        self.requests.add(cost.requests as u64);
        if class == RateClass::Ordinary {
            return self.wait_briefly(&state.bucket, cost).await;
        }
        if Arc::strong_count(&state.waiting) > WAITING_MAX {
            return false;
        }
        let _waiting = Arc::clone(&state.waiting);
        if !matches!(class, RateClass::Login | RateClass::Status) {
            // There is no timeout, because a rejection would end a resumed watcher for good.
            state.queue.in_turn(key, self.wait_for_capacity(&state.bucket, cost)).await;
        } else if !self.wait_briefly(&state.bucket, cost).await {
            // A client that must log in to renew a lease can neither wait long nor be refused.
            sleep(WAIT_MAX).await;
        }
        true
    }

    /// Charges an invalid or unauthorized request, and delays it if the user exceeds the rate.
    pub(super) async fn pace_refused(&self) {
        self.requests.increment();
        if !self.wait_briefly(&self.refused, Cost { requests: 1, bytes: 0 }).await {
            self.delay_refusal().await;
        }
    }

    /// Charges the user for response bytes that were sent.
    pub(super) fn charge(&self, class: RateClass, bytes: usize) {
        if let Some(state) = self.classes.get(class as usize) {
            let rates = *self.rates.lock();
            state.bucket.reserve(Cost { requests: 0, bytes }, rates, Duration::MAX, Instant::now());
        }
    }

    async fn wait_briefly(&self, bucket: &Bucket, cost: Cost) -> bool {
        let rates = *self.rates.lock();
        let Some(wait) = bucket.reserve(cost, rates, WAIT_MAX, Instant::now()) else {
            return false;
        };
        if !wait.is_zero() {
            sleep(wait).await;
        }
        true
    }

    async fn wait_for_capacity(&self, bucket: &Bucket, cost: Cost) {
        loop {
            let (rates, now) = (*self.rates.lock(), Instant::now());
            if bucket.reserve(cost, rates, Duration::ZERO, now).is_some() {
                return;
            }
            // Sleep in short steps, because the rates may change.
            sleep_until(bucket.free_at(now).min(now + WAIT_MAX)).await;
        }
    }

    /// Delays a rejection, so that the client does not retry in a tight loop.
    pub(super) async fn delay_refusal(&self) {
        if let Ok(_permit) = self.slow_refusals.try_acquire() {
            // Vary the delay, so that concurrent requests are not all retried at the same moment.
            let number = self.refusal_count.fetch_add(1, Ordering::Relaxed);
            let part = f64::from(number.wrapping_mul(SPREAD)) / f64::from(u32::MAX);
            sleep(WAIT_MAX.mul_f64(0.5 + part / 2.0)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use tokio::time::timeout;

    use super::*;

    const ONE: Cost = Cost { requests: 1, bytes: 10 };

    /// Returns a function that converts milliseconds since the start of the test to an `Instant`.
    fn clock() -> impl Fn(u64) -> Instant {
        let begun = Instant::now() + BURST;
        move |ms| begun + Duration::from_millis(ms)
    }

    #[test]
    fn a_user_gets_its_rate_and_no_more() {
        let (bucket, rates, at) =
            (Bucket::default(), Rates { requests: 100.0, bytes: 0.0 }, clock());
        // One request per millisecond for ten seconds.
        let waits: Vec<_> =
            (0..10_000).filter_map(|ms| bucket.reserve(ONE, rates, WAIT_MAX, at(ms))).collect();
        // Expect one second of burst, ten seconds at the rate, and one second of delayed requests.
        assert!((1_195..=1_205).contains(&waits.len()), "{}", waits.len());
        assert!(waits[..100].iter().all(Duration::is_zero));
        assert!(waits.iter().all(|wait| *wait <= WAIT_MAX));
    }

    #[test]
    fn requests_within_the_rate_never_wait() {
        let (bucket, rates, at) =
            (Bucket::default(), Rates { requests: 100.0, bytes: 1e3 }, clock());
        let ask = |ms| bucket.reserve(ONE, rates, WAIT_MAX, at(ms));
        let send =
            |bytes, ms| bucket.reserve(Cost { requests: 0, bytes }, rates, Duration::MAX, at(ms));
        for number in 0..2_000 {
            assert_eq!(ask(10 * number), Some(Duration::ZERO));
        }
        send(5_000, 30_000);
        assert_eq!(ask(30_000), None, "sent bytes are charged");
        assert!(ask(35_000).is_some());
        send(usize::MAX, 40_000);
        assert!(ask(100_000).is_some(), "the debt is bounded");
    }

    #[tokio::test]
    async fn each_class_has_its_own_capacity_and_its_own_answer_to_excess() {
        // At this rate, a single request uses up the capacity of a minute.
        let account = Account::new(Rates { requests: 0.01, bytes: 0.0 });
        let queued = [
            RateClass::Lock,
            RateClass::Release,
            RateClass::Lease,
            RateClass::Watch,
            RateClass::Election,
        ];
        for class in queued.into_iter().chain([RateClass::Ordinary, RateClass::Login]) {
            assert!(account.pace(class, b"", ONE).await, "{class:?}");
        }
        assert!(!account.pace(RateClass::Ordinary, b"", ONE).await);
        assert!(account.pace(RateClass::Exempt, b"", ONE).await);
        for class in queued {
            assert!(
                timeout(Duration::ZERO, account.pace(class, b"", ONE)).await.is_err(),
                "the request is queued"
            );
        }
        assert!(account.pace(RateClass::Login, b"", ONE).await);
        account.set(Rates { requests: 100.0, bytes: 0.0 });
        assert!(account.pace(RateClass::Ordinary, b"", ONE).await, "a raised limit holds at once");
    }

    #[tokio::test]
    async fn beyond_the_queues_a_request_is_rejected_without_a_delay() {
        let account = Account::new(Rates::default());
        let others =
            vec![Arc::clone(&account.classes[RateClass::Watch as usize].waiting); WAITING_MAX];
        assert!(!account.pace(RateClass::Watch, b"", ONE).await);
        assert!(account.pace(RateClass::Lease, b"", ONE).await);
        drop(others);
        assert!(account.pace(RateClass::Watch, b"", ONE).await);

        let is_delayed = || {
            pin!(account.delay_refusal()).poll(&mut Context::from_waker(Waker::noop())).is_pending()
        };
        let others = account.slow_refusals.try_acquire_many(SLOW_REFUSALS_MAX as u32).unwrap();
        assert!(!is_delayed());
        drop(others);
        assert!(is_delayed());
    }
}
