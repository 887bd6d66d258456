//! Encoded responses, ready to send: framed, and split into pieces of bounded size.

mod txn;

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use proto::etcdserverpb::ResponseHeader;

use super::blocks::BlockReceiver;
use super::body::Body;
use super::status::Status;
use super::wire::{self, PREFIX};
pub use txn::TxnRows;

/// The size of one piece. A longer row gets its own piece.
const PIECE_BYTES: usize = 256 * 1024;

/// The initial size of the first piece, which is enough for a small response.
const FIRST_PIECE_BYTES: usize = 512;

/// The space reserved for the gRPC prefix and the response header. The header takes a tag, a length
/// and four tagged varints of up to 11 bytes each.
const HEAD_BYTES: usize = PREFIX + 2 + 4 * 11;

/// The number of the field `RangeResponse.kvs`.
pub const KVS: u32 = 2;

/// The other field numbers of `RangeResponse`.
const HEADER: u32 = 1;
const MORE: u32 = 3;
const COUNT: u32 = 4;

/// The field numbers that enclose a `RangeResponse` in a `RangeStreamResponse`.
pub const IN_STREAM: [u32; 1] = [1];

/// The field numbers that enclose a `RangeResponse` in a `TxnResponse`: `responses`, then
/// `response_range`.
pub const IN_TXN: [u32; 2] = [3, 1];

/// An encoded response message with its gRPC prefix.
#[derive(Debug)]
pub enum EncodedResponse {
    /// A message in one piece.
    Single(Bytes),
    /// A message in several pieces.
    Pieces(VecDeque<Bytes>),
    /// A message that is too long to hold in memory, and is read while it is sent.
    Long {
        /// The blocks of the framed message, followed by the status of the call.
        blocks: BlockReceiver,
        /// The length of the message in bytes.
        bytes: usize,
        /// The message without its rows.
        outline: Bytes,
        /// The number of rows in the message.
        rows: usize,
    },
}

impl EncodedResponse {
    /// Encodes and frames a message.
    pub fn of(message: &impl Message) -> Self {
        Self::Single(wire::frame(message))
    }

    /// Builds a response from the pieces of a framed message.
    fn from_pieces(mut pieces: VecDeque<Bytes>) -> Self {
        match pieces.len() {
            0 | 1 => Self::Single(pieces.pop_front().unwrap_or_default()),
            _ => Self::Pieces(pieces),
        }
    }

    /// The length of the message without the gRPC prefix.
    pub fn message_bytes(&self) -> usize {
        match self {
            Self::Single(bytes) => bytes.len() - PREFIX,
            Self::Pieces(pieces) => pieces.iter().map(Bytes::len).sum::<usize>() - PREFIX,
            Self::Long { bytes, .. } => *bytes,
        }
    }

    /// Fails if the response is longer than any gRPC client accepts.
    pub fn within_bounds(self) -> Result<Self, Status> {
        match self.message_bytes() {
            bytes if bytes > wire::SENT_BYTES_MAX => Err(wire::too_long(bytes)),
            _ => Ok(self),
        }
    }

    /// Converts the response to an uncompressed HTTP body.
    pub fn into_body(self) -> Body {
        match self {
            Self::Single(bytes) => Body::Message(bytes),
            Self::Pieces(pieces) => Body::Chunks(pieces),
            Self::Long { blocks, .. } => Body::Long(blocks),
        }
    }
}

/// Writes the tag and the length that precede `row` bytes in the length-delimited field `field`.
pub fn put_row_frame(buffer: &mut impl BufMut, field: u32, row: usize) {
    encode_key(field, WireType::LengthDelimited, buffer);
    encode_varint(row as u64, buffer);
}

/// The encoded size of a row of this length in a `RangeResponse`, including its tag and length.
pub fn framed_len(row: usize) -> usize {
    key_len(KVS) + encoded_len_varint(row as u64) + row
}

