//! Tests that `v2-to-v3` and `native-exit` write nothing when they reject a directory.

use std::path::Path;

use storage::datadir::DataDir;
use storage::disk::{Disk as _, Lock, Open, Real};

use super::{call, refused};
use crate::rescue::tests::{COMPLETE, file_states, segments};

/// Creates the directory of one of three members, with a leftover file that opening would remove.
fn member(root: &Path) -> DataDir {
    let dir = COMPLETE.make(&root.join("data"));
    std::fs::write(dir.snap().join("db.tmp.defrag"), "partial").unwrap();
    dir
}

#[test]
fn a_rejected_conversion_changes_no_file() {
    let root = tempfile::tempdir().unwrap();
    let dir = member(root.path());
    let line = ["v2-to-v3", "--data-dir", dir.root().to_str().unwrap()];
    let before = file_states(root.path());
    let error = refused(&line);
    assert!(error.contains("belongs to a cluster of 3 members"), "{error}");
    assert!(file_states(root.path()) == before);

    call(&[&line[..], &["--force-new-cluster"]].concat()).unwrap();
    assert!(!dir.snap().join("db.tmp.defrag").exists());
}

#[test]
fn a_running_member_is_detected_by_either_of_its_locks() {
    let root = tempfile::tempdir().unwrap();
    let dir = member(root.path());
    let before = file_states(root.path());
    for (path, lock) in [(dir.database(), Lock::Flock), (segments(&dir).remove(0), Lock::Ofd)] {
        let file = Real.open(&path, Open::Write).unwrap();
        file.try_lock(lock).unwrap();
        for command in ["v2-to-v3", "native-exit"] {
            let data = dir.root().to_str().unwrap();
            let error = refused(&[command, "--data-dir", data, "--timeout=1ms"]);
            assert!(error.contains("another process"), "{command}: {error}");
        }
    }
    assert!(file_states(root.path()) == before);
}
