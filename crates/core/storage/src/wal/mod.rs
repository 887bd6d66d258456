//! The write-ahead log: raft's entries and hard states, in etcd's own format.
//!
//! ```text
//! member/wal/0000000000000000-0000000000000000.wal crc 0 | metadata | snapshot 0 | entries, states
//!            0000000000000001-00000000000004d2.wal crc c | metadata | state | entries, states
//!            0.tmp                                 the next segment, space reserved, empty
//! ```
//!
//! [`Wal::append`] and [`Wal::save_snapshot`] encode into a buffer, which is written when it is
//! full. [`Wal::sync`] makes everything appended so far durable with one `fdatasync`. When an
//! append fills a segment, the segment is cut: it is truncated to its used length and synced, and
//! the preallocated spare becomes the new tail.
//!
//! At a start, the records are *replayed* to rebuild raft's log. `replay.rs` explains how.
//!
//! *Invariants.*
//! 1. The log has no gaps: an entry's index exceeds the last index by at most one.
//! 2. A segment gets its final name only after its header and all earlier segments are synced.
//! 3. The records that [`Wal::open`] returns, and the zeros after them, are durable, no matter
//!    which process wrote them.
//! 4. After a failed write or sync, nothing more is written.
//! 5. A log is read completely before it is modified; see [`Locked`].
//!
//! *Absent.* Clocks, logging and threads. etcd preallocates segments in the background; here that
//! takes a few milliseconds at open and after each cut. Only a [`Cursor`] reads during writes.
//!
//! *Contract.* `server/storage/wal` of etcd v3.7, but stricter: `reader` rejects damage that etcd
//! treats as a torn end, and `replay` rejects damage that etcd does not detect.

mod cursor;
mod error;
mod etcd2;
mod locked;
mod reader;
mod record;
mod repair;
mod replay;
mod segment;
mod survey;

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::{LogIndex, mutant};
use bytes::Bytes;
use proto::{raftpb, walpb};

pub use cursor::Cursor;
pub use error::Error;
pub use locked::Locked;
pub use repair::Repair;
pub(crate) use segment::{foreign_file, hex};
pub use survey::{Salvaged, Survey, Surveyed, salvage, survey};

use crate::disk::{Disk, File, LOST_AND_FOUND, Lock, Open, cannot_sync, with_suffix};
use error::Context;
use record::{Encoder, Kind};
use segment::{Name, Segment};

/// The size at which etcd starts a new segment.
pub const SEGMENT_BYTES: u64 = 64_000_000;

/// Encoded records are written to the file, even before a sync, once they reach this size.
const BUFFER_BYTES_MAX: usize = 128 * 1024;

/// The free space, in segments, that is never used to retain entries for other members. The WAL
/// and the database each grow by about two segments between two purges.
const FREE_SEGMENTS_MIN: usize = 6;

/// Options for writing a WAL.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// The size at which a new segment is started. A segment may exceed it by one append.
    pub segment_bytes: u64,
    /// Whether to sync at all: `--unsafe-no-fsync` turns it off.
    pub sync: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self { segment_bytes: SEGMENT_BYTES, sync: true }
    }
}

/// A log that is open for appending. Holds the locks of its segments.
pub struct Wal {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    options: Options,
    /// The metadata record that is written at the start of every segment.
    metadata: Bytes,
    /// The last hard state appended, which is repeated at the start of each new segment.
    state: raftpb::HardState,
    /// The index of the last entry, or of a later snapshot.
    last: LogIndex,
    /// The segments that are still locked, oldest first. Never empty; the last is the tail.
    segments: VecDeque<Segment>,
    /// The offset in the tail segment at which the encoder's buffer will be written.
    offset: u64,
    encoder: Encoder,
    /// Whether something was written to the tail since its last sync.
    unsynced: bool,
    /// The preallocated next segment, or `None` if the disk had no space for it.
    spare: Option<Spare>,
    /// The number of spare segments created so far, which selects the next spare's file name.
    spares: u64,
    /// Whether a write or sync has failed.
    stopped: bool,
}

