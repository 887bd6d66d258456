//! Builds the Debian and RPM packages from the staged files and the definitions in `deploy/`.
//!
//! *Invariants.* Equal staged files give equal packages: no time, host name or path of the build
//! gets into them.
//!
//! *Absent.* Source packages, signatures and repositories.

mod deb;
mod rpm;

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::{Staged, tool};

/// The commands that are links to `quorate`.
const LINKS: [&str; 3] = ["etcd", "etcdctl", "etcdutl"];

/// The directory of the documents, relative to the root of a package.
const DOCUMENTS: &str = "usr/share/doc/quorate";

/// Writes both packages into `out`. `work` is an empty scratch directory.
pub(super) fn build(staged: &Staged, work: &Path, out: &Path) -> Result<()> {
    // rpmbuild changes its directory, so it needs absolute paths.
    let (work, out) = (std::path::absolute(work)?, std::path::absolute(out)?);
    deb::build(staged, &work.join("deb"), &out).context("cannot build the Debian package")?;
    rpm::build(staged, &work.join("rpm"), &out).context("cannot build the RPM package")
}

/// Copies the files that both packages contain to `root`.
fn copy_common_files(staged: &Staged, root: &Path) -> Result<()> {
    let binary = root.join("usr/bin/quorate");
    tool::copy(&staged.tree.join("bin/quorate"), &binary)?;
    tool::set_mode(&binary, 0o755)?;
    for name in LINKS {
        symlink("quorate", binary.with_file_name(name))?;
    }
    let share = staged.tree.join("share");
    for file in regular_files(&share)? {
        let copy = root.join("usr/share").join(&file);
        tool::copy(&share.join(&file), &copy)?;
        if file.starts_with("man") {
            compress(staged, &copy)?;
        }
    }
    let takeover = root.join("usr/share/quorate/takeover.sh");
    tool::copy(&staged.root.join("deploy/systemd/takeover.sh"), &takeover)?;
    let example = root.join(DOCUMENTS).join("examples/quorate.env");
    tool::copy(&staged.root.join("deploy/systemd/quorate.env"), &example)
}

/// Replaces `file` with `file.gz`, which records neither a name nor a time.
fn compress(staged: &Staged, file: &Path) -> Result<()> {
    tool::output(staged.command("gzip").args(["--best", "--no-name"]).arg(file)).map(drop)
}

/// Lists the regular files below `root`, sorted and relative to `root`.
fn regular_files(root: &Path) -> Result<Vec<PathBuf>> {
    let (mut files, mut directories) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(root.join(&directory))? {
            let entry = entry?;
            let (kind, path) = (entry.file_type()?, directory.join(entry.file_name()));
            if kind.is_dir() {
                directories.push(path);
            } else if kind.is_file() {
                files.push(path);
            }
        }
    }
    files.sort();
    Ok(files)
}

/// Converts a semantic version to a package version. dpkg and rpm sort `1.0.0~rc.1` before `1.0.0`.
fn package_version(version: &str) -> String {
    version.replace('-', "~")
}
