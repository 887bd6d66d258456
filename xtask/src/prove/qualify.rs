//! `cargo xtask qualify`: runs the proofs on which the guarantees and the README's figures rely.
//!
//! *Invariants.* The [`table`](super::table) is the only state, so an interrupted run continues
//! with the first proof that has no result. A proof that has failed is not repeated until the
//! repository has changed.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

use super::table::{PAGE, Recorded};
use super::{git, has_changes};
use crate::job::Job;

/// Quorate 1.3.0, from which clusters are upgraded, and beside which the measurements and the
/// procedures run.
const LAST_RELEASE: &str = "3a0c3170";

/// The proofs, each with its percentage of the full size. Those of safety come first.
const PARTS: &[(&str, u32)] = &[
    ("guarantees", 100),
    ("exhaustive", 100),
    ("mutants", 100),
    ("simulation", 100),
    ("auto-join", 100),
    ("backup-sim", 100),
    ("restore-sim", 100),
    ("backlog-sim", 100),
    ("power-loss", 100),
    ("crashes", 100),
    ("file-systems", 10),
    ("random-history", 100),
    ("cluster", 100),
    ("faults", 10),
    ("mixed", 10),
    ("membership", 10),
    ("migration", 10),
    ("rounds", 10),
    ("upgrade", 100),
    ("continuous-backup", 1),
    ("etcd-suites", 100),
    ("raft-scripts", 100),
    ("kubernetes-storage", 100),
    ("kubernetes-integration", 100),
    ("procedures", 100),
    ("examples", 30),
    ("macos", 100),
    ("scale", 10),
    ("go-client", 60),
    ("write-path", 60),
    ("breadth", 100),
    ("restarts", 60),
    ("kubernetes-reads", 60),
    ("nodes", 100),
    ("stress", 100),
    ("soak", 100),
];

/// Whether a proof belongs to the qualification.
pub(super) fn includes(name: &str) -> bool {
    PARTS.iter().any(|part| part.0 == name)
}

/// The commits whose results count.
struct Accepted {
    /// The last commit that changed more than the table, and all later ones.
    current: String,
    /// Those, and the earlier commits that `--since` adds. A failure there counts as mended.
    passing: String,
}

impl Accepted {
    /// Whether the proof has passed, or `None` if it has yet to run.
    fn result(&self, row: Option<Recorded<'_>>) -> Option<bool> {
        let Recorded { commit, has_passed } = row?;
        let commits = if has_passed { &self.passing } else { &self.current };
        commits.lines().any(|it| it.starts_with(commit)).then_some(has_passed)
    }
}

/// Runs the proofs that have no result yet: the named ones, or else all.
pub(crate) fn run(root: &Path, words: &[&str]) -> Result<()> {
    let (since, names) = match words {
        ["--since", commit, names @ ..] => (Some(*commit), names),
        names => (None, names),
    };
    if let Some(name) = names.iter().find(|name| !includes(name)) {
        bail!("`{name}` is no part of the qualification; the first table of {PAGE} lists them");
    }
    ensure!(!has_changes(root)?, "a result names its commit, so commit your changes first");
    let changed = git(root, &["log", "-1", "--format=%H", "--", &format!(":!{PAGE}")])?;
    let from = |first: &str| {
        let later = git(root, &["rev-list", "--ancestry-path", &format!("{first}..HEAD")])?;
        anyhow::Ok(later + &git(root, &["rev-list", "-1", first])?)
    };
    let accepted = Accepted {
        current: from(changed.trim())?,
        passing: from(since.unwrap_or(changed.trim()))?,
    };
    let mut failed = Vec::new();
    for &(name, percent) in PARTS.iter().filter(|it| names.is_empty() || names.contains(&it.0)) {
        let size = if percent == 100 { String::new() } else { format!(" --percent {percent}") };
        let command = format!("{name}{size} --dist");
        let result = || {
            let page = std::fs::read_to_string(root.join(PAGE)).context(PAGE)?;
            anyhow::Ok(accepted.result(Recorded::find(&page, &command)))
        };
        if result()?.is_none() {
            let released = last_release(root)?.to_string_lossy().into_owned();
            let job = Job::cargo(&Vec::from_iter(
                ["xtask", "prove"].into_iter().chain(command.split(' ')),
            ));
            let job = job.env("COMPAT_RELEASED", &released);
            // A failure is in the table, and the other proofs still run.
            let _in_the_table = job.run(root);
        }
        let has_passed = result()?.with_context(|| format!("`{name}` has left no result"))?;
        println!("{name}: {}", if has_passed { "passed" } else { "FAILED" });
        failed.extend((!has_passed).then_some(name));
    }
    ensure!(failed.is_empty(), "failed: {}; see {PAGE}, and commit a fix", failed.join(", "));
    Ok(())
}

/// The binary of the last release, which is built once.
pub(super) fn last_release(root: &Path) -> Result<PathBuf> {
    let source = root.join("target/released").join(LAST_RELEASE);
    let binary = source.join("quorate-dist");
    if !binary.exists() {
        std::fs::create_dir_all(&source)?;
        git(root, &["archive", "--output", &format!("{}.tar", source.display()), LAST_RELEASE])?;
        Job::new("tar", &["--extract", "--file", &format!("../{LAST_RELEASE}.tar")])
            .run(&source)?;
        // The variable would replace the toolchain that the release pins with ours.
        Job::new("env", &["-u", "RUSTUP_TOOLCHAIN", "cargo", "xtask", "dist"]).run(&source)?;
        std::fs::rename(source.join("target/dist/quorate"), &binary)?;
    }
    Ok(binary)
}

#[cfg(test)]
mod tests {
    use super::super::proofs::PROOFS;
    use super::*;

    #[test]
    fn a_failure_stands_until_the_next_commit_and_a_pass_as_long_as_it_is_accepted() {
        let accepted = Accepted { current: "cc00\n".into(), passing: "cc00\nbb00\n".into() };
        for (commit, has_passed, expected) in [
            ("cc", true, Some(true)),
            ("cc", false, Some(false)),
            ("bb", true, Some(true)),
            ("bb", false, None),
            ("aa", true, None),
        ] {
            assert_eq!(
                accepted.result(Some(Recorded { commit, has_passed })),
                expected,
                "{commit}"
            );
        }
        assert_eq!(accepted.result(None), None);
    }

    #[test]
    fn the_go_tests_have_the_same_last_release() {
        assert!(include_str!("../../../compat/harness/released.go").contains(LAST_RELEASE));
    }

    #[test]
    fn the_parts_run_every_test_that_a_guarantee_names() {
        let proofs = Vec::from_iter(PROOFS.iter().filter(|proof| includes(proof.name)));
        assert_eq!(proofs.len(), PARTS.len());
        let patterns = proofs.iter().flat_map(|it| it.commands).filter_map(|it| it.go_pattern());
        let run = Vec::from_iter(patterns.flat_map(|it| it.split(['^', '(', '|', ')', '$'])));
        let page = include_str!("../../../docs/internals/checks.md");
        let section = page.split("\n## ").find(|it| it.starts_with("By guarantee")).unwrap();
        let named = Vec::from_iter(section.split('`').filter(|it| it.starts_with("Test")));
        assert!(named.len() > 17);
        for test in named {
            assert!(run.contains(&test), "add {test} to the proof `guarantees`");
        }
    }
}
