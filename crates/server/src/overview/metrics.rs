//! Derives the state of an etcd member from its `/metrics`.
//!
//! *Absent.* The metrics have neither the raft term, nor the storage version, nor a downgrade.

use base::{ClusterId, MemberId};
use node::requests::Rejected;
use proto::etcdserverpb::{ResponseHeader, StatusResponse};
use proto::metrics::Page;
use proto::quorate::v1::MemberState;

/// Returns `None` unless these are the metrics of member `id`. They tell only whether a follower
/// has a leader, so that leader is assumed to be `known_leader`.
pub(super) fn state(
    text: &str,
    cluster: ClusterId,
    id: MemberId,
    known_leader: MemberId,
) -> Option<MemberState> {
    // Histogram buckets and the series of gRPC methods are most of the text, and are not needed.
    let is_used = |line: &&str| line.starts_with("etcd_") && !line.contains("_bucket{");
    let page = Page(text.split_inclusive('\n').filter(is_used).collect());
    if page.label("etcd_server_id", "server_id")? != id.to_string() {
        return None;
    }
    let integer = |name| page.number(name).unwrap_or_default() as i64;
    let has_leader = integer("etcd_server_has_leader") > 0;
    let leader = match integer("etcd_server_is_leader") > 0 {
        true => id,
        false if has_leader && known_leader != id => known_leader,
        false => MemberId::NONE,
    };
    let revision = integer("etcd_debugging_mvcc_current_revision");
    let (cluster_id, member_id) = (cluster.get(), id.get());
    let status = StatusResponse {
        header: Some(ResponseHeader { cluster_id, member_id, revision, raft_term: 0 }),
        version: page.label("etcd_server_version", "server_version")?.to_owned(),
        db_size: integer("etcd_mvcc_db_total_size_in_bytes"),
        db_size_in_use: integer("etcd_mvcc_db_total_size_in_use_in_bytes"),
        db_size_quota: integer("etcd_server_quota_backend_bytes"),
        leader: leader.get(),
        raft_index: integer("etcd_server_proposals_committed_total") as u64,
        raft_applied_index: integer("etcd_server_proposals_applied_total") as u64,
        errors: (!has_leader).then(|| Rejected::NoLeader.to_string()).into_iter().collect(),
        is_learner: integer("etcd_server_is_learner") > 0,
        ..StatusResponse::default()
    };
    // A release of Quorate that has no `/members/state` does not report its version either.
    let is_quorate = text.contains("\nquorate_");
    Some(MemberState {
        status: Some(status),
        is_reachable: true,
        quorate_version: if is_quorate { "unknown".to_owned() } else { String::new() },
        counters: Some(page.counters()),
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
