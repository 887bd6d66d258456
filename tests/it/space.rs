//! Tests what a user sees who exceeds the space quota and then deletes keys.

use std::time::{Duration, Instant};

use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{
    AlarmRequest, AlarmType, CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest,
    RequestOp, StatusRequest, TxnRequest, request_op,
};
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::task::JoinSet;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::process::Server;

/// The maximum time until writes are accepted again.
const ROOM_WAIT_MAX: Duration = Duration::from_secs(60);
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
        let (key, range_end) = ("k".into(), "l".into());
        let request = DeleteRangeRequest { key, range_end, ..DeleteRangeRequest::default() };
        let response = self.client.unary(&rpc::kv::DELETE_RANGE, &request).await.unwrap();
        assert!(response.deleted > 0);
        response.header.unwrap().revision
    }

    async fn compact(&self, revision: i64) {
        let compaction = CompactionRequest { revision, physical: true };
        self.client.unary(&rpc::kv::COMPACT, &compaction).await.unwrap();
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
async fn a_full_member_keeps_its_history_and_clears_its_alarm_after_a_compaction() {
    let full = Full::start(&[]).await;
    let revision = full.delete_all().await;
    full.stays_full().await;
    let full = full.restart().await;
    full.stays_full().await;
    full.compact(revision).await;
    full.accepts_soon().await;
    assert!(full.alarm(AlarmAction::Get, 0).await.is_empty());
}

#[tokio::test]
async fn deleted_keys_make_room_without_an_operator() {
    let full = Full::start(&["--auto-compaction-when-full"]).await;
    full.put("small", 1).await.unwrap_err();
    full.delete_all().await;
    full.accepts_soon().await;
}

#[tokio::test]
async fn deletes_as_large_as_the_quota_keep_no_alarm() {
    let full = Full::with_names_only(&[]).await;
    full.compact(full.delete_all().await).await;
    full.accepts_soon().await;
    full.restart().await.put("large", 1_000_000).await.unwrap();
}

/// Concurrent puts pass the check before their proposal, and exceed the quota once applied.
#[tokio::test]
async fn a_put_is_refused_for_space_only_if_it_is_not_applied() {
    let member = Full::open(tempfile::tempdir().unwrap(), &[]).await;
    let mut puts = JoinSet::new();
    for number in 0..60 {
        let (key, value) = (format!("k{number}").into(), vec![b'x'; 200_000].into());
        let (client, put) = (member.client.clone(), PutRequest { key, value, ..<_>::default() });
        puts.spawn(async move { client.unary(&rpc::kv::PUT, &put).await });
    }
    let answered = puts.join_all().await.iter().flatten().count();
    let (key, range_end) = ("k".into(), "l".into());
    let all = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
    assert_eq!(member.client.unary(&rpc::kv::RANGE, &all).await.unwrap().count, answered as i64);
    member.put("large", 1_000_000).await.unwrap_err();
}

#[tokio::test]
async fn an_alarm_without_a_deletion_stays_and_so_does_one_that_a_client_raised() {
    let full = Full::start(&[]).await;
    let own = full.alarm(AlarmAction::Get, 0).await;
    let other = 5;
    full.alarm(AlarmAction::Activate, other).await;
    tokio::time::sleep(STAYS).await;
    assert_eq!(full.alarm(AlarmAction::Get, 0).await.len(), 2);
    full.compact(full.delete_all().await).await;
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
    full.compact(full.delete_all().await).await;
    tokio::time::sleep(STAYS).await;
    full.put("small", 1).await.unwrap_err();
    full.alarm(AlarmAction::Deactivate, own).await;
    full.put("small", 1).await.unwrap();
}

#[tokio::test]
async fn an_alarm_that_a_client_raised_stays_after_a_restart() {
    let member = Full::open(tempfile::tempdir().unwrap(), &[]).await;
    let status = member.client.unary(&rpc::maintenance::STATUS, &StatusRequest {}).await.unwrap();
    member.alarm(AlarmAction::Activate, status.header.unwrap().member_id).await;
    member.restart().await.stays_full().await;
}
