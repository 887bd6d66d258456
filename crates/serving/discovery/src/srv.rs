//! Builds the initial cluster from DNS SRV records.
//!
//! ```text
//!  _etcd-server-ssl[-NAME]._tcp.DOMAIN ─► https ┐  a record whose address is one of our own
//!  _etcd-server[-NAME]._tcp.DOMAIN     ─► http  ┴─► is this member; the others are 0, 1, …
//! ```
//!
//! In orchestrated deployments, records may appear shortly after the members start. etcd exits
//! after the first failed lookup; Quorate tries up to [`Retries::attempts`] times.
//!
//! *Contract.* `client/pkg/srv/srv.go` of etcd v3.7.

use std::net::SocketAddr;
use std::time::Duration;

use config::{Config, InitialCluster, ProxyMode};
use net::dns::{Resolver, Srv};
use net::{Scheme, Url};

/// The timeout for resolving one host name.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(30);

/// The number of SRV lookups, and the bounds of the exponential backoff between them.
#[derive(Debug, Clone)]
pub(crate) struct Retries {
    pub attempts: u32,
    pub first_pause: Duration,
    pub pause_max: Duration,
}

impl Default for Retries {
    /// The pauses add up to 11 seconds, well within systemd's 90-second start timeout.
    fn default() -> Self {
        Self { attempts: 5, first_pause: Duration::from_secs(1), pause_max: Duration::from_secs(4) }
    }
}

/// The result of one lookup.
struct Lookup {
    /// The cluster in the syntax of `--initial-cluster`, or the error message.
    cluster: Result<String, String>,
    /// Errors that may be temporary, and because of which the cluster may be incomplete.
    temporary: Vec<String>,
}

/// Looks up the cluster, with retries, and returns it in the syntax of `--initial-cluster`.
pub(crate) async fn find(
    config: &Config,
    resolver: &Resolver,
    retries: &Retries,
) -> Result<String, String> {
    let mut pause = retries.first_pause;
    for attempt in 1.. {
        let lookup = lookup(config, resolver).await;
        let reason = match &lookup.cluster {
            Ok(_) if lookup.temporary.is_empty() => return lookup.cluster,
            Ok(_) => lookup.temporary.join("\n"),
            Err(reason) => reason.clone(),
        };
        if attempt >= retries.attempts {
            // Accept the last result, so that a stale record cannot block the other members
            // forever.
            return lookup.cluster;
        }
        logging::warn("the SRV records do not list all members yet; retrying")
            .field("error", &reason)
            .field("attempt", &attempt)
            .field("attempts-max", &retries.attempts)
            .duration("pause", pause)
            .emit();
        tokio::time::sleep(pause).await;
        pause = (2 * pause).min(retries.pause_max);
    }
    Err("no SRV lookup was attempted".to_owned())
}

async fn lookup(config: &Config, resolver: &Resolver) -> Lookup {
    let mut temporary = Vec::new();
    let (mut nodes, mut failures) = (Vec::new(), Vec::new());
    for (service, scheme) in [("etcd-server-ssl", Scheme::Https), ("etcd-server", Scheme::Http)] {
        let service = match config.discovery_srv_name.as_str() {
            "" => service.to_owned(),
            name => format!("{service}-{name}"),
        };
        let found = nodes_of(config, resolver, &service, scheme, &mut temporary).await;
        let line = logging::info(&format!("get cluster for {service} SRV"))
            .field("service-scheme", scheme.text())
            .field("service-name", &service)
            .field("server-name", &config.name)
            .field("discovery-srv", &config.discovery_srv)
            .texts("advertise-peer-urls", &config.initial_advertise_peer_urls);
        match found {
            Ok(found) => {
                line.texts("found-cluster", &found).emit();
                nodes.extend(found);
            }
            Err(error) => {
                line.texts::<String>("found-cluster", &[]).field("error", &error).emit();
                failures.push(error);
            }
        }
    }
    let failures = failures.join("\n");
    if !failures.is_empty() {
        logging::warn("failed to resolve during SRV discovery").field("error", &failures).emit();
    }
    if nodes.is_empty() {
        return Lookup { cluster: Err(failures), temporary };
    }
    for node in &nodes {
        logging::info("got bootstrap from DNS for etcd-server").field("node", node).emit();
    }
    let cluster = nodes.join(",");
    let cluster = match InitialCluster::parse(&cluster) {
        // A proxy is not a member, so it needs no record of its own.
        Ok(_) if config.proxy.mode != ProxyMode::Off => Ok(cluster),
        Ok(read) if read.members().any(|(name, _)| name == config.name) => Ok(cluster),
        Ok(_) => Err(format!("cannot find local etcd member {:?} in SRV records", config.name)),
        Err(error) => Err(error.to_string()),
    };
    Lookup { cluster, temporary }
}

