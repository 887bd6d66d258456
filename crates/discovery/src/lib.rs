//! Finds the founding members where `--initial-cluster` does not name them.
//!
//! ```text
//!  prepare: --discovery-srv       ─► srv ─► SRV records ─► initial cluster
//!           --discovery-endpoints ─► own URLs are the cluster until join
//!           --discovery           ─► the same
//!  join:                             registry ─► service (gRPC) ─► initial cluster
//!                                    url      ─► keys (HTTP)    ─► the same
//! ```
//!
//! *Invariants.* 1. A member with a log is never looked up: its log has its identity. 2. Every wait
//! is logged.
//!
//! *Absent.* What follows from the cluster: `bootstrap`.
//!
//! *Contract.* `PeerURLsMapAndToken` in `server/embed/config.go` of etcd v3.7, and of v3.4 for
//! `--discovery`.

pub mod bootstrap;
mod connector;
mod keys;
pub mod old_peers;
pub mod peers;
mod registry;
mod service;
mod srv;
pub mod upstream;
mod url;

use std::path::Path;

use config::{Config, InitialCluster};
use net::Url;
use net::dns::{Resolver, Settings};
use telemetry::log;

pub use connector::Connector;

/// Why there is no cluster to found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NotJoined {
    /// The cluster of a discovery URL is full.
    Full(String),
    /// Anything else.
    Failed(String),
}

impl From<String> for NotJoined {
    fn from(reason: String) -> Self {
        Self::Failed(reason)
    }
}

/// A cluster to found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Joined {
    /// Its members.
    pub cluster: InitialCluster,
    /// This member had registered at the service before, and the others may have started.
    pub is_late: bool,
}

/// The complete cluster of which this member, `own`, knows only itself; without a discovery service
/// `own` is complete.
pub async fn join(config: &Config, own: InitialCluster) -> Result<Joined, NotJoined> {
    if config.discovery_url.is_empty() {
        return Ok(Joined { cluster: registry::join(config, own).await?, is_late: false });
    }
    let url::Found { cluster, is_late } = url::join(config, &own).await.map_err(|error| {
        let advice = error.advice(&config.discovery_url);
        let reason = format!("{}: {advice}", url::wrapped(&error));
        match error {
            url::UrlError::Full => NotJoined::Full(reason),
            _ => NotJoined::Failed(reason),
        }
    })?;
    if cluster.check_joining(config).is_err() {
        return Err(NotJoined::Failed(format!("discovery cluster {cluster} has duplicate url")));
    }
    Ok(Joined { cluster, is_late })
}

/// The members that a discovery URL names, for a proxy.
pub async fn members(config: &Config) -> Result<InitialCluster, String> {
    let found = url::members(config).await;
    found.map_err(|error| format!("{error}: {}", error.advice(&config.discovery_url)))
}

/// Sets the initial cluster from the DNS, or to this member alone until the discovery service has
/// reported the others.
pub async fn prepare(
    config: &mut Config,
    is_initialized: bool,
    wal_dir: &Path,
) -> Result<(), String> {
    if is_initialized {
        if config.discovers() {
            log::warn(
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
        // For etcd the URL is the token, letter by letter.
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

/// Where members are found by SRV records and no CA is configured, their certificates must name the
/// domain.
pub fn expect_domain(config: &mut Config, are_secure: bool) {
    let is_alone = config.peer_tls.trusted_ca_file.is_empty() && !config.discovery_srv.is_empty();
    if are_secure && is_alone {
        log::info("the certificates of other members must name the domain of the SRV records")
            .field("server-name", &config.discovery_srv)
            .emit();
        config.peer_server_name = Some(config.discovery_srv.clone());
    }
}

/// This member alone, as `--initial-cluster` would name it.
fn own_cluster(name: &str, urls: &[Url]) -> String {
    urls.iter().map(|url| format!("{name}={url}")).collect::<Vec<_>>().join(",")
}
