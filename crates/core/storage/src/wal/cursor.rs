//! Reads the committed entries of a WAL while its member appends to it.
//!
//! A WAL also holds entries that were overwritten later. The cursor holds an entry back until one
//! of two records proves that it is final: a hard state that commits it, or an entry of the same
//! term as the member's last applied entry, which by raft's log matching fixes all before it.
//!
//! *Invariants.*
//! 1. The cursor takes no lock and keeps no file open between calls, so it never delays a write or
//!    the removal of a segment.
//! 2. It stops at the last applied entry, so it never reads a record that is still being written.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::{LogIndex, Term};
use proto::raftpb::{Entry, HardState};

use super::error::{Context, Error};
use super::reader::{Frame, Reader};
use super::record::Kind;
use super::replay::Located;
use super::segment::{self, Name};
use crate::disk::{Disk, Open};

/// A position in the WAL of a running member.
#[derive(Clone)]
pub struct Cursor {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The segment and the offset of the next record. `None` if the WAL has no segment.
    next: Option<(Name, u64)>,
    /// The checksum of the last record that was read.
    crc: Option<u32>,
    tail: Tail,
}

/// The entries that were read but not yet passed on. Raft's limit on uncommitted entries bounds it.
#[derive(Clone, Default)]
struct Tail {
    entries: VecDeque<Entry>,
    /// Entries up to this index are final.
    committed: LogIndex,
}

impl Cursor {
    /// Creates a cursor at or before entry `index`, or at the oldest entry if `index` is older.
    pub fn before(disk: Arc<dyn Disk>, dir: &Path, index: LogIndex) -> Result<Self, Error> {
        let names = segment::list(&*disk, dir).context("list", dir)?;
        let name = names.iter().rfind(|name| name.first <= index).or(names.first());
        let next = name.map(|name| (name.clone(), 0));
        Ok(Self { disk, dir: dir.to_owned(), next, crc: None, tail: Tail::default() })
    }

    /// Passes the next committed entries up to `upto` to `visit`, until that returns false.
    /// `applied` is the member's last applied entry, which must not be before `upto`.
    ///
    /// Indexes ascend, but entries may be missing, also at the end: those that a snapshot from the
    /// leader has replaced, and those in segments that were removed.
    pub fn read(
        &mut self,
        applied: (LogIndex, Term),
        upto: LogIndex,
        visit: &mut dyn FnMut(Entry) -> bool,
    ) -> Result<(), Error> {
        assert!(upto <= applied.0, "only applied entries can be read");
        while !self.tail.pass_on(upto, visit) {
            let Some((name, offset)) = self.next.clone() else { break };
            let segment = match segment::open(&*self.disk, &self.dir, &name, Open::Read) {
                Err(error) if is_missing(&error) => break,
                opened => opened?,
            };
            let path = &segment.path;
            let mut reader = Reader::new(&segment).context("read", path)?.starting_at(offset);
            loop {
                match reader.next(self.crc).context("read", path)? {
                    Frame::End => break,
                    Frame::Broken(what) => {
                        return Err(Error::corrupt(path, reader.position(), what));
                    }
                    Frame::Record { offset, record } => {
                        self.tail.take(Located { path, offset, record }, applied)?;
                        self.crc = Some(record.crc);
                    }
                }
                self.next = Some((name.clone(), reader.position()));
                if self.tail.pass_on(upto, visit) {
                    return Ok(());
                }
            }
            let names = segment::list(&*self.disk, &self.dir).context("list", &self.dir)?;
            match names.into_iter().find(|next| next.sequence == name.sequence + 1) {
                Some(next) => self.next = Some((next, 0)),
                None => break,
            }
        }
        Ok(())
    }
}

