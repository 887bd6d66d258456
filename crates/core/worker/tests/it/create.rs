//! Tests creating a member's data directory, and leaving a cluster with `--force-new-cluster`.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::{ClusterId, LogIndex, MemberId, Rng};
use node::start::{Nonce, Record, Stamp};
use prost::Message;
use proto::raftpb::{ConfChange, ConfChangeType, Entry, EntryType, HardState};
use storage::bolt::Database;
use storage::datadir::DataDir;
use storage::disk::{Disk, File, Open, SimDisk};
use storage::side_file::{OLD_STAMPS, STAMPS};
use storage::{bolt, wal};
use store::StoreOptions;
use worker::bootstrap::{
    self, FileOptions, Forced, Identity, InitialMember, Opened, Role, StartError,
};
use worker::{join_record, stamps};

pub(crate) fn files() -> FileOptions {
    FileOptions {
        wal: wal::Options { segment_bytes: 1 << 16, sync: true },
        database: bolt::Options { cache_bytes: 1 << 20, ..bolt::Options::default() },
    }
}

pub(crate) fn directory() -> DataDir {
    DataDir::new("/m")
}

pub(crate) fn open(disk: &Arc<dyn Disk>) -> Result<Opened, StartError> {
    let store =
        |identity: Identity| StoreOptions { member: identity.member, ..StoreOptions::default() };
    bootstrap::open(disk, &directory(), &files(), store, base::Moment::default(), Role::Member)
}

pub(crate) fn founders() -> Vec<InitialMember> {
    let member = |name: &str| InitialMember {
        name: name.into(),
        peer_urls: vec![format!("http://{name}:2380")],
    };
    ["a", "b", "c"].map(member).into()
}

fn found() -> Arc<dyn Disk> {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
    bootstrap::create(&disk, &directory(), "b", &founders(), "t", &files()).unwrap();
    disk
}

