//! Runs every command on each known kind of damage. The command must print one clear line, exit
//! with an error, and write nothing.
//!
//! *Absent.* Changed values in well-formed rows. Only a snapshot's digest or a member's checksums
//! reveal those: see [`super::sums`].

use std::path::{Path, PathBuf};

use base::Revision;
use bytes::Bytes;
use storage::bolt::{Batch, Database, Options};
use storage::disk::Real;
use store::mvcc::Parts;
use store::{RevKey, schema};

use super::{call, database, refused, set_version};
use crate::rescue::tests::{COMPLETE, file_states, segments};

const PAGE: usize = 4096;
/// The offsets of the magic number, freelist, high-water mark and checksum in a meta page.
const MAGIC: usize = 16;
const FREELIST: usize = 48;
const HIGH_WATER: usize = 56;
const CHECKSUM: usize = 72;

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap())
}

/// Recomputes the checksum of a meta page.
fn seal(bytes: &mut [u8], slot: usize) {
    let meta = &bytes[slot * PAGE + MAGIC..slot * PAGE + CHECKSUM];
    let sum = meta.iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    });
    bytes[slot * PAGE + CHECKSUM..slot * PAGE + CHECKSUM + 8].copy_from_slice(&sum.to_le_bytes());
}

/// Builds a database with every kind of page: branch, leaf, overflow and freelist. bbolt writes a
/// freelist page unless etcd turns that off.
fn every_kind(dir: &Path) -> Vec<u8> {
    let path = dir.join("all");
    let mut all: Database = database(&Real, &path);
    let mut batch = Batch::default();
    for main in 100..400 {
        let value = vec![b'v'; if main == 250 { 3 * PAGE } else { 200 }];
        let parts = Parts {
            key: format!("k{main}").as_bytes(),
            create: Revision(main),
            modified: Revision(main),
            version: 1,
            value: &value,
            ..Parts::default()
        }
        .to_row();
        let name = RevKey::first_of(Revision(main)).encode(false);
        batch.put(schema::KEY, Bytes::copy_from_slice(name.as_ref()), parts);
    }
    all.commit(batch).unwrap();
    let image = all.view().image();
    let mut bytes = image.read_at(0, image.len() as usize).unwrap().to_vec();
    let page = u64_at(&bytes, HIGH_WATER);
    bytes.resize(bytes.len() + PAGE, 0);
    let at = page as usize * PAGE;
    bytes[at..at + 8].copy_from_slice(&page.to_le_bytes());
    bytes[at + 8] = 0x10;
    for slot in 0..2 {
        let meta = slot * PAGE;
        bytes[meta + FREELIST..meta + FREELIST + 8].copy_from_slice(&page.to_le_bytes());
        bytes[meta + HIGH_WATER..meta + HIGH_WATER + 8].copy_from_slice(&(page + 1).to_le_bytes());
        seal(&mut bytes, slot);
    }
    bytes
}

/// Finds one page of each kind that is reachable from the newest meta page.
fn pages(bytes: &[u8]) -> Vec<(&'static str, usize)> {
    let of = |flags: u8, overflows: bool| {
        (2..bytes.len() / PAGE)
            .rfind(|page| {
                let header = &bytes[page * PAGE..page * PAGE + 16];
                u64_at(header, 0) == *page as u64
                    && header[8] == flags
                    && (header[12] > 0) == overflows
                    && used(bytes, *page)
            })
            .unwrap_or_else(|| panic!("no page with flags {flags}"))
    };
    vec![
        ("branch", of(1, false)),
        ("leaf", of(2, false)),
        ("overflow", of(2, true)),
        ("freelist", of(0x10, false)),
    ]
}

/// Whether a page is reachable from the newest meta page, judged by whether damage to it is
/// detected.
fn used(bytes: &[u8], page: usize) -> bool {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let mut changed = bytes.to_vec();
    changed[page * PAGE + 8] ^= 0x40;
    std::fs::write(&path, changed).unwrap();
    storage::bolt::View::open(&Real, &path, 1 << 20).is_err()
}

