//! Tests what a user sees who exceeds the space quota and then deletes keys.

use std::time::{Duration, Instant};

use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{
    AlarmRequest, AlarmType, CompactionRequest, DeleteRangeRequest, LeaseGrantRequest,
    LeaseRevokeRequest, PutRequest, RangeRequest, RequestOp, StatusRequest, TxnRequest, request_op,
};
use rustix::process::Signal;
use tempfile::TempDir;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::process::Server;

/// The maximum time until writes are accepted again.
const ROOM_WAIT_MAX: Duration = Duration::from_secs(5);
/// Longer than a member needs to clear an alarm.
const STAYS: Duration = Duration::from_secs(2);

struct Full {
    directory: TempDir,
    server: Server,
    client: rpc::Client,
}

impl Full {
    async fn open(directory: TempDir, flags: &[&str]) -> Self {
        let flags = [&["--quota-backend-bytes=4000000"], flags].concat();
        let server = Server::start(directory.path(), &flags);
        let url = format!("http://{}", server.client);
        let channel = Channel::from_shared(url).unwrap().connect().await.unwrap();
        Self { directory, server, client: rpc::Client::new(channel) }
    }

    async fn restart(self) -> Self {
        self.server.end(Signal::TERM);
        Self::open(self.directory, &[]).await
    }

    /// Starts a member, and fills it until it rejects a put.
    async fn start(flags: &[&str]) -> Self {
        Self::open(tempfile::tempdir().unwrap(), flags).await.fill().await
    }

    async fn fill(self) -> Self {
        for number in 0..40 {
            if let Err(refused) = self.put(&format!("k{number:02}"), 200_000).await {
                assert_eq!(refused.code(), Code::ResourceExhausted);
                assert_eq!(refused.message(), "etcdserver: mvcc: database space exceeded");
                return self;
            }
        }
        panic!("8 MB fit a quota of 4 MB");
    }

    /// Starts a member, and fills it with keys without values, whose deletes are as large.
    async fn with_names_only(flags: &[&str]) -> Self {
        let member = Self::open(tempfile::tempdir().unwrap(), flags).await;
        let put = |number| {
            let put = PutRequest { key: format!("k{number:0499}").into(), ..Default::default() };
            RequestOp { request: Some(request_op::Request::RequestPut(put)) }
        };
        for first in (0..16_000).step_by(100) {
            let success = (first..first + 100).map(put).collect();
            let txn = TxnRequest { success, ..TxnRequest::default() };
            if let Err(refused) = member.client.unary(&rpc::kv::TXN, &txn).await {
                assert_eq!(refused.message(), "etcdserver: mvcc: database space exceeded");
                return member;
            }
        }
        panic!("8 MB fit a quota of 4 MB");
    }

    async fn put(&self, key: &str, size: usize) -> Result<i64, Status> {
        let request = PutRequest {
            key: key.as_bytes().to_vec().into(),
            value: vec![b'x'; size].into(),
            ..PutRequest::default()
        };
        let response = self.client.unary(&rpc::kv::PUT, &request).await?;
        Ok(response.header.unwrap().revision)
    }

    async fn delete_all(&self) -> i64 {
        self.delete("k", "l").await
    }

    async fn delete(&self, key: &'static str, range_end: &'static str) -> i64 {
        let (key, range_end) = (key.into(), range_end.into());
        let request = DeleteRangeRequest { key, range_end, ..DeleteRangeRequest::default() };
        let response = self.client.unary(&rpc::kv::DELETE_RANGE, &request).await.unwrap();
        assert!(response.deleted > 0);
        response.header.unwrap().revision
    }

    /// Waits for long enough, and checks that the member still has its alarm and all history.
    async fn stays_full(&self) {
        tokio::time::sleep(STAYS).await;
        self.put("small", 1).await.unwrap_err();
        let first = RangeRequest { key: "k00".into(), revision: 1, ..RangeRequest::default() };
        self.client.unary(&rpc::kv::RANGE, &first).await.unwrap();
    }

    async fn alarm(&self, action: AlarmAction, member_id: u64) -> Vec<u64> {
        let alarm = AlarmType::Nospace as i32;
        let request = AlarmRequest { action: action as i32, member_id, alarm };
        let response = self.client.unary(&rpc::maintenance::ALARM, &request).await.unwrap();
        response.alarms.iter().map(|alarm| alarm.member_id).collect()
    }

