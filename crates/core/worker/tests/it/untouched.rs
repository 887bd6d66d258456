//! Tests that a rejected data directory is left unchanged: with rows of a newer version, a missing
//! log or database, entries that only etcd can apply, or a removed member.

use std::path::Path;
use std::sync::Arc;

use base::{LogIndex, Term};
use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb::{AuthUserListRequest, InternalRaftRequest};
use proto::raftpb::{ConfState, Entry, EntryType, HardState};
use proto::walpb;
use storage::bolt::{Batch, Database};
use storage::disk::{Disk, Image, Open, SimDisk};
use storage::wal::{self, Wal};
use store::{StoreOptions, schema};
use worker::bootstrap::{self, Identity, Role, StartError};

use crate::create::{directory, files, founders, open};

/// A member that has applied its first entries, and stopped.
pub(crate) fn member() -> SimDisk {
    let disk = SimDisk::new(1);
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    bootstrap::create(&shared, &directory(), "b", &founders(), "t", &files()).unwrap();
    open(&shared).unwrap().wal.close().unwrap();
    database(&disk, &schema::applied(LogIndex(3), Term(1)), schema::META);
    disk
}

/// Puts rows into the database of a member that has stopped.
fn database(disk: &SimDisk, rows: &[(Bytes, Bytes)], bucket: &[u8]) {
    let mut database = Database::open(disk, &directory().database(), files().database).unwrap();
    let mut batch = Batch::default();
    for (name, value) in rows {
        batch.put(bucket, name.clone(), value.clone());
    }
    database.commit(batch).unwrap();
}

/// Appends entries after the first three, and commits all.
fn append(disk: &SimDisk, requests: &[InternalRaftRequest]) {
    let start = walpb::Snapshot { index: Some(0), term: Some(0), conf_state: None };
    let dir = directory();
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let mut wal = Wal::open(shared, dir.wal(), &start, files().wal).unwrap().wal;
    let entries: Vec<Entry> = (4..)
        .zip(requests)
        .map(|(index, request)| Entry {
            term: Some(1),
            index: Some(index),
            data: Some(request.encode_to_vec().into()),
            ..Entry::default()
        })
        .collect();
    let commit = Some(3 + entries.len() as u64);
    wal.append(&entries, Some(&HardState { term: Some(1), vote: Some(0), commit })).unwrap();
    wal.close().unwrap();
}

/// Ends the log with a partial write, and adds the temporary file of an aborted defragmentation.
fn tear(disk: &SimDisk) {
    let dir = directory();
    let path = dir.wal().join("0000000000000000-0000000000000000.wal");
    let file = disk.open(&path, Open::Write).unwrap();
    let len = file.len().unwrap();
    let mut bytes = vec![0; usize::try_from(len).unwrap()];
    file.read_exact_at(&mut bytes, 0).unwrap();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap() as u64 / 8 * 8 + 8;
    let mut torn = vec![0x10; usize::try_from(512 - end % 512).unwrap()];
    torn[..8].copy_from_slice(&3000_u64.to_le_bytes());
    file.write_all_at(&torn, end).unwrap();
    disk.open(&dir.snap().join("db.tmp1"), Open::Create).unwrap();
}

/// Expects opening to fail without changing the disk, and returns the error message.
fn refused(disk: &SimDisk) -> String {
    let before: Image = disk.live_image();
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let error = open(&shared).map(|_| ()).unwrap_err();
    assert_eq!(disk.live_image(), before, "{error}");
    error.to_string()
}

#[test]
fn rows_of_a_newer_version_keep_a_torn_log_and_leftovers_as_they_are() {
    let disk = member();
    tear(&disk);
    let version = |text: &'static str| [(schema::name(schema::STORAGE_VERSION), text.into())];
    database(&disk, &version("3.8.0"), schema::META);
    let line = refused(&disk);
    assert_eq!(
        line,
        "storage version 3.8.0 in the database is higher than this server's 3.7; \
         run `etcdctl downgrade enable 3.7` on the newer release first"
    );
    // With a supported version, the torn log is repaired.
    database(&disk, &version("3.7.0"), schema::META);
    let shared: Arc<dyn Disk> = Arc::new(disk);
    assert!(open(&shared).unwrap().repaired.is_some());
}

#[test]
fn a_database_that_is_missing_or_ahead_of_its_log_is_rejected() {
    let disk = member();
    database(&disk, &schema::applied(LogIndex(9), Term(1)), schema::META);
    tear(&disk);
    assert!(refused(&disk).contains("ends at entry 3, but the database has entry 9"));

    let disk = member();
    let start = walpb::Snapshot { index: Some(0), term: Some(0), conf_state: None };
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let mut wal = Wal::open(shared, directory().wal(), &start, files().wal).unwrap().wal;
    let conf_state = Some(ConfState { voters: vec![1], ..ConfState::default() });
    wal.save_snapshot(&walpb::Snapshot { index: Some(3), term: Some(1), conf_state }).unwrap();
    wal.close().unwrap();
    disk.remove(&directory().database()).unwrap();
    let line = refused(&disk);
    assert!(line.contains("has entry 0, the newest snapshot is at 3"), "{line}");
}

