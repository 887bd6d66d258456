//! Reads the parts of a member's state that the console's overview shows.

use std::time::Duration;

use proto::etcdserverpb::{AlarmMember, AlarmType, StatusResponse};
use proto::quorate::v1::{BackupState, Counters};
use rpc::TlsOptions;

use super::backup::Reported;
use super::metrics::{self, Page, WAL_SYNC};
use super::summary::parse_alarm;

const DATABASE_COMMIT: &str = "etcd_disk_backend_commit_duration_seconds";

/// What the metrics of a member say about it.
#[derive(Debug)]
pub struct MemberMetrics {
    /// The ID of the member that has answered.
    pub id: u64,
    /// False for a member of etcd.
    pub is_quorate: bool,
    /// The totals from which a client computes rates and latencies.
    pub counters: Counters,
    /// `None` unless the member has `--backup-to`.
    pub backup: Option<BackupState>,
}

impl MemberMetrics {
    /// Fetches the metrics. `None` if the endpoint does not serve them within `time_max`.
    pub async fn fetch(tls: &TlsOptions, endpoint: &str, time_max: Duration) -> Option<Self> {
        Self::of(&metrics::fetch_within(tls, endpoint, time_max).await?)
    }

    fn of(page: &Page) -> Option<Self> {
        let count = |name: &str| page.number(name).unwrap_or_default() as i64;
        let micros = |name: &str| (page.number(name).unwrap_or_default() * 1e6) as i64;
        let counters = Counters {
            keys: count("etcd_debugging_mvcc_keys_total"),
            watchers: count("etcd_debugging_mvcc_watcher_total"),
            applied: count("etcd_server_proposals_applied_total"),
            reads: count("etcd_mvcc_range_total"),
            watch_events: count("etcd_debugging_mvcc_events_total"),
            wal_syncs: count(&format!("{WAL_SYNC}_count")),
            wal_sync_us: micros(&format!("{WAL_SYNC}_sum")),
            database_commits: count(&format!("{DATABASE_COMMIT}_count")),
            database_commit_us: micros(&format!("{DATABASE_COMMIT}_sum")),
            leader_changes: count("etcd_server_leader_changes_seen_total"),
        };
        Some(Self {
            id: u64::from_str_radix(page.label("etcd_server_id", "server_id")?, 16).ok()?,
            is_quorate: page.label("quorate_leader_priority", "priority").is_some(),
            counters,
            backup: Reported::from_metrics(page).map(Reported::into_state),
        })
    }
}

/// The cluster's alarms, from a member's status. Unlike listing them, this needs no quorum.
pub fn alarms_in(status: &StatusResponse) -> Vec<AlarmMember> {
    let alarm = |(member_id, name): (u64, String)| {
        Some(AlarmMember { member_id, alarm: AlarmType::from_str_name(&name)? as i32 })
    };
    status.errors.iter().filter_map(|text| parse_alarm(text)).filter_map(alarm).collect()
}
