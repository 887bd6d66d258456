//! A gRPC proxy in front of the members: `quorate grpc-proxy start`.
//!
//! ```text
//!  clients ─► serve ─┬─ kv ───── cache, namespace ──┐
//!                    ├─ watch ── one watch for many ┼─► upstream ─► one member, or the next
//!                    ├─ lease ── one renewal for many┤
//!                    └─ forward ── all other calls ──┘
//! ```
//!
//! *Contract.* `server/etcdmain/grpc_proxy.go` and `server/proxy/grpcproxy` of etcd v3.7: flags,
//! texts, metrics and paths.

mod body;
mod cache;
mod caller;
mod cluster;
mod connection;
mod forward;
mod http;
mod kv;
mod leader;
mod lease;
mod member;
mod metrics;
mod namespace;
mod request_body;
mod responses;
mod route;
mod sender;
mod serve;
mod settings;
mod tls;
mod upstream;
mod watch;

use std::io;
use std::process::ExitCode;
use std::sync::Arc;

use net::{Executors, Gate, Listener, Scheme, Url};
use parking_lot::Mutex;
use process::tls::{Endpoint, log_refused};
use process::{descriptors, notify};
use telemetry::log;

use crate::tcpproxy::discover::{Domain, endpoints};
use cache::Cache;
use cluster::Registered;
use lease::Keepers;
use metrics::Counts;
use namespace::Namespace;
use serve::Service;
use tls::Secured;
use upstream::Upstream;
use watch::Watches;

pub use settings::{ClientTls, MemberTls, Settings};

/// Descriptors that are not for connections of clients.
const DESCRIPTORS_RESERVED: usize = 64;

/// Up to an eighth of the other descriptors is kept for further connections to members.
const MEMBERS_SHARE_DIVISOR: usize = 8;

/// What all connections share.
struct Proxy {
    upstream: Upstream,
    /// A client of this proxy through its advertised address, if it has one.
    own: Option<Upstream>,
    namespace: Namespace,
    cache: Cache,
    watches: Watches,
    keepers: Keepers,
    /// The address that clients see in the member list; empty where they see the members.
    advertised: String,
    registered: Mutex<Registered>,
    /// False while no member has one.
    has_leader: tokio::sync::watch::Sender<bool>,
    counts: Counts,
    logs_requests: bool,
}

/// Runs the proxy until a signal ends the process.
pub fn run(settings: &Settings) -> ExitCode {
    log::start();
    if settings.debug {
        log::set_level(log::Level::Debug);
    }
    if let Err(line) = settings.check() {
        process::print(&mut io::stderr(), &format!("{line}\n"));
        return ExitCode::FAILURE;
    }
    descriptors::raise_limit();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let line = match runtime {
        Ok(runtime) => runtime.block_on(serve(settings)),
        Err(error) => error.to_string(),
    };
    log::flush();
    if !line.is_empty() {
        process::print(&mut io::stderr(), &format!("{line}\n"));
    }
    ExitCode::FAILURE
}

/// Serves clients; returns the line that ends the process.
async fn serve(settings: &Settings) -> String {
    let secured = match tls::prepare(settings) {
        Ok(secured) => secured,
        Err(refused) => return refused.report(),
    };
    match start(settings, secured).await {
        Ok(ended) => ended,
        Err(line) => line,
    }
}

async fn start(settings: &Settings, secured: Option<Secured>) -> Result<String, String> {
    let listener = listen(&settings.listen_addr)?;
    let listener = match &secured {
        Some(secured) => listener.with_tls(Arc::clone(&secured.server)),
        None => listener,
    };
    let address = &settings.listen_addr;
    log::info("listening for gRPC proxy client requests").field("address", address).emit();
    let proxy = Arc::new(connect(settings, secured.as_ref()).await?);
    tokio::spawn(leader::follow(Arc::clone(&proxy)));
    tokio::spawn(leader::end_stranded_calls(Arc::clone(&proxy)));
    cluster::start(&proxy, settings);
    let service = Arc::new(Service::new(proxy, settings));
    let metrics = metrics_listener(settings, secured.as_ref())?;
    log::info("started gRPC proxy").field("address", address).emit();
    notify::ready();
    let available = net::descriptors::available().saturating_sub(DESCRIPTORS_RESERVED);
    let for_members = (available / MEMBERS_SHARE_DIVISOR).min(member::CONNECTIONS_MAX);
    let gate = Gate::of((available - for_members).max(1));
    let executors = Executors::start_per_core().map_err(|error| error.to_string())?;
    let acceptor = Acceptor { service, gate, executors };
    let clients = acceptor.accept(listener, Port::Clients);
    let Some(metrics) = metrics else { return Ok(clients.await) };
    let metrics = acceptor.accept(metrics, Port::Metrics);
    Ok(tokio::select! {
        line = clients => line,
        line = metrics => line,
    })
}

