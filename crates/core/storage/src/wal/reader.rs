//! Reads the frames of one segment and classifies how the segment ends.
//!
//! A log ends cleanly (zeros up to the end of the file), torn (a crash persisted only some sectors
//! of the last unsynced writes), or damaged. A torn end is truncated and damage is rejected, so a
//! wrong classification loses data. Two rules decide:
//!
//! - A disk writes whole sectors, and a new segment is all zeros. So after a torn write, either the
//!   file ends early or at least one sector is zero from the broken record onwards.
//! - A record that becomes valid when one bit is flipped has suffered bit rot. etcd treats some of
//!   these cases as a torn end and drops all later records, even acknowledged ones.
//!
//! *Invariants.* The buffer holds one chunk, or one record whose header agrees with its length. So
//! neither the preallocated space nor an invalid length causes a huge read. Ranges that the file
//! system reports as holes are not read at all.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use base::mutant;

use super::record::{
    self, HEADER_BYTES_MAX, HEADER_READ_MAX, Head, Kind, LENGTH_BYTES, Malformed, Record,
};
use super::segment::Segment;
use crate::crc::wrong_byte;
use crate::disk::File;

/// The size of a sector, which a disk writes atomically.
const SECTOR: u64 = 512;

/// The size of a read, unless a single record is larger.
const CHUNK_BYTES: u64 = 256 * 1024;

/// The most holes that are looked up when checking that unused space is zero.
const STRETCHES_MAX: usize = 64;

/// A block of zeros to compare unused space with.
static ZEROS: [u8; 4096] = [0; 4096];

/// A cursor over the frames of a segment.
pub(super) struct Reader {
    file: Arc<dyn File>,
    len: u64,
    /// The offset of the next frame. A multiple of 8, and at most `len`.
    position: u64,
    /// The buffered part of the file, starting at offset `buffer_start`.
    buffer: Vec<u8>,
    buffer_start: u64,
}

/// The result of reading one frame.
pub(super) enum Frame<'a> {
    /// A valid record.
    Record {
        /// The offset of the record's frame in the segment.
        offset: u64,
        /// The parsed record.
        record: Record<'a>,
    },
    /// A length of zero, or the end of the file.
    End,
    /// An invalid frame, with the reason why it is invalid.
    Broken(&'static str),
}

