//! Writes the JSON of a message from its wire form, which may come in pieces.
//!
//! *Invariants.*
//! 1. Beside what is written, it holds at most one string field, however deeply the message is
//!    nested and however long its bytes fields are.
//! 2. A list is written as it comes: its elements must stand together, as every encoder has them.

use bytes::{Buf, BytesMut};
use prost::encoding::{WireType, decode_key, decode_varint};
use thiserror::Error;

use super::{Field, Kind, Message, base64};

/// The wire form is not one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the answer is no message")]
pub struct Malformed;

/// How strings are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// As `protojson` does.
    Plain,
    /// As `encoding/json` does, which writes a stream's messages: fit for HTML.
    Html,
}

/// A message that is being written.
#[derive(Debug)]
pub struct Writer {
    /// The messages that have begun, the outermost first.
    open: Vec<Open>,
    form: Form,
    /// The bytes that have been converted or skipped. It is ahead of the input while a field
    /// is being skipped or encoded.
    position: usize,
    /// The bytes of an unknown field that have not come yet.
    to_skip: usize,
    /// The bytes of an open bytes field that have not been written yet.
    to_encode: usize,
    /// The part of a field that has come.
    partial: BytesMut,
}

#[derive(Debug)]
struct Open {
    message: &'static Message,
    /// The list that is open, by its field's number.
    list: Option<u32>,
    is_first: bool,
    /// The position at which it ends.
    end: usize,
}

impl Open {
    fn new(message: &'static Message, end: usize) -> Self {
        Self { message, list: None, is_first: true, end }
    }

    /// Writes what stands in front of a value of this field.
    fn lead(&mut self, field: &Field, out: &mut Vec<u8>) {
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
    /// Begins a message.
    pub fn new(message: &'static Message, form: Form, out: &mut Vec<u8>) -> Self {
        out.push(b'{');
        let open = vec![Open::new(message, usize::MAX)];
        Self { open, form, position: 0, to_skip: 0, to_encode: 0, partial: BytesMut::new() }
    }

    /// Writes the fields that are complete with these bytes.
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

    /// Ends the message.
    pub fn end(mut self, out: &mut Vec<u8>) -> Result<(), Malformed> {
        let is_complete = self.partial.is_empty() && self.to_skip == 0 && self.to_encode == 0;
        let ([outermost], true) = (&mut self.open[..], is_complete) else { return Err(Malformed) };
        outermost.end_list(out);
        out.push(b'}');
        Ok(())
    }

    /// Writes what is complete and returns the bytes that are left.
    fn fields<'a>(&mut self, bytes: &'a [u8], out: &mut Vec<u8>) -> Result<&'a [u8], Malformed> {
        let mut rest = bytes;
        loop {
            if self.to_encode > rest.len() {
                // Base64 encodes groups of three bytes.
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
                top.lead(field, out);
                out.push(b'{');
                self.open.push(Open::new(message, end));
                rest.advance(head.len);
                self.position += head.len;
                continue;
            }
            if let (Kind::Bytes, WireType::LengthDelimited, 1..) =
                (field.kind, head.wire, head.body_len)
            {
                top.lead(field, out);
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
    /// The bytes before the value.
    len: usize,
    body_len: usize,
}

impl FieldHead {
    /// Reads the head that `bytes` begin with; `None` when it is not complete.
    fn read(bytes: &[u8]) -> Result<Option<Self>, Malformed> {
        let mut rest = bytes;
        // A varint that ends early may go on in the next piece; one of ten bytes does not.
        let is_cut = |rest: &[u8]| rest.len() < 10 && rest.iter().all(|byte| byte & 0x80 != 0);
        if is_cut(rest) {
            return Ok(None);
        }
        let (number, wire) = decode_key(&mut rest).map_err(|_| Malformed)?;
        let body_len = match wire {
            WireType::SixtyFourBit => 8,
            WireType::ThirtyTwoBit => 4,
            WireType::Varint | WireType::LengthDelimited if is_cut(rest) => return Ok(None),
            WireType::Varint => {
                let mut behind = rest;
                decode_varint(&mut behind).map_err(|_| Malformed)?;
                rest.len() - behind.len()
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

/// Writes a field of `message` that is not a message itself.
fn write_value(
    message: &mut Open,
    field: &Field,
    form: Form,
    (wire, mut body): (WireType, &[u8]),
    out: &mut Vec<u8>,
) -> Result<(), Malformed> {
    let shows_zero = field.is_repeated || field.oneof.is_some();
    match (field.kind, wire) {
        (Kind::String | Kind::Bytes, WireType::LengthDelimited)
            if body.is_empty() && !shows_zero => {}
        // A bytes field gets here only if it is empty.
        (Kind::String | Kind::Bytes, WireType::LengthDelimited) => {
            message.lead(field, out);
            put_string(out, std::str::from_utf8(body).map_err(|_| Malformed)?, form);
        }
        (Kind::Message(_) | Kind::String | Kind::Bytes, _) => return Err(Malformed),
        // One number, or a packed list of them.
        (kind, WireType::Varint | WireType::LengthDelimited) => {
            while !body.is_empty() {
                let value = decode_varint(&mut body).map_err(|_| Malformed)?;
                if value != 0 || shows_zero || wire == WireType::LengthDelimited {
                    message.lead(field, out);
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
            // An enum is the low half of what stands there.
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

/// Writes a string in quotes.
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
