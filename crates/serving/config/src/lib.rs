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
mod compaction;
mod file;
mod flags;
mod gates;
mod groups;
mod help;
mod host;
mod json;
mod keys;
mod loopback;
mod overridden;
mod parse;
mod protections;
mod reload;
mod removed;
mod restore;
pub mod rule_file;
mod secret;
mod text;
mod tracing;
mod value;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use base::Priority;
use base::limits;
use net::Url;

pub use backup::Backup;
pub use cluster::InitialCluster;
pub use flags::with_default_port;
pub use gates::Gate;
pub use groups::{AutoJoin, CertificateUser, Discovery, Proxy, ProxyMode, Tls};
pub use help::{flag_listing, usage};
pub use parse::{Notice, Outcome, Refusal, from_command_line};
pub use reload::Reloaded;
pub use restore::Restore;
pub use secret::shown_command_line;
pub use text::yaml_hint;
pub use tracing::Tracing;
pub use value::parse_duration;

/// The member name that is used when `--name` is not set.
pub const DEFAULT_NAME: &str = "default";
const DEFAULT_PEER_URL: &str = "http://localhost:2380";
const DEFAULT_CLIENT_URL: &str = "http://localhost:2379";
const RAFT_TIMEOUT: Duration = Duration::from_secs(5);
/// All settings of a member. Each field is named after its flag; `--help` describes the flags.
#[derive(Debug, Clone)]
#[expect(missing_docs, reason = "fields are named as their flags")]
pub struct Config {
    pub name: String,
    pub data_dir: String,
    pub wal_dir: String,
    pub snapshot_count: u64,
    pub snapshot_catchup_entries: u64,
    pub heartbeat_interval_ms: u64,
    pub election_timeout_ms: u64,
    pub initial_election_tick_advance: bool,
    pub listen_peer_urls: Vec<Url>,
    pub listen_client_urls: Vec<Url>,
    pub listen_client_http_urls: Vec<Url>,
    pub listen_metrics_urls: Vec<Url>,
    pub initial_advertise_peer_urls: Vec<Url>,
    /// Empty if only `listen_client_urls` was set. [`Config::check`] rejects that.
    pub advertise_client_urls: Vec<Url>,
    pub initial_cluster: String,
    pub initial_cluster_state: ClusterState,
    pub initial_cluster_token: String,
    pub auto_join: AutoJoin,
    /// Whether this member joins as a learner that serves clients and stays a learner.
    pub replica: bool,
    pub backup: Backup,
    pub restore: Restore,
    pub discovery: Discovery,
    /// The v2 discovery URL (`--discovery`).
    pub discovery_url: String,
    pub discovery_proxy: String,
    pub discovery_srv: String,
    pub discovery_srv_name: String,
    /// What to do if the cluster of the discovery URL is full: `exit` or `proxy`.
    pub discovery_fallback: String,
    pub proxy: Proxy,
    /// The name that peer certificates must contain when peers are found through SRV records and no
    /// CA is configured. This field has no flag; SRV discovery sets it at startup.
    pub peer_server_name: Option<String>,
    pub strict_reconfig_check: bool,
    pub pre_vote: bool,
    pub auto_move_leader: bool,
    pub leader_priority: Priority,
    pub memory_mlock: bool,
    /// The memory limit in bytes; 0 means 90 % of the cgroup's limit, if there is one.
    pub memory_limit: u64,
    pub socket_reuse_port: bool,
    pub socket_reuse_address: bool,
    pub enable_grpc_gateway: bool,
    pub enable_console: bool,
    pub console_read_only: bool,
    pub enable_v2: bool,
    /// Whether `--v2-deprecation` is `write-only-drop-data`.
    pub drops_v2_data: bool,
    pub raft_read_timeout: Duration,
    pub raft_write_timeout: Duration,
    pub max_snapshots: u64,
    pub max_wals: u64,
    /// The space quota in bytes; 0 selects the default, and a negative value disables the quota.
    pub quota_backend_bytes: i64,
    pub auto_disarm_nospace: bool,
    pub auto_compaction_when_full: bool,
    pub backend_batch_interval: Duration,
    pub backend_batch_limit: u64,
    pub max_txn_ops: u64,
    pub max_request_bytes: u64,
    pub max_concurrent_streams: u32,
    pub grpc_keepalive_min_time: Duration,
    pub grpc_keepalive_interval: Duration,
    pub grpc_keepalive_timeout: Duration,
    pub auto_compaction_mode: String,
    pub auto_compaction_retention: String,
    pub compaction_batch_limit: u64,
    pub compaction_sleep_interval: Duration,
    pub client_tls: Tls,
    pub client_cert_user: CertificateUser,
    pub client_cert_allowed_uris: Vec<String>,
    pub peer_tls: Tls,
    pub peer_cert_allowed_uris: Vec<String>,
    /// How long a generated certificate is valid, in years.
    pub self_signed_cert_validity: u64,
    pub cipher_suites: Vec<String>,
    pub tls_min_version: String,
    pub tls_max_version: String,
    /// The token type: `simple`, or `jwt` followed by its options.
    pub auth_token: String,
    pub bcrypt_cost: u64,
    /// The file with the root password with which a starting member turns authentication on.
    pub auth_init_password_file: String,
    /// The TTL of an authentication token, in seconds.
    pub auth_token_ttl: u64,
    pub audit_log_path: String,
    pub audit_policy: String,
    pub audit_strict: bool,
    pub limits: String,
    pub cors: BTreeSet<String>,
    pub host_whitelist: BTreeSet<String>,
    /// The logging flags, such as `--log-outputs` and `--log-level`.
    pub log: logging::Settings,
    pub enable_pprof: bool,
    /// The detail of the metrics: `basic` or `extensive`.
    pub metrics: String,
    pub tracing: Tracing,
    pub watch_progress_notify_interval: Duration,
    pub watch_progress_notify_early: bool,
    pub warning_apply_duration: Duration,
    pub warning_unary_request_duration: Duration,
    pub max_learners: u64,
    /// The interval between corruption checks; zero disables them.
    pub corrupt_check_time: Duration,
    pub compact_hash_check_time: Duration,
    /// Accepted for compatibility with etcd, and only logged.
    pub downgrade_check_time: Duration,
    pub force_new_cluster: bool,
    pub unsafe_no_fsync: bool,
    pub bootstrap_defrag_threshold_megabytes: u64,
    /// The feature gates that were set explicitly, by name.
    pub feature_gates: BTreeMap<String, bool>,
    /// The names of the flags that were set explicitly.
    pub given: BTreeSet<&'static str>,
    /// The path of the configuration file; empty if there is none.
    pub config_file: String,
    /// The values of the configuration file, by key.
    pub file_values: BTreeMap<String, serde_json::Value>,
    /// The line of each key in the configuration file, for errors that are found after parsing.
    pub file_lines: BTreeMap<String, usize>,
    /// The file's `initial-cluster-state` if that is invalid, for [`Config::check`] to report.
    pub unknown_state: Option<String>,
    /// The error for the first unsupported flag, for [`Config::check`] to report.
    pub unsupported: Option<String>,
}

