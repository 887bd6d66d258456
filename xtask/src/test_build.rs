//! `cargo xtask test`: builds the tests on the dependencies of the release build.
//!
//! A plain `cargo test` compiles all libraries, macros and C code a second time, which is half of
//! its work. Here only Quorate's own crates are compiled again: unoptimized, and with debug
//! assertions. A profile cannot express that, because each profile has a directory of its own.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::job::Job;

/// The directory of the finished programs. They must not replace those of the release build.
fn target(root: &Path) -> PathBuf {
    root.join("target/tests")
}

/// The directory of the examples that [`cargo`] builds.
pub(crate) fn examples(root: &Path) -> PathBuf {
    target(root).join("release/examples")
}

/// A job that runs a cargo command, such as `test` or `clippy`, on the entire workspace.
pub(crate) fn cargo(root: &Path, command: &str, words: &[&str]) -> Result<Job> {
    let mut names = vec!["quorate".to_owned(), "xtask".to_owned()];
    add_crates(&root.join("crates"), &mut names)?;
    let mut settings = "[profile.release.package]\n".to_owned();
    for name in names {
        let values = "opt-level = 0, debug-assertions = true, overflow-checks = true";
        settings += &format!("\"{name}\" = {{ {values} }}\n");
    }
    let (target, file) = (target(root), target(root).join("profile.toml"));
    // Another cargo may be reading the file.
    if std::fs::read_to_string(&file).ok().as_ref() != Some(&settings) {
        std::fs::create_dir_all(&target)?;
        std::fs::write(&file, settings)?;
    }
    let shared = std::env::var_os("CARGO_TARGET_DIR").map_or(root.join("target"), PathBuf::from);
    let (target, file) = (target.to_string_lossy(), file.to_string_lossy());
    let flags = [command, "--workspace", "--release", "--target-dir", &target, "--config", &file];
    let job = Job::cargo(&[&flags, words].concat());
    Ok(job.env("CARGO_BUILD_BUILD_DIR", &shared.to_string_lossy()))
}

/// Adds the names of all crates below `folder`.
fn add_crates(folder: &Path, names: &mut Vec<String>) -> Result<()> {
    for entry in folder.read_dir()? {
        let entry = entry?;
        if entry.path().join("Cargo.toml").exists() {
            names.push(entry.file_name().to_string_lossy().into_owned());
        } else if entry.path().is_dir() {
            add_crates(&entry.path(), names)?;
        }
    }
    Ok(())
}
