//! Reads the parts of a member's state that the console's overview shows.

use std::time::Duration;

use proto::etcdserverpb::{AlarmMember, AlarmType, StatusResponse};
use proto::quorate::v1::{BackupState, Counters};
use rpc::TlsOptions;

use super::backup::Reported;
use super::metrics::{self, Page};
use super::summary::parse_alarm;

/// What the metrics of a member say about it.
#[derive(Debug)]
pub struct MemberMetrics {
    /// The ID of the member that has answered.
    pub id: u64,
    /// False for a member of etcd.
    pub is_quorate: bool,
    /// Whether the member knows a leader.
    pub has_leader: bool,
    /// The quota in bytes, or 0 if it is unknown. The status of etcd before 3.6 lacks it.
    pub quota: i64,
    /// The totals from which a client computes rates and latencies.
    pub counters: Counters,
    /// `None` unless the member has `--backup-to`.
    pub backup: Option<BackupState>,
    /// The hexadecimal IDs of the members whose data this member has found to differ.
    pub diverged: Vec<String>,
}

impl MemberMetrics {
    /// Fetches the metrics. `None` if the endpoint does not serve them within `time_max`.
    pub async fn fetch(tls: &TlsOptions, endpoint: &str, time_max: Duration) -> Option<Self> {
        Self::of(&metrics::fetch_within(tls, endpoint, time_max).await?)
    }

    fn of(page: &Page) -> Option<Self> {
        Some(Self {
            id: u64::from_str_radix(page.label("etcd_server_id", "server_id")?, 16).ok()?,
            is_quorate: page.label("quorate_leader_priority", "priority").is_some(),
            has_leader: page.number("etcd_server_has_leader").is_some_and(|value| value > 0.0),
            quota: page.number("etcd_server_quota_backend_bytes").unwrap_or_default() as i64,
            counters: page.counters(),
            backup: Reported::from_metrics(page).map(Reported::into_state),
            diverged: metrics::diverged(page),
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
