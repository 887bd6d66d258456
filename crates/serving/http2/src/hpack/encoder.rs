//! Encodes HPACK header lists.
//!
//! *Invariants.* The encoder adds so few fields to the client's table that none is ever evicted.
//!
//! *Absent.* Strings are not Huffman-coded: repeated fields take one byte anyway, and coding the
//! rest is not worth the CPU time.

use bytes::{BufMut, BytesMut};
use http::{HeaderName, HeaderValue, StatusCode};

use super::{ENTRY_BYTES, TABLE_BYTES};

/// The maximum number of fields that are added to the client's table, and the maximum size of each.
const REMEMBERED_MAX: usize = 8;
const REMEMBERED_BYTES_MAX: usize = 128;
const _: () = assert!(REMEMBERED_MAX * (REMEMBERED_BYTES_MAX + ENTRY_BYTES) <= TABLE_BYTES);

/// The first index after the static table.
const FIRST_DYNAMIC: usize = 62;

/// The status codes in the static table, with their indexes.
const STATUSES: [(StatusCode, u8); 7] = [
    (StatusCode::OK, 8),
    (StatusCode::NO_CONTENT, 9),
    (StatusCode::PARTIAL_CONTENT, 10),
    (StatusCode::NOT_MODIFIED, 11),
    (StatusCode::BAD_REQUEST, 12),
    (StatusCode::NOT_FOUND, 13),
    (StatusCode::INTERNAL_SERVER_ERROR, 14),
];

/// Encodes the header lists of one direction of a connection.
#[derive(Debug, Default)]
pub struct Encoder {
    /// The fields that were added to the client's table, oldest first.
    remembered: Vec<(HeaderName, HeaderValue)>,
    /// Whether the client's table is smaller than the default. No fields are added to it then.
    is_table_unused: bool,
    /// Whether the next header list must start with a table size update.
    is_size_due: bool,
}

impl Encoder {
    /// Applies the table size from the client's SETTINGS.
    pub fn resize(&mut self, bytes: u32) {
        if (bytes as usize) < TABLE_BYTES && !self.is_table_unused {
            self.is_table_unused = true;
            self.is_size_due = true;
            self.remembered.clear();
        }
    }

    /// Begins a header list. Call this before writing the list's first field.
    pub fn begin(&mut self, out: &mut BytesMut) {
        if std::mem::take(&mut self.is_size_due) {
            out.put_u8(0x20);
        }
    }

    /// Writes `:status`.
    pub fn status(&self, status: StatusCode, out: &mut BytesMut) {
        match STATUSES.iter().find(|(known, _)| *known == status) {
            Some((_, number)) => out.put_u8(0x80 | number),
            None => {
                out.put_slice(&[0x08, 3]);
                out.put_slice(status.as_str().as_bytes());
            }
        }
    }

    /// Writes a field. If `repeats` is set and there is room, the field is added to the client's
    /// table.
    pub fn field(
        &mut self,
        name: &HeaderName,
        value: &HeaderValue,
        repeats: bool,
        out: &mut BytesMut,
    ) {
        let known = self.remembered.iter().position(|(of, with)| of == name && with == value);
        if let Some(position) = known {
            // Newer entries have lower indexes. There are so few entries that the index fits in one
            // byte.
            let number = FIRST_DYNAMIC + self.remembered.len() - 1 - position;
            out.put_u8(0x80 | number as u8);
            return;
        }
        let bytes = name.as_str().len() + value.len();
        let is_remembered = repeats
            && !self.is_table_unused
            && self.remembered.len() < REMEMBERED_MAX
            && bytes <= REMEMBERED_BYTES_MAX;
        out.put_u8(if is_remembered { 0x40 } else { 0 });
        put_text(name.as_str().as_bytes(), out);
        put_text(value.as_bytes(), out);
        if is_remembered {
            self.remembered.push((name.clone(), value.clone()));
        }
    }
}

/// Writes a string literal without Huffman coding.
pub fn put_text(text: &[u8], out: &mut impl BufMut) {
    put_number(text.len(), 0, 7, out);
    out.put_slice(text);
}

/// Writes an HPACK integer that starts in the low `bits` bits of the byte `first`.
pub fn put_number(number: usize, first: u8, bits: u32, out: &mut impl BufMut) {
    let mask = (1 << bits) - 1;
    if number < mask {
        out.put_u8(first | number as u8);
        return;
    }
    out.put_u8(first | mask as u8);
    let mut rest = number - mask;
    while rest >= 0x80 {
        out.put_u8(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.put_u8(rest as u8);
}

#[cfg(test)]
mod tests {
    use super::super::{Decoder, Field};
    use super::*;

    fn lists(encoder: &mut Encoder, fields: &[(&'static str, String)]) -> Vec<BytesMut> {
        let mut lists = Vec::new();
        for _ in 0..3 {
            let mut out = BytesMut::new();
            encoder.begin(&mut out);
            encoder.status(StatusCode::OK, &mut out);
            encoder.status(StatusCode::IM_A_TEAPOT, &mut out);
            for (name, value) in fields {
                let value = HeaderValue::from_str(value).expect("a value");
                encoder.field(&HeaderName::from_static(name), &value, true, &mut out);
            }
            lists.push(out);
        }
        lists
    }

    #[test]
    fn lists_round_trip_and_repeated_fields_are_indexed() {
        let long = "x".repeat(300);
        let fields: Vec<(&'static str, String)> =
            ["content-type", "grpc-status", "a", "b", "c", "d", "e", "f", "g", "h"]
                .map(|name| (name, name.to_uppercase()))
                .into_iter()
                .chain([("long", long)])
                .collect();
        for limit in [TABLE_BYTES as u32, u32::MAX, 100, 0] {
            let mut encoder = Encoder::default();
            encoder.resize(limit);
            let lists = lists(&mut encoder, &fields);
            let is_table_unused = limit < TABLE_BYTES as u32;
            assert_eq!(
                lists[1].len() == lists[0].len() - 1,
                is_table_unused,
                "only the size update differs"
            );
            let mut decoder = Decoder::new(limit as usize);
            for list in lists {
                let mut read = Vec::new();
                decoder.decode(&list, |field, _| read.push(field.clone())).expect("a list");
                assert_eq!(read[0], Field::Status("200".into()));
                assert_eq!(read[1], Field::Status("418".into()));
                for (field, (name, value)) in read[2..].iter().zip(&fields) {
                    let value = HeaderValue::from_str(value).expect("a value");
                    assert_eq!(*field, Field::Header(HeaderName::from_static(name), value));
                }
                assert_eq!(read.len(), fields.len() + 2);
            }
        }
    }
}
