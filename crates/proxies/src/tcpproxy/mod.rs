//! Forwards connections to members, for clients that know one address: `quorate gateway start`.
//!
//! ```text
//!  client ─► accept ─► Remotes::pick ─► connect ─► bytes both ways, until one side ends
//!                        ▲    └── failed: inactive for a while, the next one
//!                        └─────── connected to again periodically
//! ```
//!
//! *Invariants.* 1. It never forwards to itself (CVE-2020-15114). 2. A client is refused only when
//! no endpoint accepts a connection, those that failed before included.
//!
//! *Absent.* Protocols. TLS is between the client and the member, unless the gateway has a
//! certificate of its own (which etcd's cannot have).
//!
//! *Contract.* `server/etcdmain/gateway.go` and `server/proxy/tcpproxy` of etcd v3.7: flags, texts,
//! log lines, and how endpoints of SRV records are chosen.

pub mod discover;
mod remotes;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use base::go::error_text;
use base::url::split_host_port;
use config::shown_words;
use net::tls::{Algorithms, HANDSHAKES_MAX, Server, Settings as Files};
use net::{Executors, Gate, Listener, Stream};
use process::tls::{Endpoint, log_refused};
use process::{descriptors, notify, tls};
use telemetry::log;
use tokio::net::TcpStream;

use crate::grpcproxy;
use remotes::{Remote, Remotes};

/// How long a connection to an endpoint may take to open.
const CONNECT_MAX: Duration = Duration::from_secs(5);

/// Descriptors that are not for connections.
const DESCRIPTORS_RESERVED: usize = 32;

/// Each has one to its client and one to its member.
const DESCRIPTORS_EACH: usize = 2;

/// The pause after accepting a connection failed, for lack of memory perhaps.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The settings, named as the flags of etcd's gateway.
#[derive(Debug, Clone)]
pub struct Settings {
    /// `--listen-addr`.
    pub listen_addr: String,
    /// `--endpoints`.
    pub endpoints: Vec<String>,
    /// `--discovery-srv`.
    pub discovery_srv: String,
    /// `--discovery-srv-name`.
    pub discovery_srv_name: String,
    /// `--insecure-discovery`.
    pub insecure_discovery: bool,
    /// `--retry-delay`.
    pub retry_delay: Duration,
    /// `--cert-file`, `--key-file`, `--client-trusted-ca-file`.
    pub tls: Tls,
}

/// TLS that ends at the gateway. Connections to members are without it.
#[derive(Debug, Clone, Default)]
pub struct Tls {
    /// The certificate of the gateway; without one TLS is between clients and members.
    pub cert_file: String,
    /// Its key.
    pub key_file: String,
    /// The CA of client certificates.
    pub trusted_ca_file: String,
}

/// The protocols that are offered to clients with TLS: members accept both without it.
const PROTOCOLS: [&str; 2] = ["h2", "http/1.1"];

/// The last line of the process, by its output.
enum Failure {
    /// As etcd has it: to the standard output.
    Out(String),
    Err(String),
}

/// Runs the gateway until a signal ends the process.
pub fn run(settings: &Settings) -> ExitCode {
    log::start();
    let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    log::info("Running: ").field("args", &shown_words(words)).emit();
    descriptors::raise_limit();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let ended = match runtime {
        Ok(runtime) => runtime.block_on(serve(settings)),
        Err(error) => Failure::Err(format!("{error}\n")),
    };
    log::flush();
    match ended {
        Failure::Out(line) => process::print(&mut io::stdout(), &line),
        Failure::Err(line) => process::print(&mut io::stderr(), &line),
    }
    ExitCode::FAILURE
}

