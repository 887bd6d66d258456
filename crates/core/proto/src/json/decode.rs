//! Converts the JSON form of a message to the protobuf wire format.
//!
//! *Invariants.* The decoder does not recurse: it keeps the enclosing messages in a list. The
//! length of a nested message is known only at its end, so the decoder writes all bodies first and
//! inserts their length prefixes in one final pass.

use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};

use super::number::{integer, integer_in_string};
use super::token::{Token, TokenKind, Tokens};
use super::{Field, Invalid, Kind, Message, base64};

/// A message whose closing brace has not been read yet.
struct OpenMessage {
    message: &'static Message,
    /// The repeated field whose elements are being read, if any.
    list: Option<&'static Field>,
    /// One bit per field index, set when the field has appeared. No message has more than 64
    /// fields.
    seen: u64,
    /// One bit per field index, set when a field of a oneof has received a value.
    set: u64,
    /// The index of this message in `Decoder::bodies`. It is `None` for the outermost message.
    body: Option<usize>,
    /// The total size of the length prefixes that remain to be inserted into this message.
    lengths: usize,
}

/// The position and final length of a nested message that still needs its length prefix.
struct Body {
    start: usize,
    length: usize,
}

struct Decoder<'a> {
    tokens: Tokens<'a>,
    open: Vec<OpenMessage>,
    bodies: Vec<Body>,
    bytes: Vec<u8>,
}

/// Converts one JSON value to the wire format of `message`. The input must be syntactically valid
/// JSON.
pub fn decode(message: &'static Message, json: &[u8]) -> Result<Vec<u8>, Invalid> {
    let mut decoder = Decoder {
        tokens: Tokens::new(json),
        open: Vec::new(),
        bodies: Vec::new(),
        bytes: Vec::new(),
    };
    decoder.begin(message, None)?;
    while let Some(top) = decoder.open.last() {
        match top.list {
            Some(field) => decoder.element(field)?,
            None => decoder.field()?,
        }
    }
    Ok(decoder.finish())
}