/// Checks that every command rejects this database, as a file and in a data directory without a
/// log.
fn refused_by_all(dir: &Path, bytes: &[u8], what: &str) {
    let data = dir.join("case");
    let file = data.join("member/snap/db");
    let _ = std::fs::remove_dir_all(&data);
    std::fs::create_dir_all(file.parent().unwrap()).unwrap();
    std::fs::write(&file, bytes).unwrap();
    let (file, data) = (file.to_str().unwrap(), data.to_str().unwrap());
    let before = file_states(dir);
    let new = dir.join("new").to_str().unwrap().to_owned();
    for line in [
        &["snapshot", "status", file][..],
        &["hashkv", file],
        &["snapshot", "restore", file, "--skip-hash-check", "--data-dir", &new],
        &["defrag", "--data-dir", data],
        &["migrate", "--data-dir", data, "--target-version=3.6"],
    ] {
        let failure = call(line).expect_err(what);
        assert!(failure.code != 0, "{what}: {line:?}");
        let reason = failure.reason();
        assert!(reason.contains(file), "{what}: {line:?}: {reason}");
        assert_eq!(reason.lines().count(), 1, "{what}: {line:?}: {reason}");
        assert!(file_states(dir) == before, "{what}: {line:?} has changed something");
    }
    // `rescue` and `inspect` report the damage on stdout.
    let failure = call(&["rescue", data, "--output-dir", &new]).expect_err(what);
    assert!(failure.reason().starts_with("nothing can be rescued"), "{}", failure.reason());
    let failure = call(&["inspect", data]).expect_err(what);
    assert_eq!((failure.code, failure.text.as_str()), (1, ""), "{what}");
    assert!(file_states(dir) == before, "{what}: something was changed");
}

#[test]
fn a_bit_in_the_head_of_a_page_of_any_kind_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let complete = every_kind(dir.path());
    for (kind, page) in pages(&complete) {
        // Damage the page ID, the flags and the overflow count in turn.
        for (at, bit) in [(0, 1), (8, 0x40), (13, 0x10)] {
            let mut bytes = complete.clone();
            bytes[page * PAGE + at] ^= bit;
            refused_by_all(dir.path(), &bytes, &format!("{kind} page {page}, byte {at}"));
        }
    }
    // Damage a row's offset, so that it points outside its page.
    for (kind, page) in &pages(&complete)[..2] {
        let mut bytes = complete.clone();
        bytes[page * PAGE + 16 + if *kind == "branch" { 3 } else { 7 }] ^= 0x10;
        refused_by_all(dir.path(), &bytes, &format!("{kind} page {page}, a row outside"));
    }
}

#[test]
fn one_meta_page_may_be_lost_and_not_both() {
    let dir = tempfile::tempdir().unwrap();
    let complete = every_kind(dir.path());
    for (what, at) in [("magic", MAGIC), ("version", MAGIC + 4), ("checksum", CHECKSUM)] {
        let mut bytes = complete.clone();
        bytes[at] ^= 0x20;
        let file = dir.path().join("one");
        std::fs::write(&file, &bytes).unwrap();
        assert!(storage::bolt::View::open(&Real, &file, 1 << 20).is_ok(), "{what}");
        bytes[PAGE + at] ^= 0x20;
        refused_by_all(dir.path(), &bytes, what);
    }
    // Both meta pages claim more pages than the file has.
    let mut bytes = complete;
    for slot in 0..2 {
        bytes[slot * PAGE + HIGH_WATER + 1] ^= 0x10;
        seal(&mut bytes, slot);
    }
    refused_by_all(dir.path(), &bytes, "high-water mark");
}

#[test]
fn truncated_and_foreign_files_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let complete = every_kind(dir.path());
    for len in [32, 100, PAGE, 2 * PAGE, complete.len() / 2, complete.len() - PAGE] {
        let what = format!("cut to {len} bytes");
        refused_by_all(dir.path(), &complete[..len], &what);
    }
    refused_by_all(dir.path(), &vec![0; complete.len()], "zeros");
    refused_by_all(dir.path(), &b"text\n".repeat(5000), "text");
}

#[test]
fn a_snapshot_with_a_wrong_digest_is_not_restored() {
    let dir = tempfile::tempdir().unwrap();
    let mut bytes = every_kind(dir.path());
    bytes.extend_from_slice(&[7; 32]);
    let file = dir.path().join("file");
    std::fs::write(&file, bytes).unwrap();
    let (file, new) = (file.to_str().unwrap(), dir.path().join("new"));
    let before = file_states(dir.path());
    let reason = refused(&["snapshot", "restore", file, "--data-dir", new.to_str().unwrap()]);
    assert!(reason.starts_with("expected sha256 [7 7 "), "{reason}");
    assert!(file_states(dir.path()) == before);
}

