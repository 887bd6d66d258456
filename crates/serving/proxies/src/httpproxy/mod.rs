//! An HTTP reverse proxy that runs instead of a member. It starts with `--proxy`, or with
//! `--discovery-fallback=proxy` when the cluster at the discovery URL is already full.
//!
//! ```text
//!  client ─► /metrics, /v2/config/local/proxy ─► the proxy itself
//!        └─► forward ─► the first of Endpoints ─► its response, streamed
//!              ▲            ▲    └── failed: mark it unavailable, try the next
//!              │            └─────── refreshed periodically from the member list
//!              └ HTTP/1 by HTTP/1; gRPC by HTTP/2, trailers and streams included
//! ```
//!
//! *Invariants.* 1. The proxy never forwards to itself. 2. A data directory belongs to either a
//! member or a proxy, regardless of the flags (see the server's `start::startup`).
//!
//! *Absent.* Caching and merging, which the gRPC proxy does. Protocol upgrades such as WebSocket.
//!
//! *Contract.* `startProxy` in `etcdmain/etcd.go` and `proxy/httpproxy` of etcd v3.4.

mod cluster;
mod endpoints;
mod forward;
mod headers;
mod shared_body;
mod upstream;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use config::{Config, ProxyMode};
use grpc::Source;
use grpc::connection::{self, Dialect, Limits};
use grpc::plain::response;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use net::Timeouts;
use net::{Gates, RemoteAddress, Stream};
use peer::Client;
use process::ports::Port;
use process::signals::{End, Hangups, Signals, signalled};
use process::tls::Tls;
use process::{Access, notify, ports};
use telemetry::metrics::ProxyMetrics;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::accept::acceptor;
use cluster::Cluster;
use endpoints::Endpoints;
use forward::{ProxyResponse, is_grpc, own};
use upstream::Dialers;

/// The path that lists the endpoints of the proxy.
const OWN_CONFIG: &str = "/v2/config/local/proxy";

const METRICS: HeaderValue = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");

/// The longest refresh interval while no member is available.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// The shortest refresh interval.
const REFRESH_MIN: Duration = Duration::from_millis(100);

/// How long requests in progress may take to finish when the proxy shuts down.
const DRAIN_MAX: Duration = Duration::from_secs(1);

/// Each client needs two file descriptors: its own connection and a connection to a member.
const DESCRIPTORS_EACH: usize = 2;

/// Runs the proxy until the process receives a termination signal.
pub fn run(config: &mut Config) -> Result<End, String> {
    config.check_protections(true)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| error.to_string())?;
    let ended = runtime.block_on(serve(config));
    runtime.shutdown_background();
    ended
}

/// The state that all client connections share.
struct Proxy {
    endpoints: Endpoints,
    metrics: ProxyMetrics,
    access: Access,
    is_read_only: bool,
    limits: Limits,
    /// Becomes true when the proxy is shutting down.
    stopping: watch::Receiver<bool>,
}

async fn serve(config: &mut Config) -> Result<End, String> {
    let mut signals = Signals::new().map_err(|error| error.to_string())?;
    // The proxy has nothing to reload, but an unhandled SIGHUP would kill the process.
    let _hangups = Hangups::listen().map_err(|error| error.to_string())?;
    logging::info("v2 API proxy starting").emit();
    let gates = Gates::from_descriptor_limit().map_err(|error| error.to_string())?;
    let tls = Tls::prepare(config, &gates)?;
    let listeners = ports::clients(config, &tls)?;
    let own = listeners.iter().filter_map(|(listener, _)| listener.address().parse().ok());
    let own: Vec<SocketAddr> = own.collect();
    let (stop, stopping) = watch::channel(false);
    let proxy = Arc::new(Proxy::new(config, &tls, stopping)?);
    let mut search = tokio::select! {
        search = Search::begin(config, &tls, own, &proxy.endpoints) => search?,
        (number, name) = signals.next() => return Ok(signalled(number, name)),
    };
    // Each connection holds a clone of `open`, so the channel closes when all have ended.
    let (open, mut all_closed) = mpsc::channel::<()>(1);
    let acceptor = acceptor(gates.clients.places() / DESCRIPTORS_EACH)?;
    let mut accepting = JoinSet::new();
    for (listener, port) in listeners {
        let scheme = if listener.is_tls() { "https" } else { "http" };
        logging::info("v2 proxy started listening on client requests")
            .field("host", &format!("{scheme}://{}", listener.address()))
            .emit();
        let (acceptor, proxy, open) = (acceptor.clone(), Arc::clone(&proxy), open.clone());
        let serve = move |stream, peer, identity: Option<_>| async move {
            proxy.serve(stream, peer, identity.is_some(), port).await;
            drop(open);
        };
        accepting.spawn(async move {
            let error = acceptor.run(&listener, serve).await;
            format!("accept on {}: {error}", listener.address())
        });
    }
    drop(open);
    notify::ready();
    let end = tokio::select! {
        never = search.run(&proxy.endpoints) => match never {},
        Some(Ok(line)) = accepting.join_next() => return Ok(End::Fatal(line)),
        (number, name) = signals.next() => signalled(number, name),
    };
    accepting.abort_all();
    stop.send_replace(true);
    // Let requests in progress finish. Long polls are cut off at the timeout.
    let _cut = tokio::time::timeout(DRAIN_MAX, all_closed.recv()).await;
    Ok(end)
}

/// Refreshes the members periodically.
struct Search {
    cluster: Cluster,
    client: Client,
    /// The addresses on which the proxy itself listens.
    own: Vec<SocketAddr>,
    interval: Duration,
}

