//! Syncs a file while it is being written, so that the disk works during the hashing of a snapshot
//! instead of after it.

use std::fs::File;
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;
use std::{io, panic, thread};

/// The pause between two syncs.
const SYNC_PAUSE: Duration = Duration::from_millis(200);

/// Runs `write`, which creates and fills the file at `path`. The end of the file stays unsynced.
pub(super) fn syncing<T>(path: &Path, write: impl FnOnce() -> T) -> io::Result<T> {
    thread::scope(|scope| {
        let (writing, finished) = channel::<()>();
        let syncer = thread::Builder::new().spawn_scoped(scope, move || {
            while finished.recv_timeout(SYNC_PAUSE) == Err(RecvTimeoutError::Timeout) {
                // The kernel reports a failed write only once, so this error must not be dropped.
                File::open(path).map_or(Ok(()), |file| file.sync_data())?;
            }
            Ok(())
        })?;
        let result = write();
        drop(writing);
        syncer.join().unwrap_or_else(|cause| panic::resume_unwind(cause)).map(|()| result)
    })
}
