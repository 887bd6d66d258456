//! Describes a rejected request for the log. The request is not decoded, because only its start may
//! have arrived.
//!
//! *Invariants.* Only the keys of the KV service are read, never values or passwords.

use grpc::method::Method;
use process::rejection::Fields;
use prost::encoding::{WireType, decode_key, decode_varint};

/// Field numbers: the key of a put, a range or a delete, and the lists of a transaction.
const KEY: u32 = 1;
const COMPARE: u32 = 1;
const SUCCESS: u32 = 2;
const FAILURE: u32 = 3;
/// The field of an operation that holds a nested transaction.
const NESTED: u32 = 4;

/// The number of levels of nested transactions that are examined.
const DEPTH: usize = 16;

/// Adds the size and the key of a request of `length` bytes that begins with `start`.
pub(super) fn describe(fields: Fields, method: Method, length: usize, start: &[u8]) -> Fields {
    let fields = if length == 0 { fields } else { fields.number("request-bytes", length) };
    match method {
        Method::Put | Method::Range | Method::RangeStream | Method::DeleteRange => {
            fields.key(key(start))
        }
        Method::Txn if length > 0 && length == start.len() => {
            fields.key(largest_key(start, DEPTH)).number("operations", operations(start, DEPTH))
        }
        Method::Txn => fields.key(largest_key(start, DEPTH)),
        _ => fields,
    }
}

/// A field with a length.
struct Field<'a> {
    number: u32,
    length: usize,
    /// The bytes that have arrived.
    start: &'a [u8],
}

/// The fields with a length, up to the first one that is incomplete or malformed.
fn fields_of(mut bytes: &[u8]) -> impl Iterator<Item = Field<'_>> {
    std::iter::from_fn(move || {
        loop {
            let (number, kind) = decode_key(&mut bytes).ok()?;
            let length = decode_varint(&mut bytes).ok()?;
            match kind {
                WireType::Varint => {}
                WireType::LengthDelimited => {
                    let (length, start) = (usize::try_from(length).ok()?, bytes);
                    let (start, rest) = start.split_at(length.min(start.len()));
                    bytes = rest;
                    return Some(Field { number, length, start });
                }
                _ => return None,
            }
        }
    })
}

fn key(request: &[u8]) -> Option<&[u8]> {
    fields_of(request).find(|field| field.number == KEY).map(|field| field.start)
}

fn operations_of(txn: &[u8]) -> impl Iterator<Item = Field<'_>> {
    let operations = fields_of(txn).filter(|field| matches!(field.number, SUCCESS | FAILURE));
    operations.filter_map(|operation| fields_of(operation.start).next())
}

/// The key of a transaction's first largest operation.
fn largest_key(txn: &[u8], depth: usize) -> Option<&[u8]> {
    let largest = operations_of(txn).min_by_key(|it| std::cmp::Reverse(it.length))?;
    match largest.number {
        NESTED => largest_key(largest.start, depth.checked_sub(1)?),
        _ => key(largest.start),
    }
}

/// The value of `--max-txn-ops` that a transaction needs.
fn operations(txn: &[u8], depth: usize) -> usize {
    let count = |number| fields_of(txn).filter(|field| field.number == number).count();
    let nested = operations_of(txn).filter(|it| it.number == NESTED && depth > 0);
    let nested = nested.map(|it| operations(it.start, depth - 1)).max().unwrap_or_default();
    count(COMPARE).max(count(SUCCESS)).max(count(FAILURE)) + nested
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use proto::etcdserverpb::request_op::Request;
    use proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest};

    use super::*;

    fn put(key: &'static str, bytes: usize) -> RequestOp {
        let put = PutRequest { key: key.into(), value: vec![b'v'; bytes].into(), ..<_>::default() };
        RequestOp { request: Some(Request::RequestPut(put)) }
    }

    #[test]
    fn any_start_of_a_transaction_yields_a_key_and_never_a_value() {
        let inner = TxnRequest { failure: vec![put("a", 1), put("large", 300)], ..<_>::default() };
        let nested = RequestOp { request: Some(Request::RequestTxn(inner)) };
        let txn = TxnRequest { success: vec![put("b", 9), nested, put("c", 1)], ..<_>::default() };
        let bytes = txn.encode_to_vec();
        assert_eq!(operations(&bytes, DEPTH), 5);
        assert_eq!(largest_key(&bytes[..100], DEPTH), Some(&b"large"[..]));
        for end in 0..=bytes.len() {
            assert!(!largest_key(&bytes[..end], DEPTH).unwrap_or_default().contains(&b'v'));
        }
    }
}
