//! Reads and validates the server's configuration: flags, environment variables or a file.
//!
//! ```text
//!  arguments ─► parse ─► Config ─► check ─► the member, the listeners, the log
//!  ETCD_*    ─►   ▲ one table of flags (`flags`), one of removed flags (`removed`)
//!  a file    ─► file ─► keys (mapped to flags) ─► Config; on SIGHUP: `reload`
//! ```
//!
//! *Invariants.* 1. Every flag of etcd 3.7 is either supported or rejected by name. A flag that has
//! no effect in Quorate is logged at startup. 2. An invalid setting gives etcd's exit code and,
//! except for type errors in a file, etcd's error text.
//!
//! *Absent.* Using the settings: TLS, discovery, logging and tracing are in other crates.
//!
//! *Contract.* `server/etcdmain/config.go` and `server/embed/config.go` of etcd v3.7.

mod backup;
mod check;
mod check_bootstrap;
mod check_tls;
mod cluster;
mod file;
mod flags;
mod gates;
mod groups;
mod help;
mod host;
mod json;
mod keys;
mod overridden;
mod parse;
mod protections;
mod reload;
mod removed;
mod restore;
pub mod rule_file;
mod secret;
mod syntax;
mod text;
mod tracing;
mod value;

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use base::{Retention, limits};
use net::Url;

pub use backup::Backup;
pub use cluster::InitialCluster;
pub use flags::Config;
pub use gates::Gate;
pub use groups::{AutoJoin, CertificateUser, Discovery, Proxy, ProxyMode, Tls};
pub use help::{flag_listing, usage};
pub use parse::{Notice, Outcome, Refusal, from_command_line};
pub use reload::Reloaded;
pub use restore::Restore;
pub use secret::shown_command_line;
pub use syntax::with_default_port;
pub use text::yaml_hint;
pub use tracing::Tracing;
pub use value::parse_duration;

/// The member name that is used when `--name` is not set.
pub const DEFAULT_NAME: &str = "default";
const DEFAULT_PEER_URL: &str = "http://localhost:2380";
const DEFAULT_CLIENT_URL: &str = "http://localhost:2379";

/// A loopback URL on which the system chooses a free port.
const FREE_PORT_URL: &str = "http://127.0.0.1:0";

/// Whether the server has a flag with this name, given without dashes in front.
pub fn is_flag(name: &str) -> bool {
    flags::find(name).is_some()
}

/// Whether the member creates a new cluster or joins an existing one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClusterState {
    /// The member creates a cluster, alone or with other founding members.
    #[default]
    New,
    /// The member joins a running cluster to which it was added.
    Existing,
}

impl ClusterState {
    /// The value of `--initial-cluster-state` for this state.
    pub const fn text(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Existing => "existing",
        }
    }
}

impl Config {
    /// Configures a cluster of one member on free loopback ports, with its data in `directory`,
    /// whose path must be valid UTF-8.
    pub fn loopback(directory: impl AsRef<Path>) -> Self {
        let free_port = || Vec::from_iter(Url::parse(FREE_PORT_URL));
        Self {
            data_dir: directory.as_ref().display().to_string(),
            listen_client_urls: free_port(),
            advertise_client_urls: free_port(),
            listen_peer_urls: free_port(),
            ..Self::default()
        }
    }

    /// How much history automatic compaction keeps; `None` disables it. A number without a unit
    /// means hours in periodic mode and revisions in revision mode.
    pub fn retention(&self) -> Result<Option<Retention>, String> {
        let text = self.auto_compaction_retention.as_str();
        let is_periodic = self.auto_compaction_mode != "revision";
        let amount = match text.parse::<u64>() {
            Ok(revisions) if !is_periodic => Duration::from_nanos(revisions),
            Ok(hours) => Duration::from_secs(hours.saturating_mul(3_600)),
            Err(_) => base::go::parse_duration(text).map_err(|reason| {
                let form = match is_periodic {
                    true => "a number of hours, or a duration such as 30m or 24h",
                    false => "a number of revisions",
                };
                let error = format!("error parsing CompactionRetention: {reason}; expected {form}");
                self.locate("auto-compaction-retention", &error)
            })?,
        };
        Ok(match amount {
            Duration::ZERO => None,
            // In revision mode, etcd uses a duration's nanoseconds as the number of revisions.
            amount if !is_periodic => {
                Some(Retention::Revisions(i64::try_from(amount.as_nanos()).unwrap_or(i64::MAX)))
            }
            amount => Some(Retention::Period(amount)),
        })
    }

    /// The space quota in bytes; `None` means unlimited.
    pub fn quota(&self) -> Option<u64> {
        match self.quota_backend_bytes {
            0 => Some(limits::QUOTA_DEFAULT_BYTES),
            given => u64::try_from(given).ok(),
        }
    }

    /// Whether `/debug/pprof/` is served.
    pub fn serves_profiles(&self) -> bool {
        self.enable_pprof || self.log.level == "debug"
    }

    /// Whether gRPC latency histograms are recorded (`--metrics extensive`).
    pub fn times_calls(&self) -> bool {
        self.metrics == "extensive"
    }

    /// The server-side timeout of a request: 5 s plus two election timeouts.
    pub fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * Duration::from_millis(self.election_timeout_ms)
    }

    /// The timeout for connecting to another member.
    pub fn peer_dial_timeout(&self) -> Duration {
        limits::PEER_DIAL_TIMEOUT_EXTRA + Duration::from_millis(self.election_timeout_ms)
    }

    /// The election timeout as a number of heartbeat intervals.
    pub fn election_ticks(&self) -> u64 {
        self.election_timeout_ms / self.heartbeat_interval_ms
    }

    /// The size in bytes of the largest gRPC message that the server accepts.
    pub fn receive_bytes_max(&self) -> usize {
        usize::try_from(self.max_request_bytes)
            .unwrap_or(usize::MAX)
            .saturating_add(limits::GRPC_OVERHEAD_BYTES)
    }

    /// Fills in defaults that depend on other settings: advertised URLs from the machine's address,
    /// and the initial cluster and the data directory from the member's name.
    pub fn derive(&mut self) -> Derived {
        let host = self.advertise_default_host();
        if self.name != DEFAULT_NAME && self.initial_cluster == flags::DEFAULT.initial_cluster {
            let members: Vec<_> = self
                .initial_advertise_peer_urls
                .iter()
                .map(|url| format!("{}={url}", self.name))
                .collect();
            self.initial_cluster = members.join(",");
        }
        let data_dir = self.data_dir.is_empty();
        if data_dir {
            self.data_dir = format!("{}.etcd", self.name);
        }
        Derived { data_dir, host }
    }
}

/// The defaults that [`Config::derive`] filled in, so that the caller can log them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Derived {
    /// Whether the data directory was derived from the member's name.
    pub data_dir: bool,
    /// The machine's address if it is now advertised, or the reason why it could not be found.
    pub host: Result<Option<IpAddr>, String>,
}

#[cfg(test)]
mod tests;