/// Collects the rows of a `RangeResponse`. Each row is copied once, into the buffer that is sent.
///
/// ```text
///  [room for the head | row row row …] [row row …] … [row … more count]
/// ```
pub struct Rows {
    full: VecDeque<Bytes>,
    piece: BytesMut,
    bytes: usize,
    rows: usize,
}

impl Default for Rows {
    fn default() -> Self {
        let mut piece = BytesMut::with_capacity(FIRST_PIECE_BYTES);
        piece.put_bytes(0, HEAD_BYTES);
        Self { full: VecDeque::new(), piece, bytes: 0, rows: 0 }
    }
}

impl Rows {
    /// Adds an encoded `mvccpb.KeyValue`.
    pub fn push(&mut self, row: &[u8]) {
        let needed = framed_len(row.len());
        self.reserve(needed);
        put_row_frame(&mut self.piece, KVS, row.len());
        self.piece.extend_from_slice(row);
        self.bytes += needed;
        self.rows += 1;
    }

    fn reserve(&mut self, needed: usize) {
        let room = self.piece.capacity() - self.piece.len();
        if needed <= room {
            return;
        }
        if self.full.is_empty() && self.piece.len() + needed <= PIECE_BYTES {
            // The first piece grows, by doubling, to the size of the others.
            let wanted = (2 * self.piece.capacity()).clamp(self.piece.len() + needed, PIECE_BYTES);
            self.piece.reserve(wanted - self.piece.len());
            return;
        }
        self.end_piece();
        self.piece = BytesMut::with_capacity(PIECE_BYTES.max(needed));
    }

    fn end_piece(&mut self) {
        self.full.push_back(std::mem::take(&mut self.piece).freeze());
    }

    /// The number of rows added so far.
    pub fn count(&self) -> usize {
        self.rows
    }

    /// Finishes the framed `RangeResponse`.
    pub fn finish(
        mut self,
        header: Option<&ResponseHeader>,
        more: bool,
        count: i64,
    ) -> EncodedResponse {
        let (mut head, length) = self.enclose(&[], header, more, count);
        let mut prefix = [0; PREFIX];
        wire::put_prefix(&mut &mut prefix[..], 0, length);
        head.splice(0..0, prefix);
        self.put_head(&head);
        EncodedResponse::from_pieces(self.full)
    }

    /// Appends the fields that follow the rows. Returns the bytes that precede the rows, and the
    /// total length.
    fn enclose(
        &mut self,
        outer: &[u32],
        header: Option<&ResponseHeader>,
        more: bool,
        count: i64,
    ) -> (Vec<u8>, usize) {
        let tail = range_tail(more, count);
        if !tail.is_empty() {
            self.reserve(tail.len());
            self.piece.extend_from_slice(&tail);
        }
        range_head(outer, header, self.bytes + tail.len())
    }

    /// Finishes the last piece, and prepends `head` to the first piece.
    fn put_head(&mut self, head: &[u8]) {
        self.end_piece();
        let first = self.full.pop_front().unwrap_or_default();
        // The head goes into the reserved space, unless it is too long or the piece is shared.
        let first = match (HEAD_BYTES.checked_sub(head.len()), first.try_into_mut()) {
            (Some(start), Ok(mut piece)) => {
                piece[start..HEAD_BYTES].copy_from_slice(head);
                piece.freeze().slice(start..)
            }
            (_, piece) => {
                let piece = piece.map_or_else(|shared| shared, BytesMut::freeze);
                self.full.push_front(piece.slice(HEAD_BYTES..));
                Bytes::copy_from_slice(head)
            }
        };
        self.full.push_front(first);
    }
}

/// Encodes the bytes that precede the rows of a `RangeResponse` nested in the fields `outer`
/// (outermost first). `rest` is the length of the rows and the tail. Also returns the total length.
pub fn range_head(outer: &[u32], header: Option<&ResponseHeader>, rest: usize) -> (Vec<u8>, usize) {
    let mut head = Vec::with_capacity(2 * HEAD_BYTES);
    if let Some(header) = header {
        prost::encoding::message::encode(HEADER, header, &mut head);
    }
    let mut length = head.len() + rest;
    for field in outer.iter().rev() {
        let mut wrapped = Vec::with_capacity(2 * HEAD_BYTES);
        put_row_frame(&mut wrapped, *field, length);
        length += wrapped.len();
        wrapped.append(&mut head);
        head = wrapped;
    }
    (head, length)
}

