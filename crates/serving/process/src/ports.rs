//! Binds the ports of the `--listen-*-urls` flags.
//!
//! *Invariants.* Each client address is bound once. If it is listed with both `http` and `https`,
//! that one listener accepts both.

use config::Config;
use grpc::connection::{Dialect, Limits};
use net::{BindOptions, Listener, Url};

use crate::tls::{Endpoint, Tls};

/// The protocols that a port serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// gRPC and HTTP, distinguished by the first bytes.
    Client,
    /// Only gRPC, because HTTP has a separate port.
    Grpc,
    /// Only HTTP.
    Http,
    /// Only metrics and health checks.
    Metrics,
}

impl Port {
    /// The kind of port that log lines and metrics name.
    pub fn endpoint(self) -> Endpoint {
        if self == Self::Metrics { Endpoint::Metrics } else { Endpoint::Client }
    }
}

/// Why the ports cannot be opened. The texts are etcd's.
#[derive(Debug, thiserror::Error)]
pub enum PortError {
    /// The operating system refused to bind an address.
    #[error(transparent)]
    Bind(#[from] net::BindError),
    /// This URL is listed both for gRPC and for HTTP.
    #[error(
        "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url {0}"
    )]
    ListedTwice(String),
    /// The peer port at this address needs a certificate.
    #[error("cannot listen on TLS for {0}: KeyFile and CertFile are not presented")]
    NoPeerCertificate(String),
    /// This client URL needs a certificate.
    #[error(
        "TLS key/cert (--cert-file, --key-file) must be provided for client url {0} with HTTPS scheme"
    )]
    NoClientCertificate(String),
    /// A metrics URL needs a certificate.
    #[error(
        "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url"
    )]
    NoMetricsCertificate,
}

/// All listeners of a member.
pub struct Bound {
    /// The listeners for other members.
    pub peers: Vec<Listener>,
    /// The listeners for clients and metrics, each with its protocols.
    pub clients: Vec<(Listener, Port)>,
}

/// Binds the ports for members and for clients.
pub fn all(config: &Config, tls: &Tls) -> Result<Bound, PortError> {
    check(config)?;
    logging::info("configuring peer listeners")
        .texts("listen-peer-urls", &config.listen_peer_urls)
        .emit();
    logging::info("configuring client listeners")
        .texts("listen-client-urls", &config.listen_client_urls)
        .emit();
    let for_peers = |url: &Url| tls.secure(listen(config, url)?, url, None);
    let peers = config.listen_peer_urls.iter().map(for_peers).collect::<Result<_, _>>()?;
    Ok(Bound { peers, clients: bind_clients(config, tls)? })
}

/// Binds only the client and metrics ports, for a proxy.
pub fn clients(config: &Config, tls: &Tls) -> Result<Vec<(Listener, Port)>, String> {
    check(config).and_then(|()| bind_clients(config, tls)).map_err(|error| error.to_string())
}

/// The keepalive and stream limits of client connections.
pub fn connection_limits(config: &Config) -> Limits {
    Limits {
        dialect: Dialect::GrpcGo { ping_interval_min: config.grpc_keepalive_min_time },
        streams_max: config.max_concurrent_streams,
        keepalive: (config.grpc_keepalive_interval, config.grpc_keepalive_timeout),
    }
}

fn check(config: &Config) -> Result<(), PortError> {
    let is_for_grpc =
        |url: &&Url| config.listen_client_urls.iter().any(|grpc| is_same_socket(grpc, url));
    let shared = config.listen_client_http_urls.iter().find(is_for_grpc);
    shared.map_or(Ok(()), |url| Err(PortError::ListedTwice(url.to_string())))
}

fn listen(config: &Config, url: &Url) -> Result<Listener, PortError> {
    let options = BindOptions { reuse_port: config.socket_reuse_port };
    Ok(Listener::bind_with(url, options)?)
}

fn bind_clients(config: &Config, tls: &Tls) -> Result<Vec<(Listener, Port)>, PortError> {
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
            // Take all URLs that share this socket, such as its `http` and its `https` form.
            let here: Vec<&Url> = left
                .extract_if(.., |other| {
                    *other == url || port != Port::Metrics && is_same_socket(url, other)
                })
                .collect();
            let secure = here.iter().copied().find(|url| url.scheme().is_tls()).unwrap_or(url);
            let listener = tls.secure(listen(config, url)?, secure, Some(port))?;
            let is_both = here.iter().any(|url| url.scheme().is_tls() != secure.scheme().is_tls());
            clients.push((if is_both { listener.with_plain() } else { listener }, port));
        }
    }
    Ok(clients)
}

/// Whether two URLs refer to the same socket.
fn is_same_socket(one: &Url, other: &Url) -> bool {
    one.scheme().is_unix() == other.scheme().is_unix()
        && one.authority() == other.authority()
        && one.socket_path() == other.socket_path()
}
