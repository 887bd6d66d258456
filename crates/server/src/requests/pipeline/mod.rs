//! The request pipeline: the only path from any entry point to the store and the member.
//!
//! ```text
//!  gRPC, JSON, websockets, v2, peer port, local socket
//!    └─► Operation::admit: identify ─► authorize ─► rate limit ─► quota ─► Permit
//!                                                                            │
//!        Operation::end: audit ◄── execute (prefix limits at each write) ◄───┘
//! ```
//!
//! *Invariants.*
//! 1. An entry point holds a [`Pipeline`], which exposes neither the store nor the member. Only a
//!    [`Permit`] lends them, with a check, and only an [`Operation`] issues a permit.
//! 2. Every operation that has begun gets an audit line, however it ends. The line names the user
//!    that authorization identified.
//! 3. Limits are checked after permissions, so limit errors reveal nothing to unauthorized callers.
//!
//! *Absent.* Health, metrics and version probes need no user, and are served by `http::Probes`.

mod local;
mod operation;
mod permit;
mod watchers;
mod write;

use std::sync::Arc;

use base::{ClusterId, MemberId, RequestIds};
use proto::etcdserverpb::ResponseHeader;
use telemetry::metrics::Metrics;
use telemetry::trace::slow;
use tokio::sync::watch;

use crate::access::auth::Authenticator;
use crate::requests::api::Api;
use crate::resources::pool::Pool;
use crate::state::core::{Options, Phase};

pub(crate) use operation::{Authority, Operation, Verdict};
pub(crate) use permit::{Permit, V2Check};
pub(crate) use watchers::WatchPermit;
pub(crate) use write::{answer, check_plan};

/// The part of the server that an entry point may use before a request is admitted.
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

    pub(crate) fn authenticator(&self) -> &Authenticator {
        &self.0.auth
    }

    pub(crate) fn lease_ids(&self) -> &RequestIds {
        &self.0.lease_ids
    }

    /// The pool for short jobs.
    pub(crate) fn pool(&self) -> &Pool {
        &self.0.pool
    }

    /// The pool for long jobs.
    pub(crate) fn scans(&self) -> &Pool {
        &self.0.scans
    }

    /// Whether somebody views this member's traffic.
    pub(crate) fn is_observed(&self) -> bool {
        self.0.top.is_active()
    }

    pub(crate) fn is_memory_limited(&self) -> bool {
        self.0.memory.is_limited()
    }

    /// A receiver that reports when the server starts to shut down.
    pub(crate) fn phase(&self) -> watch::Receiver<Phase> {
        self.0.phase.clone()
    }

    /// A receiver that changes whenever streams that require a leader must be closed.
    pub(crate) fn leaderless(&self) -> watch::Receiver<u64> {
        self.0.leaderless.clone()
    }

    /// A guard that delays a stop while a keepalive stream is open.
    pub(crate) fn keepalive_guard(&self) -> watch::Receiver<()> {
        self.0.keepalive_streams.subscribe()
    }

    /// A guard that delays a stop until the key of a lock's waiter is retained or deleted.
    pub(crate) fn lock_guard(&self) -> watch::Receiver<()> {
        self.0.guarded_keys.subscribe()
    }

    pub(crate) fn has_leader(&self) -> bool {
        let status = self.0.member.status();
        status.leader != MemberId::NONE || status.is_electing
    }

    pub(crate) fn serves_clients(&self) -> bool {
        self.0.serves_clients()
    }

    pub(crate) fn cluster_id(&self) -> ClusterId {
        self.0.member.cluster_id()
    }

    /// A response header with revision 0.
    pub(crate) fn header(&self) -> ResponseHeader {
        ResponseHeader { revision: 0, ..self.0.header() }
    }

    /// The current time in nanoseconds since the Unix epoch.
    pub(crate) fn unix_ns(&self) -> i64 {
        self.0.unix_ns()
    }

    /// Logs a request that took too long.
    pub(crate) fn log_slow(&self, request: &slow::Request<'_>) {
        request.log(&self.0.member, self.0.now());
    }
}
