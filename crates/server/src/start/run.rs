//! Starts a member, serves until it is asked to stop or fails, and then shuts it down gracefully.
//!
//! ```text
//!  config ─► data directory ─► listeners bound ─► members found (bootstrap) ─► Member::start
//!         ─► peer port served ─► published ─► client ports served ─► ready ─► … ─► stop requested
//!         ─► leadership transferred, requests finished ─► streams ended ─► Member::stop
//! ```
//!
//! *Invariants.* A client connection is accepted only when the member can serve it.
//!
//! *Absent.* Everything process-wide (signals, exit codes, systemd): see `command`.
//!
//! *Contract.* `server/embed/etcd.go` of etcd v3.7.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{Clock, Generation};
use config::Config;
use discovery::auto_join::Admin;
use discovery::old_peers;
use member::{Member, MemberConfig, Network};
use net::{Executors, Gate, Gates, Listener};
use node::start::{Nesting, Settings};
use platform::clock::SystemClock;
use process::directory;
use process::ports::{self, Bound, Port, PortError};
use process::tls::{Endpoint, Tls};
use storage::datadir::DataDir;
use storage::disk::Real;
use telemetry::metrics::{Measured, Metrics};
use telemetry::observer::Reporter;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use worker::bootstrap::StartError as OpenError;

use crate::access::auth::lasting;
use crate::features::{backup, corruption, exit_report};
use crate::ports::acceptor::Acceptor;
use crate::ports::connection::Service;
use crate::ports::local_socket::LocalSocket;
use crate::ports::peer_port::{self, PeerPort};
use crate::ports::stop;
use crate::requests::api::{Api, Guards};
use crate::requests::cluster;
use crate::requests::cluster::confirm::departure;
use crate::settings::capacities::Capacities;
use crate::settings::data_dir;
use crate::settings::refusal::Refusal;
use crate::settings::reload::{self, Live};
use crate::settings::start_error::{StartError, classify, file_error, open_error};
use crate::start::driver::{Driver, Next, Opening};
use crate::start::{force, liveness, nesting, promotion, removal, startup, witnesses};
use crate::state::core::{Core, Notifications, Options, Phase};
use crate::state::damage::DamageReporter;
use crate::tasks;

/// How long a member may take to close its files after a failed start.
const CLOSE_MAX: Duration = Duration::from_secs(1);

/// How often a starting member checks whether it is ready for clients.
const READY_POLL: Duration = Duration::from_millis(1);

/// How long a starting member waits for the cluster version to be decided.
const VERSION_WAIT_MAX: Duration = Duration::from_secs(1);

/// How the caller of [`serve`] controls and observes the member.
pub(crate) struct Control<'a> {
    /// The member stops when the sender is dropped.
    pub(crate) stop: oneshot::Receiver<Infallible>,
    /// If this is set when the member stops, it does not wait for clients to close connections.
    pub(crate) is_abrupt: Arc<AtomicBool>,
    /// A notification makes the member reload its configuration file.
    pub(crate) reload: Arc<Notify>,
    /// Called when the member reaches a stage of its start.
    pub(crate) report: &'a mut dyn FnMut(Stage),
}

/// The stages of a member's start, in order.
pub(crate) enum Stage {
    /// The member knows which cluster it belongs to.
    Bootstrapped,
    /// The data directory is open and the member's threads are running.
    Started(Started),
    /// The member serves clients.
    Ready,
}

/// A started member, its addresses, and the executors that must be stopped after it.
pub(crate) struct Started {
    pub(crate) member: Member,
    /// The executors of client connections and of peer connections.
    pub(crate) executors: [Arc<Executors>; 2],
    pub(crate) client_addresses: Vec<String>,
    pub(crate) peer_addresses: Vec<String>,
}

/// Why [`serve`] has returned.
pub(crate) enum Ended {
    /// The caller asked the member to stop.
    Stopped,
    /// The member was removed from the cluster.
    Removed,
    /// The member cannot continue after this error. It has not been shut down gracefully.
    Fatal(String),
    /// The cluster of the discovery URL is full, and `--discovery-fallback` asks for a proxy.
    Proxy,
}