/// A preallocated, zero-filled file that will become the next segment.
struct Spare {
    path: PathBuf,
    file: Arc<dyn File>,
}

/// The content of a log when it was opened.
pub struct Opened {
    /// The log, ready to append after its last record.
    pub wal: Wal,
    /// The encoded `etcdserverpb.Metadata` that the WAL was created with.
    pub metadata: Bytes,
    /// The last hard state, or the default when there is none.
    pub hard_state: raftpb::HardState,
    /// The consecutive entries that follow the starting snapshot.
    pub entries: Vec<raftpb::Entry>,
    /// The repair of a torn end, if one was needed. Report it to the operator.
    pub repaired: Option<Repair>,
}

/// Whether `dir` contains a WAL, which means that the member has been initialized.
pub fn exists(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
    Ok(!segment::list(disk, dir)?.is_empty())
}

/// Reads only the metadata record of the newest segment, without a lock. Returns `None` if that
/// fails; opening the log reports why.
pub fn metadata(disk: &dyn Disk, dir: &Path) -> Option<Bytes> {
    let name = segment::list(disk, dir).ok()?.pop()?;
    let segment = segment::open(disk, dir, &name, Open::Read).ok()?;
    let mut reader = reader::Reader::new(&segment).ok()?;
    let reader::Frame::Record { record, .. } = reader.next(None).ok()? else { return None };
    let chain = Some(record.crc);
    let reader::Frame::Record { record, .. } = reader.next(chain).ok()? else { return None };
    (record.kind == Kind::Metadata).then(|| Bytes::copy_from_slice(record.data))
}

/// The snapshots recorded in the log and covered by its last commit index, in the order they were
/// written. Needs no lock; a torn end is skipped.
pub fn snapshots(disk: &dyn Disk, dir: &Path) -> Result<Vec<walpb::Snapshot>, Error> {
    let names = segment::list(disk, dir).context("list", dir)?;
    segment::check_sequence(&names, dir)?;
    let (mut found, mut state) = (Vec::new(), raftpb::HardState::default());
    replay::walk(dir, &segment::open_all(disk, dir, &names, Open::Read)?, |located| {
        match located.record.kind {
            Kind::Snapshot => found.push(located.snapshot()?),
            Kind::State => state = located.state(&state)?,
            Kind::Entry | Kind::Metadata | Kind::Crc => {}
        }
        Ok(())
    })?;
    // A crash can keep the record of a received snapshot, and lose the hard state after it. That
    // snapshot was never installed, so a start must not begin at it.
    found.retain(|snapshot: &walpb::Snapshot| snapshot.index() <= state.commit());
    Ok(found)
}

/// The snapshot at which a start begins to read the log.
pub fn last_snapshot(disk: &dyn Disk, dir: &Path) -> Result<walpb::Snapshot, Error> {
    Ok(snapshots(disk, dir)?.pop().unwrap_or_default())
}

/// Shared read locks on all segments of a WAL.
pub struct ReadLocks {
    _segments: Vec<Segment>,
}

/// Keeps a member from opening the WAL until the locks are dropped. Skips a segment
/// that cannot be opened, because reading it later reports the error.
pub fn lock_to_read(disk: &dyn Disk, dir: &Path) -> Result<ReadLocks, Error> {
    let names = segment::list(disk, dir).context("list", dir)?;
    let mut locked = Vec::new();
    for name in &names {
        let Ok(segment) = segment::open(disk, dir, name, Open::Read) else { continue };
        segment::take_lock(&*segment.file, &segment.path, Lock::OfdShared)?;
        locked.push(segment);
    }
    Ok(ReadLocks { _segments: locked })
}

