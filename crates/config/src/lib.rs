//! The configuration of a server: flags, environment or a file, and the checks on them.
//!
//! ```text
//!  arguments ─► parse ─► Config ─► check ─► the member, the listeners, the log
//!  ETCD_*    ─►   ▲ one table of flags (`flags`), one of removed flags (`removed`)
//!  a file    ─► file ─► keys (one table) ─► the same; SIGHUP: read again (`reload`)
//! ```
//!
//! *Invariants.* 1. A flag that etcd 3.7 has is either honoured or refused by name; one without
//! effect here is logged at the start. 2. Texts and exit codes of refusals are etcd's.
//!
//! *Absent.* What TLS, discovery, logs and tracing do with their settings.
//!
//! *Contract.* `server/etcdmain/config.go` and `server/embed/config.go` of etcd v3.7.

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
mod keys;
mod parse;
mod reload;
mod removed;
pub mod rule_file;
mod secret;
mod text;
mod value;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use base::limits;
use net::Url;

pub use cluster::InitialCluster;
pub use gates::Gate;
pub use groups::{Discovery, Proxy, ProxyMode, Tls};
pub use help::{flag_listing, usage};
pub use parse::{Notice, Outcome, Refusal, from_command_line};
pub use reload::Reloaded;
pub use secret::shown_words;
pub use value::parse_duration;

/// The name of a member that is given none.
pub const DEFAULT_NAME: &str = "default";
/// Why a client port needs an address to advertise.
pub const ADVERTISE_MISSING: &str =
    "--advertise-client-urls is required when --listen-client-urls is set explicitly";
const DEFAULT_PEER_URL: &str = "http://localhost:2380";
const DEFAULT_CLIENT_URL: &str = "http://localhost:2379";
const RAFT_TIMEOUT: Duration = Duration::from_secs(5);
/// Everything that a flag can set. Fields are named as their flags.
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
    /// Empty when it was not given but `listen_client_urls` was, which is refused.
    pub advertise_client_urls: Vec<Url>,
    pub initial_cluster: String,
    pub initial_cluster_state: ClusterState,
    pub initial_cluster_token: String,
    pub discovery: Discovery,
    /// `--discovery`.
    pub discovery_url: String,
    pub discovery_proxy: String,
    pub discovery_srv: String,
    pub discovery_srv_name: String,
    /// `exit` or `proxy`.
    pub discovery_fallback: String,
    pub proxy: Proxy,
    /// The name that the certificates of other members must have, where they are found by the SRV
    /// records of that domain and no CA is configured. No flag: set at the start.
    pub peer_server_name: Option<String>,
    pub strict_reconfig_check: bool,
    pub pre_vote: bool,
    pub auto_move_leader: bool,
    pub memory_mlock: bool,
    /// In bytes; 0 is without limit.
    pub memory_limit: u64,
    pub socket_reuse_port: bool,
    pub socket_reuse_address: bool,
    pub enable_grpc_gateway: bool,
    pub enable_v2: bool,
    /// `--v2-deprecation=write-only-drop-data`.
    pub drops_v2_data: bool,
    pub raft_read_timeout: Duration,
    pub raft_write_timeout: Duration,
    pub max_snapshots: u64,
    pub max_wals: u64,
    /// As given: 0 is the default, negative is without limit.
    pub quota_backend_bytes: i64,
    pub auto_disarm_nospace: bool,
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
    /// Whether that was set explicitly, even if to the default.
    pub is_retention_given: bool,
    pub compaction_batch_limit: u64,
    pub compaction_sleep_interval: Duration,
    pub client_tls: Tls,
    pub peer_tls: Tls,
    /// In years.
    pub self_signed_cert_validity: u64,
    pub cipher_suites: Vec<String>,
    pub tls_min_version: String,
    pub tls_max_version: String,
    /// `simple`, or `jwt` with its options.
    pub auth_token: String,
    pub bcrypt_cost: u64,
    /// In seconds.
    pub auth_token_ttl: u64,
    pub audit_log_path: String,
    pub audit_policy: String,
    pub audit_strict: bool,
    pub limits: String,
    pub cors: BTreeSet<String>,
    pub host_whitelist: BTreeSet<String>,
    /// `--log-outputs` and its like.
    pub log: telemetry::log::Settings,
    pub enable_pprof: bool,
    /// `basic` or `extensive`.
    pub metrics: String,
    pub tracing: telemetry::trace::Settings,
    pub watch_progress_notify_interval: Duration,
    pub warning_apply_duration: Duration,
    pub warning_unary_request_duration: Duration,
    pub max_learners: u64,
    /// Zero is never.
    pub corrupt_check_time: Duration,
    pub compact_hash_check_time: Duration,
    /// Zero is never.
    pub downgrade_check_time: Duration,
    pub force_new_cluster: bool,
    pub unsafe_no_fsync: bool,
    pub bootstrap_defrag_threshold_megabytes: u64,
    /// Gates that were named, with what was asked of them.
    pub feature_gates: BTreeMap<String, bool>,
    /// Flags that were given on the command line or in the environment.
    pub given: BTreeSet<&'static str>,
    /// The configuration file; empty when there is none.
    pub config_file: String,
    /// The values of the configuration file, by key.
    pub file_values: BTreeMap<String, serde_json::Value>,
    /// An invalid initial cluster state of the configuration file.
    pub unknown_state: Option<String>,
    /// Why the first flag that is not supported here is refused.
    pub unsupported: Option<String>,
}

