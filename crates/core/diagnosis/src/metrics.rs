//! Selects and reads the metrics that a diagnosis needs.

use std::time::Duration;

use proto::Rejected;
use proto::etcdserverpb::{ResponseHeader, StatusResponse};
use proto::quorate::v1::Counters;

/// The beginnings of the names that [`select`] keeps. None has a key or a user in a label.
const SELECTED: &[&str] = &[
    "etcd_debugging_auth_revision",
    "etcd_debugging_mvcc_compact_revision",
    "etcd_debugging_mvcc_current_revision",
    "etcd_debugging_mvcc_db_compaction_last",
    "etcd_debugging_mvcc_events_total",
    "etcd_debugging_mvcc_keys_total",
    "etcd_debugging_mvcc_pending_events_total",
    "etcd_debugging_mvcc_slow_watcher_total",
    "etcd_debugging_mvcc_watcher_total",
    "etcd_debugging_server_alarms",
    COMMIT,
    "etcd_disk_defrag_inflight",
    "etcd_mvcc_db_total_size_",
    "etcd_mvcc_range_total",
    "etcd_network_active_peers",
    "etcd_network_peer_received_bytes_total",
    "etcd_network_peer_sent_bytes_total",
    "etcd_server_feature_enabled{name=\"LeaseCheckpoint\"",
    "etcd_server_has_leader",
    "etcd_server_id",
    "etcd_server_is_",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_",
    "etcd_server_quota_backend_bytes",
    "etcd_server_version",
    "process_max_fds",
    "process_open_fds",
    "quorate_backup_",
    "quorate_build_info",
    "quorate_certificate_expiry_",
    "quorate_data_diverged",
    "quorate_disk_",
    HISTORY_REPORTS,
    "quorate_leader_priority",
    REPLICA_FLAG,
    "quorate_restore_flag_set",
    STARTED,
    WAL_SYNC,
    ROUND_TRIPS,
    LATEST_ROUND_TRIP,
];

pub(crate) const HISTORY_REPORTS: &str = "quorate_history_reports";
const REPLICA_FLAG: &str = "quorate_replica_flag_set";
pub(crate) const STARTED: &str = "process_start_time_seconds";
pub(crate) const WAL_SYNC: &str = "etcd_disk_wal_fsync_duration_seconds";
pub(crate) const COMMIT: &str = "etcd_disk_backend_commit_duration_seconds";
pub(crate) const HANDLED: &str = "grpc_server_handled_total";
/// etcd's histogram of round-trip times, which gets only one sample in 30 seconds.
pub(crate) const ROUND_TRIPS: &str = "etcd_network_peer_round_trip_time_seconds";
/// Quorate's gauge of the latest round-trip time.
const LATEST_ROUND_TRIP: &str = "quorate_peer_round_trip_seconds";

/// The counters that stand in for a record of recent trouble, with what they count, and whether
/// an election raises them by one for each waiting request.
pub(crate) const FAILURES: [(&str, &str, bool); 6] = [
    ("etcd_server_proposals_failed_total", "failed proposals", true),
    ("etcd_server_heartbeat_send_failures_total", "late heartbeats", false),
    ("etcd_server_slow_apply_total", "requests that were slow to apply", false),
    ("etcd_server_slow_read_indexes_total", "reads that waited long for the leader", true),
    ("etcd_server_read_indexes_failed_total", "reads that got no answer from the leader", true),
    ("etcd_network_disconnected_peers_total", "lost connections to peers", false),
];

/// The codes of [`HANDLED`] that point to a client or a setting, with their usual causes.
pub(crate) const FAILED_CALLS: [(&str, &str); 5] = [
    ("InvalidArgument", "over --max-request-bytes or --max-txn-ops, a wrong login, or malformed"),
    ("ResourceExhausted", "too large, too many requests, or no space"),
    ("Unauthenticated", "an expired or invalid token"),
    ("PermissionDenied", "a missing permission"),
    ("OutOfRange", "a compacted or future revision"),
];

/// A measured latency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Latency {
    /// The duration.
    pub time: Duration,
    /// False if the value is the average since the member started.
    pub is_recent: bool,
}

impl Latency {
    /// `None` unless `seconds` is a positive duration. A mean of no samples is not a number.
    fn new(seconds: f64, is_recent: bool) -> Option<Self> {
        let time = Duration::try_from_secs_f64(seconds).ok().filter(|time| !time.is_zero())?;
        Some(Self { time, is_recent })
    }
}

/// Keeps the few lines of a response of `/metrics` that the rules and the console's charts read.
pub(crate) fn select(text: &str) -> String {
    text.split_inclusive('\n').filter(|line| is_selected(line)).collect()
}

fn is_selected(line: &str) -> bool {
    // Comments, gRPC methods and buckets are most of the text, so they are decided first.
    if line.starts_with(['#', 'g']) {
        return line.starts_with(HANDLED) && is_failed_call(line.trim_end());
    }
    if line.contains("_bucket{") {
        return line.starts_with(WAL_SYNC) || line.starts_with(COMMIT);
    }
    SELECTED.iter().chain(FAILURES.iter().map(|(name, ..)| name)).any(|name| line.starts_with(name))
}