/// Whether the server has a flag with this name, given without dashes in front.
pub fn is_flag(name: &str) -> bool {
    flags::find(name).is_some()
}

/// Whether the member creates a new cluster or joins an existing one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterState {
    /// The member creates a cluster, alone or with other founding members.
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

impl Default for Config {
    #[expect(clippy::too_many_lines, reason = "one line for each setting")]
    fn default() -> Self {
        let urls = |text: &str| Url::parse(text).into_iter().collect::<Vec<_>>();
        Self {
            name: DEFAULT_NAME.to_owned(),
            data_dir: String::new(),
            wal_dir: String::new(),
            snapshot_count: 10_000,
            snapshot_catchup_entries: limits::CATCHUP_ENTRIES,
            heartbeat_interval_ms: 100,
            election_timeout_ms: 1_000,
            initial_election_tick_advance: true,
            listen_peer_urls: urls(DEFAULT_PEER_URL),
            listen_client_urls: urls(DEFAULT_CLIENT_URL),
            listen_client_http_urls: Vec::new(),
            listen_metrics_urls: Vec::new(),
            initial_advertise_peer_urls: urls(DEFAULT_PEER_URL),
            advertise_client_urls: urls(DEFAULT_CLIENT_URL),
            initial_cluster: format!("{DEFAULT_NAME}={DEFAULT_PEER_URL}"),
            initial_cluster_state: ClusterState::New,
            initial_cluster_token: "etcd-cluster".to_owned(),
            auto_join: AutoJoin::default(),
            replica: false,
            backup: Backup::default(),
            restore: Restore::default(),
            discovery: Discovery::default(),
            discovery_url: String::new(),
            discovery_proxy: String::new(),
            discovery_srv: String::new(),
            discovery_srv_name: String::new(),
            discovery_fallback: "exit".to_owned(),
            proxy: Proxy::default(),
            peer_server_name: None,
            strict_reconfig_check: true,
            pre_vote: true,
            auto_move_leader: true,
            leader_priority: Priority::default(),
            memory_mlock: false,
            memory_limit: 0,
            socket_reuse_port: false,
            socket_reuse_address: false,
            enable_grpc_gateway: true,
            enable_console: false,
            console_read_only: false,
            enable_v2: false,
            drops_v2_data: false,
            raft_read_timeout: RAFT_TIMEOUT,
            raft_write_timeout: RAFT_TIMEOUT,
            max_snapshots: 5,
            max_wals: 5,
            quota_backend_bytes: 0,
            auto_disarm_nospace: true,
            auto_compaction_when_full: false,
            backend_batch_interval: Duration::ZERO,
            backend_batch_limit: 0,
            max_txn_ops: 128,
            max_request_bytes: 1_572_864,
            max_concurrent_streams: u32::MAX,
            grpc_keepalive_min_time: Duration::from_secs(5),
            grpc_keepalive_interval: Duration::from_secs(7_200),
            grpc_keepalive_timeout: Duration::from_secs(20),
            auto_compaction_mode: "periodic".to_owned(),
            auto_compaction_retention: "0".to_owned(),
            compaction_batch_limit: 0,
            compaction_sleep_interval: Duration::ZERO,
            client_tls: Tls::default(),
            client_cert_user: CertificateUser::CommonName,
            client_cert_allowed_uris: Vec::new(),
            peer_tls: Tls::default(),
            peer_cert_allowed_uris: Vec::new(),
            self_signed_cert_validity: 1,
            cipher_suites: Vec::new(),
            tls_min_version: "TLS1.2".to_owned(),
            tls_max_version: String::new(),
            auth_token: "simple".to_owned(),
            bcrypt_cost: 10,
            auth_init_password_file: String::new(),
            auth_token_ttl: 300,
            audit_log_path: String::new(),
            audit_policy: String::new(),
            audit_strict: false,
            limits: String::new(),
            cors: BTreeSet::new(),
            host_whitelist: BTreeSet::from(["*".to_owned()]),
            log: logging::Settings::default(),
            enable_pprof: false,
            metrics: "basic".to_owned(),
            tracing: Tracing::default(),
            watch_progress_notify_interval: Duration::ZERO,
            watch_progress_notify_early: true,
            warning_apply_duration: Duration::from_millis(100),
            warning_unary_request_duration: Duration::from_millis(300),
            max_learners: 1,
            corrupt_check_time: Duration::ZERO,
            compact_hash_check_time: Duration::from_secs(60),
            downgrade_check_time: Duration::from_secs(5),
            force_new_cluster: false,
            unsafe_no_fsync: false,
            bootstrap_defrag_threshold_megabytes: 0,
            feature_gates: BTreeMap::new(),
            given: BTreeSet::new(),
            config_file: String::new(),
            file_values: BTreeMap::new(),
            file_lines: BTreeMap::new(),
            unknown_state: None,
            unsupported: None,
        }
    }
}

impl Config {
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
        let default_cluster = format!("{DEFAULT_NAME}={DEFAULT_PEER_URL}");
        let host = self.advertise_default_host();
        if self.name != DEFAULT_NAME && self.initial_cluster == default_cluster {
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
