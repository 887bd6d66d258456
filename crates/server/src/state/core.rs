//! The state that every part of the server shares: the member, its store, metrics and options.
//!
//! *Absent.* Authentication, the audit log and the limits are in `api`, which wraps this state.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use base::{Clock, MemberId, Moment, RequestIds, Revision, Rng};
use config::{Config, Gate};
use member::Member;
use node::requests::{Rejected, watch};
use node::start::TokenHash;
use proto::etcdserverpb::{InternalRaftRequest, ResponseHeader};
use store::{Operation, Response, Shared};
use telemetry::metrics::Metrics;
use telemetry::trace::timing;
use tokio::sync;

use crate::resources::pool::Pool;
use crate::settings::capacities::Capacities;
use crate::settings::reload::Live;
use crate::state::damage::DamageReporter;
use crate::state::diverged::Divergence;

/// Few threads explore keys, so that they leave the other cores to the cluster's clients. There are
/// two, so that one slow search does not block all others.
const EXPLORE_THREADS: usize = 2;

/// The minimum interval of watch progress notifications. As in etcd, shorter settings are raised to
/// it.
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The settings from the flags that affect how requests are served.
#[derive(Debug, Clone)]
pub(crate) struct Options {
    pub(crate) receive_bytes_max: usize,
    pub(crate) max_request_bytes: usize,
    pub(crate) max_txn_ops: usize,
    pub(crate) strict_reconfig_check: bool,
    /// The settings that SIGHUP can reload.
    pub(crate) live: Arc<Live>,
    pub(crate) request_timeout: Duration,
    pub(crate) election_timeout: Duration,
    pub(crate) heartbeat: Duration,
    pub(crate) enable_grpc_gateway: bool,
    /// The settings of the web console, if it is enabled.
    pub(crate) console: Option<webapp::App>,
    pub(crate) enable_v2: bool,
    /// Whether the duration of each call is recorded (`--metrics extensive`).
    pub(crate) are_calls_timed: bool,
    /// Whether `--restore-from` is set.
    pub(crate) has_restore_flag: bool,
    /// Whether `--replica` is set. It has no effect on a voter.
    pub(crate) has_replica_flag: bool,
    /// The hash of `--initial-cluster-token`.
    pub(crate) token: TokenHash,
    /// The feature gates, each with its name, its stage and whether it is enabled.
    pub(crate) gates: Vec<(&'static str, &'static str, bool)>,
    /// Whether the profiling endpoints are served.
    pub(crate) profiles: bool,
    pub(crate) watch: watch::Limits,
    pub(crate) early_progress: bool,
    pub(crate) capacities: Capacities,
}

impl Options {
    pub(crate) fn of(config: &Config, capacities: Capacities, live: Arc<Live>) -> Self {
        let bytes = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        let progress_interval =
            config.or_default(|it| it.watch_progress_notify_interval).max(PROGRESS_INTERVAL_MIN);
        Self {
            receive_bytes_max: config.receive_bytes_max(),
            max_request_bytes: bytes(config.max_request_bytes),
            max_txn_ops: bytes(config.max_txn_ops),
            strict_reconfig_check: config.strict_reconfig_check,
            live,
            capacities,
            request_timeout: config.request_timeout(),
            election_timeout: Duration::from_millis(config.election_timeout_ms),
            heartbeat: Duration::from_millis(config.heartbeat_interval_ms),
            enable_grpc_gateway: config.enable_grpc_gateway,
            console: config.enable_console.then_some(webapp::App {
                mode: webapp::Mode::Member,
                is_read_only: config.console_read_only,
            }),
            enable_v2: config.enable_v2,
            has_restore_flag: !config.restore.from.is_empty(),
            has_replica_flag: config.replica,
            token: TokenHash::of(&config.initial_cluster_token),
            are_calls_timed: config.times_calls(),
            gates: Gate::ALL
                .iter()
                .map(|gate| (gate.name(), gate.stage(), config.gate(*gate)))
                .collect(),
            profiles: config.serves_profiles(),
            early_progress: config.watch_progress_notify_early,
            watch: watch::Limits {
                progress_interval,
                fragment_bytes: config.receive_bytes_max(),
                header: Default::default(),
            },
        }
    }
}

/// Whether the server is serving or shutting down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Serving,
    /// No new connections are accepted. The open ones are served as usual.
    Closing,
    /// Connections are asked to close. Running requests finish.
    Stopping,
    /// HTTP/1 requests have finished, so gRPC connections without TLS get their GOAWAY too.
    Draining,
    /// The member is about to exit. Open-ended streams finish their work and end.
    WindingDown,
    /// The grace period is almost over. Streams are interrupted, and lock waiters leave their
    /// queues.
    Aborting,
}

