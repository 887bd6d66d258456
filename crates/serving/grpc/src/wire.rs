//! gRPC message framing: every message has a five-byte prefix.
//!
//! ```text
//!  flag (1: compressed) | length, 4 bytes big endian | message
//! ```
//!
//! *Invariants.* A message whose announced length exceeds the limit is rejected before its bytes
//! are received. Decompression stops with an error as soon as the output exceeds the limit.
//!
//! *Contract.* `rpc_util.go` of grpc-go v1.82: codes and texts.

use std::collections::VecDeque;
use std::io::{self, Read, Write};

use base::grpc::Code;
use base::limits::TXN_DEPTH_MAX;
use base::mapped;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use flate2::Compression;
use flate2::bufread::MultiGzDecoder;
use flate2::write::GzEncoder;
use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, encode_key, skip_field};
use proto::Rejected;
use proto::Shaped;

use super::source::Source;
use super::status::Status;

/// The length of the prefix in front of each message.
pub const PREFIX: usize = 5;

/// The maximum size of a message to a client. etcd configures this limit, and no grpc-go client
/// accepts more.
pub const SENT_BYTES_MAX: usize = i32::MAX as usize;

/// The maximum number of fields with a wrong wire type that are skipped in one message. Real
/// clients send none, and each costs as much as a hundred valid fields.
const WRONG_FIELDS_MAX: usize = 1_024;

/// The buffer for an incomplete message is at most this many times as large as its content.
const GROWTH_FACTOR: usize = 16;

/// The length of the shortest gzip header.
const GZIP_HEADER: usize = 10;

/// The compression of a call's messages, in both directions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// Messages are not compressed.
    Identity,
    /// Each message is compressed separately with gzip.
    Gzip,
}

impl Encoding {
    /// Parses the `grpc-encoding` header.
    pub fn of(header: Option<&http::HeaderValue>) -> Result<Self, Status> {
        match header.map(http::HeaderValue::as_bytes) {
            None | Some(b"" | b"identity") => Ok(Self::Identity),
            Some(b"gzip") => Ok(Self::Gzip),
            Some(other) => {
                let name = String::from_utf8_lossy(other);
                let text =
                    format!("grpc: Decompressor is not installed for grpc-encoding {name:?}");
                Err(Status::new(Code::Unimplemented, text))
            }
        }
    }
}

/// Reads the messages that a client sends in one call.
pub struct Messages {
    body: Source,
    encoding: Encoding,
    bytes_max: usize,
    /// Received bytes that are not consumed yet. Data that spans several frames is collected in
    /// `gathered`.
    rest: Bytes,
    gathered: BytesMut,
}

impl Messages {
    /// Creates a reader that rejects messages longer than `bytes_max`.
    pub fn new(body: Source, encoding: Encoding, bytes_max: usize) -> Self {
        Self { body, encoding, bytes_max, rest: Bytes::new(), gathered: BytesMut::new() }
    }

