//! Tests the WAL on a full or failing disk, without syncs, and its limits on I/O and memory.

use std::path::Path;
use std::sync::Arc;

use base::LogIndex;
use bytes::Bytes;
use storage::datadir::DataDir;
use storage::disk::{Disk, Open, Real, SimDisk};
use storage::wal::{self, Options, Wal};

use super::{OPTIONS, beginning, create, dir, entry, new_disk, open, snapshot, state};

#[test]
fn a_batch_costs_one_write_and_one_sync() {
    let disk = new_disk();
    let mut wal = create(&disk).unwrap();
    let before = disk.operations();
    let batch: Vec<_> = (1..=10).map(|index| entry(1, index, b"value")).collect();
    wal.append(&batch, Some(&state(1, 1, 0))).unwrap();
    wal.append(&[], Some(&state(1, 1, 10))).unwrap();
    assert_eq!(disk.operations(), before);
    wal.sync().unwrap();
    assert_eq!(disk.operations(), before + 2);
    wal.sync().unwrap();
    assert_eq!(disk.operations(), before + 2, "there is nothing to sync");
}

#[test]
fn without_syncs_nothing_is_synced() {
    let disk = new_disk();
    disk.fail_sync_after(0);
    let options = Options { sync: false, ..OPTIONS };
    let metadata = Bytes::from_static(b"m");
    let mut wal = Wal::create(Arc::new(disk.clone()), dir(), metadata, options).unwrap();
    for index in 1..=30 {
        wal.append(&[entry(1, index, &[1; 300])], Some(&state(1, 1, index))).unwrap();
        wal.sync().unwrap();
    }
    drop(wal);
    let opened = Wal::open(Arc::new(disk), dir(), &beginning(), options).unwrap();
    assert_eq!(opened.entries.len(), 30);
}

#[test]
fn after_a_failed_sync_nothing_is_written() {
    let disk = new_disk();
    let mut wal = create(&disk).unwrap();
    wal.append(&[entry(1, 1, b"a")], Some(&state(1, 1, 0))).unwrap();
    disk.fail_sync_after(0);
    let path = "/data/member/wal/0000000000000000-0000000000000000.wal";
    let failed = wal.sync().unwrap_err().to_string();
    assert!(failed.starts_with(&format!("{path}: cannot sync: ")), "{failed}");
    let stopped = "/data/member/wal: stopped after an earlier failure of a write or sync";
    assert_eq!(wal.sync().unwrap_err().to_string(), stopped);
    assert_eq!(wal.append(&[entry(1, 2, b"b")], None).unwrap_err().to_string(), stopped);
}

/// Appends and syncs until the disk is full; returns how many entries were synced.
fn fill(wal: &mut Wal, from: u64) -> u64 {
    for index in from..from + 1000 {
        let appended = wal.append(&[entry(1, index, &[1; 300])], Some(&state(1, 1, index - 1)));
        if let Err(error) = appended.and_then(|()| wal.sync()) {
            assert!(error.is_no_space(), "{error}");
            assert!(!error.to_string().contains('\n'));
            return index - 1;
        }
    }
    panic!("the disk was never full");
}

#[test]
fn a_full_disk_stops_the_log_and_loses_nothing() {
    for capacity in [4_000, 5_000, 9_000, 9_100, 12_345] {
        let disk = new_disk();
        let mut wal = create(&disk).unwrap();
        disk.set_capacity(Some(capacity));
        let synced = fill(&mut wal, 1);
        drop(wal);
        // On the full disk, the WAL either opens or reports no space for the torn segment's copy.
        match open(&disk, &beginning()) {
            Ok(opened) => assert!(opened.entries.len() as u64 >= synced, "at {capacity}"),
            Err(error) => assert!(error.is_no_space(), "{error}"),
        }
        disk.set_capacity(None);
        let mut opened = open(&disk, &beginning()).unwrap();
        assert!(opened.entries.len() as u64 >= synced);
        let next = opened.entries.len() as u64 + 1;
        opened.wal.append(&[entry(1, next, &[1; 3000])], Some(&state(1, 1, next))).unwrap();
        opened.wal.sync().unwrap();
    }
}

/// Builds a full-size segment with a few records. Returns its disk, path and used length.
fn mostly_empty() -> (SimDisk, std::path::PathBuf, u64) {
    let disk = new_disk();
    let options = Options { segment_bytes: wal::SEGMENT_BYTES, sync: true };
    let metadata = Bytes::from_static(b"m");
    let mut wal = Wal::create(Arc::new(disk.clone()), dir(), metadata, options).unwrap();
    for index in 1..=20 {
        wal.append(&[entry(1, index, &[9; 300])], Some(&state(1, 1, index))).unwrap();
    }
    let path = wal.tail_path().to_owned();
    wal.close().unwrap();
    let image = disk.live_image();
    let mut head = vec![0; 64 << 10];
    image.files[&path].read(&mut head, 0).unwrap();
    let end = head.iter().rposition(|byte| *byte != 0).unwrap() as u64;
    (SimDisk::from_image(&image, 0).unwrap(), path, end / 8 * 8 + 8)
}

