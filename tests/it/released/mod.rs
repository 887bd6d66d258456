//! Tests that the binary opens the data directories of earlier releases, both after a kill and
//! after a graceful stop, and finds all their data.
//!
//! ```text
//!  tests/released/RELEASE/expected.json     what was acknowledged
//!                         directories.gz    killed/, stopped/, perhaps backup/ (see `pack`)
//!  tests/released/offered.txt               see `offered`
//!  tests/released/backup-format-N.gz        see `backup`
//! ```
//!
//! With `RELEASED_AS=RELEASE`, the binary under test first records its own directories.

mod backup;
mod offered;
mod pack;
mod record;
mod users;

use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::Signal;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tempfile::tempdir;

use crate::process::{Server, run};

/// The folders in `tests/released`. The first six are named by their commits. `1381e69` and
/// `6df7926` are releases 1.1.0 and 1.2.0 with users and a backup.
const RELEASES: [&str; 9] =
    ["0e567b4", "7863f68", "906c8dc", "8fdf373", "1381e69", "6df7926", "1.1.0", "1.2.0", "1.3.0"];

/// The two ways in which the archived members were stopped.
const ENDS: [(&str, Signal); 2] = [("killed", Signal::KILL), ("stopped", Signal::TERM)];

/// Values above this size are recorded as their digests.
const VALUE_BYTES_MAX: usize = 128;

fn releases() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released")
}

/// Starts the member in `directory` on free ports.
fn start(directory: &Path, flags: &[&str]) -> Server {
    let data = format!("--data-dir={}", directory.display());
    let own = [
        "--name=m1",
        &data,
        "--listen-client-urls=http://127.0.0.1:0",
        "--advertise-client-urls=http://127.0.0.1:2379",
        "--listen-peer-urls=http://127.0.0.1:0",
    ];
    let mut server = Server::begin(&[&own[..], flags].concat());
    server.serving();
    server
}

fn query(server: &Server, words: &str) -> Value {
    let words: Vec<&str> = words.split(' ').chain(["-w", "json"]).collect();
    serde_json::from_str(&server.ctl(&words)).unwrap()
}

/// Returns all keys at `revision`, with long values replaced by their digests.
fn keys(server: &Server, revision: u64) -> Value {
    let response = query(server, &format!("get  --from-key --rev={revision}"));
    let mut keys = response["kvs"].clone();
    for key in keys.as_array_mut().unwrap() {
        let value = key["value"].as_str().unwrap_or_default();
        if value.len() > VALUE_BYTES_MAX {
            let digest = Sha256::digest(value);
            let digest: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
            key["value"] = digest.into();
        }
    }
    keys
}

/// Reads a member's state through its API, including the keys and hashes at `revisions`.
fn state(server: &Server, revisions: &[u64]) -> Value {
    let status = &query(server, "endpoint status")[0]["Status"];
    let leases = query(server, "lease list");
    let leases = leases["leases"].as_array().into_iter().flatten().map(|lease| {
        let id = format!("{:x}", lease["ID"].as_u64().or_else(|| lease["id"].as_u64()).unwrap());
        let lease = query(server, &format!("lease timetolive {id} --keys"));
        json!({ "id": id, "granted": lease["granted-ttl"], "keys": lease["keys"] })
    });
    let members = query(server, "member list");
    let history = revisions.iter().map(|revision| {
        let hash = &query(server, &format!("endpoint hashkv --rev={revision}"))[0]["HashKV"];
        let keys = keys(server, *revision);
        json!({ "revision": revision, "hash": hash["hash"], "keys": keys })
    });
    json!({
        "revision": status["header"]["revision"],
        "compacted": query(server, "endpoint hashkv")[0]["HashKV"]["compact_revision"],
        "leases": leases.collect::<Vec<_>>(),
        "members": members["members"],
        "history": history.collect::<Vec<_>>(),
    })
}

#[test]
fn directories_of_releases_are_opened_completely() {
    if let Ok(release) = std::env::var("RELEASED_AS") {
        record::release(&releases().join(release));
    }
    let entries = fs::read_dir(releases()).unwrap().map(|entry| entry.unwrap().path());
    for folder in entries.filter(|path| path.is_dir()) {
        assert!(RELEASES.iter().any(|it| folder.ends_with(it)), "RELEASES lacks {folder:?}");
    }
    for release in RELEASES.map(|name| releases().join(name)) {
        let expected = fs::read(release.join("expected.json")).unwrap();
        let expected: Value = serde_json::from_slice(&expected).unwrap();
        let root = tempdir().unwrap();
        pack::restore(&release.join("directories.gz"), root.path());
        let check = if expected["root"].is_null() { check } else { users::check };
        for (end, _) in ENDS {
            check(&root.path().join(end), &expected);
        }
        let (store, restored) = (root.path().join("backup"), root.path().join("restored"));
        if store.exists() {
            let from = format!("--backup-from=file://{}", store.display());
            let data = format!("--data-dir={}", restored.display());
            let output = run(&["backup", "restore", &from, &data, "--bump-revision=0"]);
            assert!(output.status.success(), "{output:?}");
            check(&restored, &expected);
        }
    }
}

/// Opens a directory without users, and compares it with the recorded state.
fn check(directory: &Path, expected: &Value) {
    let history = expected["history"].as_array().unwrap().iter();
    let revisions: Vec<u64> = history.map(|at| at["revision"].as_u64().unwrap()).collect();
    let server = start(directory, &[]);
    assert_eq!(state(&server, &revisions), *expected, "{}", directory.display());
    // The member must also accept new writes, and keep them after a crash.
    server.ctl(&["put", "k", "new"]);
    server.end(Signal::KILL);
    let again = start(directory, &[]);
    assert_eq!(again.ctl(&["get", "k", "--print-value-only"]), "new\n");
}
