//! Looks up addresses, SRV records and PTR records as Go's resolver does.
//!
//! ```text
//!  host: /etc/hosts ─► Resolver: each candidate name, each server in turn ─► the system's resolver
//!  (or last: nsswitch)  (settings)                     (server, response, silence)
//! ```
//!
//! *Invariants.*
//! 1. Every lookup terminates: each server has `timeout` to respond and is tried `attempts` times.
//! 2. A lookup moves on from a server only if the server has failed or has been silent for
//!    `timeout`. Silence counts across lookups, including cancelled ones.
//! 3. Returned host names contain only letters, digits, hyphens and underscores between the dots.
//!
//! *Absent.* Caches of records or files; DNSSEC.
//!
//! *Contract.* resolv.conf(5), hosts(5), and Go's package `net` without cgo.

#[cfg(test)]
mod fuzz;
mod host;
mod response;
mod server;
mod settings;
mod silence;

use std::cmp::Reverse;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, select};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use hickory_proto::op::Query;
use hickory_proto::rr::{Name, RData, RecordType};
use thiserror::Error;
use tokio::time::timeout;

pub use host::addresses;
pub(crate) use host::{addresses_blocking, names_of};
use response::Failure;
pub use settings::{RESOLV_CONF, Settings};

/// The maximum number of SRV or PTR records in a response. No cluster has this many members.
const RECORDS_MAX: usize = 256;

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

