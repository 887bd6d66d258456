//! Decodes HPACK header lists.
//!
//! *Invariants.* Memory is bounded by the table size and by the size of the list that the caller
//! passes. After an error, the decoder must not be used again.

use bytes::Bytes;

use super::table::{Entry, Field, Table};
use super::{Malformed, TABLE_BYTES, huffman};

/// Decodes the header lists of one direction of a connection.
#[derive(Debug)]
pub struct Decoder {
    table: Table,
    /// The largest table size that the sender may choose.
    size_max: usize,
    /// A reusable buffer for Huffman-decoded strings.
    text: Vec<u8>,
}

impl Default for Decoder {
    fn default() -> Self {
        Self::new(TABLE_BYTES)
    }
}

impl Decoder {
    /// Creates a decoder for a sender whose table may have at most `size_max` bytes.
    pub fn new(size_max: usize) -> Self {
        Self { table: Table::new(), size_max, text: Vec::new() }
    }

    /// A counter that changes whenever the table changes. At the same version, the same bytes
    /// decode to the same fields.
    pub fn version(&self) -> u64 {
        self.table.version()
    }

    /// Decodes a header list. Calls `each` with every field and its HPACK size (name, value and 32
    /// bytes).
    pub fn decode(
        &mut self,
        list: &[u8],
        mut each: impl FnMut(&Field, usize),
    ) -> Result<(), Malformed> {
        let mut input = Input { bytes: list };
        let mut is_first = true;
        while let Some(&first) = input.bytes.first() {
            match first {
                0x80.. => {
                    let number = input.number(7)?;
                    let (field, name, value) = self.table.get(number).ok_or(Malformed)?;
                    each(field, name + value + super::ENTRY_BYTES);
                }
                // A table size update must come first in a list. Go also accepts it later while the
                // table is empty.
                0x20..0x40 if is_first || self.table.is_empty() => {
                    let size = input.number(5)?;
                    if size > self.size_max {
                        return Err(Malformed);
                    }
                    self.table.resize(size);
                    continue;
                }
                0x20..0x40 => return Err(Malformed),
                _ => {
                    let is_indexed = first & 0x40 != 0;
                    let entry = self.literal(&mut input, if is_indexed { 6 } else { 4 })?;
                    each(&entry.field, entry.size());
                    if is_indexed {
                        self.table.insert(entry);
                    }
                }
            }
            is_first = false;
        }
        Ok(())
    }

    /// Decodes a field with a literal value. Its name is either a literal or a table index.
    fn literal(&mut self, input: &mut Input<'_>, bits: u32) -> Result<Entry, Malformed> {
        let number = input.number(bits)?;
        if number == 0 {
            let name = self.text(input)?;
            let value = self.text(input)?;
            let (name_len, value_len) = (name.len(), value.len());
            return Ok(Entry { field: Field::of(&name, value), name: name_len, value: value_len });
        }
        let value = self.text(input)?;
        let (named, name, _) = self.table.get(number).ok_or(Malformed)?;
        let value_len = value.len();
        Ok(Entry { field: named.with_value(value), name, value: value_len })
    }

    fn text(&mut self, input: &mut Input<'_>) -> Result<Bytes, Malformed> {
        let is_coded = input.bytes.first().ok_or(Malformed)? & 0x80 != 0;
        let length = input.number(7)?;
        let text = input.take(length)?;
        if !is_coded {
            return Ok(Bytes::copy_from_slice(text));
        }
        self.text.clear();
        huffman::decode(text, &mut self.text)?;
        if self.text.len() > TABLE_BYTES {
            // Do not retain a large buffer for the life of the connection.
            return Ok(std::mem::take(&mut self.text).into());
        }
        Ok(Bytes::copy_from_slice(&self.text))
    }
}

/// The undecoded rest of a header list.
struct Input<'a> {
    bytes: &'a [u8],
}

