//! Looks up SRV and PTR records, and also addresses when the system's resolver fails temporarily.
//!
//! ```text
//!  name ─► Settings: candidate names    ─► each server in turn: UDP, and TCP for a
//!          (resolv.conf)                    truncated response ─► message: parsed, in order
//! ```
//!
//! *Invariants.* 1. Every lookup terminates: each server has `timeout` to respond and is tried
//! `attempts` times. 2. A response is accepted only from the queried server, and only if its ID and
//! question match the query. 3. Returned host names contain only letters, digits, hyphens and
//! underscores between the dots.
//!
//! *Absent.* `/etc/hosts` and other sources of addresses, which the system's resolver knows;
//! caches; DNSSEC; larger datagrams (EDNS): a response above 512 bytes comes by TCP.
//!
//! *Contract.* RFC 1035, RFC 2782, resolv.conf(5); Go's package `net` for the texts of errors.

#[cfg(test)]
mod fuzz;
mod message;
mod settings;

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use base::go::error_text;
use thiserror::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket, lookup_host};

use message::{Question, Records, Response};
pub use settings::{RESOLV_CONF, Settings};

use crate::url::split_host_port;

/// The longest datagram that is read: without EDNS no server sends more than 512 bytes.
const DATAGRAM_BYTES_MAX: usize = 4_096;

/// An SRV record: the location of a service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Srv {
    /// Records with a lower priority are tried first.
    pub priority: u16,
    /// Among records of equal priority, those with a higher weight are preferred.
    pub weight: u16,
    /// The port of the service.
    pub port: u16,
    /// The host name, without the trailing dot.
    pub host: String,
}

/// A DNS lookup failed or found no records.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("lookup {name} on {server}: {reason}")]
pub struct LookupError {
    /// The name that was looked up.
    pub name: String,
    /// The last server that was queried.
    pub server: String,
    /// The cause of the failure.
    pub reason: String,
    /// True if the DNS reported that no such records exist; false if the lookup itself failed.
    pub is_missing: bool,
}

/// Resolves `host:port` with the system's resolver. Some resolvers report a temporary failure as
/// soon as the server of one search domain fails; in that case the DNS is queried directly.
pub async fn addresses(authority: &str) -> io::Result<Vec<SocketAddr>> {
    let error = match lookup_host(authority).await {
        Ok(found) => return Ok(found.collect()),
        Err(error) => error,
    };
    // This error has no `ErrorKind`, so match the messages of glibc and musl.
    let text = error.to_string();
    let is_temporary = ["emporary failure", "ry again"].iter().any(|part| text.contains(part));
    let asked = split_host_port(authority).filter(|_| is_temporary);
    let Some((host, port)) = asked.and_then(|(host, port)| Some((host, port.parse().ok()?))) else {
        return Err(error);
    };
    let found = Resolver::new(Settings::read(RESOLV_CONF)).addresses(host).await;
    let found = found.map_err(|_| error)?;
    Ok(found.into_iter().map(|address| SocketAddr::new(address, port)).collect())
}

/// A DNS client.
#[derive(Debug, Clone)]
pub struct Resolver(Settings);

impl Resolver {
    /// Creates a resolver with these settings.
    pub fn new(settings: Settings) -> Self {
        Self(settings)
    }

    /// The SRV records of `name`, in the order in which they are to be tried.
    pub async fn srv(&self, name: &str) -> Result<Vec<Srv>, LookupError> {
        let candidates = self.0.candidates(name);
        let questions = candidates.iter().filter_map(|name| Question::services(name));
        Ok(self.lookup(name, questions).await?.services)
    }

    /// Looks up the client endpoints of the members in `domain`, each with its URL scheme. The
    /// `https` endpoints come first.
    ///
    /// *Contract.* `GetClient` in `client/pkg/srv/srv.go` of etcd v3.7.
    pub async fn members(
        &self,
        domain: &str,
        service_name: &str,
    ) -> Result<Vec<(&'static str, Srv)>, String> {
        let suffix =
            if service_name.is_empty() { String::new() } else { format!("-{service_name}") };
        let (mut found, mut failures) = (Vec::new(), Vec::new());
        for (service, scheme) in [("etcd-client-ssl", "https"), ("etcd-client", "http")] {
            match self.srv(&format!("_{service}{suffix}._tcp.{domain}")).await {
                Ok(records) => found.extend(records.into_iter().map(|record| (scheme, record))),
                Err(error) => failures.push(error.to_string()),
            }
        }
        match &failures[..] {
            [secure, plain] => Err(format!("dns lookup errors: {secure} and {plain}")),
            _ => Ok(found),
        }
    }