    /// Returns the next message, or `None` after the client's last message.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        self.receive(Code::Internal).await
    }

    /// After a message was rejected for its announced length: that length, and the bytes of the
    /// message that have arrived. They are empty if the message is compressed.
    pub fn oversized(&self) -> Option<(usize, &[u8])> {
        let ([flag, length @ ..], start) = self.rest.split_first_chunk::<PREFIX>()?;
        let length = u32::from_be_bytes(*length) as usize;
        (length > self.bytes_max).then_some((length, if *flag == 0 { start } else { &[] }))
    }

    /// Reads one message. `truncated` is the error code for a body that ends inside a message.
    async fn receive(&mut self, truncated: Code) -> Result<Option<Bytes>, Status> {
        if !self.fill(PREFIX).await? {
            // As in grpc-go, an incomplete prefix counts as the end.
            return Ok(None);
        }
        let flag = self.rest[0];
        let length = u32::from_be_bytes([self.rest[1], self.rest[2], self.rest[3], self.rest[4]]);
        let length = length as usize;
        if length > self.bytes_max {
            let max = self.bytes_max;
            let text = format!("grpc: received message larger than max ({length} vs. {max})");
            return Err(Status::new(Code::ResourceExhausted, text));
        }
        if !self.fill(PREFIX + length).await? {
            return Err(Status::new(truncated, "unexpected EOF"));
        }
        self.rest.advance(PREFIX);
        let message = self.rest.split_to(length);
        match (flag, self.encoding) {
            (0, _) => Ok(Some(message)),
            (1, Encoding::Gzip) => decompress(&message, self.bytes_max).map(Some),
            (1, Encoding::Identity) => Err(Status::new(
                Code::Internal,
                "grpc: compressed flag set with identity or empty encoding",
            )),
            (other, _) => Err(Status::new(
                Code::Internal,
                format!("grpc: received unexpected payload format {other}"),
            )),
        }
    }

    /// Reads the request of a unary call. As in grpc-go, anything after the message is ignored, and
    /// a truncated body fails with the code `Unknown`.
    pub async fn only(&mut self) -> Result<Bytes, Status> {
        self.receive(Code::Unknown).await?.ok_or_else(|| Status::new(Code::Unknown, "EOF"))
    }

    /// Reads the single request of a server-streaming call.
    pub async fn only_of_stream(&mut self) -> Result<Bytes, Status> {
        let text =
            "cardinality violation: received no request message from non-client-streaming RPC";
        self.next().await?.ok_or_else(|| Status::new(Code::Internal, text))
    }

    /// Receives data until `rest` has at least `wanted` bytes. Returns false if the body ends
    /// first. This method is cancel safe.
    async fn fill(&mut self, wanted: usize) -> Result<bool, Status> {
        loop {
            if self.rest.len() >= wanted {
                return Ok(true);
            }
            if self.gathered.len() >= wanted {
                self.rest = std::mem::take(&mut self.gathered).freeze();
                return Ok(true);
            }
            let received = self.body.next().await;
            let Some(data) = received.map_err(|_| Status::from(Rejected::Canceled))? else {
                return Ok(false);
            };
            if self.rest.is_empty() && self.gathered.is_empty() {
                // Most messages arrive in one frame, and then nothing is copied.
                self.rest = data;
                continue;
            }
            let held = self.gathered.len() + self.rest.len() + data.len();
            if held > self.gathered.capacity() {
                // The announced length is untrusted, so the buffer grows only with the data that
                // arrives.
                let capacity = wanted.min(held.saturating_mul(GROWTH_FACTOR)).max(held);
                self.gathered.reserve(capacity - self.gathered.len());
            }
            self.gathered.extend_from_slice(&std::mem::take(&mut self.rest));
            self.gathered.extend_from_slice(&data);
        }
    }
}

/// Decompresses a message, and fails if the result exceeds `bytes_max`. As in Go, several gzip
/// members are concatenated.
pub fn decompress(compressed: &[u8], bytes_max: usize) -> Result<Bytes, Status> {
    let mut decoder = MultiGzDecoder::new(compressed);
    if decoder.header().is_none() {
        let reason = match compressed.len() {
            0 => "EOF",
            1..GZIP_HEADER => "unexpected EOF",
            _ => "gzip: invalid header",
        };
        let text = format!("grpc: failed to decompress the message: {reason}");
        return Err(Status::new(Code::Internal, text));
    }
    let mut plain = Vec::new();
    let limit = bytes_max as u64 + 1;
    (&mut decoder).take(limit).read_to_end(&mut plain).map_err(|error| {
        let reason = gzip_reason(&error);
        Status::new(Code::Internal, format!("grpc: failed to read decompressed data: {reason}"))
    })?;
    if plain.len() > bytes_max {
        let text =
            format!("grpc: received message after decompression larger than max {bytes_max}");
        return Err(Status::new(Code::ResourceExhausted, text));
    }
    Ok(plain.into())
}

/// Go's text for an error inside a gzip stream. Go adds an offset to "corrupt input".
fn gzip_reason(error: &io::Error) -> &'static str {
    // flate2 distinguishes these errors only by their text.
    let text = error.to_string();
    match error.kind() {
        io::ErrorKind::UnexpectedEof => "unexpected EOF",
        _ if text.contains("checksum") => "gzip: invalid checksum",
        _ if text.contains("header") => "gzip: invalid header",
        _ => "flate: corrupt input",
    }
}

/// Decodes the request of a unary call.
pub fn decode<M: Shaped>(bytes: &Bytes) -> Result<M, Status> {
    read(bytes).ok_or_else(|| unparseable("proto: cannot parse invalid wire-format data"))
}

/// Decodes a message of a stream.
pub fn decode_streamed<M: Shaped>(bytes: &Bytes) -> Result<M, Status> {
    let text = "grpc: failed to unmarshal the received message: proto: cannot parse invalid \
                wire-format data";
    read(bytes).ok_or_else(|| Status::new(Code::Internal, text))
}

/// The status for a unary request that cannot be decoded. `reason` is the text of Go's decoder.
pub fn unparseable(reason: &str) -> Status {
    Status::new(Code::Internal, format!("grpc: error unmarshalling request: {reason}"))
}

fn read<M: Shaped>(bytes: &Bytes) -> Option<M> {
    proto::check_depth::<M>(bytes).ok()?;
    M::decode(bytes.clone()).ok().or_else(|| {
        let mut message = M::default();
        let mut merge = |mut field: Bytes| message.merge(&mut field).is_ok();
        read_by_field(bytes, &mut merge, |mut field| M::default().merge(&mut field).is_ok())?;
        Some(message)
    })
}

