//! The checkers for the properties that every run must have, one per file.
//!
//! Some checkers observe the run as it happens ([`raft`], [`promises`], [`state`], [`bounds`]). The
//! others check the complete [`crate::history::History`] afterwards.
//!
//! *Invariants.* 1. Checkers use their own model of the API ([`model`]), not the code under test.
//! 2. Runs with deliberate bugs use the same checkers and the same bounds.
//!
//! *Absent.* Liveness: the world checks progress itself.

pub mod access;
pub mod backlogs;
pub mod bounds;
pub mod identities;
pub mod leases;
pub mod linearizable;
pub mod locks;
pub mod model;
pub mod promises;
pub mod raft;
pub mod revisions;
pub mod rights;
pub mod state;
pub mod watch;

use std::fmt;

/// A violated property.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The name of the checker that found the violation.
    pub checker: &'static str,
    /// A one-line description of the violation.
    pub what: String,
}

impl Violation {
    /// Creates a violation found by `checker`.
    pub fn new(checker: &'static str, what: impl Into<String>) -> Self {
        Self { checker, what: what.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.checker, self.what)
    }
}
