//! Checks every order of events in small worlds, up to stated bounds.
//!
//! A `World` is a state, the steps that are possible in it, and the checks that each step makes.
//! `explore` visits all states breadth first, so a counterexample is a shortest one. `replay`
//! repeats a counterexample from its text. `worlds::all` lists the searches, each with its bounds
//! and the mutants that it must find.
//!
//! ```text
//! cargo run --release -p search --features mutants -- quick
//! ```
//!
//! *Invariants.* A search passes only if it has visited every state within its bounds, and has
//! reached every situation that its checks are about.
//!
//! *Absent.* Random choices, and any claim beyond the bounds.

#![cfg(feature = "mutants")]

mod engine;
mod fingerprint;
mod table;
mod world;
pub mod worlds;

pub use engine::{Counterexample, Limits, Outcome, Report, explore, replay};
pub use fingerprint::{Fingerprinted, fingerprint};
pub use table::{Search, Size, Start};
pub use world::{Reached, Violation, World};
