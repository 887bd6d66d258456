//! Converts the server's configuration to a `MemberConfig`, and writes the startup log lines.

use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use base::etcd::VERSION;
use base::{MemberId, Retention};
use config::{Config, DEFAULT_NAME, Derived, InitialCluster, ProxyMode};
use discovery::bootstrap::Bootstrapped;
use member::{Member, MemberConfig, Network};
use net::{Listener, Url};
use node::{CommitPace, NodeConfig};
use peer::{ConnectionTimeouts, Dial};
use process::ports::Port;
use proto::membershippb::Attributes;
use storage::datadir::DataDir;
use storage::disk::{LOST_AND_FOUND, Real};
use storage::side_file::REMOVED;
use storage::{bolt, wal};
use store::StoreOptions;
use tokio::runtime::Handle;
use worker::bootstrap::FileOptions;

use crate::resources::memory;
use crate::settings::data_dir;
use crate::settings::refusal::Refusal;
use crate::settings::start_error::StartError;
use crate::state::core::random_number;

/// The page size of a new database.
const PAGE_SIZE: u32 = 4096;

/// A quota or a request limit above these values causes a warning, as in etcd.
const QUOTA_SUGGESTED_MAX: u64 = 8 << 30;
const REQUEST_SUGGESTED_MAX: u64 = 10 << 20;

/// A lower `--memory-limit` causes a warning, because its unit was probably forgotten.
const MEMORY_PLAUSIBLE_MIN: u64 = 1 << 20;

/// Whether this process should run as an HTTP proxy. The contents of the data directory take
/// precedence over the flags.
pub(crate) fn is_for_proxy(config: &Config) -> Result<bool, StartError> {
    let root = &config.data_dir;
    let (is_member, is_proxy) = children(root).map_err(|error| Refusal::Unlisted(root, error))?;
    // A proxy of etcd 3.4 can leave a `member` directory with a database but no log. Such a
    // directory does not count as a member's.
    let has_member_data = is_member && (!is_proxy || is_initialized(&data_dir::of(config))?);
    if has_member_data && is_proxy {
        return Err(Refusal::MemberAndProxy.into());
    }
    let (msg, kind) = match (has_member_data, is_proxy) {
        (true, _) => ("server has already been initialized", "member"),
        (_, true) => ("server has already been initialized", "proxy"),
        _ => ("Initialize and start etcd server", "empty"),
    };
    logging::info(msg).field("data-dir", root).field("dir-type", kind).emit();
    let is_asked = config.proxy.mode != ProxyMode::Off;
    if is_asked && has_member_data {
        logging::warn("--proxy has no effect: the data directory belongs to a member")
            .field("data-dir", root)
            .emit();
    }
    Ok(!has_member_data && (is_proxy || is_asked))
}

