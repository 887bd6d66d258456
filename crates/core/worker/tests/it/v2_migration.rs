//! Tests migrating the v2 keys of an etcd before 3.6, and returning to etcd, with power losses at
//! every step.

use std::sync::Arc;

use base::{LogIndex, Moment, Rng};
use prost::Message as _;
use proto::etcdserverpb::Request;
use proto::raftpb::{Entry, HardState};
use proto::walpb;
use storage::disk::{Disk, SimDisk};
use storage::wal::Wal;
use store::v2::Old;
use store::{StoreOptions, schema};
use worker::bootstrap::{self, Identity, InitialMember, Opened, Role, StartError};

use crate::create::{directory, files, founders};

/// The number of random disk images checked for a power loss at each operation.
const DRAWS: u64 = 2;
/// The number of v2 keys in the old log.
const KEYS: u64 = 40;

fn put(path: String, value: &str) -> Request {
    Request {
        id: Some(7),
        method: Some("PUT".into()),
        path: Some(path.into()),
        val: Some(value.to_owned().into()),
        ..Request::default()
    }
}

/// Builds the directory of an etcd that has v2 requests in its log and has never made a snapshot.
fn left(members: &[InitialMember], commit: u64, requests: &[Request]) -> SimDisk {
    let disk = SimDisk::new(1);
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    bootstrap::create(&shared, &directory(), "b", members, "t", &files()).unwrap();
    let start = walpb::Snapshot { index: Some(0), term: Some(0), conf_state: None };
    let mut wal = Wal::open(shared, directory().wal(), &start, files().wal).unwrap().wal;
    let first = members.len() as u64 + 1;
    let entry = |(at, request): (usize, &Request)| Entry {
        term: Some(1),
        index: Some(first + at as u64),
        data: Some(request.encode_to_vec().into()),
        ..Entry::default()
    };
    let entries: Vec<Entry> = requests.iter().enumerate().map(entry).collect();
    let state = HardState { term: Some(1), vote: Some(0), commit: Some(commit) };
    wal.append(&entries, Some(&state)).unwrap();
    wal.close().unwrap();
    disk
}

fn alone() -> Vec<InitialMember> {
    vec![founders().remove(1)]
}

fn used() -> SimDisk {
    let mut requests = vec![put("/0/version".into(), "3.4.0")];
    requests.extend((0..KEYS).map(|at| put(format!("/1/d{}/k{at}", at % 3), "v")));
    left(&alone(), 5, &requests)
}

fn open(disk: &SimDisk, role: Role, enable_v2: bool) -> Result<Opened, StartError> {
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let store = |identity: Identity| StoreOptions {
        member: identity.member,
        enable_v2,
        ..StoreOptions::default()
    };
    bootstrap::open(&shared, &directory(), &files(), store, Moment::default(), role)
}

/// Opens the directory and migrates the v2 keys, as a start with `--enable-v2` does.
fn start(disk: &SimDisk) -> Result<Opened, StartError> {
    let mut opened = open(disk, Role::Member, true)?;
    opened.migrate_v2(Moment::default())?;
    Ok(opened)
}

/// Asserts that all keys exist with etcd's indexes, and that the log begins after their requests.
fn check(opened: &Opened, when: &str) {
    let shared = opened.store.handle();
    let v2 = shared.v2();
    // The first two v2 indexes are used by the member and by the cluster version.
    assert_eq!(v2.index(), 2 + KEYS, "{when}");
    for at in 0..KEYS {
        let found = v2.get(format!("/1/d{}/k{at}", at % 3).as_bytes()).unwrap();
        assert_eq!(found.node.modified, 3 + at, "{when}");
    }
    assert!(shared.is_native(), "{when}");
    assert_eq!(opened.restored.base.index, LogIndex(2 + KEYS), "{when}");
    assert_eq!(opened.restored.entries, [], "{when}");
}

/// Cuts the power at each disk operation of `run` in turn, and checks the resulting images.
fn after_power_losses<T>(
    make: impl Fn() -> SimDisk,
    run: impl Fn(&SimDisk) -> Result<T, StartError>,
    mut check: impl FnMut(&SimDisk, &str),
) {
    for operation in 0.. {
        let disk = make();
        disk.crash_at(disk.operations() + operation);
        drop(run(&disk));
        for draw in operation * DRAWS..(operation + 1) * DRAWS {
            let image = disk.image(&mut Rng::new(draw));
            let left = SimDisk::from_image(&image, draw).unwrap();
            check(&left, &format!("operation {operation}, draw {draw}"));
        }
        if !disk.crashed() {
            assert!(operation > 10, "there are operations");
            return;
        }
    }
}

#[test]
fn importing_keys_survives_power_loss() {
    after_power_losses(used, start, |disk, when| {
        check(&start(disk).unwrap_or_else(|error| panic!("{when}: {error}")), when);
        // A second start finds the keys in the database.
        check(&start(disk).unwrap_or_else(|error| panic!("{when}: {error}")), when);
    });
}