    async fn accepts_soon(&self) {
        let begun = Instant::now();
        while let Err(refused) = self.put("small", 1).await {
            assert_eq!(refused.message(), "etcdserver: mvcc: database space exceeded");
            assert!(begun.elapsed() < ROOM_WAIT_MAX, "there is still no room");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

#[tokio::test]
async fn deleted_keys_make_room_without_an_operator() {
    let full = Full::start(&[]).await;
    full.put("small", 1).await.unwrap_err();
    full.delete_all().await;
    full.accepts_soon().await;
    assert!(full.alarm(AlarmAction::Get, 0).await.is_empty());
}

#[tokio::test]
async fn deletes_as_large_as_the_quota_keep_no_alarm() {
    let full = Full::with_names_only(&[]).await;
    full.delete_all().await;
    full.accepts_soon().await;
    full.restart().await.put("large", 1_000_000).await.unwrap();

    let full = Full::with_names_only(&["--auto-compaction-retention=0"]).await;
    let compaction = CompactionRequest { revision: full.delete_all().await, physical: true };
    full.client.unary(&rpc::kv::COMPACT, &compaction).await.unwrap();
    full.accepts_soon().await;
}

#[tokio::test]
async fn an_alarm_without_a_deletion_stays_and_so_does_one_that_a_client_raised() {
    let full = Full::start(&[]).await;
    let own = full.alarm(AlarmAction::Get, 0).await;
    let other = 5;
    full.alarm(AlarmAction::Activate, other).await;
    tokio::time::sleep(STAYS).await;
    assert_eq!(full.alarm(AlarmAction::Get, 0).await.len(), 2);
    full.delete_all().await;
    tokio::time::sleep(STAYS).await;
    assert_eq!(full.alarm(AlarmAction::Get, 0).await, [other], "{own:?} has ended");
    full.put("small", 1).await.unwrap_err();
    full.alarm(AlarmAction::Deactivate, other).await;
    full.put("small", 1).await.unwrap();
}

#[tokio::test]
async fn etcds_manual_way() {
    let full = Full::start(&["--auto-disarm-nospace=false"]).await;
    let [own] = full.alarm(AlarmAction::Get, 0).await[..] else { panic!("not one alarm") };
    let revision = full.delete_all().await;
    let compaction = CompactionRequest { revision, physical: true };
    full.client.unary(&rpc::kv::COMPACT, &compaction).await.unwrap();
    tokio::time::sleep(STAYS).await;
    full.put("small", 1).await.unwrap_err();
    full.alarm(AlarmAction::Deactivate, own).await;
    full.put("small", 1).await.unwrap();
}

#[tokio::test]
async fn deletions_from_before_the_alarm_and_small_ones_remove_no_history() {
    let member = Full::open(tempfile::tempdir().unwrap(), &[]).await;
    member.put("old", 1_000_000).await.unwrap();
    member.delete("old", "").await;
    let full = member.fill().await;
    full.delete("k00", "").await;
    full.stays_full().await;
    // Deletions from before the alarm must not clear it, even if a stale alarm file names an older
    // revision.
    std::fs::write(full.directory.path().join("m.etcd/member/quota-alarm"), "1\n").unwrap();
    full.restart().await.stays_full().await;
}

#[tokio::test]
async fn keys_that_end_with_their_lease_remove_no_history() {
    let member = Full::open(tempfile::tempdir().unwrap(), &[]).await;
    member
        .client
        .unary(&rpc::lease::LEASE_GRANT, &LeaseGrantRequest { id: 7, ttl: 600 })
        .await
        .unwrap();
    let (key, value) = ("leased".into(), vec![b'x'; 1_000_000].into());
    let put = PutRequest { key, value, lease: 7, ..PutRequest::default() };
    member.client.unary(&rpc::kv::PUT, &put).await.unwrap();
    let full = member.fill().await;
    full.client.unary(&rpc::lease::LEASE_REVOKE, &LeaseRevokeRequest { id: 7 }).await.unwrap();
    full.stays_full().await;
}

#[tokio::test]
async fn an_explicit_retention_of_zero_keeps_all_history() {
    let full = Full::start(&["--auto-compaction-retention=0"]).await;
    full.delete_all().await;
    full.stays_full().await;
}

#[tokio::test]
async fn deletions_before_and_after_a_restart_add_up() {
    let full = Full::start(&[]).await;
    full.delete("k00", "").await;
    full.stays_full().await;
    assert!(full.directory.path().join("m.etcd/member/quota-alarm").exists());
    let full = full.restart().await;
    full.stays_full().await;
    full.delete("k01", "k04").await;
    full.accepts_soon().await;
}

#[tokio::test]
async fn an_alarm_that_a_client_raised_stays_after_a_restart() {
    let member = Full::open(tempfile::tempdir().unwrap(), &[]).await;
    let status = member.client.unary(&rpc::maintenance::STATUS, &StatusRequest {}).await.unwrap();
    member.alarm(AlarmAction::Activate, status.header.unwrap().member_id).await;
    member.restart().await.stays_full().await;
}
