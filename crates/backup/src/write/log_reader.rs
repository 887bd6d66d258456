//! Reads consecutive committed entries from the WAL, and tracks their position.

use std::path::Path;
use std::sync::Arc;

use base::{LogIndex, Term};
use proto::raftpb::Entry;
use storage::disk::Disk;
use storage::wal::{self, Cursor};

use crate::name::{Position, Tracker};

/// A reader of a WAL, which may be in use.
pub struct LogReader {
    cursor: Cursor,
    tracker: Tracker,
}

impl LogReader {
    /// Opens the WAL in `dir` after entry `index`. `applied` is the index and the term of a
    /// committed entry that the WAL holds, at or after `index`.
    pub fn after(
        disk: Arc<dyn Disk>,
        dir: &Path,
        index: LogIndex,
        applied: (LogIndex, Term),
    ) -> Result<Self, wal::Error> {
        let mut cursor = Cursor::before(disk, dir, index)?;
        let mut tracker = Tracker::default();
        cursor.read(applied, index, &mut |entry| {
            if entry.index() != tracker.index().next().get() {
                tracker = Tracker::default();
            }
            tracker.advance(entry);
            true
        })?;
        if tracker.index() != index {
            tracker = Tracker::at(Position { index, digest: 0 });
        }
        Ok(Self { cursor, tracker })
    }

    /// The position of the last entry that was read. Its digest is 0 if the WAL does not show it.
    pub fn position(&mut self) -> Position {
        self.tracker.position()
    }

    /// Takes the digest of the current position from the backup, where the WAL does not show it.
    pub(super) fn assume(&mut self, position: Position) {
        if self.position().digest == 0 {
            self.tracker = Tracker::at(position);
        }
    }

    /// Passes the entries up to `applied` to `visit`, until that returns false. Returns false if
    /// the WAL lacks the next entry; the reader is then unusable.
    pub(super) fn read(
        &mut self,
        applied: (LogIndex, Term),
        visit: &mut dyn FnMut(&Entry) -> bool,
    ) -> Result<bool, wal::Error> {
        let (tracker, mut is_paused) = (&mut self.tracker, false);
        self.cursor.read(applied, applied.0, &mut |entry| {
            if entry.index() != tracker.index().next().get() {
                return false;
            }
            is_paused = !visit(&entry);
            tracker.advance(entry);
            !is_paused
        })?;
        Ok(is_paused || tracker.index() == applied.0)
    }
}
