//! Traces individual requests: logs the slow ones, and exports spans to an OpenTelemetry collector.
//!
//! ```text
//!  request ─► timing (time spent in raft) ─┬─ slow ─────► slow ─► log
//!                                          └─ sampled ──► span ─► export ─► collector (OTLP)
//! ```
//!
//! *Invariants.*
//! 1. A request that is neither slow nor sampled costs only a few bytes in its future and a few
//!    clock reads.
//! 2. Traces never contain the value of a key or a password.
//! 3. A slow or unreachable collector delays no request. The export is retried for a while; then
//!    the spans are dropped and their count is logged.
//!
//! *Absent.* Spans for individual watchers and keepalives within a stream, and for the member's
//! background threads.
//!
//! *Contract.* `server/embed/config_tracing.go` of etcd v3.7, the spans of etcd and of otelgrpc
//! v0.68, and OTLP 1.10 over gRPC.

pub mod changes;
mod context;
mod export;
pub mod slow;
pub mod span;
mod text;
pub mod timing;

use std::hash::{BuildHasher, RandomState};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use config::Tracing;
use export::Exporter;

/// Samples requests and exports their spans. It exists only if tracing is enabled.
struct Tracer {
    /// A new trace is sampled if the number derived from its ID is below this threshold. A caller's
    /// sampling decision takes precedence.
    threshold: u64,
    random: RandomState,
    counter: AtomicU64,
    exporter: Exporter,
}

static TRACER: OnceLock<Tracer> = OnceLock::new();

/// Starts exporting spans if tracing is enabled. Call this on the runtime that should run the
/// exporter.
pub fn start(tracing: &Tracing) {
    if !tracing.enabled {
        return;
    }
    logging::debug("distributed tracing enabled")
        .field("address", &tracing.address)
        .field("service-name", &tracing.service_name)
        .field("service-instance-id", &tracing.instance_id)
        .field("sampling-rate", &tracing.sampling_rate)
        .emit();
    // Only the first call has an effect, because a process has a single tracer.
    let _started = TRACER.set(Tracer::new(tracing));
}

/// Exports the queued spans before shutdown, waiting only for a short timeout.
pub async fn stop() {
    if let Some(tracer) = TRACER.get() {
        tracer.exporter.flush().await;
    }
}

impl Tracer {
    fn new(tracing: &Tracing) -> Self {
        let rate = u128::from(tracing.sampling_rate.clamp(0, Tracing::RATE_MAX).unsigned_abs());
        let threshold = (rate << 63) / u128::from(Tracing::RATE_MAX.unsigned_abs());
        Self {
            threshold: u64::try_from(threshold).unwrap_or(u64::MAX),
            random: RandomState::new(),
            counter: AtomicU64::new(0),
            exporter: Exporter::start(tracing),
        }
    }

    /// Returns a non-zero random number for trace and span IDs. It need not be cryptographically
    /// secure.
    fn random_id(&self) -> u64 {
        self.random.hash_one(self.counter.fetch_add(1, Ordering::Relaxed)).max(1)
    }

    fn trace_id(&self) -> [u8; 16] {
        (u128::from(self.random_id()) << 64 | u128::from(self.random_id())).to_be_bytes()
    }

    fn span_id(&self) -> [u8; 8] {
        self.random_id().to_be_bytes()
    }

    /// Decides whether to sample a trace that starts at this member.
    fn is_sampled(&self, id: [u8; 16]) -> bool {
        let [.., a, b, c, d, e, f, g, h] = id;
        u64::from_be_bytes([a, b, c, d, e, f, g, h]) >> 1 < self.threshold
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_sampling_rate_is_per_million() {
        for (rate, from, to) in [(0, 0, 0), (1_000_000, 10_000, 10_000), (500_000, 4_500, 5_500)] {
            let tracer = Tracer::new(&Tracing { sampling_rate: rate, ..Tracing::default() });
            let sampled = (0..10_000).filter(|_| tracer.is_sampled(tracer.trace_id())).count();
            assert!((from..=to).contains(&sampled), "{sampled} at {rate}");
        }
    }
}
