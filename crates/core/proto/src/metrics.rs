//! Reads the metrics of a Quorate or etcd member.

use crate::quorate::v1::Counters;

/// A response in the text format of Prometheus.
#[derive(Debug, Clone, Default)]
pub struct Page(pub String);

impl Page {
    /// The value of a metric that has no labels.
    pub fn number(&self, name: &str) -> Option<f64> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }

    /// The label values and sample values of a metric whose only label is `label`.
    pub fn series(&self, name: &str, label: &str) -> Vec<(&str, f64)> {
        let prefix = format!("{name}{{{label}=\"");
        let samples =
            self.0.lines().filter_map(|line| line.strip_prefix(&prefix)?.split_once("\"} "));
        samples.filter_map(|(label, value)| Some((label, value.parse().ok()?))).collect()
    }

    /// The text of a metric that carries its information in a label.
    pub fn label(&self, name: &str, label: &str) -> Option<&str> {
        self.series(name, label).first().map(|(text, _)| *text)
    }

    /// The totals that the console's overview shows. A missing metric counts as 0.
    pub fn counters(&self) -> Counters {
        let number = |name| self.number(name).unwrap_or_default();
        let count = |name| number(name) as i64;
        let micros = |name| (number(name) * 1e6) as i64;
        Counters {
            keys: count("etcd_debugging_mvcc_keys_total"),
            watchers: count("etcd_debugging_mvcc_watcher_total"),
            applied: count("etcd_server_proposals_applied_total"),
            reads: count("etcd_mvcc_range_total"),
            watch_events: count("etcd_debugging_mvcc_events_total"),
            wal_syncs: count("etcd_disk_wal_fsync_duration_seconds_count"),
            wal_sync_us: micros("etcd_disk_wal_fsync_duration_seconds_sum"),
            database_commits: count("etcd_disk_backend_commit_duration_seconds_count"),
            database_commit_us: micros("etcd_disk_backend_commit_duration_seconds_sum"),
            leader_changes: count("etcd_server_leader_changes_seen_total"),
        }
    }
}
