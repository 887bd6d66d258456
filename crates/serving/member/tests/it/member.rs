//! Tests a member with real threads, from its creation through restarts.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::Revision;
use node::requests::Rejected;
use proto::etcdserverpb::{
    AlarmType, CompactionRequest, InternalRaftRequest, LeaseGrantRequest, PutRequest, RangeRequest,
};
use storage::datadir::DataDir;
use storage::disk::{Disk, SimDisk};
use storage::{bolt, wal};
use store::Response;
use worker::Saved;
use worker::bootstrap::{FileOptions, InitialMember, StartError};

use member::{Beginning, Member, MemberConfig, Observer};
use platform::clock::SystemClock;

struct NoObserver;

impl Observer for NoObserver {
    fn wal_synced(&self, _: Duration) {}
    fn database_committed(&self, _: Duration) {}
    fn applied(&self, _: &store::Applied, _: &proto::raftpb::Entry, _: Duration) {}
    fn snapshot_saved(&self, _: Saved) {}
    fn compaction_finished(&self, _: i64, _: Duration) {}
    fn wal_repaired(&self, _: &str) {}
    fn meta_page_damaged(&self, _: &str) {}
}

fn config() -> MemberConfig {
    let peer_urls = vec!["http://localhost:2380".to_owned()];
    MemberConfig {
        dir: DataDir::new(PathBuf::from("default.etcd")),
        beginning: Beginning::Found {
            members: vec![InitialMember { name: "default".into(), peer_urls }],
            token: "etcd-cluster".into(),
        },
        force_new_cluster: false,
        listed_urls: None,
        are_peers_confirmed: false,
        first_request_id: 0,
        network: None,
        files: FileOptions {
            wal: wal::Options { segment_bytes: 1 << 16, sync: true },
            database: bolt::Options::default(),
        },
        node: node::NodeConfig {
            member: base::MemberId::NONE,
            attributes: proto::membershippb::Attributes {
                name: "default".into(),
                client_urls: vec!["http://localhost:2379".into()],
            },
            heartbeat: Duration::from_millis(100),
            election_ticks: 10,
            pre_vote: true,
            auto_move_leader: true,
            replica: false,
            snapshot_count: 50,
            snapshot_catchup_entries: 20,
            bounds: node::Bounds::default(),
            commit_pace: node::CommitPace::default(),
            server_version: base::etcd::LINE,
            seed: 0,
        },
        store: store::StoreOptions {
            quota_bytes: None,
            compaction_batch_limit: 10,
            ..<_>::default()
        },
        leader_priority: node::Priority::default(),
        max_request_bytes: 4096,
        compaction_sleep_interval: None,
        max_wals: 5,
        max_snapshots: 5,
    }
}

fn start(disk: &Arc<dyn Disk>) -> Result<Member, StartError> {
    start_on(disk, Arc::new(SystemClock::start()))
}

pub(crate) fn start_on(
    disk: &Arc<dyn Disk>,
    clock: Arc<dyn base::Clock>,
) -> Result<Member, StartError> {
    Member::start(config(), Arc::clone(disk), clock, Arc::new(NoObserver))
}

pub(crate) fn put(key: &str, value: impl Into<Vec<u8>>) -> InternalRaftRequest {
    let put = PutRequest {
        key: key.to_owned().into(),
        value: value.into().into(),
        ..PutRequest::default()
    };
    InternalRaftRequest { put: Some(put), ..InternalRaftRequest::default() }
}

fn revision(response: &Response) -> i64 {
    match response {
        Response::Put(put) => put.header.map_or(0, |header| header.revision),
        other => panic!("{other:?}"),
    }
}

pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(future)
}

