//! The state that every part of the server shares: the member, its store, metrics and options.
//!
//! *Absent.* Authentication, the audit log and limits: `api`, which is built on this.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use base::{Clock, MemberId, Moment, RequestIds, Revision, Rng};
use config::{Config, Gate};
use member::Member;
use node::requests::{Rejected, watch};
use proto::etcdserverpb::{InternalRaftRequest, ResponseHeader};
use store::{Operation, Response, Shared};
use telemetry::metrics::Metrics;
use telemetry::trace::timing;
use tokio::sync;

use crate::Capacities;
use crate::damage::DamageReporter;
use crate::pool::Pool;
use crate::reload::Live;

/// Shorter intervals of progress notifications are raised to this one, as in etcd.
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);
const PROGRESS_INTERVAL_DEFAULT: Duration = Duration::from_secs(600);

/// The flags about requests.
#[derive(Debug, Clone)]
pub(crate) struct Options {
    pub(crate) receive_bytes_max: usize,
    pub(crate) request_bytes_max: usize,
    pub(crate) txn_ops_max: usize,
    pub(crate) strict_reconfig_check: bool,
    /// What SIGHUP may change.
    pub(crate) live: Arc<Live>,
    pub(crate) request_timeout: Duration,
    pub(crate) election_timeout: Duration,
    pub(crate) heartbeat: Duration,
    pub(crate) fast_lease_keep_alive: bool,
    pub(crate) enable_grpc_gateway: bool,
    pub(crate) enable_v2: bool,
    /// Whether calls are measured one by one (`--metrics extensive`).
    pub(crate) are_calls_timed: bool,
    /// Feature gates: name, stage, whether it is open.
    pub(crate) gates: Vec<(&'static str, &'static str, bool)>,
    /// Whether profiles are offered.
    pub(crate) profiles: bool,
    pub(crate) watch: watch::Limits,
    pub(crate) capacities: Capacities,
}

impl Options {
    pub(crate) fn of(config: &Config, capacities: Capacities, live: Arc<Live>) -> Self {
        let bytes = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        let progress_interval = match config.watch_progress_notify_interval {
            Duration::ZERO => PROGRESS_INTERVAL_DEFAULT,
            given => given.max(PROGRESS_INTERVAL_MIN),
        };
        Self {
            receive_bytes_max: config.receive_bytes_max(),
            request_bytes_max: bytes(config.max_request_bytes),
            txn_ops_max: bytes(config.max_txn_ops),
            strict_reconfig_check: config.strict_reconfig_check,
            live,
            capacities,
            request_timeout: config.request_timeout(),
            election_timeout: Duration::from_millis(config.election_timeout_ms),
            heartbeat: Duration::from_millis(config.heartbeat_interval_ms),
            enable_grpc_gateway: config.enable_grpc_gateway,
            enable_v2: config.enable_v2,
            are_calls_timed: config.times_calls(),
            fast_lease_keep_alive: config.gate(Gate::FastLeaseKeepAlive),
            gates: Gate::ALL
                .iter()
                .map(|gate| (gate.name(), gate.stage(), config.gate(*gate)))
                .collect(),
            profiles: config.serves_profiles(),
            watch: watch::Limits {
                progress_interval,
                fragment_bytes: config.receive_bytes_max(),
                header: Default::default(),
            },
        }
    }
}

/// The phase of the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Serving,
    /// No new connection; requests end, streams are ended.
    Stopping,
}

/// The notifications that open streams wait for.
pub(crate) struct Notifications {
    pub(crate) leaderless: sync::watch::Receiver<u64>,
    pub(crate) phase: sync::watch::Receiver<Phase>,
    pub(crate) rights: sync::watch::Receiver<()>,
}

/// The member, its state and its counters.
pub(crate) struct Core {
    pub(crate) member: Member,
    pub(crate) store: Arc<Shared>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) options: Options,
    pub(crate) lease_ids: RequestIds,
    /// Runs short jobs of a bounded size, so that none waits long for another.
    pub(crate) pool: Pool,
    /// Runs sorts and walks over many keys.
    pub(crate) scans: Pool,
    /// Hashes the database, which may take minutes.
    pub(crate) hashes: Pool,
    pub(crate) damage: DamageReporter,
    /// Changes each time that streams which require a leader are to be ended.
    pub(crate) leaderless: sync::watch::Receiver<u64>,
    pub(crate) phase: sync::watch::Receiver<Phase>,
    /// Changes whenever permissions may have changed.
    pub(crate) rights: sync::watch::Receiver<()>,
    /// When the member started, in milliseconds since 1970.
    pub(crate) started_ms: u64,
    seeds: AtomicU64,
}

