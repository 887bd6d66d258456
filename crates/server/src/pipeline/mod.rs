//! The one way from a client's request to the store and the member, for every entry point.
//!
//! ```text
//!  gRPC, JSON, websockets, v2, peer port
//!    └─► Operation::admit: identify ─► authorize ─► rate limit ─► quota ─► Permit
//!                                                                            │
//!        Operation::end: audit ◄── execute (prefix limits at each write) ◄───┘
//! ```
//!
//! *Invariants.*
//! 1. An entry point holds a [`Pipeline`], which has neither the store nor the member. Only a
//!    [`Permit`] leads to them, and only an [`Operation`] makes one.
//! 2. An operation that has begun gets a line in the audit log however it ends, with the user that
//!    authorization found.
//! 3. Limits are checked after permissions, so their refusals tell strangers nothing.
//!
//! *Absent.* Probes of health, metrics and versions, which need no user: `http::Probes`.

mod authorize;
mod operation;
mod permit;

use std::sync::Arc;

use base::{ClusterId, MemberId};
use telemetry::metrics::Metrics;
use telemetry::trace::slow;
use tokio::sync::watch;

use crate::api::Api;
use crate::core::{Options, Phase};
use crate::pool::Pool;

pub(crate) use authorize::{Authority, Verdict};
pub(crate) use operation::Operation;
pub(crate) use permit::Permit;

/// What an entry point may use before a request is admitted.
#[derive(Clone)]
pub(crate) struct Pipeline(Arc<Api>);

impl Pipeline {
    pub(crate) fn new(api: Arc<Api>) -> Self {
        Self(api)
    }

    pub(crate) fn options(&self) -> &Options {
        &self.0.options
    }

    pub(crate) fn metrics(&self) -> &Metrics {
        &self.0.metrics
    }

    /// The pool for short jobs.
    pub(crate) fn pool(&self) -> &Pool {
        &self.0.pool
    }

    /// The pool for long jobs.
    pub(crate) fn scans(&self) -> &Pool {
        &self.0.scans
    }

    pub(crate) fn is_memory_limited(&self) -> bool {
        self.0.memory.is_limited()
    }

    /// The phase of the process.
    pub(crate) fn phase(&self) -> watch::Receiver<Phase> {
        self.0.phase.clone()
    }

    /// Changes each time that streams which require a leader are to be ended.
    pub(crate) fn leaderless(&self) -> watch::Receiver<u64> {
        self.0.leaderless.clone()
    }

    pub(crate) fn has_leader(&self) -> bool {
        self.0.member.status().leader != MemberId::NONE
    }

    pub(crate) fn is_learner(&self) -> bool {
        self.0.member.is_learner()
    }

    pub(crate) fn cluster_id(&self) -> ClusterId {
        self.0.member.cluster_id()
    }

    /// Nanoseconds since 1970.
    pub(crate) fn unix_ns(&self) -> i64 {
        self.0.unix_ns()
    }

    /// Logs a request that took too long.
    pub(crate) fn log_slow(&self, request: &slow::Request<'_>) {
        request.log(&self.0.member, self.0.now());
    }
}
