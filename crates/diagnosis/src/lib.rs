//! Says what is wrong with a cluster of Quorate or etcd members, and how to fix it.
//!
//! ```text
//!  ctl doctor, cluster status ─────────┐
//!                                      ├─► Observed ─► Summary ─► rules/ ─► Diagnosis
//!  the console's Overview ─► Observer ─┘
//! ```
//!
//! *Invariants.*
//! 1. Every threshold, finding and remedy is here. The callers only measure and print.
//! 2. A check that lacks its measurement is reported as unchecked, never as passed.
//! 3. Text from a member reaches a finding only escaped, and a command only quoted.
//!
//! *Absent.* Sockets and clocks.

pub mod backup;
pub mod metrics;
mod observed;
mod observer;
mod remedy;
mod report;
mod rules;
mod summary;
#[cfg(test)]
mod tests;
pub mod text;

pub use observed::{Certificate, Inspection, Observed, clock_offset};
pub use observer::Observer;
pub use report::needs_action;
pub use rules::diagnose;
pub use summary::{Condition, Summary};