/// Finds the members, and makes what is in front of them.
async fn connect(settings: &Settings, secured: Option<&Secured>) -> Result<Proxy, String> {
    if !settings.leasing_prefix.is_empty() {
        log::warn("--experimental-leasing-prefix is without effect: members answer reads").emit();
    }
    let domain = Domain {
        name: settings.discovery_srv.clone(),
        service: settings.discovery_srv_name.clone(),
        is_trusted: settings.insecure_discovery,
    };
    let found = endpoints(&domain).await.map_err(|line| line.trim_end().to_owned())?;
    let found = if found.is_empty() { settings.endpoints.clone() } else { found };
    let upstream = Upstream::new(settings, &found)?;
    tls::check_client(&settings.member_tls)?;
    let advertised = &settings.advertise_client_url;
    let own = (!advertised.is_empty()).then(|| {
        let files = secured.map(|secured| secured.files.clone()).unwrap_or_default();
        let member_tls = MemberTls {
            cert: files.cert_file,
            key: files.key_file,
            cacert: files.trusted_ca_file,
            trusts_any_server: files.trusts_any_server,
        };
        let settings = Settings { member_tls, ..settings.clone() };
        log::info("create proxy client").field("grpcProxyAdvertiseClientURL", advertised).emit();
        Upstream::new(&settings, std::slice::from_ref(advertised))
    });
    Ok(Proxy {
        upstream,
        own: own.transpose()?,
        namespace: Namespace::new(&settings.namespace),
        cache: Cache::default(),
        watches: Watches::default(),
        keepers: Keepers::default(),
        advertised: advertised.clone(),
        registered: Mutex::default(),
        has_leader: tokio::sync::watch::Sender::new(true),
        counts: Counts::default(),
        logs_requests: settings.logs_requests,
    })
}

/// Listens on `host:port`, and refuses in the words of Go.
pub fn listen(address: &str) -> Result<Listener, String> {
    let Some((_, port)) = address.rsplit_once(':') else {
        return Err(format!("listen tcp: address {address}: missing port in address"));
    };
    if port.parse::<u16>().is_err() {
        return Err(format!("listen tcp: address {port}: invalid port"));
    }
    let url = Url::of_address(Scheme::Http, address);
    let url = url.ok_or_else(|| format!("listen tcp: address {address}: invalid address"))?;
    Listener::bind(&url).map_err(|error| error.to_string())
}

/// The port that has metrics alone, if there is one.
fn metrics_listener(
    settings: &Settings,
    secured: Option<&Secured>,
) -> Result<Option<Listener>, String> {
    let text = &settings.metrics_addr;
    if text.is_empty() {
        return Ok(None);
    }
    let Ok(url) = Url::parse(text) else {
        // etcd's line has no end: nothing may follow it.
        log::flush();
        process::print(&mut io::stderr(), &format!("cannot parse {text:?}"));
        return Err(String::new());
    };
    let listener = if url.scheme().is_unix() {
        Listener::bind(&url).map_err(|error| error.to_string())?
    } else {
        listen(url.authority())?
    };
    let listener = match (url.scheme().is_tls(), secured) {
        (false, _) => listener,
        (true, Some(secured)) => listener.with_tls(Arc::clone(&secured.server)),
        (true, None) => {
            let address = url.authority();
            return Err(format!(
                "cannot listen on TLS for {address}: KeyFile and CertFile are not presented"
            ));
        }
    };
    log::info("gRPC proxy listening for metrics").field("address", text).emit();
    Ok(Some(listener))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Port {
    Clients,
    Metrics,
}

/// Distributes connections over the executors.
struct Acceptor {
    service: Arc<Service>,
    gate: Gate,
    executors: Executors,
}

impl Acceptor {
    /// Accepts connections within the gate's limit; returns the error that ended it.
    async fn accept(&self, listener: Listener, port: Port) -> String {
        loop {
            let permit = self.gate.enter().await;
            let (accepted, peer) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => return format!("accept on {}: {error}", listener.address()),
            };
            let service = Arc::clone(&self.service);
            self.executors.next().spawn(async move {
                match accepted.open().await {
                    Ok((stream, _)) if port == Port::Metrics => service.serve_metrics(stream).await,
                    Ok((stream, identity)) => service.serve(stream, identity.is_none()).await,
                    Err(refused) => log_refused(Endpoint::Client, peer, &refused),
                }
                drop(permit);
            });
        }
    }
}