async fn serve(settings: &Settings) -> Failure {
    let remotes = match find(settings).await {
        Ok(remotes) => remotes,
        Err(failure) => return failure,
    };
    let listener = match listen(settings) {
        Ok(listener) => listener,
        Err(line) => return Failure::Err(format!("{line}\n")),
    };
    let limit = net::descriptors::available().saturating_sub(DESCRIPTORS_RESERVED);
    let executors = match Executors::start_per_core() {
        Ok(executors) => executors,
        Err(error) => return Failure::Err(format!("{error}\n")),
    };
    notify::ready();
    let addresses: Vec<_> = remotes.iter().map(|remote| remote.address.clone()).collect();
    log::info("ready to proxy client requests").texts("endpoints", &addresses).emit();
    let remotes = Arc::new(Remotes::new(remotes, settings.retry_delay));
    tokio::spawn(Arc::clone(&remotes).reactivate());
    let gate = Gate::of((limit / DESCRIPTORS_EACH).clamp(1, tokio::sync::Semaphore::MAX_PERMITS));
    loop {
        let permit = gate.enter().await;
        match listener.accept().await {
            Ok((accepted, peer)) => {
                let remotes = Arc::clone(&remotes);
                executors.next().spawn(async move {
                    match accepted.open().await {
                        Ok((client, _)) => forward(client, &remotes).await,
                        Err(refused) => log_refused(Endpoint::Client, peer, &refused),
                    }
                    drop(permit);
                });
            }
            Err(error) => {
                log::warn("cannot take a connection").field("error", &error_text(&error)).emit();
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Connects a client with the first member that accepts. Without one, the client's connection ends.
async fn forward(mut client: Stream, remotes: &Remotes) {
    let mut tried = Vec::new();
    while let Some(remote) = remotes.pick(&tried) {
        match connect(&remote.address).await {
            Ok(mut member) => {
                // Small packets are sent at once; where that fails they are delayed.
                let _slow = member.set_nodelay(true);
                // An error of one side ends both.
                drop(tokio::io::copy_bidirectional(&mut client, &mut member).await);
                return;
            }
            Err(error) => remotes.failed(&remote, &error),
        }
        tried.push(remote);
    }
}

async fn connect(address: &str) -> io::Result<TcpStream> {
    let connected = tokio::time::timeout(CONNECT_MAX, TcpStream::connect(address)).await;
    connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// The addresses of a host name; none when it cannot be resolved.
pub async fn resolve(host: &str) -> Option<Vec<IpAddr>> {
    if host.is_empty() {
        return None;
    }
    let host = if host.contains(':') { format!("[{host}]:0") } else { format!("{host}:0") };
    let found = net::dns::addresses(&host).await.ok().filter(|found| !found.is_empty())?;
    Some(found.iter().map(SocketAddr::ip).collect())
}

/// The members to forward to, none of which is this gateway.
async fn find(settings: &Settings) -> Result<Vec<Arc<Remote>>, Failure> {
    let domain = discover::Domain {
        name: settings.discovery_srv.clone(),
        service: settings.discovery_srv_name.clone(),
        is_trusted: settings.insecure_discovery,
    };
    let found = discover::remotes(&domain).await.map_err(Failure::Err)?;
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

/// Whether an address is one of those that are listened on: with an unspecified one, that is any
/// that can be bound on this machine.
pub fn is_own(address: IpAddr, listened: &[IpAddr]) -> bool {
    let is_here = || std::net::TcpListener::bind((address, 0)).is_ok();
    listened.contains(&address) || listened.iter().any(IpAddr::is_unspecified) && is_here()
}

/// The address of an endpoint that may be a URL.
fn without_scheme(endpoint: &str) -> &str {
    let Some((_, rest)) = endpoint.split_once("://") else { return endpoint };
    let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
    if host.is_empty() { endpoint } else { host }
}

fn listen(settings: &Settings) -> Result<Listener, String> {
    let listener = grpcproxy::listen(&settings.listen_addr)?;
    let Tls { cert_file, key_file, trusted_ca_file } = settings.tls.clone();
    if [&cert_file, &key_file, &trusted_ca_file].iter().all(|file| file.is_empty()) {
        return Ok(listener);
    }
    let files = Files { cert_file, key_file, trusted_ca_file, ..Files::default() };
    let server = Algorithms::new(&[], None, None).and_then(|algorithms| {
        Server::new(&files, &algorithms, &PROTOCOLS, HANDSHAKES_MAX, &tls::report())
    });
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
    fn an_address_of_this_machine_is_its_own_where_all_are_listened_on() {
        let (all, local) = (IpAddr::from([0, 0, 0, 0]), IpAddr::from([127, 0, 0, 1]));
        let elsewhere = IpAddr::from([192, 0, 2, 1]);
        assert!(is_own(local, &[local]) && is_own(local, &[all]));
        assert!(!is_own(elsewhere, &[all]) && !is_own(elsewhere, &[local]));
    }
}
