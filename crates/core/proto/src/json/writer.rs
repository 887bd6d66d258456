//! Converts a message from the protobuf wire format to JSON. The input may arrive in chunks.
//!
//! *Invariants.*
//! 1. Apart from its output, the writer buffers at most one string field, regardless of the nesting
//!    depth and the length of bytes fields.
//! 2. Repeated fields are written as they arrive, so their elements must be contiguous in the
//!    input. Every protobuf encoder writes them that way.

use bytes::{Buf, BytesMut};
use prost::encoding::{WireType, decode_key, decode_varint};
use thiserror::Error;

use super::{Field, Kind, Message, base64};

/// The error for input that is not a valid protobuf message of the expected type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the response is not a valid protobuf message")]
pub struct Malformed;

/// The escaping rules for JSON strings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// Escapes only the characters that JSON requires, as Go's `protojson` does.
    Plain,
    /// Also escapes the characters that are special in HTML, as Go's `encoding/json` does. etcd
    /// writes streamed messages this way.
    Html,
}

/// An incremental converter of one protobuf message to JSON.
#[derive(Debug)]
pub struct Writer {
    /// The enclosing messages that are still open, outermost first.
    open: Vec<OpenMessage>,
    form: Form,
    /// The number of input bytes converted or skipped. While a field is being skipped or
    /// base64-encoded, this already points to the end of that field.
    position: usize,
    /// The remaining length of the unknown field that is being skipped.
    to_skip: usize,
    /// The remaining length of the bytes field that is being base64-encoded.
    to_encode: usize,
    /// The start of a field whose remainder has not arrived yet.
    partial: BytesMut,
}

#[derive(Debug)]
struct OpenMessage {
    message: &'static Message,
    /// The number of the repeated field whose JSON array is still open, if any.
    list: Option<u32>,
    is_first: bool,
    /// The input position at which this message ends.
    end: usize,
}

impl OpenMessage {
    fn new(message: &'static Message, end: usize) -> Self {
        Self { message, list: None, is_first: true, end }
    }

    /// Writes the comma, the field name and the opening bracket that must precede the next value of
    /// `field`.
    fn begin_value(&mut self, field: &Field, out: &mut Vec<u8>) {
        if field.is_repeated && self.list == Some(field.number) {
            out.push(b',');
            return;
        }
        self.end_list(out);
        if !std::mem::take(&mut self.is_first) {
            out.push(b',');
        }
        out.push(b'"');
        out.extend_from_slice(field.name.as_bytes());
        out.extend_from_slice(b"\":");
        if field.is_repeated {
            out.push(b'[');
            self.list = Some(field.number);
        }
    }

    fn end_list(&mut self, out: &mut Vec<u8>) {
        if self.list.take().is_some() {
            out.push(b']');
        }
    }
}

impl Writer {
    /// Starts the JSON object for a message of type `message`.
    pub fn new(message: &'static Message, form: Form, out: &mut Vec<u8>) -> Self {
        out.push(b'{');
        let open = vec![OpenMessage::new(message, usize::MAX)];
        Self { open, form, position: 0, to_skip: 0, to_encode: 0, partial: BytesMut::new() }
    }

    /// Feeds the next chunk of input, and writes the fields that it completes.
    pub fn push(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), Malformed> {
        if self.partial.is_empty() {
            let rest = self.fields(bytes, out)?;
            self.partial.extend_from_slice(rest);
            return Ok(());
        }
        self.partial.extend_from_slice(bytes);
        let partial = self.partial.split();
        let rest = self.fields(&partial, out)?.len();
        self.partial = partial;
        self.partial.advance(self.partial.len() - rest);
        Ok(())
    }

    /// Closes the JSON object. Fails if the input ended in the middle of a field.
    pub fn end(mut self, out: &mut Vec<u8>) -> Result<(), Malformed> {
        let is_complete = self.partial.is_empty() && self.to_skip == 0 && self.to_encode == 0;
        let ([outermost], true) = (&mut self.open[..], is_complete) else { return Err(Malformed) };
        outermost.end_list(out);
        out.push(b'}');
        Ok(())
    }

    /// Writes all complete fields in `bytes`, and returns the unconsumed remainder.
    fn fields<'a>(&mut self, bytes: &'a [u8], out: &mut Vec<u8>) -> Result<&'a [u8], Malformed> {
        let mut rest = bytes;
        loop {
            if self.to_encode > rest.len() {
                // Base64 encodes three bytes at a time, so an incomplete group waits for the next
                // chunk.
                let (groups, left) = rest.split_at(rest.len() / 3 * 3);
                base64::put(out, groups);
                self.to_encode -= groups.len();
                return Ok(left);
            }
            if self.to_encode > 0 {
                base64::put(out, &rest[..self.to_encode]);
                out.push(b'"');
                rest.advance(std::mem::take(&mut self.to_encode));
            }
            let skipped = self.to_skip.min(rest.len());
            rest.advance(skipped);
            self.to_skip -= skipped;
            while let Some(mut done) = self.open.pop_if(|open| open.end == self.position) {
                done.end_list(out);
                out.push(b'}');
            }
            let Some(head) = FieldHead::read(rest)? else { return Ok(rest) };
            let top = self.open.last_mut().ok_or(Malformed)?;
            let length = head.len.checked_add(head.body_len).ok_or(Malformed)?;
            let end = self.position.checked_add(length).filter(|end| *end <= top.end);
            let end = end.ok_or(Malformed)?;
            let Some(field) = top.message.fields.iter().find(|it| it.number == head.number) else {
                (self.position, self.to_skip) = (end, length);
                continue;
            };
            if let (Kind::Message(message), WireType::LengthDelimited) = (field.kind, head.wire) {
                top.begin_value(field, out);
                out.push(b'{');
                self.open.push(OpenMessage::new(message, end));
                rest.advance(head.len);
                self.position += head.len;
                continue;
            }
            if let (Kind::Bytes, WireType::LengthDelimited, 1..) =
                (field.kind, head.wire, head.body_len)
            {
                top.begin_value(field, out);
                out.push(b'"');
                rest.advance(head.len);
                (self.position, self.to_encode) = (end, head.body_len);
                continue;
            }
            let Some(body) = rest.get(head.len..length) else { return Ok(rest) };
            write_value(top, field, self.form, (head.wire, body), out)?;
            rest.advance(length);
            self.position = end;
        }
    }
}

