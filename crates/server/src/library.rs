//! Runs a member inside another program, such as a test.
//!
//! Several servers can run in one process. Signals, the logger, tracing and exit codes belong to
//! the program: a server started here touches none of them. Members log to standard error;
//! [`crate::set_log_level`] sets the level for all of them. The program must ignore SIGPIPE, as
//! Rust's `main` does.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use config::Config;
use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;

use crate::settings::capacities::Capacities;
use crate::settings::start_error::{StartError, classify};
use crate::start::run::{self, Control, Ended, Stage, Started};

/// How long a failed member may take to close its files.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(5);

/// Why a member that has started is not serving.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ServeError {
    /// The member is still waiting for a quorum of its cluster.
    #[error("the member is not ready yet; check that a quorum of its cluster is running")]
    NotReady,
    /// The member was removed from its cluster.
    #[error("the member was removed from the cluster")]
    Removed,
    /// The member stopped after this error.
    #[error("the member failed: {0}")]
    Fatal(String),
}

/// Starts members in this process.
///
/// Call [`Server::start`] with [`Config::loopback`], wait with [`Handle::wait_ready`], and connect
/// any etcd client to [`Handle::client_addresses`]. `docs/tasks/embedding.md` has an example.
#[derive(Debug)]
pub struct Server;

impl Server {
    /// Binds the ports and starts a member on its own threads. Blocks until the data directory is
    /// open, but does not wait for other members to form a quorum. Only a new member that uses
    /// `auto_join` or discovery blocks until it has found its cluster.
    pub fn start(config: Config) -> Result<Handle, StartError> {
        Self::start_with(config, Capacities::default())
    }

    /// Like [`Server::start`], with custom sizes for thread pools and memory budgets.
    pub fn start_with(config: Config, capacities: Capacities) -> Result<Handle, StartError> {
        let (stop, stop_requested) = oneshot::channel();
        let shared = Arc::new(Shared::default());
        let reporter = Reporter(Arc::clone(&shared));
        let thread = std::thread::Builder::new()
            .name("server".to_owned())
            .spawn(move || run(config, capacities, stop_requested, &reporter))
            .map_err(|error| StartError::System(format!("cannot start a thread: {error}")))?;
        let mut state = shared.state.lock();
        shared.changed.wait_while(&mut state, |it| it.addresses.is_none() && it.result.is_none());
        let panicked = || Err(StartError::System("the server's thread panicked".to_owned()));
        let (clients, peers) = state.addresses.take().unwrap_or_else(panicked)?;
        drop(state);
        Ok(Handle { clients, peers, shared, running: Some((stop, thread)) })
    }
}

/// A running member. Dropping the handle stops the member without waiting for its clients, which
/// may run on the thread that the drop blocks.
#[derive(Debug)]
pub struct Handle {
    clients: Vec<String>,
    peers: Vec<String>,
    shared: Arc<Shared>,
    running: Option<(oneshot::Sender<Infallible>, JoinHandle<()>)>,
}

impl Handle {
    /// The bound addresses for clients, such as `127.0.0.1:2379`: those of `listen_client_urls`,
    /// then of `listen_client_http_urls`, then of `listen_metrics_urls`. Where a URL has port 0,
    /// the address has the port that the system chose.
    pub fn client_addresses(&self) -> &[String] {
        &self.clients
    }

    /// The bound addresses for other members.
    pub fn peer_addresses(&self) -> &[String] {
        &self.peers
    }

    /// Blocks until the member serves clients, for at most `timeout`. Fails if it has stopped.
    pub fn wait_ready(&self, timeout: Duration) -> Result<(), ServeError> {
        let mut state = self.shared.state.lock();
        let is_starting = |state: &mut State| !state.is_ready && state.result.is_none();
        self.shared.changed.wait_while_for(&mut state, is_starting, timeout);
        match &state.result {
            Some(Err(error)) => Err(error.clone()),
            _ if state.is_ready => Ok(()),
            _ => Err(ServeError::NotReady),
        }
    }

    /// Stops the member, and blocks until its ports and files are closed. Clients get up to the
    /// request timeout to finish their requests and disconnect. Fails if the member had already
    /// stopped by itself.
    pub fn stop(mut self) -> Result<(), ServeError> {
        self.join();
        self.shared.state.lock().result.take().unwrap_or(Ok(()))
    }

    fn join(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            // `Reporter` has recorded a panic as the result.
            drop(thread.join());
            logging::flush();
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.is_abrupt.store(true, Ordering::Release);
        self.join();
    }
}

