//! Encodes and decodes WAL records and their frames, without any I/O.
//!
//! ```text
//!  8 bytes LE   1          1   1..5     1   1..     n     0..7
//! +-----------+-----------+-------------+-----------+-----+------+
//! | length    | 08 kind   | 10 crc      | 1a n      | data| zeros|
//! +-----------+-----------+-------------+-----------+-----+------+
//!  low 56 bits: bytes of the record; top byte: 0, or 0x80 | number of padding zeros
//! ```
//!
//! The checksum is a chain: the CRC-32C of the data of all records so far, across segments. It
//! covers only the data, so the other fields are parsed strictly in the one form that etcd writes.
//! Otherwise a record with a damaged type could pass for a different record.
//!
//! *Contract.* `server/storage/wal/{encoder,decoder}.go` of etcd v3.7.1.

use base::{LogIndex, Term};
use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};
use proto::raftpb;

/// The size of the length field that precedes each record.
pub(super) const LENGTH_BYTES: u64 = 8;

/// Every frame starts at a multiple of this many bytes.
pub(super) const ALIGNMENT: u64 = 8;

/// A payload of at least this size is written from its own memory, without a copy.
const SHARED_BYTES_MIN: usize = 2048;

const TAG_KIND: u8 = 0x08;
const TAG_CRC: u8 = 0x10;
const TAG_DATA: u8 = 0x1a;

/// The protobuf tags of an entry's fields, in order: type, term, index and data.
const ENTRY_TAGS: [u8; 4] = [0x08, 0x10, 0x18, 0x22];

/// The maximum size of a record header: the tagged type, checksum and data length.
pub(super) const HEADER_BYTES_MAX: usize = 2 + 6 + 11;

/// The maximum size of a record header with overlong varints, which the reader accepts.
pub(super) const HEADER_READ_MAX: usize = 3 * (1 + 10);

/// The kind of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// An `etcdserverpb.Metadata` with the member ID and the cluster ID.
    Metadata = 1,
    /// A `raftpb.Entry` of the raft log.
    Entry = 2,
    /// A `raftpb.HardState`: term, vote and commit index.
    State = 3,
    /// A record without data that carries the final checksum of the previous segment.
    Crc = 4,
    /// A `walpb.Snapshot`, which marks the entries up to its index as no longer needed.
    Snapshot = 5,
}

/// A parsed record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Record<'a> {
    pub(super) kind: Kind,
    pub(super) crc: u32,
    /// The record's data. Always empty in a record of kind [`Kind::Crc`].
    pub(super) data: &'a [u8],
}

impl Record<'_> {
    /// The checksum after this record, given the one before it. Equal to `crc` when it is valid.
    pub(super) fn chained(&self, before: u32) -> u32 {
        crc32c::crc32c_append(before, self.data)
    }
}

/// The reason why bytes are not a valid record.
pub(super) type Malformed = &'static str;

/// Decodes a length field into the record size and the padding size.
pub(super) fn split_length(field: u64) -> Result<(u64, u64), Malformed> {
    let (record, top) = (field & ((1 << 56) - 1), field >> 56);
    let padding = record.next_multiple_of(ALIGNMENT) - record;
    let announced = if padding == 0 { 0 } else { 0x80 | padding };
    if record == 0 {
        return Err("the length of a record is zero");
    }
    if top != announced {
        return Err("the length and the padding of a record disagree");
    }
    Ok((record, padding))
}

/// A parsed record header that is consistent with the record's length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) kind: Kind,
    pub(super) crc: u32,
    /// The offset of the data, which fills the rest of the record.
    pub(super) data_at: usize,
}