    /// Looks up the host names of `address` (a reverse lookup).
    pub async fn names_of(&self, address: IpAddr) -> Result<Vec<String>, LookupError> {
        Ok(self.lookup(&address.to_string(), Question::pointer(address)).await?.names)
    }

    /// The addresses of a host.
    pub async fn addresses(&self, host: &str) -> Result<Vec<IpAddr>, LookupError> {
        let (mut found, mut failed) = (Vec::new(), None);
        for is_ipv4 in [true, false] {
            let candidates = self.0.candidates(host);
            let questions: Vec<_> =
                candidates.iter().filter_map(|name| Question::addresses(name, is_ipv4)).collect();
            match self.lookup(host, questions).await {
                Ok(records) => found.extend(records.addresses),
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        match failed {
            Some(error) if found.is_empty() => Err(error),
            _ => Ok(found),
        }
    }

    /// Returns the records of the first query that finds any. `name` is used in the error.
    async fn lookup(
        &self,
        name: &str,
        questions: impl IntoIterator<Item = Question>,
    ) -> Result<Records, LookupError> {
        let fail = |(server, reason): (Option<SocketAddr>, String), is_missing| LookupError {
            name: name.to_owned(),
            server: server.map_or_else(|| "no server".to_owned(), |server| server.to_string()),
            reason,
            is_missing,
        };
        let mut nothing = (self.0.servers.first().copied(), "no such host".to_owned());
        // If the server of one search domain fails, still try the next domain.
        let mut failed = None;
        for question in questions {
            match self.ask_all(&question).await {
                Ok((_, Some(records))) => return Ok(records),
                Ok((server, None)) => nothing.0 = Some(server),
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        Err(failed.map_or_else(|| fail(nothing, true), |error| fail(error, false)))
    }

    /// Queries the servers in order until one responds. `None` means that there are no records.
    async fn ask_all(
        &self,
        question: &Question,
    ) -> Result<(SocketAddr, Option<Records>), (Option<SocketAddr>, String)> {
        let mut last = (None, "no such host".to_owned());
        for _ in 0..self.0.attempts {
            for server in &self.0.servers {
                let asked = tokio::time::timeout(self.0.timeout, ask(*server, question)).await;
                match asked {
                    Ok(Ok(found)) => return Ok((*server, found)),
                    Ok(Err(error)) => last = (Some(*server), error_text(&error)),
                    Err(_) => last = (Some(*server), "i/o timeout".to_owned()),
                }
            }
        }
        Err(last)
    }
}

/// Sends one query to one server. `None` means that there are no such records.
async fn ask(server: SocketAddr, question: &Question) -> io::Result<Option<Records>> {
    let id = random_id();
    let mut response = by_udp(server, question, id).await?;
    if response == Response::Truncated {
        response = by_tcp(server, question, id).await?;
    }
    match response {
        Response::Records(records) => Ok(Some(records)),
        Response::Nothing => Ok(None),
        Response::Truncated => Err(io::Error::other("the response is truncated even over TCP")),
        Response::Failed => Err(io::Error::other("server misbehaving")),
        Response::Malformed => Err(io::Error::other("cannot unmarshal DNS message")),
    }
}

async fn by_udp(server: SocketAddr, question: &Question, id: u16) -> io::Result<Response> {
    let own: SocketAddr = match server {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(own).await?;
    // Connecting makes the kernel drop datagrams from any other sender.
    socket.connect(server).await?;
    socket.send(&question.message(id)).await?;
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    // The caller's timeout ends this loop.
    loop {
        let received = socket.recv(&mut buffer).await?;
        // Ignore late or forged responses, because the right one may still arrive.
        if let Some(response) = question.read(id, &buffer[..received]) {
            return Ok(response);
        }
    }
}

async fn by_tcp(server: SocketAddr, question: &Question, id: u16) -> io::Result<Response> {
    let mut stream = TcpStream::connect(server).await?;
    let query = question.message(id);
    let length = u16::try_from(query.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes()[..], &query].concat()).await?;
    let length = stream.read_u16().await?;
    // The 16-bit length limits this allocation to 64 KiB.
    let mut response = vec![0; usize::from(length)];
    stream.read_exact(&mut response).await?;
    Ok(question.read(id, &response).unwrap_or(Response::Malformed))
}

/// Returns an unpredictable query ID.
fn random_id() -> u16 {
    // Use the low bits of a hash whose key comes from the system's random generator.
    (RandomState::new().hash_one(0) & u64::from(u16::MAX)) as u16
}

#[cfg(test)]
mod tests;
