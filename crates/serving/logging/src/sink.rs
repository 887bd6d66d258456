//! The destinations of log lines: stdout, stderr or a file.
//!
//! *Invariants.*
//! 1. Every log line starts on a new line, even if a full disk truncated the previous one.
//! 2. If the log file is moved or deleted, its path is reopened within [`CHECK_INTERVAL`], so
//!    external log rotation needs no signal.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, IoSlice, IsTerminal as _, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::output::Entry;

/// How often to check whether the log path still refers to the open file.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The pause before retrying a write to a non-blocking stream that was full.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// A destination for log lines. It runs on its own thread, so its methods may block.
pub trait Sink: Send {
    /// Writes a line. After an error, the line may be missing or partially written.
    fn write(&mut self, entry: &Entry) -> io::Result<()>;

    /// Writes some of the first `entries`, and returns how many. It fails only if it has written
    /// none of them completely.
    fn write_some(&mut self, entries: &[Entry]) -> io::Result<usize> {
        self.write(&entries[0]).map(|()| 1)
    }

    /// How long lines gather after a write, unless they are large or a caller waits for one.
    fn gather_time(&self) -> Duration {
        Duration::ZERO
    }

    /// Makes the written lines durable. Does nothing unless the destination is a regular file.
    fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The first lines that fit into `bytes`, but at least one.
pub(super) fn leading(entries: &[Entry], mut bytes: u64) -> &[Entry] {
    let fit = |entry: &Entry| bytes.checked_sub(entry.bytes.len() as u64).map(|left| bytes = left);
    &entries[..entries.iter().map_while(fit).count().max(1)]
}

/// A writer that starts each line on a new line, even after a partial write.
pub(super) struct Lines<W> {
    to: W,
    is_torn: bool,
}

impl<W: Write> Lines<W> {
    pub(super) const fn new(to: W) -> Self {
        Self { to, is_torn: false }
    }

    /// Records that the output ends in the middle of a line.
    pub(super) fn mark_torn(&mut self) {
        self.is_torn = true;
    }

    /// Writes a complete line, waiting if a non-blocking stream is full.
    pub(super) fn write(&mut self, line: &[u8]) -> io::Result<()> {
        if self.is_torn {
            self.write_all(b"\n")?;
        }
        self.write_all(line)
    }

    /// Like [`Sink::write_some`], with one system call for many lines.
    pub(super) fn write_some(&mut self, entries: &[Entry]) -> io::Result<usize> {
        if self.is_torn {
            self.write_all(b"\n")?;
        }
        let lines = Vec::from_iter(entries.iter().map(|entry| IoSlice::new(&entry.bytes)));
        // An error shows again below.
        let mut bytes = self.to.write_vectored(&lines).unwrap_or(0);
        for (complete, entry) in entries.iter().enumerate() {
            if bytes < entry.bytes.len() {
                self.is_torn = bytes > 0;
                return match self.write_all(&entry.bytes[bytes..]) {
                    Err(_) if complete > 0 => Ok(complete),
                    ended => ended.map(|()| complete + 1),
                };
            }
            bytes -= entry.bytes.len();
        }
        Ok(entries.len())
    }

    fn write_all(&mut self, mut rest: &[u8]) -> io::Result<()> {
        while !rest.is_empty() {
            match self.to.write(rest) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(written) => {
                    rest = &rest[written..];
                    self.is_torn = !rest.is_empty();
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // Another process may have made the shared terminal non-blocking.
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    std::thread::sleep(RETRY_INTERVAL);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

impl Sink for Lines<File> {
    fn write(&mut self, entry: &Entry) -> io::Result<()> {
        Self::write(self, &entry.bytes)
    }
}

/// Returns a sink for stderr. It duplicates the descriptor, so a blocked write does not hold Rust's
/// stderr lock.
pub(super) fn stderr() -> io::Result<Box<dyn Sink>> {
    stream(&io::stderr())
}

/// Returns a sink for stdout.
pub(super) fn stdout() -> io::Result<Box<dyn Sink>> {
    stream(&io::stdout())
}

fn stream(of: &impl AsFd) -> io::Result<Box<dyn Sink>> {
    let file = File::from(of.as_fd().try_clone_to_owned()?);
    if file.is_terminal() {
        return Ok(Box::new(Terminal(Lines::new(file))));
    }
    Ok(Box::new(Lines::new(file)))
}

/// A terminal, which the names and keys in a line must not control.
struct Terminal(Lines<File>);

impl Sink for Terminal {
    fn write(&mut self, entry: &Entry) -> io::Result<()> {
        self.0.write(platform::text::for_terminal(&entry.bytes).as_bytes())
    }
}

/// A log file that is reopened when its path no longer refers to it.
pub(super) struct ReopenedFile {
    path: PathBuf,
    lines: Lines<File>,
    checked: Instant,
}

impl ReopenedFile {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let lines = Lines::new(append(path)?);
        Ok(Self { path: path.to_owned(), lines, checked: Instant::now() })
    }

    fn reopen_if_moved(&mut self) {
        if self.checked.elapsed() < CHECK_INTERVAL {
            return;
        }
        self.checked = Instant::now();
        if is_moved(&self.lines.to, &self.path)
            // If reopening fails, keep writing to the old file.
            && let Ok(file) = append(&self.path)
        {
            self.lines = Lines::new(file);
        }
    }
}

impl Sink for ReopenedFile {
    fn write(&mut self, entry: &Entry) -> io::Result<()> {
        self.reopen_if_moved();
        self.lines.write(&entry.bytes)
    }
}

fn append(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)
        .inspect(|_| platform::owner::inherit(path))
}

/// Returns whether `path` has been deleted or now refers to a different file than `file`.
pub(super) fn is_moved(file: &File, path: &Path) -> bool {
    let Ok(here) = file.metadata() else { return false };
    let kind = here.file_type();
    if kind.is_char_device() || kind.is_fifo() {
        return false;
    }
    match std::fs::metadata(path) {
        Ok(there) => (here.dev(), here.ino()) != (there.dev(), there.ino()),
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}
