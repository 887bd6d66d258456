//! Tests of `inspect` on intact and on damaged directories.

use std::path::Path;

use storage::disk::SimDisk;

use super::*;
use crate::tests::{OLD, REVISION, call, contents, database, parsed, refused, snapshot};

/// Inspects a path and returns the report.
fn report(path: &Path) -> Report {
    inspect(&parsed(&["inspect", path.to_str().unwrap()]), path).unwrap()
}

/// Restores a snapshot, which yields a directory with a log, a snapshot file and a database.
fn restored(dir: &Path) -> PathBuf {
    let file = snapshot(&database(&SimDisk::new(0), Path::new("/db")), dir);
    let data = dir.join("restored");
    let (file, to) = (file.to_str().unwrap(), data.to_str().unwrap());
    call(&["snapshot", "restore", file, "--data-dir", to, "--bump-revision=0"]).unwrap();
    data
}

#[test]
fn auxiliary_files_are_not_mistaken_for_damaged_databases() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("member")).unwrap();
    let in_member = ["member/auto-join", "member/backup", "member/backup-seen"];
    for name in ["db.sums", "quota-alarm", "0.tmp", "0-0.wal.broken"].into_iter().chain(in_member) {
        let file = dir.path().join(name);
        std::fs::write(&file, "1").unwrap();
        let error = refused(&["inspect", file.to_str().unwrap()]);
        assert!(error.ends_with("inspect the data directory instead"), "{error}");
    }
    // A snapshot may have the name of a side file.
    let named = dir.path().join("backup");
    let saved = snapshot(&database(&SimDisk::new(0), Path::new("/db")), dir.path());
    std::fs::rename(saved, &named).unwrap();
    assert_eq!(report(&named).database.unwrap().revision, REVISION);
}

#[test]
fn everything_in_a_directory_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let data = restored(dir.path());
    let before = contents(dir.path());
    let found = report(&data);
    assert_eq!(found.damage, Vec::<String>::new());
    let log = found.log.as_ref().unwrap();
    assert_eq!(log.member.as_deref(), Some("8e9e05c52164694d"));
    assert_eq!(log.cluster.as_deref(), Some("cdf818194e3a8c32"));
    assert_eq!(
        (log.last_entry, log.commit, &log.recorded[..]),
        (Some(1), 1, &[(0, 0), (1, 1)][..])
    );
    assert_eq!(found.snapshots[0].voters, ["8e9e05c52164694d"]);
    let database = found.database.as_ref().unwrap();
    assert_eq!((database.revision, database.keys, database.consistent_index), (REVISION, 9, 1));
    assert_eq!(database.members[0].peer_urls, ["http://localhost:2380"]);
    assert_eq!(database.buckets.len(), 10);
    let text = found.to_string();
    assert!(text.contains("  revision 41, never compacted, 9 keys\n"), "{text}");
    assert!(text.ends_with("\nno damage found\n"), "{text}");
    let json = serde_json::to_value(&found).unwrap();
    assert_eq!(json["database"]["revision"], REVISION);
    // Each part of the directory can also be inspected alone.
    let snap = data.join("member/snap");
    assert!(report(&data.join("member")).database.is_some());
    assert!(report(&data.join("member/wal")).log.is_some());
    let segment = data.join("member/wal/0000000000000000-0000000000000000.wal");
    assert_eq!(report(&segment).log.unwrap().segments.len(), 1);
    assert_eq!(report(&snap.join("0000000000000001-0000000000000001.snap")).snapshots.len(), 1);
    let saved = report(&dir.path().join("snapshot")).database.unwrap();
    assert_eq!((saved.members[0].id.clone(), saved.removed), (OLD.to_string(), vec!["cd".into()]));
    assert!(contents(dir.path()) == before, "inspecting changed something");
}

