//! `quorate gateway start`: forwards TCP connections from one fixed address to the members.
//!
//! ```text
//!  client ─► accept ─► Remotes::pick ─► connect ─► bytes both ways, until one side ends
//!                        ▲    └── failed: deactivate it, try the next
//!                        └─────── failed endpoints are probed periodically
//! ```
//!
//! *Invariants.* 1. The gateway never forwards to itself (CVE-2020-15114). 2. A client is turned
//! away only if no endpoint accepts a connection, including endpoints that failed earlier.
//!
//! *Absent.* Any parsing of the traffic. TLS runs between the client and the member, unless the
//! gateway has its own certificate, which etcd's gateway does not support.
//!
//! *Contract.* `server/etcdmain/gateway.go` and `server/proxy/tcpproxy` of etcd v3.7: flags, texts,
//! log lines, and how endpoints of SRV records are chosen.

pub(crate) mod discover;
mod remotes;

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use base::go::error_text;
use base::url::split_host_port;
use config::shown_command_line;
use net::tls::{Algorithms, Server, Settings as Files, handshake_slots};
use net::{Listener, Stream};
use process::{descriptors, notify, tls};
use tokio::io::copy_bidirectional_with_sizes;
use tokio::net::TcpStream;

use crate::accept;
use remotes::{Remote, Remotes};

pub use discover::Domain;

/// The timeout for connecting to an endpoint.
const CONNECT_MAX: Duration = Duration::from_secs(5);

/// The number of file descriptors that are reserved for purposes other than connections.
const DESCRIPTORS_RESERVED: usize = 32;

/// Each client needs two file descriptors: its own connection and a connection to a member.
const DESCRIPTORS_EACH: usize = 2;

/// The buffer of each connection towards the member.
const REQUEST_BUFFER_BYTES: usize = 32 << 10;

/// The buffer of each connection towards the client. A list costs two system calls for each buffer.
const RESPONSE_BUFFER_BYTES: usize = 128 << 10;

/// The pause after accepting a connection has failed, for example for lack of memory.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The settings of the gateway, one field per command-line flag.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The address that clients connect to (`--listen-addr`).
    pub listen_addr: String,
    /// The client endpoints of the members (`--endpoints`).
    pub endpoints: Vec<String>,
    /// The settings for finding the members through SRV records.
    pub discovery: Domain,
    /// The interval at which failed endpoints are probed (`--retry-delay`).
    pub retry_delay: Duration,
    /// The files for terminating TLS at the gateway.
    pub tls: Tls,
}

/// The files for terminating TLS at the gateway. Connections to members are then unencrypted.
#[derive(Debug, Clone, Default)]
pub struct Tls {
    /// The path of the gateway's certificate. If it is empty, TLS passes through to the members.
    pub cert_file: String,
    /// The path of the gateway's private key.
    pub key_file: String,
    /// The path of the CA bundle that verifies client certificates.
    pub trusted_ca_file: String,
}

/// The ALPN protocols offered to clients. Members accept both on a port without TLS.
const PROTOCOLS: [&str; 2] = ["h2", "http/1.1"];

/// The message that the gateway prints before it exits, and the stream to print it on.
enum Failure {
    /// A message that goes to stdout, because etcd prints it there.
    Out(String),
    Err(String),
}

/// Runs the gateway until a signal ends the process.
pub fn run(settings: &Settings) -> ExitCode {
    logging::start();
    logging::info("Running: ").field("args", &shown_command_line()).emit();
    descriptors::raise_limit();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let Err(ended) = match runtime {
        Ok(runtime) => runtime.block_on(serve(settings)),
        Err(error) => Err(Failure::Err(format!("{error}\n"))),
    };
    logging::flush();
    match ended {
        Failure::Out(line) => process::print(&mut io::stdout(), &line),
        Failure::Err(line) => process::print(&mut io::stderr(), &line),
    }
    ExitCode::FAILURE
}

async fn serve(settings: &Settings) -> Result<Infallible, Failure> {
    let fatal = |line: String| Failure::Err(format!("{line}\n"));
    let remotes = find(settings).await?;
    let listener = listen(settings).map_err(fatal)?;
    let limit = net::descriptors::available().saturating_sub(DESCRIPTORS_RESERVED);
    let acceptor = accept::acceptor(limit / DESCRIPTORS_EACH).map_err(fatal)?;
    notify::ready();
    let addresses: Vec<_> = remotes.iter().map(|remote| remote.address.clone()).collect();
    logging::info("ready to proxy client requests").texts("endpoints", &addresses).emit();
    let remotes = Arc::new(Remotes::new(remotes, settings.retry_delay));
    net::spawn(Arc::clone(&remotes).reactivate());
    let serve = move |client, _, _| async move { forward(client, &remotes).await };
    loop {
        let error = acceptor.run(&listener, serve.clone()).await;
        logging::warn("failed to accept a connection").field("error", &error_text(&error)).emit();
        tokio::time::sleep(ACCEPT_PAUSE).await;
    }
}

/// Relays a client to the first member that accepts. If none accepts, the client is disconnected.
async fn forward(mut client: Stream, remotes: &Remotes) {
    let mut tried = Vec::new();
    while let Some(remote) = remotes.pick(&tried) {
        match connect(&remote.address).await {
            Ok(mut member) => {
                // If `TCP_NODELAY` cannot be set, the connection still works, with more latency.
                let _slow = member.set_nodelay(true);
                // An error on either connection closes both.
                let (up, down) = (REQUEST_BUFFER_BYTES, RESPONSE_BUFFER_BYTES);
                drop(copy_bidirectional_with_sizes(&mut client, &mut member, up, down).await);
                return;
            }
            Err(error) => remotes.failed(&remote, &error),
        }
        tried.push(remote);
    }
}