/// Go's decoder treats a field with the wrong wire type as unknown, whereas prost rejects the whole
/// message. So a rejected message is decoded again field by field, and up to [`WRONG_FIELDS_MAX`]
/// such fields are skipped.
///
/// `merge` decodes a field into the result, and `merge_alone` decodes it into an empty message.
/// Both return whether they succeeded. This function is not generic, so it is compiled only once.
fn read_by_field(
    bytes: &Bytes,
    merge: &mut dyn FnMut(Bytes) -> bool,
    merge_alone: fn(Bytes) -> bool,
) -> Option<()> {
    let mut rest = bytes.clone();
    let mut wrong = 0;
    while rest.has_remaining() {
        let before = rest.clone();
        let (number, wire_type) = decode_key(&mut rest).ok()?;
        skip_field(wire_type, number, &mut rest, DecodeContext::default()).ok()?;
        if !merge(before.slice(..before.len() - rest.len())) {
            wrong += 1;
            if wrong > WRONG_FIELDS_MAX || merge_alone(shortest_field(number, wire_type)) {
                return None;
            }
        }
    }
    Some(())
}

/// Encodes the shortest valid field of this wire type. Decoding it fails only if the message
/// declares a different type for that field number.
fn shortest_field(number: u32, wire_type: WireType) -> Bytes {
    let mut field = Vec::new();
    encode_key(number, wire_type, &mut field);
    match wire_type {
        WireType::Varint | WireType::LengthDelimited => field.push(0),
        WireType::SixtyFourBit => field.extend([0; 8]),
        WireType::ThirtyTwoBit => field.extend([0; 4]),
        WireType::StartGroup => encode_key(number, WireType::EndGroup, &mut field),
        WireType::EndGroup => {}
    }
    field.into()
}

/// The error for a response that is longer than [`SENT_BYTES_MAX`].
pub fn too_long(bytes: usize) -> Status {
    let text = format!("trying to send message larger than max ({bytes} vs. {SENT_BYTES_MAX})");
    Status::new(Code::ResourceExhausted, text)
}

/// Encodes a message with its prefix, in one allocation.
pub fn frame(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut bytes = BytesMut::with_capacity(PREFIX + length);
    put_prefix(&mut bytes, 0, length);
    message.encode_raw(&mut bytes);
    bytes.freeze()
}

/// Adds the prefix to a message that is already encoded.
pub fn framed(message: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(PREFIX + message.len());
    put_prefix(&mut bytes, 0, message.len());
    bytes.put_slice(message);
    bytes.freeze()
}

/// Writes the prefix of a message.
pub fn put_prefix(buffer: &mut impl BufMut, flag: u8, length: usize) {
    buffer.put_u8(flag);
    // Responses are limited to `SENT_BYTES_MAX`, and compression adds little, so the length fits.
    buffer.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
}

/// Compresses a framed message. `pieces` must begin with the prefix, and so does the result.
pub fn compress(pieces: impl Iterator<Item = impl AsRef<[u8]>>) -> VecDeque<Bytes> {
    let mut encoder = GzEncoder::new(vec![0; PREFIX], Compression::fast());
    let (mut skip, mut compressed) = (PREFIX, VecDeque::new());
    for piece in pieces {
        let piece = piece.as_ref();
        let skipped = skip.min(piece.len());
        skip -= skipped;
        // Writing to memory cannot fail.
        drop(encoder.write_all(&piece[skipped..]));
        let written = encoder.get_mut();
        if written.len() > mapped::HEAP_BYTES_MAX / 2 {
            compressed.push_back(mapped::copy(written));
            written.clear();
        }
    }
    let mut last = encoder.finish().unwrap_or_default();
    let length = compressed.iter().map(Bytes::len).sum::<usize>() + last.len() - PREFIX;
    if let Some(first) = compressed.front_mut() {
        first.advance(PREFIX);
        let mut prefix = BytesMut::with_capacity(PREFIX);
        put_prefix(&mut prefix, 1, length);
        compressed.push_front(prefix.freeze());
    } else {
        put_prefix(&mut &mut last[..PREFIX], 1, length);
    }
    compressed.push_back(last.into());
    compressed
}

/// The transaction nesting depth above which Go's decoder fails. It allows 10,000 levels of
/// messages, and each nested transaction takes two levels.
const GO_DEPTH_MAX: usize = 4_999;