fn open_log(disk: &SimDisk) -> Result<wal::Opened, wal::Error> {
    let options = Options { segment_bytes: wal::SEGMENT_BYTES, sync: true };
    Wal::open(Arc::new(disk.clone()), dir(), &beginning(), options)
}

#[test]
fn a_log_opens_where_no_space_is_left() {
    for by_quota in [false, true] {
        let (disk, path, end) = mostly_empty();
        disk.open(&path, Open::Write).unwrap().set_len(end).unwrap();
        disk.set_capacity(Some(disk.used()));
        disk.refuse_by_quota(by_quota);
        assert_eq!(open_log(&disk).unwrap().entries.len(), 20);
    }
}

#[test]
fn segments_are_retained_within_their_limit_and_the_free_space() {
    let (disk, segment) = (new_disk(), OPTIONS.segment_bytes);
    let mut wal = create(&disk).unwrap();
    for index in 1..10 {
        wal.append(&[entry(1, index, &[1; 2000])], Some(&state(1, 1, index))).unwrap();
    }
    assert_eq!(wal.segments_after(LogIndex(0), 3 * segment).unwrap(), 3);
    for (free, retained) in [(6, 10), (5, 9), (0, 4), (100, 10)] {
        disk.set_capacity(Some(disk.used() + free * segment));
        assert_eq!(wal.segments_after(LogIndex(0), u64::MAX).unwrap(), retained);
    }
}

/// A killed process leaves its spare segment behind, which may occupy all the free space.
#[test]
fn a_torn_log_opens_on_a_full_disk_beside_its_spare_segment() {
    for by_quota in [false, true] {
        let (disk, path, end) = mostly_empty();
        disk.corrupt(&path, end / 512 * 512 + 512, 0x11).unwrap();
        let spare = disk.open(&dir().join("0.tmp"), Open::Create).unwrap();
        spare.allocate(wal::SEGMENT_BYTES).unwrap();
        drop(spare);
        disk.set_capacity(Some(disk.used()));
        disk.refuse_by_quota(by_quota);
        let opened = open_log(&disk).unwrap();
        assert_eq!(opened.entries.len(), 20);
        let copy = opened.repaired.unwrap().copy;
        assert_eq!(disk.read(&copy).unwrap().len() as u64, wal::SEGMENT_BYTES);
    }
}

/// A failed repair must leave no partial copy that uses up more space.
#[test]
fn a_torn_log_without_room_for_its_copy_stays_as_it_is() {
    let (disk, path, end) = mostly_empty();
    disk.corrupt(&path, end / 512 * 512 + 512, 0x11).unwrap();
    let (before, used) = (disk.read(&path).unwrap(), disk.used());
    disk.set_capacity(Some(used + 1000));
    let error = open_log(&disk).err().unwrap();
    assert!(error.is_no_space(), "{error}");
    assert!(disk.read(&path).unwrap() == before);
    assert_eq!(disk.used(), used);
    disk.set_capacity(None);
    assert!(open_log(&disk).unwrap().repaired.is_some());
}

/// The largest read allowed while opening a WAL, which is far smaller than a segment.
const READ_MAX: usize = 256 << 10;

#[test]
fn the_space_reserved_at_the_end_is_not_held_in_memory() {
    let (disk, ..) = mostly_empty();
    wal::snapshots(&disk, dir()).unwrap();
    let opened = open_log(&disk).unwrap();
    assert_eq!((opened.entries.len(), opened.repaired), (20, None));
    assert!(disk.largest_read() <= READ_MAX, "{} bytes at once", disk.largest_read());
}

/// Stray bytes after the last record are detected no matter how far behind it they are.
#[test]
fn bytes_far_behind_the_end_are_seen() {
    for (far, torn) in [(0, false), (300, false), (512, true), (700_000, true), (60_000_000, true)]
    {
        let (disk, path, end) = mostly_empty();
        // A stray byte in a later sector means a torn end; one in the same sector means damage.
        let at = if torn { end / 512 * 512 + far } else { end + 8 + far % (504 - end % 512) };
        disk.corrupt(&path, at, 0x11).unwrap();
        let opened = open_log(&disk);
        match opened {
            Ok(opened) => {
                let reason = opened.repaired.map(|repair| (repair.offset, repair.reason));
                assert_eq!(
                    reason,
                    Some((end, "a record is missing, but later data exists")),
                    "at {at}"
                );
                assert!(torn && opened.entries.len() == 20);
            }
            Err(error) => {
                let text = format!("damaged at byte {end}: data follows the end of the records");
                assert!(!torn && error.to_string().contains(&text), "at {at}: {error}");
            }
        }
        assert!(disk.largest_read() <= READ_MAX, "{} bytes at once", disk.largest_read());
    }
}

