//! Decodes a protobuf message without its schema.

use std::collections::BTreeMap;

use prost::encoding::{WireType, decode_key, decode_varint};

use super::document::{DEPTH_MAX, Item};

/// The values of each field of a message, by its number.
pub(super) type Fields<'a> = BTreeMap<u32, Vec<Wire<'a>>>;

/// One value of a field.
#[derive(Clone, Copy)]
pub(super) enum Wire<'a> {
    Varint(i64),
    Bytes(&'a [u8]),
    Fixed(&'a [u8]),
}

impl<'a> Wire<'a> {
    pub(super) fn int(self) -> Option<i64> {
        if let Self::Varint(number) = self { Some(number) } else { None }
    }

    pub(super) fn bytes(self) -> Option<&'a [u8]> {
        if let Self::Bytes(bytes) = self { Some(bytes) } else { None }
    }

    pub(super) fn text(self) -> Option<&'a str> {
        std::str::from_utf8(self.bytes()?).ok()
    }

    /// The text, unless it looks like binary data.
    pub(super) fn readable_text(self) -> Option<&'a str> {
        self.text().filter(|text| text.chars().all(|c| c >= ' ' || "\t\n\r\x1b".contains(c)))
    }

    pub(super) fn fields(self) -> Option<Fields<'a>> {
        read_fields(self.bytes()?)
    }

    /// Guesses whether bytes are a string, a message or binary data.
    fn guess(self, depth: usize) -> Item {
        let hex = |byte: &u8| format!("{byte:02x}");
        let bytes = match self {
            Self::Varint(number) => return Item::Literal(number.to_string()),
            Self::Fixed(bytes) => {
                let digits: String = bytes.iter().rev().map(hex).collect();
                return Item::Literal(format!("0x{digits}"));
            }
            Self::Bytes(bytes) => bytes,
        };
        let text = self.readable_text();
        // A message often looks like text that begins with a line feed, the tag of field 1.
        if text.is_none_or(|text| text.starts_with('\n'))
            && depth < DEPTH_MAX
            && let Some(fields) = self.fields()
        {
            return Item::Map(by_number(&fields, "", depth + 1));
        }
        match text {
            Some(text) => Item::Text(text.to_owned()),
            None => Item::Literal(format!("!hex {}", String::from_iter(bytes.iter().map(hex)))),
        }
    }
}

/// Returns `None` if the bytes are not a message.
pub(super) fn read_fields(mut rest: &[u8]) -> Option<Fields<'_>> {
    let mut fields = Fields::new();
    while !rest.is_empty() {
        let (number, wire_type) = decode_key(&mut rest).ok()?;
        fields.entry(number).or_default().push(match wire_type {
            WireType::Varint => Wire::Varint(decode_varint(&mut rest).ok()?.cast_signed()),
            WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
                Wire::Bytes(rest.split_off(..length)?)
            }
            WireType::SixtyFourBit => Wire::Fixed(rest.split_off(..8)?),
            WireType::ThirtyTwoBit => Wire::Fixed(rest.split_off(..4)?),
            WireType::StartGroup | WireType::EndGroup => return None,
        });
    }
    Some(fields)
}

/// The value of a field that is not repeated.
pub(super) fn find<'a>(fields: &Fields<'a>, number: u32) -> Option<Wire<'a>> {
    fields.get(&number)?.last().copied()
}

/// One entry for each field, named by `path` and its number. A repeated field becomes a list.
pub(super) fn by_number(fields: &Fields<'_>, path: &str, depth: usize) -> Vec<(String, Item)> {
    let mut entries = Vec::new();
    for (number, values) in fields {
        let item = match values[..] {
            [value] => value.guess(depth),
            _ => Item::List(values.iter().map(|value| value.guess(depth)).collect()),
        };
        entries.push((format!("field {path}{number}"), item));
    }
    entries
}
