//! Opens what a command works on, and reports in one line why that is not possible.

use std::fs::{File, TryLockError};
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::go;
use cli::command::{Arg, Call};
use cli::failure::{Failure, Outcome};
use storage::bolt::{self, Database, View};
use storage::datadir::DataDir;
use storage::disk::{Disk, Real};

use super::fail;
use super::log::{Field, log};

/// How often a lock that another process holds is tried again.
pub(super) const LOCK_RETRY: Duration = Duration::from_millis(50);

/// Pages of a file that is read through once.
const CACHE_BYTES: usize = 16 << 20;

/// An argument or the value of a flag as a path.
pub(super) fn path(word: &Arg) -> PathBuf {
    use std::os::unix::ffi::OsStringExt as _;
    PathBuf::from(std::ffi::OsString::from_vec(word.clone()))
}

/// Fails in Go's words unless there is such a file or directory.
pub(super) fn check_exists(path: &Path) -> Outcome {
    match std::fs::metadata(path) {
        Ok(_) => Ok(()),
        Err(error) => Err(fail(format!("stat {}: {}", path.display(), go::error_text(&error)))),
    }
}

/// Opens a database to read it. A file that is damaged is reported as that, and nothing more: what
/// to do depends on where else there is a copy.
pub(super) fn open_to_read(call: &Call, path: &Path) -> Outcome<View> {
    try_to_read(call, path).map_err(damage)
}

/// The same for a caller that needs the reason of a failure.
pub(super) fn try_to_read(call: &Call, path: &Path) -> Result<View, bolt::Error> {
    with_lock(call, || View::open(&Real, path, CACHE_BYTES)).inspect(warn_of_meta)
}

/// Warns when a meta page is damaged: the state that is read may lack the last commit.
fn warn_of_meta(view: &View) {
    if let Some(damage) = view.damaged_meta() {
        let fields = [("damage", Field::Text(damage))];
        log("warn", "used the other meta page of the database", &fields);
    }
}

/// Opens the copy of a database to read it. What is damaged is reported for the file it is a copy
/// of.
pub(super) fn open_copy(path: &Path, of: &Path) -> Outcome<View> {
    View::open_copy(&Real, path, of, CACHE_BYTES).inspect(warn_of_meta).map_err(damage)
}

/// Takes the lock with which a file is read: until it is closed no process writes it.
pub(super) fn lock_to_read(call: &Call, file: &File, path: &Path) -> Outcome {
    let lock = || match file.try_lock_shared() {
        Ok(()) => Ok(()),
        Err(TryLockError::WouldBlock) => Err(bolt::Error::Locked { file: path.into() }),
        Err(TryLockError::Error(source)) => {
            Err(bolt::Error::Io { file: path.into(), action: "lock", offset: 0, source })
        }
    };
    with_lock(call, lock).map_err(damage)
}

/// Opens the database of a member to change it. One without bytes is none: a member may make one of
/// it. Where the directory has checksums, they are checked and kept up to date.
pub(super) fn open_to_write(call: &Call, dir: &DataDir) -> Result<Database, bolt::Error> {
    let path = &dir.database();
    if std::fs::metadata(path).is_ok_and(|found| found.len() == 0) {
        let what = "the file is empty".to_owned();
        return Err(bolt::Error::Corrupt { file: path.into(), offset: 0, what });
    }
    let (disk, options) = (Arc::new(Real) as Arc<dyn Disk>, bolt::Options::default());
    with_lock(call, || match dir.sums().exists() {
        true => Database::open_with_sums(&disk, path, dir.sums(), options),
        false => Database::open(&Real, path, options),
    })
}

/// Gives checksums that were written again the owner and mode of the database, so that the member
/// can read them after a command that ran as root.
pub(super) fn share_sums(dir: &DataDir) {
    // A member that cannot read the file makes a new one.
    drop(copy_access(&dir.database(), &dir.sums()));
}

/// Gives a file owner and mode of another: the same users can open both.
pub(super) fn copy_access(from: &Path, to: &Path) -> std::io::Result<()> {
    let (wanted, found) = (std::fs::metadata(from)?, std::fs::metadata(to)?);
    let (user, group) = (wanted.uid(), wanted.gid());
    if (user, group) != (found.uid(), found.gid()) {
        chown(to, Some(user), Some(group))?;
    }
    // After the owner: changing it clears some bits of the mode.
    std::fs::set_permissions(to, wanted.permissions())
}

/// The database's error, as a failure.
pub(super) fn damage(error: bolt::Error) -> Failure {
    fail(error.finding())
}

/// Tries until no other process has the lock, or `--timeout` is over.
fn with_lock<T>(call: &Call, open: impl Fn() -> Result<T, bolt::Error>) -> Result<T, bolt::Error> {
    let lock_timeout = call.values.duration("timeout");
    let start = Instant::now();
    loop {
        match open() {
            Err(bolt::Error::Locked { .. })
                if lock_timeout.is_zero() || start.elapsed() < lock_timeout =>
            {
                std::thread::sleep(LOCK_RETRY);
            }
            opened => return opened,
        }
    }
}