fn is_missing(error: &Error) -> bool {
    matches!(error, Error::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
}

impl Tail {
    /// Passes on the final entries up to `upto`. Returns true if no more records must be read.
    fn pass_on(&mut self, upto: LogIndex, visit: &mut dyn FnMut(Entry) -> bool) -> bool {
        let last = self.committed.min(upto).get();
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.index() <= last) {
            if !visit(entry) {
                return true;
            }
        }
        self.committed >= upto
    }

    fn take(&mut self, located: Located<'_>, applied: (LogIndex, Term)) -> Result<(), Error> {
        let (index, term) = match located.record.kind {
            Kind::Crc | Kind::Metadata => return Ok(()),
            Kind::State => {
                let commit = located.state(&HardState::default())?.commit();
                self.committed = self.committed.max(LogIndex(commit));
                return Ok(());
            }
            Kind::Entry => {
                let entry = located.entry()?.to_entry();
                while self.entries.pop_back_if(|last| last.index() >= entry.index()).is_some() {}
                let at = (entry.index(), entry.term());
                self.entries.push_back(entry);
                at
            }
            Kind::Snapshot => {
                let snapshot = located.snapshot()?;
                let at = (snapshot.index(), snapshot.term());
                let is_older = self.entries.front().is_some_and(|first| at.0 < first.index());
                if !is_older && !self.entries.iter().any(|it| (it.index(), it.term()) == at) {
                    // The snapshot came from the leader, and replaces a log that may conflict.
                    self.entries.clear();
                }
                at
            }
        };
        if Term(term) == applied.1 && LogIndex(index) <= applied.0 {
            self.committed = self.committed.max(LogIndex(index));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proto::raftpb::ConfState;
    use proto::walpb;

    use super::super::{Options, Wal};
    use super::*;
    use crate::disk::SimDisk;

    struct Log(Arc<dyn Disk>, Wal);

    impl Log {
        fn new(segment_bytes: u64) -> Self {
            let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(0));
            let options = Options { segment_bytes, sync: true };
            let wal = Wal::create(Arc::clone(&disk), Path::new("/w"), Bytes::new(), options);
            Self(disk, wal.unwrap())
        }

        fn append(&mut self, indexes: std::ops::RangeInclusive<u64>, term: u64, commit: u64) {
            let data = Some(Bytes::from(vec![7; 100]));
            let entry = |index| Entry { index, term: Some(term), data: data.clone(), r#type: None };
            let state = HardState { term: Some(term), vote: None, commit: Some(commit) };
            self.1.append(&Vec::from_iter(indexes.map(Some).map(entry)), Some(&state)).unwrap();
            self.1.sync().unwrap();
        }

        fn snapshot(&mut self, index: u64, term: u64) {
            let (index, term, conf_state) = (Some(index), Some(term), Some(ConfState::default()));
            self.1.save_snapshot(&walpb::Snapshot { index, term, conf_state }).unwrap();
            self.1.sync().unwrap();
        }

        fn cursor(&self, index: u64) -> Cursor {
            Cursor::before(Arc::clone(&self.0), Path::new("/w"), LogIndex(index)).unwrap()
        }
    }

    fn read(cursor: &mut Cursor, index: u64, term: u64) -> Vec<(u64, u64)> {
        let mut seen = Vec::new();
        let mut visit = |entry: Entry| {
            seen.push((entry.index(), entry.term()));
            true
        };
        cursor.read((LogIndex(index), Term(term)), LogIndex(index), &mut visit).unwrap();
        seen
    }

    #[test]
    fn overwritten_entries_are_never_passed_on() {
        for segment_bytes in [300, 1 << 20] {
            let mut log = Log::new(segment_bytes);
            log.append(1..=4, 1, 1);
            let mut cursor = log.cursor(1);
            assert_eq!(read(&mut cursor, 2, 1), [(1, 1), (2, 1)]);
            log.append(3..=3, 2, 2);
            log.append(4..=6, 3, 2);
            assert_eq!(read(&mut cursor, 5, 3), [(3, 2), (4, 3), (5, 3)]);
            assert_eq!(read(&mut log.cursor(1), 4, 3), [(1, 1), (2, 1), (3, 2), (4, 3)]);
        }
    }

    #[test]
    fn only_a_snapshot_from_the_leader_drops_entries() {
        let mut log = Log::new(1 << 20);
        log.append(1..=5, 1, 2);
        log.snapshot(2, 1);
        let mut cursor = log.cursor(1);
        log.snapshot(5, 2);
        assert_eq!(read(&mut cursor, 5, 2), [(1, 1), (2, 1)]);
        log.append(6..=7, 2, 5);
        log.snapshot(6, 2);
        assert_eq!(read(&mut cursor, 7, 2), [(6, 2), (7, 2)]);
    }

    #[test]
    fn reading_ends_at_a_removed_segment() {
        let mut log = Log::new(300);
        log.append(1..=3, 1, 3);
        let mut cursor = log.cursor(1);
        assert_eq!(read(&mut cursor, 3, 1).len(), 3);
        log.append(4..=6, 1, 6);
        log.append(7..=9, 1, 9);
        log.snapshot(9, 1);
        log.1.release_to(LogIndex(9)).unwrap();
        let obsolete = log.1.obsolete(1).unwrap();
        assert_eq!(obsolete.len(), 2);
        obsolete.iter().for_each(|path| log.0.remove(path).unwrap());
        assert_eq!(read(&mut cursor, 9, 1), []);
        assert_eq!(read(&mut log.cursor(4), 9, 1), [(7, 1), (8, 1), (9, 1)]);
    }
}
