//! Encodes and parses stored rows (`mvccpb.KeyValue` messages) without copying their values.
//!
//! *Invariants.* Fields are written in ascending order and zero fields are omitted. `HashKV` covers
//! these bytes, so every member must write exactly the same.
//!
//! *Absent.* Copies when reading: [`Parts`] borrows from the row, and [`key_of`] slices it.

use base::{LeaseId, Revision};
use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};

const KEY: u8 = 0x0a;
const CREATE: u8 = 0x10;
const MOD: u8 = 0x18;
const VERSION: u8 = 0x20;
const VALUE: u8 = 0x2a;
const LEASE: u8 = 0x30;

/// The fields of a row, borrowed from its bytes. An empty row (the marker that `etcdutl snapshot
/// restore --bump-revision` writes) parses as the empty key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Parts<'a> {
    /// The key; empty only in a marker row.
    pub key: &'a [u8],
    /// The revision of the put that created the key.
    pub create: Revision,
    /// The revision of this put.
    pub modified: Revision,
    /// The number of puts since the key's creation, including this put.
    pub version: i64,
    /// The value of the key.
    pub value: &'a [u8],
    /// The ID of the key's lease, or 0 if it has none.
    pub lease: LeaseId,
}

impl<'a> Parts<'a> {
    /// Reads a row; `None` when it is malformed.
    pub fn read(mut rest: &'a [u8]) -> Option<Self> {
        let mut parts = Self::default();
        while !rest.is_empty() {
            let tag = varint(&mut rest)?;
            match u8::try_from(tag).unwrap_or(0) {
                KEY => parts.key = bytes(&mut rest)?,
                CREATE => parts.create = Revision(number(&mut rest)?),
                MOD => parts.modified = Revision(number(&mut rest)?),
                VERSION => parts.version = number(&mut rest)?,
                VALUE => parts.value = bytes(&mut rest)?,
                LEASE => parts.lease = LeaseId(number(&mut rest)?),
                _ => skip(tag, &mut rest)?,
            }
        }
        Some(parts)
    }

    /// Whether etcd could have written this row at `revision`. Most damaged rows fail this check.
    pub(crate) fn is_valid_at(&self, revision: Revision, tombstone: bool) -> bool {
        if *self == Self::default() {
            return true; // The empty marker row of `--bump-revision`.
        }
        // Each put since the key's creation has its own revision, which bounds the version.
        let put = self.modified == revision
            && (1..=revision.0).contains(&self.create.0)
            && (1..=revision.0 - self.create.0 + 1).contains(&self.version);
        !self.key.is_empty() && (tombstone || put)
    }

    /// Appends the canonical bytes to `out`.
    pub fn write(&self, out: &mut Vec<u8>) {
        put_bytes(out, KEY, self.key);
        put_number(out, CREATE, self.create.0);
        put_number(out, MOD, self.modified.0);
        put_number(out, VERSION, self.version);
        put_bytes(out, VALUE, self.value);
        put_number(out, LEASE, self.lease.0);
    }

    /// How many bytes [`Self::write`] appends.
    pub(crate) fn row_bytes(&self) -> usize {
        bytes_len(self.key)
            + number_len(self.create.0)
            + number_len(self.modified.0)
            + number_len(self.version)
            + bytes_len(self.value)
            + number_len(self.lease.0)
    }

    /// Encodes the row canonically. This is the only copy of the value while applying.
    pub fn to_row(self) -> Bytes {
        let mut out = Vec::with_capacity(self.row_bytes());
        self.write(&mut out);
        Bytes::from(out)
    }
}

/// Encodes the row of a delete, which has only the key.
pub(crate) fn tombstone(key: &[u8]) -> Bytes {
    Parts { key, ..Parts::default() }.to_row()
}

/// The key of a row, sharing the row's memory.
pub(crate) fn key_of(row: &Bytes) -> Option<Bytes> {
    // Fast path: rows written by Quorate and by etcd start with the key.
    let mut rest = row.as_ref();
    if rest.first() == Some(&KEY) {
        rest = &rest[1..];
        return bytes(&mut rest).map(|key| row.slice_ref(key));
    }
    Parts::read(row).map(|parts| row.slice_ref(parts.key))
}

/// Iterates over the length-delimited fields `number` of a message, stopping at malformed bytes.
pub(crate) fn bodies(mut message: &[u8], number: u64) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        while !message.is_empty() {
            let tag = varint(&mut message)?;
            if tag == number << 3 | 2 {
                return bytes(&mut message);
            }
            skip(tag, &mut message)?;
        }
        None
    })
}