/// Runs a member until it stops. Fails only if the member cannot start.
pub(crate) async fn serve(
    config: &mut Config,
    capacities: Capacities,
    mut control: Control<'_>,
) -> Result<Ended, StartError> {
    let mut prepared = tokio::select! {
        prepared = Prepared::prepare(config) => prepared?,
        _ = &mut control.stop => return Ok(Ended::Stopped),
    };
    let config = &*config;
    let client = peer::Client::new(Arc::clone(&prepared.network.dial), config.peer_dial_timeout());
    let opening = tokio::select! {
        next = prepared.bootstrap(config, &client) => match next? {
            Next::Open(opening) => opening,
            Next::Proxy => return Ok(Ended::Proxy),
            Next::Exit => return Ok(Ended::Removed),
        },
        _ = &mut control.stop => return Ok(Ended::Stopped),
    };
    (control.report)(Stage::Bootstrapped);
    let live = Arc::clone(&prepared.live);
    let effective = Config { force_new_cluster: opening.is_forced, ..config.clone() };
    let starting = prepared.start(&effective, &capacities, opening, &client, &mut control.stop);
    let Some(running) = starting.await? else { return Ok(Ended::Stopped) };
    let store = Arc::clone(&running.api.store);
    net::spawn(reload::follow(Arc::clone(&control.reload), config.clone(), live, store));
    (control.report)(Stage::Started(running.started()));
    Ok(running.run(config, control).await)
}

/// The resources that are set up before the member starts, such as its directory and ports.
struct Prepared {
    directory: DataDir,
    is_initialized: bool,
    nesting: Option<Nesting>,
    /// The client of `--auto-join`.
    admin: Option<Admin>,
    live: Arc<Live>,
    guards: Guards,
    /// Limits the number of client connections.
    gate: Gate,
    clients: Vec<(Listener, Port)>,
    peer_port: Arc<PeerPort>,
    peer_addresses: Vec<String>,
    /// The one executor that serves connections with other members, and runs the pump.
    peer_executors: Arc<Executors>,
    network: Network,
    tls: Tls,
    failed: mpsc::Sender<String>,
    failures: mpsc::Receiver<String>,
}

impl Prepared {
    /// Checks the data directory, binds all ports, resolves SRV records, and starts accepting
    /// connections from other members.
    async fn prepare(config: &mut Config) -> Result<Self, StartError> {
        let directory = data_dir::of(config);
        let live = Arc::new(Live::of(config)?);
        directory::check(&directory).map_err(Refusal::Path)?;
        let is_initialized = startup::is_initialized(&directory)?;
        // This check precedes the first file, which may be a certificate.
        let nesting = if is_initialized { None } else { nesting::of(config) };
        let settings = Settings { nesting, ..witnesses::settings(config) };
        settings.check_nesting().map_err(Refusal::Witness)?;
        let gates = Gates::from_descriptor_limit().map_err(classify(StartError::System))?;
        let tls = Tls::prepare(config, &gates).map_err(StartError::Tls)?;
        let Bound { peers, clients } = ports::all(config, &tls).map_err(|error| match error {
            PortError::Bind(_) | PortError::ListedTwice(_) => StartError::Listen(error.to_string()),
            _ => StartError::Tls(error.to_string()),
        })?;
        startup::use_bound_ports(config, clients.iter().map(|(port, _)| port.address()));
        if !is_initialized && config.restore.from.is_empty() {
            // Reject an unusable directory before other members learn of this one.
            worker::bootstrap::check_new(&Real, &directory, &startup::files(config))
                .and_then(|()| worker::origin::forget(&Real, &directory))
                .and_then(|()| worker::contradiction::forget(&Real, &directory))
                .map_err(|error| open_error(&error, config.force_new_cluster))?;
        }
        let guards = Guards::new(config)?;
        discovery::prepare(config, is_initialized, directory.wal())
            .await
            .map_err(classify(StartError::Discovery))?;
        startup::log_start(config, &directory, is_initialized);
        let (failed, failures) = mpsc::channel(1);
        let peer_executors =
            Arc::new(Executors::start_named("pump", 1).map_err(classify(StartError::System))?);
        let peer_port = Arc::new(PeerPort::new(gates.clone(), startup::peer_timeouts(config)));
        let peer_addresses = peers.iter().map(|peer| peer.address().to_owned()).collect();
        let executors = Arc::clone(&peer_executors);
        let acceptor = process::Acceptor { gate: gates.peers, executors, endpoint: Endpoint::Peer };
        for listener in peers {
            peer_port.accept(listener, acceptor.clone(), failed.clone());
        }
        let dial = tls.dial(config).map_err(StartError::Tls)?;
        let network = startup::network(config, dial, peer_executors.next().handle().clone());
        let dial = config.auto_join.is_enabled.then(|| tls.dial_clients(&["h2"])).transpose();
        Ok(Self {
            directory,
            is_initialized,
            nesting: settings.nesting,
            admin: dial.map_err(StartError::Tls)?.map(|dial| Admin::new(config, dial)),
            live,
            guards,
            gate: gates.clients,
            clients,
            peer_port,
            peer_addresses,
            peer_executors,
            network,
            tls,
            failed,
            failures,
        })
    }