/// The key of a field, and the length of its value.
struct FieldHead {
    number: u32,
    wire: WireType,
    /// The length of the key and of the length prefix, if there is one.
    len: usize,
    body_len: usize,
}

impl FieldHead {
    /// Reads the field header at the start of `bytes`. Returns `None` if the header is incomplete.
    fn read(bytes: &[u8]) -> Result<Option<Self>, Malformed> {
        let mut rest = bytes;
        // A truncated varint may continue in the next chunk, unless it already has the maximum of
        // ten bytes.
        let is_truncated =
            |rest: &[u8]| rest.len() < 10 && rest.iter().all(|byte| byte & 0x80 != 0);
        if is_truncated(rest) {
            return Ok(None);
        }
        let (number, wire) = decode_key(&mut rest).map_err(|_| Malformed)?;
        let body_len = match wire {
            WireType::SixtyFourBit => 8,
            WireType::ThirtyTwoBit => 4,
            WireType::Varint | WireType::LengthDelimited if is_truncated(rest) => return Ok(None),
            WireType::Varint => {
                let mut after = rest;
                decode_varint(&mut after).map_err(|_| Malformed)?;
                rest.len() - after.len()
            }
            WireType::LengthDelimited => {
                let length = decode_varint(&mut rest).map_err(|_| Malformed)?;
                usize::try_from(length).map_err(|_| Malformed)?
            }
            WireType::StartGroup | WireType::EndGroup => return Err(Malformed),
        };
        Ok(Some(Self { number, wire, len: bytes.len() - rest.len(), body_len }))
    }
}

/// Writes a scalar field of `message`.
fn write_value(
    message: &mut OpenMessage,
    field: &Field,
    form: Form,
    (wire, mut body): (WireType, &[u8]),
    out: &mut Vec<u8>,
) -> Result<(), Malformed> {
    let shows_zero = field.is_repeated || field.oneof.is_some();
    match (field.kind, wire) {
        (Kind::String | Kind::Bytes, WireType::LengthDelimited)
            if body.is_empty() && !shows_zero => {}
        // A bytes field reaches this arm only if it is empty. Non-empty ones are streamed by the
        // caller.
        (Kind::String | Kind::Bytes, WireType::LengthDelimited) => {
            message.begin_value(field, out);
            put_string(out, std::str::from_utf8(body).map_err(|_| Malformed)?, form);
        }
        (Kind::Message(_) | Kind::String | Kind::Bytes, _) => return Err(Malformed),
        // A single number, or a packed list of numbers.
        (kind, WireType::Varint | WireType::LengthDelimited) => {
            while !body.is_empty() {
                let value = decode_varint(&mut body).map_err(|_| Malformed)?;
                if value != 0 || shows_zero || wire == WireType::LengthDelimited {
                    message.begin_value(field, out);
                    put_number(out, kind, value);
                }
            }
        }
        _ => return Err(Malformed),
    }
    Ok(())
}

fn put_number(out: &mut Vec<u8>, kind: Kind, value: u64) {
    let text = match kind {
        Kind::Bool => (value != 0).to_string(),
        Kind::Int64 => format!("\"{}\"", value.cast_signed()),
        Kind::Uint64 => format!("\"{value}\""),
        Kind::Enum(names) => {
            // An enum value is the low 32 bits of the varint.
            let number = (value & 0xffff_ffff) as u32;
            let number = number.cast_signed();
            match names.values.iter().find(|(known, _)| *known == number) {
                Some((_, name)) => format!("\"{name}\""),
                None => number.to_string(),
            }
        }
        _ => (value & 0xffff_ffff).to_string(),
    };
    out.extend_from_slice(text.as_bytes());
}

/// Appends `text` as a quoted and escaped JSON string.
pub fn put_string(out: &mut Vec<u8>, text: &str, form: Form) {
    out.push(b'"');
    for letter in text.chars() {
        let short = match letter {
            '"' | '\\' => letter,
            '\u{8}' => 'b',
            '\u{c}' => 'f',
            '\n' => 'n',
            '\r' => 'r',
            '\t' => 't',
            '\0'..'\u{20}' => {
                put_escaped(out, letter);
                continue;
            }
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' if form == Form::Html => {
                put_escaped(out, letter);
                continue;
            }
            _ => {
                out.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
                continue;
            }
        };
        out.extend_from_slice(&[b'\\', short as u8]);
    }
    out.push(b'"');
}

fn put_escaped(out: &mut Vec<u8>, letter: char) {
    out.extend_from_slice(format!("\\u{:04x}", u32::from(letter)).as_bytes());
}