#[test]
fn an_auth_query_in_the_log_is_skipped() {
    let disk = member();
    let list = Some(AuthUserListRequest {});
    let ask = InternalRaftRequest { id: 7, auth_user_list: list, ..Default::default() };
    append(&disk, &[ask]);
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let mut opened = open(&shared).unwrap();
    let entry = opened.restored.entries[3].clone();
    let applied = opened.store.apply(&entry, base::Moment::default()).unwrap();
    assert_eq!(applied.result, Ok(store::Response::Empty));
}

#[test]
fn no_member_is_made_beside_the_data_of_another() {
    let make = |disk: &SimDisk| {
        let before = disk.live_image();
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let create = bootstrap::create(&shared, &directory(), "b", &founders(), "t", &files());
        let error = create.unwrap_err();
        assert_eq!(disk.live_image(), before, "{error}");
        let identity = Identity { member: base::MemberId(7), cluster: base::ClusterId(9) };
        bootstrap::join(&shared, &directory(), identity, &files()).unwrap_err();
        assert_eq!(disk.live_image(), before, "{error}");
        error
    };
    let disk = member();
    disk.remove_dir_all(directory().wal()).unwrap();
    assert!(matches!(make(&disk), StartError::LogMissing { .. }));
    // A database without entries is allowed, because etcd creates it before the log.
    database(&disk, &schema::applied(LogIndex(0), Term(0)), schema::META);
    let precious = directory().wal().join("precious");
    disk.create_dir_all(directory().wal()).unwrap();
    disk.open(&precious, Open::Create).unwrap();
    assert!(matches!(make(&disk), StartError::Log(wal::Error::Foreign { .. })));
    disk.remove(&precious).unwrap();
    let snap = Path::new("/m/member/snap/0000000000000002-0000000000000029.snap");
    disk.open(snap, Open::Create).unwrap();
    assert!(matches!(make(&disk), StartError::LogMissing { .. }));
    disk.remove(snap).unwrap();
    let half = Path::new("/m/member.tmp");
    disk.create_dir_all(half).unwrap();
    assert!(matches!(make(&disk), StartError::Unfinished(found) if found == half));
    disk.remove_dir_all(half).unwrap();
    let shared: Arc<dyn Disk> = Arc::new(disk);
    bootstrap::create(&shared, &directory(), "b", &founders(), "t", &files()).unwrap();
    open(&shared).unwrap();
}

/// Expects opening for `--force-new-cluster` to fail without changing the disk.
fn refused_to_leave(disk: &SimDisk) -> StartError {
    let before = disk.live_image();
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let store = |own: Identity| StoreOptions { member: own.member, ..StoreOptions::default() };
    let now = base::Moment::default();
    let opened = bootstrap::open(&shared, &directory(), &files(), store, now, Role::Leaver);
    let error = opened.map(|_| ()).unwrap_err();
    assert_eq!(disk.live_image(), before, "{error}");
    error
}

#[test]
fn members_that_cannot_leave_their_cluster_are_refused_before_the_start() {
    let disk = member();
    tear(&disk);
    let own = bootstrap::member_id(&founders()[1].peer_urls, "t");
    let mut database = Database::open(&disk, &directory().database(), files().database).unwrap();
    let mut batch = Batch::default();
    batch.create_bucket(schema::MEMBERS_REMOVED);
    let row = (schema::member(own), schema::name(schema::REMOVED));
    batch.put(schema::MEMBERS_REMOVED, row.0, row.1);
    database.commit(batch).unwrap();
    drop(database);
    assert!(matches!(refused_to_leave(&disk), StartError::Removed(id) if id == own));

    let disk = member();
    let start = walpb::Snapshot { index: Some(0), term: Some(0), conf_state: None };
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let mut wal = Wal::open(shared, directory().wal(), &start, files().wal).unwrap().wal;
    let change = Entry {
        r#type: Some(EntryType::EntryConfChange.into()),
        term: Some(1),
        index: Some(4),
        data: Some("no change".into()),
    };
    let state = HardState { term: Some(1), vote: Some(0), commit: Some(4) };
    wal.append(&[change], Some(&state)).unwrap();
    wal.close().unwrap();
    tear(&disk);
    assert!(matches!(refused_to_leave(&disk), StartError::ConfChange(_)));
}
