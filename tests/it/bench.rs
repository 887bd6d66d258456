//! Tests that `bench kubernetes` tells what its results lack.

use tempfile::tempdir;

use crate::process::{Server, run};

/// Runs a small load, and returns its warnings.
fn warnings(server_flags: &[&str], flags: &[&str]) -> String {
    let directory = tempdir().unwrap();
    let server = Server::start(directory.path(), server_flags);
    let load =
        ["bench", "kubernetes", "--nodes=2", "--pod-size=100", "--endpoints", &server.client];
    let output = run(&[&load[..], flags].concat());
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stderr).unwrap();
    text.lines().filter(|line| line.contains("Warning")).collect()
}

#[test]
fn requests_that_were_due_but_not_sent_get_a_warning() {
    assert_eq!(warnings(&[], &["--rate=7", "--duration=300ms"]), "");
    let text = warnings(&[], &["--rate=1000000000", "--duration=100ms", "--clients=1"]);
    assert!(text.contains("requests were not sent"), "{text}");
}

#[test]
fn a_compaction_that_has_not_ended_gets_a_warning() {
    let slow = ["--compaction-batch-limit=1", "--compaction-sleep-interval=1h"];
    let text = warnings(&slow, &["--rate=20", "--duration=5s", "--compaction-interval=500ms"]);
    assert!(text.contains("the last compaction has not ended"), "{text}");
    // The first compaction would be due just as the load ends.
    assert_eq!(warnings(&slow, &["--rate=100", "--duration=1s", "--compaction-interval=1s"]), "");
}
