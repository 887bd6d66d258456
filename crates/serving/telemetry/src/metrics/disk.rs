//! Wraps the `Disk` trait, through which all files are accessed, to measure their I/O.
//!
//! *Invariants.* The wrapper passes all calls and their results through unchanged.

mod slow;

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use proto::quorate::v1::SlowSync;
use storage::datadir::DataDir;
use storage::disk::{Disk, File, Lock, Open};

use self::slow::SlowMinutes;
use super::Metrics;

/// The role of a file in the data directory, which determines the metrics for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FileKind {
    /// A segment of the write-ahead log, including the preallocated next segment.
    Log,
    Database,
    /// A raft snapshot (`.snap`) file.
    Snapshot,
    /// A database snapshot that is being received from another member.
    Received,
    Other,
}

/// The start times of the WAL and database writes or syncs that are in progress, and the slow
/// ones that have ended.
#[derive(Debug)]
pub(super) struct InFlight {
    origin: Instant,
    /// The start time of the WAL operation, in nanoseconds after `origin` plus one, or 0 if none is
    /// in progress. `database` works the same way. Only one thread writes each field.
    log: AtomicU64,
    database: AtomicU64,
    slow_log: SlowMinutes,
    slow_database: SlowMinutes,
}

impl Default for InFlight {
    fn default() -> Self {
        let (log, database, slow_log, slow_database) = Default::default();
        Self { origin: Instant::now(), log, database, slow_log, slow_database }
    }
}

impl Metrics {
    /// The slowest write or sync of the WAL and of the database in each minute that had a slow one.
    pub fn slow_syncs(&self) -> Vec<SlowSync> {
        let now = self.disk.origin.elapsed();
        [self.disk.slow_log.read(now, false), self.disk.slow_database.read(now, true)].concat()
    }
}

impl InFlight {
    /// Returns how long the oldest write or sync that is still in progress has been running.
    pub(super) fn longest(&self) -> Duration {
        let now = self.nanos();
        let lasted = |since: &AtomicU64| match since.load(Ordering::Relaxed) {
            0 => 0,
            since => now.saturating_sub(since),
        };
        Duration::from_nanos(lasted(&self.log).max(lasted(&self.database)))
    }

    fn nanos(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX).saturating_add(1)
    }

    fn of(&self, kind: FileKind) -> Option<&AtomicU64> {
        match kind {
            FileKind::Log => Some(&self.log),
            FileKind::Database => Some(&self.database),
            FileKind::Snapshot | FileKind::Received | FileKind::Other => None,
        }
    }

    /// Runs `work` while marking it as in progress, and returns its result and its duration.
    fn time<T>(&self, kind: FileKind, work: impl FnOnce() -> T) -> (T, Duration) {
        let begun = self.nanos();
        let since = self.of(kind);
        if let Some(since) = since {
            since.store(begun, Ordering::Relaxed);
        }
        let done = work();
        if let Some(since) = since {
            since.store(0, Ordering::Relaxed);
        }
        let ended = Duration::from_nanos(self.nanos());
        let took = ended - Duration::from_nanos(begun);
        match kind {
            FileKind::Log => self.slow_log.observe(ended, took),
            FileKind::Database => self.slow_database.observe(ended, took),
            FileKind::Snapshot | FileKind::Received | FileKind::Other => {}
        }
        (done, took)
    }
}

/// A disk whose writes and syncs are measured.
pub struct Measured {
    inner: Arc<dyn Disk>,
    wal: PathBuf,
    snap: PathBuf,
    metrics: Arc<Metrics>,
}

impl Measured {
    /// Wraps `inner` to measure the I/O on the files in the data directory `dir`.
    pub fn new(inner: Arc<dyn Disk>, dir: &DataDir, metrics: Arc<Metrics>) -> Self {
        Self { inner, wal: dir.wal().to_owned(), snap: dir.snap(), metrics }
    }

    fn kind_of(&self, path: &Path) -> FileKind {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if path.parent() == Some(&self.wal) {
            return FileKind::Log;
        }
        if path.parent() != Some(&self.snap) {
            return FileKind::Other;
        }
        match &*name {
            // A new database is created as `db.tmp.new`, and its descriptor stays in use after the
            // rename to `db`.
            "db" | "db.tmp.new" => FileKind::Database,
            name if name.starts_with("tmp") || name.ends_with(".snap.db") => FileKind::Received,
            name if name.ends_with(".snap") => FileKind::Snapshot,
            _ => FileKind::Other,
        }
    }
}