/// Maintenance calls and inquiries do not count, because doctor and the console try them with any
/// login.
fn is_failed_call(line: &str) -> bool {
    let is_failure = |it: Sample<'_>| {
        FAILED_CALLS.iter().any(|(code, _)| *code == it.label("grpc_code"))
            && it.label("grpc_service") != "etcdserverpb.Maintenance"
            && !["List", "Get", "Status", "Leases", "TimeToLive"]
                .iter()
                .any(|end| it.label("grpc_method").ends_with(end))
    };
    !line.ends_with(" 0") && Sample::parse(line).is_some_and(is_failure)
}

/// One line of a page.
pub struct Sample<'a> {
    /// The name of the metric.
    pub name: &'a str,
    /// The names and the values of the labels. The values are still escaped.
    pub labels: Vec<(&'a str, &'a str)>,
    /// The value of the sample.
    pub value: f64,
}

impl<'a> Sample<'a> {
    /// `None` for a comment or a malformed line.
    pub fn parse(line: &'a str) -> Option<Self> {
        let (series, value) = line.rsplit_once(' ').filter(|_| !line.starts_with('#'))?;
        let (name, mut rest) = series.split_once('{').unwrap_or((series, "}"));
        let mut labels = Vec::new();
        while rest != "}" {
            let (label, quoted) = rest.split_once("=\"")?;
            let mut is_escaped = false;
            let end = quoted.bytes().position(|byte| {
                let is_end = byte == b'"' && !is_escaped;
                is_escaped = byte == b'\\' && !is_escaped;
                is_end
            })?;
            labels.push((label, &quoted[..end]));
            rest = quoted[end + 1..].trim_start_matches(',');
        }
        Some(Self { name, labels, value: value.parse().ok()? })
    }

    pub(crate) fn label(&self, name: &str) -> &'a str {
        self.labels.iter().find(|(label, _)| *label == name).map_or("", |(_, value)| *value)
    }
}

/// Metrics in the text format of Prometheus.
#[derive(Debug, Clone, Copy)]
pub struct Page<'a>(pub &'a str);

impl<'a> Page<'a> {
    /// The samples of a metric with any labels.
    pub(crate) fn samples(self, name: &str) -> Vec<Sample<'a>> {
        let lines = self.0.lines().filter(|line| line.starts_with(name));
        lines.filter_map(Sample::parse).filter(|sample| sample.name == name).collect()
    }

    /// The value of a metric that has no labels.
    pub(crate) fn number(self, name: &str) -> Option<f64> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }

    /// The samples of a metric, each with the value of its `label`.
    pub(crate) fn series(self, name: &str, label: &str) -> Vec<(&'a str, f64)> {
        self.samples(name).iter().map(|it| (it.label(label), it.value)).collect()
    }

    /// The values of `label` for which a metric is above 0.
    pub(crate) fn labels(self, name: &str, label: &str) -> Vec<String> {
        let series = self.series(name, label).into_iter();
        series.filter(|(_, value)| *value > 0.0).map(|(text, _)| text.to_owned()).collect()
    }

    /// The text of a metric that carries its information in a label.
    pub(crate) fn label(self, name: &str, label: &str) -> Option<&'a str> {
        self.series(name, label).first().map(|(text, _)| *text)
    }

    /// The totals that the console's overview shows. A missing metric counts as 0.
    pub(crate) fn counters(self) -> Counters {
        let number = |name: &str| self.number(name).unwrap_or_default();
        let count = |name: &str| number(name) as i64;
        let micros = |name: &str| (number(&format!("{name}_sum")) * 1e6) as i64;
        Counters {
            keys: count("etcd_debugging_mvcc_keys_total"),
            watchers: count("etcd_debugging_mvcc_watcher_total"),
            applied: count("etcd_server_proposals_applied_total"),
            reads: count("etcd_mvcc_range_total"),
            watch_events: count("etcd_debugging_mvcc_events_total"),
            wal_syncs: count(&format!("{WAL_SYNC}_count")),
            wal_sync_us: micros(WAL_SYNC),
            database_commits: count(&format!("{COMMIT}_count")),
            database_commit_us: micros(COMMIT),
            leader_changes: count("etcd_server_leader_changes_seen_total"),
        }
    }
}

/// Whether these are the metrics of a member that runs with `--replica`.
pub fn has_replica_flag(page: Page<'_>) -> bool {
    page.number(REPLICA_FLAG) > Some(0.0)
}

