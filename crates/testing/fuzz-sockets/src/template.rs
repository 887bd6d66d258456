//! Expands a short fuzz input into the bytes that are written to a socket.
//!
//! A fuzzer rarely keeps nested length prefixes correct, and never grows an input to 25,000
//! distinct header names. Templates compute the lengths and repeat their parts. `README.md` has the
//! syntax.
//!
//! *Invariants.* Every byte string is a template, and every byte string has a template, so wrong
//! lengths remain reachable. Time and memory are bounded for any template.

use std::io::Write;

/// The maximum size of an expanded template. The largest limit on a client request is 16 MiB.
const OUTPUT_BYTES_MAX: usize = 20 << 20;

/// The maximum number of bytes copied during expansion. Each enclosing group copies its body.
const COPIED_BYTES_MAX: usize = 4 * OUTPUT_BYTES_MAX;

/// The maximum number of expansion steps, which stops repeats that produce little output.
const STEPS_MAX: usize = 500_000;

/// The maximum nesting depth. Deeper groups are treated as plain text.
const DEPTH_MAX: usize = 32;

/// The maximum number of pauses in a template. Further pauses are ignored.
const PAUSES_MAX: usize = 8;

/// The largest HTTP/2 frame that every server accepts.
const FRAME_BYTES_MAX: usize = 16_384;

/// The ids that templates can refer to.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Ids {
    pub(crate) member: u64,
    pub(crate) learner: u64,
}

/// Returns the segments between the template's pauses.
pub(crate) fn expand(mut template: &[u8], ids: Ids) -> Vec<Vec<u8>> {
    let parts = parse(&mut template, 0);
    let mut expander = Expander { ids, counter: 0, steps: 0, copied: 0 };
    let mut room = OUTPUT_BYTES_MAX;
    let segments = parts.splitn(PAUSES_MAX + 1, |part| matches!(part, Part::Escape(b'p')));
    segments
        .map(|parts| {
            let mut segment = Vec::new();
            expander.append(parts, &mut segment);
            segment.truncate(room);
            room -= segment.len();
            segment
        })
        .collect()
}

enum Part<'a> {
    Text(&'a [u8]),
    Byte(u8),
    Escape(u8),
    Group { operator: u8, arguments: Vec<&'a str>, body: Vec<Part<'a>> },
}

/// Parses up to the `>` that closes the current group, or to the end.
fn parse<'a>(rest: &mut &'a [u8], depth: usize) -> Vec<Part<'a>> {
    let mut parts = Vec::new();
    while !rest.is_empty() {
        let (part, after) = match *rest {
            [b'>', after @ ..] if depth > 0 => {
                *rest = after;
                break;
            }
            [b'\\', b'x', high, low, after @ ..] => {
                (Part::Byte(hex(*high) << 4 | hex(*low)), after)
            }
            [b'\\', letter, after @ ..] => (Part::Escape(*letter), after),
            [b'<', operator, after @ ..] if depth < DEPTH_MAX => {
                let is_argument = |byte: &&u8| byte.is_ascii_alphanumeric() || **byte == b' ';
                let (head, after) = after.split_at(after.iter().take_while(is_argument).count());
                let arguments = str::from_utf8(head).unwrap_or("").split_whitespace().collect();
                let mut after = after.strip_prefix(b"|").unwrap_or(after);
                let body = parse(&mut after, depth + 1);
                (Part::Group { operator: *operator, arguments, body }, after)
            }
            text => {
                let length = memchr::memchr3(b'<', b'>', b'\\', &text[1..]);
                let (text, after) = text.split_at(length.map_or(text.len(), |length| length + 1));
                (Part::Text(text), after)
            }
        };
        parts.push(part);
        *rest = after;
    }
    parts
}

fn hex(digit: u8) -> u8 {
    char::from(digit).to_digit(16).map_or(0, |value| value as u8)
}

struct Expander {
    ids: Ids,
    /// The iteration of the innermost repeat, from 0.
    counter: u64,
    steps: usize,
    copied: usize,
}

impl Expander {
    /// Accounts for one step that copies `bytes`. Returns false when a bound is reached.
    fn spend(&mut self, bytes: usize) -> bool {
        self.steps += 1;
        self.copied += bytes;
        self.steps <= STEPS_MAX && self.copied <= COPIED_BYTES_MAX
    }