impl Disk for Measured {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>> {
        let (inner, kind) = (self.inner.open(path, how)?, self.kind_of(path));
        if kind == FileKind::Other {
            return Ok(inner);
        }
        Ok(Arc::new(MeasuredFile { inner, kind, metrics: Arc::clone(&self.metrics) }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.inner.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        self.inner.list(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.inner.exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.inner.remove(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.sync_dir(path)
    }

    fn free_bytes(&self, path: &Path) -> Option<u64> {
        self.inner.free_bytes(path)
    }
}

struct MeasuredFile {
    inner: Arc<dyn File>,
    kind: FileKind,
    metrics: Arc<Metrics>,
}

impl MeasuredFile {
    fn time<T>(&self, work: impl FnOnce() -> T) -> (T, Duration) {
        self.metrics.disk.time(self.kind, work)
    }
}

impl File for MeasuredFile {
    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let begun = Instant::now();
        let read = self.inner.read_exact_at(buffer, offset);
        if self.kind != FileKind::Log {
            self.metrics.cold_reads.observe(buffer.len(), begun.elapsed());
        }
        read
    }

    fn unwritten(&self, offset: u64) -> io::Result<Range<u64>> {
        self.inner.unwritten(offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_parts_at(&[bytes], offset)
    }

    fn write_parts_at(&self, parts: &[&[u8]], offset: u64) -> io::Result<()> {
        let (written, took) = self.time(|| self.inner.write_parts_at(parts, offset));
        match self.kind {
            FileKind::Log => {
                self.metrics.wal_write_seconds.observe(took);
                self.metrics.wal_write_bytes.add(parts.iter().map(|part| part.len() as u64).sum());
            }
            FileKind::Database => self.metrics.database_written(took),
            FileKind::Snapshot | FileKind::Received | FileKind::Other => {}
        }
        written
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.inner.set_len(len)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.inner.allocate(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        let (synced, took) = self.time(|| self.inner.sync_data());
        match self.kind {
            FileKind::Log => self.metrics.wal_sync_seconds.observe(took),
            FileKind::Database => self.metrics.database_written(took),
            FileKind::Snapshot => self.metrics.snap_sync_seconds.observe(took),
            FileKind::Received => self.metrics.received_sync_seconds.observe(took),
            FileKind::Other => {}
        }
        synced
    }

    fn forget(&self, offset: u64, len: u64) {
        self.inner.forget(offset, len);
    }

    fn prefetch(&self, offset: u64, len: u64) {
        self.inner.prefetch(offset, len);
    }

    fn try_lock(&self, lock: Lock) -> io::Result<()> {
        self.inner.try_lock(lock)
    }
}

#[cfg(test)]
mod tests {
    use storage::disk::SimDisk;

    use super::*;

    fn measured() -> (Measured, Arc<Metrics>) {
        let (disk, metrics) = (SimDisk::new(1), Arc::new(Metrics::default()));
        let dir = DataDir::new("/data");
        for path in [dir.wal().to_owned(), dir.snap()] {
            disk.create_dir_all(&path).expect("a directory");
        }
        (Measured::new(Arc::new(disk), &dir, Arc::clone(&metrics)), metrics)
    }

    #[test]
    fn files_are_classified_by_their_path() {
        let (disk, _) = measured();
        for (path, kind) in [
            ("/data/member/wal/0000000000000000-0000000000000000.wal", FileKind::Log),
            ("/data/member/wal/0.tmp", FileKind::Log),
            ("/data/member/snap/db", FileKind::Database),
            ("/data/member/snap/0000000000000002-0000000000000009.snap", FileKind::Snapshot),
            ("/data/member/snap/tmp0000000000000009-1", FileKind::Received),
            ("/data/member/snap/0000000000000009.snap.db", FileKind::Received),
            ("/data/member/snap/db.tmp.new", FileKind::Database),
            ("/data/member/snap/db.tmp.7", FileKind::Other),
            ("/elsewhere/db", FileKind::Other),
        ] {
            assert_eq!(disk.kind_of(Path::new(path)), kind, "{path}");
        }
    }

    #[test]
    fn writes_and_syncs_of_the_log_are_counted() {
        let (disk, metrics) = measured();
        let file = disk.open(Path::new("/data/member/wal/a.wal"), Open::Create).expect("a file");
        file.write_all_at(b"twelve bytes", 0).expect("written");
        file.sync_data().expect("synced");
        assert_eq!(metrics.wal_write_bytes.get(), 12);
        assert_eq!(metrics.wal_write_seconds.counted().buckets.iter().sum::<u64>(), 1);
        assert_eq!(metrics.wal_sync_seconds.counted().buckets.iter().sum::<u64>(), 1);
        assert_eq!(metrics.disk.longest(), Duration::ZERO);
    }

    #[test]
    fn an_operation_is_visible_while_in_progress() {
        let in_flight = InFlight::default();
        let ((), took) = in_flight.time(FileKind::Database, || {
            std::thread::sleep(Duration::from_millis(2));
            assert!(in_flight.longest() >= Duration::from_millis(2));
        });
        assert!(took >= Duration::from_millis(2));
        assert_eq!(in_flight.longest(), Duration::ZERO);
    }
}
