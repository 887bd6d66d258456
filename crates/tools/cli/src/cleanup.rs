//! Removes unfinished files and scratch directories when a signal ends the process.
//!
//! *Invariants.* A path is removed only while its [`Cleanup`] exists. Dropping that waits for a
//! removal in progress, which ends the process, so a half-removed directory is never published.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use process::signals::{SignalKind, exit_by, signal};

use crate::failure::{Outcome, fail};

static PATHS: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// The result of starting the thread that waits for signals.
static WATCHER: OnceLock<Result<(), String>> = OnceLock::new();

/// Has a file or a directory removed on SIGHUP, SIGINT and SIGTERM, until it is dropped.
pub struct Cleanup(PathBuf);

impl Cleanup {
    /// Registers `path`. The first call installs the signal handlers.
    pub fn of(path: &Path) -> Outcome<Self> {
        let started = WATCHER.get_or_init(|| watch().map_err(|error| error.to_string()));
        started.clone().map_err(|error| fail(format!("cannot handle signals: {error}")))?;
        paths().push(path.to_owned());
        Ok(Self(path.to_owned()))
    }
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        paths().retain(|path| *path != self.0);
    }
}

fn paths() -> MutexGuard<'static, Vec<PathBuf>> {
    PATHS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Starts a thread of its own, because a command blocks its thread while it downloads or asks.
fn watch() -> std::io::Result<()> {
    let (ready, is_ready) = std::sync::mpsc::sync_channel(1);
    let (interrupt, terminate) = (SignalKind::interrupt(), SignalKind::terminate());
    let wait = move || {
        tokio::runtime::Builder::new_current_thread().enable_io().build()?.block_on(async {
            let (mut interrupted, mut terminated) = (signal(interrupt)?, signal(terminate)?);
            let hung_up = hangup()?;
            let _unheard = ready.send(());
            tokio::select! {
                _ = interrupted.recv() => end(interrupt),
                _ = terminated.recv() => end(terminate),
                Some(()) = hung_up => end(SignalKind::hangup()),
            }
        })
    };
    let thread: std::thread::JoinHandle<std::io::Result<()>> =
        std::thread::Builder::new().name("signals".to_owned()).spawn(wait)?;
    is_ready.recv().or_else(|_| thread.join().unwrap_or(Ok(())))
}

/// Installs a handler for SIGHUP, and waits for the signal. Yields `None` if SIGHUP is ignored.
pub fn hangup() -> std::io::Result<impl Future<Output = Option<()>>> {
    let listener = (!is_hangup_ignored()).then(|| signal(SignalKind::hangup())).transpose()?;
    Ok(async move { listener?.recv().await })
}

/// Whether the command runs under `nohup`, which a handler would defeat. If that cannot be found
/// out, it is assumed.
fn is_hangup_ignored() -> bool {
    let status = platform::read_proc("self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    // SIGHUP has the number 1, and so the lowest bit.
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).is_none_or(|mask| mask & 1 == 1)
}

/// Removes the paths, and ends the process as the signal would have done.
fn end(signal: SignalKind) -> ! {
    let paths = paths();
    for path in paths.iter() {
        // Nothing more can be done about a path that cannot be removed.
        let _remaining = fs::remove_dir_all(path).or_else(|_| fs::remove_file(path));
    }
    exit_by(signal.as_raw_value())
}
