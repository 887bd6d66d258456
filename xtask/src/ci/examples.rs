//! Builds, lints and tests the programs in `examples/`.

use std::path::Path;

use anyhow::Result;

use super::{Outcome, need};
use crate::job::Job;

/// The job that runs `scripts/examples`, which knows the commands of each language.
pub(super) fn script(root: &Path, words: &[&str]) -> Job {
    Job::new(&root.join("scripts/examples").to_string_lossy(), words)
}

/// Installs the libraries. At the lowest priority, the downloads could time out. The Go programs
/// are built with the comparison.
pub(super) fn install(root: &Path) -> Result<Outcome> {
    need!(["python3", "mvn", "npm"]);
    Ok(Outcome::Done(script(root, &["build", "python", "java", "node"]).run(root)?))
}

/// Runs the tests. They start dozens of programs with leases of a few seconds, so they do not run
/// beside the comparisons.
pub(super) fn test(root: &Path) -> Result<Outcome> {
    need!(["go", "python3", "mvn", "npm", "jq"]);
    let tests = "^(TestExamplesSurviveFaults|TestExamplesDoRealWork)$";
    Ok(Outcome::Done(super::comparison::run_alone(root, tests)?))
}

/// Runs the usual linters of each language.
pub(super) fn lint(root: &Path) -> Result<Outcome> {
    need!(["go", "python3", "mvn", "npm", "shellcheck"]);
    Ok(Outcome::Done(script(root, &["lint"]).run(root)?))
}
