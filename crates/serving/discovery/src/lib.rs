//! Finds the founding members of a cluster when `--initial-cluster` does not list them.
//!
//! ```text
//!  prepare: --discovery-srv       ─► srv ─► SRV records ─► initial cluster
//!           --discovery-endpoints ─► this member alone, until `join`
//!           --discovery           ─► the same
//!  join:                             registry ─► token (v3) or url (v2) ─► initial cluster
//! ```
//!
//! *Invariants.* 1. A member that has a WAL skips discovery, because the WAL holds its identity. 2.
//! Every wait is logged.
//!
//! *Absent.* Deciding whether to found or join the discovered cluster, which `node::start` does.
//! The requests of `--auto-join` are in `auto_join`.
//!
//! *Contract.* `PeerURLsMapAndToken` in `server/embed/config.go` of etcd v3.7, and of v3.4 for
//! `--discovery`.

pub mod auto_join;
pub mod bootstrap;
pub mod old_peers;
pub mod origin;
pub mod peers;
mod registry;
pub mod replica;
mod service;
mod srv;
pub mod survey;
mod token;
mod url;

use std::path::Path;

use config::{Config, InitialCluster};
use net::Url;
use net::dns::{Resolver, Settings};

pub use url::members;

/// The reason why this member could not found or join a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NotJoined {
    /// The cluster at the discovery URL already has all of its members.
    Full(String),
    /// Any other error, with the message for the operator.
    Failed(String),
}

impl From<String> for NotJoined {
    fn from(reason: String) -> Self {
        Self::Failed(reason)
    }
}

/// The result of a successful discovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Joined {
    /// The founding members of the cluster.
    pub cluster: InitialCluster,
    /// Whether this member had registered before, so that the others may already be running.
    pub is_late: bool,
}

/// Registers this member (`own`) with the discovery service, and waits for the full cluster.
/// Without a discovery service, returns `own` unchanged.
pub async fn join(config: &Config, own: InitialCluster) -> Result<Joined, NotJoined> {
    let joined = if !config.discovery_url.is_empty() {
        url::join(config, &own.to_string()).await?
    } else if !config.discovery.endpoints.is_empty() {
        token::join(config, &own.to_string()).await?
    } else {
        return Ok(Joined { cluster: own, is_late: false });
    };
    match joined.cluster.check_joining(config) {
        Ok(_) => Ok(joined),
        Err(_) => Err(format!("discovery cluster {} has duplicate url", joined.cluster).into()),
    }
}

/// Formats an error with the prefix that etcd adds.
fn wrapped(error: &registry::Error) -> String {
    format!("failed to join discovery cluster ({error})")
}

/// Sets the initial cluster from DNS SRV records. With a discovery service, sets it to this member
/// alone; [`join`] finds the other members later.
pub async fn prepare(
    config: &mut Config,
    is_initialized: bool,
    wal_dir: &Path,
) -> Result<(), String> {
    if is_initialized {
        if config.discovers() {
            logging::warn(
                "discovery token is ignored since cluster already initialized; valid logs are \
                 found",
            )
            .text("wal-dir", &wal_dir.display())
            .emit();
        }
        return Ok(());
    }
    if config.discovers() {
        config.initial_cluster = own_cluster(&config.name, &config.initial_advertise_peer_urls);
        // etcd uses the exact text of the discovery URL as the cluster token.
        let is_by_url = !config.discovery_url.is_empty();
        let token = if is_by_url { &config.discovery_url } else { &config.discovery.token };
        config.initial_cluster_token.clone_from(token);
    } else if !config.discovery_srv.is_empty() {
        let resolver = Resolver::new(Settings::read(net::dns::RESOLV_CONF));
        let found = srv::find(config, &resolver, &srv::Retries::default())
            .await
            .map_err(|reason| format!("error setting up initial cluster: {reason}"))?;
        expect_domain(config, found.contains("https://"));
        config.initial_cluster = found;
    }
    Ok(())
}

/// Requires peer certificates to name the SRV domain, if peers use TLS and no CA is configured.
pub fn expect_domain(config: &mut Config, are_secure: bool) {
    let is_alone = config.peer_tls.trusted_ca_file.is_empty() && !config.discovery_srv.is_empty();
    if are_secure && is_alone {
        logging::info("the certificates of other members must name the domain of the SRV records")
            .field("server-name", &config.discovery_srv)
            .emit();
        config.peer_server_name = Some(config.discovery_srv.clone());
    }
}

/// The ID that this member gets as a founding member.
fn own_id(config: &Config) -> base::MemberId {
    let urls: Vec<_> = config.initial_advertise_peer_urls.iter().map(Url::to_string).collect();
    worker::bootstrap::member_id(&urls, &config.initial_cluster_token)
}

/// Formats this member alone in the syntax of `--initial-cluster`.
fn own_cluster(name: &str, urls: &[Url]) -> String {
    urls.iter().map(|url| format!("{name}={url}")).collect::<Vec<_>>().join(",")
}
