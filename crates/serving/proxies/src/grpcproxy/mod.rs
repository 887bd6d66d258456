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
mod forward;
mod http;
mod kv;
mod leader;
mod lease;
mod member;
mod metrics;
mod namespace;
mod outage;
mod responses;
mod route;
mod sender;
mod serve;
mod settings;
mod stall;
#[cfg(test)]
mod tests;
mod tls;
mod upstream;
mod watch;

use std::io;
use std::process::ExitCode;
use std::sync::Arc;

use net::{Listener, Url};
use parking_lot::Mutex;
use process::{descriptors, notify};

use crate::accept::{acceptor, listen};
use crate::tcpproxy::discover::endpoints;
use cache::Cache;
use cluster::Registered;
use lease::Keepers;
use metrics::Counts;
use namespace::Namespace;
use serve::Service;
use tls::Secured;
use upstream::Upstream;
use watch::Watches;

pub use rpc::TlsOptions;
pub use settings::{ClientTls, Settings};

/// The number of file descriptors that are reserved for purposes other than connections.
const DESCRIPTORS_RESERVED: usize = 64;

/// Up to one eighth of the remaining descriptors is reserved for connections to members.
const MEMBERS_SHARE_DIVISOR: usize = 8;

/// The state that all client connections share.
struct Proxy {
    upstream: Upstream,
    /// A client that connects to this proxy's advertised address, for `/proxy/health`.
    own: Option<Upstream>,
    namespace: Namespace,
    cache: Cache,
    watches: Watches,
    keepers: Keepers,
    /// The address that member lists report. If it is empty, they report the real members.
    advertised: String,
    registered: Mutex<Registered>,
    /// False while no member knows a leader.
    has_leader: tokio::sync::watch::Sender<bool>,
    counts: Counts,
    logs_requests: bool,
}

/// Runs the proxy until a signal ends the process.
pub fn run(settings: &Settings) -> ExitCode {
    logging::start();
    if settings.debug {
        logging::set_level(logging::Level::Debug);
    }
    if let Err(line) = settings.check() {
        process::print(&mut io::stderr(), &format!("{line}\n"));
        return ExitCode::FAILURE;
    }
    descriptors::raise_limit();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let line = match runtime {
        Ok(runtime) => runtime.block_on(serve(settings)).unwrap_or_else(|line| line),
        Err(error) => error.to_string(),
    };
    logging::flush();
    if !line.is_empty() {
        process::print(&mut io::stderr(), &format!("{line}\n"));
    }
    ExitCode::FAILURE
}

/// Serves clients until a fatal error. Both variants hold the message to print before exiting.
async fn serve(settings: &Settings) -> Result<String, String> {
    let secured = tls::prepare(settings)?;
    let listener = listen(&settings.listen_addr)?;
    let listener = match &secured {
        Some(secured) => listener.with_tls(Arc::clone(&secured.server)),
        None => listener,
    };
    let address = &settings.listen_addr;
    logging::info("listening for gRPC proxy client requests").field("address", address).emit();
    let proxy = Arc::new(connect(settings, secured.as_ref()).await?);
    net::spawn(leader::follow(Arc::clone(&proxy)));
    net::spawn(stall::leave_stalled_members(Arc::clone(&proxy)));
    net::spawn(leader::end_stranded_calls(Arc::clone(&proxy)));
    cluster::start(&proxy, settings);
    let service = Arc::new(Service::new(proxy, settings));
    let metrics = metrics_listener(settings, secured.as_ref())?;
    logging::info("started gRPC proxy").field("address", address).emit();
    notify::ready();
    let available = net::descriptors::available().saturating_sub(DESCRIPTORS_RESERVED);
    let for_members = (available / MEMBERS_SHARE_DIVISOR).min(member::CONNECTIONS_MAX);
    let acceptor = acceptor(available - for_members)?;
    let failed = |port: &Listener, error| format!("accept on {}: {error}", port.address());
    let shared = Arc::clone(&service);
    let clients = acceptor.run(&listener, move |stream, peer, identity| async move {
        shared.serve(stream, peer, identity.is_none()).await
    });
    let Some(metrics) = metrics else { return Ok(failed(&listener, clients.await)) };
    let serve_metrics = move |stream, _, _| async move { service.serve_metrics(stream).await };
    Ok(tokio::select! {
        error = clients => failed(&listener, error),
        error = acceptor.run(&metrics, serve_metrics) => failed(&metrics, error),
    })
}

/// Resolves the members' endpoints and builds the shared state of the proxy.
async fn connect(settings: &Settings, secured: Option<&Secured>) -> Result<Proxy, String> {
    if !settings.leasing_prefix.is_empty() {
        logging::warn(
            "--experimental-leasing-prefix has no effect: all reads are sent to the members",
        )
        .emit();
    }
    let found = endpoints(&settings.discovery).await.map_err(|line| line.trim_end().to_owned())?;
    let found = if found.is_empty() { settings.endpoints.clone() } else { found };
    let upstream = Upstream::new(settings, &found).map_err(|error| error.to_string())?;
    tls::check_client(&settings.member_tls)?;
    let advertised = &settings.advertise_client_url;
    let own = (!advertised.is_empty()).then(|| {
        let files = secured.map(|secured| secured.files.clone()).unwrap_or_default();
        let member_tls = TlsOptions {
            cert: files.cert_file,
            key: files.key_file,
            cacert: files.trusted_ca_file,
            insecure_skip_tls_verify: files.trusts_any_server,
            ..TlsOptions::default()
        };
        let settings = Settings { member_tls, ..settings.clone() };
        logging::info("create proxy client")
            .field("grpcProxyAdvertiseClientURL", advertised)
            .emit();
        Upstream::new(&settings, std::slice::from_ref(advertised))
    });
    Ok(Proxy {
        upstream,
        own: own.transpose().map_err(|error| error.to_string())?,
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

/// Opens the port of `--metrics-addr`, if that flag is set.
fn metrics_listener(
    settings: &Settings,
    secured: Option<&Secured>,
) -> Result<Option<Listener>, String> {
    let text = &settings.metrics_addr;
    if text.is_empty() {
        return Ok(None);
    }
    let Ok(url) = Url::parse(text) else {
        // etcd prints this message without a newline, so flush the log first.
        logging::flush();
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
    logging::info("gRPC proxy listening for metrics").field("address", text).emit();
    Ok(Some(listener))
}
