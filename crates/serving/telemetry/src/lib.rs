//! The observability of a process: metrics, traces and profiles.
//!
//! ```text
//!  member ───► observer ─┬─► log
//!  handlers ─────────────┴─► metrics ──────► /metrics
//!  a request ─► trace (timing, slow, span) ► log, a collector
//!                          profiles ───────► /debug/pprof
//! ```
//!
//! *Invariants.* No request ever waits for a log line to be written, a span to be exported or a
//! metrics client to read.
//!
//! *Absent.* The crate `logging` encodes and writes the log lines.

pub mod metrics;
pub mod observer;
pub mod profiles;
pub mod trace;
