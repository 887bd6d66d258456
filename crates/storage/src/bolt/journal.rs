//! The file with the checksums of a database's pages: what a process knows of the pages that others
//! wrote.
//!
//! ```text
//!  magic │ all sums, stamp t │ commit t+1: its pages, stamp t+1 │ commit t+2 .. │
//!                                     length u32 | crc u32 | stamp u64 | runs ..
//!                                     run: first page u64 | count u32 | sum u32 ..
//! ```
//!
//! A stamp names the state after the commit: it is the digest of its meta page combined with the
//! checksum of its root page, which the meta page has, too. Sums are used up to the record with the
//! stamp of the state that is opened, and only if there is one. A meta page that bbolt wrote has no
//! root sum, so it has another stamp even when its fields are equal by chance. Then all sums are
//! unknown and are taken from the pages that are there.
//!
//! *Invariants.*
//! 1. A record is written before the meta page with its stamp. So a killed process leaves the sums
//!    of the state that the next one opens, whichever that is.
//! 2. The file is never longer than twice its beginning and [`GROWTH_BYTES_MAX`], and a commit.
//!
//! *Absent.* Syncs: after a power loss the end may be missing, and with it the stamp. Errors: a
//! database goes on without the file, and begins it again later.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::meta::Meta;
use super::page::{PageId, u32_at, u64_at};
use super::sums::Sums;
use crate::disk::{Disk, File, Open};

/// Begins the file. Another version of the format gets another one.
const MAGIC: [u8; 8] = *b"quorsum1";
/// Bytes of a record before its runs: length, checksum, stamp.
const HEAD: usize = 16;
/// Bytes of a run before its sums.
const RUN: usize = 12;
/// Sums in one record; the sums of more pages are several, of which only the last has a stamp.
const SUMS_MAX: usize = 1 << 14;
/// Each sum may be a run of its own.
const RECORD_BYTES_MAX: usize = HEAD + SUMS_MAX * (RUN + 4);
/// What a file may grow by beside its own length at the beginning before it is written anew.
const GROWTH_BYTES_MAX: u64 = 1 << 20;
/// Commits without the file after it could not be written, since the disk was full, say.
const RETRY_COMMITS: u32 = 64;

/// The pages of a commit with their sums, ascending.
pub(super) type PageSums = Vec<(PageId, u32)>;

/// The state that a record belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stamp(u64);

impl Stamp {
    /// More follows before there is a complete state.
    const NONE: Self = Self(0);

    /// The stamp of a state whose meta page has that checksum of the root page, or 0 for none.
    pub(super) fn new(meta: &Meta, root_sum: u32) -> Self {
        Self((meta.digest() ^ u64::from(root_sum)).max(1))
    }
}

/// Reads the sums of the state with that stamp, which ends at page `end`. Returns `None` when the
/// file does not have them or cannot be read: a database opens without it.
pub(super) fn read(disk: &dyn Disk, path: &Path, stamp: Stamp, end: u64) -> Option<Sums> {
    let file = disk.open(path, Open::Read).ok()?;
    let upto = find(&*file, stamp).ok()??;
    let (mut records, sums) = (Records::new(&*file).ok()?, Sums::default());
    while records.offset < upto {
        records.advance().ok()??;
        // Pages of earlier states may have been cut off since.
        records.runs(|first, run| {
            let pages = end.saturating_sub(first.0).min(run.len() as u64);
            sums.set(first, run.into_iter().take(pages as usize));
        });
    }
    Some(sums)
}

/// The file of a database that is written to.
pub(super) struct Journal {
    disk: Arc<dyn Disk>,
    pub(super) path: PathBuf,
    /// The file, once this process has begun it.
    file: Option<Arc<dyn File>>,
    len: u64,
    /// Its length after which it is begun again.
    len_max: u64,
    /// See [`GROWTH_BYTES_MAX`]; less in tests.
    pub(super) growth_max: u64,
    /// Commits until it is tried again.
    pause: u32,
}

impl Journal {
    pub(super) fn new(disk: Arc<dyn Disk>, path: PathBuf) -> Self {
        Self { disk, path, file: None, len: 0, len_max: 0, growth_max: GROWTH_BYTES_MAX, pause: 0 }
    }

    /// Begins the file with the sums of a state that ends at page `end`. If that fails, the next
    /// commit tries again.
    pub(super) fn start(&mut self, stamp: Stamp, end: u64, sums: &Sums) {
        self.file = self.begin(stamp, end, sums).ok();
    }

    /// Notes the pages of a commit that leads from one state to the next. `sums` are those of the
    /// state before, which ends at page `end`.
    pub(super) fn append(
        &mut self,
        (before, end, sums): (Stamp, u64, &Sums),
        after: Stamp,
        pages: &[(PageId, u32)],
    ) {
        if self.pause > 0 {
            self.pause -= 1;
            return;
        }
        let written = match &self.file {
            Some(file) if self.len <= self.len_max => Ok(Arc::clone(file)),
            _ => self.begin(before, end, sums),
        };
        let written = written.and_then(|file| {
            let mut rest = pages;
            loop {
                let (part, next) = rest.split_at(rest.len().min(SUMS_MAX));
                let bytes = record(if next.is_empty() { after } else { Stamp::NONE }, part);
                file.write_all_at(&bytes, self.len)?;
                self.len += bytes.len() as u64;
                if next.is_empty() {
                    return Ok(file);
                }
                rest = next;
            }
        });
        match written {
            Ok(file) => self.file = Some(file),
            Err(_) => {
                self.file = None;
                self.pause = RETRY_COMMITS;
            }
        }
    }

