//! Tracks whether each member is reachable, its metrics, and which of its URLs to use.
//!
//! *Invariants.* The newest evidence decides whether a member is reachable. All data on a stream
//! is evidence, and a failed request is as old as its beginning.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use base::MemberId;
use net::Url;
use parking_lot::Mutex;

use crate::core::Core;
use crate::event::{Event, Level};
use crate::loss::Probes;

/// The state that all connections to one other member share.
pub(crate) struct Link {
    pub(crate) id: MemberId,
    pub(crate) core: Arc<Core>,
    pub(crate) picker: Picker,
    /// `None` while the member is unreachable.
    contact: Mutex<Option<Contact>>,
    /// Whether the message stream from the member has timed out, and has neither recovered nor been
    /// replaced.
    pub(crate) is_silent: AtomicBool,
    /// Whether that stream is being replaced, so that the streams to the member are about to be
    /// reset.
    pub(crate) is_replacing: AtomicBool,
    pub(crate) counters: Counters,
}

/// A period in which a member has responded over any of its connections.
#[derive(Clone, Copy)]
struct Contact {
    first: Instant,
    last: Instant,
}

/// The metrics of one member since it became a peer.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) sent_bytes: AtomicU64,
    pub(crate) received_bytes: AtomicU64,
    pub(crate) sent_failures: AtomicU64,
    pub(crate) received_failures: AtomicU64,
    pub(crate) disconnects: AtomicU64,
    pub(crate) snapshots_sending: AtomicU64,
    pub(crate) snapshot_send_failures: AtomicU64,
    pub(crate) snapshot_sends: Mutex<Histogram<10>>,
    pub(crate) snapshots_receiving: AtomicU64,
    pub(crate) snapshot_receive_failures: AtomicU64,
    pub(crate) snapshot_receipts: Mutex<Histogram<10>>,
    pub(crate) round_trips: Mutex<Histogram<16>>,
    pub(crate) latency: Mutex<Latency>,
    pub(crate) probes: Mutex<Probes>,
    /// The round trip of the newest probe, and when it ended; `None` if it got no response.
    pub(crate) newest: Mutex<Option<(Duration, Instant)>>,
}

/// Statistics of round-trip times, in milliseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Latency {
    /// The most recent round-trip time.
    pub last_ms: f64,
    /// The shortest round-trip time.
    pub min_ms: f64,
    /// The longest round-trip time.
    pub max_ms: f64,
    /// The number of samples.
    pub count: u64,
    sum: f64,
    squares: f64,
}

impl Latency {
    pub(crate) fn observe(&mut self, took: Duration) {
        let took = took.as_secs_f64() * 1_000.0;
        self.min_ms = if self.count == 0 { took } else { self.min_ms.min(took) };
        (self.last_ms, self.max_ms) = (took, self.max_ms.max(took));
        self.count += 1;
        self.sum += took;
        self.squares += took * took;
    }

    /// The mean round-trip time.
    pub fn average_ms(&self) -> f64 {
        self.sum / self.count.max(1) as f64
    }

    /// The standard deviation of the round-trip times.
    pub fn deviation_ms(&self) -> f64 {
        let average = self.average_ms();
        (self.squares / self.count.max(1) as f64 - average * average).max(0.0).sqrt()
    }
}

/// Work in progress that is part of a shared total until this value is dropped.
pub(crate) struct Inflight<'a> {
    total: &'a AtomicU64,
    own: u64,
}

impl<'a> Inflight<'a> {
    pub(crate) fn begin(total: &'a AtomicU64, own: u64) -> Self {
        count(total, own);
        Self { total, own }
    }

    /// Adds to this work, and returns the new total.
    pub(crate) fn add(&mut self, more: u64) -> u64 {
        self.own += more;
        self.total.fetch_add(more, Ordering::Relaxed) + more
    }
}

impl Drop for Inflight<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.own, Ordering::Relaxed);
    }
}

/// Adds to a counter.
pub(crate) fn count(counter: &AtomicU64, more: u64) {
    counter.fetch_add(more, Ordering::Relaxed);
}

/// A histogram of durations. Bucket `i` counts the samples of at most `first * 2^i` that fit no
/// earlier bucket. Samples above the last bucket appear only in `count` and `sum`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Histogram<const N: usize> {
    /// The upper bound of the first bucket.
    pub first: Duration,
    /// The number of samples in each bucket; not cumulative.
    pub buckets: [u64; N],
    /// The total number of samples.
    pub count: u64,
    /// The sum of all samples.
    pub sum: Duration,
}

impl<const N: usize> Histogram<N> {
    const fn new(first: Duration) -> Self {
        Self { first, buckets: [0; N], count: 0, sum: Duration::ZERO }
    }

    pub(crate) fn observe(&mut self, took: Duration) {
        self.count += 1;
        self.sum += took;
        let mut bound = self.first;
        for bucket in &mut self.buckets {
            if took <= bound {
                *bucket += 1;
                break;
            }
            bound *= 2;
        }
    }
}

