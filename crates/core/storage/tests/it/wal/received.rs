//! Tests for snapshots received from a leader, which may conflict with the existing log.

use proto::raftpb;

use super::{beginning, create, entry, new_disk, open, snapshot, state};

/// Writes `before`, the snapshot `at` and `after`, and expects `found` when reopening at `at`.
fn check(before: &[(u64, u64)], at: (u64, u64), after: &[(u64, u64)], found: &[(u64, u64)]) {
    let entries = |positions: &[(u64, u64)]| -> Vec<raftpb::Entry> {
        positions.iter().map(|&(index, term)| entry(term, index, b"value")).collect()
    };
    let disk = new_disk();
    let mut wal = create(&disk).unwrap();
    wal.append(&entries(before), Some(&state(1, 1, 1))).unwrap();
    wal.sync().unwrap();
    wal.save_snapshot(&snapshot(at.0, at.1)).unwrap();
    wal.append(&entries(after), Some(&state(9, 1, at.0))).unwrap();
    wal.sync().unwrap();
    wal.close().unwrap();
    let opened = open(&disk, &snapshot(at.0, at.1)).unwrap();
    assert_eq!(opened.entries, entries(found), "{before:?} {at:?} {after:?}");
    // The reopened WAL must accept appends.
    let next = found.last().map_or(at.0, |last| last.0) + 1;
    let mut wal = opened.wal;
    wal.append(&entries(&[(next, 9)]), None).unwrap();
    wal.close().unwrap();
    assert_eq!(open(&disk, &snapshot(at.0, at.1)).unwrap().entries.len(), found.len() + 1);
}

#[test]
fn a_snapshot_replaces_a_log_that_does_not_lead_to_it() {
    // The log ends before the snapshot.
    check(&[(1, 1), (2, 1)], (10, 3), &[], &[]);
    check(&[(1, 1), (2, 1)], (10, 3), &[(11, 3)], &[(11, 3)]);
    // The log extends beyond the snapshot, with entries that another leader has overwritten.
    check(&[(1, 1), (2, 1), (3, 1), (4, 1)], (2, 3), &[], &[]);
    check(&[(1, 1), (2, 1), (3, 4), (4, 4)], (2, 3), &[(3, 5)], &[(3, 5)]);
    // The log contains the snapshot's entry, so the later entries are kept.
    check(&[(1, 1), (2, 1), (3, 1)], (2, 1), &[], &[(3, 1)]);
    check(&[(1, 1), (2, 1), (3, 1)], (2, 1), &[(3, 2)], &[(3, 2)]);
}

#[test]
fn a_repair_with_the_same_snapshot_loses_no_entry() {
    let later = [entry(3, 11, b"a"), entry(3, 12, b"b"), entry(3, 13, b"c")];
    for count in [2, 3] {
        let disk = new_disk();
        let mut wal = create(&disk).unwrap();
        wal.save_snapshot(&snapshot(10, 3)).unwrap();
        wal.append(&[], Some(&state(3, 1, 10))).unwrap();
        wal.append(&later[..2], None).unwrap();
        wal.save_snapshot(&snapshot(10, 3)).unwrap();
        wal.append(&later[2..count], None).unwrap();
        wal.close().unwrap();
        assert_eq!(open(&disk, &snapshot(10, 3)).unwrap().entries, later[..count]);
    }
}

#[test]
fn a_snapshot_that_is_received_again_after_a_crash_replaces_the_log() {
    let stale = Vec::from_iter((1..=5).map(|index| entry(1, index, b"a")));
    let disk = new_disk();
    let mut wal = create(&disk).unwrap();
    wal.append(&stale[..4], Some(&state(1, 1, 1))).unwrap();
    // The hard state after this record is lost, and the former leader then continues its log.
    wal.save_snapshot(&snapshot(2, 3)).unwrap();
    wal.append(&stale[4..], None).unwrap();
    wal.save_snapshot(&snapshot(2, 3)).unwrap();
    wal.append(&[], Some(&state(3, 1, 2))).unwrap();
    wal.close().unwrap();
    assert_eq!(open(&disk, &snapshot(2, 3)).unwrap().entries, []);
}

#[test]
fn an_uncommitted_snapshot_record_is_ignored() {
    let disk = new_disk();
    let mut wal = create(&disk).unwrap();
    wal.append(&[entry(1, 1, b"a"), entry(1, 2, b"b")], Some(&state(1, 1, 2))).unwrap();
    // The process is killed before it writes a hard state that commits the snapshot.
    wal.save_snapshot(&snapshot(10, 3)).unwrap();
    wal.sync().unwrap();
    wal.close().unwrap();
    let dir = super::dir();
    let known = storage::wal::snapshots(&disk, dir).unwrap();
    assert_eq!(known.iter().map(|known| known.index()).collect::<Vec<_>>(), [0]);
    let mut wal = open(&disk, &beginning()).unwrap().wal;
    let more: Vec<_> = (3..=12).map(|index| entry(3, index, b"c")).collect();
    wal.append(&more, Some(&state(3, 1, 12))).unwrap();
    wal.sync().unwrap();
    wal.close().unwrap();
    // The commit index has now passed the old snapshot record, which makes the record usable.
    let at = storage::wal::snapshots(&disk, dir).unwrap().pop().unwrap();
    assert_eq!(at.index(), 10);
    assert_eq!(open(&disk, &at).unwrap().entries.len(), 2);
}
