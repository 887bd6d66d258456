//! Tests that invalid databases received from a leader are rejected.

use std::path::Path;
use std::sync::Arc;

use base::LogIndex;
use storage::bolt::{self, Batch, Database};
use storage::datadir::DataDir;
use storage::disk::{Disk, Open, SimDisk};
use worker::{DataFiles, verify_received};

const AT: LogIndex = LogIndex(42);

fn files() -> (SimDisk, DataFiles) {
    let disk = SimDisk::new(1);
    let shared = Arc::new(disk.clone()) as Arc<dyn Disk>;
    let files =
        DataFiles { disk: shared, dir: DataDir::new("/d"), database: bolt::Options::default() };
    files.dir.create(&disk).unwrap();
    (disk, files)
}

/// The bytes of a database at index 42, with `rows` added.
fn received(files: &DataFiles, rows: &[(&'static str, &'static str, &'static [u8])]) -> Vec<u8> {
    let path = Path::new("/d/member/snap/other");
    let mut database = Database::open(&*files.disk, path, files.database).unwrap();
    let mut batch = Batch::default();
    for bucket in store::schema::BUCKETS {
        batch.create_bucket(bucket);
    }
    for (name, value) in store::schema::applied(AT, base::Term(3)) {
        batch.put(store::schema::META, name, value);
    }
    for (bucket, key, value) in rows {
        batch.put(bucket.as_bytes(), (*key).into(), (*value).into());
    }
    let image = database.commit(batch).unwrap().image();
    image.read_at(0, usize::MAX).unwrap().to_vec()
}

/// The error with which `file` is rejected; empty if it is accepted.
fn refused(files: &DataFiles, file: &[u8], at: LogIndex) -> String {
    let path = files.dir.snap().join("tmp1");
    let open = files.disk.open(&path, Open::Truncate).unwrap();
    open.write_all_at(file, 0).unwrap();
    drop(open);
    let mut incoming = bolt::Incoming::default();
    file.chunks(50).for_each(|piece| incoming.push(piece));
    match verify_received(files, &path, incoming, at, (3, 7)) {
        Ok(()) => String::new(),
        Err(error) => error.to_string(),
    }
}

#[test]
fn only_a_complete_database_of_that_entry_is_accepted() {
    let (disk, files) = files();
    let complete = received(&files, &[]);
    assert_eq!(refused(&files, &complete, AT), "");
    let other = refused(&files, &complete, LogIndex(41));
    assert_eq!(other, "received database: its last entry is 42, but the snapshot is at 41");
    // A truncated upload is rejected, wherever it was cut.
    for len in [0, 1, 4095, 4096, complete.len() / 2, complete.len() - 1] {
        let text = refused(&files, &complete[..len], AT);
        assert!(text.starts_with("received database: "), "{len}: {text}");
    }
    // A file with damaged content is rejected.
    let mut damaged = complete.clone();
    let last = complete.len() - 4096;
    damaged[last..last + 16].fill(0xff);
    assert!(!refused(&files, &damaged, AT).is_empty());
    let missing =
        verify_received(&files, Path::new("/d/none"), <_>::default(), AT, (3, 7)).unwrap_err();
    assert!(missing.to_string().starts_with("received database: cannot find /d/none"), "{missing}");
    assert!(!disk.crashed());
}

#[test]
fn a_database_of_a_newer_version_is_rejected_in_one_line() {
    let (_, files) = files();
    let newer =
        received(&files, &[("auth", "authEnabled", &[0]), ("cluster", "clusterVersion", b"3.8.0")]);
    let text = refused(&files, &newer, AT);
    assert!(text.contains("3.8.0") && !text.contains('\n'), "{text}");
}