    /// Finds the member's cluster.
    async fn bootstrap(
        &mut self,
        config: &Config,
        client: &peer::Client,
    ) -> Result<Next, StartError> {
        // SRV records may have replaced the list by now.
        let settings = &Settings { nesting: self.nesting.take(), ..witnesses::settings(config) };
        let (directory, port, admin) = (&self.directory, &*self.peer_port, self.admin.as_mut());
        let driver = Driver { config, settings, directory, client, port, admin };
        let (gate, executors) = (self.gate.clone(), Arc::clone(&self.peer_executors));
        let acceptor = process::Acceptor { gate, executors, endpoint: Endpoint::Client };
        tokio::select! {
            // A member that need not wait leaves all probes to its real handlers.
            biased;
            result = driver.run(self.is_initialized) => result,
            error = liveness::serve(config, &self.clients, &acceptor) => {
                Err(StartError::Listen(format!("accept on a metrics port: {error}")))
            }
            Some(line) = self.failures.recv() => Err(StartError::Listen(line)),
        }
    }

    /// Starts the member and its background tasks. Returns `None` if a stop was requested first.
    async fn start(
        self,
        config: &Config,
        capacities: &Capacities,
        Opening { bootstrapped, is_forced, promotes }: Opening,
        client: &peer::Client,
        stop: &mut oneshot::Receiver<Infallible>,
    ) -> Result<Option<Running>, StartError> {
        let executors =
            Executors::start(capacities.executors).map_err(classify(StartError::System))?;
        let directory = self.directory.clone();
        let plan = startup::member(config, self.directory, bootstrapped, self.network);
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::start());
        let metrics = Arc::new(Metrics::default());
        let thresholds = Arc::clone(&self.live.thresholds);
        let (changed, rights) = watch::channel(());
        let auditor = self.guards.auditor.clone();
        let backup = backup::prepare(config, &directory, &clock)?;
        let observer = Arc::new(Reporter {
            metrics: Arc::clone(&metrics),
            thresholds,
            rights: changed,
            on_lease_expiry: Box::new(move |lease| {
                auditor.iter().for_each(|it| it.lease_expired(lease))
            }),
            on_batch_applied: backup::on_batch_applied(backup.as_ref()),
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
        let backup = backup.map(|backup| backup.start(&member, config, Arc::clone(&clock)));

        let (phase, phases) = watch::channel(Phase::Serving);
        let (leaderless, lost) = watch::channel(0);
        let options = Options::of(config, capacities.clone(), self.live);

        let notifications = Notifications { leaderless: lost, phase: phases, rights };
        let (damage, damages) = DamageReporter::new();
        let core =
            Arc::new(Core::new(member.clone(), clock, metrics, options, notifications, damage));
        let api =
            Api::new(Arc::clone(&core), self.guards, backup, executors.all(), self.tls, config);
        let service = Arc::new(Service::new(Arc::clone(&api), config));
        cluster::start(&core, config);
        tasks::start(&api, config, leaderless);
        // An older database may have been opened to others on purpose.
        if !self.is_initialized
            && let Some(exposure) =
                platform::file::exposure(&directory.database(), directory.root())
        {
            logging::warn("other users can read the data").field("error", &exposure).emit();
        }
        let has_data =
            (self.is_initialized || !config.restore.from.is_empty()) && !member.status().is_damaged;
        if has_data
            && config.gate(config::Gate::InitialCorruptCheck)
            && let Err(reason) = corruption::check_before_serving(&core).await
        {
            // Close the files, because a program that embeds the server keeps running.
            let _timed_out = tokio::time::timeout(CLOSE_MAX, member.stop()).await;
            return Err(reason);
        }
        // No member may join a forced cluster before the flag is recorded.
        if is_forced && let Err(error) = force::record(&directory, force::Force::Used) {
            let _timed_out = tokio::time::timeout(CLOSE_MAX, member.stop()).await;
            return Err(error);
        }
        if let Some(admin) = self.admin.filter(|_| promotes) {
            let election_timeout = Duration::from_millis(config.election_timeout_ms);
            net::spawn(promotion::run(member.clone(), admin, election_timeout));
        }
        net::spawn(witnesses::follow(Arc::clone(&api), config.clone()));
        let (guards, client_connections) = stop::track_connections();
        let (gate, executors) = (self.gate, Arc::new(executors));
        let connections = process::Acceptor { gate, executors, endpoint: Endpoint::Client };
        let acceptor = Acceptor { service, connections, guards, failed: self.failed };
        self.peer_port.open(Arc::clone(&api));
        peer_port::log_serving(&self.peer_addresses);
        Ok(Some(Running {
            api,
            acceptor,
            clients: self.clients,
            failures: self.failures,
            phase,
            client_connections,
            damages,
            peer_addresses: self.peer_addresses,
            peer_executors: self.peer_executors,
        }))
    }
}

/// Starts the member. If the data directory comes from etcd 3.4 or older, first waits until all
/// other members report a newer version.
async fn start_member(
    plan: MemberConfig,
    start: impl Fn(MemberConfig) -> Result<Member, OpenError>,
    client: &peer::Client,
    peer_port: &PeerPort,
) -> Result<Member, StartError> {
    let is_forced = plan.force_new_cluster;
    let failed = |error| open_error(&error, is_forced);
    let others = match start(plan.clone()) {
        Err(OpenError::PeersUnconfirmed(others)) => others,
        result => return result.map_err(failed),
    };
    let others: Vec<_> = others.into_iter().map(|other| (other.id, other.peer_urls)).collect();
    peer_port.report_version();
    old_peers::confirm(client, &others).await.map_err(classify(StartError::Discovery))?;
    start(MemberConfig { are_peers_confirmed: true, ..plan }).map_err(failed)
}

/// A member that has started.
struct Running {
    api: Arc<Api>,
    acceptor: Acceptor,
    clients: Vec<(Listener, Port)>,
    failures: mpsc::Receiver<String>,
    phase: watch::Sender<Phase>,
    /// What a stop uses to wait for the clients.
    client_connections: stop::Connections,
    /// Reports of database corruption that requests have found.
    damages: mpsc::Receiver<(Generation, String)>,
    peer_addresses: Vec<String>,
    peer_executors: Arc<Executors>,
}

impl Running {
    fn started(&self) -> Started {
        let clients = self.clients.iter().map(|(listener, _)| listener.address().to_owned());
        Started {
            member: self.api.member.clone(),
            executors: [&self.acceptor.connections.executors, &self.peer_executors].map(Arc::clone),
            client_addresses: clients.collect(),
            peer_addresses: self.peer_addresses.clone(),
        }
    }