impl Default for Histogram<10> {
    fn default() -> Self {
        Self::new(Duration::from_millis(100))
    }
}

impl Default for Histogram<16> {
    fn default() -> Self {
        Self::new(Duration::from_micros(100))
    }
}

/// A snapshot of one peer's metrics.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct PeerFigures {
    /// The member ID of the peer.
    pub id: MemberId,
    /// Whether the peer is reachable (`etcd_network_active_peers`).
    pub is_active: bool,
    /// Bytes sent to the peer (`etcd_network_peer_sent_bytes_total`).
    pub sent_bytes: u64,
    /// Bytes received from the peer (`etcd_network_peer_received_bytes_total`).
    pub received_bytes: u64,
    /// Messages that could not be sent (`etcd_network_peer_sent_failures_total`).
    pub sent_failures: u64,
    /// Received messages that were invalid (`etcd_network_peer_received_failures_total`).
    pub received_failures: u64,
    /// How often the peer became unreachable (`etcd_network_disconnected_peers_total`).
    pub disconnects: u64,
    /// Snapshots being sent to the peer (`etcd_network_snapshot_send_inflights_total`).
    pub snapshots_sending: u64,
    /// Snapshots that could not be sent (`etcd_network_snapshot_send_failures`).
    pub snapshot_send_failures: u64,
    /// Durations of sent snapshots (`etcd_network_snapshot_send_total_duration_seconds`); their
    /// count is `etcd_network_snapshot_send_success`.
    pub snapshot_sends: Histogram<10>,
    /// Snapshots being received from the peer (`etcd_network_snapshot_receive_inflights_total`).
    pub snapshots_receiving: u64,
    /// Snapshots that could not be received (`etcd_network_snapshot_receive_failures`).
    pub snapshot_receive_failures: u64,
    /// Durations of received snapshots (`etcd_network_snapshot_receive_total_duration_seconds`);
    /// their count is `etcd_network_snapshot_receive_success`.
    pub snapshot_receipts: Histogram<10>,
    /// Round-trip times to the peer (`etcd_network_peer_round_trip_time_seconds`).
    pub round_trips: Histogram<16>,
    /// Summary statistics of the probes' round-trip times.
    pub latency: Latency,
}

impl Link {
    pub(crate) fn new(core: &Arc<Core>, id: MemberId, urls: Vec<Url>) -> Arc<Self> {
        let (contact, is_silent, is_replacing, counters) = Default::default();
        Arc::new(Self {
            id,
            core: Arc::clone(core),
            picker: Picker::new(urls),
            contact,
            is_silent,
            is_replacing,
            counters,
        })
    }

    pub(crate) fn event(&self, event: Event) {
        self.core.event(event);
    }

    /// Adds the IDs of both members to an event.
    pub(crate) fn describe(&self, event: Event) -> Event {
        event.text("local-member-id", self.core.local.id).text("remote-peer-id", self.id)
    }

