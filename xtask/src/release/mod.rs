//! `cargo xtask release`: makes everything that is published, without a container engine.
//!
//! ```text
//! build ──> stage ──┬─> archive   one for each architecture
//!                   ├─> packages  a deb and an rpm for each architecture
//!                   ├─> SBOM      one for each architecture
//!                   ├─> chart     one
//!                   └─> images    two, each with all architectures
//! ```
//!
//! *Invariants.* The artifacts depend only on the commit and on the versions of the tools: not on
//! the time, the user or the directory. The output directory holds only the files of one run, and
//! `SHA256SUMS` is written last.
//!
//! *Absent.* Uploads, which belong to `.github/workflows/release.yml`.

mod arch;
mod archive;
mod build;
mod chart;
mod components;
mod image;
mod manual;
mod notices;
mod options;
mod packages;
mod sbom;
mod stage;
mod tool;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use rustix::fs::Mode;

use self::arch::Arch;
use self::options::{Options, Source};
use self::stage::Staged;
use crate::job::Job;
use crate::prove::has_changes;

/// The default output directory.
pub(crate) const ARTIFACTS: &str = "target/release-artifacts";

/// The version of the workspace, and thus of the release.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The file that lists the checksums of all other artifacts.
const CHECKSUMS: &str = "SHA256SUMS";

/// Makes the artifacts that the command line asks for.
pub(crate) fn run(root: &Path, words: &[&str]) -> Result<()> {
    let options = Options::parse(words)?;
    rustix::process::umask(Mode::WGRP | Mode::WOTH);
    let epoch = epoch(root)?;
    let out = prepare_output(root, options.out.as_deref())?;
    if options.twice && matches!(options.source, Source::Build { .. }) {
        ensure!(!has_changes(root)?, "--twice builds a clone of HEAD; commit your changes first");
    }
    let binaries = match &options.source {
        Source::Binaries(paths) => paths.clone(),
        Source::Relink => vec![build::relink(root)?],
        Source::Build { profile } => {
            let build = |arch: &Arch| build::from_source(root, *arch, profile, epoch);
            options.architectures.iter().map(build).collect::<Result<_>>()?
        }
    };
    let checksums = package(root, &binaries, &options, epoch, &out)?;
    for line in checksums.lines() {
        let name = line.rsplit(' ').next().unwrap_or_default();
        let megabytes = std::fs::metadata(out.join(name))?.len() as f64 / 1e6;
        println!("evidence: `{name}`: {megabytes:.1} MB");
    }
    if options.twice {
        let (again, how) = repeat(root, &binaries, &options, epoch)?;
        let different: Vec<&str> = again.lines().filter(|line| !checksums.contains(line)).collect();
        ensure!(checksums == again, "{how} gives other checksums:\n{}", different.join("\n"));
        println!("evidence: {how} gives the same {} checksums", again.lines().count());
    }
    println!("the artifacts are in {}", out.display());
    Ok(())
}

/// The time that all artifacts carry: `SOURCE_DATE_EPOCH`, or else the time of the commit.
fn epoch(root: &Path) -> Result<u64> {
    let text = match std::env::var("SOURCE_DATE_EPOCH") {
        Ok(text) => text,
        Err(_) => {
            let words = ["log", "-1", "--no-show-signature", "--format=%ct"];
            tool::output(Command::new("git").args(words).current_dir(root))
                .context("cannot read the time of the commit; set SOURCE_DATE_EPOCH")?
        }
    };
    text.trim().parse().with_context(|| format!("SOURCE_DATE_EPOCH {text:?} is not in seconds"))
}

/// Returns an empty output directory. Only the default directory is cleared.
fn prepare_output(root: &Path, chosen: Option<&Path>) -> Result<PathBuf> {
    let out = chosen.map_or_else(|| root.join(ARTIFACTS), Path::to_owned);
    if chosen.is_none() && out.exists() {
        std::fs::remove_dir_all(&out).with_context(|| out.display().to_string())?;
    }
    std::fs::create_dir_all(&out).with_context(|| out.display().to_string())?;
    ensure!(
        tool::list(&out)?.is_empty(),
        "{} is not empty; name a new directory with --out",
        out.display()
    );
    Ok(out.canonicalize()?)
}