/// The result of a query, and the server that gave it.
type Reply = (Option<SocketAddr>, Result<Vec<RData>, Failure>);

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
        let ask = |name| self.ask(name, RecordType::SRV);
        let records = self.search(name, self.candidates(name), &ask).await?;
        let service = |record: &RData| {
            let RData::SRV(srv) = record else { return None };
            let (priority, weight, port) = (srv.priority, srv.weight, srv.port);
            Some(Srv { priority, weight, port, host: host_name(&srv.target)? })
        };
        let mut found = self.checked(name, records.iter().filter_map(service).collect())?;
        found.sort_by_cached_key(|srv| {
            (srv.priority, Reverse(srv.weight), srv.host.clone(), srv.port)
        });
        Ok(found)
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
        let (name, ask) = (address.to_string(), |name| self.ask(name, RecordType::PTR));
        let records = self.search(&name, vec![address.into()], &ask).await?;
        let host = |record: &RData| match record {
            RData::PTR(pointer) => host_name(pointer),
            _ => None,
        };
        self.checked(&name, records.iter().filter_map(host).collect())
    }

    /// The addresses of a host.
    pub async fn addresses(&self, host: &str) -> Result<Vec<IpAddr>, LookupError> {
        let ask = |name| -> BoxFuture<'_, Reply> { Box::pin(self.ask_both_families(name)) };
        let records = self.search(host, self.candidates(host), &ask).await?;
        Ok(records.iter().filter_map(RData::ip_addr).collect())
    }

    /// The full names to query. As in Go, an invalid host name is not sent to any server.
    fn candidates(&self, name: &str) -> Vec<Name> {
        let is_valid = |label: &str| {
            label.trim_matches('-') == label && label.as_bytes().iter().all(is_label_byte)
        };
        if !name.split('.').all(is_valid) {
            return Vec::new();
        }
        let parse = |name: &String| Name::from_labels(name.split('.').map(str::as_bytes)).ok();
        self.0.candidates(name).iter().filter_map(parse).collect()
    }

    /// Returns the records of the first candidate that has any. `name` is used in the error.
    async fn search<'a>(
        &self,
        name: &str,
        candidates: Vec<Name>,
        ask: &(dyn Fn(Name) -> BoxFuture<'a, Reply> + Sync),
    ) -> Result<Vec<RData>, LookupError> {
        let (mut last_server, mut failed) = (None, None);
        for candidate in candidates {
            match ask(candidate).await {
                (server, Ok(records)) if records.is_empty() => last_server = server,
                (_, Ok(records)) => return Ok(records),
                // If the server of one search domain fails, still try the next domain.
                (server, Err(failure)) => failed = failed.or(Some((server, failure))),
            }
        }
        Err(match failed {
            Some((server, failure)) => self.error(name, server, &failure.to_string()),
            None => {
                LookupError { is_missing: true, ..self.error(name, last_server, "no such host") }
            }
        })
    }

    /// Queries the IPv4 and IPv6 addresses concurrently. The addresses of one family are enough.
    async fn ask_both_families(&self, name: Name) -> Reply {
        let (v4, v6) = (self.ask(name.clone(), RecordType::A), self.ask(name, RecordType::AAAA));
        let ((first, pending), kind) = match select(v4, v6).await {
            Either::Left(raced) => (raced, RecordType::AAAA),
            Either::Right(raced) => (raced, RecordType::A),
        };
        let second = timeout(self.times_left(kind).sum(), pending).await;
        match (first, second.unwrap_or((None, Err(Failure::Timeout)))) {
            ((server, Ok(first)), (_, Ok(second))) => (server, Ok([first, second].concat())),
            ((server, Ok(found)), _) | (_, (server, Ok(found))) if !found.is_empty() => {
                (server, Ok(found))
            }
            (failed @ (_, Err(_)), _) | (_, failed) => failed,
        }
    }

    /// Queries the servers in order until one responds. A query stays open while later servers are
    /// asked, because a server that was silent may be the only one that responds.
    fn ask(&self, name: Name, kind: RecordType) -> BoxFuture<'_, Reply> {
        Box::pin(async move {
            let query = Query::query(name, kind);
            let mut open = FuturesUnordered::new();
            let mut turns = self.0.servers.repeat(self.0.attempts as usize).into_iter();
            let mut last = (None, Err(Failure::Timeout));
            loop {
                let mut wait = self.0.timeout;
                if let Some(server) = turns.next() {
                    wait = silence::time_left(server, kind, self.0.timeout);
                    open.push(silence::ask(server, query.clone(), self.0.clone()));
                }
                // A timeout of an earlier query must not cut the current server's turn short.
                let turn = async {
                    while let Some(reply) = open.next().await {
                        last = reply;
                        if last.1 != Err(Failure::Timeout) {
                            break;
                        }
                    }
                };
                let _elapsed = timeout(wait, turn).await;
                if last.1.is_ok() || (open.is_empty() && turns.len() == 0) {
                    return last;
                }
            }
        })
    }

    /// How much of its timeout each server has left.
    fn times_left(&self, kind: RecordType) -> impl Iterator<Item = Duration> {
        self.0.servers.iter().map(move |server| silence::time_left(*server, kind, self.0.timeout))
    }

    /// Rejects a response without a valid host name, or with too many.
    fn checked<T>(&self, name: &str, hosts: Vec<T>) -> Result<Vec<T>, LookupError> {
        match hosts.len() {
            1..=RECORDS_MAX => Ok(hosts),
            _ => Err(self.error(name, None, &Failure::Malformed.to_string())),
        }
    }

    fn error(&self, name: &str, server: Option<SocketAddr>, reason: &str) -> LookupError {
        let server = server.or(self.0.servers.first().copied());
        LookupError {
            name: name.to_owned(),
            server: server.map_or_else(|| "no server".to_owned(), |server| server.to_string()),
            reason: reason.to_owned(),
            is_missing: false,
        }
    }
}

/// Converts a DNS name to a host name. Returns `None` if the name has invalid characters, or is the
/// root name, which means that the service is not available.
fn host_name(name: &Name) -> Option<String> {
    let labels: Vec<_> = name.iter().map(String::from_utf8_lossy).collect();
    (!labels.is_empty() && name.iter().flatten().all(is_label_byte)).then(|| labels.join("."))
}

fn is_label_byte(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')
}

#[cfg(test)]
mod tests;