#[test]
fn a_member_keeps_its_data_through_restarts() {
    let sim_disk = SimDisk::new(1);
    let disk: Arc<dyn Disk> = Arc::new(sim_disk);
    let mut expected = 1;
    for round in 0..3 {
        let member = start(&disk).unwrap();
        block_on(async {
            member.published().await;
            assert_eq!(member.store().revision(), Revision(expected), "round {round}");
            for number in 0..100 {
                let answer = member.propose(put("k", number.to_string())).await.unwrap();
                expected += 1;
                assert_eq!(revision(&answer.response), expected);
            }
            // The cluster version is decided concurrently with the first requests.
            assert_eq!(member.store().cluster_version().as_deref(), Some("3.7.0"));
            member.read_index().await.unwrap();
            let mut rows = Vec::new();
            let request = RangeRequest { key: "k".into(), ..RangeRequest::default() };
            let summary = member.store().view().range(&request, &mut |row| rows.push(row.len()));
            assert_eq!((summary.unwrap().count, rows.len()), (1, 1));
            member.stop().await;
        });
        assert!(block_on(member.propose(put("k", "late"))).is_err());
    }
}

#[test]
fn refusals_come_back_to_the_caller() {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
    let member = start(&disk).unwrap();
    block_on(async {
        let large = member.propose(put("k", vec![0; 5000])).await;
        assert_eq!(large.unwrap_err(), Rejected::RequestTooLarge);
        let compaction = Some(CompactionRequest { revision: 9, physical: false });
        let future = InternalRaftRequest { compaction, ..InternalRaftRequest::default() };
        assert_eq!(member.propose(future).await.unwrap_err(), Rejected::FutureRevision);
        let lease_grant = Some(LeaseGrantRequest { ttl: 1, id: 7 });
        let grant = InternalRaftRequest { lease_grant, ..InternalRaftRequest::default() };
        match member.propose(grant.clone()).await.unwrap().response {
            Response::LeaseGrant(granted) => assert_eq!((granted.id, granted.ttl), (7, 2)),
            other => panic!("{other:?}"),
        }
        assert_eq!(member.propose(grant).await.unwrap_err(), Rejected::LeaseExists);
        member.stop().await;
    });
}

#[test]
fn a_physical_compaction_is_answered_when_its_rows_are_gone() {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
    let member = start(&disk).unwrap();
    block_on(async {
        for number in 0..200 {
            member.propose(put("k", number.to_string())).await.unwrap();
        }
        let compaction = Some(CompactionRequest { revision: 150, physical: true });
        let request = InternalRaftRequest { compaction, ..InternalRaftRequest::default() };
        member.propose(request).await.unwrap();
        let view = member.commit_now().await.unwrap();
        let rows = view.scan(b"key", &[]).count();
        assert_eq!(
            rows,
            201 - 150 + 1,
            "the newest row at the compacted revision and all later rows remain"
        );
        member.stop().await;
    });
}

#[test]
fn a_member_whose_quota_is_used_up_raises_the_alarm() {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
    let mut config = config();
    config.store.quota_bytes = Some(1);
    let clock = Arc::new(SystemClock::start());
    let member = Member::start(config, disk, clock, Arc::new(NoObserver)).unwrap();
    block_on(async {
        member.published().await;
        assert!(!member.store().is_raised(AlarmType::Nospace));
        member.propose(put("k", "v")).await.unwrap();
        // This request is applied after the alarm, which the member proposed before it responded.
        let lease_grant = Some(LeaseGrantRequest { ttl: 9, id: 7 });
        let grant = InternalRaftRequest { lease_grant, ..InternalRaftRequest::default() };
        drop(member.propose(grant).await);
        assert!(member.store().is_raised(AlarmType::Nospace));
        member.stop().await;
    });
}

#[test]
fn a_failed_sync_is_a_fatal_error() {
    let sim_disk = SimDisk::new(1);
    let disk: Arc<dyn Disk> = Arc::new(sim_disk.clone());
    let member = start(&disk).unwrap();
    block_on(async {
        member.published().await;
        member.propose(put("k", "v")).await.unwrap();
        sim_disk.fail_sync_after(0);
        let refused = tokio::select! {
            answer = member.propose(put("k", "lost")) => answer.is_err(),
            () = tokio::time::sleep(Duration::from_millis(200)) => true,
        };
        assert!(refused, "a write was acknowledged before it was synced");
        let line = member.fatal().await;
        assert!(line.contains("sync"), "{line}");
        assert!(!line.contains('\n'));
    });
}