/// The index, type and member ID of each configuration change in `entries`.
fn changes(entries: &[Entry]) -> Vec<(u64, ConfChangeType, u64)> {
    let changes = entries.iter().filter(|entry| entry.r#type() == EntryType::EntryConfChange);
    let read = |entry: &Entry| {
        let change = ConfChange::decode(entry.data.clone().unwrap_or_default()).unwrap();
        (entry.index(), change.r#type(), change.node_id())
    };
    changes.map(read).collect()
}

#[test]
fn initial_members_write_the_same_entries_independently() {
    let opened = open(&found()).unwrap();
    let mut ids: Vec<MemberId> =
        founders().iter().map(|member| bootstrap::member_id(&member.peer_urls, "t")).collect();
    assert_eq!(opened.identity.member, ids[1]);
    ids.sort_unstable();
    assert_eq!(opened.identity.cluster, bootstrap::cluster_id(&ids));
    let expected: Vec<_> =
        (1..).zip(&ids).map(|(at, id)| (at, ConfChangeType::ConfChangeAddNode, id.get())).collect();
    assert_eq!(changes(&opened.restored.entries), expected);
    let state = opened.restored.hard_state;
    assert_eq!((state.term(), state.vote(), state.commit()), (1, 0, 3));
}

#[test]
fn a_log_that_a_killed_process_has_named_is_durable_once_the_nonce_is_erased() {
    let identity = Identity { member: MemberId(7), cluster: ClusterId(9) };
    let (dir, mut rng) = (directory(), Rng::new(1));
    for operation in 0.. {
        let disk = SimDisk::new(1);
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let record = Record { nonce: Some(Nonce(1)), ..Record::default() };
        join_record::write(&disk, &dir, &record).unwrap();
        disk.crash_at(disk.operations() + operation);
        if bootstrap::join(&shared, &dir, identity, &files()).is_ok() && !disk.crashed() {
            break;
        }
        disk.restart();
        bootstrap::join(&shared, &dir, identity, &files()).unwrap();
        join_record::erase_nonce(&disk, &dir).unwrap();
        for _ in 0..20 {
            let after = SimDisk::from_image(&disk.image(&mut rng), 1).unwrap();
            assert!(dir.is_initialized(&after).unwrap(), "killed at operation {operation}");
        }
    }
}

/// A disk on which syncing the directory `/mounts` fails with this error.
struct Unsyncable(SimDisk, io::ErrorKind);

impl Disk for Unsyncable {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>> {
        self.0.open(path, how)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        self.0.list(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.0.exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.remove(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        if path == "/mounts" { Err(self.1.into()) } else { self.0.sync_dir(path) }
    }
}

#[test]
fn the_nonce_is_erased_although_the_parent_of_the_log_is_read_only() {
    let identity = Identity { member: MemberId(7), cluster: ClusterId(9) };
    let (disk, dir) = (SimDisk::new(1), directory().with_wal("/mounts/wal"));
    disk.create_dir_all(dir.wal()).unwrap();
    let read_only: Arc<dyn Disk> =
        Arc::new(Unsyncable(disk.clone(), io::ErrorKind::ReadOnlyFilesystem));
    let record = Record { nonce: Some(Nonce(1)), ..Record::default() };
    join_record::write(&*read_only, &dir, &record).unwrap();
    bootstrap::join(&read_only, &dir, identity, &files()).unwrap();
    // Any other failure may mean that the name of the log is not durable.
    join_record::erase_nonce(&Unsyncable(disk.clone(), io::ErrorKind::Other), &dir).unwrap_err();
    assert!(join_record::read(&disk, &dir).unwrap().nonce.is_some());
    join_record::erase_nonce(&*read_only, &dir).unwrap();
    assert!(join_record::read(&disk, &dir).unwrap().nonce.is_none());
}

#[test]
fn a_joining_member_stores_only_its_identity() {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
    let identity = Identity { member: MemberId(7), cluster: ClusterId(9) };
    bootstrap::join(&disk, &directory(), identity, &files()).unwrap();
    for _ in 0..2 {
        let opened = open(&disk).unwrap();
        assert_eq!(opened.identity, identity);
        assert!(opened.restored.entries.is_empty());
        assert!(opened.restored.conf_state.voters.is_empty());
        assert_eq!(opened.restored.hard_state.commit(), 0);
        opened.wal.close().unwrap();
        // An identity that differs from the log's is ignored.
        let other = Identity { member: MemberId(8), ..identity };
        bootstrap::join(&disk, &directory(), other, &files()).unwrap();
    }
}

#[test]
fn leaving_a_cluster_keeps_all_entries_and_drops_other_members() {
    let disk = found();
    let mut opened = open(&disk).unwrap();
    let own = opened.identity.member;
    let entry = |index: u64| Entry {
        term: Some(4),
        index: Some(index),
        data: Some("perhaps acknowledged".into()),
        ..Entry::default()
    };
    let state = HardState { term: Some(4), vote: Some(1), commit: Some(3) };
    opened.wal.append(&[entry(4), entry(5), entry(6)], Some(&state)).unwrap();
    opened.wal.close().unwrap();
    drop((opened.database, opened.store));

    let mut opened = open(&disk).unwrap();
    assert_eq!(opened.restored.entries.len(), 6);
    let forced = opened.leave_others().unwrap();
    let expected = Forced { commit_in_log: LogIndex(3), commit: LogIndex(8) };
    assert_eq!(forced, expected);
    opened.wal.close().unwrap();
    drop((opened.database, opened.store));

    // A later start reads the same from the log.
    let restored = open(&disk).unwrap().restored;
    let state = restored.hard_state;
    assert_eq!((state.term(), state.vote(), state.commit()), (4, 1, 8));
    let all = changes(&restored.entries);
    assert_eq!((restored.entries.len(), all.len()), (8, 5));
    for (at, (index, kind, id)) in all[3..].iter().enumerate() {
        assert_eq!((*index, *kind), (at as u64 + 7, ConfChangeType::ConfChangeRemoveNode));
        assert_ne!(*id, own.get());
    }
    assert!(restored.entries[3..].iter().all(|entry| entry.term() == 4));
}

#[test]
fn stamps_in_the_old_file_win_and_move_to_the_new_one() {
    let disk = found();
    let mut opened = open(&disk).unwrap();
    let first = stamps::establish(&*disk, &directory(), &opened, false, Stamp(1)).unwrap();
    opened.restored.hard_state.term = Some(2);
    let mut newer = first.record().clone();
    newer.stamps.insert(77, Stamp(7));
    let [old, new] = [OLD_STAMPS, STAMPS].map(|file| file.path(&directory()));
    for has_both in [true, false] {
        OLD_STAMPS.write(&*disk, directory().wal(), &newer).unwrap();
        if !has_both {
            disk.remove(&new).unwrap();
        }
        for _start in 0..2 {
            let found = stamps::establish(&*disk, &directory(), &opened, false, Stamp(2)).unwrap();
            assert_eq!(found.record(), &newer);
            assert!(!disk.exists(&old).unwrap());
        }
    }
}

#[test]
fn a_member_that_is_alone_already_has_nothing_to_leave() {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
    let alone = &founders()[..1];
    bootstrap::create(&disk, &directory(), "a", alone, "t", &files()).unwrap();
    let mut opened = open(&disk).unwrap();
    let forced = opened.leave_others().unwrap();
    let expected = Forced { commit_in_log: LogIndex(1), commit: LogIndex(1) };
    assert_eq!(forced, expected);
    assert_eq!(opened.restored.entries.len(), 1);
}

#[test]
fn a_sole_voter_keeps_the_entries_beyond_its_commit_index() {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
    bootstrap::create(&disk, &directory(), "a", &founders()[..1], "t", &files()).unwrap();
    let mut opened = open(&disk).unwrap();
    let learner = ConfChange {
        r#type: Some(ConfChangeType::ConfChangeAddLearnerNode.into()),
        node_id: Some(7),
        ..ConfChange::default()
    };
    let at = |index, entry| Entry { term: Some(1), index: Some(index), ..entry };
    let entries = [at(2, raft::conf_change_entry(&learner)), at(3, Entry::default())];
    opened.wal.append(&entries, None).unwrap();
    opened.wal.close().unwrap();
    drop((opened.database, opened.store));

    let mut opened = open(&disk).unwrap();
    let expected = Forced { commit_in_log: LogIndex(1), commit: LogIndex(4) };
    assert_eq!(opened.leave_others().unwrap(), expected);
    assert_eq!(changes(&opened.restored.entries)[2], (4, ConfChangeType::ConfChangeRemoveNode, 7));
}

#[test]
fn a_pending_removal_of_the_forced_member_is_cancelled() {
    let disk = found();
    let mut opened = open(&disk).unwrap();
    let removal = ConfChange {
        r#type: Some(ConfChangeType::ConfChangeRemoveNode.into()),
        node_id: Some(opened.identity.member.get()),
        ..ConfChange::default()
    };
    // The hard state with the term of these entries is lost.
    let at = |index, entry| Entry { term: Some(2), index: Some(index), ..entry };
    let entries = [at(4, raft::conf_change_entry(&removal)), at(5, raft::normal_entry("a".into()))];
    opened.wal.append(&entries, None).unwrap();
    opened.wal.close().unwrap();
    drop((opened.database, opened.store));

    let mut opened = open(&disk).unwrap();
    assert_eq!(opened.leave_others().unwrap().commit, LogIndex(7));
    opened.wal.close().unwrap();
    drop((opened.database, opened.store));
    let restored = open(&disk).unwrap().restored;
    assert_eq!(restored.entries[3..5], [at(4, Entry::default()), entries[1].clone()]);
    assert!(restored.entries[5..].iter().all(|entry| entry.term() == 2));
    assert_eq!((restored.hard_state.term(), changes(&restored.entries).len()), (2, 5));
}

#[test]
fn leaving_a_cluster_can_be_repeated_after_a_torn_write() {
    for written in 1..=2 {
        let disk = found();
        let mut opened = open(&disk).unwrap();
        opened.leave_others().unwrap();
        let removals = opened.restored.entries.split_off(3);
        // Another directory gets some of the removals, but not the commit index after them.
        let disk = found();
        let mut opened = open(&disk).unwrap();
        opened.wal.append(&removals[..written], None).unwrap();
        opened.wal.close().unwrap();
        drop((opened.database, opened.store));

        let mut opened = open(&disk).unwrap();
        assert_eq!(opened.leave_others().unwrap().commit, LogIndex(5));
        assert_eq!(opened.restored.entries[3..], removals);
    }
}

/// The identity of "b", the second initial member.
fn identity_of_b() -> Identity {
    let mut ids: Vec<MemberId> =
        founders().iter().map(|member| bootstrap::member_id(&member.peer_urls, "t")).collect();
    let member = ids[1];
    ids.sort_unstable();
    Identity { member, cluster: bootstrap::cluster_id(&ids) }
}

#[test]
fn an_empty_log_is_completed_only_if_the_members_are_given() {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
    let identity = identity_of_b();
    // `join` leaves the same state as an initial member that was killed before its first entries.
    bootstrap::join(&disk, &directory(), identity, &files()).unwrap();
    let create =
        |members: &[_]| bootstrap::create(&disk, &directory(), "b", members, "t", &files());
    assert!(matches!(create(&[]), Err(StartError::Interrupted)));
    create(&founders()).unwrap();
    // The log now lists the members, so they need not be given again.
    create(&[]).unwrap();
    assert_eq!(changes(&open(&disk).unwrap().restored.entries).len(), 3);
}

#[test]
fn an_empty_log_is_completed_next_to_an_empty_database() {
    let database = directory().database();
    for is_empty_file in [true, false] {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
        bootstrap::join(&disk, &directory(), identity_of_b(), &files()).unwrap();
        match is_empty_file {
            true => drop(disk.open(&database, Open::Create).unwrap()),
            false => drop(Database::open(&*disk, &database, files().database).unwrap()),
        }
        bootstrap::create(&disk, &directory(), "b", &founders(), "t", &files()).unwrap();
        let restored = open(&disk).unwrap().restored;
        assert_eq!((changes(&restored.entries).len(), restored.hard_state.commit()), (3, 3));
    }
}

#[test]
fn a_joining_member_is_not_mistaken_for_an_initial_member() {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
    let identity = Identity { member: MemberId(7), cluster: ClusterId(9) };
    bootstrap::join(&disk, &directory(), identity, &files()).unwrap();
    let opened = open(&disk).unwrap();
    opened.wal.close().unwrap();
    drop((opened.database, opened.store));
    // Restart with the flags of the first start, and without any.
    for members in [&founders()[..], &[]] {
        bootstrap::create(&disk, &directory(), "b", members, "t", &files()).unwrap();
    }
    let opened = open(&disk).unwrap();
    assert_eq!((opened.identity, opened.restored.entries.len()), (identity, 0));
}