impl Phase {
    /// Waits until the server is in this phase or a later one.
    pub(crate) async fn reached(self, current: &mut sync::watch::Receiver<Self>) {
        // An error means that the sender was dropped, so the server is past all phases.
        drop(current.wait_for(|phase| *phase >= self).await);
    }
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
    /// Runs short jobs of bounded size, so that no job waits long for another.
    pub(crate) pool: Pool,
    /// Runs short reads while they often wait for the disk.
    pub(crate) cold_reads: Pool,
    /// Runs sorts and scans over many keys.
    pub(crate) scans: Pool,
    /// Hashes the database, which may take minutes.
    pub(crate) hashes: Pool,
    /// Lists, sums and searches keys for `quorate.v1`.
    pub(crate) explorers: Pool,
    pub(crate) damage: DamageReporter,
    pub(crate) divergence: Divergence,
    pub(crate) progress_pacer: watch::ProgressPacer,
    /// Changes whenever streams that require a leader must be closed because there is no leader.
    pub(crate) leaderless: sync::watch::Receiver<u64>,
    pub(crate) phase: sync::watch::Receiver<Phase>,
    /// Changes whenever permissions may have changed.
    pub(crate) rights: sync::watch::Receiver<()>,
    /// The start time of the member, in milliseconds since the Unix epoch.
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
            lease_ids: RequestIds::new(member.id(), random_number()),
            store: member.store_arc(),
            pool: Pool::new("read", options.capacities.read_threads),
            cold_reads: Pool::new("cold", crate::settings::capacities::COLD_READ_THREADS),
            scans: Pool::new("scan", options.capacities.scan_threads),
            hashes: Pool::new("hash", options.capacities.scan_threads),
            explorers: Pool::new("explore", EXPLORE_THREADS),
            damage,
            divergence: Divergence::default(),
            progress_pacer: watch::ProgressPacer::default(),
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

    /// Whether this member is a voter or a replica. Other learners reject most requests.
    pub(crate) fn serves_clients(&self) -> bool {
        self.options.has_replica_flag || !self.member.is_learner()
    }

    /// The current time on the member's clock.
    pub(crate) fn now(&self) -> Moment {
        self.clock.now()
    }

    /// The current time in nanoseconds since the Unix epoch.
    pub(crate) fn unix_ns(&self) -> i64 {
        i64::try_from(self.clock.unix_ms()).unwrap_or(i64::MAX).saturating_mul(1_000_000)
    }

    /// A new random number generator for one stream.
    pub(crate) fn rng(&self) -> Rng {
        Rng::new(self.seeds.fetch_add(1, Ordering::Relaxed))
    }

    /// Fills in a response header that has only a revision. Revision 0 means the current revision.
    pub(crate) fn fill(&self, header: &mut Option<ResponseHeader>) {
        let revision = header.as_ref().map_or(0, |header| header.revision);
        let revision = if revision == 0 { self.store.revision() } else { Revision(revision) };
        *header = Some(self.member.header(revision));
    }

    /// A response header with the current revision.
    pub(crate) fn header(&self) -> ResponseHeader {
        self.member.header(self.store.revision())
    }

    /// Proposes a request and waits until it has been applied.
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

    /// Waits for a read index. Afterwards the published view includes every write that was
    /// committed before this call.
    pub(crate) async fn read_index(&self) -> Result<(), Rejected> {
        self.measure_read(self.member.read_index()).await
    }

    /// Like [`Self::read_index`], but waits at most for the request timeout.
    pub(crate) async fn bounded_read_index(&self) -> Result<(), Rejected> {
        self.measure_read(self.member.with_request_timeout(self.member.read_index())).await
    }

    /// Awaits a read index, and records its duration and its outcome.
    async fn measure_read(
        &self,
        read_index: impl Future<Output = Result<(), Rejected>>,
    ) -> Result<(), Rejected> {
        let began = Instant::now();
        let confirmed = read_index.await;
        timing::note_confirmed(began);
        match &confirmed {
            Ok(()) | Err(Rejected::Stopped) => {}
            Err(Rejected::Timeout) => self.metrics.reads_slow.increment(),
            Err(_) => self.metrics.reads_failed.increment(),
        }
        confirmed
    }
}

/// A pending proposal. Its metrics are recorded on drop, so a client that disconnects is counted
/// too.
struct Proposal<'a> {
    core: &'a Core,
    operation: Option<Operation>,
    began: Instant,
    is_failed: bool,
    /// Whether the request reached raft. `None` if the client disconnects before the result.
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
        // `DeadlineExceeded` means that there was no leader to propose to.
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

/// The number from which a generator of request or lease IDs counts up.
pub(crate) fn random_number() -> u64 {
    u64::from_le_bytes(random())
}

/// Returns cryptographically secure random bytes.
pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    let filled = platform::fill_random(&mut bytes);
    filled.expect("the system provides random bytes through getrandom or /dev/urandom");
    bytes
}
