//! Iterates over the fields of an encoded protobuf message without decoding it.

use prost::encoding::decode_varint;

/// Consumes the next field of `rest`. Returns its number and, for a length-delimited field, its
/// bytes. Returns `None` at the end of the input or on malformed input. Protobuf groups count as
/// malformed, because no etcd message has them.
pub fn next_field<'a>(rest: &mut &'a [u8]) -> Option<(u64, Option<&'a [u8]>)> {
    // The decoder would allocate an error at the end of every message.
    rest.first()?;
    let tag = decode_varint(rest).ok()?;
    let body = match tag & 7 {
        0 => {
            decode_varint(rest).ok()?;
            None
        }
        1 => {
            rest.split_off(..8)?;
            None
        }
        2 => {
            let length = usize::try_from(decode_varint(rest).ok()?).ok()?;
            Some(rest.split_off(..length)?)
        }
        5 => {
            rest.split_off(..4)?;
            None
        }
        _ => return None,
    };
    Some((tag >> 3, body))
}
