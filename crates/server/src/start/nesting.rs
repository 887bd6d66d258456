//! Finds out whether an empty data directory lies inside that of another member. That happens if a
//! unit has lost its settings, and falls back to a default such as `/var/lib/etcd/default`.
//!
//! *Invariants.* Nothing is written.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use config::Config;
use node::start::Nesting;
use storage::datadir::DataDir;
use storage::disk::{Disk, Lock, Open, Real};

use crate::settings::data_dir;

/// The stopped member's directory that the configured one lies in, if there is one. A member that
/// runs has not lost its settings, so a second server in its directory is intended.
pub(super) fn of(config: &Config) -> Option<Nesting> {
    let outer = outer_directory(data_dir::of(config).root())?;
    let database = Real.open(&DataDir::new(&outer).database(), Open::Read);
    let locked = database.and_then(|file| file.try_lock(Lock::FlockShared));
    let is_running = locked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
    let outer = outer.to_string_lossy().into_owned();
    (!is_running).then(|| Nesting { path: config.data_dir.clone(), outer })
}

/// The nearest directory above `root` that holds a member's database. `root` need not exist.
fn outer_directory(root: &Path) -> Option<PathBuf> {
    let root = std::path::absolute(root).ok()?;
    let real = root.ancestors().find_map(|existing| {
        Some(existing.canonicalize().ok()?.join(root.strip_prefix(existing).ok()?))
    })?;
    let has_data = |outer: &&Path| {
        let outer = DataDir::new(outer);
        match outer.database().metadata() {
            Ok(found) => found.is_file(),
            // The other member may have run as root. Further up, a closed directory with this name
            // is too weak a sign: it may be a user's home.
            Err(error) => {
                error.kind() == ErrorKind::PermissionDenied
                    && real.parent() == Some(outer.root())
                    && outer.member().is_dir()
            }
        }
    };
    real.ancestors().skip(1).find(has_data).map(Path::to_owned)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_a_real_ancestor_with_a_database_counts() {
        let scratch = tempfile::tempdir().unwrap();
        let top = scratch.path().canonicalize().unwrap();
        fs::create_dir_all(top.join("old/member/snap")).unwrap();
        assert_eq!(outer_directory(&top.join("old/default")), None);
        fs::write(top.join("old/member/snap/db"), "").unwrap();
        symlink("old", top.join("link")).unwrap();
        for inside in ["old/default", "old/a/b", "link/default"] {
            assert_eq!(outer_directory(&top.join(inside)), Some(top.join("old")), "{inside}");
        }
        for outside in ["", "old", "old/.", "link", "new", "old/../new"] {
            assert_eq!(outer_directory(&top.join(outside)), None, "{outside}");
        }
    }
}
