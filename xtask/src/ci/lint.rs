//! `cargo xtask lint`: the CI steps that only read the source.

use std::path::Path;

use anyhow::Result;

use super::{INTERLEAVE, Outcome, Step};
use crate::job::{Counts, Job};
use crate::tidy;

pub(super) const STEPS: [Step; 6] = [
    ("fmt", fmt),
    ("tidy", check_tidy),
    ("deny", deny),
    ("clippy", clippy),
    ("codegen", codegen),
    ("doc", doc),
];

fn fmt(root: &Path) -> Result<Outcome> {
    Ok(Outcome::Done(Job::cargo(&["fmt", "--all", "--", "--check"]).run(root)?))
}

fn clippy(root: &Path) -> Result<Outcome> {
    let features = ["--features", "xtask/codegen,fuzzing/targets"];
    let words =
        [&["clippy", "--workspace", "--all-targets"], &features[..], &["--", "-D", "warnings"]];
    let words = words.concat();
    let mut counts = Job::cargo(&words).run(root)?;
    let threads = [&["clippy"], &INTERLEAVE[..], &["--all-targets", "--", "-D", "warnings"]];
    counts.add(&Job::cargo(&threads.concat()).run(root)?);
    Ok(Outcome::Done(counts))
}

/// Checks that the generated messages and services match the proto files.
fn codegen(root: &Path) -> Result<Outcome> {
    let words = ["test", "-p", "xtask", "--features", "codegen", "codegen::"];
    Ok(Outcome::Done(Job::cargo(&words).run(root)?))
}

fn doc(root: &Path) -> Result<Outcome> {
    let job = Job::cargo(&["doc", "--workspace", "--no-deps"]).env("RUSTDOCFLAGS", "-D warnings");
    Ok(Outcome::Done(job.run(root)?))
}

fn check_tidy(root: &Path) -> Result<Outcome> {
    tidy::run(root)?;
    Ok(Outcome::Done(Counts::default()))
}

fn deny(root: &Path) -> Result<Outcome> {
    if !Job::cargo(&["deny", "--version"]).is_possible(root) {
        return Ok(Outcome::Skipped("cargo-deny is not installed"));
    }
    // Without `--workspace`, only the dependencies of the root package are checked.
    let words = ["deny", "--workspace", "check", "bans", "licenses", "sources"];
    Ok(Outcome::Done(Job::cargo(&words).run(root)?))
}