/// The content of a WAL after a given snapshot.
pub struct Contents {
    /// The record of that snapshot.
    pub start: walpb::Snapshot,
    /// The encoded `etcdserverpb.Metadata` that the WAL was created with.
    pub metadata: Bytes,
    /// The last hard state, or the default when there is none.
    pub hard_state: raftpb::HardState,
    /// The consecutive entries that follow the starting snapshot.
    pub entries: Vec<raftpb::Entry>,
}

/// Reads the same records as [`Wal::open`] without locking or modifying. Ignores a torn end.
pub fn read(disk: &dyn Disk, dir: &Path, at: &walpb::Snapshot) -> Result<Contents, Error> {
    let (_, read, end) = replay::collect(disk, dir, at, Open::Read)?;
    Ok(read.into_contents(at, &end))
}

/// The sequence numbers of the segments in `dir`, ascending.
pub fn sequences(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<u64>> {
    Ok(segment::list(disk, dir)?.iter().map(|name| name.sequence).collect())
}

impl Wal {
    /// The number of newest segments that hold the entries after `index`, within `bytes_max`.
    /// It is lower if the disk would otherwise fill up.
    pub fn segments_after(&self, index: LogIndex, bytes_max: u64) -> Result<usize, Error> {
        let names = segment::list(&*self.disk, &self.dir).context("list", &self.dir)?;
        let count = names.len() - names.iter().rposition(|name| name.first <= index).unwrap_or(0);
        let room =
            names.len().saturating_add(self.free_segments()).saturating_sub(FREE_SEGMENTS_MIN);
        Ok(count.min(self.segments_in(bytes_max)).min(room))
    }

    /// Whether the disk may fill up unless old segments are removed.
    pub fn is_disk_almost_full(&self) -> bool {
        self.free_segments() < FREE_SEGMENTS_MIN
    }

    fn free_segments(&self) -> usize {
        self.disk.free_bytes(&self.dir).map_or(usize::MAX, |bytes| self.segments_in(bytes))
    }

    fn segments_in(&self, bytes: u64) -> usize {
        usize::try_from(bytes / self.options.segment_bytes).unwrap_or(usize::MAX)
    }

    /// Creates a WAL without entries in `dir`; see [`Self::create_with`].
    pub fn create(
        disk: Arc<dyn Disk>,
        dir: &Path,
        metadata: Bytes,
        options: Options,
    ) -> Result<Self, Error> {
        Self::create_with(disk, dir, metadata, options, |_| Ok(()))
    }

    /// Creates a WAL in `dir` atomically, with the records that `fill` appends. The first segment
    /// gets its name once it is complete. `dir` is never replaced, because it may be a mount point.
    pub fn create_with(
        disk: Arc<dyn Disk>,
        dir: &Path,
        metadata: Bytes,
        options: Options,
        fill: impl FnOnce(&mut Self) -> Result<(), Error>,
    ) -> Result<Self, Error> {
        let (path, file) = claim_dir(&*disk, dir)?;
        file.allocate(options.segment_bytes).context("reserve space for", &path)?;
        let name = Name { sequence: 0, first: LogIndex(0) };
        let mut wal = Self {
            disk,
            dir: dir.to_owned(),
            // A cut would publish the second segment before the first.
            options: Options { segment_bytes: u64::MAX, ..options },
            metadata,
            state: raftpb::HardState::default(),
            last: LogIndex(0),
            segments: VecDeque::from([Segment { name, path, file, converted: None }]),
            offset: 0,
            encoder: Encoder::new(0),
            unsynced: true,
            spare: None,
            spares: 0,
            stopped: false,
        };
        wal.encoder.crc();
        wal.encoder.bytes(Kind::Metadata, &wal.metadata);
        let nothing = walpb::Snapshot { index: Some(0), term: Some(0), conf_state: None };
        wal.encoder.message(Kind::Snapshot, &nothing);
        fill(&mut wal)?;
        wal.options = options;
        // What `claim_dir` has removed must not return beside the segment.
        wal.sync_dir(dir)?;
        wal.publish_tail()?;
        if options.sync {
            sync_parent(&*wal.disk, dir)?;
        }
        wal.prepare_spare();
        Ok(wal)
    }

    /// Opens the WAL in `dir` for appends and returns the records after the snapshot `at`.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        at: &walpb::Snapshot,
        options: Options,
    ) -> Result<Opened, Error> {
        Locked::read(disk, dir, at)?.open(options)
    }

    /// Syncs the tail segment and its directories. If the previous process was killed before its
    /// sync, they may exist only in the page cache, yet raft will treat the entries as stable.
    fn settle(&mut self) -> Result<(), Error> {
        self.sync()?;
        if self.options.sync { sync_names(&*self.disk, &self.dir) } else { Ok(()) }
    }

    /// Appends entries and then the hard state. They are durable after the next [`Self::sync`], or
    /// earlier if this call fills the segment, which is then synced and cut.
    ///
    /// An entry replaces all entries with the same or a higher index. Panics on an index gap.
    pub fn append(
        &mut self,
        entries: &[raftpb::Entry],
        state: Option<&raftpb::HardState>,
    ) -> Result<(), Error> {
        self.check()?;
        for entry in entries {
            assert!(
                entry.index() > 0 && entry.index() <= self.last.next().0,
                "entry {} appended after entry {}",
                entry.index(),
                self.last
            );
            self.last = self.encoder.entry(entry);
            if self.encoder.len() >= BUFFER_BYTES_MAX {
                self.flush()?;
            }
        }
        // The hard state goes last, so that a torn write cannot keep a commit index and lose the
        // entries that it covers.
        if let Some(state) = state.filter(|state| !is_empty(state)) {
            self.append_state(*state);
        }
        if self.end() >= self.options.segment_bytes { self.cut() } else { Ok(()) }
    }

    fn append_state(&mut self, mut state: raftpb::HardState) {
        self.state = state;
        mutant!(ForgetVote, state.vote = Some(0));
        self.encoder.message(Kind::State, &state);
    }

    /// Appends a snapshot record. After the next sync, the WAL can be opened at that snapshot.
    pub fn save_snapshot(&mut self, snapshot: &walpb::Snapshot) -> Result<(), Error> {
        self.check()?;
        assert!(
            snapshot.index() == 0 || snapshot.conf_state.is_some(),
            "a snapshot record must have a configuration"
        );
        self.encoder.message(Kind::Snapshot, snapshot);
        self.last = self.last.max(LogIndex(snapshot.index()));
        Ok(())
    }

    /// Makes everything appended so far durable, with one `fdatasync`.
    pub fn sync(&mut self) -> Result<(), Error> {
        self.flush()?;
        if !self.unsynced || !self.options.sync {
            return Ok(());
        }
        let synced = self.tail().file.sync_data().context("sync", &self.tail().path);
        // Never retry. The kernel may have marked the unwritten pages as clean, so a second sync
        // could succeed without writing them.
        self.stop_on_failure(synced)?;
        self.unsynced = false;
        Ok(())
    }

    /// Releases the locks of the segments that hold nothing after `index`, which makes them
    /// [obsolete](Self::obsolete). The snapshot at `index` must be recorded and synced.
    pub fn release_to(&mut self, index: LogIndex) -> Result<(), Error> {
        self.check()?;
        self.segments.drain(..self.segment_of(index));
        Ok(())
    }

    /// The sequence numbers of the segments that are not released, and that a start may read.
    pub fn needed(&self) -> Range<u64> {
        self.segments[0].name.sequence..self.tail().name.sequence + 1
    }

    /// The released segments beyond the newest `keep` segments. They must be removed in this order,
    /// oldest first.
    pub fn obsolete(&self, keep: usize) -> Result<Vec<PathBuf>, Error> {
        let mut names = segment::list(&*self.disk, &self.dir).context("list", &self.dir)?;
        names.truncate(names.len().saturating_sub(keep));
        names.retain(|name| name.sequence < self.needed().start);
        Ok(names.iter().map(|name| name.path(&self.dir)).collect())
    }

    /// The position of the oldest segment needed from `index` on: the last that starts before it.
    fn segment_of(&self, index: LogIndex) -> usize {
        let beyond = self.segments.iter().position(|segment| segment.name.first >= index);
        mutant!(ReleaseTooMuch if let Some(beyond) = beyond, return beyond);
        beyond.unwrap_or(self.segments.len()).saturating_sub(1)
    }

    /// Syncs, removes the spare segment, and releases the locks.
    pub fn close(mut self) -> Result<(), Error> {
        self.sync()?;
        match self.spare.take() {
            Some(spare) => self.disk.remove(&spare.path).context("remove", &spare.path),
            None => Ok(()),
        }
    }

    /// The index of the last entry appended, or of a later snapshot.
    pub const fn last_index(&self) -> LogIndex {
        self.last
    }

    /// The last hard state that was read or appended.
    pub const fn hard_state(&self) -> raftpb::HardState {
        self.state
    }

    /// The file that is being appended to.
    pub fn tail_path(&self) -> &Path {
        &self.tail().path
    }

    fn tail(&self) -> &Segment {
        &self.segments[self.segments.len() - 1]
    }

    /// The offset in the tail of the next record.
    fn end(&self) -> u64 {
        self.offset + self.encoder.len() as u64
    }

    fn check(&self) -> Result<(), Error> {
        if self.stopped { Err(Error::Stopped { dir: self.dir.clone() }) } else { Ok(()) }
    }

    fn stop_on_failure<T>(&mut self, result: Result<T, Error>) -> Result<T, Error> {
        self.stopped |= result.is_err();
        result
    }

    /// Writes the buffered records to the tail segment without syncing.
    fn flush(&mut self) -> Result<(), Error> {
        self.check()?;
        if self.encoder.len() == 0 {
            return Ok(());
        }
        let tail = self.tail();
        // If a write extended the file, XFS would reserve as much again, until a truncation.
        let is_beyond = self.end() > self.options.segment_bytes;
        let written = if is_beyond { tail.file.allocate(self.end()) } else { Ok(()) }
            .and_then(|()| tail.file.write_parts_at(&self.encoder.parts(), self.offset))
            .context("write", &tail.path);
        self.stop_on_failure(written)?;
        self.offset = self.end();
        self.encoder.clear(BUFFER_BYTES_MAX * 2);
        self.unsynced = true;
        Ok(())
    }

    /// Continues in a new segment. The tail has outgrown its reserved space, unless a process with
    /// larger segments reserved it.
    fn cut(&mut self) -> Result<(), Error> {
        self.flush()?;
        let cut = self.cut_to_spare();
        self.stop_on_failure(cut)?;
        self.prepare_spare();
        Ok(())
    }

    fn cut_to_spare(&mut self) -> Result<(), Error> {
        let tail = self.tail();
        if tail.file.len().context("get the size of", &tail.path)? > self.offset {
            tail.file.set_len(self.offset).context("truncate", &tail.path)?;
        }
        let name = Name { sequence: tail.name.sequence + 1, first: self.last.next() };
        // Sync this segment before the next one gets its name. Replay rejects a torn end in any
        // segment but the last.
        self.unsynced = true;
        self.sync()?;
        let spare = match self.spare.take() {
            Some(spare) => spare,
            None => self.new_spare()?,
        };
        self.encoder.crc();
        self.encoder.bytes(Kind::Metadata, &self.metadata);
        // Repeat the hard state, or the term and the vote could be purged with the older segments.
        if !is_empty(&self.state) {
            self.encoder.message(Kind::State, &self.state);
        }
        let Spare { path, file } = spare;
        self.segments.push_back(Segment { name, path, file, converted: None });
        self.offset = 0;
        self.publish_tail()
    }

    /// Gives a spare that has become the tail its name as a segment.
    fn publish_tail(&mut self) -> Result<(), Error> {
        self.sync()?;
        // Rename only after the sync. A crash could otherwise leave a segment without a header,
        // which replay rejects.
        let path = self.tail().name.path(&self.dir);
        self.disk.rename(&self.tail().path, &path).context("rename to", &path)?;
        if let Some(tail) = self.segments.back_mut() {
            tail.path = path;
        }
        // Otherwise a crash could undo the rename, and lose the entries that are synced to this
        // segment later.
        self.sync_dir(&self.dir)
    }

    /// Preallocates the next segment. A failure is ignored, because the next cut retries and
    /// reports it.
    fn prepare_spare(&mut self) {
        self.spare = self.new_spare().ok();
    }

    fn new_spare(&mut self) -> Result<Spare, Error> {
        let path = spare_path(&self.dir, self.spares);
        let file = self.disk.open(&path, Open::Truncate).context("create", &path)?;
        segment::lock(&*file, &path)?;
        if let Err(error) = file.allocate(self.options.segment_bytes) {
            // Remove the file, so that its partial reservation does not keep the disk full.
            self.disk.remove(&path).context("remove", &path)?;
            return Err(error).context("reserve space for", &path);
        }
        self.spares += 1;
        Ok(Spare { path, file })
    }

    fn sync_dir(&self, dir: &Path) -> Result<(), Error> {
        if self.options.sync { self.disk.sync_dir(dir).context("sync", dir) } else { Ok(()) }
    }
}

