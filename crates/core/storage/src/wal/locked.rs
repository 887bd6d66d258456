//! A WAL that has been locked and read, but not yet modified.
//!
//! Callers validate the WAL against the database at this stage. Opening it for appends truncates a
//! torn end and preallocates segments, which must not happen to a WAL that is then rejected.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::LogIndex;
use proto::walpb;

use super::error::Error;
use super::etcd2;
use super::record::Encoder;
use super::replay::{self, Tail};
use super::segment::{self, Segment};
use super::{Contents, Opened, Options, Wal, repair};
use crate::disk::{Disk, Open};

/// A WAL that is locked and has been read, but is not yet open for appends.
pub struct Locked {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    segments: Vec<Segment>,
    contents: Contents,
    end: Tail,
    /// The index of the last entry, or of a later snapshot.
    last: LogIndex,
}

impl Locked {
    /// Locks and reads the segments in `dir` that hold the records after the snapshot `at`.
    pub fn read(disk: Arc<dyn Disk>, dir: &Path, at: &walpb::Snapshot) -> Result<Self, Error> {
        let index = LogIndex(at.index());
        let (segments, read, end) = replay::collect(&*disk, dir, at, Open::Write)?;
        let Some(tail) = segments.last() else {
            return Err(Error::NoSegment { dir: dir.to_owned(), index });
        };
        let last = read.last.max(index);
        // A hard state follows the entries that it commits, so no torn write explains this. The
        // member would start without committed entries.
        if LogIndex(read.state.commit()) > last {
            let what = format!("commit index {} but the last entry is {last}", read.state.commit());
            return Err(Error::corrupt(&tail.path, end.offset, what));
        }
        let contents = read.into_contents(at, &end);
        Ok(Self { disk, dir: dir.to_owned(), segments, contents, end, last })
    }

    /// The records that were read.
    pub const fn contents(&self) -> &Contents {
        &self.contents
    }

    /// Opens the WAL for appends: truncates a torn end and makes the records read durable.
    pub fn open(self, options: Options) -> Result<Opened, Error> {
        let Self { disk, dir, mut segments, contents, end, last } = self;
        let Contents { metadata, hard_state, entries, .. } = contents;
        // Remove spare segments first: on a full disk, the copy of a torn segment needs the space.
        segment::remove_spares(&*disk, &dir)?;
        for segment in &mut segments {
            etcd2::replace(&*disk, &dir, segment)?;
        }
        let mut repaired = None;
        if let Some(tail) = segments.last() {
            // Cut off the torn bytes instead of overwriting them. Leftovers behind the new records
            // could look like damage at the next start.
            if let Some(reason) = end.torn {
                repaired = Some(repair::truncate_torn(&*disk, &dir, tail, end.offset, reason)?);
            }
            repair::reserve_rest(tail, options.segment_bytes)?;
            if options.sync {
                repair::write_again(tail, end.offset)?;
            }
        }
        let mut wal = Wal {
            disk,
            dir,
            options,
            metadata: end.metadata,
            state: hard_state,
            last,
            segments: segments.into(),
            offset: end.offset,
            encoder: Encoder::new(end.crc),
            unsynced: true,
            spare: None,
            spares: 0,
            stopped: false,
        };
        wal.settle()?;
        wal.prepare_spare();
        Ok(Opened { wal, metadata, hard_state, entries, repaired })
    }
}
