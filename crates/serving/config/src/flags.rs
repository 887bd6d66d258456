//! The table of the server's flags, which includes every flag of etcd 3.7.
//!
//! To add a flag, add a row here and a field to [`Config`]. The row also defines the flag's
//! environment variable, its help and its key in a configuration file.

use std::time::Duration;

use net::Url;

use super::gates::set_feature_gates;
use super::help::suggest;
use super::value::{self, Form};
use super::{CertificateUser, ClusterState, Config, ProxyMode, backup};

/// The definition of a flag.
pub(crate) struct Flag {
    pub name: &'static str,
    pub group: Group,
    /// The default value as `--help` shows it.
    pub default: &'static str,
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

/// The result of setting a flag. The error is the reason after `invalid value … for flag …:`.
type SetResult = Result<(), String>;

/// What setting a flag does.
pub(crate) enum Effect {
    /// Parses a value of this form and stores it in the configuration. The second function returns
    /// whether two configurations have the same value.
    Value(Form, fn(&mut Config, &str) -> SetResult, fn(&Config, &Config) -> bool),
    /// Does nothing: etcd accepts the flag and ignores it too.
    Ignored,
    /// Prints the version instead of running a member.
    Version,
}

impl Flag {
    pub(crate) fn form(&self) -> Form {
        match self.effect {
            Effect::Value(form, ..) => form,
            Effect::Ignored | Effect::Version => Form::Bool,
        }
    }