/// The state that the server's thread shares with the handle.
#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
    is_abrupt: Arc<AtomicBool>,
}

/// The bound client addresses and peer addresses.
type Addresses = (Vec<String>, Vec<String>);

#[derive(Debug, Default)]
struct State {
    /// The client and peer addresses once the member has started, or the reason why it could not
    /// start.
    addresses: Option<Result<Addresses, StartError>>,
    is_ready: bool,
    /// The outcome of the run; set when the member has stopped.
    result: Option<Result<(), ServeError>>,
}

/// The server thread's side of [`Shared`].
struct Reporter(Arc<Shared>);

impl Reporter {
    fn update(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.0.state.lock());
        self.0.changed.notify_all();
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let error = ServeError::Fatal("the server's thread panicked".to_owned());
            self.update(|state| state.result = Some(Err(error)));
        }
    }
}

/// The body of the server's thread.
fn run(
    mut config: Config,
    capacities: Capacities,
    stop: oneshot::Receiver<Infallible>,
    reporter: &Reporter,
) {
    let mut started: Option<Started> = None;
    let mut report = |stage| match stage {
        Stage::Bootstrapped => {}
        Stage::Started(member) => {
            let addresses = (member.client_addresses.clone(), member.peer_addresses.clone());
            reporter.update(|state| state.addresses = Some(Ok(addresses)));
            started = Some(member);
        }
        Stage::Ready => reporter.update(|state| state.is_ready = true),
    };
    config.derive();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let ended = config.check().map_err(StartError::Config).and_then(|()| {
        let runtime = runtime.as_ref().map_err(classify(StartError::System))?;
        let is_abrupt = Arc::clone(&reporter.0.is_abrupt);
        let control = Control { stop, is_abrupt, reload: Arc::default(), report: &mut report };
        runtime.block_on(run::serve(&mut config, capacities, control))
    });
    if let (Ok(runtime), Some(started)) = (runtime, started) {
        if let Ok(Ended::Fatal(_)) = ended {
            // A process would exit now. Here the remaining threads have to be stopped.
            let stop = async { tokio::time::timeout(CLOSE_TIME_MAX, started.member.stop()).await };
            let _timed_out = runtime.block_on(stop);
        }
        drop(runtime);
        started.executors.iter().for_each(|executors| executors.stop());
    }
    reporter.update(|state| match ended {
        Ok(Ended::Stopped) => state.result = Some(Ok(())),
        Ok(Ended::Removed) if state.addresses.is_none() => {
            state.addresses = Some(Err(StartError::DataDir(ServeError::Removed.to_string())));
        }
        Ok(Ended::Removed) => state.result = Some(Err(ServeError::Removed)),
        Ok(Ended::Fatal(reason)) => state.result = Some(Err(ServeError::Fatal(reason))),
        Ok(Ended::Proxy) => {
            let reason = "the cluster of the discovery URL is full, and an embedded server cannot \
                          fall back to a proxy";
            state.addresses = Some(Err(StartError::Discovery(reason.to_owned())));
        }
        Err(error) => state.addresses = Some(Err(error)),
    });
}

#[cfg(test)]
mod tests {
    use net::Url;

    use super::*;

    #[test]
    fn a_failed_start_reports_the_kind_of_its_cause() {
        let (used, empty) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let urls = |text: &str| Url::parse_list(text).unwrap();
        let config = |directory: &std::path::Path| Config::loopback(directory);
        let running = Server::start(config(used.path())).unwrap();
        let error = |config| Server::start(config).unwrap_err();
        let new = || config(empty.path());

        assert!(matches!(error(config(used.path())), StartError::DataDirInUse(_)));
        assert!(matches!(error(config(&used.path().join("member"))), StartError::DataDir(_)));
        assert!(matches!(error(Config { election_timeout_ms: 0, ..new() }), StartError::Config(_)));
        let listen_peer_urls = urls(&format!("http://{}", running.peer_addresses()[0]));
        assert!(matches!(error(Config { listen_peer_urls, ..new() }), StartError::Listen(_)));
        let listen_client_urls = urls("https://127.0.0.1:0");
        assert!(matches!(error(Config { listen_client_urls, ..new() }), StartError::Tls(_)));
        let initial_cluster = "other=http://127.0.0.1:1".to_owned();
        assert!(matches!(error(Config { initial_cluster, ..new() }), StartError::Discovery(_)));
    }
}
