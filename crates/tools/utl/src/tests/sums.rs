//! Tests that every command verifies a member's database against its checksums, and keeps the
//! checksums valid.

use std::path::Path;
use std::sync::Arc;

use storage::bolt::{Database, Options};
use storage::datadir::DataDir;
use storage::disk::{Disk, Real};

use super::{call, refused};
use crate::rescue::tests::{COMPLETE, Remains, file_states};

const MISMATCH: &str = "the checksum of page";

/// `VALUE` occurs in a leaf of the key bucket. `MEMBER_URL` occurs in the root page.
const VALUE: &[u8] = b"value 199 of";
const MEMBER_URL: &[u8] = b"0.0.2:2380";

/// Creates a data directory with checksums, whose log starts after a snapshot.
fn member(root: &Path) -> DataDir {
    let dir = Remains { snapshot: 150, ..COMPLETE }.make(&root.join("data"));
    let disk: Arc<dyn Disk> = Arc::new(Real);
    let database = Database::open_with_sums(&disk, &dir.database(), dir.sums(), Options::default());
    database.unwrap().write_again().unwrap();
    dir
}

/// Flips one bit in every copy of a text. The rows stay well-formed.
fn flip(dir: &DataDir, text: &[u8]) {
    let mut bytes = std::fs::read(dir.database()).unwrap();
    let found: Vec<_> = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(text)).collect();
    assert!(!found.is_empty());
    found.into_iter().for_each(|at| bytes[at] ^= 1);
    std::fs::write(dir.database(), bytes).unwrap();
}

#[test]
fn no_command_reads_or_copies_a_flipped_bit() {
    for text in [VALUE, MEMBER_URL] {
        let root = tempfile::tempdir().unwrap();
        let dir = member(root.path());
        flip(&dir, text);
        let (file, new) = (dir.database(), root.path().join("new"));
        let [file, new, data] = [&file, &new, dir.root()].map(|path| path.to_str().unwrap());
        let before = file_states(root.path());
        let lines: [&[&str]; 7] = [
            &["defrag", "--data-dir", data],
            &["migrate", "--data-dir", data, "--target-version=3.6", "--force"],
            &["hashkv", file],
            &["snapshot", "status", file],
            &["snapshot", "restore", file, "--skip-hash-check", "--data-dir", new],
            &["native-exit", "--data-dir", data],
            &["v2-to-v3", "--data-dir", data],
        ];
        for line in lines {
            let reason = refused(line);
            assert!(reason.contains(MISMATCH), "{line:?}: {reason}");
        }
        // `inspect` and `rescue` report the damage on stdout.
        let reports: [&[&str]; 2] = [&["inspect", file], &["rescue", data, "--dry-run"]];
        reports.into_iter().for_each(|line| drop(refused(line)));
        assert!(file_states(root.path()) == before);
        // Without the checksum file, the flipped bit goes unnoticed.
        std::fs::remove_file(dir.sums()).unwrap();
        reports.into_iter().for_each(|line| call(line).unwrap());
    }
}

#[test]
fn commands_that_write_keep_the_checksums_in_force() {
    let commands: [&[&str]; 2] = [&["defrag"], &["migrate", "--target-version=3.5", "--force"]];
    for command in commands {
        let root = tempfile::tempdir().unwrap();
        let dir = member(root.path());
        let mut database = Database::open(&Real, &dir.database(), Options::default()).unwrap();
        let mut batch = storage::bolt::Batch::default();
        super::set_version(&mut batch, "3.7.0");
        // Change the database without updating the checksums, as etcd would.
        database.commit(batch).unwrap();
        drop(database);
        call(&[command, &["--data-dir", dir.root().to_str().unwrap()]].concat()).unwrap();
        let file = dir.database();
        let hashkv = ["hashkv", file.to_str().unwrap()];
        call(&hashkv).unwrap();
        flip(&dir, VALUE);
        assert!(refused(&hashkv).contains(MISMATCH), "{command:?}");
    }
}
