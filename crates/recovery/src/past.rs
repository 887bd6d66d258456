//! Restores a moment into a private scratch directory, for the commands that only read it.
//!
//! *Invariants.* Only the user can enter the directory, because it holds decrypted data. It is
//! removed when the command ends, also by an error, SIGINT or SIGTERM.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use backup::{Restored, Timeline};
use base::go;
use cli::failure::{Outcome, fail};
use cli::flag::{Flag, Values};
use store::View;
use tempfile::TempDir;
use utl::backup_source::Source;

use crate::cleanup::Cleanup;
use crate::moment::Moment;

pub(crate) const SCRATCH_DIR: Flag = Flag::text(
    "scratch-dir",
    "",
    "Directory with room for a temporary copy of the database; $TMPDIR or /tmp if omitted",
);

/// A private directory that is removed when it is dropped.
pub(crate) struct ScratchDir {
    directory: TempDir,
    _cleanup: Cleanup,
}

impl ScratchDir {
    /// Creates a directory inside `--scratch-dir`.
    pub(crate) fn create(values: &Values) -> Outcome<Self> {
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
        Ok(Self { _cleanup: Cleanup::of(directory.path())?, directory })
    }

    /// The path for a database.
    pub(crate) fn file(&self) -> PathBuf {
        self.directory.path().join("db")
    }
}

/// The state of the cluster at a past moment.
pub(crate) struct Past {
    /// The keys.
    pub(crate) view: Arc<View>,
    /// The database behind the view, with its revision and time.
    pub(crate) restored: Restored,
    _scratch: ScratchDir,
}

impl Past {
    /// Restores `moment`, and says on stderr which state that is. The command must have the flag
    /// [`SCRATCH_DIR`].
    pub(crate) fn restore(
        values: &Values,
        source: &Source,
        timeline: &Timeline,
        moment: &Moment,
    ) -> Outcome<Self> {
        let scratch = ScratchDir::create(values)?;
        let restored = moment.restore(source, timeline, &scratch.file())?;
        Ok(Self { view: restored.store.handle().view(), restored, _scratch: scratch })
    }
}
