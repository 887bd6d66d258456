//! The temporary file that holds a snapshot until the download is complete.
//!
//! *Invariants.* Only one process owns the file, from opening until it is renamed or removed. The
//! lock is on the open file, and counts only while that file is still at the path. Only the file's
//! owner may read it, or a warning says otherwise. A symbolic link at the path is not
//! followed.
//!
//! *Absent.* Protection from programs that take no lock, such as etcdctl. However, a file that such
//! a program puts at the path is never renamed or removed.

use std::fs::{File, OpenOptions, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use base::go;
use rustix::fs::OFlags;

/// The maximum number of attempts to open and lock the file. An attempt fails if another process
/// renames or removes the file between the two steps.
const ATTEMPTS_MAX: usize = 10;
/// Only the owner may read a snapshot, because it contains the entire keyspace.
const MODE: u32 = 0o600;

/// Dropping it removes the file, unless that has been renamed or replaced.
pub(super) struct Part {
    pub(super) file: File,
    pub(super) path: PathBuf,
}

impl Part {
    /// Opens and locks the file. A file left by a killed process is reused.
    pub(super) fn open(path: PathBuf) -> Result<Part, String> {
        let shown = path.display().to_string();
        let failed = |step: &str, error: io::Error| {
            format!("could not open {shown} ({step} {shown}: {})", go::error_text(&error))
        };
        for _ in 0..ATTEMPTS_MAX {
            let mut options = OpenOptions::new();
            let flags = OFlags::NOFOLLOW.bits().cast_signed();
            let options = options.write(true).create(true).mode(MODE).custom_flags(flags);
            let file = options.open(&path).map_err(|error| failed("open", error))?;
            // Other errors mean that the file system has no locks, which must not prevent a backup.
            if matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
                break;
            }
            if is_at(&file, &path) {
                // A reused file may have another mode. Some volumes refuse to change it.
                let _reported_at_rename = file.set_permissions(Permissions::from_mode(MODE));
                return Ok(Part { file, path });
            }
        }
        Err(format!("could not open {shown}: another snapshot is being saved there"))
    }

    /// Renames the file to `path`. As in Go, fails with `EEXIST` if `path` is a directory.
    pub(super) fn rename(&self, path: &Path) -> io::Result<()> {
        if path.is_dir() {
            return Err(rustix::io::Errno::EXIST.into());
        }
        if !is_at(&self.file, &self.path) {
            return Err(io::Error::other("another program replaced the partial file"));
        }
        std::fs::rename(&self.path, path).inspect(|()| cli::output::warn_unless_private(path))
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        if is_at(&self.file, &self.path) {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

/// Whether `path` still refers to the open `file`.
fn is_at(file: &File, path: &Path) -> bool {
    let found = std::fs::symlink_metadata(path).and_then(|at| Ok((at, file.metadata()?)));
    found.is_ok_and(|(at, own)| (at.dev(), at.ino()) == (own.dev(), own.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        std::fs::metadata(path).unwrap().mode() & 0o777
    }

    #[test]
    fn the_file_is_locked_until_it_is_renamed() {
        let dir = tempfile::tempdir().unwrap();
        let (path, complete) = (dir.path().join("s.part"), dir.path().join("s"));
        let first = Part::open(path.clone()).unwrap();
        let reason = Part::open(path.clone()).err().unwrap();
        let shown = path.display();
        assert_eq!(
            reason,
            format!("could not open {shown}: another snapshot is being saved there")
        );
        first.rename(&complete).unwrap();
        // The first lock is still held, but its file is no longer at the `.part` path.
        let second = Part::open(path.clone()).unwrap();
        drop(first);
        assert!(path.exists() && complete.exists());
        drop(second);
        assert!(!path.exists() && complete.exists());
    }

    #[test]
    fn a_leftover_file_becomes_private() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("s.part");
        std::fs::write(&path, "left").unwrap();
        std::fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        let part = Part::open(path.clone()).unwrap();
        assert_eq!(mode(&path), MODE);
        drop(part);
        assert!(!path.exists());
    }

    #[test]
    fn a_link_is_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let (path, target) = (dir.path().join("s.part"), dir.path().join("target"));
        std::fs::write(&target, "dear").unwrap();
        std::os::unix::fs::symlink(&target, &path).unwrap();
        let reason = Part::open(path.clone()).err().unwrap();
        assert!(reason.ends_with("s.part: too many levels of symbolic links)"), "{reason}");
        assert_eq!(std::fs::read(&target).unwrap(), b"dear");
        assert!(path.is_symlink());
    }

    #[test]
    fn a_file_of_another_program_is_not_touched() {
        let dir = tempfile::tempdir().unwrap();
        let (path, complete) = (dir.path().join("s.part"), dir.path().join("s"));
        let part = Part::open(path.clone()).unwrap();
        std::fs::remove_file(&path).unwrap();
        std::fs::write(&path, "not this").unwrap();
        assert!(part.rename(&complete).is_err());
        drop(part);
        assert_eq!(std::fs::read(&path).unwrap(), b"not this");
        assert!(!complete.exists());
    }
}
