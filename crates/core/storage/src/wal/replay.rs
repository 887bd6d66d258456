//! Iterates over all records of a WAL and decodes their messages.
//!
//! The WAL is only appended to, but raft's log is not: a new leader can replace its last entries,
//! and a snapshot can replace all of it. The WAL therefore holds the history of the log, and
//! *replay* repeats that history to find the log's last state. `docs/how-it-works/crashes.md`
//! explains what a member does with the result, and `docs/internals/formats.md` describes the
//! bytes.
//!
//! Replay starts from a snapshot, and collects the entries after it and the last hard state. In
//! this example, that snapshot has term 1 and index 2, and `1/3` stands for term 1 and index 3:
//!
//! ```text
//!  record                     entries so far
//!  entry 1/2                  none        the snapshot covers this entry
//!  entry 1/3                  1/3
//!  entry 1/4                  1/3 1/4
//!  state: term 1, commit 2    1/3 1/4
//!  snapshot 1/2               1/3 1/4     the log has 1/2, so its later entries stay
//!  entry 2/3                  2/3         a new leader has replaced entries 3 and 4
//!  state: term 2, commit 2    2/3
//!  half of entry 2/4          2/3         a torn end: never synced, so never acknowledged
//! ```
//!
//! A snapshot from a leader may instead end with an entry that the log does not have. The entries
//! before its record then belong to a log that was replaced, and are dropped.
//!
//! [`walk`] visits the records, and [`Collector`] applies these rules. `reader.rs` verifies the
//! checksums, and tells a torn end from damage. Replay itself changes no file: `locked.rs` cuts off
//! a torn end later, once the caller has accepted the log.
//!
//! *Invariants.*
//! 1. Every segment starts with a checksum record that continues the chain, followed by the
//!    metadata, which is the same in all segments.
//! 2. Only the last segment may be torn.
//!
//! The checksum does not cover a record's type, so the messages are validated too. A hard state and
//! an entry cannot be confused, because raft never writes an entry of term 0, a configuration
//! change without data, or a hard state with a vote but no term.

use std::path::Path;

use base::{LogIndex, Term};
use bytes::Bytes;
use proto::{Shaped, raftpb, walpb};

use super::Contents;
use super::error::{Context, Error};
use super::reader::{Ending, Frame, Reader};
use super::record::{EntryView, Kind, Record};
use super::segment::{self, Segment};
use crate::disk::{Disk, Open};

/// The state at the end of a WAL, which is needed to continue appending.
pub(super) struct Tail {
    /// The offset in the last segment at which the next record is written.
    pub(super) offset: u64,
    /// The checksum of the last valid record.
    pub(super) crc: u32,
    /// If the last segment is torn, the reason why its last record is invalid.
    pub(super) torn: Option<&'static str>,
    /// The metadata of all segments.
    pub(super) metadata: Bytes,
}

/// A record and its position, for errors.
#[derive(Clone, Copy)]
pub(super) struct Located<'a> {
    pub(super) path: &'a Path,
    pub(super) offset: u64,
    pub(super) record: Record<'a>,
}