async fn connect(address: &str) -> io::Result<TcpStream> {
    let found = net::dns::addresses(address).await?;
    let connected = tokio::time::timeout(CONNECT_MAX, TcpStream::connect(&found[..])).await;
    connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// Resolves a host name to IP addresses. Returns `None` if the lookup fails.
pub(crate) async fn resolve(host: &str) -> Option<Vec<IpAddr>> {
    if host.is_empty() {
        return None;
    }
    let host = if host.contains(':') { format!("[{host}]:0") } else { format!("{host}:0") };
    let found = net::dns::addresses(&host).await.ok().filter(|found| !found.is_empty())?;
    Some(found.iter().map(SocketAddr::ip).collect())
}

/// Returns the members to forward to. Fails if an endpoint points back to this gateway.
async fn find(settings: &Settings) -> Result<Vec<Arc<Remote>>, Failure> {
    let found = discover::remotes(&settings.discovery).await.map_err(Failure::Err)?;
    let mut remotes: Vec<_> = found.into_iter().map(|(_, remote)| remote).collect();
    if remotes.is_empty() {
        for endpoint in &settings.endpoints {
            let endpoint = without_scheme(endpoint);
            let parsed = split_host_port(endpoint).map(|(_, port)| port.parse().unwrap_or(0));
            let unreadable = || Failure::Out(format!("error parsing endpoint {endpoint:?}"));
            let port: u16 = parsed.ok_or_else(unreadable)?;
            remotes.push(Remote::new(endpoint.to_owned(), port, 0, 0));
        }
    }
    let listen = &settings.listen_addr;
    let unusable = || Failure::Out(format!("failed to validate listen address: {listen}\n"));
    let (host, own_port) = split_host_port(listen).ok_or_else(unusable)?;
    let unknown = || Failure::Out(format!("failed to resolve listen host: {host}\n"));
    let own = resolve(host).await.ok_or_else(unknown)?;
    for remote in &remotes {
        let (host, port) = (remote.host(), remote.port);
        let unknown = || Failure::Out(format!("failed to resolve endpoint host: {host}\n"));
        let addresses = resolve(host).await.ok_or_else(unknown)?;
        if port.to_string() != own_port {
            continue;
        }
        if let Some(address) = addresses.iter().find(|address| is_own(**address, &own)) {
            return Err(Failure::Out(format!(
                "SRV or endpoint ({host}:{port}->{address}:{port}) should not resolve to the \
                 gateway listen addr ({listen})\n"
            )));
        }
    }
    match remotes.is_empty() {
        true => Err(Failure::Out("no endpoints found\n".to_owned())),
        false => Ok(remotes),
    }
}

/// Whether `address` reaches a socket that listens on `listened`. A wildcard listener matches every
/// address that can be bound on this machine.
pub(crate) fn is_own(address: IpAddr, listened: &[IpAddr]) -> bool {
    let is_here = || std::net::TcpListener::bind((address, 0)).is_ok();
    listened.contains(&address) || listened.iter().any(IpAddr::is_unspecified) && is_here()
}

/// Extracts `host:port` from an endpoint that may be a URL.
fn without_scheme(endpoint: &str) -> &str {
    let Some((_, rest)) = endpoint.split_once("://") else { return endpoint };
    let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
    if host.is_empty() { endpoint } else { host }
}

fn listen(settings: &Settings) -> Result<Listener, String> {
    let listener = accept::listen(&settings.listen_addr)?;
    let Tls { cert_file, key_file, trusted_ca_file } = settings.tls.clone();
    if [&cert_file, &key_file, &trusted_ca_file].iter().all(|file| file.is_empty()) {
        return Ok(listener);
    }
    let files = Files { cert_file, key_file, trusted_ca_file, ..Files::default() };
    let slots = handshake_slots(net::descriptors::available() / DESCRIPTORS_EACH);
    let server = Algorithms::new(&[], None, None)
        .and_then(|algorithms| Server::new(&files, &algorithms, &PROTOCOLS, slots, &tls::report()));
    Ok(listener.with_tls(Arc::new(server.map_err(|error| error.to_string())?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_taken_out_of_urls() {
        for (endpoint, address) in [
            ("a:1", "a:1"),
            ("http://a:1", "a:1"),
            ("https://[::1]:2379/x", "[::1]:2379"),
            ("://", "://"),
        ] {
            assert_eq!(without_scheme(endpoint), address);
        }
        assert_eq!(split_host_port("[::1]:2379"), Some(("::1", "2379")));
        assert_eq!((split_host_port("::1:2379"), split_host_port("a")), (None, None));
    }

    #[test]
    fn a_wildcard_listener_matches_every_local_address() {
        let (all, local) = (IpAddr::from([0, 0, 0, 0]), IpAddr::from([127, 0, 0, 1]));
        let elsewhere = IpAddr::from([192, 0, 2, 1]);
        assert!(is_own(local, &[local]) && is_own(local, &[all]));
        assert!(!is_own(elsewhere, &[all]) && !is_own(elsewhere, &[local]));
    }
}