#[test]
fn returning_to_etcd_is_atomic_under_power_loss() {
    let native = || {
        let disk = used();
        drop(start(&disk).unwrap());
        disk
    };
    let exit = |disk: &SimDisk| {
        let mut opened = open(disk, Role::Member, false)?;
        opened.settle(Moment::default())?;
        opened.store.leave_native();
        opened.commit()?;
        opened.wal.sync().map_err(StartError::Log)
    };
    let mut seen = [0, 0];
    after_power_losses(native, exit, |disk, when| {
        let opened =
            open(disk, Role::Member, false).unwrap_or_else(|error| panic!("{when}: {error}"));
        let shared = opened.store.handle();
        let has_bucket = opened.database.view().buckets().unwrap().contains(&schema::V2.into());
        assert_eq!(has_bucket, shared.is_native(), "{when}");
        seen[usize::from(shared.is_native())] += 1;
        if shared.is_native() {
            assert_eq!(shared.v2().index(), 2 + KEYS, "{when}");
            return;
        }
        assert!(shared.v2().census().is_empty());
        assert!(opened.restored.entries.iter().all(|entry| entry.data().is_empty()), "{when}");
        // A later start imports no keys, even with the v2 API enabled.
        drop((opened, shared));
        assert!(start(disk).unwrap().store.handle().v2().census().is_empty(), "{when}");
    });
    assert!(seen.iter().all(|times| *times > 0), "{seen:?}");
}

#[test]
fn members_that_would_lose_keys_or_differ_are_refused_unchanged() {
    let refused = |disk: &SimDisk, enable_v2| {
        let before = disk.live_image();
        let error = open(disk, Role::Member, enable_v2).map(|_| ()).unwrap_err();
        assert_eq!(disk.live_image(), before, "{error}");
        error.to_string()
    };
    let line = refused(&used(), false);
    assert!(line.starts_with("/m has keys of the v2 API (40 keys, 3 directories)"), "{line}");
    let several = || left(&founders(), 4, &[put("/1/a".into(), "v"), put("/1/b".into(), "v")]);
    let line = refused(&several(), true);
    assert!(line.contains("(1 key)") && line.contains("--force-new-cluster"), "{line}");

    // A member that leaves its cluster imports the keys of its entire log.
    let disk = several();
    let mut opened = open(&disk, Role::Leaver, true).unwrap();
    opened.leave_others().unwrap();
    opened.migrate_v2(Moment::default()).unwrap();
    let shared = opened.store.handle();
    assert!(shared.v2().get(b"/1/a").is_ok() && shared.v2().get(b"/1/b").is_ok());
    assert_eq!(shared.members().len(), 1);
}

#[test]
fn dropping_keys_survives_power_loss() {
    let start_dropping = |disk: &SimDisk| {
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let store = |identity: Identity| StoreOptions {
            member: identity.member,
            drops_v2_data: true,
            ..StoreOptions::default()
        };
        let now = Moment::default();
        let mut opened =
            bootstrap::open(&shared, &directory(), &files(), store, now, Role::Member)?;
        let dropped = opened.dropped_v2();
        opened.migrate_v2(now).map(|_| dropped)
    };
    let dropped = start_dropping(&used()).unwrap().unwrap();
    assert_eq!(dropped.to_string(), "40 keys, 3 directories");
    after_power_losses(used, start_dropping, |disk, when| {
        start_dropping(disk).unwrap_or_else(|error| panic!("{when}: {error}"));
        // The next start needs no flag, and etcd can still open the directory.
        let opened = open(disk, Role::Member, false);
        let shared = opened.unwrap_or_else(|error| panic!("{when}: {error}")).store.handle();
        assert!(shared.v2().census().is_empty() && !shared.is_native(), "{when}");
    });
}

#[test]
fn deleted_keys_do_not_prevent_the_start() {
    let delete = Request { method: Some("DELETE".into()), ..put("/1/a".into(), "") };
    let disk = left(&alone(), 3, &[put("/1/a".into(), "v"), delete]);
    let mut opened = open(&disk, Role::Member, false).unwrap();
    assert_eq!(opened.migrate_v2(Moment::default()).unwrap(), None);
    assert!(!opened.store.handle().is_native());
    assert_eq!((opened.restored.base.index, opened.restored.entries.len()), (LogIndex(3), 0));
}

#[test]
fn a_store_counts_as_etcd_does() {
    let mut old = Old::default();
    let request = put("/1/a".into(), "v").encode_to_vec().into();
    let entry = Entry { index: Some(1), term: Some(1), data: Some(request), ..Entry::default() };
    old.replay(&entry).unwrap();
    assert_eq!((old.upto(), old.census().keys), (LogIndex(1), 1));
    assert!(old.was_used());
}
