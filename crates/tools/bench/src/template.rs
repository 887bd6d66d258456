//! Put requests that are encoded once; only the key bytes are patched for each request.
//!
//! *Contract.* A key is a number as etcd's `benchmark` encodes it: a zigzag varint, padded with
//! zeros.

use base::Rng;
use cli::failure::{Outcome, fail};
use prost::Message;
use prost::encoding::{encode_varint, encoded_len_varint};
use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request;

/// An encoded put, or an encoded transaction of puts.
#[derive(Clone)]
pub(crate) struct Template {
    bytes: Vec<u8>,
    /// The offset of each key in `bytes`.
    keys: Vec<usize>,
    key_size: usize,
}

impl Template {
    /// A single put with a key of `key_size` bytes.
    pub(crate) fn put(key_size: usize, value: &[u8]) -> Template {
        let bytes = put_of(key_size, value).encode_to_vec();
        let keys = vec![key_in_put(key_size)];
        Template { bytes, keys, key_size }
    }

    /// A transaction of `count` puts.
    pub(crate) fn txn(key_size: usize, value: &[u8], count: usize) -> Template {
        let put = put_of(key_size, value);
        let put_bytes = put.encoded_len();
        let operation = pb::RequestOp { request: Some(Request::RequestPut(put)) };
        let one = pb::TxnRequest { success: vec![operation.clone()], ..Default::default() };
        let txn = pb::TxnRequest { success: vec![operation; count], ..Default::default() };
        // The encoded transaction is a plain sequence of equal operations, and each ends with its
        // put.
        let step = one.encoded_len();
        let first = step - put_bytes + key_in_put(key_size);
        let keys = (0..count).map(|index| index * step + first).collect();
        Template { bytes: txn.encode_to_vec(), keys, key_size }
    }

    /// Appends the request to `out`, with the given key numbers filled in.
    pub(crate) fn write(&self, keys: impl IntoIterator<Item = u64>, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&self.bytes);
        for (at, number) in self.keys.iter().zip(keys) {
            write_key(number, &mut out[start + at..][..self.key_size]);
        }
    }
}

fn put_of(key_size: usize, value: &[u8]) -> pb::PutRequest {
    let (key, value) = (vec![0; key_size].into(), value.to_vec().into());
    pb::PutRequest { key, value, ..Default::default() }
}

/// The offset of the key in an encoded put, after the field's tag and length.
fn key_in_put(key_size: usize) -> usize {
    1 + encoded_len_varint(key_size as u64)
}

fn write_key(number: u64, mut room: &mut [u8]) {
    encode_varint(number << 1, &mut room);
}

/// Encodes a number as a key of `size` bytes.
pub(crate) fn key(number: u64, size: usize) -> Vec<u8> {
    let mut key = vec![0; size];
    write_key(number, &mut key);
    key
}

/// Validates `--key-space-size` and `--key-size`. The keys must be long enough for the largest
/// number.
pub(crate) fn key_space(space: i64, size: i64) -> Outcome<(u64, usize)> {
    let Some(space) = u64::try_from(space).ok().filter(|space| *space > 0) else {
        return Err(fail(format!("expected positive --key-space-size, got ({space})")));
    };
    let least = encoded_len_varint((space - 1) << 1);
    match usize::try_from(size) {
        Ok(size) if (least..=SIZE_MAX).contains(&size) => Ok((space, size)),
        _ => Err(fail(format!(
            "expected --key-size from {least} to {SIZE_MAX} for {space} keys, got ({size})"
        ))),
    }
}

/// The upper limit for key and value sizes, which is above what a member accepts.
const SIZE_MAX: usize = 1 << 30;

/// Validates a size from a flag, and returns that many random bytes.
pub(crate) fn value(size: i64, rng: &mut Rng) -> Outcome<Vec<u8>> {
    match usize::try_from(size) {
        Ok(size) if size <= SIZE_MAX => Ok((0..size).map(|_| rng.next_u64() as u8).collect()),
        _ => Err(fail(format!("expected a key or value size from 0 to {SIZE_MAX}, got ({size})"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_have_the_keys_that_are_written() {
        for (key_size, value_size) in [(8, 8), (200, 0), (5, 70_000)] {
            let value = vec![7; value_size];
            let mut bytes = vec![1, 2, 3];
            Template::put(key_size, &value).write([300], &mut bytes);
            let put = pb::PutRequest::decode(&bytes[3..]).unwrap();
            assert_eq!((&put.key[..3], put.key.len()), (&[0xd8, 0x04, 0][..], key_size));
            assert_eq!(put.value, value);

            bytes.clear();
            Template::txn(key_size, &value, 3).write(5.., &mut bytes);
            let txn = pb::TxnRequest::decode(&bytes[..]).unwrap();
            let keys = txn.success.into_iter().map(|operation| match operation.request {
                Some(Request::RequestPut(put)) if put.value == value => put.key,
                other => panic!("{other:?}"),
            });
            let expected = [5, 6, 7].map(|number| key(number, key_size));
            assert_eq!(keys.collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn keys_have_room_for_their_numbers() {
        assert!(key_space(0, 8).is_err() && key_space(-1, 8).is_err());
        assert!(key_space(1, 0).is_err() && key_space(65, 1).is_err());
        assert_eq!(key_space(64, 1).unwrap(), (64, 1));
        assert_eq!(key(63, 1), [126]);
    }
}
