//! Reads the totals that the console's overview shows from the metrics of a Quorate or etcd member.

use proto::quorate::v1::Counters;

/// `number` returns the value of a metric without labels, or 0 if it is missing.
pub fn counters_of(number: &dyn Fn(&str) -> f64) -> Counters {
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