impl Core {
    pub(crate) fn new(
        member: Member,
        clock: Arc<dyn Clock>,
        metrics: Arc<Metrics>,
        options: Options,
        notifications: Notifications,
        damage: DamageReporter,
    ) -> Self {
        let Notifications { leaderless, phase, rights } = notifications;
        let started_ms = clock.unix_ms();
        Self {
            lease_ids: RequestIds::new(member.id(), started_ms),
            store: member.store_arc(),
            pool: Pool::new("read", options.capacities.read_threads),
            scans: Pool::new("scan", options.capacities.scan_threads),
            hashes: Pool::new("hash", options.capacities.scan_threads),
            damage,
            member,
            clock,
            metrics,
            options,
            leaderless,
            phase,
            rights,
            started_ms,
            seeds: AtomicU64::new(started_ms),
        }
    }

    /// Time now.
    pub(crate) fn now(&self) -> Moment {
        self.clock.now()
    }

    /// Nanoseconds since 1970.
    pub(crate) fn unix_ns(&self) -> i64 {
        i64::try_from(self.clock.unix_ms()).unwrap_or(i64::MAX).saturating_mul(1_000_000)
    }

    /// Randomness for one stream.
    pub(crate) fn rng(&self) -> Rng {
        Rng::new(self.seeds.fetch_add(1, Ordering::Relaxed))
    }

    /// Completes the header of a response, which has only the revision; 0 stands for the newest.
    pub(crate) fn fill(&self, header: &mut Option<ResponseHeader>) {
        let revision = header.as_ref().map_or(0, |header| header.revision);
        let revision = if revision == 0 { self.store.revision() } else { Revision(revision) };
        *header = Some(self.member.header(revision));
    }

    /// The header of a response from the newest state.
    pub(crate) fn header(&self) -> ResponseHeader {
        self.member.header(self.store.revision())
    }

    /// Proposes, and waits until it is applied.
    pub(crate) fn propose(
        &self,
        request: InternalRaftRequest,
    ) -> impl Future<Output = Result<Response, Rejected>> + Send + '_ {
        let mut proposal = Proposal {
            core: self,
            operation: Operation::of(&request),
            began: Instant::now(),
            is_failed: true,
            is_proposed: None,
        };
        let proposed = self.member.propose(request);
        async move {
            let result = proposed.await;
            timing::note_proposal(
                proposal.began,
                result.as_ref().ok().map(|applied| applied.steps),
            );
            let result = result.map(|applied| applied.response);
            proposal.ended(&result);
            result
        }
    }

    /// Waits for the read index: the published view is then as new as the cluster is now.
    pub(crate) async fn read_index(&self) -> Result<(), Rejected> {
        let began = Instant::now();
        let confirmed = self.member.read_index().await;
        timing::note_confirmed(began);
        match &confirmed {
            Ok(()) | Err(Rejected::Stopped) => {}
            Err(Rejected::Timeout) => self.metrics.reads_slow.increment(),
            Err(_) => self.metrics.reads_failed.increment(),
        }
        confirmed
    }
}

/// A proposal that is waited for. It is counted when the wait ends, also when the client goes.
struct Proposal<'a> {
    core: &'a Core,
    operation: Option<Operation>,
    began: Instant,
    is_failed: bool,
    /// Whether it was proposed; not known when its client goes before the result.
    is_proposed: Option<bool>,
}

impl Proposal<'_> {
    fn ended(&mut self, result: &Result<Response, Rejected>) {
        self.is_failed = matches!(
            result,
            Err(Rejected::Timeout
                | Rejected::TimeoutLeaderFail
                | Rejected::TimeoutConnectionLost
                | Rejected::DeadlineExceeded)
        );
        // Without a leader nothing can be proposed.
        self.is_proposed = Some(!matches!(result, Err(Rejected::DeadlineExceeded)));
    }
}

impl Drop for Proposal<'_> {
    fn drop(&mut self) {
        let metrics = &self.core.metrics;
        if self.is_failed {
            metrics.proposals_failed.increment();
        }
        if let Some(operation) = self.operation {
            let has_leader = || self.core.member.status().leader != MemberId::NONE;
            let is_proposed = self.is_proposed.unwrap_or_else(has_leader);
            metrics.requested(operation, is_proposed, self.began.elapsed());
        }
    }
}
