//! Runs programs and writes files, with errors that name the program or the file.

use std::fs::Permissions;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};

/// Runs a program to its end, and returns its standard output.
pub(super) fn output(command: &mut Command) -> Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = match command.stdin(Stdio::null()).output() {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            bail!("{program} is not installed; see docs/internals/releasing.md")
        }
        result => result.with_context(|| format!("cannot run {program}"))?,
    };
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program} failed ({}): {}", output.status, errors.trim());
    String::from_utf8(output.stdout).with_context(|| format!("{program} did not print UTF-8"))
}

/// Creates a directory with its parents, and returns its path.
pub(super) fn directory(path: &Path) -> Result<PathBuf> {
    std::fs::create_dir_all(path).with_context(|| format!("cannot create {}", path.display()))?;
    Ok(path.to_owned())
}

/// The paths of a directory's entries, sorted.
pub(super) fn list(directory: &Path) -> Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(directory)
        .with_context(|| format!("cannot list {}", directory.display()))?;
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

/// Reads a text file, and replaces bytes that are not UTF-8.
pub(super) fn read(path: &Path) -> Result<String> {
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Writes a file with mode 644, and creates its directory.
pub(super) fn write(path: &Path, contents: impl AsRef<[u8]>) -> Result<()> {
    create_parent(path)?;
    std::fs::write(path, contents).with_context(|| format!("cannot write {}", path.display()))?;
    set_mode(path, 0o644)
}

/// Copies a file, gives the copy mode 644, and creates its directory.
pub(super) fn copy(from: &Path, to: &Path) -> Result<()> {
    create_parent(to)?;
    std::fs::copy(from, to).with_context(|| format!("cannot copy {}", from.display()))?;
    set_mode(to, 0o644)
}

/// Makes a hard link to a file, or a directory of hard links to the files of a directory.
pub(super) fn link(from: &Path, to: &Path) -> Result<()> {
    create_parent(to)?;
    output(Command::new("cp").args(["--archive", "--link"]).arg(from).arg(to)).map(drop)
}

pub(super) fn set_mode(path: &Path, mode: u32) -> Result<()> {
    std::fs::set_permissions(path, Permissions::from_mode(mode))
        .with_context(|| format!("cannot set the mode of {}", path.display()))
}

/// The SHA-256 digest of a file, in hexadecimal.
pub(super) fn sha256(path: &Path) -> Result<String> {
    let line = output(Command::new("sha256sum").arg("--zero").arg(path))?;
    Ok(line.split(' ').next().unwrap_or_default().to_owned())
}

fn create_parent(path: &Path) -> Result<()> {
    path.parent().map_or(Ok(()), |parent| directory(parent).map(drop))
}
