//! The scratch directory into which a command restores a database.
//!
//! *Invariants.* Only the user can enter the directory, because it holds decrypted data. It is
//! removed when the command ends, also by an error, SIGHUP, SIGINT or SIGTERM.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use base::go;
use cli::cleanup::Cleanup;
use cli::failure::{Outcome, fail};
use cli::flag::{Flag, Values};

/// The flag that names the parent of a [`ScratchDir`].
pub const SCRATCH_DIR: Flag = Flag::text(
    "scratch-dir",
    "",
    "Directory with room for a temporary copy of the database; $TMPDIR or /tmp if omitted",
);

/// A private directory that is removed when it is dropped.
pub struct ScratchDir {
    path: PathBuf,
    _cleanup: Cleanup,
}

impl ScratchDir {
    /// Creates a directory inside `--scratch-dir`.
    pub fn create(values: &Values) -> Outcome<Self> {
        let parent = match values.text(SCRATCH_DIR.name) {
            "" => std::env::temp_dir(),
            given => PathBuf::from(given),
        };
        let mut builder = tempfile::Builder::new();
        builder.prefix("quorate-backup-").permissions(Permissions::from_mode(0o700));
        let created = parent.metadata().and_then(|_| builder.tempdir_in(&parent));
        let directory = created.map_err(|error| {
            let (parent, error) = (parent.display(), go::error_text(&error));
            fail(format!(
                "cannot create a directory in {parent}: {error}; name another with --scratch-dir"
            ))
        })?;
        Self::adopt(directory.keep())
    }

    /// Takes over a private directory that no other process uses.
    pub fn adopt(path: PathBuf) -> Outcome<Self> {
        Ok(Self { _cleanup: Cleanup::of(&path)?, path })
    }

    /// The path for a database.
    pub fn file(&self) -> PathBuf {
        self.path.join("db")
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        let _remaining = std::fs::remove_dir_all(&self.path);
    }
}
