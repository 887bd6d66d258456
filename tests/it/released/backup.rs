//! Tests that the binary restores the samples of each backup format.
//!
//! With `BACKUP_SAMPLE=backup-format-N.gz`, the binary under test first records its own sample.

use std::fs;
use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;
use tempfile::tempdir;

use super::{pack, releases, start};
use crate::process::{Server, run};

const SAMPLES: [&str; 1] = ["backup-format-1.gz"];

/// A key that was made for the samples and protects nothing.
const IDENTITY: &str = "AGE-SECRET-KEY-1WEC2MJDNTC0UVSGD9A572C5K799604JSXH4TGHG49RQFXG7TMQVQ0C4T8J";
const RECIPIENT: &str = "age1whlnxun7cndth7vq7ykjz2gvr598skjc4wdq9q6pruk4ug9es3psh5efcu";

/// The number of puts to the key `counter`, which have the revisions 2 and up.
const PUTS: u64 = 40;

/// Writes an encrypted backup with small and merged segments, a compaction, a lease and a user.
fn record(sample: &Path) {
    let (data, store) = (tempdir().unwrap(), tempdir().unwrap());
    let to = format!("--backup-to=file://{}", store.path().display());
    let key = format!("--backup-encrypt-to={RECIPIENT}");
    let server = Server::start(data.path(), &[&to, &key, "--backup-interval=10ms"]);
    server.line("backup: uploaded a base");
    for number in 1..=PUTS {
        server.ctl(&["put", "counter", &number.to_string()]);
        std::thread::sleep(Duration::from_millis(80));
    }
    server.ctl(&["compact", "30"]);
    let granted = server.ctl(&["lease", "grant", "86400"]);
    server.ctl(&["put", "leased", "yes", "--lease", granted.split(' ').nth(1).unwrap()]);
    server.ctl(&["user", "add", "alice", "--no-password"]);
    server.end(Signal::TERM);
    pack::archive(store.path(), sample);
}

#[test]
fn backups_of_all_formats_are_restored() {
    if let Ok(sample) = std::env::var("BACKUP_SAMPLE") {
        record(&releases().join(sample));
    }
    for sample in SAMPLES {
        let root = tempdir().unwrap();
        let [store, key, data] = ["store", "key", "data"].map(|name| root.path().join(name));
        pack::restore(&releases().join(sample), &store);
        fs::write(&key, IDENTITY).unwrap();
        let from = format!("--backup-from=file://{}", store.display());
        let identity = format!("--identity={}", key.display());
        let backup = |words: &[&str]| {
            let output = run(&[&["backup"], words, &[&from, &identity]].concat());
            assert!(output.status.success(), "{sample}: {output:?}");
            String::from_utf8(output.stdout).unwrap()
        };
        backup(&["verify"]);
        assert_eq!(backup(&["get", "counter", "--revision=8", "--print-value-only"]), "7\n");
        backup(&["restore", &format!("--data-dir={}", data.display())]);
        let server = start(&data, &[]);
        assert_eq!(server.ctl(&["get", "counter", "--print-value-only"]), format!("{PUTS}\n"));
        assert_eq!(server.ctl(&["user", "list"]), "alice\n");
        let leases = server.ctl(&["lease", "list"]);
        let lease = server.ctl(&["lease", "timetolive", leases.lines().nth(1).unwrap(), "--keys"]);
        assert!(lease.contains("[leased]"), "{lease}");
    }
}
