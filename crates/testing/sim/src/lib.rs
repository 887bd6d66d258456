//! A deterministic simulator: runs whole clusters in one thread from a seed, and checks them.
//!
//! ```text
//!  seed ─► Plan ─► World ─► members (node, workers, store, storage on sim_disk disks)
//!                    │  ├─► links (the peer codec on a network that fails)
//!                    │  └─► clients (callers, watchers, keepers, through node::requests)
//!                    └────► History ─► checkers ─► Report
//! ```
//!
//! *Invariants.* 1. The same seed gives the same run, event for event. 2. Members run the code that
//! the server runs; only its caller and the timing differ.
//!
//! *Absent.* Sockets, threads, gRPC and HTTP, which `compat/` tests. The wall clock, except for the
//! runner's time limit.

mod agenda;
pub mod checkers;
mod clients;
mod clock;
pub mod coverage;
mod digest;
pub mod history;
mod links;
mod member;
#[cfg(feature = "mutants")]
pub mod mutants;
pub mod plan;
pub mod run;
pub mod runner;
pub mod scenarios;
pub mod tally;
pub mod world;