/// Rejects a transaction that is nested too deeply to decode. Such a transaction also has too many
/// operations, which is the error that etcd reports.
pub fn check_depth(encoded: &[u8]) -> Result<(), Status> {
    if proto::check_nesting(encoded, TXN_DEPTH_MAX).is_ok() {
        return Ok(());
    }
    Err(match proto::check_nesting(encoded, GO_DEPTH_MAX) {
        Ok(()) => Rejected::TooManyOps.into(),
        Err(_) => unparseable("proto: exceeded maximum recursion depth"),
    })
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::PutRequest;

    use super::*;

    #[test]
    fn a_frame_is_prefix_and_message() {
        let put = PutRequest { key: "k".into(), ..PutRequest::default() };
        assert_eq!(frame(&put)[..], [0, 0, 0, 0, 3, 0x0a, 1, b'k']);
    }

    #[test]
    fn gzip_goes_both_ways_and_is_bounded() {
        let put = PutRequest { value: vec![7; 10_000].into(), ..PutRequest::default() };
        let framed = frame(&put);
        let (head, tail) = (framed.slice(..3), framed.slice(3..));
        let compressed = compress([head, tail].iter()).make_contiguous().concat();
        assert_eq!(compressed[0], 1);
        let plain = decompress(&compressed[PREFIX..], 20_000).expect("valid");
        assert_eq!(plain, framed[PREFIX..]);
        let refused = decompress(&compressed[PREFIX..], 100).expect_err("too large");
        assert_eq!(
            refused.message,
            "grpc: received message after decompression larger than max 100"
        );
        let refused = decompress(&[1, 2, 3], 100).expect_err("garbage");
        assert_eq!(refused.message, "grpc: failed to decompress the message: unexpected EOF");
    }

    #[test]
    fn gzip_members_are_concatenated_and_errors_have_the_texts_of_go() {
        let member = |text: &[u8]| {
            let framed = Bytes::from([&[0; PREFIX][..], text].concat());
            compress([framed].iter()).make_contiguous().concat().split_off(PREFIX)
        };
        let two = [member(b"one "), member(b"two")].concat();
        assert_eq!(decompress(&two, 100), Ok("one two".into()));
        let mut damaged = two.clone();
        damaged[two.len() - 5] ^= 1;
        for (bytes, reason) in [
            (&two[..two.len() - 1], "unexpected EOF"),
            (&damaged, "gzip: invalid checksum"),
            (&[&two[..], &[7; 20]].concat(), "gzip: invalid header"),
        ] {
            let refused = decompress(bytes, 100).expect_err(reason);
            assert_eq!(
                refused.message,
                format!("grpc: failed to read decompressed data: {reason}")
            );
        }
    }

    #[test]
    fn a_field_of_a_wrong_type_is_unknown_and_garbage_is_refused() {
        let key = |bytes: &'static [u8]| {
            decode::<PutRequest>(&Bytes::from_static(bytes)).map(|put| put.key)
        };
        assert_eq!(key(&[0x0d, 1, 2, 3, 4]), Ok(Bytes::new()));
        assert_eq!(key(&[0x0d, 1, 2, 3, 4, 0x0a, 1, b'k']), Ok("k".into()));
        for garbage in [&[0xff][..], &[0x0a], &[0x0a, 5, b'a'], &[0x0d, 1], &[0x00, 1], &[0x0b]] {
            assert!(key(garbage).is_err(), "{garbage:?}");
        }
    }

    #[test]
    fn wrong_fields_are_left_out_up_to_a_bound() {
        let with = |wrong: usize| {
            let mut bytes = [0x0d, 1, 2, 3, 4].repeat(wrong);
            bytes.extend_from_slice(&[0x0a, 1, b'k']);
            decode::<PutRequest>(&bytes.into()).map(|put| put.key)
        };
        assert_eq!(with(WRONG_FIELDS_MAX), Ok("k".into()));
        assert!(with(WRONG_FIELDS_MAX + 1).is_err());
    }

    #[test]
    fn encodings_are_known_or_refused_by_name() {
        let value = |text: &'static str| http::HeaderValue::from_static(text);
        assert_eq!(Encoding::of(None), Ok(Encoding::Identity));
        assert_eq!(Encoding::of(Some(&value("gzip"))), Ok(Encoding::Gzip));
        let refused = Encoding::of(Some(&value("deflate"))).expect_err("unknown");
        assert_eq!(
            refused.message,
            "grpc: Decompressor is not installed for grpc-encoding \"deflate\""
        );
    }

    #[test]
    fn a_transaction_that_nests_too_deeply_is_rejected() {
        let check = |depth: usize| {
            let mut txn = Vec::new();
            // A transaction is field 4 of an operation, which is field 2 of a transaction.
            for field in [4, 2].repeat(depth - 1) {
                prost::encoding::bytes::encode(field, &std::mem::take(&mut txn), &mut txn);
            }
            check_depth(&txn)
        };
        assert_eq!(check(TXN_DEPTH_MAX + 1), Err(Rejected::TooManyOps.into()));
        assert_eq!(check(TXN_DEPTH_MAX), Ok(()));
    }
}