    /// Calls `send` with the member's current URL. After a failure, the next URL becomes current.
    pub(crate) async fn with_url<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        no_address: E,
        send: impl FnOnce(Url) -> F,
    ) -> Result<T, E> {
        let url = self.picker.pick().ok_or(no_address)?;
        send(url.clone()).await.inspect_err(|_| self.picker.unreachable(&url))
    }

    /// Reports a message that was dropped because a queue was full.
    pub(crate) fn dropped(&self, kind: &'static str, queue: &'static str) {
        count(&self.counters.sent_failures, 1);
        self.core.handler.unreachable(self.id);
        let event = Event::warn("dropped internal Raft message since sending buffer is full");
        self.core.event_throttled_with(self.id, event, |event| {
            event
                .text("message-type", kind)
                .text("local-member-id", self.core.local.id)
                .text("from", self.core.local.id)
                .text("remote-peer-id", self.id)
                .text("remote-peer-name", queue)
                .flag("remote-peer-active", self.is_active())
        });
    }

    pub(crate) fn since(&self) -> Option<Instant> {
        self.contact.lock().map(|contact| contact.first)
    }

    pub(crate) fn last_contact(&self) -> Option<Instant> {
        self.contact.lock().map(|contact| contact.last)
    }

    pub(crate) fn is_active(&self) -> bool {
        self.contact.lock().is_some()
    }

    /// Marks the member as reachable.
    pub(crate) fn activate(&self) {
        let mut contact = self.contact.lock();
        let last = Instant::now();
        let first = contact.map_or(last, |contact| contact.first);
        if contact.replace(Contact { first, last }).is_none() {
            drop(contact);
            self.event(Event::info("peer became active").text("peer-id", self.id));
        }
    }

    /// Like [`Self::deactivate`], unless the member has responded since the attempt was `begun`.
    pub(crate) fn attempt_failed(&self, begun: Instant, action: &str, source: &str, reason: &str) {
        let is_outdated = self.contact.lock().is_some_and(|contact| contact.last > begun);
        if !is_outdated {
            self.deactivate(action, source, reason);
        }
    }

    /// Marks the member as unreachable, because `action` failed on the connection `source`.
    pub(crate) fn deactivate(&self, action: &str, source: &str, reason: &str) {
        let was_active = self.contact.lock().take().is_some();
        let (level, message) = if was_active {
            count(&self.counters.disconnects, 1);
            (Level::Warn, "peer became inactive (message send to peer failed)")
        } else {
            (Level::Debug, "peer deactivated again")
        };
        if self.core.handler.wants(level) {
            let error = format!("failed to {action} {} on {source} ({reason})", self.id);
            let event = Event::new(level, message).text("peer-id", self.id).text("error", error);
            self.event(event);
        }
    }

    /// The member's current round-trip time; `None` if the last probe has failed or is overdue.
    pub(crate) fn round_trip(&self) -> Option<Duration> {
        let (took, at) = (*self.counters.newest.lock())?;
        (at.elapsed() < crate::limits::PROBE_INTERVAL).then_some(took)
    }

    pub(crate) fn figures(&self) -> PeerFigures {
        let counters = &self.counters;
        let get = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        PeerFigures {
            id: self.id,
            is_active: self.is_active(),
            sent_bytes: get(&counters.sent_bytes),
            received_bytes: get(&counters.received_bytes),
            sent_failures: get(&counters.sent_failures),
            received_failures: get(&counters.received_failures),
            disconnects: get(&counters.disconnects),
            snapshots_sending: get(&counters.snapshots_sending),
            snapshot_send_failures: get(&counters.snapshot_send_failures),
            snapshot_sends: *counters.snapshot_sends.lock(),
            snapshots_receiving: get(&counters.snapshots_receiving),
            snapshot_receive_failures: get(&counters.snapshot_receive_failures),
            snapshot_receipts: *counters.snapshot_receipts.lock(),
            round_trips: *counters.round_trips.lock(),
            latency: *counters.latency.lock(),
        }
    }
}

/// Chooses which of a member's URLs to use, and moves to the next URL after a failure.
#[derive(Debug, Default)]
pub(crate) struct Picker(Mutex<Picked>);

#[derive(Debug, Default)]
struct Picked {
    urls: Vec<Url>,
    /// The index of the URL in use. `at < urls.len()`, or both are 0.
    at: usize,
}

impl Picker {
    pub(crate) fn new(urls: Vec<Url>) -> Self {
        Self(Mutex::new(Picked { urls, at: 0 }))
    }

    /// Replaces the addresses; returns whether they differ.
    pub(crate) fn update(&self, urls: Vec<Url>) -> bool {
        let mut picked = self.0.lock();
        if picked.urls == urls {
            return false;
        }
        *picked = Picked { urls, at: 0 };
        true
    }

    /// The URL to try; `None` if the member has no valid URL.
    pub(crate) fn pick(&self) -> Option<Url> {
        let picked = self.0.lock();
        picked.urls.get(picked.at).cloned()
    }

    /// All URLs of the member.
    pub(crate) fn all(&self) -> Vec<Url> {
        self.0.lock().urls.clone()
    }

    /// Moves to the next URL, if the failed `url` is still the current one.
    pub(crate) fn unreachable(&self, url: &Url) {
        let mut picked = self.0.lock();
        if picked.urls.get(picked.at) == Some(url) {
            picked.at = (picked.at + 1) % picked.urls.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_tried_in_rotation() {
        let urls: Vec<_> =
            ["http://a:1", "http://b:1"].iter().map(|url| Url::parse(url).expect(url)).collect();
        let picker = Picker::new(urls.clone());
        assert_eq!(picker.pick().as_ref(), Some(&urls[0]));
        picker.unreachable(&urls[1]);
        assert_eq!(picker.pick().as_ref(), Some(&urls[0]));
        picker.unreachable(&urls[0]);
        assert_eq!(picker.pick().as_ref(), Some(&urls[1]));
        assert!(!picker.update(urls.clone()));
        assert_eq!(picker.pick().as_ref(), Some(&urls[1]));
        picker.unreachable(&urls[1]);
        assert_eq!(picker.pick().as_ref(), Some(&urls[0]));
        assert!(picker.update(Vec::new()));
        assert_eq!(picker.pick(), None);
        picker.unreachable(&urls[0]);
    }

    #[test]
    fn durations_fall_into_buckets() {
        let mut histogram = Histogram::<16>::default();
        for micros in [1, 100, 101, 400, 10_000_000] {
            histogram.observe(Duration::from_micros(micros));
        }
        assert_eq!(histogram.buckets[..4], [2, 1, 1, 0]);
        assert_eq!((histogram.count, histogram.buckets.iter().sum::<u64>()), (5, 4));
    }
}
