//! Starts a member, serves until it is asked to stop or fails, and stops it in order.
//!
//! ```text
//!  config ─► data directory ─► listeners bound ─► members found (bootstrap) ─► Member::start
//!         ─► peer port served ─► published ─► client ports served ─► ready ─► … ─► stop requested
//!         ─► leadership transferred, streams ended ─► connections closed ─► Member::stop
//! ```
//!
//! *Invariants.* A client's connection is accepted only when the member can serve it.
//!
//! *Absent.* Everything process-wide (signals, exit codes, systemd): see `command`.
//!
//! *Contract.* `server/embed/etcd.go` of etcd v3.7.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use base::Clock;
use config::Config;
use discovery::bootstrap::Bootstrapped;
use discovery::{NotJoined, bootstrap, old_peers};
use member::clock::SystemClock;
use member::{Member, MemberConfig, Network};
use net::{Executors, Gate, Gates, Listener};
use process::directory;
use process::ports::{self, Bound, Port};
use process::tls::Tls;
use storage::datadir::DataDir;
use storage::disk::Real;
use telemetry::log;
use telemetry::metrics::{Measured, Metrics};
use telemetry::observer::Reporter;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use worker::bootstrap::StartError;

use crate::acceptor::Acceptor;
use crate::api::{Api, Guards};
use crate::connection::Service;
use crate::core::{Core, Notifications, Options, Phase};
use crate::damage::DamageReporter;
use crate::peer_port::{self, PeerPort};
use crate::reload::{self, Live};
use crate::ticker::Ticker;
use crate::{
    Capacities, background, cluster, compaction, corruption, limits, memory, native, reclaim,
    startup,
};

/// How long a member whose start has failed may take to close its files.
const CLOSE_MAX: Duration = Duration::from_secs(1);

/// Polls without a leader after which streams that want one are ended.
const LEADERLESS_POLLS: u32 = 3;

/// How often to look for the cluster's version, and for how long.
const VERSION_POLL: Duration = Duration::from_millis(1);
const VERSION_WAIT_MAX: Duration = Duration::from_secs(1);

/// etcd's error for a member whose data directory is useless now.
const REMOVED: &str = "the member has been permanently removed from the cluster";

/// How the caller of [`serve`] controls and observes the member.
pub(crate) struct Control<'a> {
    /// The member stops when the sender is dropped.
    pub(crate) stop: oneshot::Receiver<Infallible>,
    /// Makes the member read its configuration file again.
    pub(crate) reload: Arc<Notify>,
    /// Called when the member reaches a stage.
    pub(crate) report: &'a mut dyn FnMut(Stage),
}

/// The stages of a start, in their order.
pub(crate) enum Stage {
    /// The member knows its cluster.
    Bootstrapped,
    /// Its data directory is open and its threads run.
    Started(Started),
    /// It serves clients.
    Ready,
}

/// A member that has started, and what has to be closed after it.
pub(crate) struct Started {
    pub(crate) member: Member,
    /// For clients and for peers.
    pub(crate) executors: [Arc<Executors>; 2],
    pub(crate) client_addresses: Vec<String>,
    pub(crate) peer_addresses: Vec<String>,
}

/// Why [`serve`] has returned.
pub(crate) enum Ended {
    /// The caller asked for it.
    Stopped,
    /// The member was removed from the cluster.
    Removed,
    /// The member cannot continue after this error. It has not been stopped in order.
    Fatal(String),
    /// The cluster is full, and the configuration asks for a proxy in that case.
    Proxy,
}