/// Encodes the fields that follow the rows of a `RangeResponse`.
pub fn range_tail(more: bool, count: i64) -> Bytes {
    let mut tail = BytesMut::with_capacity(16);
    if more {
        prost::encoding::bool::encode(MORE, &true, &mut tail);
    }
    if count != 0 {
        prost::encoding::int64::encode(COUNT, &count, &mut tail);
    }
    tail.freeze()
}

#[cfg(test)]
mod tests {
    use base::grpc::Code;
    use proto::etcdserverpb::RangeResponse;
    use proto::mvccpb::KeyValue;

    use super::*;

    fn joined(response: EncodedResponse) -> Vec<u8> {
        match response {
            EncodedResponse::Single(bytes) => bytes.to_vec(),
            EncodedResponse::Pieces(pieces) => {
                assert!(pieces.len() > 1, "several pieces");
                pieces.iter().flat_map(|piece| piece.to_vec()).collect()
            }
            EncodedResponse::Long { .. } => panic!("rows alone make no long response"),
        }
    }

    fn kv(size: usize) -> KeyValue {
        KeyValue { key: "k".into(), value: vec![7; size].into(), ..KeyValue::default() }
    }

    #[test]
    fn the_pieces_are_the_message_whatever_their_sizes() {
        let header = ResponseHeader { cluster_id: u64::MAX, revision: 3, ..Default::default() };
        for sizes in [vec![], vec![3], vec![100; 20], vec![70_000; 29], vec![400_000, 1, 900_000]] {
            let kvs: Vec<_> = sizes.iter().map(|size| kv(*size)).collect();
            let mut rows = Rows::default();
            for kv in &kvs {
                rows.push(&kv.encode_to_vec());
            }
            assert_eq!(rows.count(), kvs.len());
            let response = RangeResponse { header: Some(header), kvs, more: true, count: 99 };
            let encoded = rows.finish(Some(&header), true, 99);
            assert_eq!(encoded.message_bytes(), response.encoded_len());
            assert!(
                matches!(encoded, EncodedResponse::Single(_))
                    || response.encoded_len() > PIECE_BYTES
            );
            assert_eq!(joined(encoded), wire::frame(&response));
        }
    }

    #[test]
    fn a_response_that_no_client_accepts_is_refused_before_it_begins() {
        let of = |bytes| {
            let (_, blocks) = crate::blocks::channel();
            EncodedResponse::Long { blocks, bytes, outline: Bytes::new(), rows: 0 }.within_bounds()
        };
        assert!(of((1 << 31) - 1).is_ok());
        let refused = of(1 << 31).expect_err("too long");
        assert_eq!(refused.code, Code::ResourceExhausted);
        let text = "trying to send message larger than max (2147483648 vs. 2147483647)";
        assert_eq!(refused.message, text);
    }

    #[test]
    fn long_responses_are_compressed_as_short_ones_are() {
        let mut rng = base::Rng::new(1);
        for size in [1, 2 * PIECE_BYTES, 2 * base::mapped::HEAP_BYTES_MAX] {
            // Random bytes do not compress, so the output is as long as the input.
            let value = (0..size).map(|_| rng.next_u64() as u8).collect();
            let framed = wire::frame(&KeyValue { value, ..KeyValue::default() });
            let pieces = [&framed[..3]].into_iter().chain(framed[3..].chunks(PIECE_BYTES));
            let compressed = wire::compress(pieces);
            let compressed = joined(EncodedResponse::from_pieces(compressed));
            let (prefix, message) = compressed.split_at(PREFIX);
            assert_eq!(prefix, [&[1][..], &(message.len() as u32).to_be_bytes()].concat());
            assert!(wire::decompress(message, framed.len()).expect("valid") == framed[PREFIX..]);
        }
    }
}