/// Whether the data directory contains a `member` entry, and whether it contains a `proxy` entry.
fn children(root: &str) -> io::Result<(bool, bool)> {
    let names = match fs::read_dir(root) {
        Ok(entries) => entries.filter_map(Result::ok).map(|entry| entry.file_name()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((false, false)),
        Err(error) => return Err(error),
    };
    let (mut is_member, mut is_proxy) = (false, false);
    for name in names {
        match name.to_str() {
            Some("member") => is_member = true,
            Some("proxy") => is_proxy = true,
            Some(name) if [REMOVED.name, LOST_AND_FOUND].contains(&name) => {}
            _ => logging::warn("found invalid file under data directory")
                .field("filename", &name.to_string_lossy())
                .field("data-dir", root)
                .emit(),
        }
    }
    Ok((is_member, is_proxy))
}

/// Whether the member has a write-ahead log, which means that this is not its first start.
pub(crate) fn is_initialized(directory: &DataDir) -> Result<bool, StartError> {
    wal::exists(&Real, directory.wal()).map_err(|error| {
        Refusal::File(directory.wal().into(), "read the write-ahead log directory", error).into()
    })
}

/// The options for the write-ahead log and the database.
pub(crate) fn files(config: &Config) -> FileOptions {
    let sync = !config.unsafe_no_fsync;
    FileOptions {
        wal: wal::Options { segment_bytes: wal::SEGMENT_BYTES, sync },
        database: bolt::Options {
            page_size: PAGE_SIZE,
            cache_bytes: memory::page_cache_bytes(memory::limit(config)),
            sync,
            pause: member::pause,
            progress: |read, total| {
                let line = logging::info("loading the database");
                line.field("read-bytes", &read).field("total-bytes", &total).emit();
            },
        },
    }
}

/// Builds the configuration of the `member` crate from the flags and the bootstrap result.
pub(crate) fn member(
    config: &Config,
    dir: DataDir,
    bootstrapped: Bootstrapped,
    network: Network,
) -> MemberConfig {
    MemberConfig {
        dir,
        beginning: bootstrapped.beginning,
        force_new_cluster: config.force_new_cluster,
        listed_urls: listed_urls(config),
        are_peers_confirmed: false,
        first_request_id: random_number(),
        network: Some(Network { known: bootstrapped.known, ..network }),
        files: files(config),
        node: node_config(config),
        store: store_options(config),
        leader_priority: config.leader_priority,
        max_request_bytes: size(config.max_request_bytes),
        compaction_sleep_interval: Some(config.compaction_sleep_interval)
            .filter(|it| !it.is_zero()),
        max_wals: size(config.max_wals),
        max_snapshots: size(config.max_snapshots),
    }
}

fn node_config(config: &Config) -> NodeConfig {
    let client_urls = config.advertise_client_urls.iter().map(Url::to_string).collect();
    NodeConfig {
        member: MemberId::NONE,
        attributes: Attributes { name: config.name.clone(), client_urls },
        heartbeat: Duration::from_millis(config.heartbeat_interval_ms),
        election_ticks: u32::try_from(config.election_ticks()).unwrap_or(u32::MAX),
        pre_vote: config.pre_vote,
        auto_move_leader: config.auto_move_leader,
        replica: config.replica,
        snapshot_count: config.or_default(|it| it.snapshot_count),
        snapshot_catchup_entries: config.or_default(|it| it.snapshot_catchup_entries),
        bounds: node::Bounds::default(),
        commit_pace: commit_pace(config),
        server_version: base::etcd::LINE,
        seed: random_number(),
    }
}

fn store_options(config: &Config) -> StoreOptions {
    StoreOptions {
        quota_bytes: config.quota(),
        compaction_batch_limit: size(config.or_default(|it| it.compaction_batch_limit)),
        hashed_bytes_max: match config.gate(config::Gate::CompactHashCheck) {
            true => u64::MAX,
            false => store::HASHED_BYTES_MAX,
        },
        max_learners: size(config.max_learners),
        enable_v2: config.enable_v2,
        drops_v2_data: config.drops_v2_data,
        auth_token_ttl: Duration::from_secs(config.or_default(|it| it.auth_token_ttl)),
        ..StoreOptions::default()
    }
}

fn size(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// The peer URLs that this member advertises or is listed with, if other members are listed too.
fn listed_urls(config: &Config) -> Option<Vec<String>> {
    let cluster = InitialCluster::parse(&config.initial_cluster).ok()?;
    let own = cluster.members().filter(|(name, _)| *name == config.name).flat_map(|(_, urls)| urls);
    let urls = own.chain(&config.initial_advertise_peer_urls).map(Url::to_string).collect();
    (cluster.count() > 1).then_some(urls)
}

/// The time and size limits that trigger a database commit.
fn commit_pace(config: &Config) -> CommitPace {
    let default = CommitPace::default();
    CommitPace {
        interval: match config.backend_batch_interval {
            Duration::ZERO => default.interval,
            given => given,
        },
        changes_max: match config.backend_batch_limit {
            0 => default.changes_max,
            given => size(given),
        },
    }
}

/// The read and write timeouts of connections between members.
pub(crate) fn peer_timeouts(config: &Config) -> ConnectionTimeouts {
    ConnectionTimeouts::new(config.raft_read_timeout, config.raft_write_timeout)
}

/// The settings for connecting to other members; the connections run on `runtime`.
pub(crate) fn network(config: &Config, dial: Arc<dyn Dial>, runtime: Handle) -> Network {
    Network {
        urls: config.initial_advertise_peer_urls.clone(),
        dial,
        timeouts: peer_timeouts(config),
        runtime,
        known: Vec::new(),
    }
}

/// Logs the defaults that were derived from other flags.
pub(crate) fn log_derived(derived: &Derived, config: &Config) {
    match &derived.host {
        Ok(None) => {}
        Ok(Some(host)) => {
            logging::info("detected default host for advertise").text("host", host).emit();
        }
        Err(error) => {
            logging::info("failed to detect default host").field("error", error).emit();
        }
    }
    if derived.data_dir {
        logging::warn("'data-dir' was empty; using default")
            .field("data-dir", &config.data_dir)
            .emit();
    }
}

/// Logs that the member has opened its directory.
pub(crate) fn log_started(config: &Config, member: &Member) {
    let version = member.store().cluster_version();
    logging::info("starting etcd server")
        .text("local-member-id", &member.id())
        .field("local-server-version", VERSION)
        .text("cluster-id", &member.cluster_id())
        .field("cluster-version", version.as_deref().unwrap_or("to_be_decided"))
        .emit();
    if member.store().members().is_empty() {
        logging::info("waiting for the leader of the cluster that this member was added to")
            .field("name", &config.name)
            .emit();
    }
}

/// Logs the configuration in etcd's startup line, whose field names tools depend on.
pub(crate) fn log_start(config: &Config, directory: &DataDir, is_initialized: bool) {
    let heartbeat = Duration::from_millis(config.heartbeat_interval_ms);
    let election = heartbeat * u32::try_from(config.election_ticks()).unwrap_or(u32::MAX);
    let retention = match config.retention() {
        Ok(Some(Retention::Period(period))) => period,
        // etcd logs a number of revisions as that many nanoseconds.
        Ok(Some(Retention::Revisions(revisions))) => Duration::from_nanos(revisions.unsigned_abs()),
        _ => Duration::ZERO,
    };
    let quota = config
        .quota()
        .map_or(config.quota_backend_bytes, |bytes| i64::try_from(bytes).unwrap_or(i64::MAX));
    logging::info("starting an etcd server")
        .field("etcd-version", VERSION)
        .field("quorate-version", env!("CARGO_PKG_VERSION"))
        .field("go-os", platform::go_os())
        .field("go-arch", platform::go_arch())
        .field("max-cpu-set", &net::cores())
        .field("max-cpu-available", &net::cores())
        .field("member-initialized", &is_initialized)
        .field("name", &config.name)
        .field("data-dir", &config.data_dir)
        .field("wal-dir", &config.wal_dir)
        .text("member-dir", &directory.member().display())
        .field("force-new-cluster", &config.force_new_cluster)
        .duration("heartbeat-interval", heartbeat)
        .duration("election-timeout", election)
        .field("initial-election-tick-advance", &config.initial_election_tick_advance)
        .field("snapshot-count", &config.snapshot_count)
        .field("max-wals", &config.max_wals)
        .field("max-snapshots", &config.max_snapshots)
        .field("snapshot-catchup-entries", &config.snapshot_catchup_entries)
        .texts("initial-advertise-peer-urls", &config.initial_advertise_peer_urls)
        .texts("listen-peer-urls", &config.listen_peer_urls)
        .texts("advertise-client-urls", &config.advertise_client_urls)
        .texts("listen-client-urls", &config.listen_client_urls)
        .texts("listen-metrics-urls", &config.listen_metrics_urls)
        .field("cors", &config.cors)
        .field("host-whitelist", &config.host_whitelist)
        .field("initial-cluster", &config.initial_cluster)
        .field("initial-cluster-state", config.initial_cluster_state.text())
        .field("initial-cluster-token", &config.initial_cluster_token)
        .field("quota-backend-bytes", &quota)
        .field("max-request-bytes", &config.max_request_bytes)
        .field("max-concurrent-streams", &config.max_concurrent_streams)
        .field("pre-vote", &config.pre_vote)
        .duration("corrupt-check-time-interval", config.corrupt_check_time)
        .duration("compact-check-time-interval", config.compact_hash_check_time)
        .field("auto-compaction-mode", &config.auto_compaction_mode)
        .duration("auto-compaction-retention", retention)
        .duration("downgrade-check-interval", config.downgrade_check_time)
        .field("max-learners", &config.max_learners)
        .field("v2-deprecation", "write-only")
        .emit();
    if let Some(bytes) = memory::limit(config) {
        logging::info("memory is limited").field("limit-bytes", &bytes).emit();
    }
    log_unusual(config);
}

/// Warns about values that are valid but probably not intended.
fn log_unusual(config: &Config) {
    if config.max_request_bytes > REQUEST_SUGGESTED_MAX {
        logging::warn("exceeded recommended request limit")
            .field("max-request-bytes", &config.max_request_bytes)
            .field("recommended-request-bytes", &REQUEST_SUGGESTED_MAX)
            .emit();
    }
    if config.quota().is_some_and(|quota| quota > QUOTA_SUGGESTED_MAX) {
        logging::warn("quota exceeds the maximum value")
            .field("quota-size-bytes", &config.quota_backend_bytes)
            .field("quota-maximum-size-bytes", &QUOTA_SUGGESTED_MAX)
            .emit();
    }
    if (1..MEMORY_PLAUSIBLE_MIN).contains(&config.memory_limit) {
        logging::warn(
            "--memory-limit is very low; a number without a unit means bytes, not megabytes",
        )
        .field("limit-bytes", &config.memory_limit)
        .field("example", "--memory-limit=512MiB")
        .emit();
    }
    if config.unsafe_no_fsync {
        logging::warn("--unsafe-no-fsync: acknowledged writes are lost when the machine fails")
            .emit();
    }
    if config.bootstrap_defrag_threshold_megabytes > 0 {
        logging::info("Skipping defragmentation").emit();
    }
}

/// A hint about the faster build, unless this binary is that build.
fn build_hint() -> Option<&'static str> {
    if cfg!(debug_assertions) {
        Some("this is a slow debug build; use `cargo build --release`, or `cargo xtask dist`")
    } else if cfg!(not(feature = "jemalloc")) {
        Some("`cargo xtask dist` builds a binary that uses about a third less CPU than this one")
    } else {
        None
    }
}

/// Logs warnings about the configuration.
pub(crate) fn log_warnings(config: &Config) {
    if let Some(text) = build_hint() {
        logging::info(text).emit();
    }
    for (flag, msg) in [
        (
            "max-snapshots",
            "--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8.",
        ),
        ("v2-deprecation", telemetry::observer::V2_DEPRECATION),
    ] {
        // With a request to drop v2 keys, the warning waits until the member has found none.
        if config.given.contains(flag) && !(flag == "v2-deprecation" && config.drops_v2_data) {
            logging::warn(msg).emit();
        }
    }
    if config.gate(config::Gate::LeaseCheckpoint)
        && !config.gate(config::Gate::LeaseCheckpointPersist)
    {
        let msg = "Detected that checkpointing is enabled without persistence. Consider enabling \
                   feature gate LeaseCheckpointPersist";
        logging::warn(msg).emit();
    }
    if matches!(config.retention(), Ok(Some(Retention::Revisions(_))))
        && config.auto_compaction_retention.parse::<u64>().is_err()
    {
        logging::warn("revision mode keeps one revision for each nanosecond of the retention")
            .field("auto-compaction-retention", &config.auto_compaction_retention)
            .field("remedy", "set --auto-compaction-mode periodic, or give a number of revisions")
            .emit();
    }
    for (gate, why) in config.gates_without_effect() {
        logging::info("feature gate is without effect")
            .field("gate", &gate)
            .field("why", why)
            .emit();
    }
    for (flag, why) in config.flags_without_effect() {
        logging::info("flag is without effect").field("flag", flag).field("why", why).emit();
    }
    if config.listen_client_http_urls.is_empty() {
        let msg = "Running http and grpc server on single port. This is not recommended for \
                   production.";
        logging::warn(msg).emit();
    }
    if config.name == DEFAULT_NAME {
        let msg = "it isn't recommended to use default name, please set a value for --name. Note \
                   that etcd might run into issue when multiple members have the same default name";
        logging::warn(msg).field("name", &config.name).emit();
    }
}

/// Logs that the peer and metrics ports are served. As in etcd, clients may still have to wait.
pub(crate) fn log_running(config: &Config, member: &Member) {
    logging::info("now serving peer/client/metrics")
        .text("local-member-id", &member.id())
        .texts("initial-advertise-peer-urls", &config.initial_advertise_peer_urls)
        .texts("listen-peer-urls", &config.listen_peer_urls)
        .texts("advertise-client-urls", &config.advertise_client_urls)
        .texts("listen-client-urls", &config.listen_client_urls)
        .texts("listen-metrics-urls", &config.listen_metrics_urls)
        .emit();
    for url in &config.listen_metrics_urls {
        logging::info("serving metrics").text("address", url).emit();
    }
}

/// Logs that the cluster now knows this member's name and client URLs.
pub(crate) fn log_published(config: &Config, member: &Member) {
    let urls: Vec<_> = config.advertise_client_urls.iter().map(Url::to_string).collect();
    let attributes = format!("{{Name:{} ClientURLs:[{}]}}", config.name, urls.join(" "));
    logging::info("published local member to cluster through raft")
        .text("local-member-id", &member.id())
        .field("local-member-attributes", &attributes)
        .text("cluster-id", &member.cluster_id())
        .duration("publish-timeout", config.request_timeout())
        .emit();
}

/// Logs that a client port is served.
pub(crate) fn log_serving(listener: &Listener, port: Port) {
    let traffic = match port {
        Port::Grpc => "grpc",
        Port::Http => "http",
        _ => "grpc+http",
    };
    if port != Port::Http {
        // Testcontainers waits for the status.
        let line = logging::info("grpc service status changed");
        line.field("service", "").field("status", "SERVING").emit();
    }
    logging::info(match listener.is_tls() {
        true => "serving client traffic securely",
        false => "serving client traffic insecurely; this is strongly discouraged!",
    })
    .field("traffic", traffic)
    .field("address", listener.address())
    .emit();
}

/// Logs `msg`, which announces the start or the end of a shutdown, with etcd's fields.
pub(crate) fn log_closing(config: &Config, msg: &str) {
    logging::info(msg)
        .field("name", &config.name)
        .field("data-dir", &config.data_dir)
        .texts("advertise-peer-urls", &config.initial_advertise_peer_urls)
        .texts("advertise-client-urls", &config.advertise_client_urls)
        .emit();
}

/// Replaces port 0 in the advertised client URLs, which clients could not use. `bound` has the
/// addresses of the listen URLs, in their order.
pub(crate) fn use_bound_ports<'a>(config: &mut Config, bound: impl Iterator<Item = &'a str>) {
    for (listen, address) in config.listen_client_urls.iter().zip(bound) {
        let text = listen.to_string();
        if let Some(without_port) = text.strip_suffix(":0")
            && let Some((_host, port)) = address.rsplit_once(':')
            && let Ok(url) = Url::parse(&format!("{without_port}:{port}"))
            && let Some(advertised) =
                config.advertise_client_urls.iter_mut().find(|advertised| *advertised == listen)
        {
            *advertised = url;
        }
    }
}