/// Parses the header of a record of `len` bytes. Needs only the first [`HEADER_READ_MAX`] bytes, so
/// an invalid length is detected without reading the entire record.
pub(super) fn parse_head(bytes: &[u8], len: u64) -> Result<Head, Malformed> {
    let mut rest = bytes;
    let number = field(&mut rest, TAG_KIND)?.ok_or("a record has no type")?;
    let kind = match number {
        1 => Kind::Metadata,
        2 => Kind::Entry,
        3 => Kind::State,
        4 => Kind::Crc,
        5 => Kind::Snapshot,
        _ => return Err("the type of a record is unknown"),
    };
    let crc = field(&mut rest, TAG_CRC)?.ok_or("a record has no checksum")?;
    let crc = u32::try_from(crc).map_err(|_| "a checksum has more than 32 bits")?;
    let data_bytes = field(&mut rest, TAG_DATA)?;
    let data_at = bytes.len() - rest.len();
    let left = len - data_at as u64;
    if data_bytes.unwrap_or(0) != left {
        return Err("a record's data length does not match its size");
    }
    if kind == Kind::Crc && left > 0 {
        return Err("a checksum record has data");
    }
    Ok(Head { kind, crc, data_at })
}

/// Parses a record. The fields must be in etcd's order, with no trailing bytes.
pub(super) fn parse(bytes: &[u8]) -> Result<Record<'_>, Malformed> {
    let Head { kind, crc, data_at } = parse_head(bytes, bytes.len() as u64)?;
    Ok(Record { kind, crc, data: &bytes[data_at..] })
}

fn field(rest: &mut &[u8], tag: u8) -> Result<Option<u64>, Malformed> {
    if rest.first() != Some(&tag) {
        return Ok(None);
    }
    *rest = &rest[1..];
    let number = decode_varint(rest).map_err(|_| "a record has an invalid varint")?;
    Ok(Some(number))
}

/// A raft entry whose payload is borrowed from the read buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct EntryView<'a> {
    kind: Option<u64>,
    term: Option<u64>,
    index: Option<u64>,
    payload: Option<&'a [u8]>,
}

impl<'a> EntryView<'a> {
    /// Parses an entry whose fields are in etcd's order. Rejects entries that raft never writes.
    pub(super) fn parse(data: &'a [u8]) -> Result<Self, Malformed> {
        let mut rest = data;
        let [kind, term, index, payload] = ENTRY_TAGS;
        let kind = field(&mut rest, kind)?;
        let term = field(&mut rest, term)?;
        let index = field(&mut rest, index)?;
        let payload = match field(&mut rest, payload)? {
            Some(len) if len == rest.len() as u64 => Some(rest),
            None if rest.is_empty() => None,
            _ => return Err("an entry's payload length does not match its size"),
        };
        let empty = payload.is_none_or(<[u8]>::is_empty);
        match kind.unwrap_or_default() {
            _ if term.unwrap_or_default() == 0 => Err("an entry has no term"),
            _ if index.unwrap_or_default() == 0 => Err("an entry has no index"),
            0 => Ok(Self { kind, term, index, payload }),
            1 | 2 if !empty => Ok(Self { kind, term, index, payload }),
            1 | 2 => Err("a configuration change has no data"),
            _ => Err("an entry has an unknown type"),
        }
    }

    pub(super) fn index(&self) -> LogIndex {
        LogIndex(self.index.unwrap_or_default())
    }

    pub(super) fn term(&self) -> Term {
        Term(self.term.unwrap_or_default())
    }

    /// Converts the view to an owned entry by copying its payload.
    pub(super) fn to_entry(self) -> raftpb::Entry {
        raftpb::Entry {
            r#type: self.kind.and_then(|kind| i32::try_from(kind).ok()),
            term: self.term,
            index: self.index,
            data: self.payload.map(Bytes::copy_from_slice),
        }
    }
}

/// Encodes records into frames and maintains the checksum chain.
#[derive(Debug)]
pub(super) struct Encoder {
    crc: u32,
    /// Frames not yet written to the file, without their large payloads.
    frames: Vec<u8>,
    /// The large payloads, each with the position in `frames` at which it belongs.
    shared: Vec<(usize, Bytes)>,
    shared_bytes: usize,
    /// A reusable buffer for the fields that precede an entry's payload.
    scratch: Vec<u8>,
}

impl Encoder {
    /// Creates an encoder that continues the checksum chain from `crc`.
    pub(super) const fn new(crc: u32) -> Self {
        Self { crc, frames: Vec::new(), shared: Vec::new(), shared_bytes: 0, scratch: Vec::new() }
    }