impl Search {
    /// Loads the peer URLs, and fetches the members' client URLs for the first time.
    async fn begin(
        config: &mut Config,
        tls: &Tls,
        own: Vec<SocketAddr>,
        endpoints: &Endpoints,
    ) -> Result<Self, String> {
        let cluster = Cluster::find(config).await?;
        let client = Client::new(tls.dial(config)?, config.peer_dial_timeout());
        let interval = Duration::from_millis(config.proxy.refresh_interval_ms).max(REFRESH_MIN);
        let mut search = Self { cluster, client, own, interval };
        search.refresh(endpoints).await;
        Ok(search)
    }

    async fn refresh(&mut self, endpoints: &Endpoints) {
        // If no peer responds, keep using the known client URLs.
        if let Some(urls) = self.cluster.ask(&self.client, &self.own).await {
            endpoints.replace(&urls);
        }
    }

    async fn run(&mut self, endpoints: &Endpoints) -> Infallible {
        loop {
            let is_lost = endpoints.available().is_empty();
            let pause = if is_lost { self.interval.min(SEARCH_INTERVAL) } else { self.interval };
            tokio::time::sleep(pause).await;
            self.refresh(endpoints).await;
        }
    }
}

impl Proxy {
    fn new(config: &Config, tls: &Tls, stopping: watch::Receiver<bool>) -> Result<Self, String> {
        let asked = &config.proxy;
        let limit = |millis: u64| (millis > 0).then(|| Duration::from_millis(millis));
        let timeouts =
            Timeouts { write: limit(asked.write_timeout_ms), read: limit(asked.read_timeout_ms) };
        let http1 = tls.dial_clients(&["http/1.1"])?;
        let dial_timeout = limit(asked.dial_timeout_ms);
        let dialers = Dialers { http1, http2: tls.dial_clients(&["h2"])?, dial_timeout, timeouts };
        Ok(Self {
            endpoints: Endpoints::new(dialers, Duration::from_millis(asked.failure_wait_ms)),
            metrics: ProxyMetrics::default(),
            access: Access::of(config),
            is_read_only: asked.mode == ProxyMode::ReadOnly,
            limits: Limits { dialect: Dialect::NetHttp, ..ports::connection_limits(config) },
            stopping,
        })
    }

    /// Serves a connection until the client closes it or the proxy shuts down.
    async fn serve(
        self: &Arc<Self>,
        stream: Stream,
        peer: RemoteAddress,
        is_tls: bool,
        port: Port,
    ) {
        let service = |request| {
            let proxy = Arc::clone(self);
            async move { proxy.respond(request, peer, is_tls, port).await }
        };
        let mut stopping = self.stopping.clone();
        let stopping = async move { drop(stopping.wait_for(|stops| *stops).await) };
        connection::serve_plain(stream, &self.limits, service, stopping).await;
    }

    async fn respond(
        &self,
        mut request: Request<Source>,
        peer: RemoteAddress,
        is_tls: bool,
        port: Port,
    ) -> ProxyResponse {
        let Some(path) = grpc::plain::Path::of(request.uri()) else {
            return own(response::bad_path());
        };
        if path.route == "/metrics" {
            return own(grpc::plain::gzip::respond(
                request.headers(),
                METRICS,
                self.metrics.render(),
            ));
        }
        if port == Port::Metrics {
            return own(response::not_found());
        }
        if is_grpc(&request) {
            let refused = if self.is_read_only { forward::refuse_write(&request) } else { None };
            return match refused {
                Some(refused) => refused,
                None => forward::forward(&self.endpoints, &self.metrics, request, peer).await,
            };
        }
        // Even a GET of `/new` writes: it creates a discovery token.
        if self.is_read_only && (request.method() != Method::GET || path.route == "/new") {
            let mut refusal = Response::new(grpc::Body::Empty);
            *refusal.status_mut() = StatusCode::NOT_IMPLEMENTED;
            return own(refusal);
        }
        let is_v2 = String::from_utf8_lossy(&path.bytes).trim_start_matches('/').starts_with("v2");
        let by_host = if is_tls { None } else { self.access.refuse_host(&request, is_v2, peer) };
        if let Some(refusal) = by_host.or_else(|| self.access.refuse_origin(&request, peer)) {
            return own(refusal);
        }
        let headers = request.headers().clone();
        // The proxy's settings decide, because a member does not know the proxy's names.
        grpc::plain::origin::forget(request.headers_mut());
        let mut response = if request.method() == Method::OPTIONS {
            own(Response::new(grpc::Body::Empty))
        } else if path.route == OWN_CONFIG {
            own(self.show_endpoints(request.method()))
        } else {
            forward::forward(&self.endpoints, &self.metrics, request, peer).await
        };
        // Replace the member's CORS headers, because browsers reject duplicates.
        response.headers_mut().remove(http::header::ACCESS_CONTROL_ALLOW_ORIGIN);
        self.access.allow(&headers, response.headers_mut());
        response
    }

    /// Lists the endpoints that requests go to.
    fn show_endpoints(&self, method: &Method) -> Response<grpc::Body> {
        if method != Method::GET {
            return response::method_not_allowed("GET");
        }
        let available = self.endpoints.available();
        let urls: Vec<String> = available.iter().map(|one| one.url().to_string()).collect();
        let text = serde_json::json!({ "endpoints": urls }).to_string();
        response::with_type(response::PLAIN, format!("{text}\n"))
    }
}
