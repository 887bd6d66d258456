//! The table of the server's flags, which includes every flag of etcd 3.7.
//!
//! To add a flag, add a row. The row defines the flag's field of [`Config`], its default, its
//! environment variable, its help and its key in a configuration file.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::time::Duration;

use base::Priority;
use net::Url;

use super::help::suggest;
use super::value::{self, Form};
use super::{
    AutoJoin, Backup, CertificateUser, ClusterState, DEFAULT_CLIENT_URL, DEFAULT_NAME,
    DEFAULT_PEER_URL, Discovery, Proxy, Restore, Tls, Tracing, syntax,
};

/// The definition of a flag.
pub(crate) struct Flag {
    pub name: &'static str,
    pub group: Group,
    /// The default value, in the syntax of the flag.
    pub default: &'static str,
    pub scope: Scope,
    pub help: &'static str,
    pub effect: Effect,
}

/// The section of `--help` that lists a flag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Group {
    Member,
    Clustering,
    Security,
    Auth,
    Backup,
    Profiling,
    Logging,
    Tracing,
    Features,
    Unsafe,
    Proxy,
    /// The flag is not listed in `--help`.
    Hidden,
}

/// Whether the members of a cluster should agree on a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// The members report the value, so that a diagnosis can compare them.
    Shared,
    /// The value describes this member or its first start, or has no effect.
    Own,
    /// The value is never logged or reported.
    Secret,
}

/// The result of setting a flag. The error is the reason after `invalid value … for flag …:`.
type SetResult = Result<(), String>;

/// What setting a flag does.
pub(crate) enum Effect {
    /// Parses a value and stores it in a field of the configuration.
    Value {
        form: Form,
        set: fn(&mut Config, &str) -> SetResult,
        is_equal: fn(&Config, &Config) -> bool,
        show: fn(&Config) -> String,
    },
    /// Does nothing: etcd accepts the flag and ignores it too.
    Ignored,
    /// Prints the version instead of running a member.
    Version,
}

impl Flag {
    const fn hidden(name: &'static str, effect: Effect) -> Self {
        Self { name, group: Group::Hidden, default: "", scope: Scope::Own, help: "", effect }
    }

    pub(crate) fn form(&self) -> Form {
        match self.effect {
            Effect::Value { form, .. } => form,
            Effect::Ignored | Effect::Version => Form::Bool,
        }
    }

    /// Parses `text` and stores the value in `config`.
    pub(crate) fn set(&self, config: &mut Config, text: &str) -> SetResult {
        match self.effect {
            Effect::Value { set, .. } => set(config, text),
            Effect::Ignored => Ok(()),
            Effect::Version => value::parse_bool(text).map(drop),
        }
    }
}

/// The name of a flag's environment variable.
pub(crate) fn variable(flag: &str) -> String {
    format!("ETCD_{}", flag.to_uppercase().replace('-', "_"))
}

/// The prefix of the description of a flag that has no effect in Quorate.
const NO_EFFECT: &str = "Has no effect: ";

impl Config {
    /// The flags whose values differ in `other`, however they were set.
    pub fn changed_flags(&self, other: &Self) -> Vec<&'static str> {
        let differs = |flag: &&Flag| match flag.effect {
            Effect::Value { is_equal, .. } => !is_equal(self, other),
            Effect::Ignored | Effect::Version => false,
        };
        FLAGS.iter().filter(differs).map(|flag| flag.name).collect()
    }

    /// The flags on which all members should agree, with their values in a form that can be
    /// compared. A path or a location appears only as `set` or `unset`.
    pub fn shared_settings(&self) -> impl Iterator<Item = (&'static str, String)> {
        FLAGS.iter().filter_map(|flag| match (flag.scope, &flag.effect) {
            (Scope::Shared, Effect::Value { show, .. }) => Some((flag.name, show(self))),
            _ => None,
        })
    }

    /// The value of a setting for which zero selects the default.
    pub fn or_default<T: Default + PartialEq>(&self, setting: fn(&Self) -> T) -> T {
        Some(setting(self)).filter(|it| *it != T::default()).unwrap_or_else(|| setting(&DEFAULT))
    }

    /// The flags that were set but have no effect in Quorate, each with the reason.
    pub fn flags_without_effect(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        FLAGS.iter().filter(|flag| self.given.contains(flag.name)).filter_map(|flag| {
            match flag.effect {
                Effect::Ignored => Some((flag.name, "etcd accepts and ignores this flag too")),
                _ => flag.help.strip_prefix(NO_EFFECT).map(|why| (flag.name, why)),
            }
        })
    }
}

