//! An HTTP/2 client for tests. It encodes requests in any way that the protocol allows, and
//! describes the frames that it receives.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::Buf;
use fuzz_decoders::{Result, Unstructured};

use crate::frame::{HEAD_BYTES, Head, Kind, PREFACE, flag};
use crate::hpack::{Decoder, ENTRY_BYTES, Field, TABLE_BYTES, huffman, put_number};
use crate::{Connection, Output};

/// Some names in the static table, and some fields that the table holds with their value.
const STATIC_NAMES: [(&str, usize); 6] = [
    (":authority", 1),
    (":method", 2),
    (":path", 4),
    (":scheme", 6),
    ("user-agent", 58),
    ("via", 60),
];
const STATIC_FIELDS: [(&str, &str, usize); 4] =
    [(":authority", "", 1), (":method", "POST", 3), (":path", "/", 4), (":scheme", "http", 6)];

/// The name and the value of a header field.
pub(crate) type Pair = (&'static str, String);

/// The client's side of a test connection.
#[derive(Default)]
pub(crate) struct Client {
    table: VecDeque<Pair>,
    pub(crate) stream: u32,
    decoder: Decoder,
}

fn size(fields: &VecDeque<Pair>) -> usize {
    fields.iter().map(|(name, value)| name.len() + value.len() + ENTRY_BYTES).sum()
}

fn text(u: &mut Unstructured<'_>, out: &mut Vec<u8>, text: &str) -> Result<()> {
    let coded = huffman::encode(text.as_bytes());
    let (flag, bytes) = if u.arbitrary()? { (0x80, &coded[..]) } else { (0, text.as_bytes()) };
    put_number(bytes.len(), flag, 7, out);
    out.extend_from_slice(bytes);
    Ok(())
}

/// Encodes a frame.
pub(crate) fn frame(kind: Kind, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    Head { length: payload.len(), kind, flags, stream }.write(&mut out);
    out.extend_from_slice(payload);
    out
}

/// The bytes that precede the first request: the preface and an empty SETTINGS frame.
pub(crate) fn opening() -> Vec<u8> {
    [&PREFACE[..], &frame(Kind::Settings, 0, 0, &[])].concat()
}

impl Client {
    fn field(&mut self, u: &mut Unstructured<'_>, out: &mut Vec<u8>, field: Pair) -> Result<()> {
        let (name, value) = &field;
        let is_static = |of: &&(&str, &str, usize)| of.0 == *name && of.1 == value.as_str();
        if let Some((.., index)) = STATIC_FIELDS.iter().find(is_static) {
            put_number(*index, 0x80, 7, out);
            return Ok(());
        }
        let position = self.table.iter().position(|of| *of == field);
        if let Some(position) = position.filter(|_| u.ratio(7, 8).unwrap_or(true)) {
            put_number(62 + position, 0x80, 7, out);
            return Ok(());
        }
        let (first, bits) = *u.choose(&[(0x40, 6), (0x40, 6), (0, 4), (0x10, 4)])?;
        match STATIC_NAMES.iter().find(|(of, _)| of == name) {
            Some((_, index)) if u.arbitrary()? => put_number(*index, first, bits, out),
            _ => {
                out.push(first);
                text(u, out, name)?;
            }
        }
        text(u, out, value)?;
        if first == 0x40 {
            self.table.push_front(field);
            while size(&self.table) > TABLE_BYTES {
                self.table.pop_back();
            }
        }
        Ok(())
    }

    /// Encodes the headers of a new request. `is_last` means that the request has no body.
    pub(crate) fn request(
        &mut self,
        u: &mut Unstructured<'_>,
        fields: &[Pair],
        is_last: bool,
    ) -> Result<Vec<u8>> {
        self.stream = if self.stream == 0 { 1 } else { self.stream + 2 };
        let mut list = Vec::new();
        for field in fields {
            self.field(u, &mut list, field.clone())?;
        }
        let cut = if u.ratio(3, 4)? { list.len() } else { u.int_in_range(0..=list.len())? };
        let rest = list.split_off(cut);
        let mut flags = if rest.is_empty() { flag::END_HEADERS } else { 0 };
        if is_last {
            flags |= flag::END_STREAM;
        }
        if u.ratio(1, 4)? {
            flags |= flag::PRIORITY;
            list.splice(..0, [0, 0, 0, 0, 9]);
        }
        if u.ratio(1, 4)? {
            flags |= flag::PADDED;
            pad(u, &mut list)?;
        }
        let mut out = frame(Kind::Headers, flags, self.stream, &list);
        if !rest.is_empty() {
            let cut = u.int_in_range(0..=rest.len())?;
            out.extend(frame(Kind::Continuation, 0, self.stream, &rest[..cut]));
            let flags = flag::END_HEADERS;
            out.extend(frame(Kind::Continuation, flags, self.stream, &rest[cut..]));
        }
        Ok(out)
    }

    /// Encodes the body of the latest request, and ends the stream.
    pub(crate) fn body(&mut self, u: &mut Unstructured<'_>, body: &[u8]) -> Result<Vec<u8>> {
        let cut = u.int_in_range(0..=body.len())?;
        let mut out = frame(Kind::Data, 0, self.stream, &body[..cut]);
        let (mut rest, mut flags) = (body[cut..].to_vec(), flag::END_STREAM);
        if u.ratio(1, 4)? {
            flags |= flag::PADDED;
            pad(u, &mut rest)?;
        }
        out.extend(frame(Kind::Data, flags, self.stream, &rest));
        Ok(out)
    }

    /// Takes the connection's output, and describes each frame in one line.
    pub(crate) fn read(&mut self, connection: &mut Connection) -> Vec<String> {
        let bytes = drain(connection);
        let (mut rest, mut lines) = (&bytes[..], Vec::new());
        while let Some(head) = rest.first_chunk::<HEAD_BYTES>() {
            let head = Head::read(*head);
            let payload = &rest[HEAD_BYTES..HEAD_BYTES + head.length];
            lines.push(self.describe(head, payload));
            rest = &rest[HEAD_BYTES + head.length..];
        }
        assert!(rest.is_empty(), "a frame is cut off");
        lines
    }

    fn describe(&mut self, head: Head, mut payload: &[u8]) -> String {
        let Head { kind, stream, .. } = head;
        let end = if head.has(flag::END_STREAM) { " end" } else { "" };
        match kind {
            Kind::Headers => {
                let mut fields = String::new();
                let mut add = |field: &Field| match field {
                    Field::Status(status) => {
                        fields += &format!(" {}", String::from_utf8_lossy(status));
                    }
                    Field::Header(name, value) => fields += &format!(" {name}={value:?}"),
                    other => panic!("{other:?} in a response"),
                };
                self.decoder.decode(payload, |field, _| add(field)).expect("a list");
                format!("{stream} headers{}{end}", fields.replace('"', ""))
            }
            Kind::Data => format!("{stream} data {}{end}", payload.len()),
            Kind::ResetStream => format!("{stream} reset {}", payload.get_u32()),
            Kind::WindowUpdate => format!("{stream} window {}", payload.get_u32()),
            Kind::GoAway => {
                let (newest, reason) = (payload.get_u32(), payload.get_u32());
                format!("goaway {newest} {reason} {}", payload.escape_ascii())
            }
            Kind::Settings | Kind::Ping => format!("{kind:?}{}", end.replace("end", "ack")),
            other => format!("{stream} {other:?}"),
        }
    }
}

fn pad(u: &mut Unstructured<'_>, payload: &mut Vec<u8>) -> Result<()> {
    let padding = u.int_in_range(0..=20)?;
    payload.insert(0, padding);
    payload.extend(vec![0; usize::from(padding)]);
    Ok(())
}

/// Takes all bytes that the connection has to send.
pub(crate) fn drain(connection: &mut Connection) -> Vec<u8> {
    let mut bytes = Vec::new();
    while !connection.output().is_empty() {
        let output: &Output = connection.output();
        let mut slices = [IoSlice::new(&[]); 4];
        let count = output.slices(&mut slices);
        let written: Vec<u8> = slices[..count].iter().flat_map(|slice| slice.to_vec()).collect();
        bytes.extend_from_slice(&written);
        connection.written(written.len());
    }
    bytes
}