/// The length of the common prefix of two keys.
pub(crate) fn shared_prefix(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

fn put_number(out: &mut Vec<u8>, tag: u8, number: i64) {
    if number != 0 {
        out.push(tag);
        encode_varint(number.cast_unsigned(), out);
    }
}

fn number_len(number: i64) -> usize {
    if number == 0 { 0 } else { 1 + encoded_len_varint(number.cast_unsigned()) }
}

fn bytes_len(bytes: &[u8]) -> usize {
    if bytes.is_empty() { 0 } else { 1 + encoded_len_varint(bytes.len() as u64) + bytes.len() }
}

fn put_bytes(out: &mut Vec<u8>, tag: u8, bytes: &[u8]) {
    if !bytes.is_empty() {
        out.push(tag);
        encode_varint(bytes.len() as u64, out);
        out.extend_from_slice(bytes);
    }
}

fn number(rest: &mut &[u8]) -> Option<i64> {
    varint(rest).map(u64::cast_signed)
}

fn bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(varint(rest)?).ok()?;
    take(rest, length)
}

fn take<'a>(rest: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (head, tail) = rest.split_at_checked(length)?;
    *rest = tail;
    Some(head)
}

fn skip(tag: u64, rest: &mut &[u8]) -> Option<()> {
    match tag & 7 {
        0 => varint(rest).map(drop),
        1 => take(rest, 8).map(drop),
        2 => bytes(rest).map(drop),
        3 => skip_group(tag >> 3, rest),
        5 => take(rest, 4).map(drop),
        _ => None,
    }
}

/// Skips a protobuf group. Rows never contain one, but protobuf decoders accept and skip them.
fn skip_group(number: u64, rest: &mut &[u8]) -> Option<()> {
    let mut open = vec![number];
    while let Some(&number) = open.last() {
        let tag = varint(rest)?;
        match tag & 7 {
            3 => open.push(tag >> 3),
            4 if tag >> 3 == number => {
                open.pop();
            }
            _ => skip(tag, rest)?,
        }
    }
    Some(())
}

pub(crate) fn varint(rest: &mut &[u8]) -> Option<u64> {
    // Fast path for tags and short lengths, which take a single byte.
    if let Some((byte, after)) = rest.split_first()
        && *byte < 0x80
    {
        *rest = after;
        return Some(u64::from(*byte));
    }
    decode_varint(rest).ok()
}

#[cfg(test)]
mod tests {
    use arbtest::arbtest;
    use prost::Message;
    use proto::mvccpb::KeyValue;

    use super::*;

    fn parts(kv: &KeyValue) -> Parts<'_> {
        Parts {
            key: &kv.key,
            create: Revision(kv.create_revision),
            modified: Revision(kv.mod_revision),
            version: kv.version,
            value: &kv.value,
            lease: LeaseId(kv.lease),
        }
    }

    #[test]
    fn rows_are_the_bytes_that_protobuf_writes() {
        arbtest(|u| {
            let kv = KeyValue {
                key: Bytes::from(u.arbitrary::<Vec<u8>>()?),
                create_revision: *u.choose(&[0, 1, 127, 128, i64::MAX, -1])?,
                mod_revision: u.arbitrary()?,
                version: u.arbitrary()?,
                value: Bytes::from(u.arbitrary::<Vec<u8>>()?),
                lease: u.arbitrary()?,
            };
            let row = parts(&kv).to_row();
            assert_eq!(row, kv.encode_to_vec());
            assert_eq!(Parts::read(&row), Some(parts(&kv)));
            assert_eq!(key_of(&row), Some(kv.key.clone()));
            Ok(())
        });
    }

    #[test]
    fn a_row_has_at_most_one_version_for_each_revision_since_its_creation() {
        let row = |version| Parts {
            key: b"k",
            create: Revision(3),
            modified: Revision(5),
            version,
            ..Parts::default()
        };
        let stands = |version| row(version).is_valid_at(Revision(5), false);
        assert_eq!([0, 1, 3, 4, i64::MAX].map(stands), [false, true, true, false, false]);
    }

    #[test]
    fn hostile_rows_do_not_panic() {
        arbtest(|u| {
            let bytes = Bytes::from(u.arbitrary::<Vec<u8>>()?);
            let ours = Parts::read(&bytes).is_some();
            // Every row that the protobuf decoder accepts must be accepted here too.
            assert!(ours || KeyValue::decode(bytes.clone()).is_err());
            key_of(&bytes);
            Ok(())
        });
    }
}
