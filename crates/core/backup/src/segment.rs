//! The content of a log segment.
//!
//! ```text
//!  "QUORATEB" format timeline from to | block ... | SHA-256 of all that
//!  block:   compressed length, plain length, an LZ4 block of records
//!  record:  1, length, raftpb.Entry   or   2, index, revision, time   or   3, learners
//! ```
//!
//! *Invariants.*
//! 1. Blocks are independent, so segments are merged by concatenating their blocks.
//! 2. A mark comes before the entries that it covers, so a reader knows the time of an entry before
//!    it applies the entry.
//! 3. A mark with index 0 covers no entry. Its time is the lower bound for the next mark's entries.

use aws_lc_rs::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use base::{LogIndex, Revision};
use bytes::{Buf as _, BufMut as _, Bytes};
use prost::Message as _;
use prost::encoding::{decode_varint, encode_varint};
use proto::raftpb::Entry;

use crate::FORMAT;
use crate::name::{Segment, TimelineId};

const MAGIC: &[u8; 8] = b"QUORATEB";

/// A block is closed once its records have this size.
const BLOCK_BYTES: usize = 256 << 10;

/// LZ4 cannot compress by more than this factor.
const COMPRESSION_MAX: usize = 255;

const ENTRY: u8 = 1;
const MARK: u8 = 2;
const LEARNERS_MAX: u8 = 3;

/// A record of a segment.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Record {
    /// The next log entry.
    Entry(Entry),
    /// The following entries up to `index` were applied at this time, and led to `revision`.
    Mark { index: LogIndex, revision: Revision, time_ms: u64 },
    /// The entries of the next mark were applied late, and may be as old as this time.
    Earliest(u64),
    /// The following entries were applied with this `--max-learners`.
    LearnersMax(u64),
}

/// Encodes and compresses records.
#[derive(Debug, Default)]
pub(crate) struct Encoder {
    blocks: Vec<u8>,
    /// The records of the open block.
    records: Vec<u8>,
}

impl Encoder {
    pub(crate) fn entry(&mut self, entry: &Entry) {
        self.records.push(ENTRY);
        encode_varint(entry.encoded_len() as u64, &mut self.records);
        entry.encode_raw(&mut self.records);
        if self.records.len() >= BLOCK_BYTES {
            self.close_block();
        }
    }

    pub(crate) fn mark(&mut self, index: LogIndex, revision: Revision, time_ms: u64) {
        self.records.push(MARK);
        for number in [index.get(), revision.get().cast_unsigned(), time_ms] {
            encode_varint(number, &mut self.records);
        }
    }

    pub(crate) fn earliest(&mut self, time_ms: u64) {
        self.mark(LogIndex(0), Revision(0), time_ms);
    }

    pub(crate) fn max_learners(&mut self, count: u64) {
        self.records.push(LEARNERS_MAX);
        encode_varint(count, &mut self.records);
    }

    /// The size of the closed blocks.
    pub(crate) fn len(&self) -> usize {
        self.blocks.len()
    }

    fn close_block(&mut self) {
        let compressed = lz4_flex::block::compress(&self.records);
        encode_varint(compressed.len() as u64, &mut self.blocks);
        encode_varint(self.records.len() as u64, &mut self.blocks);
        self.blocks.extend_from_slice(&compressed);
        self.records.clear();
    }

    /// Returns the blocks, for [`seal`].
    pub(crate) fn finish(mut self) -> Vec<u8> {
        if !self.records.is_empty() {
            self.close_block();
        }
        self.blocks
    }
}

fn header(timeline: TimelineId, segment: &Segment) -> Vec<u8> {
    let mut header = MAGIC.to_vec();
    header.put_u32(FORMAT);
    let Segment { from, to, .. } = segment;
    for number in [timeline.0, from.index.get(), from.digest, to.index.get(), to.digest] {
        header.put_u64(number);
    }
    header
}

