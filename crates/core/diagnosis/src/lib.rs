//! Says what is wrong with a cluster of Quorate or etcd members, and how to fix it.
//!
//! ```text
//!  metrics, reports ─► state ─► MemberState ─┬─ with the tests of ctl ─┬─► Observed
//!                                            └─ polled by a console ───┘
//!  Observed, for each member ─► Summary ─► rules/ ─► Outcome ─► Diagnosis
//! ```
//!
//! *Invariants.*
//! 1. Every threshold, finding and remedy is here. The callers only measure and print.
//! 2. A check ends as passed, failed, or not checked with a reason (`check`).
//! 3. A command that discards data is in one step with those that save the data (`remedy`).
//! 4. Text from a member reaches a finding only escaped, and a command only quoted.
//! 5. Every finding belongs to exactly one incident (`incident`).
//!
//! *Absent.* Sockets and clocks.

mod action;
pub mod backup;
mod check;
mod incident;
pub mod metrics;
mod observed;
mod observer;
pub mod record;
mod remedy;
mod rules;
pub mod settings;
mod silence;
pub mod state;
mod summary;
#[cfg(test)]
mod tests;
pub mod text;

pub use check::{NotChecked, is_recent_trouble, needs_action};
pub use incident::{Incident, incidents};
pub use observed::{
    Certificate, Contents, Inspection, Observed, PeerCertificate, PeerPort, Recheck,
};
pub use observer::Observer;
pub use rules::{REHEARSAL, THROTTLED, diagnose};
pub use silence::Silence;
pub use summary::{Condition, Summary};
