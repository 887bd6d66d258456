//! `cargo xtask lint`: the CI steps that only read the source.

use std::path::Path;

use anyhow::{Result, ensure};

use super::{INTERLEAVE, Outcome, Step, need, tree};
use crate::job::{Counts, Job, cargo};
use crate::{test_build, tidy};

pub(super) const STEPS: [Step<'static>; 9] = [
    ("source", &check_source),
    ("features", &features),
    ("deny", &deny),
    ("clippy", &clippy),
    ("codegen", &codegen),
    ("doc", &doc),
    ("book", &book),
    ("workflows", &workflows),
    ("examples", &super::examples::lint),
];

/// The cargo arguments for all packages with their optional tools. Steps that use the same
/// arguments share their compiled dependencies.
const WORKSPACE: [&str; 2] = ["--features", "xtask/codegen,fuzz-sockets/targets,search/mutants"];

/// The arguments for clippy itself.
const CLIPPY_ARGUMENTS: [&str; 2] = ["-D", "warnings"];

/// The text with which `cargo clippy` ends each argument in the variable `CLIPPY_ARGS`.
const CLIPPY_TERMINATOR: &str = "__CLIPPY_HACKERY__";

/// Parts of the names of features that turn off a dependency's protection.
const UNSAFE_FEATURES: [&str; 6] =
    ["no-recursion-limit", "unbounded", "danger", "insecure", "unchecked", "unsafe"];

/// Our libraries, each with the packages in which it enables such a feature. The library's page
/// must begin with a warning about these.
const LIBRARIES: [(&str, &[&str]); 2] = [("quorate-recipes", &[]), ("quorate-server", &["prost"])];

/// Cargo unifies features, so those that a library enables also change the application around it.
fn features(root: &Path) -> Result<Outcome> {
    for (library, expected) in LIBRARIES {
        let packages = tree(root, &["normal", "--package", library])?;
        let is_weakened = |line: &&String| {
            let (_, features) = line.rsplit_once('[').unwrap_or_default();
            UNSAFE_FEATURES.iter().any(|part| features.contains(part))
        };
        let weakened: Vec<_> = packages.iter().filter(is_weakened).collect();
        let names: Vec<_> = weakened.iter().filter_map(|line| line.split(' ').next()).collect();
        ensure!(names == expected, "{library} weakens {weakened:?}; expected only {expected:?}");
    }
    Ok(Outcome::Done(Counts::default()))
}

/// Checks the format and the rules of `tidy`. This takes seconds, so CI does it first.
pub(super) fn check_source(root: &Path) -> Result<Outcome> {
    // `.ci/run` has run this step before it installed the tools.
    if std::env::var_os("CI_SOURCE_CHECKED").is_some() {
        return Ok(Outcome::Done(Counts::default()));
    }
    let counts = Job::cargo(&["fmt", "--all", "--", "--check"]).run(root)?;
    tidy::run(root)?;
    Ok(Outcome::Done(counts))
}

fn clippy(root: &Path) -> Result<Outcome> {
    let mut counts = Counts::default();
    for targets in [&[&WORKSPACE[..], &["--all-targets"]].concat(), &INTERLEAVE[..]] {
        let words = [targets, &["--"], &CLIPPY_ARGUMENTS].concat();
        counts.add(&test_build::cargo(root, "clippy", &words)?.run(root)?);
    }
    Ok(Outcome::Done(counts))
}

/// Checks that the generated messages and services match the proto files.
fn codegen(root: &Path) -> Result<Outcome> {
    let words = [&WORKSPACE[..], &["--bin", "xtask", "codegen::"]].concat();
    Ok(Outcome::Done(test_build::cargo(root, "test", &words)?.run(root)?))
}

/// Builds the documentation. Rustdoc needs the metadata of every library, and cargo reuses clippy's
/// if the compiler wrapper and its arguments are the same. Otherwise it checks the libraries again.
fn doc(root: &Path) -> Result<Outcome> {
    let mut job =
        test_build::cargo(root, "doc", &["--no-deps"])?.env("RUSTDOCFLAGS", "-D warnings");
    // `cargo clippy` names the driver by its path without symbolic links.
    if let Ok(driver) = Path::new(&cargo()).with_file_name("clippy-driver").canonicalize() {
        let arguments = CLIPPY_ARGUMENTS.join(CLIPPY_TERMINATOR) + CLIPPY_TERMINATOR;
        job = job.env("RUSTC_WORKSPACE_WRAPPER", &driver.to_string_lossy());
        job = job.env("CLIPPY_ARGS", &arguments);
    }
    Ok(Outcome::Done(job.run(root)?))
}

/// Builds the manual, and checks its links.
fn book(root: &Path) -> Result<Outcome> {
    need!(["mdbook", "python3"]);
    Ok(Outcome::Done(Job::new("python3", &["scripts/book"]).run(root)?))
}

/// Checks the files in `.github/workflows`.
fn workflows(root: &Path) -> Result<Outcome> {
    need!(["actionlint"]);
    Ok(Outcome::Done(Job::new("actionlint", &[]).run(root)?))
}

fn deny(root: &Path) -> Result<Outcome> {
    need!(["cargo-deny"]);
    // Without `--workspace`, only the dependencies of the root package are checked.
    let words = ["deny", "--workspace", "check", "bans", "licenses", "sources"];
    Ok(Outcome::Done(Job::cargo(&words).run(root)?))
}
