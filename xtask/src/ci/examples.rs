//! Builds and lints the programs in `examples/`. Their test is part of the comparison with etcd.

use std::path::Path;

use anyhow::Result;

use super::Outcome;
use crate::job::Job;

/// The job that runs `scripts/examples`, which knows the commands of each language.
pub(super) fn script(root: &Path, words: &[&str]) -> Job {
    Job::new(&root.join("scripts/examples").to_string_lossy(), words)
}

/// Installs the libraries. At the lowest priority, the downloads could time out. The Go programs
/// are built with the comparison, whose compiled packages they share.
pub(super) fn prepare(root: &Path) -> Result<Outcome> {
    if !has_all(root, &["python3", "mvn", "npm"]) {
        return Ok(Outcome::Skipped("Python, Maven or npm is not installed"));
    }
    Ok(Outcome::Done(script(root, &["build", "python", "java", "node"]).run(root)?))
}

/// Runs the usual linters of each language.
pub(super) fn lint(root: &Path) -> Result<Outcome> {
    if !super::has_go(root) || !has_all(root, &["python3", "mvn", "npm", "shellcheck"]) {
        return Ok(Outcome::Skipped("Go, Python, Maven, npm or ShellCheck is not installed"));
    }
    Ok(Outcome::Done(script(root, &["lint"]).run(root)?))
}

fn has_all(root: &Path, programs: &[&str]) -> bool {
    programs.iter().all(|program| Job::new(program, &["--version"]).is_possible(root))
}