/// Runs a member. The error is the reason why it could not start.
pub(crate) async fn serve(
    config: &mut Config,
    capacities: Capacities,
    mut control: Control<'_>,
) -> Result<Ended, String> {
    let prepared = tokio::select! {
        prepared = Prepared::prepare(config) => prepared?,
        _ = &mut control.stop => return Ok(Ended::Stopped),
    };
    let config = &*config;
    let client = peer::Client::new(Arc::clone(&prepared.network.dial), config.peer_dial_timeout());
    let bootstrap = bootstrap::bootstrap(config, &client, prepared.is_initialized);
    let bootstrapped = tokio::select! {
        bootstrapped = bootstrap => match bootstrapped {
            Ok(bootstrapped) => bootstrapped,
            Err(NotJoined::Full(_)) if config.discovery_fallback == "proxy" => {
                return Ok(Ended::Proxy);
            }
            Err(NotJoined::Full(reason) | NotJoined::Failed(reason)) => return Err(reason),
        },
        _ = &mut control.stop => return Ok(Ended::Stopped),
    };
    (control.report)(Stage::Bootstrapped);
    let live = Arc::clone(&prepared.live);
    let starting = prepared.start(config, &capacities, bootstrapped, &client, &mut control.stop);
    let Some(running) = starting.await? else { return Ok(Ended::Stopped) };
    let store = Arc::clone(&running.api.store);
    tokio::spawn(reload::follow(Arc::clone(&control.reload), config.clone(), live, store));
    (control.report)(Stage::Started(running.started()));
    Ok(running.run(config, control).await)
}

/// What is prepared before a member starts: its directory, its ports.
struct Prepared {
    directory: DataDir,
    is_initialized: bool,
    live: Arc<Live>,
    guards: Guards,
    /// The slots of clients' connections.
    gate: Gate,
    clients: Vec<(Listener, Port)>,
    peer_port: Arc<PeerPort>,
    peer_addresses: Vec<String>,
    /// The executors of other members' connections.
    peer_executors: Executors,
    network: Network,
    failed: mpsc::Sender<String>,
    failures: mpsc::Receiver<String>,
}

impl Prepared {
    /// Checks the directory, binds all ports, finds the other members and accepts their
    /// connections.
    async fn prepare(config: &mut Config) -> Result<Self, String> {
        let text = |error: &dyn std::fmt::Display| error.to_string();
        let directory = startup::directory(config);
        let live = Arc::new(Live::of(config)?);
        directory::check(&directory)?;
        let gates = Gates::from_descriptor_limit().map_err(|error| text(&error))?;
        let tls = Tls::prepare(config, &gates)?;
        let Bound { peers, clients } = ports::all(config, &tls)?;
        let is_initialized = startup::is_initialized(&Real, &directory)?;
        if !is_initialized {
            startup::check_new(&Real, &directory, config)?;
        }
        let guards = Guards::new(config)?;
        discovery::prepare(config, is_initialized, directory.wal()).await?;
        startup::log_start(config, &directory, is_initialized);
        let (failed, failures) = mpsc::channel(1);
        let peer_executors = Executors::start_named("peer", 1).map_err(|error| text(&error))?;
        let peer_port = Arc::new(PeerPort::new(gates.questions, startup::peer_timeouts(config)));
        let peer_addresses = peers.iter().map(|peer| peer.address().to_owned()).collect();
        for listener in peers {
            let executor = peer_executors.next().clone();
            peer_port.accept(listener, gates.peers.clone(), executor, failed.clone());
        }
        let network =
            startup::network(config, tls.dial(config)?, peer_executors.next().handle().clone());
        Ok(Self {
            directory,
            is_initialized,
            live,
            guards,
            gate: gates.clients,
            clients,
            peer_port,
            peer_addresses,
            peer_executors,
            network,
            failed,
            failures,
        })
    }

    /// Starts the member and its background tasks. `None` if a stop was requested before that.
    async fn start(
        self,
        config: &Config,
        capacities: &Capacities,
        bootstrapped: Bootstrapped,
        client: &peer::Client,
        stop: &mut oneshot::Receiver<Infallible>,
    ) -> Result<Option<Running>, String> {
        let executors =
            Executors::start(capacities.executors).map_err(|error| error.to_string())?;
        let directory = self.directory.clone();
        let plan = startup::member(config, self.directory, bootstrapped, self.network);
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::start());
        let metrics = Arc::new(Metrics::default());
        let thresholds = Arc::clone(&self.live.thresholds);
        let (changed, rights) = watch::channel(());
        let auditor = self.guards.auditor.clone();
        let observer = Arc::new(Reporter {
            metrics: Arc::clone(&metrics),
            thresholds,
            rights: changed,
            on_lease_expiry: Box::new(move |lease| {
                auditor.iter().for_each(|it| it.lease_expired(lease))
            }),
        });
        let disk = Arc::new(Measured::new(Arc::new(Real), &directory, Arc::clone(&metrics)));
        let start = |plan| Member::start(plan, disk.clone(), clock.clone(), observer.clone());
        let member = tokio::select! {
            // Only the wait for other members can be interrupted.
            biased;
            member = start_member(plan, start, client, &self.peer_port) => member?,
            _ = stop => return Ok(None),
        };
        startup::log_started(config, &member);