    /// Serves until the member has to stop, and then shuts it down gracefully.
    async fn run(mut self, config: &Config, mut control: Control<'_>) -> Ended {
        let member = self.api.member.clone();
        // Metrics and health checks are served even while the member waits for a quorum.
        let is_metrics = |(_, port): &(Listener, Port)| *port == Port::Metrics;
        let (metrics, clients): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.clients).into_iter().partition(is_metrics);
        for (listener, port) in metrics {
            self.acceptor.accept(listener, port);
        }
        startup::log_running(config, &member);
        self.clients = clients;
        let is_ready = Arc::new(AtomicBool::new(false));
        let local_socket = LocalSocket {
            member: member.clone(),
            service: Arc::clone(&self.acceptor.service),
            connections: self.acceptor.connections.clone(),
            is_ready: Arc::clone(&is_ready),
        };
        local_socket.spawn(config);
        let end = loop {
            let is_waiting = !is_ready.load(Ordering::Relaxed);
            tokio::select! {
                prepared = prepare_for_clients(&self.api, config), if is_waiting => {
                    if let Err(error) = prepared {
                        break Ended::Fatal(error.to_string());
                    }
                    is_ready.store(true, Ordering::Relaxed);
                    self.open(config);
                    (control.report)(Stage::Ready);
                }
                line = member.fatal() => break Ended::Fatal(line),
                Some(line) = self.failures.recv() => break Ended::Fatal(line),
                Some((file, damage)) = self.damages.recv() => member.report_damage(file, &damage),
                () = member.removed() => break Ended::Removed,
                _ = &mut control.stop => break Ended::Stopped,
            }
        };
        let Self { api, acceptor, phase, mut client_connections, .. } = self;
        // Keep the executors alive, because requests in progress still run on them.
        let _executors = Arc::clone(&acceptor.connections.executors);
        drop(acceptor);
        if let Ended::Fatal(error) = &end {
            exit_report::send(&member, error).await;
            return end;
        }
        if let Ended::Removed = end {
            removal::announce(config, &member);
        }
        startup::log_closing(config, "closing etcd server");
        if control.is_abrupt.load(Ordering::Acquire) {
            client_connections.abandon();
        }
        let released = async {
            if let Ended::Removed = end {
                removal::advise(departure(&api).await.is_ok());
            }
        };
        tokio::select! {
            () = stop::run(&phase, client_connections, &api, released) => {
                if let Some(auditor) = &api.auditor {
                    auditor.flush();
                }
                if let Some(backup) = &api.backup {
                    backup.finish().await;
                }
                startup::log_closing(config, "closed etcd server");
            }
            // A worker that fails during the shutdown never reports that it has stopped.
            line = member.fatal() => return Ended::Fatal(line),
        }
        end
    }