/// Builds the content of a segment from its blocks.
pub(crate) fn seal(timeline: TimelineId, segment: &Segment, blocks: &[u8]) -> Vec<u8> {
    let mut content = header(timeline, segment);
    content.reserve_exact(blocks.len() + SHA256_OUTPUT_LEN);
    content.extend_from_slice(blocks);
    let sum = digest(&SHA256, &content);
    content.extend_from_slice(sum.as_ref());
    content
}

/// The records of a segment, decompressed one block at a time.
pub(crate) struct Decoder {
    blocks: Bytes,
    records: Bytes,
    /// The index of the last entry that was returned, and of the segment's last entry.
    index: LogIndex,
    last: LogIndex,
    /// The index up to which the last mark covers entries.
    marked: LogIndex,
}

/// What is wrong with a segment.
pub(crate) type Malformed = &'static str;

impl Decoder {
    /// Verifies the checksum, and that the content belongs to the name `segment`.
    pub(crate) fn open(
        timeline: TimelineId,
        segment: &Segment,
        content: Bytes,
    ) -> Result<Self, Malformed> {
        let header = header(timeline, segment);
        let end = content.len().checked_sub(SHA256_OUTPUT_LEN).filter(|end| *end >= header.len());
        let end = end.ok_or("it is truncated")?;
        if digest(&SHA256, &content[..end]).as_ref() != &content[end..] {
            return Err("its checksum does not match, so it was truncated or altered");
        }
        if !content.starts_with(&header) {
            return Err("its content belongs to another name or to a newer format");
        }
        let (index, last) = (segment.from.index, segment.to.index);
        let blocks = content.slice(header.len()..end);
        Ok(Self { blocks, records: Bytes::new(), index, last, marked: index })
    }

    /// Returns the next record, or `None` after the last entry.
    pub(crate) fn next(&mut self) -> Result<Option<Record>, Malformed> {
        while self.records.is_empty() {
            if self.blocks.is_empty() {
                return if self.index == self.last { Ok(None) } else { Err("it lacks entries") };
            }
            self.records = self.decompress().ok_or("a block cannot be decompressed")?;
        }
        let record = self.decode().ok_or("a record cannot be decoded")?;
        match &record {
            Record::LearnersMax(_) | Record::Earliest(_) => {}
            Record::Mark { index, .. } => self.marked = *index,
            Record::Entry(entry) => {
                let is_expected = self.index < self.last.min(self.marked);
                if !is_expected || entry.index() != self.index.next().get() {
                    return Err("its entries are out of order");
                }
                self.index = self.index.next();
            }
        }
        Ok(Some(record))
    }

    fn decompress(&mut self) -> Option<Bytes> {
        let compressed = length(&mut self.blocks)?;
        let plain = length(&mut self.blocks)?;
        let compressed = take(&mut self.blocks, compressed)?;
        if plain > compressed.len().saturating_mul(COMPRESSION_MAX) {
            return None;
        }
        let mut records = vec![0; plain];
        let written = lz4_flex::block::decompress_into(&compressed, &mut records).ok()?;
        (written == plain).then(|| records.into())
    }

    fn decode(&mut self) -> Option<Record> {
        let records = &mut self.records;
        match records.try_get_u8().ok()? {
            ENTRY => {
                let length = length(records)?;
                Entry::decode(take(records, length)?).ok().map(Record::Entry)
            }
            MARK => {
                let mut number = || decode_varint(records).ok();
                let (index, revision) = (LogIndex(number()?), Revision(number()?.cast_signed()));
                let time_ms = number()?;
                Some(match index {
                    LogIndex(0) => Record::Earliest(time_ms),
                    _ => Record::Mark { index, revision, time_ms },
                })
            }
            LEARNERS_MAX => decode_varint(records).ok().map(Record::LearnersMax),
            _ => None,
        }
    }
}

fn length(bytes: &mut Bytes) -> Option<usize> {
    decode_varint(bytes).ok()?.try_into().ok()
}

fn take(bytes: &mut Bytes, length: usize) -> Option<Bytes> {
    (length <= bytes.len()).then(|| bytes.split_to(length))
}