/// Calls `visit` for every record except the checksum and metadata records.
pub(super) fn walk(
    dir: &Path,
    segments: &[Segment],
    mut visit: impl FnMut(Located<'_>) -> Result<(), Error>,
) -> Result<Tail, Error> {
    let mut chain = None;
    let mut metadata = None;
    let mut tail = None;
    for (number, segment) in segments.iter().enumerate() {
        let last = number + 1 == segments.len();
        tail = Some(walk_segment(segment, last, &mut chain, &mut metadata, &mut visit)?);
    }
    match (tail, chain, metadata) {
        (Some((offset, torn)), Some(crc), Some(metadata)) => {
            Ok(Tail { offset, crc, torn, metadata })
        }
        _ => Err(Error::NoSegment { dir: dir.to_owned(), index: LogIndex(0) }),
    }
}

/// Opens the segments that follow the snapshot `at`, and collects their records.
pub(super) fn collect(
    disk: &dyn Disk,
    dir: &Path,
    at: &walpb::Snapshot,
    how: Open,
) -> Result<(Vec<Segment>, Collector, Tail), Error> {
    let (index, term) = (LogIndex(at.index()), Term(at.term()));
    let names = segment::list(disk, dir).context("list", dir)?;
    let segments = segment::open_all(disk, dir, &segment::needed(names, dir, index)?, how)?;
    let mut read = Collector { start: (index, term), ..Collector::default() };
    let end = walk(dir, &segments, |located| read.take(located))?;
    if !read.start_found {
        return Err(Error::SnapshotNotFound { dir: dir.to_owned(), index, term });
    }
    read.install();
    Ok((segments, read, end))
}

/// Visits the records of one segment. Returns its end offset and, if it is torn, the reason.
pub(super) fn walk_segment(
    segment: &Segment,
    last: bool,
    chain: &mut Option<u32>,
    metadata: &mut Option<Bytes>,
    visit: &mut impl FnMut(Located<'_>) -> Result<(), Error>,
) -> Result<(u64, Option<&'static str>), Error> {
    let path = &segment.path;
    let mut reader = Reader::new(segment).context("read", path)?;
    let mut count = 0_u64;
    let broken = loop {
        let (offset, record) = match reader.next(*chain).context("read", path)? {
            Frame::Record { offset, record } => (offset, record),
            Frame::End => break None,
            Frame::Broken(what) => break Some(what),
        };
        *chain = Some(record.crc);
        count += 1;
        let expected = match count {
            1 => record.kind == Kind::Crc,
            2 => record.kind == Kind::Metadata,
            _ => true,
        };
        if !expected {
            return Err(Error::corrupt(path, offset, "the segment has an invalid header"));
        }
        match record.kind {
            Kind::Crc => {}
            Kind::Metadata => match &metadata {
                None => *metadata = Some(Bytes::copy_from_slice(record.data)),
                Some(first) if first == record.data => {}
                Some(_) => {
                    return Err(Error::corrupt(path, offset, "conflicting metadata"));
                }
            },
            Kind::Entry | Kind::State | Kind::Snapshot => visit(Located { path, offset, record })?,
        }
    };
    let offset = reader.position();
    // A segment gets its name only after its header is synced, so a broken header is damage. Taking
    // it for a torn end would discard the entire segment.
    let (Some(crc), 2..) = (*chain, count) else {
        let what = broken.unwrap_or("the segment has no metadata record");
        return Err(Error::corrupt(path, offset, what));
    };
    // Every segment but the last was synced completely. Taking its end for torn would drop
    // acknowledged entries.
    let ending = match broken {
        _ if last => reader.classify(broken, crc).context("read", path)?,
        Some(what) => Ending::Damaged(what),
        None if reader.rest_is_zero().context("read", path)? => Ending::Clean,
        None => Ending::Damaged("data follows the end of the records"),
    };
    match ending {
        Ending::Clean => Ok((offset, None)),
        Ending::Torn(what) => Ok((offset, Some(what))),
        Ending::Damaged(what) => Err(Error::corrupt(path, offset, what)),
    }
}

impl<'a> Located<'a> {
    fn corrupt(&self, what: impl Into<String>) -> Error {
        Error::corrupt(self.path, self.offset, what)
    }

    /// Decodes the record's data as a protobuf message, rejecting unknown fields.
    fn message<M: Shaped>(&self, name: &str) -> Result<M, Error> {
        let message: M = proto::decode(self.record.data)
            .map_err(|error| self.corrupt(format!("not {name}: {error}")))?;
        if message.encoded_len() == self.record.data.len() {
            Ok(message)
        } else {
            Err(self.corrupt(format!("not {name}: it has unknown fields")))
        }
    }

    /// Decodes the record's data as a raft entry.
    pub(super) fn entry(&self) -> Result<EntryView<'a>, Error> {
        let entry = EntryView::parse(self.record.data).map_err(|what| self.corrupt(what))?;
        self.check_index(entry.index())?;
        Ok(entry)
    }

    /// Rejects the index `u64::MAX`, because the next entry's index would overflow.
    fn check_index(&self, index: LogIndex) -> Result<(), Error> {
        match index.0 {
            u64::MAX => Err(self.corrupt("the log index is too large")),
            _ => Ok(()),
        }
    }

    /// Decodes the record's data as a hard state, whose term must not be below that of `before`.
    pub(super) fn state(&self, before: &raftpb::HardState) -> Result<raftpb::HardState, Error> {
        let state: raftpb::HardState = self.message("a hard state")?;
        if state.term() == 0 || state.term() < before.term() {
            return Err(self.corrupt(format!(
                "a hard state has invalid term {} after term {}",
                state.term(),
                before.term()
            )));
        }
        Ok(state)
    }

    /// Decodes the record's data as a snapshot record.
    pub(super) fn snapshot(&self) -> Result<walpb::Snapshot, Error> {
        let snapshot: walpb::Snapshot = self.message("a snapshot record")?;
        self.check_index(LogIndex(snapshot.index()))?;
        Ok(snapshot)
    }
}

/// Collects the hard state and entries that [`super::Wal::open`] returns.
#[derive(Default)]
pub(super) struct Collector {
    /// The index and term of the starting snapshot. Entries up to this index are skipped.
    start: (LogIndex, Term),
    pub(super) state: raftpb::HardState,
    /// The consecutive entries that follow the starting snapshot.
    entries: Vec<raftpb::Entry>,
    /// The index of the last entry or snapshot record written.
    pub(super) last: LogIndex,
    /// Whether the record of the starting snapshot has been seen.
    start_found: bool,
    /// Whether `entries` continue the starting snapshot: the log had its entry, or installed it.
    /// A repair may then record the same snapshot again, which replaces nothing.
    continues_start: bool,
    /// Whether the starting snapshot replaces `entries`, unless another entry comes first. That
    /// entry then either replaces them, or shows that a crash has prevented the installation.
    is_replacing: bool,
}

impl Collector {
    /// The result of a replay that began at the snapshot `start`, and reached `end`.
    pub(super) fn into_contents(self, start: &walpb::Snapshot, end: &Tail) -> Contents {
        let (start, metadata) = (start.clone(), end.metadata.clone());
        Contents { start, metadata, hard_state: self.state, entries: self.entries }
    }

    fn take(&mut self, located: Located<'_>) -> Result<(), Error> {
        match located.record.kind {
            Kind::Entry => self.take_entry(&located),
            Kind::State => {
                self.state = located.state(&self.state)?;
                self.install_if_committed();
                Ok(())
            }
            Kind::Snapshot => self.take_snapshot(&located),
            Kind::Crc | Kind::Metadata => Ok(()),
        }
    }

    /// Adds an entry, dropping all entries with the same or a higher index. This also applies to an
    /// entry at or below the snapshot, which etcd skips and so may give raft overwritten entries.
    fn take_entry(&mut self, located: &Located<'_>) -> Result<(), Error> {
        let entry = located.entry()?;
        (self.last, self.is_replacing) = (entry.index(), false);
        if entry.index() <= self.start.0 {
            self.entries.clear();
            self.continues_start = (entry.index(), entry.term()) == self.start;
            return Ok(());
        }
        match usize::try_from(entry.index().0 - self.start.0.0 - 1) {
            Ok(at) if at <= self.entries.len() => {
                self.entries.truncate(at);
                self.entries.push(entry.to_entry());
                Ok(())
            }
            _ => Err(located.corrupt(format!(
                "entry {} follows entry {}",
                entry.index(),
                self.start.0.0 + self.entries.len() as u64
            ))),
        }
    }

    fn take_snapshot(&mut self, located: &Located<'_>) -> Result<(), Error> {
        let snapshot = located.snapshot()?;
        let (index, term) = (LogIndex(snapshot.index()), Term(snapshot.term()));
        self.last = self.last.max(index);
        if index != self.start.0 {
            return Ok(());
        }
        if term != self.start.1 {
            return Err(located.corrupt(format!(
                "the snapshot at index {index} has term {term}, not {}",
                self.start.1
            )));
        }
        self.start_found = true;
        // Entries that continue the snapshot may be acknowledged, and must stay. Do not drop others
        // yet either: if a crash has lost the hard state after this record, the member has gone on
        // with its old log.
        self.is_replacing = !self.continues_start;
        self.install_if_committed();
        Ok(())
    }

    /// The record of a snapshot counts once the commit index has reached it.
    fn install_if_committed(&mut self) {
        if self.start_found && self.state.commit() >= self.start.0.get() {
            self.install();
        }
    }

    /// Drops the entries of a conflicting log that a leader's snapshot has replaced. etcd passes
    /// those stale entries to raft.
    fn install(&mut self) {
        if std::mem::take(&mut self.is_replacing) {
            self.entries.clear();
        }
        self.continues_start = true;
    }
}