/// How a segment ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Ending {
    /// Nothing but zeros after the last record.
    Clean,
    /// The last write reached the disk only partially.
    Torn(&'static str),
    /// The segment is invalid in a way that a torn write cannot explain.
    Damaged(&'static str),
}

/// The meaning of a length field.
enum Sizes {
    /// The length is zero, or the file ends here.
    End,
    /// A record and its padding, both within the file.
    Frame { record: u64, padding: u64 },
    /// The frame extends beyond the end of the file.
    Short(&'static str),
    /// The length field has a form that etcd never writes.
    Malformed(&'static str),
}

impl Reader {
    pub(super) fn new(segment: &Segment) -> io::Result<Self> {
        let (len, buffer) = match &segment.converted {
            // The buffer holds all of a converted segment, so its file is never read.
            Some(bytes) => (bytes.len() as u64, bytes.to_vec()),
            None => (segment.file.len()?, Vec::new()),
        };
        Ok(Self { file: Arc::clone(&segment.file), len, position: 0, buffer, buffer_start: 0 })
    }

    /// Continues at `offset`, which an earlier reader of this segment has reached.
    pub(super) fn starting_at(self, offset: u64) -> Self {
        Self { position: offset.min(self.len), ..self }
    }

    /// The offset of the frame that the next call reads.
    pub(super) const fn position(&self) -> u64 {
        self.position
    }

    /// Reads one frame and checks that it continues the checksum chain at `crc`. Pass `None` for
    /// the first record of a log, which starts the chain. Advances only past valid records.
    pub(super) fn next(&mut self, crc: Option<u32>) -> io::Result<Frame<'_>> {
        let offset = self.position;
        let (record, padding) = match self.sizes(offset)? {
            Sizes::End => return Ok(Frame::End),
            Sizes::Frame { record, padding } => (record, padding),
            Sizes::Short(what) | Sizes::Malformed(what) => return Ok(Frame::Broken(what)),
        };
        let start = offset + LENGTH_BYTES;
        // Check the header first, so that a damaged length cannot cause a huge read.
        if let Err(what) = self.head(start, record)? {
            return Ok(Frame::Broken(what));
        }
        let range = self.fill(start, record)?;
        match checked(&self.buffer[range], crc) {
            Err(what) => Ok(Frame::Broken(what)),
            Ok(parsed) => {
                self.position = offset + LENGTH_BYTES + record + padding;
                Ok(Frame::Record { offset, record: parsed })
            }
        }
    }

    /// Reads the length field at `offset`.
    fn sizes(&mut self, offset: u64) -> io::Result<Sizes> {
        let left = self.len - offset;
        if left < LENGTH_BYTES {
            let zero = self.is_zero(offset, self.len)?;
            return Ok(if zero {
                Sizes::End
            } else {
                Sizes::Short("the file ends inside a length field")
            });
        }
        let field = self.length_field(offset)?;
        Ok(match record::split_length(field) {
            _ if field == 0 => Sizes::End,
            Ok((record, padding)) if record + padding <= left - LENGTH_BYTES => {
                Sizes::Frame { record, padding }
            }
            Ok(_) => Sizes::Short("a record is longer than the rest of the file"),
            Err(what) => Sizes::Malformed(what),
        })
    }

    /// Parses the header of the record of `len` bytes at offset `start`.
    fn head(&mut self, start: u64, len: u64) -> io::Result<Result<Head, Malformed>> {
        let first = self.bytes(start, len.min(HEADER_READ_MAX as u64))?;
        Ok(record::parse_head(first, len))
    }

    /// Reads `count` bytes at `offset`. The caller has checked that they are within the file.
    fn bytes(&mut self, offset: u64, count: u64) -> io::Result<&[u8]> {
        let range = self.fill(offset, count)?;
        Ok(&self.buffer[range])
    }

    /// Makes sure that the buffer holds these bytes, and returns their range in it.
    fn fill(&mut self, offset: u64, count: u64) -> io::Result<Range<usize>> {
        let end = self.buffer_start + self.buffer.len() as u64;
        if offset < self.buffer_start || offset + count > end {
            let wanted = count.max(CHUNK_BYTES.min(self.len - offset));
            let wanted = usize::try_from(wanted).unwrap_or(usize::MAX);
            if wanted > self.buffer.len() {
                self.buffer = vec![0; wanted];
            }
            self.buffer.truncate(wanted);
            self.buffer_start = offset;
            self.file.read_exact_at(&mut self.buffer, offset)?;
        }
        let start = (offset - self.buffer_start) as usize;
        Ok(start..start + count as usize)
    }

    /// Classifies the end of the last segment after [`Self::next`] found no valid record. `broken`
    /// is the reason that `next` gave, and `crc` is the checksum of the last valid record.
    pub(super) fn classify(
        &mut self,
        broken: Option<&'static str>,
        crc: u32,
    ) -> io::Result<Ending> {
        mutant!(CutOffDamage if let Some(what) = broken, return Ok(Ending::Torn(what)));
        let offset = self.position;
        // Test this first. A flipped bit can make a length exceed the file, which would pass for a
        // torn end below, and cut off acknowledged entries.
        if self.length_bit_explains(crc)? {
            return Ok(Ending::Damaged("one bit of a length is wrong"));
        }
        match self.sizes(offset)? {
            Sizes::End => self.classify_zero(offset),
            Sizes::Malformed(what) => Ok(Ending::Damaged(what)),
            Sizes::Short(what) => Ok(Ending::Torn(what)),
            Sizes::Frame { record, .. } => {
                self.classify_record(offset, record, crc, broken.unwrap_or("not a record"))
            }
        }
    }

    /// Classifies a length field of zero. Data may follow it only if it belongs to a torn write
    /// whose first sector was lost.
    fn classify_zero(&mut self, offset: u64) -> io::Result<Ending> {
        if self.is_zero(offset, self.len)? {
            return Ok(Ending::Clean);
        }
        let sector_end = self.sector_end(offset);
        Ok(if self.is_zero(offset, sector_end)? {
            Ending::Torn("a record is missing, but later data exists")
        } else {
            Ending::Damaged("data follows the end of the records")
        })
    }

    /// Classifies an invalid record whose length field is well formed.
    fn classify_record(
        &mut self,
        offset: u64,
        record: u64,
        crc: u32,
        broken: &'static str,
    ) -> io::Result<Ending> {
        // Test this first. A value may contain a sector of zeros, so a record with a flipped bit
        // could pass for torn below.
        if self.record_bit_explains(record, crc)? {
            return Ok(Ending::Damaged("one bit of a record is wrong"));
        }
        let end = offset + LENGTH_BYTES + record;
        let mut sector = self.sector_end(offset);
        while sector < end {
            let next = self.sector_end(sector);
            if self.is_zero(sector, next)? {
                return Ok(Ending::Torn(broken));
            }
            sector = next;
        }
        Ok(Ending::Damaged(broken))
    }

    /// Whether nothing but zeros follows the position.
    pub(super) fn rest_is_zero(&mut self) -> io::Result<bool> {
        self.is_zero(self.position, self.len)
    }

    fn length_field(&mut self, offset: u64) -> io::Result<u64> {
        let mut field = [0; 8];
        field.copy_from_slice(self.bytes(offset, LENGTH_BYTES)?);
        Ok(u64::from_le_bytes(field))
    }

    /// The end of the sector that holds `offset`, or of the file.
    fn sector_end(&self, offset: u64) -> u64 {
        ((offset / SECTOR + 1) * SECTOR).min(self.len)
    }

    /// Whether the file is zero from `start` to `end`.
    fn is_zero(&mut self, start: u64, end: u64) -> io::Result<bool> {
        for written in self.written(start, end)? {
            let mut at = written.start;
            while at < written.end {
                let count = (written.end - at).min(CHUNK_BYTES);
                let zero = |block: &[u8]| block == &ZEROS[..block.len()];
                if !self.bytes(at, count)?.chunks(ZEROS.len()).all(zero) {
                    return Ok(false);
                }
                at += count;
            }
        }
        Ok(true)
    }

    /// The parts of `start..end` that are not holes. All holes are looked up before any read,
    /// because the kernel's read-ahead makes holes in the page cache look like data.
    fn written(&self, start: u64, end: u64) -> io::Result<Vec<Range<u64>>> {
        let (mut stretches, mut at) = (Vec::new(), start);
        // The holes of a converted segment's file say nothing about the buffer.
        let is_buffered = self.buffer.len() as u64 == self.len;
        while !is_buffered && end - at > CHUNK_BYTES && stretches.len() < STRETCHES_MAX {
            let hole = self.file.unwritten(at)?;
            let (from, to) = (hole.start.clamp(at, end), hole.end.clamp(at, end));
            if from == to {
                break;
            }
            stretches.push(at..from);
            at = to;
        }
        stretches.push(at..end);
        Ok(stretches)
    }

    /// Whether flipping one bit of the length field makes the current frame valid.
    fn length_bit_explains(&mut self, crc: u32) -> io::Result<bool> {
        let offset = self.position;
        let left = self.len - offset;
        if left < LENGTH_BYTES {
            return Ok(false);
        }
        let field = self.length_field(offset)?;
        for bit in 0..64 {
            let Ok((record, padding)) = record::split_length(field ^ (1 << bit)) else { continue };
            let start = offset + LENGTH_BYTES;
            if record + padding <= left - LENGTH_BYTES
                && self.head(start, record)?.is_ok()
                && checked(self.bytes(start, record)?, Some(crc)).is_ok()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether flipping one bit makes the current record valid. A bit in an all-zero sector does
    /// not count, because a lost write explains that equally well.
    fn record_bit_explains(&mut self, record_bytes: u64, crc: u32) -> io::Result<bool> {
        let start = self.position + LENGTH_BYTES;
        let head_bytes = record_bytes.min(HEADER_READ_MAX as u64);
        let mut head = self.bytes(start, head_bytes)?.to_vec();
        let mut found = None;
        for bit in 0..head.len().min(HEADER_BYTES_MAX) * 8 {
            head[bit / 8] ^= 1 << (bit % 8);
            if let Ok(parsed) = record::parse_head(&head, record_bytes)
                && self.chained(start, record_bytes, parsed, crc)? == parsed.crc
            {
                found = Some(bit / 8);
            }
            head[bit / 8] ^= 1 << (bit % 8);
        }
        if found.is_none()
            && let Ok(parsed) = record::parse_head(&head, record_bytes)
        {
            let difference = self.chained(start, record_bytes, parsed, crc)? ^ parsed.crc;
            let data_bytes = record_bytes as usize - parsed.data_at;
            found = wrong_byte(data_bytes, difference).map(|at| parsed.data_at + at);
        }
        let Some(at) = found else { return Ok(false) };
        let at = start + at as u64;
        let sector = (at / SECTOR * SECTOR).max(self.position);
        let end = self.sector_end(at);
        Ok(!self.is_zero(sector, end)?)
    }

    /// The checksum after the record of `len` bytes at `start`, given the one before it.
    fn chained(&mut self, start: u64, len: u64, head: Head, before: u32) -> io::Result<u32> {
        let data = &self.bytes(start, len)?[head.data_at..];
        Ok(crc32c::crc32c_append(before, data))
    }
}

/// Parses the record in `bytes` and checks that it continues the checksum chain at `crc`.
fn checked(bytes: &[u8], crc: Option<u32>) -> Result<Record<'_>, &'static str> {
    let record = record::parse(bytes)?;
    mutant!(SkipChecksum, return Ok(record));
    match crc {
        None if record.kind != Kind::Crc => Err("a log does not begin with a checksum"),
        Some(before) if record.chained(before) != record.crc => {
            Err("the checksum of a record does not match")
        }
        _ => Ok(record),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checksum_locates_a_wrong_bit() {
        arbtest::arbtest(|u| {
            let mut data: Vec<u8> = u.arbitrary()?;
            if data.is_empty() {
                return Ok(());
            }
            let before: u32 = u.arbitrary()?;
            let right = crc32c::crc32c_append(before, &data);
            let at = u.choose_index(data.len())?;
            data[at] ^= 1 << u.int_in_range(0..=7)?;
            let wrong = crc32c::crc32c_append(before, &data);
            assert_eq!(wrong_byte(data.len(), right ^ wrong), Some(at));
            Ok(())
        });
    }
}