    /// The size of the frames since the last [`Self::clear`].
    pub(super) fn len(&self) -> usize {
        self.frames.len() + self.shared_bytes
    }

    /// The frames since the last [`Self::clear`], in consecutive parts.
    pub(super) fn parts(&self) -> Vec<&[u8]> {
        let (mut parts, mut from) = (Vec::with_capacity(2 * self.shared.len() + 1), 0);
        for (at, payload) in &self.shared {
            parts.extend([&self.frames[from..*at], &payload[..]]);
            from = *at;
        }
        parts.push(&self.frames[from..]);
        parts
    }

    #[cfg(test)]
    pub(super) fn frames(&self) -> Vec<u8> {
        self.parts().concat()
    }

    /// Discards the frames after they have been written, and frees memory beyond `keep_bytes`.
    pub(super) fn clear(&mut self, keep_bytes: usize) {
        self.frames.clear();
        self.shared.clear();
        self.shared_bytes = 0;
        self.frames.shrink_to(keep_bytes);
        self.scratch.shrink_to(keep_bytes);
    }

    /// Appends the record that starts a segment and carries the current checksum.
    pub(super) fn crc(&mut self) {
        self.frame(Kind::Crc, &[], None);
    }

    /// Appends a record whose data is already encoded.
    pub(super) fn bytes(&mut self, kind: Kind, data: &[u8]) {
        self.frame(kind, &[], Some(&Bytes::copy_from_slice(data)));
    }

    /// Appends a record that holds a small protobuf message.
    pub(super) fn message(&mut self, kind: Kind, message: &impl prost::Message) {
        self.frame(kind, &[], Some(&message.encode_to_vec().into()));
    }