/// Writes all artifacts of these binaries into `out`, and returns the text of `SHA256SUMS`.
fn package(
    root: &Path,
    binaries: &[PathBuf],
    options: &Options,
    epoch: u64,
    out: &Path,
) -> Result<String> {
    let scratch = tempfile::tempdir()?;
    let directory = |name: &str| tool::directory(&scratch.path().join(name));
    let mut trees: Vec<Staged> = Vec::new();
    for binary in binaries {
        let arch = Arch::of_static_binary(binary)?;
        let (path, name) = (binary.display(), arch.name());
        ensure!(options.architectures.contains(&arch), "{path} is for {name}; correct --arch");
        ensure!(trees.iter().all(|tree| tree.arch != arch), "name only one binary for {name}");
        let tree = directory(&format!("{name}/usr"))?;
        let staged = Staged::new(root, tree, arch, epoch, options.fast, binary, out)?;
        let components = components::list(&staged)?;
        notices::write(&staged, &components)?;
        sbom::write(&staged, &components, out)?;
        archive::build(&staged, &directory(&format!("{name}/archive"))?, out)?;
        packages::build(&staged, &directory(&format!("{name}/packages"))?, out)?;
        trees.push(staged);
    }
    trees.sort_by_key(|staged| staged.arch.name());
    image::build(&trees, &directory("images")?, out)?;
    chart::build(trees.first().context("there is no binary")?, &directory("chart")?, out)?;
    let names = tool::list(out)?;
    let names = names.iter().filter_map(|path| path.file_name());
    let checksums = tool::output(Command::new("sha256sum").args(names).current_dir(out))?;
    tool::write(&out.join(CHECKSUMS), &checksums)?;
    Ok(checksums)
}

/// Makes the artifacts a second time in another directory. Returns their checksums and a
/// description of what was repeated.
fn repeat(
    root: &Path,
    binaries: &[PathBuf],
    options: &Options,
    epoch: u64,
) -> Result<(String, &'static str)> {
    let scratch = tempfile::tempdir()?;
    let Source::Build { profile } = &options.source else {
        let checksums = package(root, binaries, options, epoch, scratch.path())?;
        return Ok((checksums, "packaging the same binary again"));
    };
    let clone = scratch.path().join("clone");
    tool::output(Command::new("git").args(["clone", "--quiet"]).arg(root).arg(&clone))?;
    let mut words = vec!["--locked", "xtask", "release", "--profile", profile];
    words.extend(options.architectures.iter().flat_map(|arch| ["--arch", arch.name()]));
    words.extend(options.fast.then_some("--fast"));
    Job::cargo(&words)
        .env("SOURCE_DATE_EPOCH", &epoch.to_string())
        .env("CARGO_TARGET_DIR", &clone.join("target").to_string_lossy())
        .quietly(&root.join("target/second-release.log"))
        .run(&clone)?;
    let checksums = tool::read(&clone.join(ARTIFACTS).join(CHECKSUMS))?;
    Ok((checksums, "a second build, from a fresh clone in another directory,"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chosen_output_directory_is_never_cleared() {
        let root = tempfile::tempdir().unwrap();
        let (chosen, default) = (root.path().join("chosen"), root.path().join(ARTIFACTS));
        for directory in [&chosen, &default] {
            tool::write(&directory.join("old"), "").unwrap();
        }
        let error = prepare_output(root.path(), Some(&chosen)).unwrap_err();
        assert!(error.to_string().contains("is not empty"), "{error}");
        prepare_output(root.path(), None).unwrap();
        assert!(chosen.join("old").exists() && !default.join("old").exists());
    }
}
