//! Tests a member that is killed while its log is only in the page cache, restarts, and then loses
//! power.

use std::path::Path;
use std::sync::Arc;

use base::{LogIndex, Rng, Term};
use proto::raftpb::{ConfState, HardState};
use proto::walpb;
use storage::bolt::{Batch, Database};
use storage::disk::{Disk, SimDisk};
use storage::wal::Wal;
use store::schema;
use worker::bootstrap::{self, Opened, StartError};

use crate::create::{directory, files, founders, open};
use crate::untouched::member;

/// The number of random disk images checked for a power loss at each operation.
const DRAWS: u64 = 2;
/// The index of the received snapshot.
const RECEIVED: LogIndex = LogIndex(9);

fn start(disk: &SimDisk) -> Result<Opened, StartError> {
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    bootstrap::create(&shared, &directory(), "b", &founders(), "t", &files())?;
    open(&shared)
}

/// Cuts the power at each operation of a start on a disk from `make`, and checks the images.
fn after_power_losses(make: impl Fn() -> SimDisk, mut check: impl FnMut(&SimDisk, String)) {
    for operation in 0.. {
        let disk = make();
        disk.crash_at(disk.operations() + operation);
        drop(start(&disk));
        for draw in operation * DRAWS..(operation + 1) * DRAWS {
            let image = disk.image(&mut Rng::new(draw));
            let left = SimDisk::from_image(&image, draw).unwrap();
            check(&left, format!("operation {operation}, draw {draw}"));
        }
        if !disk.crashed() {
            assert!(operation > 5, "the start has operations");
            return;
        }
    }
}

#[test]
fn the_first_entries_survive_a_kill_and_a_power_loss() {
    let uninterrupted = SimDisk::new(1);
    let shared: Arc<dyn Disk> = Arc::new(uninterrupted.clone());
    bootstrap::create(&shared, &directory(), "b", &founders(), "t", &files()).unwrap();
    let every = fuzz_decoders::few_or(2, 1);
    for killed_at in (0..uninterrupted.operations()).step_by(every) {
        let killed = || {
            let disk = SimDisk::new(1);
            disk.crash_at(killed_at);
            assert!(start(&disk).is_err());
            disk.restart();
            disk
        };
        after_power_losses(killed, |disk, when| {
            let opened = start(disk).unwrap_or_else(|error| panic!("{killed_at}, {when}: {error}"));
            assert_eq!(opened.restored.hard_state.commit(), 3, "{killed_at}, {when}");
        });
    }
}

/// A member with three entries that has received a database, and was killed before the snapshot's
/// log record was synced.
fn killed_before_the_record_is_synced() -> SimDisk {
    let disk = member();
    let received = directory().received(RECEIVED);
    let mut database = Database::open(&disk, &received, files().database).unwrap();
    let mut batch = Batch::default();
    for bucket in schema::BUCKETS {
        batch.create_bucket(bucket);
    }
    for (name, value) in schema::applied(RECEIVED, Term(1)) {
        batch.put(schema::META, name, value);
    }
    drop(database.commit(batch).unwrap());
    drop(database);
    disk.sync_dir(Path::new("/m/member/snap")).unwrap();

    let start = walpb::Snapshot { index: Some(0), term: Some(0), conf_state: None };
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let mut wal = Wal::open(shared, directory().wal(), &start, files().wal).unwrap().wal;
    let conf_state = Some(ConfState { voters: vec![1], ..ConfState::default() });
    let record = walpb::Snapshot { index: Some(RECEIVED.0), term: Some(1), conf_state };
    wal.save_snapshot(&record).unwrap();
    let state = HardState { term: Some(1), vote: Some(0), commit: Some(RECEIVED.0) };
    wal.append(&[], Some(&state)).unwrap();
    // Let the write succeed, and crash before the sync.
    disk.crash_at(disk.operations() + 1);
    wal.sync().unwrap_err();
    drop(wal);
    disk.restart();
    disk
}

#[test]
fn a_received_database_is_not_ahead_of_its_log() {
    let mut seen = [0, 0];
    after_power_losses(killed_before_the_record_is_synced, |disk, when| {
        let opened = start(disk).unwrap_or_else(|error| panic!("{when}: {error}"));
        let applied = opened.store.applied().0;
        assert!([LogIndex(3), RECEIVED].contains(&applied), "{when}: {applied}");
        seen[usize::from(applied == RECEIVED)] += 1;
    });
    assert!(seen.iter().all(|times| *times > 0), "{seen:?}");
}