    /// Appends an entry record, and returns the entry's index.
    pub(super) fn entry(&mut self, entry: &raftpb::Entry) -> LogIndex {
        let mut head = std::mem::take(&mut self.scratch);
        head.clear();
        let numbers =
            [entry.r#type.map(i64::from).map(i64::cast_unsigned), entry.term, entry.index];
        for (tag, number) in ENTRY_TAGS.into_iter().zip(numbers) {
            if let Some(number) = number {
                head.push(tag);
                encode_varint(number, &mut head);
            }
        }
        let payload = entry.data.as_ref();
        if let Some(payload) = payload {
            head.push(ENTRY_TAGS[3]);
            encode_varint(payload.len() as u64, &mut head);
        }
        self.frame(Kind::Entry, &head, Some(payload.unwrap_or(&Bytes::new())));
        self.scratch = head;
        LogIndex(entry.index())
    }

    /// Appends a frame whose data is `head` followed by `body`. A `body` of `None` omits the data.
    fn frame(&mut self, kind: Kind, head: &[u8], body: Option<&Bytes>) {
        let data_bytes = (head.len() + body.map_or(0, Bytes::len)) as u64;
        self.crc = crc32c::crc32c_append(self.crc, head);
        self.crc = crc32c::crc32c_append(self.crc, body.map_or(&[], |bytes| bytes));
        let mut record = 2 + 1 + encoded_len_varint(u64::from(self.crc)) as u64;
        if body.is_some() {
            record += 1 + encoded_len_varint(data_bytes) as u64 + data_bytes;
        }
        let padding = record.next_multiple_of(ALIGNMENT) - record;
        let top = if padding == 0 { 0 } else { 0x80 | padding };
        self.frames.extend_from_slice(&(record | top << 56).to_le_bytes());
        self.frames.extend_from_slice(&[TAG_KIND, kind as u8, TAG_CRC]);
        encode_varint(u64::from(self.crc), &mut self.frames);
        if let Some(body) = body {
            self.frames.push(TAG_DATA);
            encode_varint(data_bytes, &mut self.frames);
            self.frames.extend_from_slice(head);
            if body.len() < SHARED_BYTES_MIN {
                self.frames.extend_from_slice(body);
            } else {
                self.shared.push((self.frames.len(), body.clone()));
                self.shared_bytes += body.len();
            }
        }
        self.frames.extend_from_slice(&[0; ALIGNMENT as usize][..padding as usize]);
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use proto::{etcdserverpb, walpb};

    use super::*;

    fn unhex(text: &str) -> Vec<u8> {
        let digits: Vec<u8> = text.bytes().filter(u8::is_ascii_hexdigit).collect();
        digits
            .chunks(2)
            .map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap())
            .collect()
    }

    /// The expected bytes and checksum come from the start of a WAL that etcd 3.7.1 wrote.
    #[test]
    fn the_first_records_are_etcds() {
        let metadata = etcdserverpb::Metadata {
            node_id: Some(0xc647_63c5_9328_5da3),
            cluster_id: Some(0xe71d_93db_5108_6437),
        };
        let mut encoder = Encoder::new(0);
        encoder.crc();
        encoder.bytes(Kind::Metadata, &metadata.encode_to_vec());
        let snapshot = walpb::Snapshot { index: Some(0), term: Some(0), conf_state: None };
        encoder.message(Kind::Snapshot, &snapshot);
        let expected = unhex(
            "0400000000000084 08041000 00000000
             1f00000000000081 080110feb4f14b1a1608a3bba199d9f8d8a3c60110b7c8a188b5fbe48ee701 00
             0e00000000000082 080510d1ddb1940f1a0408001000 0000",
        );
        assert_eq!(encoder.frames(), expected);
        assert_eq!(encoder.crc, 0xf28c_6ed1);
    }

    /// Decoding and re-encoding a WAL that etcd 3.7.1 wrote must reproduce its bytes.
    #[test]
    fn real_records_are_written_the_same() {
        let file = include_bytes!(
            "../../tests/fixtures/etcd-3.7.1/member/wal/0000000000000000-0000000000000000.wal"
        );
        let (mut encoder, mut at, mut entries) = (Encoder::new(0), 0, 0);
        loop {
            let length = u64::from_le_bytes(file[at..at + 8].try_into().unwrap());
            let Ok((record, padding)) = split_length(length) else { break };
            let record_end = at + 8 + record as usize;
            let record = parse(&file[at + 8..record_end]).unwrap();
            match record.kind {
                Kind::Crc => encoder.crc(),
                Kind::Metadata => encoder.bytes(Kind::Metadata, record.data),
                Kind::Entry => {
                    entries += 1;
                    encoder.entry(&EntryView::parse(record.data).unwrap().to_entry());
                }
                Kind::State => {
                    let state = raftpb::HardState::decode(record.data).unwrap();
                    encoder.message(Kind::State, &state);
                }
                Kind::Snapshot => {
                    let snapshot = walpb::Snapshot::decode(record.data).unwrap();
                    encoder.message(Kind::Snapshot, &snapshot);
                }
            }
            at = record_end + padding as usize;
        }
        assert_eq!(entries, 19);
        assert_eq!(encoder.frames(), &file[..at]);
    }

    #[test]
    fn an_entry_is_encoded_as_prost_does() {
        let entries = [
            raftpb::Entry::default(),
            raftpb::Entry { r#type: Some(0), term: Some(2), index: Some(2), data: None },
            raftpb::Entry {
                r#type: Some(1),
                term: Some(u64::MAX),
                index: Some(300),
                data: Some(Bytes::from_static(&[7; 1000])),
            },
            raftpb::Entry { data: Some(Bytes::new()), ..raftpb::Entry::default() },
        ];
        let (mut one, mut two) = (Encoder::new(5), Encoder::new(5));
        for entry in &entries {
            one.entry(entry);
            two.message(Kind::Entry, entry);
        }
        assert_eq!(one.frames(), two.frames());
    }

    #[test]
    fn an_entry_comes_back_or_is_refused() {
        let plain = |kind, term, index, data: Option<&'static [u8]>| raftpb::Entry {
            r#type: kind,
            term: Some(term),
            index: Some(index),
            data: data.map(Bytes::from_static),
        };
        for entry in [
            plain(None, 2, 2, None),
            plain(Some(0), 1, 300, Some(b"")),
            plain(Some(1), u64::MAX, u64::MAX, Some(b"change")),
        ] {
            let bytes = entry.encode_to_vec();
            assert_eq!(EntryView::parse(&bytes).unwrap().to_entry(), entry);
            assert!(EntryView::parse(&[&bytes[..], b"\x08\x01"].concat()).is_err());
        }
        // Invalid entries, including a hard state that is misread as an entry.
        for entry in [
            plain(Some(1), 7, 5, None),
            plain(Some(2), 7, 5, Some(b"")),
            plain(Some(3), 7, 5, Some(b"x")),
            plain(Some(0), 0, 5, Some(b"x")),
            plain(Some(0), 1, 0, Some(b"x")),
        ] {
            assert!(EntryView::parse(&entry.encode_to_vec()).is_err(), "{entry:?}");
        }
    }

    #[test]
    fn a_frame_comes_back() {
        arbtest::arbtest(|u| {
            let data: Vec<u8> = u.arbitrary()?;
            let before: u32 = u.arbitrary()?;
            let mut encoder = Encoder::new(before);
            encoder.bytes(Kind::Metadata, &data);
            let frame = encoder.frames();
            assert_eq!(frame.len() % 8, 0);
            let length = u64::from_le_bytes(frame[..8].try_into().unwrap());
            let (record, padding) = split_length(length).unwrap();
            assert_eq!(LENGTH_BYTES + record + padding, frame.len() as u64);
            let record = parse(&frame[8..8 + record as usize]).unwrap();
            assert_eq!((record.kind, record.data), (Kind::Metadata, data.as_slice()));
            assert_eq!(record.chained(before), record.crc);
            Ok(())
        });
    }

    #[test]
    fn any_bytes_are_parsed_without_harm() {
        arbtest::arbtest(|u| {
            let bytes: Vec<u8> = u.arbitrary()?;
            if let Ok(record) = parse(&bytes) {
                assert!(record.data.len() <= bytes.len());
            }
            if let Ok(entry) = EntryView::parse(&bytes) {
                assert_eq!(EntryView::parse(&entry.to_entry().encode_to_vec()), Ok(entry));
            }
            split_length(u.arbitrary()?).unwrap_or_default();
            Ok(())
        });
    }

    /// Parsing only the first bytes of a record must give the same result as parsing all of it.
    #[test]
    fn a_head_is_judged_from_the_first_bytes() {
        arbtest::arbtest(|u| {
            let data = vec![7; u.int_in_range(0..=100)?];
            let mut encoder = Encoder::new(u.arbitrary()?);
            encoder.bytes(Kind::Entry, &data);
            let mut bytes = encoder.frames()[LENGTH_BYTES as usize..].to_vec();
            for _ in 0..u.int_in_range(0..=3)? {
                let at = u.choose_index(bytes.len().min(HEADER_READ_MAX))?;
                bytes[at] = u.arbitrary()?;
            }
            bytes.truncate(u.int_in_range(0..=bytes.len())?);
            let first = &bytes[..bytes.len().min(HEADER_READ_MAX)];
            let head = parse_head(first, bytes.len() as u64);
            assert_eq!(head.map(|_| ()), parse(&bytes).map(|_| ()));
            Ok(())
        });
    }

    #[test]
    fn large_payloads_are_framed_without_a_copy() {
        let payloads = [SHARED_BYTES_MIN, 3, 5001].map(|len| Bytes::from(vec![7; len]));
        let entries = payloads.map(|data| raftpb::Entry { data: Some(data), ..<_>::default() });
        let mut encoder = Encoder::new(0);
        for entry in &entries {
            encoder.entry(entry);
        }
        assert_eq!(encoder.parts()[3].as_ptr(), entries[2].data().as_ptr());
        let (frames, mut at) = (encoder.frames(), 0);
        for entry in &entries {
            let (length, rest) = frames[at..].split_first_chunk().unwrap();
            let (record, padding) = split_length(u64::from_le_bytes(*length)).unwrap();
            assert_eq!(parse(&rest[..record as usize]).unwrap().data, entry.encode_to_vec());
            at += (LENGTH_BYTES + record + padding) as usize;
        }
        assert_eq!((frames.len(), encoder.len()), (at, at));
    }
}