#[test]
fn damage_is_reported_together_with_the_intact_parts() {
    let dir = tempfile::tempdir().unwrap();
    let data = restored(dir.path());
    let damage = |file: &str, at: usize| {
        let path = data.join("member").join(file);
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[at] ^= 0x40;
        std::fs::write(&path, bytes).unwrap();
    };
    damage("wal/0000000000000000-0000000000000000.wal", 150);
    damage("snap/0000000000000001-0000000000000001.snap", 100);
    let found = report(&data);
    assert!(found.damage.len() >= 2, "{:?}", found.damage);
    assert!(found.damage[0].contains(".wal: damaged at byte "), "{:?}", found.damage);
    assert!(found.damage[1].contains(".snap: its checksum is "), "{:?}", found.damage);
    assert!(found.database.is_some());
    let text = found.to_string();
    assert_eq!(
        text.lines().filter(|line| line.starts_with("DAMAGE /")).count(),
        found.damage.len()
    );
    damage("snap/db", 3 * 4096 + 8);
    let found = report(&data);
    assert!(found.damage.iter().any(|line| line.contains("db: damaged at byte 12")));
    let failure = call(&["inspect", data.to_str().unwrap()]).unwrap_err();
    assert_eq!((failure.code, failure.text.as_str()), (1, ""));
}

#[test]
fn a_damaged_side_file_that_stops_a_start_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let data = restored(dir.path());
    let in_member = ["auto-join", "contradicted", "origin", "wal/stamps.json", "wal/stamps.tmp"];
    let files = in_member.map(|name| data.join("member").join(name));
    for file in files.into_iter().chain([data.join("removed")]) {
        std::fs::write(&file, "{").unwrap();
        let [line] = &report(&data).damage[..] else { panic!("{file:?} needs one line") };
        assert!(line.starts_with(&format!("{}: cannot read: ", file.display())), "{line}");
        std::fs::remove_file(&file).unwrap();
    }
}

#[test]
fn a_log_that_lost_its_end_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let data = restored(dir.path());
    let mut ahead = database(&Real, &dir.path().join("ahead"));
    ahead.commit(storage::bolt::Batch::default()).unwrap();
    drop(ahead);
    std::fs::rename(dir.path().join("ahead"), data.join("member/snap/db")).unwrap();
    let found = report(&data);
    assert_eq!(found.damage.len(), 1, "{:?}", found.damage);
    assert!(found.damage[0].ends_with(
        "the log ends at entry 1, but the database has entry 50: the end of the log is lost"
    ));
}

#[test]
fn a_running_member_is_refused_and_not_reported_as_damage() {
    let dir = tempfile::tempdir().unwrap();
    let data = restored(dir.path());
    let segment = "member/wal/0000000000000000-0000000000000000.wal";
    for (locked, lock, inspected) in [
        ("member/snap/db", Lock::Flock, &["", "member", "member/snap/db"][..]),
        (segment, Lock::Ofd, &["", "member/wal", segment]),
    ] {
        let member = Real.open(&data.join(locked), Open::Write).unwrap();
        member.try_lock(lock).unwrap();
        for path in inspected {
            let path = data.join(path);
            for flags in [&[][..], &["--timeout=1ms"]] {
                let error = refused(&[&["inspect", path.to_str().unwrap()], flags].concat());
                assert!(error.contains("; stop the member"), "{path:?}: {error}");
            }
        }
    }
    assert_eq!(report(&data).damage, Vec::<String>::new());
}

#[test]
fn an_unreadable_part_does_not_hide_the_other_parts() {
    let dir = tempfile::tempdir().unwrap();
    let data = restored(dir.path());
    let segment = "0000000000000001-0000000000000002.wal";
    std::fs::create_dir(data.join("member/wal").join(segment)).unwrap();
    let found = report(&data);
    assert!(found.damage.iter().any(|line| line.contains(segment)), "{:?}", found.damage);
    assert_eq!(found.log.unwrap().segments.len(), 2);
    assert!(found.database.is_some() && !found.snapshots.is_empty());
    // The database is still reported when the log directory cannot be listed.
    std::fs::remove_dir_all(data.join("member/wal")).unwrap();
    std::fs::write(data.join("member/wal"), "").unwrap();
    let found = report(&data);
    assert!(found.damage[0].contains("member/wal: "), "{:?}", found.damage);
    assert!(found.database.is_some() && found.log.is_none());
}
