//! The checksum file, which stores the checksums of the database's pages across restarts.
//!
//! ```text
//!  magic │ all sums, tag t │ commit t+1: its pages, tag t+1 │ commit t+2 .. │
//!                                   length u32 | crc u32 | tag u64 | runs ..
//!                                   run: first page u64 | count u32 | sum u32 ..
//! ```
//!
//! A tag identifies the state after a commit. It combines the digest of the meta page with the
//! checksum of the root page, which is also stored in the meta page. Opening a database loads the
//! records up to the one tagged with the opened state. If no record has that tag, the checksums
//! are recomputed from the pages. A meta page written by bbolt has no root checksum, so its tag
//! differs even if its fields match by chance.
//!
//! *Invariants.*
//! 1. A record is written before the meta page with its tag. So after a process is killed, the
//!    file has the checksums of whichever state is opened next.
//! 2. The file is at most twice its initial size plus [`GROWTH_BYTES_MAX`] plus one commit.
//!
//! *Absent.* Syncs: a power loss may lose the last records and their tag. Error reporting: after
//! a write error the database continues without the file and recreates it later.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::meta::Meta;
use super::page::{PageId, u32_at, u64_at};
use super::sums::Sums;
use crate::disk::{Disk, File, Open, with_suffix};

/// The first bytes of the checksum file. A new format version needs a new value.
const MAGIC: [u8; 8] = *b"quorsum1";
/// The size of a record header: length, CRC and tag.
const HEAD: usize = 16;
/// The size of a run header: first page and count.
const RUN: usize = 12;
/// The most checksums per record. A larger commit is split; only its last record has a tag.
const SUMS_MAX: usize = 1 << 14;
/// The size of the largest record, in which every checksum is a separate run.
const RECORD_BYTES_MAX: usize = HEAD + SUMS_MAX * (RUN + 4);
/// The checksum file is rewritten when it exceeds twice its initial size by this many bytes.
const GROWTH_BYTES_MAX: u64 = 1 << 20;
/// The number of commits that skip the checksum file after a write error, such as a full disk.
const RETRY_COMMITS: u32 = 64;

/// The pages of a commit and their checksums, in page order.
pub(super) type PageSums = Vec<(PageId, u32)>;

/// Identifies the database state that a record of checksums belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Tag(u64);

impl Tag {
    /// Marks a record that the next record continues.
    const NONE: Self = Self(0);

    /// Computes the tag of a state. `root_sum` is the root checksum in its meta page, or 0.
    pub(super) fn new(meta: &Meta, root_sum: u32) -> Self {
        Self((meta.digest() ^ u64::from(root_sum)).max(1))
    }
}

/// Reads the checksums of the state with `tag`, whose high-water mark is `end`. Returns `None` if
/// the file lacks that state or is unreadable; the database can be opened without it.
pub(super) fn read(disk: &dyn Disk, path: &Path, tag: Tag, end: u64) -> Option<Sums> {
    let file = disk.open(path, Open::Read).ok()?;
    let upto = find(&*file, tag).ok()??;
    let (mut records, sums) = (Records::new(&*file).ok()?, Sums::default());
    while records.offset < upto {
        records.advance().ok()??;
        // Skip pages of earlier states that have since been truncated away.
        records.runs(|first, run| {
            let pages = end.saturating_sub(first.0).min(run.len() as u64);
            sums.set(first, run.into_iter().take(pages as usize));
        });
    }
    Some(sums)
}

/// The writer of the checksum file.
pub(super) struct Journal {
    disk: Arc<dyn Disk>,
    pub(super) path: PathBuf,
    /// The open file, once this process has created it.
    file: Option<Arc<dyn File>>,
    len: u64,
    /// The length above which the file is rewritten from scratch.
    len_max: u64,
    /// Normally [`GROWTH_BYTES_MAX`]. Tests use a smaller value.
    pub(super) growth_max: u64,
    /// The number of commits to skip before retrying after a write error.
    pause: u32,
}