/// A bogus length that covers most of the segment is detected from the record header alone.
#[test]
fn a_bogus_record_length_causes_no_large_read() {
    let (disk, path, end) = mostly_empty();
    // Set the length to 32 MiB, which is well formed and within the file.
    disk.corrupt(&path, end + 3, 0x02).unwrap();
    disk.corrupt(&path, end + 9, 0x77).unwrap();
    let repair = open_log(&disk).unwrap().repaired.unwrap();
    assert_eq!((repair.offset, repair.reason), (end, "a record has no type"));
    assert!(disk.largest_read() <= READ_MAX, "{} bytes at once", disk.largest_read());
}

#[test]
fn a_closed_log_leaves_segments_only() {
    let disk = new_disk();
    let mut wal = create(&disk).unwrap();
    assert_eq!(disk.list(dir()).unwrap(), ["0.tmp".into(), segment(0, 0)]);
    wal.append(&[entry(1, 1, &[1; 3000])], Some(&state(1, 1, 1))).unwrap();
    assert_eq!(disk.list(dir()).unwrap(), [segment(0, 0), segment(1, 2), "1.tmp".into()]);
    wal.close().unwrap();
    assert_eq!(disk.list(dir()).unwrap(), [segment(0, 0), segment(1, 2)]);
    // The files left by a kill are removed.
    for name in ["0.tmp", "1.tmp"] {
        let file = disk.open(&dir().join(name), Open::Create).unwrap();
        file.write_all_at(b"left over", 0).unwrap();
    }
    let opened = open(&disk, &beginning()).unwrap();
    assert_eq!(disk.list(dir()).unwrap(), ["0.tmp".into(), segment(0, 0), segment(1, 2)]);
    assert!(disk.read(&dir().join("0.tmp")).unwrap().iter().all(|byte| *byte == 0));
    opened.wal.close().unwrap();
}

fn segment(sequence: u64, first: u64) -> std::path::PathBuf {
    Path::new(&format!("{sequence:016x}-{first:016x}.wal")).into()
}

#[test]
fn unsynced_records_of_a_killed_process_are_synced_at_open() {
    let disk = new_disk();
    let mut wal = create(&disk).unwrap();
    // The first append cuts the segment and so is synced. The second append is not synced.
    wal.append(&[entry(1, 1, &[1; 3000])], Some(&state(1, 1, 1))).unwrap();
    wal.append(&[entry(1, 2, &[2; 1000])], Some(&state(1, 1, 1))).unwrap();
    let killed = kill_with_writes(disk, wal);
    let opened = open(&killed, &beginning()).unwrap();
    let read = opened.entries.clone();
    let mut rng = base::Rng::new(4);
    for _ in 0..20 {
        let image = killed.image(&mut rng);
        let again = open(&SimDisk::from_image(&image, 0).unwrap(), &beginning()).unwrap();
        assert_eq!(again.entries, read);
    }
}

/// Simulates a kill after the WAL has written its buffer but before it has synced.
fn kill_with_writes(disk: SimDisk, mut wal: Wal) -> SimDisk {
    disk.crash_at(disk.operations() + 1);
    assert!(wal.sync().is_err() && disk.crashed());
    drop(wal);
    disk.restart();
    disk
}

#[test]
fn a_real_directory_keeps_the_log_and_its_locks() {
    let root = tempfile::tempdir().unwrap();
    let (disk, dir) = (Arc::new(Real), DataDir::new(root.path()));
    dir.create(&*disk).unwrap();
    let metadata = Bytes::from_static(b"m");
    let mut wal = Wal::create(disk.clone(), dir.wal(), metadata.clone(), OPTIONS).unwrap();
    let entries: Vec<_> = (1..=20).map(|index| entry(1, index, &[3; 400])).collect();
    for one in &entries {
        wal.append(std::slice::from_ref(one), Some(&state(1, 1, one.index()))).unwrap();
        wal.sync().unwrap();
    }
    wal.save_snapshot(&snapshot(15, 1)).unwrap();
    wal.sync().unwrap();
    wal.release_to(LogIndex(15)).unwrap();
    let locked = Wal::open(disk.clone(), dir.wal(), &snapshot(15, 1), OPTIONS).map(|_| ());
    assert!(matches!(locked, Err(wal::Error::Locked { .. })), "{locked:?}");
    let purged = wal.obsolete(1).unwrap();
    purged.iter().for_each(|path| disk.remove(path).unwrap());
    assert!(purged.len() >= 2, "{purged:?}");
    drop(wal);
    assert_eq!(wal::snapshots(&*disk, dir.wal()).unwrap(), [snapshot(15, 1)]);
    let opened = Wal::open(disk, dir.wal(), &snapshot(15, 1), OPTIONS).unwrap();
    assert_eq!((opened.metadata, opened.entries), (metadata, entries[15..].to_vec()));
}
