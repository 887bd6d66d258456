//! Tests that every command, flag, route and metric of the last release still exists.
//!
//! A line of `tests/released/offered.txt` is `route PATH`, `metric NAME`, or `quorate`, the words
//! of a command, and its flags.

use std::collections::BTreeSet;
use std::fs;

use tempfile::tempdir;

use super::{releases, start};
use crate::http::request;
use crate::process::run;

/// Returns the remaining words of each line that starts with `kind`.
fn offered(kind: &str) -> Vec<Vec<String>> {
    let text = fs::read_to_string(releases().join("offered.txt")).unwrap();
    let lines = text.lines().filter_map(|line| line.strip_prefix(kind));
    let lines: Vec<_> =
        lines.map(|line| line.split_whitespace().map(str::to_owned).collect()).collect();
    assert!(!lines.is_empty(), "no line begins with {kind}");
    lines
}

#[test]
fn commands_and_flags_of_releases_remain() {
    for line in offered("quorate") {
        let (flags, command): (Vec<&str>, Vec<&str>) =
            line.iter().map(String::as_str).partition(|word| word.starts_with("--"));
        let output = run(&[&command[..], &["--help"]].concat());
        assert!(output.status.success(), "{command:?}: {output:?}");
        let help = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        let words: BTreeSet<&str> =
            help.split(|letter: char| !letter.is_alphanumeric() && letter != '-').collect();
        // Check the command's name too: with --help, an unknown one prints its parent's help.
        for word in flags.iter().chain(command.iter().skip(1).next_back()) {
            assert!(words.contains(word), "the help of {command:?} lacks {word}");
        }
    }
}

#[test]
fn routes_and_metrics_of_releases_remain() {
    let directory = tempdir().unwrap();
    let server = start(&directory.path().join("data"), &["--enable-v2"]);
    // Some metrics appear with the first request of their kind.
    server.ctl(&["put", "k", "v"]);
    server.ctl(&["get", "k"]);
    for route in offered("route").concat() {
        assert_eq!(request(&server.client, "GET", &route, "").0, 200, "{route}");
    }
    let (_, _, page) = request(&server.client, "GET", "/metrics", "");
    let mut missing = offered("metric").concat();
    missing.retain(|name| !page.contains(&format!("# TYPE {name} ")));
    assert!(missing.is_empty(), "{missing:?}");
}