    /// Opens the client ports.
    fn open(&mut self, config: &Config) {
        startup::log_published(config, &self.api.member);
        if config.enable_v2 {
            crate::protocols::v2::warn_if_open(&self.api);
        }
        logging::info("ready to serve client requests").emit();
        for (listener, port) in self.clients.drain(..) {
            startup::log_serving(&listener, port);
            self.acceptor.accept(listener, port);
        }
        let (api, config) = (Arc::clone(&self.api), config.clone());
        net::spawn(async move {
            api.rehearsal.run(&api.member, &api.auth, &api.overview, config).await;
        });
        net::spawn(tasks::compaction::run(Arc::clone(&self.api.core)));
        if self.api.auth.lasting().is_some() {
            net::spawn(lasting::exchange(Arc::clone(&self.api.core)));
        }
    }
}

/// Waits until the client ports may be opened.
async fn prepare_for_clients(api: &Api, config: &Config) -> Result<(), StartError> {
    wait_published(&api.member).await;
    witnesses::before_serving(api, config).await?;
    // A member that has reached its cluster is no longer the one that was removed.
    worker::removal::forget(&Real, &data_dir::of(config)).map_err(file_error)?;
    if api.auth.lasting().is_some() {
        lasting::quick_round(&api.core, Vec::new()).await;
    }
    api.auth.init(api, &config.auth_init_password_file).await
}

/// Waits until the cluster knows this member's name and URLs. Also waits briefly for the cluster
/// version, so that the first client sees the same version as later clients.
async fn wait_published(member: &Member) {
    member.published().await;
    // During a repair, `published` returns as soon as the new database is installed. The member
    // still rejects requests until the node has ended the repair, a moment later.
    while member.status().is_damaged {
        tokio::time::sleep(READY_POLL).await;
    }
    let version = async {
        while member.store().cluster_version().is_none() {
            tokio::time::sleep(READY_POLL).await;
        }
    };
    // Like etcd, serve clients even if the version is still undecided.
    let _undecided = tokio::time::timeout(VERSION_WAIT_MAX, version).await;
}

/// Runs `test` on a new member that accepts no clients.
#[cfg(test)]
pub(crate) async fn with_member(capacities: Capacities, test: impl AsyncFnOnce(&Arc<Api>)) {
    logging::set_level(logging::Level::Error);
    let directory = tempfile::tempdir().unwrap();
    let mut config = Config::loopback(directory.path().join("data"));
    (config.unsafe_no_fsync, config.bcrypt_cost, config.memory_limit) = (true, 4, 1 << 30);
    config.derive();
    let mut prepared = Prepared::prepare(&mut config).await.unwrap();
    let client = peer::Client::new(Arc::clone(&prepared.network.dial), config.peer_dial_timeout());
    let Ok(Next::Open(cluster)) = prepared.bootstrap(&config, &client).await else {
        panic!("the member has no cluster")
    };
    let (_running, mut stop) = oneshot::channel();
    let starting = prepared.start(&config, &capacities, cluster, &client, &mut stop);
    let running = starting.await.unwrap().unwrap();
    running.api.member.published().await;
    test(&running.api).await;
    running.api.member.stop().await;
    running.started().executors.iter().for_each(|executors| executors.stop());
}