        let (phase, phases) = watch::channel(Phase::Serving);
        let (leaderless, lost) = watch::channel(0);
        let options = Options::of(config, capacities.clone(), self.live);
        let election = options.election_timeout;
        let notifications = Notifications { leaderless: lost, phase: phases, rights };
        let (damage, damages) = DamageReporter::new();
        let core =
            Arc::new(Core::new(member.clone(), clock, metrics, options, notifications, damage));
        let api = Arc::new(Api::new(
            Arc::clone(&core),
            self.guards,
            memory::limit(config),
            executors.all(),
        ));
        let service = Arc::new(Service::new(Arc::clone(&api), config));
        tokio::spawn(watch_leader(member.clone(), leaderless, election));
        tokio::spawn(background::hasten_election(member.clone(), config.clone()));
        tokio::spawn(background::ask_versions(member.clone()));
        cluster::start(&core, config);
        if config.auto_disarm_nospace {
            let file = DataDir::new(&config.data_dir).quota_alarm();
            tokio::spawn(reclaim::run(Arc::clone(&core), file));
        }
        corruption::start(&core, config);
        if let Some(limits) = &api.limits {
            limits::start(limits, &core);
        }
        if config.enable_v2 {
            native::start(&api.native, &core);
        }
        let has_data = self.is_initialized && !member.status().is_damaged;
        if has_data
            && config.gate(config::Gate::InitialCorruptCheck)
            && let Err(reason) = corruption::check_before_serving(&core).await
        {
            // Closes the files, for a program that goes on after a failed start.
            let _timed_out = tokio::time::timeout(CLOSE_MAX, member.stop()).await;
            return Err(reason);
        }
        if self.is_initialized {
            let failed = self.failed.clone();
            tokio::spawn(background::detect_foreign_cluster(member, config.clone(), failed));
        }
        let (open, all_closed) = mpsc::channel(1);
        let (gate, failed) = (self.gate, self.failed);
        let acceptor = Acceptor { service, executors: Arc::new(executors), gate, open, failed };
        self.peer_port.open(Arc::clone(&api));
        peer_port::log_serving(&self.peer_addresses);
        Ok(Some(Running {
            api,
            acceptor,
            clients: self.clients,
            failures: self.failures,
            phase,
            all_closed,
            damages,
            peer_addresses: self.peer_addresses,
            peer_executors: Arc::new(self.peer_executors),
        }))
    }
}

/// Starts the member. If its directory belongs to a cluster from before etcd 3.5, that happens only
/// after the other members have reported newer versions.
async fn start_member(
    plan: MemberConfig,
    start: impl Fn(MemberConfig) -> Result<Member, StartError>,
    client: &peer::Client,
    peer_port: &PeerPort,
) -> Result<Member, String> {
    let others = match start(plan.clone()) {
        Err(StartError::PeersUnconfirmed(others)) => others,
        result => return result.map_err(|error| error.to_string()),
    };
    let others: Vec<_> = others.into_iter().map(|other| (other.id, other.peer_urls)).collect();
    peer_port.report_version();
    old_peers::confirm(client, &others).await?;
    start(MemberConfig { are_peers_confirmed: true, ..plan }).map_err(|error| error.to_string())
}

/// A member that has started.
struct Running {
    api: Arc<Api>,
    acceptor: Acceptor,
    clients: Vec<(Listener, Port)>,
    failures: mpsc::Receiver<String>,
    phase: watch::Sender<Phase>,
    /// Closes with the last connection of a client.
    all_closed: mpsc::Receiver<()>,
    /// Damage that requests have found in the database.
    damages: mpsc::Receiver<String>,
    peer_addresses: Vec<String>,
    peer_executors: Arc<Executors>,
}

