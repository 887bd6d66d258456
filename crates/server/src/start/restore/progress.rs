//! Logs the progress of a restore, and ends it before the disk is full or when the member stops.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use backup::Progress;
use storage::wal::SEGMENT_BYTES;

/// The disk has too few free bytes.
#[derive(Debug, thiserror::Error)]
#[error(
    "too little disk space in {directory}: {} MiB are left, but at least {} MiB are needed; \
     enlarge the disk, or choose another --data-dir",
    .free >> 20, .needed.div_ceil(1 << 20)
)]
pub(super) struct Shortage {
    directory: PathBuf,
    free: u64,
    needed: u64,
}

/// The space that must remain for the first WAL segment and the spare one.
const RESERVE_BYTES: u64 = 2 * SEGMENT_BYTES;

const LOG_INTERVAL: Duration = Duration::from_secs(2);

/// Observes the writing of a database.
pub(super) struct Monitor<'a> {
    directory: PathBuf,
    is_cancelled: &'a dyn Fn() -> bool,
    logged: Instant,
    /// The error, once space has run short.
    pub(super) shortage: Option<Shortage>,
}

impl<'a> Monitor<'a> {
    pub(super) fn new(directory: PathBuf, is_cancelled: &'a dyn Fn() -> bool) -> Self {
        Self { directory, is_cancelled, logged: Instant::now(), shortage: None }
    }

    /// Fails unless the disk has room for `bytes` more, and for the WAL.
    pub(super) fn check_space(&self, bytes: u64) -> Result<(), Shortage> {
        let needed = bytes.saturating_add(RESERVE_BYTES);
        match platform::free_bytes(&self.directory) {
            Ok(free) if free < needed => {
                Err(Shortage { directory: self.directory.clone(), free, needed })
            }
            _ => Ok(()),
        }
    }

    /// Takes the bytes that have been read. Their total is 0 if it is unknown.
    pub(super) fn report(&mut self, Progress { done, total }: Progress) -> ControlFlow<()> {
        if self.logged.elapsed() >= LOG_INTERVAL {
            self.logged = Instant::now();
            let total = if total == 0 { String::new() } else { format!(" of {}", total >> 20) };
            logging::info("restore: in progress")
                .field("read", &format!("{}{total} MiB", done >> 20))
                .emit();
        }
        self.shortage = self.check_space(0).err();
        if self.shortage.is_some() || (self.is_cancelled)() {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }
}
