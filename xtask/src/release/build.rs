//! Builds statically linked binaries.
//!
//! *Invariants.* Only the last link is static, so the libraries are the same as in other builds.
//! A binary from [`from_source`] contains no path of the machine that built it.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::{Arch, tool};
use crate::job::Job;

/// The arguments of rustc that link the binary statically. `deploy/Containerfile` repeats them.
///
/// The C compiler, which drives the linker, compiles the resolver's source on the way. The path is
/// relative to the workspace, because cargo hashes these arguments.
const STATIC_LINK: [&str; 4] = [
    "-Ctarget-feature=+crt-static",
    "-Clink-arg=deploy/static-resolver.c",
    "-Clink-arg=-l:libc.a",
    "-Clink-arg=-Wl,--wrap=dlsym",
];

/// Builds the published binary of one architecture, and returns its path.
pub(super) fn from_source(root: &Path, arch: Arch, profile: &str, epoch: u64) -> Result<PathBuf> {
    let (target, compiler) = (arch.target(), arch.toolchain_program("gcc"));
    tool::output(Command::new(&compiler).arg("--version"))?;
    require_standard_library(root, &target)?;
    let remapped = [(cargo_home()?, "/cargo"), (root.to_owned(), "/quorate")];
    let flags = |flag: &str| {
        remapped.each_ref().map(|(from, to)| format!("{flag}={}={to}", from.display()))
    };
    let variable = target.replace('-', "_");
    let mut words = vec!["rustc", "--locked", "--bin", "quorate", "--features", "dist"];
    words.extend(["--profile", profile, "--target", &target, "--target-dir", "target", "--"]);
    words.extend(STATIC_LINK);
    Job::cargo(&words)
        .env("SOURCE_DATE_EPOCH", &epoch.to_string())
        .env("CARGO_INCREMENTAL", "0")
        .env("CARGO_ENCODED_RUSTFLAGS", &flags("--remap-path-prefix").join("\x1f"))
        .env(&format!("CARGO_TARGET_{}_LINKER", variable.to_uppercase()), &compiler)
        .env(&format!("CC_{variable}"), &compiler)
        .env(&format!("CFLAGS_{variable}"), &flags("-ffile-prefix-map").join(" "))
        .run(root)?;
    Ok(root.join("target").join(target).join(profile).join("quorate"))
}

/// Links the libraries of `cargo build --release` into a static binary, and returns its path.
pub(super) fn relink(root: &Path) -> Result<PathBuf> {
    let common = ["--locked", "--release", "--bin", "quorate", "--target-dir", "target"];
    Job::cargo(&[&["rustc"], &common[..], &["--"], &STATIC_LINK].concat()).run(root)?;
    let binary = root.join("target/release/quorate-static");
    std::fs::rename(root.join("target/release/quorate"), &binary)?;
    // Cargo puts the ordinary binary back from its cache.
    Job::cargo(&[&["build"], &common[..]].concat()).run(root)?;
    Ok(binary)
}

fn require_standard_library(root: &Path, target: &str) -> Result<()> {
    let words = ["--print", "target-libdir", "--target", target];
    let directory = tool::output(Command::new("rustc").args(words).current_dir(root))?;
    ensure!(
        Path::new(directory.trim()).is_dir(),
        "Rust's standard library for {target} is missing; run `rustup target add {target}`"
    );
    Ok(())
}

/// The directory that holds the sources of the dependencies.
fn cargo_home() -> Result<PathBuf> {
    let default = || Some(std::env::home_dir()?.join(".cargo"));
    let home = std::env::var_os("CARGO_HOME").map(PathBuf::from).or_else(default);
    home.context("cannot find cargo's directory; set CARGO_HOME")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_containerfile_links_in_the_same_way() {
        let file = include_str!("../../../deploy/Containerfile");
        assert!(file.contains(&STATIC_LINK.join(" ")));
    }
}