/// Derives a member's status from its metrics, which need no login. It has no term, and names the
/// leader only if that is the member itself.
pub(crate) fn status(page: Page<'_>) -> Option<StatusResponse> {
    let member_id = u64::from_str_radix(page.label("etcd_server_id", "server_id")?, 16).ok()?;
    let integer = |name| page.number(name).unwrap_or_default() as i64;
    let revision = integer("etcd_debugging_mvcc_current_revision");
    let has_leader = integer("etcd_server_has_leader") > 0;
    Some(StatusResponse {
        header: Some(ResponseHeader { member_id, revision, ..ResponseHeader::default() }),
        version: page.label("etcd_server_version", "server_version")?.to_owned(),
        db_size: integer("etcd_mvcc_db_total_size_in_bytes"),
        db_size_in_use: integer("etcd_mvcc_db_total_size_in_use_in_bytes"),
        db_size_quota: integer("etcd_server_quota_backend_bytes"),
        leader: if integer("etcd_server_is_leader") > 0 { member_id } else { 0 },
        raft_index: integer("etcd_server_proposals_committed_total") as u64,
        raft_applied_index: integer("etcd_server_proposals_applied_total") as u64,
        errors: (!has_leader).then(|| Rejected::NoLeader.to_string()).into_iter().collect(),
        is_learner: integer("etcd_server_is_learner") > 0,
        ..StatusResponse::default()
    })
}

/// The mean duration of the log syncs since `earlier`, or since the start if there were none.
pub fn disk_latency(page: Page<'_>, earlier: Page<'_>) -> Option<Latency> {
    let totals = |page: Page<'_>| {
        page.number(&format!("{WAL_SYNC}_sum")).zip(page.number(&format!("{WAL_SYNC}_count")))
    };
    let ((sum, count), (earlier_sum, earlier_count)) =
        (totals(page)?, totals(earlier).or(totals(page))?);
    match count > earlier_count {
        true => Latency::new((sum - earlier_sum) / (count - earlier_count), true),
        false => Latency::new(sum / count, false),
    }
}

/// The directories that have less free space than the member needs, with the free bytes.
pub fn low_space(page: Page<'_>) -> Vec<(String, u64)> {
    let needed = page.series("quorate_disk_needed_bytes", "directory");
    let mut free = page.series("quorate_disk_free_bytes", "directory");
    free.retain(|(name, free)| needed.iter().any(|(of, needed)| of == name && free < needed));
    free.into_iter().map(|(name, free)| (name.to_owned(), free as u64)).collect()
}

/// The round-trip times to other members: the latest ones if there are any, or else the means.
pub(crate) fn round_trips(page: Page<'_>) -> Vec<(u64, Latency)> {
    let entry = |id: &str, seconds, is_recent| {
        u64::from_str_radix(id, 16).ok().zip(Latency::new(seconds, is_recent))
    };
    let latest = page.series(LATEST_ROUND_TRIP, "To");
    if !latest.is_empty() {
        return latest.into_iter().filter_map(|(id, took)| entry(id, took, true)).collect();
    }
    let counts = page.series(&format!("{ROUND_TRIPS}_count"), "To");
    let mean = |(id, sum): (&str, f64)| {
        let (_, count) = counts.iter().find(|(counted, _)| *counted == id)?;
        entry(id, sum / count, false)
    };
    page.series(&format!("{ROUND_TRIPS}_sum"), "To").into_iter().filter_map(mean).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn millis(millis: u64, is_recent: bool) -> Latency {
        Latency { time: Duration::from_millis(millis), is_recent }
    }

    #[test]
    fn labels_may_contain_quotes_and_separators() {
        let sample = Sample::parse(r#"m{a="x\",b=\"} 1",c="\\"} 2e+03"#).unwrap();
        assert_eq!(sample.labels, [("a", r#"x\",b=\"} 1"#), ("c", r"\\")]);
        assert_eq!((sample.name, sample.value), ("m", 2000.0));
        assert!(["# HELP m 1", "m{a=\" 1", "m"].iter().all(|it| Sample::parse(it).is_none()));
    }

    #[test]
    fn disk_latency_is_recent_only_if_there_were_syncs() {
        let page = |sum, count| format!("{WAL_SYNC}_sum {sum}\n{WAL_SYNC}_count {count}\n");
        let disk_latency = |page: &str, earlier: &str| disk_latency(Page(page), Page(earlier));
        assert_eq!(disk_latency(&page("2", 1002), &page("1", 1000)), Some(millis(500, true)));
        assert_eq!(disk_latency(&page("1", 1000), &page("1", 1000)), Some(millis(1, false)));
        assert_eq!(disk_latency(&page("0", 0), &page("0", 0)), None);
        assert_eq!(disk_latency(&page("+Inf", 1), &page("0", 0)), None);
        let missing = "HTTP/1.0 404 Not Found\r\n\r\n";
        assert_eq!(disk_latency(missing, missing), None);
    }

    #[test]
    fn the_latest_round_trips_are_preferred_to_means() {
        let etcd = format!(
            "{ROUND_TRIPS}_sum{{To=\"a\"}} 0.5\n{ROUND_TRIPS}_count{{To=\"a\"}} 2\n\
             {ROUND_TRIPS}_sum{{To=\"b\"}} 0\n{ROUND_TRIPS}_count{{To=\"b\"}} 2\n"
        );
        assert_eq!(round_trips(Page(&etcd)), [(10, millis(250, false))]);
        let quorate = format!("{etcd}{LATEST_ROUND_TRIP}{{To=\"a\"}} 2e-03\n");
        assert_eq!(round_trips(Page(&quorate)), [(10, millis(2, true))]);
    }
}
