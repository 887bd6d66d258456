//! Opens and reads the files that commands work on, and turns errors into one-line failures.

use std::fs::{File, TryLockError};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::go;
use cli::command::{Arg, Call};
use cli::failure::{Failure, Outcome};
use logging::Level;
use storage::bolt::{self, Database, Previous, View};
use storage::datadir::DataDir;
use storage::disk::{Disk, Real};
use store::schema;

use crate::{fail, spinner};

/// The delay between attempts to take a lock that another process holds.
const LOCK_RETRY: Duration = Duration::from_millis(50);

/// The size of the page cache. It is small because a command reads each file only once or twice.
const CACHE_BYTES: usize = 16 << 20;

/// Converts a command-line argument, which need not be UTF-8, to a path.
pub(super) fn path(word: &Arg) -> PathBuf {
    PathBuf::from(std::ffi::OsString::from_vec(word.clone()))
}

/// The directory that contains `file`.
pub(super) fn parent(file: &Path) -> &Path {
    file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// The data directory at `root`. Its log is in `wal`, unless that is empty.
pub(super) fn data_dir(root: impl Into<PathBuf>, wal: &str) -> DataDir {
    let dir = DataDir::new(root);
    if wal.is_empty() { dir } else { dir.with_wal(wal) }
}

/// Fails with Go's `stat` error text unless `path` exists.
pub(super) fn check_exists(path: &Path) -> Outcome {
    std::fs::metadata(path).map(drop).map_err(io_failure("stat", path))
}

/// Fails if `path` is a compressed or archived file, or a pipe that unpacks one.
pub(super) fn check_unpacked(path: &Path) -> Outcome {
    let name = path.to_string_lossy();
    let reason = match std::fs::metadata(path).map(|found| found.file_type()) {
        Ok(kind) if kind.is_fifo() => {
            Some(format!("{name} is a pipe; write the snapshot to a file first"))
        }
        Ok(kind) if kind.is_file() => backup::packed_reason(&Real, path, &name),
        _ => None,
    };
    reason.map_or(Ok(()), |reason| Err(fail(reason)))
}

/// Maps an I/O error to the failure `ACTION PATH: ERROR`.
pub(super) fn io_failure(
    action: &str,
    path: &Path,
) -> impl FnOnce(std::io::Error) -> Failure + use<> {
    let text = format!("{action} {}", path.display());
    move |error| fail(format!("{text}: {}", go::error_text(&error)))
}

/// Opens a database for reading, under a shared lock.
pub(super) fn open_to_read(call: &Call, path: &Path) -> Result<View, bolt::Error> {
    with_lock(call, || View::open(&Real, path, CACHE_BYTES)).inspect(warn_of_meta)
}

/// Opens the state before a database's last commit for reading, if it has one.
pub(super) fn open_previous(call: &Call, path: &Path) -> Result<Option<Previous>, bolt::Error> {
    with_lock(call, || Previous::open(&Real, path, CACHE_BYTES))
}

/// Opens `path`, a copy of the database `original`, for reading. Errors name the original.
pub(super) fn open_copy(path: &Path, original: &Path) -> Outcome<View> {
    let opened =
        spinner("Checking the database", || View::open_copy(&Real, path, original, CACHE_BYTES));
    opened.inspect(warn_of_meta).map_err(damage)
}

/// Logs a warning if a meta page is damaged, because the last commit may then be missing.
fn warn_of_meta(view: &View) {
    if let Some(damage) = view.damaged_meta() {
        let line = logging::tool(
            Level::Warn,
            "one meta page of the database is invalid; using the other one",
        );
        line.field("damage", damage).emit();
    }
}

/// Takes a shared lock, which keeps writers out until the file is closed.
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

/// Opens a member's database for writing. If the directory has checksums, they are verified and
/// then updated by each commit.
pub(super) fn open_to_write(call: &Call, dir: &DataDir) -> Result<Database, bolt::Error> {
    let path = &dir.database();
    // Opening an empty file would initialize a new database in it.
    if std::fs::metadata(path).is_ok_and(|found| found.len() == 0) {
        let what = "the file is empty".to_owned();
        return Err(bolt::Error::corrupt(path, 0, what));
    }
    let (disk, options) = (Arc::new(Real) as Arc<dyn Disk>, bolt::Options::default());
    with_lock(call, || match dir.sums().exists() {
        true => Database::open_with_sums(&disk, path, dir.sums(), options),
        false => Database::open(&Real, path, options),
    })
}

/// Gives a rewritten checksum file the owner and mode of the database, so that the member can read
/// it after a command that ran as root.
pub(super) fn share_sums(dir: &DataDir) {
    // An error is harmless: a member that cannot read the checksum file creates a new one.
    drop(copy_access(&dir.database(), &dir.sums()));
}

/// Gives the file `to` the owner and mode of the file `from`.
pub(super) fn copy_access(from: &Path, to: &Path) -> std::io::Result<()> {
    let file = File::open(to)?;
    let (wanted, found, named) = (from.metadata()?, file.metadata()?, to.symlink_metadata()?);
    // Root must not give away a file outside the directory.
    if (named.dev(), named.ino()) != (found.dev(), found.ino()) {
        return Err(std::io::Error::other("it is a symbolic link; remove it"));
    }
    let (user, group) = (wanted.uid(), wanted.gid());
    if (user, group) != (found.uid(), found.gid()) {
        fchown(&file, Some(user), Some(group))?;
    }
    // Set the mode last, because changing the owner clears some mode bits.
    if wanted.mode() != found.mode()
        && let Err(error) = file.set_permissions(wanted.permissions())
    {
        // The member owns the file, so it can use it with either mode.
        let (to, mode) = (to.display(), found.mode() & 0o777);
        cli::output::report(format!("Warning: {to} keeps the mode {mode:04o}: {error}"));
    }
    Ok(())
}

/// Reads a number from the `meta` bucket; 0 if the row is missing.
pub(super) fn meta_number(view: &View, name: &[u8]) -> Outcome<u64> {
    let row = view.get(schema::META, name).map_err(damage)?;
    Ok(row.and_then(|row| schema::read_number(&row)).unwrap_or(0))
}

/// Converts a database error to a failure. No remedy is suggested, because the right one depends
/// on which other copies of the data exist.
pub(super) fn damage(error: bolt::Error) -> Failure {
    fail(error.finding())
}

fn with_lock<T>(call: &Call, open: impl Fn() -> Result<T, bolt::Error>) -> Result<T, bolt::Error> {
    let is_locked = |error: &bolt::Error| matches!(error, bolt::Error::Locked { .. });
    match spinner("Opening the database", &open) {
        Err(error) if is_locked(&error) => {
            let label = "Waiting for the database lock; is the member still running?";
            spinner(label, || retry_while_locked(call, is_locked, open))
        }
        opened => opened,
    }
}

/// Calls `open` until no other process holds the lock, or `--timeout` has passed.
pub(super) fn retry_while_locked<T, E>(
    call: &Call,
    is_locked: impl Fn(&E) -> bool,
    open: impl Fn() -> Result<T, E>,
) -> Result<T, E> {
    let (timeout, start) = (call.values.duration("timeout"), Instant::now());
    loop {
        match open() {
            Err(error) if is_locked(&error) && (timeout.is_zero() || start.elapsed() < timeout) => {
                std::thread::sleep(LOCK_RETRY);
            }
            opened => return opened,
        }
    }
}
