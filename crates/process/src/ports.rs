//! Binds the ports that the flags name.
//!
//! *Invariants.* An address is listened on once, with and without TLS if it is asked for with both
//! schemes.

use config::Config;
use grpc::connection::{Dialect, Limits};
use net::{BindOptions, Listener, Url};
use telemetry::log;

use crate::tls::Tls;

/// The protocols of a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// gRPC and HTTP, distinguished by the first bytes.
    Client,
    /// gRPC alone: HTTP has a port of its own.
    Grpc,
    /// HTTP alone.
    Http,
    /// Metrics and health.
    Metrics,
}

/// Everything that a member listens on.
pub struct Bound {
    /// For other members.
    pub peers: Vec<Listener>,
    /// For clients and metrics; each with its protocols.
    pub clients: Vec<(Listener, Port)>,
}

/// Binds the ports for members and for clients.
pub fn all(config: &Config, tls: &Tls) -> Result<Bound, String> {
    check(config)?;
    log::info("configuring peer listeners")
        .texts("listen-peer-urls", &config.listen_peer_urls)
        .emit();
    log::info("configuring client listeners")
        .texts("listen-client-urls", &config.listen_client_urls)
        .emit();
    let for_peers = |url: &Url| tls.for_peers(listen(config, url)?, url);
    let peers = config.listen_peer_urls.iter().map(for_peers).collect::<Result<_, _>>()?;
    Ok(Bound { peers, clients: bind_clients(config, tls)? })
}

/// Binds the ports for clients alone.
pub fn clients(config: &Config, tls: &Tls) -> Result<Vec<(Listener, Port)>, String> {
    check(config)?;
    bind_clients(config, tls)
}

/// What the flags set for the connections of clients.
pub fn connection_limits(config: &Config) -> Limits {
    Limits {
        dialect: Dialect::GrpcGo { ping_interval_min: config.grpc_keepalive_min_time },
        streams_max: config.max_concurrent_streams,
        keepalive: (config.grpc_keepalive_interval, config.grpc_keepalive_timeout),
    }
}

fn check(config: &Config) -> Result<(), String> {
    let is_for_grpc = |url: &&Url| config.listen_client_urls.iter().any(|grpc| is_at(grpc, url));
    match config.listen_client_http_urls.iter().find(is_for_grpc) {
        None => Ok(()),
        Some(url) => Err(format!(
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url \
             {url}"
        )),
    }
}

fn listen(config: &Config, url: &Url) -> Result<Listener, String> {
    let options = BindOptions { reuse_port: config.socket_reuse_port };
    Listener::bind_with(url, options).map_err(|error| error.to_string())
}

fn bind_clients(config: &Config, tls: &Tls) -> Result<Vec<(Listener, Port)>, String> {
    tls.check_clients(config)?;
    let port = if config.listen_client_http_urls.is_empty() { Port::Client } else { Port::Grpc };
    let asked = [
        (&config.listen_client_urls, port),
        (&config.listen_client_http_urls, Port::Http),
        (&config.listen_metrics_urls, Port::Metrics),
    ];
    let mut clients = Vec::new();
    for (urls, port) in asked {
        let mut left: Vec<&Url> = urls.iter().collect();
        while let Some(url) = left.first().copied() {
            let here: Vec<&Url> = left
                .extract_if(.., |other| *other == url || port != Port::Metrics && is_at(url, other))
                .collect();
            let secure = here.iter().copied().find(|url| url.scheme().is_tls()).unwrap_or(url);
            let listener = listen(config, url)?;
            let listener = match port {
                Port::Metrics => tls.for_metrics(listener, secure)?,
                _ => tls.for_clients(listener, secure)?,
            };
            let is_both = here.iter().any(|url| url.scheme().is_tls() != secure.scheme().is_tls());
            clients.push((if is_both { listener.with_plain() } else { listener }, port));
        }
    }
    Ok(clients)
}

/// Whether two URLs are for the same socket.
fn is_at(one: &Url, other: &Url) -> bool {
    one.scheme().is_unix() == other.scheme().is_unix()
        && one.authority() == other.authority()
        && one.socket_path() == other.socket_path()
}