/// Whether there is a flag of this name.
pub fn is_flag(name: &str) -> bool {
    flags::find(name).is_some()
}

/// Whether the member founds its cluster or was added to one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterState {
    /// It founds it, alone or with others.
    New,
    /// It was added to it.
    Existing,
}

impl ClusterState {
    /// As the flag has it.
    pub const fn text(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Existing => "existing",
        }
    }
}

impl Default for Config {
    fn default() -> Self {
        let urls = |text: &str| Url::parse(text).into_iter().collect::<Vec<_>>();
        let all = || BTreeSet::from(["*".to_owned()]);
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
            memory_mlock: false,
            memory_limit: 0,
            socket_reuse_port: false,
            socket_reuse_address: false,
            enable_grpc_gateway: true,
            enable_v2: false,
            drops_v2_data: false,
            raft_read_timeout: RAFT_TIMEOUT,
            raft_write_timeout: RAFT_TIMEOUT,
            max_snapshots: 5,
            max_wals: 5,
            quota_backend_bytes: 0,
            auto_disarm_nospace: true,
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
            is_retention_given: false,
            compaction_batch_limit: 0,
            compaction_sleep_interval: Duration::ZERO,
            client_tls: Tls::default(),
            peer_tls: Tls::default(),
            self_signed_cert_validity: 1,
            cipher_suites: Vec::new(),
            tls_min_version: "TLS1.2".to_owned(),
            tls_max_version: String::new(),
            auth_token: "simple".to_owned(),
            bcrypt_cost: 10,
            auth_token_ttl: 300,
            audit_log_path: String::new(),
            audit_policy: String::new(),
            audit_strict: false,
            limits: String::new(),
            cors: all(),
            host_whitelist: all(),
            log: telemetry::log::Settings::default(),
            enable_pprof: false,
            metrics: "basic".to_owned(),
            tracing: telemetry::trace::Settings::default(),
            watch_progress_notify_interval: Duration::ZERO,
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
            unknown_state: None,
            unsupported: None,
        }
    }
}

impl Config {
    /// The space quota in bytes; `None` is without limit.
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

    /// Whether calls are measured one by one, which `--metrics extensive` asks for.
    pub fn times_calls(&self) -> bool {
        self.metrics == "extensive"
    }

    /// How long the server lets a request wait: 5 s and two elections.
    pub fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * Duration::from_millis(self.election_timeout_ms)
    }

    /// How long reaching another member may take.
    pub fn peer_dial_timeout(&self) -> Duration {
        peer::limits::DIAL_TIMEOUT_EXTRA + Duration::from_millis(self.election_timeout_ms)
    }

    /// Ticks without a leader until an election.
    pub fn election_ticks(&self) -> u64 {
        self.election_timeout_ms / self.heartbeat_interval_ms
    }

    /// The largest gRPC message that is read.
    pub fn receive_bytes_max(&self) -> usize {
        usize::try_from(self.max_request_bytes)
            .unwrap_or(usize::MAX)
            .saturating_add(limits::GRPC_OVERHEAD_BYTES)
    }

    /// Fills in what follows from other values: URLs to advertise from the machine's address, the
    /// initial cluster from the name, the data directory from the name.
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

/// What [`Config::derive`] has filled in, for the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Derived {
    /// Whether the data directory follows from the name.
    pub data_dir: bool,
    /// The machine's address, where it is advertised; the reason why it was not found.
    pub host: Result<Option<IpAddr>, String>,
}

#[cfg(test)]
mod tests;
