//! `cargo xtask test`: builds the tests on the dependencies of the release build.
//!
//! A plain `cargo test` compiles all libraries, macros and C code a second time, which is half of
//! its work. Here only Quorate's own crates are compiled again: unoptimized, and with debug
//! assertions. A profile cannot express that, because each profile has a directory of its own.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::Value;

use crate::job::Job;

/// The directory of the finished programs. They must not replace those of the release build.
fn target(root: &Path) -> PathBuf {
    root.join("target/tests")
}

/// The directory of the examples that [`cargo`] builds.
pub(crate) fn examples(root: &Path) -> PathBuf {
    target(root).join("release/examples")
}

/// The settings of Quorate's own crates in a build of tests.
const TESTED: &str = "opt-level = 0, debug-assertions = true, overflow-checks = true";

/// These settings make a first build slower, and a build after a small change much faster.
const INCREMENTAL: &str = "incremental = true, codegen-units = 256";

/// A job that runs a cargo command, such as `test` or `clippy`, on the entire workspace.
pub(crate) fn cargo(root: &Path, command: &str, words: &[&str]) -> Result<Job> {
    job(root, &target(root), TESTED, &[&[command, "--workspace"], words].concat())
}

/// Builds the tests of the packages, and returns each program with the folder of its package.
pub(crate) fn incremental_tests(
    root: &Path,
    packages: &[String],
) -> Result<Vec<(String, PathBuf)>> {
    // With the package `quorate`, the dependencies have the features of the release build.
    let words =
        ["test", "--no-run", "--tests", "--message-format=json-render-diagnostics", "-p=quorate"];
    let job =
        job(root, &root.join("target/subject-tests"), &format!("{TESTED}, {INCREMENTAL}"), &words)?;
    let output =
        job.args(packages.iter().map(|name| format!("-p={name}")).collect()).output(root)?;
    let mut programs = Vec::new();
    for line in output.lines() {
        let message: Value = serde_json::from_str(line)?;
        if let Some(program) = message["executable"].as_str()
            && message["profile"]["test"] == true
        {
            let manifest = message["manifest_path"].as_str().context("cargo names no manifest")?;
            programs.push((
                program.to_owned(),
                Path::new(manifest).with_file_name("").components().collect(),
            ));
        }
    }
    programs.sort();
    Ok(programs)
}

/// Builds an optimized `quorate`, and returns its path.
pub(crate) fn incremental_binary(root: &Path) -> Result<PathBuf> {
    let target = root.join("target/subject-binary");
    job(root, &target, INCREMENTAL, &["build"])?.run(root)?;
    Ok(target.join("release/quorate"))
}

/// A cargo job that gives our crates the `values`, and puts its programs into `target`.
fn job(root: &Path, target: &Path, values: &str, words: &[&str]) -> Result<Job> {
    let mut settings = "[profile.release.package]\n".to_owned();
    let names = crates(root)?.into_iter().map(|(name, _)| name);
    for name in names.chain(["quorate", "xtask"].map(str::to_owned)) {
        settings += &format!("\"{name}\" = {{ {values} }}\n");
    }
    let file = target.join("profile.toml");
    // Another cargo may be reading the file.
    if std::fs::read_to_string(&file).ok().as_ref() != Some(&settings) {
        std::fs::create_dir_all(target)?;
        std::fs::write(&file, settings)?;
    }
    let shared = std::env::var_os("CARGO_TARGET_DIR").map_or(root.join("target"), PathBuf::from);
    let (target, file) = (target.to_string_lossy(), file.to_string_lossy());
    let flags = ["--release", "--target-dir", &target, "--config", &file];
    let job = Job::cargo(&[&words[..1], &flags, &words[1..]].concat());
    Ok(job.env("CARGO_BUILD_BUILD_DIR", &shared.to_string_lossy()))
}

/// The name of the package that `manifest` describes.
pub(crate) fn package_name(manifest: &str) -> Option<&str> {
    manifest.lines().find_map(|line| line.strip_prefix("name = \"")?.strip_suffix('"'))
}

/// The name and the folder of each crate below `crates/`.
pub(crate) fn crates(root: &Path) -> Result<Vec<(String, PathBuf)>> {
    let (mut crates, mut folders) = (Vec::new(), vec![root.join("crates")]);
    while let Some(folder) = folders.pop() {
        for entry in folder.read_dir()? {
            let entry = entry?;
            if let Ok(manifest) = std::fs::read_to_string(entry.path().join("Cargo.toml")) {
                let name = package_name(&manifest).context("a crate has no name")?;
                crates.push((name.to_owned(), entry.path()));
            } else if entry.path().is_dir() {
                folders.push(entry.path());
            }
        }
    }
    Ok(crates)
}
