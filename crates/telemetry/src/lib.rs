//! The observability of a process: logs, metrics, traces and profiles.
//!
//! ```text
//!  any code ─► log ────────────────────────► stderr, files, the journal
//!  member ───► observer ─┬─► log
//!  handlers ─────────────┴─► metrics ──────► /metrics
//!  a request ─► trace (timing, slow, span) ► log, a collector
//!                          profiles ───────► /debug/pprof
//! ```
//!
//! *Invariants.* No request ever waits for a log line to be written, a span to be exported or a
//! metrics client to read.
//!
//! *Absent.* This crate does not parse flags. Their values arrive in `Settings` structs.

pub mod log;
pub mod metrics;
pub mod observer;
pub mod profiles;
pub mod trace;