/// Returns `NAME=URL` for each SRV record of one service.
async fn nodes_of(
    config: &Config,
    resolver: &Resolver,
    service: &str,
    scheme: Scheme,
    temporary: &mut Vec<String>,
) -> Result<Vec<String>, String> {
    let mut own = Vec::new();
    for url in &config.initial_advertise_peer_urls {
        let port = url.port().parse().map_err(|_| format!("invalid port in peer URL {url}"))?;
        own.push((address(url.host(), port).await?, url));
    }
    let wrap = |reason: &str| format!("error querying DNS SRV records for _{service} {reason}");
    let name = format!("_{service}._tcp.{}", config.discovery_srv);
    let records = match resolver.srv(&name).await {
        Ok(records) => records,
        Err(error) => {
            if !error.is_missing {
                temporary.push(error.to_string());
            }
            return Err(wrap(&error.to_string()));
        }
    };
    let (mut nodes, mut others, mut last) = (Vec::new(), 0, String::new());
    for record in records {
        let found = match address(&record.host, record.port).await {
            Ok(found) => found,
            Err(reason) => {
                logging::warn("skipped an SRV record whose host has no address")
                    .field("error", &reason)
                    .emit();
                temporary.push(reason.clone());
                last = reason;
                continue;
            }
        };
        let node = node(&record, scheme);
        let Some((_, url)) = own.iter().find(|(address, _)| *address == found) else {
            nodes.push(format!("{others}={node}"));
            others += 1;
            continue;
        };
        if url.scheme() == scheme {
            nodes.push(format!("{}={node}", config.name));
            continue;
        }
        last = mismatch(&node, service, url);
        logging::warn("skipped an SRV record").field("error", &last).emit();
    }
    if nodes.is_empty() && !last.is_empty() {
        return Err(wrap(&last));
    }
    Ok(nodes)
}

fn node(record: &Srv, scheme: Scheme) -> String {
    format!("{}://{}:{}", scheme.text(), record.host, record.port)
}

fn mismatch(node: &str, service: &str, url: &Url) -> String {
    format!(
        "bootstrap at {node} from DNS for {service} has scheme mismatch with expected peer {url}"
    )
}

/// Resolves a host to one address, preferring IPv4 as a listener does.
async fn address(host: &str, port: u16) -> Result<SocketAddr, String> {
    if let Ok(ip) = host.parse() {
        return Ok(SocketAddr::new(ip, port));
    }
    // Try the fully qualified name first, so that the DNS search list cannot select another host.
    let mut reason = "no such host".to_owned();
    for name in [format!("{host}.:{port}"), format!("{host}:{port}")] {
        match tokio::time::timeout(ADDRESS_TIMEOUT, net::dns::addresses(&name)).await {
            Ok(Ok(found)) => {
                if let Some(address) = found.into_iter().min_by_key(SocketAddr::is_ipv6) {
                    return Ok(address);
                }
            }
            Ok(Err(_)) => {}
            Err(_) => reason = "i/o timeout".to_owned(),
        }
    }
    Err(format!("lookup {host}: {reason}"))
}

#[cfg(test)]
mod tests;