    fn append(&mut self, parts: &[Part<'_>], out: &mut Vec<u8>) {
        for part in parts {
            let before = out.len();
            match part {
                Part::Text(text) => out.extend_from_slice(text),
                Part::Byte(byte) => out.push(*byte),
                Part::Escape(b'r') => out.push(b'\r'),
                Part::Escape(b'n') => out.push(b'\n'),
                Part::Escape(b'i') => out.extend(self.counter.to_string().bytes()),
                Part::Escape(b'm') => out.extend(format!("{:x}", self.ids.member).bytes()),
                Part::Escape(b'l') => out.extend(format!("{:x}", self.ids.learner).bytes()),
                Part::Escape(other) => out.push(*other),
                Part::Group { operator, arguments, body } => {
                    let numbers = [0, 1, 2].map(|at| self.number(arguments.get(at).copied()));
                    self.group(*operator, numbers, body, out);
                }
            }
            if !self.spend(out.len() - before) {
                return;
            }
        }
    }

    fn number(&self, word: Option<&str>) -> u64 {
        match word.unwrap_or("0") {
            "i" => self.counter,
            "s" => 2 * self.counter + 1,
            "m" => self.ids.member,
            "l" => self.ids.learner,
            digits => digits.parse().unwrap_or(u64::MAX),
        }
    }

    fn group(&mut self, operator: u8, numbers: [u64; 3], parts: &[Part<'_>], out: &mut Vec<u8>) {
        let [first, second, third] = numbers;
        if operator == b'*' {
            return self.repeat(first, parts, out);
        }
        let mut body = Vec::new();
        self.append(parts, &mut body);
        let length = body.len() as u64;
        match operator {
            b'd' => out.extend(first.to_string().bytes()),
            b'v' => out.extend([varint(first << 3), varint(second)].concat()),
            b'b' => out.extend(field_head(first, length)),
            b'n' => out.extend(self.nested_heads(first, [third, second], length)),
            b'4' => out.extend((length as u32).to_be_bytes()),
            b'8' => out.extend(length.to_be_bytes()),
            b'g' => out.extend([&[first as u8][..], &(length as u32).to_be_bytes()].concat()),
            b'l' => out.extend(format!("Content-Length: {length}\r\n\r\n").bytes()),
            b'c' => {
                out.extend(format!("{length:x}\r\n").bytes());
                body.extend(b"\r\n");
            }
            b'w' => out.extend(websocket_head(first as u8, length)),
            b'h' => return header_field(&body, out),
            b'f' => return frames(first as u8, second as u8, third as u32, &body, out),
            b'z' => {
                let mut encoder = flate2::write::GzEncoder::new(out, flate2::Compression::fast());
                encoder.write_all(&body).and_then(|()| encoder.try_finish()).expect("in memory");
                // Charge for the compression work, which the short output does not reflect.
                self.spend(8 * body.len() + (64 << 10));
                return;
            }
            _ => {}
        }
        out.extend(body);
    }

    fn repeat(&mut self, times: u64, parts: &[Part<'_>], out: &mut Vec<u8>) {
        if let [Part::Text(text)] = parts {
            // Repeat plain text in one step, so that long values do not exhaust the step limit.
            let times = times.min((OUTPUT_BYTES_MAX / text.len()) as u64);
            return out.extend(text.repeat(times as usize));
        }
        let outer = self.counter;
        for counter in 0..times {
            if out.len() >= OUTPUT_BYTES_MAX || !self.spend(0) {
                break;
            }
            self.counter = counter;
            self.append(parts, out);
        }
        self.counter = outer;
    }

    /// The heads of `times` pairs of protobuf fields around `length` bytes, inner field first.
    fn nested_heads(&mut self, times: u64, fields: [u64; 2], mut length: u64) -> Vec<u8> {
        let mut heads = Vec::new();
        for field in (0..times).flat_map(|_| fields).take_while(|_| self.spend(0)) {
            let head = field_head(field, length);
            length += head.len() as u64;
            heads.push(head);
        }
        heads.into_iter().rev().flatten().collect()
    }
}

fn varint(mut value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value >= 0x80 {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
    bytes
}

/// The tag and length of a length-delimited protobuf field.
fn field_head(field: u64, length: u64) -> Vec<u8> {
    [varint(field << 3 | 2), varint(length)].concat()
}

/// The head of a client's websocket frame. Its mask is zero, so the payload stays as it is.
fn websocket_head(first_byte: u8, length: u64) -> Vec<u8> {
    let length = match length {
        0..126 => vec![0x80 | length as u8],
        126..65_536 => [&[0xfe][..], &(length as u16).to_be_bytes()].concat(),
        _ => [&[0xff][..], &length.to_be_bytes()].concat(),
    };
    [&[first_byte][..], &length, &[0; 4]].concat()
}

/// Encodes `name=value` as an HPACK literal without indexing.
fn header_field(text: &[u8], out: &mut Vec<u8>) {
    let at = memchr::memchr(b'=', text).unwrap_or(text.len());
    out.push(0);
    for string in [&text[..at], text.get(at + 1..).unwrap_or_default()] {
        out.push(string.len().min(0x7f) as u8);
        if let Some(rest) = string.len().checked_sub(0x7f) {
            out.extend(varint(rest as u64));
        }
        out.extend_from_slice(string);
    }
}

/// Encodes HTTP/2 frames. Long DATA is split, and long HEADERS go on in CONTINUATION frames.
fn frames(kind: u8, flags: u8, stream: u32, payload: &[u8], out: &mut Vec<u8>) {
    const DATA: u8 = 0;
    const HEADERS: u8 = 1;
    const CONTINUATION: u8 = 9;
    const END_HEADERS: u8 = 4;
    let count = if kind <= HEADERS { payload.len().div_ceil(FRAME_BYTES_MAX).max(1) } else { 1 };
    for at in 0..count {
        let is_last = at + 1 == count;
        let rest = &payload[at * FRAME_BYTES_MAX..];
        let piece = if is_last { rest } else { &rest[..FRAME_BYTES_MAX] };
        let (kind, flags) = match (kind, at, is_last) {
            (_, 0, true) | (DATA, _, true) => (kind, flags),
            (DATA, _, false) => (DATA, 0),
            (_, 0, false) => (kind, flags & !END_HEADERS),
            (_, _, true) => (CONTINUATION, flags & END_HEADERS),
            (_, _, false) => (CONTINUATION, 0),
        };
        out.extend(&(piece.len() as u32).to_be_bytes()[1..]);
        out.extend([kind, flags]);
        out.extend(stream.to_be_bytes());
        out.extend_from_slice(piece);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(template: &str) -> Vec<u8> {
        expand(template.as_bytes(), Ids { member: 0xab, learner: 7 }).join(&b'|')
    }

    #[test]
    fn templates_expand() {
        let cases: [(&str, &[u8]); 10] = [
            (r"a>\x41\<\\\r\n\m\pb", b"a>A<\\\r\nab|b"),
            (r"<*3|k\i,><d l>", b"k0,k1,k2,7"),
            ("<b 1|<v 2 300>>", b"\x0a\x03\x10\xac\x02"),
            ("<n 2 2 4|x>", b"\x12\x07\x22\x05\x12\x03\x22\x01x"),
            ("<g 1|ab><4|c>", b"\x01\0\0\0\x02ab\0\0\0\x01c"),
            ("<l|<c|ab>>", b"Content-Length: 7\r\n\r\n2\r\nab\r\n"),
            ("<w 129|ab>", b"\x81\x82\0\0\0\0ab"),
            ("<h|a=b=c>", b"\0\x01a\x03b=c"),
            ("<*2|<f 3 0 s|x>>", b"\0\0\x01\x03\0\0\0\0\x01x\0\0\x01\x03\0\0\0\0\x03x"),
            ("<8|unclosed", b"\0\0\0\0\0\0\0\x08unclosed"),
        ];
        for (template, expected) in cases {
            assert_eq!(bytes(template), expected, "{template}");
        }
    }

    #[test]
    fn long_headers_continue() {
        let frames = bytes("<f 1 5 1|<*16385|x>>");
        assert_eq!(frames[..9], *b"\0\x40\0\x01\x01\0\0\0\x01");
        assert_eq!(frames[9 + FRAME_BYTES_MAX..], *b"\0\0\x01\x09\x04\0\0\0\x01x");
    }

    #[test]
    fn expansion_is_bounded() {
        assert_eq!(bytes("<*z|<*z|<*z|x>>>").len(), OUTPUT_BYTES_MAX);
        assert_eq!(bytes("<*z|<*z|>>"), b"");
        assert!(bytes(&"<4|".repeat(100_000)).len() < 400_000);
    }
}