impl Journal {
    pub(super) fn new(disk: Arc<dyn Disk>, path: PathBuf) -> Self {
        Self { disk, path, file: None, len: 0, len_max: 0, growth_max: GROWTH_BYTES_MAX, pause: 0 }
    }

    /// Recreates the file with the checksums of a state whose high-water mark is `end`. If that
    /// fails, the next commit retries.
    pub(super) fn start(&mut self, tag: Tag, end: u64, sums: &Sums) {
        self.file = self.begin(tag, end, sums).ok();
    }

    /// Appends the page checksums of the commit from state `before` to state `after`. `sums` and
    /// the high-water mark `end` describe `before`, in case the file has to be recreated.
    pub(super) fn append(
        &mut self,
        (before, end, sums): (Tag, u64, &Sums),
        after: Tag,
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
                let bytes = record(if next.is_empty() { after } else { Tag::NONE }, part);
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

    /// Writes all checksums to a temporary file and renames it over the old file.
    fn begin(&mut self, tag: Tag, end: u64, sums: &Sums) -> io::Result<Arc<dyn File>> {
        let new = with_suffix(&self.path, ".tmp");
        let file = self.disk.open(&new, Open::Truncate)?;
        let written = write_all(&*file, tag, end, sums).and_then(|len| {
            self.disk.rename(&new, &self.path)?;
            Ok(len)
        });
        if written.is_err() {
            // Free the space now. If the removal fails, the next attempt truncates the file.
            drop(self.disk.remove(&new));
        }
        self.len = written?;
        self.len_max = 2 * self.len + self.growth_max;
        Ok(file)
    }
}

/// Writes the checksums of all pages below `end` and returns the file length.
fn write_all(file: &dyn File, tag: Tag, end: u64, sums: &Sums) -> io::Result<u64> {
    file.write_all_at(&MAGIC, 0)?;
    let (mut len, mut first) = (MAGIC.len() as u64, 0);
    while first < end {
        let pages = (end - first).min(SUMS_MAX as u64);
        let part: PageSums =
            (first..).map(PageId).zip(sums.get(PageId(first), pages as usize)).collect();
        first += pages;
        let bytes = record(if first == end { tag } else { Tag::NONE }, &part);
        file.write_all_at(&bytes, len)?;
        len += bytes.len() as u64;
    }
    Ok(len)
}

/// Encodes one record. `pages` must be sorted by page number.
fn record(tag: Tag, pages: &[(PageId, u32)]) -> Vec<u8> {
    let mut bytes = vec![0; HEAD];
    bytes[8..HEAD].copy_from_slice(&tag.0.to_le_bytes());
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

/// Returns the end offset of the last record with `tag`.
fn find(file: &dyn File, tag: Tag) -> io::Result<Option<u64>> {
    let mut records = Records::new(file)?;
    let mut found = None;
    while let Some(at) = records.advance()? {
        if at == tag {
            found = Some(records.offset);
        }
    }
    Ok(found)
}

/// Reads the checksum file record by record, stopping at the first invalid record.
struct Records<'a> {
    file: &'a dyn File,
    len: u64,
    /// The offset of the next record.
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
        // A file with the wrong magic number is treated as empty.
        let len = if magic == MAGIC { len } else { 0 };
        Ok(Self { file, len, offset: MAGIC.len() as u64, record: Vec::new() })
    }

    /// Reads the next record and returns its tag.
    fn advance(&mut self) -> io::Result<Option<Tag>> {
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
        Ok(Some(Tag(u64_at(&self.record, 8))))
    }

    /// Calls `f` with the first page and the checksums of each run in the current record.
    fn runs(&self, mut f: impl FnMut(PageId, Vec<u32>)) {
        let mut rest = &self.record[HEAD..];
        while rest.len() >= RUN {
            let (first, count) = (u64_at(rest, 0), u32_at(rest, 8) as usize);
            let Some(sums) = rest.get(RUN..RUN + count * 4) else { return };
            f(PageId(first), sums.as_chunks::<4>().0.iter().map(|sum| u32_at(sum, 0)).collect());
            rest = &rest[RUN + count * 4..];
        }
    }
}
