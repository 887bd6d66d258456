//! Derives the state of an etcd member from its `/metrics`.
//!
//! *Absent.* The metrics have neither the raft term, nor the storage version, nor a downgrade.

use base::{ClusterId, MemberId};
use diagnosis::metrics;
use proto::quorate::v1::{MemberState, Readings};

/// Returns `None` unless these are the metrics of member `id`. They tell only whether a follower
/// has a leader, so that leader is assumed to be `known_leader`.
pub(super) fn state(
    text: &str,
    cluster: ClusterId,
    id: MemberId,
    known_leader: MemberId,
) -> Option<MemberState> {
    let page = metrics::select(text);
    let mut status = metrics::status(&page)?;
    status.header.as_mut().filter(|header| header.member_id == id.get())?.cluster_id =
        cluster.get();
    if status.leader == 0 && status.errors.is_empty() && known_leader != id {
        status.leader = known_leader.get();
    }
    // A release of Quorate that has no `/members/state` does not report its version either.
    let is_quorate = metrics::is_quorate(&page);
    Some(MemberState {
        status: Some(status),
        is_reachable: true,
        quorate_version: if is_quorate { "unknown".to_owned() } else { String::new() },
        counters: Some(page.counters()),
        readings: Some(Readings { metrics: page.0, ..Readings::default() }),
        ..MemberState::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOLLOWER: &str = "# HELP etcd_server_id The ID.\n\
        etcd_server_id{server_id=\"a\"} 1\n\
        etcd_server_version{server_version=\"3.5.21\"} 1\n\
        etcd_server_has_leader 1\n\
        etcd_server_quota_backend_bytes 2.147483648e+09\n\
        etcd_disk_wal_fsync_duration_seconds_sum 0.25\n";

    #[test]
    fn only_the_metrics_of_the_asked_member_count() {
        let read = |text: &str, id| state(text, ClusterId(1), MemberId(id), MemberId(7));
        let follower = read(FOLLOWER, 10).unwrap();
        let status = follower.status.unwrap();
        assert_eq!((&*status.version, status.leader, status.db_size_quota), ("3.5.21", 7, 1 << 31));
        assert_eq!(follower.counters.unwrap().wal_sync_us, 250_000);
        let cut_off = read(&FOLLOWER.replace("has_leader 1", "has_leader 0"), 10);
        assert_eq!(cut_off.unwrap().status.unwrap().leader, 0);
        assert_eq!(read(FOLLOWER, 11), None);
        assert_eq!(read("<html>", 10), None);
    }
}