pub(crate) fn find(name: &str) -> Option<&'static Flag> {
    FLAGS.iter().find(|flag| flag.name == name)
}

/// The flag that an unknown `name` is probably a misspelling of.
pub(crate) fn similar(name: &str) -> Option<&'static str> {
    let useful = FLAGS.iter().filter(|flag| !matches!(flag.effect, Effect::Ignored));
    suggest(name, useful.map(|flag| flag.name))
}

/// Two defaults that `--help` shows as etcd does, although a flag would not accept that text.
const DERIVED_DATA_DIR: &str = "${name}.etcd";
const MAX_UINT32: &str = "math.MaxUint32";

/// The configuration in which every flag has its default.
pub(crate) static DEFAULT: LazyLock<Config> = LazyLock::new(|| {
    let mut config = Config::unset();
    for flag in FLAGS {
        let text = match flag.default {
            "" | DERIVED_DATA_DIR => continue,
            MAX_UINT32 => &u32::MAX.to_string(),
            text => text,
        };
        flag.set(&mut config, text).expect("a flag accepts its default");
    }
    config
});

impl Default for Config {
    fn default() -> Self {
        DEFAULT.clone()
    }
}

/// Builds [`Config`] and [`FLAGS`]. A row has a flag's section, name, default, [`Scope`], field,
/// [`syntax`] and description. A row declares its field, unless the field belongs to a group.
macro_rules! settings {
    (
        other_fields { $($(#[$doc:meta])* $other:ident: $other_type:ty = $unset:expr,)* }
        ignored_flags [$($ignored:literal)*]
        $($group:ident $name:literal $default:tt $scope:ident
            $field:ident $(.$inner:ident)? $(: $type:ty)? = $syntax:ident, $help:literal;)*
    ) => {
        /// All settings of a member. Each field is named after its flag.
        #[derive(Debug, Clone)]
        #[allow(rustdoc::bare_urls, reason = "the descriptions are plain text")]
        pub struct Config {
            $($(#[doc = concat!("`--", $name, "`. ", $help)] pub $field: $type,)?)*
            $($(#[$doc])* pub $other: $other_type,)*
        }

        impl Config {
            fn unset() -> Self {
                Self { $($($field: <$type>::default(),)?)* $($other: $unset,)* }
            }
        }

        /// Every flag, in the order of `--help`.
        pub(crate) static FLAGS: &[Flag] = &[
            $(Flag {
                name: $name,
                group: Group::$group,
                default: $default,
                scope: Scope::$scope,
                help: $help,
                effect: Effect::Value {
                    form: syntax::$syntax.form,
                    set: |config, text| syntax::$syntax.set(&mut config.$field$(.$inner)?, text),
                    is_equal: |one, other| one.$field$(.$inner)? == other.$field$(.$inner)?,
                    show: |config| (syntax::$syntax.show)(&config.$field$(.$inner)?),
                },
            },)*
            Flag::hidden("version", Effect::Version),
            $(Flag::hidden($ignored, Effect::Ignored),)*
        ];
    };
}

settings! {
    other_fields {
        /// `--auto-join` and the flags that begin with it.
        auto_join: AutoJoin = AutoJoin::unset(),
        /// The flags that begin with `--backup-`.
        backup: Backup = Backup::unset(),
        /// The flags that begin with `--restore-`.
        restore: Restore = Restore::default(),
        /// The flags for a v3 discovery service.
        discovery: Discovery = Discovery::unset(),
        /// `--proxy` and the flags that begin with it.
        proxy: Proxy = Proxy::unset(),
        /// The TLS flags of the client ports.
        client_tls: Tls = Tls::default(),
        /// The TLS flags of the peer ports.
        peer_tls: Tls = Tls::default(),
        /// The logging flags, such as `--log-outputs` and `--log-level`.
        log: logging::Settings = logging::Settings::default(),
        /// The flags for distributed tracing.
        tracing: Tracing = Tracing::unset(),
        /// The name that peer certificates must contain when peers are found through SRV records
        /// and no CA is configured. This field has no flag; SRV discovery sets it at startup.
        peer_server_name: Option<String> = None,
        /// The names of the flags that were set explicitly.
        given: BTreeSet<&'static str> = BTreeSet::new(),
        /// The values of the configuration file, by key.
        file_values: BTreeMap<String, serde_json::Value> = BTreeMap::new(),
        /// The line of each key in the configuration file, for errors that are found after parsing.
        file_lines: BTreeMap<String, usize> = BTreeMap::new(),
        /// The file's `initial-cluster-state` if that is invalid, for [`Config::check`] to report.
        unknown_state: Option<String> = None,
        /// The error for the first unsupported flag, for [`Config::check`] to report.
        unsupported: Option<String> = None,
    }

    ignored_flags [
        "cluster-active-size" "cluster-remove-delay" "cluster-sync-interval" "config" "force"
        "max-result-buffer" "max-retry-attempts" "peer-heartbeat-interval" "peer-election-timeout"
        "retry-interval" "snapshot" "v" "vv" "test.coverprofile" "test.outputdir"
    ]

    Member "name" DEFAULT_NAME Own name: String = TEXT, "The name that identifies this member in --initial-cluster and in member lists.";
    Member "data-dir" DERIVED_DATA_DIR Own data_dir: String = TEXT, "The directory in which the member stores its data.";
    Member "wal-dir" "" Own wal_dir: String = TEXT, "A separate directory for the write-ahead log, for example on a faster disk.";
    Member "snapshot-count" "10000" Shared snapshot_count: u64 = UNSIGNED, "Save a raft snapshot after this many applied log entries.";
    Member "heartbeat-interval" "100" Shared heartbeat_interval_ms: u64 = MILLISECONDS, "How often the leader sends heartbeats: milliseconds, or a duration such as 100ms.";
    Member "election-timeout" "1000" Shared election_timeout_ms: u64 = MILLISECONDS, "How long a follower waits for the leader before it starts an election: milliseconds, or a duration such as 1s.";
    Member "initial-election-tick-advance" "true" Shared initial_election_tick_advance: bool = BOOL, "Hold the first election after startup without waiting for a full election timeout.";
    Member "listen-peer-urls" DEFAULT_PEER_URL Own listen_peer_urls: Vec<Url> = URLS, "The URLs on which to accept connections from other members.";
    Member "listen-client-urls" DEFAULT_CLIENT_URL Own listen_client_urls: Vec<Url> = URLS, "The URLs on which to serve clients: gRPC, and also HTTP unless --listen-client-http-urls is set.";
    Member "listen-client-http-urls" "" Own listen_client_http_urls: Vec<Url> = URLS, "Separate URLs for HTTP clients. If set, --listen-client-urls serves only gRPC.";
    Member "max-snapshots" "5" Shared max_snapshots: u64 = UNSIGNED, "How many raft snapshot files to keep (0: all). Deprecated since etcd 3.6.";
    Member "max-wals" "5" Shared max_wals: u64 = UNSIGNED, "How many write-ahead log files to keep (0: all).";
    Member "memory-mlock" "false" Shared memory_mlock: bool = BOOL, "Lock the member's memory so that it is never swapped out.";
    Member "memory-limit" "0" Own memory_limit: u64 = SIZE, "The memory that the process may use, such as 1GiB or 512MB (0: 90 % of the cgroup's limit). Large reads wait until memory is available. Not in etcd.";
    Member "quota-backend-bytes" "0" Shared quota_backend_bytes: i64 = SIGNED_BYTES, "The database size at which writes are rejected: bytes, or a size such as 8GiB (0: 2GiB, negative: no limit).";
    Member "auto-disarm-nospace" "true" Shared auto_disarm_nospace: bool = BOOL, "Clear the NOSPACE alarm as soon as there is space again. If false, wait for `alarm disarm` as etcd does. Not in etcd.";
    Member "backend-bbolt-freelist-type" "map" Own backend_bbolt_freelist_type: String = TEXT, "Has no effect: free pages are always tracked in a map.";
    Member "backend-batch-interval" "" Shared backend_batch_interval: Duration = DURATION, "Commit pending changes to the database at least this often (0: 100ms).";
    Member "backend-batch-limit" "0" Shared backend_batch_limit: u64 = COUNT, "Commit to the database as soon as this many changes are pending (0: 10000).";
    Member "max-txn-ops" "128" Shared max_txn_ops: u64 = UNSIGNED, "Reject transactions that have more operations than this.";
    Member "max-request-bytes" "1572864" Shared max_request_bytes: u64 = BYTES, "Reject write requests that are larger than this: bytes, or a size such as 4MiB.";
    Member "max-concurrent-streams" MAX_UINT32 Shared max_concurrent_streams: u32 = UNSIGNED32, "How many requests and streams may be open on one client connection.";
    Member "grpc-keepalive-min-time" "5s" Shared grpc_keepalive_min_time: Duration = DURATION, "Disconnect clients that ping more often than this (0: 5m). For a connection without an open stream the limit is 2h.";
    Member "grpc-keepalive-interval" "2h" Shared grpc_keepalive_interval: Duration = DURATION, "Ping a client after it has been idle for this long (0: 2h, with a timeout of 20s).";
    Member "grpc-keepalive-timeout" "20s" Shared grpc_keepalive_timeout: Duration = DURATION, "Disconnect a client that does not answer a ping within this time (0: 20s, with an interval of 2h).";
    Member "socket-reuse-port" "false" Own socket_reuse_port: bool = BOOL, "Let several processes listen on the same port (SO_REUSEPORT).";
    Member "socket-reuse-address" "false" Own socket_reuse_address: bool = BOOL, "Has no effect: SO_REUSEADDR is always set.";
    Member "enable-grpc-gateway" "true" Shared enable_grpc_gateway: bool = BOOL, "Also serve the v3 API as JSON over HTTP, under /v3.";
    Member "enable-console" "false" Shared enable_console: bool = BOOL, "Serve the web console under /console/ on the client URLs. Not in etcd.";
    Member "console-read-only" "false" Shared console_read_only: bool = BOOL, "Refuse every change that is requested through the console of --enable-console. Not in etcd.";
    Member "enable-v2" "false" Shared enable_v2: bool = BOOL, "Serve the v2 API under /v2. All members must run Quorate.";
    Member "raft-read-timeout" "5s" Shared raft_read_timeout: Duration = DURATION, "The timeout for reading from a connection to another member (at least 5s).";
    Member "raft-write-timeout" "5s" Shared raft_write_timeout: Duration = DURATION, "The timeout for writing to a connection to another member (at least 5s).";
    Member "feature-gates" "" Shared feature_gates: BTreeMap<String, bool> = GATES, "Turn etcd's feature gates on or off, for example InitialCorruptCheck=true,LeaseCheckpoint=true. The gates are AllAlpha, AllBeta, CompactHashCheck, FastLeaseKeepAlive, InitialCorruptCheck, LeaseCheckpoint, LeaseCheckpointPersist, PriorityRequest, SetMemberLocalAddr, StopGRPCServiceOnDefrag, TxnModeWriteWithSharedBuffer.";

    Clustering "initial-advertise-peer-urls" DEFAULT_PEER_URL Own initial_advertise_peer_urls: Vec<Url> = URLS, "The URLs at which other members can reach this member.";
    Clustering "initial-cluster" "default=http://localhost:2380" Own initial_cluster: String = TEXT, "The members and their peer URLs, as NAME=URL,NAME=URL. Used at the first start only.";
    Clustering "initial-cluster-state" "new" Own initial_cluster_state: ClusterState = CLUSTER_STATE, "new: create a cluster. existing: join a running cluster after `member add`.";
    Clustering "initial-cluster-token" "etcd-cluster" Own initial_cluster_token: String = TEXT, "A unique name for a new cluster, so that clusters with the same URLs get different IDs.";
    Clustering "advertise-client-urls" DEFAULT_CLIENT_URL Own advertise_client_urls: Vec<Url> = URLS, "The URLs at which clients can reach this member.";
    Clustering "discovery-token" "" Own discovery.token = TEXT, "The name under which the founding members register at the v3 discovery service.";
    Clustering "discovery-endpoints" "" Own discovery.endpoints = ENDPOINTS, "The client URLs of the etcd cluster that acts as the v3 discovery service.";
    Clustering "discovery-dial-timeout" "2s" Own discovery.dial_timeout = DURATION, "How long to wait for a connection to the discovery service.";
    Clustering "discovery-request-timeout" "5s" Own discovery.request_timeout = DURATION, "How long to wait for the discovery service to answer a request.";
    Clustering "discovery-keepalive-time" "2s" Own discovery.keepalive_time = DURATION, "How often to ping the discovery service on an idle connection.";
    Clustering "discovery-keepalive-timeout" "6s" Own discovery.keepalive_timeout = DURATION, "How long to wait for the discovery service to answer a ping.";
    Clustering "discovery-insecure-transport" "true" Own discovery.insecure_transport = BOOL, "Allow connecting to the discovery service without TLS.";
    Clustering "discovery-insecure-skip-tls-verify" "false" Own discovery.insecure_skip_tls_verify = BOOL, "Accept any certificate from the discovery service. Use this only for tests.";
    Clustering "discovery-cert" "" Own discovery.cert = TEXT, "The client certificate to present to the discovery service.";
    Clustering "discovery-key" "" Own discovery.key = TEXT, "The private key of --discovery-cert.";
    Clustering "discovery-cacert" "" Own discovery.cacert = TEXT, "The CA certificates with which to verify the discovery service.";
    Clustering "discovery-user" "" Secret discovery.user = TEXT, "The user name with which to log in to the discovery service.";
    Clustering "discovery-password" "" Secret discovery.password = TEXT, "The password of --discovery-user.";
    Clustering "discovery-srv" "" Own discovery_srv: String = TEXT, "Find the founding members in the DNS SRV records of this domain.";
    Clustering "discovery-srv-name" "" Own discovery_srv_name: String = TEXT, "A suffix for the SRV service name, so that several clusters can share a domain.";
    Clustering "discovery" "" Own discovery_url: String = TEXT, "A v2 discovery URL. The first members that register there create the cluster.";
    Clustering "discovery-proxy" "" Own discovery_proxy: String = TEXT, "The HTTP proxy through which to reach the URL of --discovery.";
    Clustering "discovery-fallback" "exit" Own discovery_fallback: String = FALLBACK, "What to do if the cluster of --discovery is already full: exit, or become a proxy for it (proxy).";
    Clustering "auto-join" "false" Shared auto_join.is_enabled = BOOL, "With an empty data directory, join the cluster of --initial-cluster in place of this member's former self, or create it if all its members are empty. Not in etcd.";
    Clustering "auto-join-user" "root" Shared auto_join.user = TEXT, "The user as which --auto-join logs in if authentication is enabled. The user needs the role root. Not in etcd.";
    Clustering "auto-join-password-file" "" Own auto_join.password_file = TEXT, "The file with the password of --auto-join-user. Not in etcd.";
    Clustering "auto-join-password" "" Secret auto_join.password = TEXT, "The password of --auto-join-user. Set it as ETCD_AUTO_JOIN_PASSWORD, because other users can see a command line. Not in etcd.";
    Clustering "replica" "false" Own replica: bool = BOOL, "Be a learner that serves clients as a follower does, and never asks to be promoted. All members need a --max-learners above the number of replicas. Not in etcd.";
    Clustering "strict-reconfig-check" "true" Shared strict_reconfig_check: bool = BOOL, "Refuse to add or remove a member if the cluster would then lack a quorum.";
    Clustering "pre-vote" "true" Shared pre_vote: bool = BOOL, "Poll the other members before starting an election, so that a member that reconnects cannot depose a healthy leader.";
    Clustering "auto-move-leader" "true" Shared auto_move_leader: bool = BOOL, "Transfer leadership when the leader's disk stalls or its network links are broken. Not in etcd.";
    Clustering "leader-priority" "0" Own leader_priority: Priority = PRIORITY, "Leadership moves to the healthy member with the highest number. With never, this member leads only while no other member can. Not in etcd.";
    Clustering "auto-compaction-retention" "0" Shared auto_compaction_retention: String = TEXT, "How much history to keep: hours or a duration in periodic mode, a number of revisions in revision mode (0: all).";
    Clustering "auto-compaction-when-full" "false" Shared auto_compaction_when_full: bool = BOOL, "Compact the older half of the history when the database is nearly full, whatever the retention. Not in etcd.";
    Clustering "auto-compaction-mode" "periodic" Shared auto_compaction_mode: String = TEXT, "Whether --auto-compaction-retention is a time (periodic) or a number of revisions (revision).";
    Clustering "v2-deprecation" "write-only" Own drops_v2_data: bool = V2_DEPRECATION, "Set this to write-only-drop-data to delete the v2 keys that an older etcd left behind.";

    Security "cert-file" "" Shared client_tls.cert_file = PATH, "The TLS certificate that the client ports present.";
    Security "key-file" "" Shared client_tls.key_file = PATH, "The private key of --cert-file.";
    Security "client-cert-file" "" Shared client_tls.client_cert_file = PATH, "The certificate to present when this process connects to a client port.";
    Security "client-key-file" "" Shared client_tls.client_key_file = PATH, "The private key of --client-cert-file.";
    Security "client-cert-auth" "false" Shared client_tls.client_cert_auth = BOOL, "Require clients to present a certificate that --trusted-ca-file has signed.";
    Security "client-crl-file" "" Shared client_tls.crl_file = PATH, "Reject the client certificates that this revocation list contains.";
    Security "client-cert-allowed-hostname" "" Shared client_tls.allowed_hostnames = WORDS, "Accept only client certificates that are valid for one of these host names.";
    Security "client-cert-allowed-uri" "" Shared client_tls.allowed_uris = WORDS, "Accept only client certificates whose only URI is one of these, or that match another list of allowed names. Not in etcd.";
    Security "client-cert-user" "common-name" Shared client_cert_user: CertificateUser = CERTIFICATE_USER, "The field of a client certificate that names the user: common-name, or uri for its only URI, as in SPIFFE. Not in etcd.";
    Security "trusted-ca-file" "" Shared client_tls.trusted_ca_file = PATH, "The CA certificates with which to verify clients.";
    Security "auto-tls" "false" Shared client_tls.auto_tls = BOOL, "Generate a self-signed certificate for the client ports.";
    Security "peer-cert-file" "" Shared peer_tls.cert_file = PATH, "The TLS certificate that the peer ports present.";
    Security "peer-key-file" "" Shared peer_tls.key_file = PATH, "The private key of --peer-cert-file.";
    Security "peer-client-cert-file" "" Shared peer_tls.client_cert_file = PATH, "The certificate to present when connecting to other members, instead of --peer-cert-file.";
    Security "peer-client-key-file" "" Shared peer_tls.client_key_file = PATH, "The private key of --peer-client-cert-file.";
    Security "peer-client-cert-auth" "false" Shared peer_tls.client_cert_auth = BOOL, "Require other members to present a certificate that --peer-trusted-ca-file has signed.";
    Security "peer-trusted-ca-file" "" Shared peer_tls.trusted_ca_file = PATH, "The CA certificates with which to verify other members.";
    Security "peer-crl-file" "" Shared peer_tls.crl_file = PATH, "Reject the peer certificates that this revocation list contains.";
    Security "peer-cert-allowed-cn" "" Shared peer_tls.allowed_cns = WORDS, "Accept only peer certificates that have one of these common names.";
    Security "peer-cert-allowed-hostname" "" Shared peer_tls.allowed_hostnames = WORDS, "Accept only peer certificates that are valid for one of these host names.";
    Security "peer-cert-allowed-uri" "" Shared peer_tls.allowed_uris = WORDS, "Accept only peer certificates whose only URI is one of these, or that match another list of allowed names. Not in etcd.";
    Security "peer-auto-tls" "false" Shared peer_tls.auto_tls = BOOL, "Generate a self-signed certificate for the peer ports.";
    Security "peer-skip-client-san-verification" "false" Shared peer_tls.skip_client_san_verification = BOOL, "Accept a peer certificate even if it does not list the address that the connection comes from.";
    Security "self-signed-cert-validity" "1" Shared self_signed_cert_validity: u64 = UNSIGNED, "For how many years the certificates of --auto-tls and --peer-auto-tls are valid.";
    Security "cipher-suites" "" Shared cipher_suites: Vec<String> = LIST, "Allow only these TLS 1.2 cipher suites, separated by commas.";
    Security "tls-min-version" "TLS1.2" Shared tls_min_version: String = TEXT, "The oldest TLS version to accept: TLS1.2 or TLS1.3.";
    Security "tls-max-version" "" Shared tls_max_version: String = TEXT, "The newest TLS version to accept: TLS1.2 or TLS1.3.";
    Security "cors" "" Shared cors: BTreeSet<String> = ORIGINS, "The other origins whose web pages may call the HTTP API, such as https://app.example (*: all).";
    Security "host-whitelist" "*" Shared host_whitelist: BTreeSet<String> = HOSTS, "The Host headers to accept on HTTP requests without TLS. With *, programs may use any name, and web pages an IP address, localhost, an advertised host or another name in this list.";

    Auth "auth-token" "simple" Own auth_token: String = TEXT, "The type of login token: simple, or jwt followed by its options.";
    Auth "bcrypt-cost" "10" Shared bcrypt_cost: u64 = UNSIGNED, "The bcrypt cost for new passwords. Each step doubles the time of a login.";
    Auth "auth-token-ttl" "300" Shared auth_token_ttl: u64 = SECONDS, "How long an unused simple token stays valid: seconds, or a duration such as 5m.";
    Auth "auth-init-password-file" "" Own auth_init_password_file: String = TEXT, "If authentication has never been on, give root the password in this file and turn authentication on before serving clients. Not in etcd.";
    Auth "audit-log-path" "" Shared audit_log_path: String = PATH, "Write an audit log with one JSON line per operation to this file (-: standard output). Not in etcd.";
    Auth "audit-policy" "" Shared audit_policy: String = PATH, "A YAML file that selects the operations to audit and the level of detail. Not in etcd.";
    Auth "audit-strict" "false" Shared audit_strict: bool = BOOL, "Reject requests that cannot be written to the audit log, instead of only counting them. Not in etcd.";
    Auth "limits" "" Shared limits: String = PATH, "A YAML file with limits for users and key prefixes. It is reloaded when it changes. Not in etcd.";

    Backup "backup-to" "" Shared backup.to = PATH, "Back up continuously to s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///DIRECTORY. Credentials come from the environment. Not in etcd.";
    Backup "backup-interval" "1s" Shared backup.interval = DAYS, "How often new changes are uploaded. Not in etcd.";
    Backup "backup-base-interval" "24h" Shared backup.base_interval = DAYS, "How often a full snapshot is uploaded, if anything has changed. Unless this is set, it is 24h for each 8 GiB. Not in etcd.";
    Backup "backup-retention" "7d" Shared backup.retention = DAYS, "How far back a restore must be able to go; older objects are deleted (0: keep everything). Not in etcd.";
    Backup "backup-encrypt-to" "" Shared backup.encrypt_to = PUBLIC_KEYS, "Encrypt the backup to these age public keys, or files with such keys, separated by commas. Not in etcd.";
    Backup "backup-verify-interval" "0s" Shared backup.verify_interval = DAYS, "How often a member restores the backup as a test and checks its hash (0: never). Not in etcd.";
    Backup "backup-identity-file" "" Own backup.identity_file = TEXT, "The file with an age secret key. Only verifying and restoring an encrypted backup need it. Not in etcd.";
    Backup "restore-from" "" Own restore.from = TEXT, "Found a new cluster from this snapshot or continuous backup, given as a path or URL. Set it on all members, with empty data directories, and remove it afterwards. Not in etcd.";
    Backup "restore-at" "" Own restore.at_ms = TIME, "Restore the continuous backup to this time, such as 2026-12-18T14:03:00Z, instead of its latest state. Not in etcd.";
    Backup "restore-revision" "" Own restore.revision = OPTIONAL, "Restore the continuous backup to this revision instead of its latest state. Not in etcd.";
    Backup "restore-timeline" "" Own restore.timeline = TEXT, "The ID of the timeline to restore, or its first digits; needed if the continuous backup has several. Not in etcd.";
    Backup "restore-bump-revision" "" Own restore.bump = OPTIONAL, "How far the restored cluster begins above the highest revision in the source. By default, the revision follows the clock. Not in etcd.";

    Profiling "enable-pprof" "false" Shared enable_pprof: bool = BOOL, "Serve CPU and memory profiles under /debug/pprof/.";
    Profiling "metrics" "basic" Shared metrics: String = TEXT, "basic, or extensive to add latency histograms for gRPC methods.";
    Profiling "listen-metrics-urls" "" Own listen_metrics_urls: Vec<Url> = URLS, "Additional URLs that serve only /metrics, /health, /livez and /readyz.";

    Logging "logger" "zap" Shared log.logger = TEXT, "Accepted for compatibility; the only valid value is zap.";
    Logging "log-outputs" "default" Own log.outputs = OUTPUTS, "Where to write the log: default (same as stderr), stderr, stdout or file paths, separated by commas.";
    Logging "log-level" "info" Shared log.level = TEXT, "The lowest level to log: debug, info, warn, error, panic or fatal.";
    Logging "log-format" "json" Shared log.format = TEXT, "json, or console for lines that are easier to read on a terminal.";
    Logging "enable-log-rotation" "false" Shared log.is_rotated = BOOL, "Rotate the log file as --log-rotation-config-json describes.";
    Logging "log-rotation-config-json" "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \"localtime\": false, \"compress\": false}" Shared log.rotation = TEXT, "When to rotate the log file (maxsize, in megabytes) and which old files to keep (maxage, in days; maxbackups).";
    Logging "warning-unary-request-duration" "300ms" Shared warning_unary_request_duration: Duration = DURATION, "Log a warning for each request that takes longer than this.";

    Tracing "enable-distributed-tracing" "false" Shared tracing.enabled = BOOL, "Send traces of requests to an OpenTelemetry collector.";
    Tracing "distributed-tracing-address" "localhost:4317" Shared tracing.address = TEXT, "The host and port of the OpenTelemetry collector.";
    Tracing "distributed-tracing-service-name" "etcd" Shared tracing.service_name = TEXT, "The service name that traces carry.";
    Tracing "distributed-tracing-instance-id" "" Own tracing.instance_id = TEXT, "The instance ID that identifies this member in traces.";
    Tracing "distributed-tracing-sampling-rate" "0" Shared tracing.sampling_rate = SIGNED, "How many of every million requests to trace.";

    Features "snapshot-catchup-entries" "5000" Shared snapshot_catchup_entries: u64 = UNSIGNED, "How many log entries to keep in memory, so that a slow follower can catch up without a snapshot.";
    Features "corrupt-check-time" "0s" Shared corrupt_check_time: Duration = DURATION, "How often the leader compares data hashes with the other members (0: never).";
    Features "compact-hash-check-time" "1m" Shared compact_hash_check_time: Duration = DURATION, "How often the leader compares the hashes of compactions. Needs the feature gate CompactHashCheck.";
    Features "compaction-batch-limit" "100" Shared compaction_batch_limit: u64 = COUNT, "How many revisions a compaction processes in one batch.";
    Features "compaction-sleep-interval" "0s" Shared compaction_sleep_interval: Duration = DURATION, "How long a compaction pauses between two batches (0: in proportion to the time that a batch takes).";
    Features "watch-progress-notify-interval" "10m" Shared watch_progress_notify_interval: Duration = DURATION, "How often an idle watch gets a progress notification, if it asked for them.";
    Features "watch-progress-notify-early" "true" Shared watch_progress_notify_early: bool = BOOL, "While a stream requests progress repeatedly, report new revisions to its watches that asked for notifications. Speeds up Kubernetes' consistent reads. Not in etcd.";
    Features "warning-apply-duration" "100ms" Shared warning_apply_duration: Duration = DURATION, "Log a warning for each request that takes longer than this to apply.";
    Features "downgrade-check-time" "5s" Own downgrade_check_time: Duration = DURATION, "Has no effect: the end of a downgrade is detected when members report their versions.";
    Features "bootstrap-defrag-threshold-megabytes" "0" Own bootstrap_defrag_threshold_megabytes: u64 = MEGABYTES, "Has no effect: free pages are reused without defragmentation.";
    Features "max-learners" "1" Shared max_learners: u64 = COUNT, "How many learners (non-voting members) the cluster may have. The value of the member that gets the request counts.";

    Unsafe "force-new-cluster" "false" Own force_new_cluster: bool = BOOL, "Remove all other members and continue alone with this data directory. Use this only after the quorum is lost for good.";
    Unsafe "unsafe-no-fsync" "false" Shared unsafe_no_fsync: bool = BOOL, "Acknowledge writes without syncing them to disk. LOSES DATA if the machine crashes.";

    Proxy "proxy" "off" Own proxy.mode = PROXY_MODE, "on: forward requests to the members instead of being a member. readonly: forward only reads.";
    Proxy "proxy-failure-wait" "5000" Own proxy.failure_wait_ms = MILLISECONDS, "How long the proxy avoids a member that has failed: milliseconds, or a duration.";
    Proxy "proxy-refresh-interval" "30000" Own proxy.refresh_interval_ms = MILLISECONDS, "How often the proxy updates its list of members: milliseconds, or a duration.";
    Proxy "proxy-dial-timeout" "1000" Own proxy.dial_timeout_ms = MILLISECONDS, "The timeout for connecting to a member: milliseconds, or a duration (0: none).";
    Proxy "proxy-write-timeout" "5000" Own proxy.write_timeout_ms = MILLISECONDS, "The timeout for writing to a member: milliseconds, or a duration (0: none).";
    Proxy "proxy-read-timeout" "0" Own proxy.read_timeout_ms = MILLISECONDS, "The timeout for reading from a member: milliseconds, or a duration (0: none, which watches need).";

    Hidden "config-file" "" Own config_file: String = TEXT, "";
}