impl<'a> Input<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8], Malformed> {
        let (taken, rest) = self.bytes.split_at_checked(count).ok_or(Malformed)?;
        self.bytes = rest;
        Ok(taken)
    }

    /// Decodes an HPACK integer that starts in the low `bits` bits of the current byte. As in Go,
    /// up to nine more bytes may follow.
    fn number(&mut self, bits: u32) -> Result<usize, Malformed> {
        let mask = (1 << bits) - 1;
        let first = self.take(1)?[0] & mask;
        if first < mask {
            return Ok(usize::from(first));
        }
        let mut number = u64::from(first);
        for shift in (0..63).step_by(7) {
            let byte = self.take(1)?[0];
            number += u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return usize::try_from(number).map_err(|_| Malformed);
            }
        }
        Err(Malformed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(hex: &str) -> Vec<u8> {
        let digits: Vec<char> = hex.chars().filter(|c| !c.is_whitespace()).collect();
        digits
            .chunks(2)
            .map(|pair| u8::from_str_radix(&pair.iter().collect::<String>(), 16).expect("digits"))
            .collect()
    }

    fn shown(decoder: &mut Decoder, list: &str) -> Result<String, Malformed> {
        let mut shown = Vec::new();
        decoder.decode(&bytes(list), |field, size| {
            shown.push(match field {
                Field::Authority(value) => format!(":authority={value:?} {size}"),
                Field::Method(value) => format!(":method={value:?} {size}"),
                Field::Path(value) => format!(":path={value:?} {size}"),
                Field::Protocol(value) => format!(":protocol={value:?} {size}"),
                Field::Scheme(value) => format!(":scheme={value:?} {size}"),
                Field::Status(value) => format!(":status={value:?} {size}"),
                Field::Header(name, value) => format!("{name}={value:?} {size}"),
                Field::InvalidValue(_) | Field::Malformed => format!("malformed {size}"),
            });
        })?;
        Ok(shown.join(", ").replace("b\"", "").replace('"', ""))
    }

    #[test]
    fn lists_of_the_rfc_are_read() {
        // RFC 7541, C.3 (plain) and C.4 (Huffman): three requests of one connection each.
        for lists in [
            [
                "828684410f7777772e6578616d706c652e636f6d",
                "828684be58086e6f2d6361636865",
                "828785bf400a637573746f6d2d6b65790c637573746f6d2d76616c7565",
            ],
            [
                "828684418cf1e3c2e5f23a6ba0ab90f4ff",
                "828684be5886a8eb10649cbf",
                "828785bf408825a849e95ba97d7f8925a849e95bb8e8b4bf",
            ],
        ] {
            let mut decoder = Decoder::default();
            let host = ":authority=www.example.com 57";
            assert_eq!(
                lists.map(|list| shown(&mut decoder, list).expect("a list")),
                [
                    format!(":method=GET 42, :scheme=http 43, :path=/ 38, {host}"),
                    format!(
                        ":method=GET 42, :scheme=http 43, :path=/ 38, {host}, \
                         cache-control=no-cache 53"
                    ),
                    format!(
                        ":method=GET 42, :scheme=https 44, :path=/index.html 48, {host}, \
                         custom-key=custom-value 54"
                    ),
                ]
            );
            assert_eq!(decoder.version(), 3);
        }
    }

    #[test]
    fn the_table_evicts_entries_that_do_not_fit() {
        let mut decoder = Decoder::default();
        // Resize the table to hold one 37-byte entry, then insert `a: bcd1` and `a: bcd2`.
        assert!(shown(&mut decoder, "3f06 40016104 62636431 40016104 62636432").is_ok());
        assert_eq!(shown(&mut decoder, "be").as_deref(), Ok("a=bcd2 37"));
        assert_eq!(shown(&mut decoder, "bf"), Err(Malformed));
        assert_eq!(shown(&mut decoder, "20").as_deref(), Ok(""));
        assert_eq!(shown(&mut decoder, "be"), Err(Malformed));
    }

    #[test]
    fn invalid_header_lists_are_rejected() {
        for list in [
            "80",                     // index 0
            "ff80808080808080808000", // an integer that is too long
            "c6",                     // no such entry
            "400161016220",           // a size update after a field
            "3fe21f",                 // a size above the limit: 4097
            "4005616263",             // a name that is cut off
            "410fff",                 // a value that is cut off
            "418400000000",           // padding with zeros
            "5f",                     // a truncated integer
        ] {
            assert_eq!(shown(&mut Decoder::default(), list), Err(Malformed), "{list}");
        }
        assert!(shown(&mut Decoder::default(), "3fe11f").is_ok(), "4096");
    }

    #[test]
    fn malformed_fields_do_not_end_the_list() {
        let mut decoder = Decoder::default();
        // Three invalid fields: an upper-case name, a name with a space, and a value with a line
        // break.
        let list = "4001410162 400261200162 40016101 0a";
        assert_eq!(
            shown(&mut decoder, list).as_deref(),
            Ok("malformed 34, malformed 35, malformed 34")
        );
        assert_eq!(shown(&mut decoder, "c0").as_deref(), Ok("malformed 34"));
        // Reuse the name of the field that had the invalid value, now with a valid value.
        assert_eq!(shown(&mut decoder, "0f2f0163").as_deref(), Ok("a=c 34"));
    }
}