/// Makes the names of the segments in `dir` durable, and the name of `dir` itself.
pub fn sync_names(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    disk.sync_dir(dir).context("sync", dir)?;
    sync_parent(disk, dir)
}

fn sync_parent(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    let Some(parent) = dir.parent() else { return Ok(()) };
    match disk.sync_dir(parent) {
        // This process cannot have created the directory in such a parent.
        Err(error) if cannot_sync(&error) => Ok(()),
        synced => synced.context("sync", parent),
    }
}

/// Creates `dir` or clears it of an earlier WAL's leftovers, and returns an empty, locked spare.
fn claim_dir(disk: &dyn Disk, dir: &Path) -> Result<(PathBuf, Arc<dyn File>), Error> {
    let check_unused = || match exists(disk, dir).context("list", dir)? {
        true => Err(Error::Exists { dir: dir.to_owned() }),
        false => check_own(disk, dir),
    };
    check_unused()?;
    disk.create_dir_all(dir).context("create", dir)?;
    let spare = spare_path(dir, 0);
    let file = disk.open(&spare, Open::Create).context("create", &spare)?;
    segment::lock(&*file, &spare)?;
    // Another process may have created its WAL meanwhile.
    check_unused()?;
    file.set_len(0).context("truncate", &spare)?;
    for path in disk.list(dir).context("list", dir)?.iter().map(|name| dir.join(name)) {
        if path != spare && !path.ends_with(LOST_AND_FOUND) {
            disk.remove(&path).context("remove", &path)?;
        }
    }
    Ok((spare, file))
}

/// Rejects a directory that holds anything but the leftovers of an interrupted WAL creation. It is
/// probably the wrong directory, and etcd would delete everything in it.
pub fn check_own(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    match foreign_file(disk, dir).context("list", dir)? {
        Some(path) => Err(Error::Foreign { dir: dir.to_owned(), path }),
        None => Ok(()),
    }
}

/// The directory in which etcd builds a new WAL, before it renames that to `dir`.
pub fn temporary_dir(dir: &Path) -> PathBuf {
    with_suffix(dir, ".tmp")
}

fn spare_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(segment::SPARES[(number % 2) as usize])
}

/// Whether a hard state is all zero. Such a state is not written to the WAL.
fn is_empty(state: &raftpb::HardState) -> bool {
    (state.term(), state.vote(), state.commit()) == (0, 0, 0)
}