    /// Parses `text` and stores the value in `config`.
    pub(crate) fn set(&self, config: &mut Config, text: &str) -> SetResult {
        match self.effect {
            Effect::Value(_, set, _) => set(config, text),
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
            Effect::Value(.., is_equal) => !is_equal(self, other),
            Effect::Ignored | Effect::Version => false,
        };
        FLAGS.iter().filter(differs).map(|flag| flag.name).collect()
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

fn assign<T>(field: &mut T, value: Result<T, String>) -> SetResult {
    *field = value?;
    Ok(())
}

/// Sets a list of URLs. As in etcd, an empty value keeps the previous list.
fn assign_urls(field: &mut Vec<Url>, text: &str) -> SetResult {
    if text.is_empty() {
        return Ok(());
    }
    assign(field, parse_urls(text))
}

/// Parses comma-separated URLs. The error points out a missing scheme, which Go's text does not.
pub(crate) fn parse_urls(text: &str) -> Result<Vec<Url>, String> {
    let lacks_scheme = |url: String| !url.contains("://") && Url::parse(&url).is_err();
    Url::parse_list(text).map_err(|error| match words(text).any(lacks_scheme) {
        true => format!("{error}; expected a scheme, such as http://, in front of each address"),
        false => error.to_string(),
    })
}

/// Splits a comma-separated list and trims its items.
fn words(text: &str) -> impl Iterator<Item = String> {
    text.split(',').map(|word| word.trim().to_owned())
}

fn sorted_unique(words: impl Iterator<Item = String>) -> Vec<String> {
    std::collections::BTreeSet::from_iter(words).into_iter().collect()
}

/// The value that belongs to the word `text`.
fn choose<T: Copy>(text: &str, choices: &[(&str, T)]) -> Result<T, String> {
    let chosen = choices.iter().find(|(word, _)| *word == text);
    chosen.map(|(_, value)| *value).ok_or_else(|| "invalid value".to_owned())
}

fn set_cluster_state(config: &mut Config, text: &str) -> SetResult {
    let states = [("new", ClusterState::New), ("existing", ClusterState::Existing)];
    assign(&mut config.initial_cluster_state, choose(text, &states))
}

fn set_client_cert_user(config: &mut Config, text: &str) -> SetResult {
    let fields = [CertificateUser::CommonName, CertificateUser::Uri].map(|it| (it.name(), it));
    assign(&mut config.client_cert_user, choose(text, &fields))
}

fn set_discovery_fallback(config: &mut Config, text: &str) -> SetResult {
    let fallback = choose(text, &[("exit", ()), ("proxy", ())]).map(|()| text.to_owned());
    assign(&mut config.discovery_fallback, fallback)
}

fn set_leader_priority(config: &mut Config, text: &str) -> SetResult {
    assign(&mut config.leader_priority, text.parse().map_err(|_| "parse error".to_owned()))
}

fn set_proxy(config: &mut Config, text: &str) -> SetResult {
    let modes = [("off", ProxyMode::Off), ("on", ProxyMode::On), ("readonly", ProxyMode::ReadOnly)];
    assign(&mut config.proxy.mode, choose(text, &modes))
}

pub(crate) fn set_cors(config: &mut Config, text: &str) -> SetResult {
    let origin = |word: String| {
        if word == "*" {
            return Ok(word);
        }
        let url = Url::parse(&word).or_else(|it| Url::parse(&with_default_port(&word)).or(Err(it)));
        url.map(|url| url.to_string()).map_err(|error| error.to_string())
    };
    assign(&mut config.cors, words(text).filter(|word| !word.is_empty()).map(origin).collect())
}

/// Appends the default port of its scheme to the origin of a web page.
pub fn with_default_port(origin: &str) -> String {
    format!("{origin}:{}", if origin.starts_with("https:") { 443 } else { 80 })
}

fn set_host_whitelist(config: &mut Config, text: &str) -> SetResult {
    let hosts = words(if text.is_empty() { "*" } else { text });
    assign(&mut config.host_whitelist, Ok(hosts.collect()))
}

/// Adds to the keys of an earlier `--backup-encrypt-to`, so that a repeated flag loses none.
fn add_backup_keys(config: &mut Config, text: &str) -> SetResult {
    let keys = &mut config.backup.encrypt_to;
    *keys = Some(keys.take().map_or_else(|| text.to_owned(), |keys| format!("{keys},{text}")));
    Ok(())
}

/// The only value of `--v2-deprecation` that has an effect.
pub(super) const DROP_V2_DATA: &str = "write-only-drop-data";

fn set_v2_deprecation(config: &mut Config, text: &str) -> SetResult {
    config.drops_v2_data = text == DROP_V2_DATA;
    match text {
        "write-only" | "write-only-skip-check" | DROP_V2_DATA | "gone" => Ok(()),
        _ => Err(format!("invalid value {text:?}")),
    }
}

/// Builds the [`Effect`] of a function that sets a field of [`Config`].
macro_rules! effect {
    ($($field:ident).+, $form:expr, $set:expr) => {
        Effect::Value($form, $set, |one, other| one.$($field).+ == other.$($field).+)
    };
}

/// Builds the [`Effect`] that parses a value and stores it in a field of [`Config`].
#[rustfmt::skip]
macro_rules! set {
    ($form:ident $($field:ident).+ = |$text:ident| $parse:expr) => {
        effect!($($field).+, Form::$form, |config, $text| assign(&mut config.$($field).+, $parse))
    };
    (bool $($f:ident).+) => { set!(Bool $($f).+ = |text| value::parse_bool(text)) };
    (u64 $($f:ident).+) => { set!(Unsigned $($f).+ = |text| value::parse_u64(text)) };
    (count $($f:ident).+) => { set!(Signed $($f).+ = |text| value::parse_count(text)) };
    (duration $($f:ident).+) => { set!(Duration $($f).+ = |text| value::parse_duration(text)) };
    (ms $($f:ident).+) => {
        set!(Milliseconds $($f).+ = |text| value::parse_time(text, Duration::from_millis(1)))
    };
    (days $($f:ident).+) => { set!(Duration $($f).+ = |text| backup::parse_time(text)) };
    (text $($f:ident).+) => { set!(Text $($f).+ = |text| Ok(text.to_owned())) };
    (words $($f:ident).+) => {
        set!(Text $($f).+ = |text| Ok(words(text).filter(|word| !word.is_empty()).collect()))
    };
    (urls $f:ident) => {
        effect!($f, Form::Text, |config, text| assign_urls(&mut config.$f, text))
    };
}

/// Builds the table from rows of group, name, default, effect and description.
macro_rules! flags {
    ($($group:ident $name:literal $default:literal $effect:expr, $help:literal;)*) => {
        &[$(Flag {
            name: $name,
            group: Group::$group,
            default: $default,
            help: $help,
            effect: $effect,
        }),*]
    };
}

/// Every flag, in the order of `--help`.
#[rustfmt::skip]
pub(crate) static FLAGS: &[Flag] = flags! {
    Member "name" "default" set!(text name), "The name that identifies this member in --initial-cluster and in member lists.";
    Member "data-dir" "${name}.etcd" set!(text data_dir), "The directory in which the member stores its data.";
    Member "wal-dir" "" set!(text wal_dir), "A separate directory for the write-ahead log, for example on a faster disk.";
    Member "snapshot-count" "10000" set!(u64 snapshot_count), "Save a raft snapshot after this many applied log entries.";
    Member "heartbeat-interval" "100" set!(ms heartbeat_interval_ms), "How often the leader sends heartbeats: milliseconds, or a duration such as 100ms.";
    Member "election-timeout" "1000" set!(ms election_timeout_ms), "How long a follower waits for the leader before it starts an election: milliseconds, or a duration such as 1s.";
    Member "initial-election-tick-advance" "true" set!(bool initial_election_tick_advance), "Hold the first election after startup without waiting for a full election timeout.";
    Member "listen-peer-urls" "http://localhost:2380" set!(urls listen_peer_urls), "The URLs on which to accept connections from other members.";
    Member "listen-client-urls" "http://localhost:2379" set!(urls listen_client_urls), "The URLs on which to serve clients: gRPC, and also HTTP unless --listen-client-http-urls is set.";
    Member "listen-client-http-urls" "" set!(urls listen_client_http_urls), "Separate URLs for HTTP clients. If set, --listen-client-urls serves only gRPC.";
    Member "max-snapshots" "5" set!(u64 max_snapshots), "How many raft snapshot files to keep (0: all). Deprecated since etcd 3.6.";
    Member "max-wals" "5" set!(u64 max_wals), "How many write-ahead log files to keep (0: all).";
    Member "memory-mlock" "false" set!(bool memory_mlock), "Lock the member's memory so that it is never swapped out.";
    Member "memory-limit" "0"
        set!(Size memory_limit =
            |text| value::parse_size(text)),
        "The memory that the process may use, such as 1GiB or 512MB (0: 90 % of the cgroup's limit). Large reads wait until memory is available. Not in etcd.";
    Member "quota-backend-bytes" "0"
        set!(Size quota_backend_bytes =
            |text| value::parse_signed_bytes(text)),
        "The database size at which writes are rejected: bytes, or a size such as 8GiB (0: 2GiB, negative: no limit).";
    Member "auto-disarm-nospace" "true" set!(bool auto_disarm_nospace), "Clear the NOSPACE alarm as soon as there is space again. If false, wait for `alarm disarm` as etcd does. Not in etcd.";
    Member "backend-bbolt-freelist-type" "map" Effect::Value(Form::Text, |_, _| Ok(()), |_, _| true), "Has no effect: free pages are always tracked in a map.";
    Member "backend-batch-interval" "" set!(duration backend_batch_interval), "Commit pending changes to the database at least this often (0: 100ms).";
    Member "backend-batch-limit" "0" set!(count backend_batch_limit), "Commit to the database as soon as this many changes are pending (0: 10000).";
    Member "max-txn-ops" "128" set!(u64 max_txn_ops), "Reject transactions that have more operations than this.";
    Member "max-request-bytes" "1572864"
        set!(Size max_request_bytes =
            |text| value::parse_bytes(text, 1)),
        "Reject write requests that are larger than this: bytes, or a size such as 4MiB.";
    Member "max-concurrent-streams" "math.MaxUint32"
        set!(Unsigned32 max_concurrent_streams =
            |text| base::go::parse_uint32(text, 0).map_err(String::from)),
        "How many requests and streams may be open on one client connection.";
    Member "grpc-keepalive-min-time" "5s" set!(duration grpc_keepalive_min_time), "Disconnect clients that ping more often than this (0: 5m). For a connection without an open stream the limit is 2h.";
    Member "grpc-keepalive-interval" "2h" set!(duration grpc_keepalive_interval), "Ping a client after it has been idle for this long (0: 2h, with a timeout of 20s).";
    Member "grpc-keepalive-timeout" "20s" set!(duration grpc_keepalive_timeout), "Disconnect a client that does not answer a ping within this time (0: 20s, with an interval of 2h).";
    Member "socket-reuse-port" "false" set!(bool socket_reuse_port), "Let several processes listen on the same port (SO_REUSEPORT).";
    Member "socket-reuse-address" "false" set!(bool socket_reuse_address), "Has no effect: SO_REUSEADDR is always set.";
    Member "enable-grpc-gateway" "true" set!(bool enable_grpc_gateway), "Also serve the v3 API as JSON over HTTP, under /v3.";
    Member "enable-console" "false" set!(bool enable_console), "Serve the web console under /console/ on the client URLs. Not in etcd.";
    Member "console-read-only" "false" set!(bool console_read_only), "Refuse every change that is requested through the console of --enable-console. Not in etcd.";
    Member "enable-v2" "false" set!(bool enable_v2), "Serve the v2 API under /v2. All members must run Quorate.";
    Member "raft-read-timeout" "5s" set!(duration raft_read_timeout), "The timeout for reading from a connection to another member (at least 5s).";
    Member "raft-write-timeout" "5s" set!(duration raft_write_timeout), "The timeout for writing to a connection to another member (at least 5s).";
    Member "feature-gates" "" effect!(feature_gates, Form::Text, set_feature_gates), "Turn etcd's feature gates on or off, for example InitialCorruptCheck=true,LeaseCheckpoint=true. The gates are AllAlpha, AllBeta, CompactHashCheck, FastLeaseKeepAlive, InitialCorruptCheck, LeaseCheckpoint, LeaseCheckpointPersist, PriorityRequest, SetMemberLocalAddr, StopGRPCServiceOnDefrag, TxnModeWriteWithSharedBuffer.";

    Clustering "initial-advertise-peer-urls" "http://localhost:2380" set!(urls initial_advertise_peer_urls), "The URLs at which other members can reach this member.";
    Clustering "initial-cluster" "default=http://localhost:2380" set!(text initial_cluster), "The members and their peer URLs, as NAME=URL,NAME=URL. Used at the first start only.";
    Clustering "initial-cluster-state" "new" effect!(initial_cluster_state, Form::Choice("new or existing"), set_cluster_state), "new: create a cluster. existing: join a running cluster after `member add`.";
    Clustering "initial-cluster-token" "etcd-cluster" set!(text initial_cluster_token), "A unique name for a new cluster, so that clusters with the same URLs get different IDs.";
    Clustering "advertise-client-urls" "http://localhost:2379" set!(urls advertise_client_urls), "The URLs at which clients can reach this member.";
    Clustering "discovery-token" "" set!(text discovery.token), "The name under which the founding members register at the v3 discovery service.";
    Clustering "discovery-endpoints" ""
        set!(Text discovery.endpoints =
            |text| Ok(sorted_unique(text.split(',').map(str::to_owned)))),
        "The client URLs of the etcd cluster that acts as the v3 discovery service.";
    Clustering "discovery-dial-timeout" "2s" set!(duration discovery.dial_timeout), "How long to wait for a connection to the discovery service.";
    Clustering "discovery-request-timeout" "5s" set!(duration discovery.request_timeout), "How long to wait for the discovery service to answer a request.";
    Clustering "discovery-keepalive-time" "2s" set!(duration discovery.keepalive_time), "How often to ping the discovery service on an idle connection.";
    Clustering "discovery-keepalive-timeout" "6s" set!(duration discovery.keepalive_timeout), "How long to wait for the discovery service to answer a ping.";
    Clustering "discovery-insecure-transport" "true" set!(bool discovery.insecure_transport), "Allow connecting to the discovery service without TLS.";
    Clustering "discovery-insecure-skip-tls-verify" "false" set!(bool discovery.insecure_skip_tls_verify), "Accept any certificate from the discovery service. Use this only for tests.";
    Clustering "discovery-cert" "" set!(text discovery.cert), "The client certificate to present to the discovery service.";
    Clustering "discovery-key" "" set!(text discovery.key), "The private key of --discovery-cert.";
    Clustering "discovery-cacert" "" set!(text discovery.cacert), "The CA certificates with which to verify the discovery service.";
    Clustering "discovery-user" "" set!(text discovery.user), "The user name with which to log in to the discovery service.";
    Clustering "discovery-password" "" set!(text discovery.password), "The password of --discovery-user.";
    Clustering "discovery-srv" "" set!(text discovery_srv), "Find the founding members in the DNS SRV records of this domain.";
    Clustering "discovery-srv-name" "" set!(text discovery_srv_name), "A suffix for the SRV service name, so that several clusters can share a domain.";
    Clustering "discovery" "" set!(text discovery_url), "A v2 discovery URL. The first members that register there create the cluster.";
    Clustering "discovery-proxy" "" set!(text discovery_proxy), "The HTTP proxy through which to reach the URL of --discovery.";
    Clustering "discovery-fallback" "exit" effect!(discovery_fallback, Form::Choice("exit or proxy"), set_discovery_fallback), "What to do if the cluster of --discovery is already full: exit, or become a proxy for it (proxy).";
    Clustering "auto-join" "false" set!(bool auto_join.is_enabled), "With an empty data directory, join the cluster of --initial-cluster in place of this member's former self, or create it if all its members are empty. Not in etcd.";
    Clustering "auto-join-user" "root" set!(text auto_join.user), "The user as which --auto-join logs in if authentication is enabled. The user needs the role root. Not in etcd.";
    Clustering "auto-join-password-file" "" set!(text auto_join.password_file), "The file with the password of --auto-join-user. Not in etcd.";
    Clustering "auto-join-password" "" set!(text auto_join.password), "The password of --auto-join-user. Set it as ETCD_AUTO_JOIN_PASSWORD, because other users can see a command line. Not in etcd.";
    Clustering "replica" "false" set!(bool replica), "Be a learner that serves clients as a follower does, and never asks to be promoted. All members need a --max-learners above the number of replicas. Not in etcd.";
    Clustering "strict-reconfig-check" "true" set!(bool strict_reconfig_check), "Refuse to add or remove a member if the cluster would then lack a quorum.";
    Clustering "pre-vote" "true" set!(bool pre_vote), "Poll the other members before starting an election, so that a member that reconnects cannot depose a healthy leader.";
    Clustering "auto-move-leader" "true" set!(bool auto_move_leader), "Transfer leadership when the leader's disk stalls or its network links are broken. Not in etcd.";
    Clustering "leader-priority" "0" effect!(leader_priority, Form::Priority, set_leader_priority), "Leadership moves to the healthy member with the highest number. With never, this member leads only while no other member can. Not in etcd.";
    Clustering "auto-compaction-retention" "0" set!(text auto_compaction_retention), "How much history to keep: hours or a duration in periodic mode, a number of revisions in revision mode (0: all).";
    Clustering "auto-compaction-when-full" "false" set!(bool auto_compaction_when_full), "Compact the older half of the history when the database is nearly full, whatever the retention. Not in etcd.";
    Clustering "auto-compaction-mode" "periodic" set!(text auto_compaction_mode), "Whether --auto-compaction-retention is a time (periodic) or a number of revisions (revision).";
    Clustering "v2-deprecation" "write-only" effect!(drops_v2_data, Form::Choice("write-only, write-only-skip-check, write-only-drop-data or gone"), set_v2_deprecation), "Set this to write-only-drop-data to delete the v2 keys that an older etcd left behind.";

    Security "cert-file" "" set!(text client_tls.cert_file), "The TLS certificate that the client ports present.";
    Security "key-file" "" set!(text client_tls.key_file), "The private key of --cert-file.";
    Security "client-cert-file" "" set!(text client_tls.client_cert_file), "The certificate to present when this process connects to a client port.";
    Security "client-key-file" "" set!(text client_tls.client_key_file), "The private key of --client-cert-file.";
    Security "client-cert-auth" "false" set!(bool client_tls.client_cert_auth), "Require clients to present a certificate that --trusted-ca-file has signed.";
    Security "client-crl-file" "" set!(text client_tls.crl_file), "Reject the client certificates that this revocation list contains.";
    Security "client-cert-allowed-hostname" "" set!(words client_tls.allowed_hostnames), "Accept only client certificates that are valid for one of these host names.";
    Security "client-cert-allowed-uri" "" set!(words client_cert_allowed_uris), "Accept only client certificates whose only URI is one of these, or that match another list of allowed names. Not in etcd.";
    Security "client-cert-user" "common-name" effect!(client_cert_user, Form::Choice("common-name or uri"), set_client_cert_user), "The field of a client certificate that names the user: common-name, or uri for its only URI, as in SPIFFE. Not in etcd.";
    Security "trusted-ca-file" "" set!(text client_tls.trusted_ca_file), "The CA certificates with which to verify clients.";
    Security "auto-tls" "false" set!(bool client_tls.auto_tls), "Generate a self-signed certificate for the client ports.";
    Security "peer-cert-file" "" set!(text peer_tls.cert_file), "The TLS certificate that the peer ports present.";
    Security "peer-key-file" "" set!(text peer_tls.key_file), "The private key of --peer-cert-file.";
    Security "peer-client-cert-file" "" set!(text peer_tls.client_cert_file), "The certificate to present when connecting to other members, instead of --peer-cert-file.";
    Security "peer-client-key-file" "" set!(text peer_tls.client_key_file), "The private key of --peer-client-cert-file.";
    Security "peer-client-cert-auth" "false" set!(bool peer_tls.client_cert_auth), "Require other members to present a certificate that --peer-trusted-ca-file has signed.";
    Security "peer-trusted-ca-file" "" set!(text peer_tls.trusted_ca_file), "The CA certificates with which to verify other members.";
    Security "peer-crl-file" "" set!(text peer_tls.crl_file), "Reject the peer certificates that this revocation list contains.";
    Security "peer-cert-allowed-cn" "" set!(words peer_tls.allowed_cns), "Accept only peer certificates that have one of these common names.";
    Security "peer-cert-allowed-hostname" "" set!(words peer_tls.allowed_hostnames), "Accept only peer certificates that are valid for one of these host names.";
    Security "peer-cert-allowed-uri" "" set!(words peer_cert_allowed_uris), "Accept only peer certificates whose only URI is one of these, or that match another list of allowed names. Not in etcd.";
    Security "peer-auto-tls" "false" set!(bool peer_tls.auto_tls), "Generate a self-signed certificate for the peer ports.";
    Security "peer-skip-client-san-verification" "false" set!(bool peer_tls.skip_client_san_verification), "Accept a peer certificate even if it does not list the address that the connection comes from.";
    Security "self-signed-cert-validity" "1" set!(u64 self_signed_cert_validity), "For how many years the certificates of --auto-tls and --peer-auto-tls are valid.";
    Security "cipher-suites" ""
        set!(Text cipher_suites =
            |text| Ok(text.split(',').map(str::to_owned).collect())),
        "Allow only these TLS 1.2 cipher suites, separated by commas.";
    Security "tls-min-version" "TLS1.2" set!(text tls_min_version), "The oldest TLS version to accept: TLS1.2 or TLS1.3.";
    Security "tls-max-version" "" set!(text tls_max_version), "The newest TLS version to accept: TLS1.2 or TLS1.3.";
    Security "cors" "" effect!(cors, Form::Text, set_cors), "The other origins whose web pages may call the HTTP API, such as https://app.example (*: all).";
    Security "host-whitelist" "*" effect!(host_whitelist, Form::Text, set_host_whitelist), "The Host headers to accept on HTTP requests without TLS. With *, programs may use any name, and web pages an IP address, localhost, an advertised host or another name in this list.";

    Auth "auth-token" "simple" set!(text auth_token), "The type of login token: simple, or jwt followed by its options.";
    Auth "bcrypt-cost" "10" set!(u64 bcrypt_cost), "The bcrypt cost for new passwords. Each step doubles the time of a login.";
    Auth "auth-token-ttl" "300"
        set!(Seconds auth_token_ttl =
            |text| value::parse_time(text, Duration::from_secs(1))),
        "How long an unused simple token stays valid: seconds, or a duration such as 5m.";
    Auth "auth-init-password-file" "" set!(text auth_init_password_file), "If authentication has never been on, give root the password in this file and turn authentication on before serving clients. Not in etcd.";
    Auth "audit-log-path" "" set!(text audit_log_path), "Write an audit log with one JSON line per operation to this file (-: standard output). Not in etcd.";
    Auth "audit-policy" "" set!(text audit_policy), "A YAML file that selects the operations to audit and the level of detail. Not in etcd.";
    Auth "audit-strict" "false" set!(bool audit_strict), "Reject requests that cannot be written to the audit log, instead of only counting them. Not in etcd.";
    Auth "limits" "" set!(text limits), "A YAML file with limits for users and key prefixes. It is reloaded when it changes. Not in etcd.";

    Backup "backup-to" "" set!(text backup.to), "Back up continuously to s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///DIRECTORY. Credentials come from the environment. Not in etcd.";
    Backup "backup-interval" "1s" set!(days backup.interval), "How often new changes are uploaded. Not in etcd.";
    Backup "backup-base-interval" "24h" set!(days backup.base_interval), "How often a full snapshot is uploaded, if anything has changed. Unless this is set, it is 24h for each 8 GiB. Not in etcd.";
    Backup "backup-retention" "7d" set!(days backup.retention), "How far back a restore must be able to go; older objects are deleted (0: keep everything). Not in etcd.";
    Backup "backup-encrypt-to" "" effect!(backup.encrypt_to, Form::Text, add_backup_keys), "Encrypt the backup to these age public keys, or files with such keys, separated by commas. Not in etcd.";
    Backup "backup-verify-interval" "0s" set!(days backup.verify_interval), "How often a member restores the backup as a test and checks its hash (0: never). Not in etcd.";
    Backup "backup-identity-file" "" set!(text backup.identity_file), "The file with an age secret key. Only verifying and restoring an encrypted backup need it. Not in etcd.";
    Backup "restore-from" "" set!(text restore.from), "Found a new cluster from this snapshot or continuous backup, given as a path or URL. Set it on all members, with empty data directories, and remove it afterwards. Not in etcd.";
    Backup "restore-at" "" set!(Time restore.at_ms = |text| crate::restore::parse_time(text)), "Restore the continuous backup to this time, such as 2026-12-18T14:03:00Z, instead of its latest state. Not in etcd.";
    Backup "restore-revision" "" set!(Unsigned restore.revision = |text| value::parse_u64(text).map(Some)), "Restore the continuous backup to this revision instead of its latest state. Not in etcd.";
    Backup "restore-timeline" "" set!(text restore.timeline), "The ID of the timeline to restore, or its first digits; needed if the continuous backup has several. Not in etcd.";
    Backup "restore-bump-revision" "" set!(Unsigned restore.bump = |text| value::parse_u64(text).map(Some)), "How far the restored cluster begins above the highest revision in the source. By default, the revision follows the clock. Not in etcd.";

    Profiling "enable-pprof" "false" set!(bool enable_pprof), "Serve CPU and memory profiles under /debug/pprof/.";
    Profiling "metrics" "basic" set!(text metrics), "basic, or extensive to add latency histograms for gRPC methods.";
    Profiling "listen-metrics-urls" "" set!(urls listen_metrics_urls), "Additional URLs that serve only /metrics, /health, /livez and /readyz.";

    Logging "logger" "zap" set!(text log.logger), "Accepted for compatibility; the only valid value is zap.";
    Logging "log-outputs" "default"
        set!(Text log.outputs =
            |text| Ok(sorted_unique(words(text)))),
        "Where to write the log: default (same as stderr), stderr, stdout or file paths, separated by commas.";
    Logging "log-level" "info" set!(text log.level), "The lowest level to log: debug, info, warn, error, panic or fatal.";
    Logging "log-format" "json" set!(text log.format), "json, or console for lines that are easier to read on a terminal.";
    Logging "enable-log-rotation" "false" set!(bool log.is_rotated), "Rotate the log file as --log-rotation-config-json describes.";
    Logging "log-rotation-config-json" "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \"localtime\": false, \"compress\": false}" set!(text log.rotation), "When to rotate the log file (maxsize, in megabytes) and which old files to keep (maxage, in days; maxbackups).";
    Logging "warning-unary-request-duration" "300ms" set!(duration warning_unary_request_duration), "Log a warning for each request that takes longer than this.";

    Tracing "enable-distributed-tracing" "false" set!(bool tracing.enabled), "Send traces of requests to an OpenTelemetry collector.";
    Tracing "distributed-tracing-address" "localhost:4317" set!(text tracing.address), "The host and port of the OpenTelemetry collector.";
    Tracing "distributed-tracing-service-name" "etcd" set!(text tracing.service_name), "The service name that traces carry.";
    Tracing "distributed-tracing-instance-id" "" set!(text tracing.instance_id), "The instance ID that identifies this member in traces.";
    Tracing "distributed-tracing-sampling-rate" "0"
        set!(Signed tracing.sampling_rate =
            |text| value::parse_i64(text)),
        "How many of every million requests to trace.";

    Features "snapshot-catchup-entries" "5000" set!(u64 snapshot_catchup_entries), "How many log entries to keep in memory, so that a slow follower can catch up without a snapshot.";
    Features "corrupt-check-time" "0s" set!(duration corrupt_check_time), "How often the leader compares data hashes with the other members (0: never).";
    Features "compact-hash-check-time" "1m" set!(duration compact_hash_check_time), "How often the leader compares the hashes of compactions. Needs the feature gate CompactHashCheck.";
    Features "compaction-batch-limit" "1000" set!(count compaction_batch_limit), "How many revisions a compaction processes in one batch.";
    Features "compaction-sleep-interval" "10ms" set!(duration compaction_sleep_interval), "How long a compaction pauses between two batches.";
    Features "watch-progress-notify-interval" "10m" set!(duration watch_progress_notify_interval), "How often an idle watch gets a progress notification, if it asked for them.";
    Features "watch-progress-notify-early" "true" set!(bool watch_progress_notify_early), "While a stream requests progress repeatedly, report new revisions to its watches that asked for notifications. Speeds up Kubernetes' consistent reads. Not in etcd.";
    Features "warning-apply-duration" "100ms" set!(duration warning_apply_duration), "Log a warning for each request that takes longer than this to apply.";
    Features "downgrade-check-time" "5s" set!(duration downgrade_check_time), "Has no effect: the end of a downgrade is detected when members report their versions.";
    Features "bootstrap-defrag-threshold-megabytes" "0"
        set!(Size bootstrap_defrag_threshold_megabytes =
            |text| value::parse_bytes(text, 1 << 20)),
        "Has no effect: free pages are reused without defragmentation.";
    Features "max-learners" "1" set!(count max_learners), "How many learners (non-voting members) the cluster may have. The value of the member that gets the request counts.";

    Unsafe "force-new-cluster" "false" set!(bool force_new_cluster), "Remove all other members and continue alone with this data directory. Use this only after the quorum is lost for good.";
    Unsafe "unsafe-no-fsync" "false" set!(bool unsafe_no_fsync), "Acknowledge writes without syncing them to disk. LOSES DATA if the machine crashes.";

    Proxy "proxy" "off" effect!(proxy.mode, Form::Choice("off, on or readonly"), set_proxy), "on: forward requests to the members instead of being a member. readonly: forward only reads.";
    Proxy "proxy-failure-wait" "5000" set!(ms proxy.failure_wait_ms), "How long the proxy avoids a member that has failed: milliseconds, or a duration.";
    Proxy "proxy-refresh-interval" "30000" set!(ms proxy.refresh_interval_ms), "How often the proxy updates its list of members: milliseconds, or a duration.";
    Proxy "proxy-dial-timeout" "1000" set!(ms proxy.dial_timeout_ms), "The timeout for connecting to a member: milliseconds, or a duration (0: none).";
    Proxy "proxy-write-timeout" "5000" set!(ms proxy.write_timeout_ms), "The timeout for writing to a member: milliseconds, or a duration (0: none).";
    Proxy "proxy-read-timeout" "0" set!(ms proxy.read_timeout_ms), "The timeout for reading from a member: milliseconds, or a duration (0: none, which watches need).";

    Hidden "config-file" "" set!(text config_file), "";
    Hidden "version" "false" Effect::Version, "";
    Hidden "cluster-active-size" "" Effect::Ignored, "";
    Hidden "cluster-remove-delay" "" Effect::Ignored, "";
    Hidden "cluster-sync-interval" "" Effect::Ignored, "";
    Hidden "config" "" Effect::Ignored, "";
    Hidden "force" "" Effect::Ignored, "";
    Hidden "max-result-buffer" "" Effect::Ignored, "";
    Hidden "max-retry-attempts" "" Effect::Ignored, "";
    Hidden "peer-heartbeat-interval" "" Effect::Ignored, "";
    Hidden "peer-election-timeout" "" Effect::Ignored, "";
    Hidden "retry-interval" "" Effect::Ignored, "";
    Hidden "snapshot" "" Effect::Ignored, "";
    Hidden "v" "" Effect::Ignored, "";
    Hidden "vv" "" Effect::Ignored, "";
    Hidden "test.coverprofile" "" Effect::Ignored, "";
    Hidden "test.outputdir" "" Effect::Ignored, "";
};