    /// Writes all sums to a new file, which then takes the place of the old one.
    fn begin(&mut self, stamp: Stamp, end: u64, sums: &Sums) -> io::Result<Arc<dyn File>> {
        let mut name = OsString::from(&self.path);
        name.push(".tmp");
        let new = PathBuf::from(name);
        let file = self.disk.open(&new, Open::Truncate)?;
        let written = write_all(&*file, stamp, end, sums).and_then(|len| {
            self.disk.rename(&new, &self.path)?;
            Ok(len)
        });
        if written.is_err() {
            // It takes space that others may need; a later attempt empties it otherwise.
            drop(self.disk.remove(&new));
        }
        self.len = written?;
        self.len_max = 2 * self.len + self.growth_max;
        Ok(file)
    }
}

/// Writes the sums of all pages before `end`; the length of the file.
fn write_all(file: &dyn File, stamp: Stamp, end: u64, sums: &Sums) -> io::Result<u64> {
    file.write_all_at(&MAGIC, 0)?;
    let (mut len, mut first) = (MAGIC.len() as u64, 0);
    while first < end {
        let pages = (end - first).min(SUMS_MAX as u64);
        let part: PageSums =
            (first..).map(PageId).zip(sums.get(PageId(first), pages as usize)).collect();
        first += pages;
        let bytes = record(if first == end { stamp } else { Stamp::NONE }, &part);
        file.write_all_at(&bytes, len)?;
        len += bytes.len() as u64;
    }
    Ok(len)
}

/// A record of these pages, which are ascending.
fn record(stamp: Stamp, pages: &[(PageId, u32)]) -> Vec<u8> {
    let mut bytes = vec![0; HEAD];
    bytes[8..HEAD].copy_from_slice(&stamp.0.to_le_bytes());
    for run in pages.chunk_by(|(one, _), (next, _)| one.0 + 1 == next.0) {
        bytes.extend_from_slice(&run[0].0.0.to_le_bytes());
        bytes.extend_from_slice(&(run.len() as u32).to_le_bytes());
        run.iter().for_each(|(_, sum)| bytes.extend_from_slice(&sum.to_le_bytes()));
    }
    let len = bytes.len() as u32;
    bytes[..4].copy_from_slice(&len.to_le_bytes());
    let crc = crc32c::crc32c(&bytes[8..]);
    bytes[4..8].copy_from_slice(&crc.to_le_bytes());
    bytes
}

/// Where the last record with that stamp ends.
fn find(file: &dyn File, stamp: Stamp) -> io::Result<Option<u64>> {
    let mut records = Records::new(file)?;
    let mut found = None;
    while let Some(at) = records.advance()? {
        if at == stamp {
            found = Some(records.offset);
        }
    }
    Ok(found)
}

/// Reads a file record by record, up to the first that is not one.
struct Records<'a> {
    file: &'a dyn File,
    len: u64,
    /// Where the next record begins.
    offset: u64,
    record: Vec<u8>,
}

impl<'a> Records<'a> {
    fn new(file: &'a dyn File) -> io::Result<Self> {
        let mut magic = [0; MAGIC.len()];
        let len = file.len()?;
        if len >= magic.len() as u64 {
            file.read_exact_at(&mut magic, 0)?;
        }
        // A file of something else has no records.
        let len = if magic == MAGIC { len } else { 0 };
        Ok(Self { file, len, offset: MAGIC.len() as u64, record: Vec::new() })
    }

    /// The stamp of the next record.
    fn advance(&mut self) -> io::Result<Option<Stamp>> {
        if self.offset + HEAD as u64 > self.len {
            return Ok(None);
        }
        self.record.resize(HEAD, 0);
        self.file.read_exact_at(&mut self.record, self.offset)?;
        let len = u32_at(&self.record, 0) as usize;
        if !(HEAD..=RECORD_BYTES_MAX).contains(&len) || self.offset + len as u64 > self.len {
            return Ok(None);
        }
        self.record.resize(len, 0);
        self.file.read_exact_at(&mut self.record[HEAD..], self.offset + HEAD as u64)?;
        if crc32c::crc32c(&self.record[8..]) != u32_at(&self.record, 4) {
            return Ok(None);
        }
        self.offset += len as u64;
        Ok(Some(Stamp(u64_at(&self.record, 8))))
    }

    /// Hands out the runs of the record that was read last.
    fn runs(&self, mut f: impl FnMut(PageId, Vec<u32>)) {
        let mut rest = &self.record[HEAD..];
        while rest.len() >= RUN {
            let (first, count) = (u64_at(rest, 0), u32_at(rest, 8) as usize);
            let Some(sums) = rest.get(RUN..RUN + count * 4) else { return };
            f(PageId(first), sums.chunks_exact(4).map(|sum| u32_at(sum, 0)).collect());
            rest = &rest[RUN + count * 4..];
        }
    }
}
