//! Keeps a process that runs as root from leaving files that a member's user cannot open.
//!
//! *Invariants.* What root creates in another user's directory belongs to that user. A directory in
//! which everybody may write, such as `/tmp`, counts as nobody's.

use std::fs::{self, DirBuilder, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, fchown};
use std::path::Path;

use rustix::fs::{Access, AtFlags, Mode, OFlags, accessat, openat};
use rustix::process::geteuid;

/// Gives a file or a directory of root to the owner of its parent. Call this after creating it.
pub fn inherit(path: &Path) {
    // Where root may not change owners, as in many containers, the file is still usable by root.
    let _unchanged = give(path, File::metadata);
}

/// Like [`inherit`], but takes the owner from the directory `model`, if that exists.
pub fn inherit_from(model: &Path, path: &Path) {
    let _unchanged = give(path, |_| fs::symlink_metadata(model));
}

/// Creates a directory and its missing parents, each of which inherits its owner.
pub fn create_dir_all(path: &Path, mode: u32) -> io::Result<()> {
    if path.as_os_str().is_empty() {
        return Ok(());
    }
    // Without a trailing `.`, which `Path::parent` would skip together with the name before it.
    let path = path.components().as_path();
    let create = || DirBuilder::new().mode(mode).create(path);
    let result = create().or_else(|error| match path.parent() {
        Some(parent) if error.kind() == ErrorKind::NotFound => {
            create_dir_all(parent, mode).and_then(|()| create())
        }
        _ => Err(error),
    });
    match result {
        Err(_) if path.is_dir() => Ok(()),
        result => result.map(|()| inherit(path)),
    }
}

fn give(path: &Path, model: impl FnOnce(&File) -> io::Result<Metadata>) -> io::Result<()> {
    let Some(name) = path.file_name().filter(|_| geteuid().is_root()) else { return Ok(()) };
    let parent = File::open(path.with_file_name("."))?;
    let wanted = model(&parent)?;
    if wanted.uid() == 0 || wanted.mode() & 0o002 != 0 {
        return Ok(());
    }
    // The other user controls the names here, so no link may lead to a file elsewhere.
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(openat(&parent, name, flags, Mode::empty())?);
    let found = file.metadata()?;
    if found.uid() == 0 && (found.is_dir() || found.is_file() && found.nlink() == 1) {
        fchown(&file, Some(wanted.uid()), Some(wanted.gid()))?;
        // A root with reduced capabilities must not lock itself out.
        if accessat(&parent, name, Access::WRITE_OK, AtFlags::empty()).is_err() {
            fchown(&file, Some(0), Some(found.gid()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, chown, symlink};

    use super::*;

    #[test]
    fn new_files_get_the_owner_of_a_private_directory_and_linked_files_do_not() {
        let scratch = tempfile::tempdir().unwrap();
        let path = |name: &str| scratch.path().join(name);
        let owner = |name: &str| fs::metadata(path(name)).unwrap().uid();
        for (name, mode) in [("private", 0o700), ("shared", 0o1777)] {
            fs::create_dir(path(name)).unwrap();
            fs::set_permissions(path(name), fs::Permissions::from_mode(mode)).unwrap();
            let _only_as_root = chown(path(name), Some(4321), Some(4321));
            create_dir_all(&path(name).join("a/b/."), 0o700).unwrap();
            crate::file::replace(&path(name).join("a/b/c"), b"", 0o600).unwrap();
        }
        assert_eq!(["private/a", "private/a/b/c"].map(owner), [owner("private"); 2]);
        symlink(path("shared/a"), path("private/soft")).unwrap();
        fs::hard_link(path("shared/a/b/c"), path("private/hard")).unwrap();
        inherit(&path("private/soft"));
        inherit(&path("private/hard"));
        assert_eq!(["shared/a", "shared/a/b/c"].map(owner), [owner("."); 2]);
        assert!(create_dir_all(&path("private/hard"), 0o700).is_err());
    }
}