/// A way to break a data directory, and the error that each command must report for it.
struct Wrong {
    what: &'static str,
    make: fn(&Path),
    reasons: &'static [(&'static str, &'static str)],
}

fn set(data: &Path, version: &str) {
    let path = data.join("member/snap/db");
    let mut database = Database::open(&Real, &path, Options::default()).unwrap();
    let mut batch = Batch::default();
    set_version(&mut batch, version);
    database.commit(batch).unwrap();
}

#[test]
fn directories_that_are_wrong_are_reported() {
    let cases = [
        Wrong {
            what: "a newer storage version",
            make: |data| set(data, "3.8.0"),
            reasons: &[
                ("migrate", "version \"3.8.0\" is not supported"),
                ("restore", "storage version 3.8.0 is not supported"),
                ("rescue", "storage version 3.8.0 is not supported"),
            ],
        },
        Wrong {
            what: "another major storage version",
            make: |data| set(data, "4.8.0"),
            reasons: &[
                ("migrate", "changing major storage version is not supported"),
                ("restore", "storage version 4.8.0 is not supported"),
                ("rescue", "storage version 4.8.0 is not supported"),
            ],
        },
        Wrong {
            what: "a log of which the middle is missing",
            make: |data| {
                let dir = storage::datadir::DataDir::new(data);
                std::fs::remove_file(&segments(&dir)[1]).unwrap();
            },
            reasons: &[("migrate", "a segment is missing before this one"), ("inspect", "")],
        },
        Wrong {
            what: "no database",
            make: |data| std::fs::remove_file(data.join("member/snap/db")).unwrap(),
            reasons: &[
                ("migrate", "no such file or directory"),
                ("defrag", "no such file or directory"),
                ("restore", "no such file or directory"),
                ("status", "no such file or directory"),
                ("hashkv", "no such file or directory"),
                ("inspect", ""),
            ],
        },
        Wrong {
            what: "a directory in the place of the database",
            make: |data| {
                std::fs::remove_file(data.join("member/snap/db")).unwrap();
                std::fs::create_dir(data.join("member/snap/db")).unwrap();
            },
            reasons: &[
                ("migrate", "directory"),
                ("defrag", "directory"),
                ("restore", "directory"),
                ("status", "directory"),
                ("hashkv", "directory"),
                ("inspect", ""),
            ],
        },
        Wrong {
            what: "no member directory",
            make: |data| {
                std::fs::remove_dir_all(data.join("member")).unwrap();
                std::fs::write(data.join("file"), "something").unwrap();
            },
            reasons: &[
                ("rescue", "not a data directory"),
                ("inspect", "neither a data directory nor a log"),
                ("defrag", "no such file or directory"),
                ("migrate", "no such file or directory"),
            ],
        },
    ];
    for Wrong { what, make, reasons } in cases {
        let dir = tempfile::tempdir().unwrap();
        let data = COMPLETE.make(&dir.path().join("data")).root().to_owned();
        make(&data);
        let (file, new) = (data.join("member/snap/db"), dir.path().join("new"));
        let text = |path: &PathBuf| path.to_str().unwrap().to_owned();
        let (file, new, data) = (text(&file), text(&new), text(&data));
        let before = file_states(dir.path());
        for (command, expected) in reasons {
            let line = match *command {
                "migrate" => vec!["migrate", "--data-dir", &data, "--target-version=3.6"],
                "defrag" => vec!["defrag", "--data-dir", &data],
                "restore" => {
                    vec!["snapshot", "restore", &file, "--skip-hash-check", "--data-dir", &new]
                }
                "status" => vec!["snapshot", "status", &file],
                "hashkv" => vec!["hashkv", &file],
                "inspect" => vec!["inspect", &data],
                _ => vec!["rescue", &data, "--output-dir", &new],
            };
            let reason = refused(&line);
            assert!(reason.contains(expected), "{what}: {line:?}: {reason}");
            assert!(reason.lines().count() <= 1, "{what}: {line:?}: {reason}");
            assert!(file_states(dir.path()) == before, "{what}: {line:?} has changed something");
        }
    }
}
