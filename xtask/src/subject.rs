//! `cargo xtask test SUBJECT`: runs the Rust tests and then the Go tests of one subject.
//!
//! A test belongs to a subject if its name or its path has one of the subject's words. Whole words
//! count, so `release` is no test of leases. The builds are incremental.
//!
//! *Absent.* The searches, the runs of the simulator, and the Go tests that CI leaves to the
//! proofs or to steps of their own.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::job::{Counts, Job};
use crate::tidy::words::parts;
use crate::{ci, go_tests, test_build, tools};

/// Each subject, with its words. A word also stands for its plural with `s` or `es`.
pub(crate) const SUBJECTS: [(&str, &[&str]); 11] = [
    (
        "auth",
        &[
            "auth",
            "authorization",
            "user",
            "role",
            "permission",
            "login",
            "password",
            "token",
            "jwt",
        ],
    ),
    ("backup", &["backup", "restore", "restored"]),
    ("compaction", &["compaction", "compact", "compacted"]),
    ("consensus", &["raft", "vote", "failover", "leader", "leadership", "election"]),
    ("doctor", &["doctor", "diagnosis"]),
    ("leases", &["lease", "renew", "renewal", "keepalive", "ttl"]),
    ("locks", &["lock", "unlock", "campaign"]),
    ("membership", &["membership", "learner", "join", "joined", "founder", "procedure"]),
    ("storage", &["storage", "wal", "crash", "defrag", "defragmentation"]),
    ("tls", &["tls", "certificate", "pem"]),
    ("watches", &["watch", "watcher"]),
];

/// The Go test whose subtests compare the answers to every kind of request with etcd's.
const ALL_ANSWERS: &str = "TestResponsesMatchEtcd";

/// The words of a subject, if `name` is one.
pub(crate) fn words(name: &str) -> Option<&'static [&'static str]> {
    SUBJECTS.iter().find(|(subject, _)| *subject == name).map(|(_, words)| *words)
}

/// Runs the tests that have one of the `words`, and stops after Rust's if `is_rust_only`.
pub(crate) fn run(root: &Path, words: &[&str], is_rust_only: bool) -> Result<()> {
    let rust = run_rust(root, words)?;
    println!("Rust: {} tests passed", rust.passed);
    if is_rust_only {
        return Ok(());
    }
    if let Some(reason) = tools::missing(&["go"]) {
        ensure!(!ci::is_ci(std::env::var("CI").ok().as_deref()), "CI does not skip: {reason}");
        println!("Go: skipped, {reason}");
        return Ok(());
    }
    let mut tests = go_tests::untagged(root)?;
    tests.retain(|test| {
        test.name == ALL_ANSWERS || has_word(&format!("{} {}", test.path, test.name), words)
    });
    let binary = match std::env::var_os("QUORATE_BIN") {
        Some(named) => std::path::absolute(named)?,
        None => test_build::incremental_binary(root)?,
    };
    let go = ci::run_go_tests(root, &binary, &tests)?;
    println!("Go: {} tests and subtests passed", go.passed);
    Ok(())
}

/// Passes words that name no subject to `cargo test`.
pub(crate) fn run_filtered(root: &Path, words: &[&str]) -> Result<()> {
    const LIST: &str = "`cargo xtask subjects` lists them";
    ensure!(!words.contains(&"--rust"), "usage: cargo xtask test SUBJECT --rust; {LIST}");
    let filter = words.first().filter(|word| !word.starts_with('-'));
    if let Some(filter) = filter {
        println!(
            "`{filter}` filters all Rust tests by name, and is not taken as a subject; {LIST}"
        );
    }
    let counts = test_build::cargo(root, "test", words)?.run(root)?;
    ensure!(filter.is_none() || words.len() > 1 || counts.passed > 0, "no test has that name");
    Ok(())
}

fn run_rust(root: &Path, words: &[&str]) -> Result<Counts> {
    let mut packages = Vec::new();
    for (name, folder) in test_build::crates(root)? {
        if has_test(&folder, root, words)? {
            packages.push(name);
        }
    }
    let mut counts = Counts::default();
    for (program, folder) in test_build::incremental_tests(root, &packages)? {
        let package = folder.strip_prefix(root)?.to_string_lossy();
        let job = |arguments| {
            Job::new(&program, arguments).env("CARGO_MANIFEST_DIR", &folder.to_string_lossy())
        };
        let list = job(&["--list", "--format=terse"]).output(&folder)?;
        let names = list.lines().filter_map(|line| line.strip_suffix(": test"));
        let names = names.filter(|name| has_word(&format!("{package} {name}"), words));
        let names = Vec::from_iter(names.map(str::to_owned));
        if !names.is_empty() {
            counts.add(&job(&["--exact"]).args(names).run(&folder)?);
        }
    }
    Ok(counts)
}

/// Whether a file at or below `path` may have a test of the subject. This saves building the tests
/// of the other crates.
fn has_test(path: &Path, root: &Path, words: &[&str]) -> Result<bool> {
    if path.is_dir() {
        let entries: Vec<PathBuf> =
            path.read_dir()?.map(|it| Ok(it?.path())).collect::<Result<_>>()?;
        return entries.iter().try_fold(false, |found, it| Ok(found || has_test(it, root, words)?));
    }
    let name = path.strip_prefix(root)?.to_string_lossy();
    if path.extension().is_none_or(|extension| extension != "rs") {
        return Ok(name.contains("/testscripts/") && has_word(&name, words));
    }
    let source = std::fs::read_to_string(path).with_context(|| name.to_string())?;
    let tests = source.split("test]").skip(1);
    let mut heads = tests.map(|rest| rest.split("()").next().unwrap_or_default());
    Ok(heads.any(|head| has_word(&name, words) || has_word(head, words)))
}

fn has_word(text: &str, words: &[&str]) -> bool {
    text.split(|it: char| !it.is_alphanumeric()).flat_map(parts).any(|found| {
        let found = found.to_lowercase();
        words.iter().any(|word| matches!(found.strip_prefix(word), Some("" | "s" | "es")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_of_a_word_does_not_count() {
        let leases = words("leases").unwrap();
        for name in
            ["TestMassLeaseExpiry", "lease::tests::a", "two_leases_end", "api/lease_test.go"]
        {
            assert!(has_word(name, leases), "{name}");
        }
        for name in ["TestReleaseArchive", "a_lock_is_released", "please"] {
            assert!(!has_word(name, leases), "{name}");
        }
    }

    #[test]
    fn every_subject_has_tests_in_both_languages() {
        let root = crate::root();
        let tests = go_tests::untagged(&root).unwrap();
        assert!(tests.iter().any(|test| test.name == ALL_ANSWERS));
        for (name, words) in SUBJECTS {
            assert!(has_test(&root.join("crates"), &root, words).unwrap(), "{name}");
            assert!(tests.iter().any(|test| has_word(&test.name, words)), "{name}");
        }
    }
}