impl Decoder<'_> {
    /// Opens a message. `number` is its field number, or `None` for the outermost message.
    fn begin(&mut self, message: &'static Message, number: Option<u32>) -> Result<(), Invalid> {
        let token = self.tokens.next()?;
        if !matches!(token.kind, TokenKind::ObjectOpen) {
            return Err(self.unexpected(&token));
        }
        let body = number.map(|number| {
            encode_key(number, WireType::LengthDelimited, &mut self.bytes);
            self.bodies.push(Body { start: self.bytes.len(), length: 0 });
            self.bodies.len() - 1
        });
        self.open.push(OpenMessage { message, list: None, seen: 0, set: 0, body, lengths: 0 });
        Ok(())
    }

    /// Closes the innermost open message and records its length.
    fn end(&mut self) {
        let Some(OpenMessage { body: Some(body), lengths, .. }) = self.open.pop() else { return };
        let body = &mut self.bodies[body];
        body.length = self.bytes.len() - body.start + lengths;
        let own = encoded_len_varint(body.length as u64);
        if let Some(outer) = self.open.last_mut() {
            outer.lengths += lengths + own;
        }
    }

    /// Returns the output with all length prefixes inserted.
    fn finish(self) -> Vec<u8> {
        if self.bodies.is_empty() {
            return self.bytes;
        }
        let mut joined = Vec::with_capacity(self.bytes.len() + 5 * self.bodies.len());
        let mut from = 0;
        for body in &self.bodies {
            joined.extend_from_slice(&self.bytes[from..body.start]);
            encode_varint(body.length as u64, &mut joined);
            from = body.start;
        }
        joined.extend_from_slice(&self.bytes[from..]);
        joined
    }

    /// Reads the next field of the innermost message, or its closing brace.
    fn field(&mut self) -> Result<(), Invalid> {
        let token = self.tokens.next()?;
        let name = match &token.kind {
            TokenKind::ObjectClose => {
                self.end();
                return Ok(());
            }
            TokenKind::String(name) => name,
            _ => return Err(self.unexpected(&token)),
        };
        let Some(top) = self.open.last_mut() else { return Ok(()) };
        let fields = top.message.fields;
        let index = fields
            .iter()
            .position(|field| field.json_name == name)
            .or_else(|| fields.iter().position(|field| field.name == name));
        let Some(index) = index else { return self.tokens.skip() };
        let (field, bit) = (&fields[index], 1_u64 << index);
        if top.seen & bit != 0 {
            return Err(self.error_at(&token, &format!("duplicate field {}", raw(&token))));
        }
        top.seen |= bit;
        if self.tokens.peek() == Some(b'n') {
            return self.tokens.skip();
        }
        if let (Some(oneof), Some(top)) = (field.oneof, self.open.last_mut()) {
            let is_other = |(other, known): (usize, &Field)| {
                top.set >> other & 1 == 1 && known.oneof == Some(oneof)
            };
            if fields.iter().enumerate().any(is_other) {
                let name = raw(&token);
                let what = format!("error parsing {name}, oneof {oneof} is already set");
                return Err(self.error_at(&token, &what));
            }
            top.set |= bit;
        }
        if field.is_repeated {
            return self.list(field);
        }
        match field.kind {
            Kind::Message(inner) => self.begin(inner, Some(field.number)),
            _ => self.scalar(field),
        }
    }

    fn list(&mut self, field: &'static Field) -> Result<(), Invalid> {
        let token = self.tokens.next()?;
        if !matches!(token.kind, TokenKind::ListOpen) {
            return Err(self.unexpected(&token));
        }
        if let Some(top) = self.open.last_mut() {
            top.list = Some(field);
        }
        Ok(())
    }

    /// Reads the next element of the open list, or its closing bracket.
    fn element(&mut self, field: &'static Field) -> Result<(), Invalid> {
        if self.tokens.peek() == Some(b']') {
            if let Some(top) = self.open.last_mut() {
                top.list = None;
            }
            return self.tokens.next().map(drop);
        }
        match field.kind {
            Kind::Message(inner) => self.begin(inner, Some(field.number)),
            _ => self.scalar(field),
        }
    }

    /// Reads a scalar value. A zero value is encoded only where its presence matters: in repeated
    /// fields and oneofs.
    fn scalar(&mut self, field: &Field) -> Result<(), Invalid> {
        let token = self.tokens.next()?;
        let is_explicit = field.is_repeated || field.oneof.is_some();
        let bytes = match (field.kind, &token.kind) {
            (Kind::String, TokenKind::String(text)) => Some(text.as_bytes().to_vec()),
            (Kind::Bytes, TokenKind::String(text)) => base64::read(text),
            _ => None,
        };
        if let Some(bytes) = bytes {
            if is_explicit || !bytes.is_empty() {
                encode_key(field.number, WireType::LengthDelimited, &mut self.bytes);
                encode_varint(bytes.len() as u64, &mut self.bytes);
                self.bytes.extend_from_slice(&bytes);
            }
            return Ok(());
        }
        let integer = match &token.kind {
            TokenKind::Number => integer(token.raw),
            TokenKind::String(text) => integer_in_string(text),
            _ => None,
        };
        let number = match (field.kind, &token.kind) {
            (Kind::Bool, TokenKind::Bool(value)) => Some(u64::from(*value)),
            (Kind::Int64, _) => {
                integer.and_then(|it| i64::try_from(it).ok()).map(i64::cast_unsigned)
            }
            (Kind::Uint64, _) => integer.and_then(|it| u64::try_from(it).ok()),
            (Kind::Uint32, _) => integer.and_then(|it| u32::try_from(it).ok()).map(u64::from),
            (Kind::Enum(names), TokenKind::String(text)) => {
                match names.values.iter().find(|(_, name)| name == text) {
                    Some((number, _)) => Some(i64::from(*number).cast_unsigned()),
                    // An unknown enum name is discarded, like an unknown field.
                    None => return Ok(()),
                }
            }
            (Kind::Enum(_), TokenKind::Number) => integer.and_then(enum_number),
            _ => None,
        };
        let Some(number) = number else {
            let (kind, name) = (field.kind.name(), field.json_name);
            let what = format!("invalid value for {kind} field {name}: {}", raw(&token));
            return Err(self.error_at(&token, &what));
        };
        if is_explicit || number != 0 {
            encode_key(field.number, WireType::Varint, &mut self.bytes);
            encode_varint(number, &mut self.bytes);
        }
        Ok(())
    }

    fn error_at(&self, token: &Token<'_>, what: &str) -> Invalid {
        let (line, column) = self.tokens.position(token.at);
        Invalid(format!("proto: (line {line}:{column}): {what}"))
    }

    fn unexpected(&self, token: &Token<'_>) -> Invalid {
        let (line, column) = self.tokens.position(token.at);
        let raw = raw(token);
        Invalid(format!("proto: syntax error (line {line}:{column}): unexpected token {raw}"))
    }
}

fn enum_number(number: i128) -> Option<u64> {
    i32::try_from(number).ok().map(|number| i64::from(number).cast_unsigned())
}

fn raw(token: &Token<'_>) -> String {
    String::from_utf8_lossy(token.raw).into_owned()
}