impl Running {
    fn started(&self) -> Started {
        let clients = self.clients.iter().map(|(listener, _)| listener.address().to_owned());
        Started {
            member: self.api.member.clone(),
            executors: [Arc::clone(&self.acceptor.executors), Arc::clone(&self.peer_executors)],
            client_addresses: clients.collect(),
            peer_addresses: self.peer_addresses.clone(),
        }
    }

    /// Serves until there is a reason to stop, and then stops in order.
    async fn run(mut self, config: &Config, mut control: Control<'_>) -> Ended {
        let member = self.api.member.clone();
        let is_early = |(_, port): &(Listener, Port)| *port == Port::Metrics;
        let (metrics, clients): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.clients).into_iter().partition(is_early);
        for (listener, port) in metrics {
            self.acceptor.accept(listener, port);
        }
        self.clients = clients;
        let mut is_settled = false;
        let end = loop {
            tokio::select! {
                () = wait_published(&member), if !is_settled => {
                    is_settled = true;
                    self.open(config);
                    (control.report)(Stage::Ready);
                }
                line = member.fatal() => break Ended::Fatal(line),
                Some(line) = self.failures.recv() => break Ended::Fatal(line),
                Some(damage) = self.damages.recv() => member.report_damage(&damage),
                () = member.removed() => break Ended::Removed,
                _ = &mut control.stop => break Ended::Stopped,
            }
        };
        let Self { api, acceptor, phase, mut all_closed, .. } = self;
        // Requests in progress end on them.
        let _executors = Arc::clone(&acceptor.executors);
        drop(acceptor);
        if let Ended::Fatal(_) = end {
            return end;
        }
        if let Ended::Removed = end {
            log::warn("server error").field("error", REMOVED).emit();
            log::warn("data-dir used by this member must be removed").emit();
        }
        startup::log_closing(config, "closing etcd server");
        tokio::select! {
            () = stop(&phase, &mut all_closed, &member) => {
                if let Some(auditor) = &api.auditor {
                    auditor.flush();
                }
                startup::log_closing(config, "closed etcd server");
            }
            // A worker that failed does not report that it has stopped.
            line = member.fatal() => return Ended::Fatal(line),
        }
        end
    }

    /// Opens the client ports.
    fn open(&mut self, config: &Config) {
        startup::log_published(config, &self.api.member);
        if config.enable_v2 {
            crate::v2::warn_if_open(&self.api);
        }
        log::info("ready to serve client requests").emit();
        for (listener, port) in self.clients.drain(..) {
            startup::log_serving(&listener, port);
            self.acceptor.accept(listener, port);
        }
        tokio::spawn(compaction::run(Arc::clone(&self.api), self.api.options.live.retention()));
    }
}

/// Transfers leadership, ends streams, waits for requests, closes the member's files.
async fn stop(phase: &watch::Sender<Phase>, all_closed: &mut mpsc::Receiver<()>, member: &Member) {
    phase.send_replace(Phase::Stopping);
    // Nothing is ever sent: the channel closes with the last connection. Open requests get as long
    // as in etcd.
    let drained = tokio::time::timeout(member.request_timeout(), all_closed.recv());
    // At the same time, so that the cluster need not wait for this member's clients.
    let (drained, ()) = tokio::join!(drained, member.hand_over());
    if drained.is_err() {
        log::warn("connections are cut off: their requests did not end in time").emit();
    }
    member.stop().await;
}

/// Waits until this member is published and, if that comes soon, the cluster version is decided:
/// then the first client gets the same version as all later ones.
async fn wait_published(member: &Member) {
    member.published().await;
    let version = async {
        while member.store().cluster_version().is_none() {
            tokio::time::sleep(VERSION_POLL).await;
        }
    };
    // Without it the member serves all the same, as etcd does.
    let _undecided = tokio::time::timeout(VERSION_WAIT_MAX, version).await;
}

/// Counts the polls without a leader, and notifies streams that require one.
async fn watch_leader(member: Member, leaderless: watch::Sender<u64>, election: Duration) {
    let mut polls = 0;
    let ticker = Ticker::every(election);
    loop {
        ticker.tick().await;
        let has_leader = member.status().leader != base::MemberId::NONE;
        polls = if has_leader { 0 } else { polls + 1 };
        if polls >= LEADERLESS_POLLS {
            leaderless.send_modify(|times| *times += 1);
        }
    }
}
