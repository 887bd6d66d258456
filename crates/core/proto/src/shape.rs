//! Decodes untrusted messages without overflowing the stack.
//!
//! prost's recursion limit is disabled (see [`crate::check_nesting`]). prost recurses into message
//! fields, and also into protobuf groups, which it skips even in unknown fields. A request or file
//! consisting only of `{` bytes, each of which opens a group, would therefore crash the process. So
//! [`decode`] first scans the bytes iteratively. A [`Shape`] tells the scan which fields are nested
//! messages and which are plain values. `cargo xtask codegen` writes the shapes.
//!
//! *Invariants.* The scan visits every field that the decoder visits, and may continue where the
//! decoder would fail. It rejects only nesting beyond [`LEVELS_MAX`] or [`GROUPS_MAX`], which no
//! legitimate program produces.

use bytes::Buf;
use prost::Message;
use prost::encoding::decode_varint;
use thiserror::Error;

use crate::{DepthError, next_field};

/// The maximum nesting depth of messages. Each nested transaction adds two levels.
pub const LEVELS_MAX: usize = 1_100;

/// The maximum nesting depth of protobuf groups. No etcd message contains a group.
pub const GROUPS_MAX: usize = 100;

const START_GROUP: u64 = 3;
const END_GROUP: u64 = 4;

/// Lists the fields of a message type that are themselves messages.
#[derive(Debug)]
pub struct Shape {
    nested: &'static [(u64, &'static Shape)],
}

/// A message type that is decoded from untrusted bytes, received from the network or read from
/// disk.
pub trait Shaped: Message + Default {
    /// The fields of this message type that are themselves messages.
    const SHAPE: &'static Shape;
}

/// The error for bytes that cannot be decoded as the expected message.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// The message is nested so deeply that decoding could overflow the stack.
    #[error(transparent)]
    Depth(#[from] DepthError),
    /// The bytes are not valid protobuf for this message type.
    #[error(transparent)]
    Malformed(#[from] prost::DecodeError),
}

/// Decodes a message. The stack usage is bounded for any input.
pub fn decode<M: Shaped>(encoded: impl Buf + AsRef<[u8]>) -> Result<M, DecodeError> {
    check_depth::<M>(encoded.as_ref())?;
    Ok(M::decode(encoded)?)
}

/// Checks that decoding `encoded` as an `M` cannot overflow the stack. Malformed bytes pass this
/// check, and the decoder reports them.
pub fn check_depth<M: Shaped>(encoded: &[u8]) -> Result<(), DepthError> {
    check_shape(encoded, M::SHAPE)
}

fn check_shape(encoded: &[u8], shape: &'static Shape) -> Result<(), DepthError> {
    // An entry with a transaction has four levels.
    let mut open = Vec::with_capacity(4);
    open.push((encoded, shape));
    while let Some((rest, Shape { nested })) = open.last_mut() {
        let mut ahead = *rest;
        // The wire type is in the first byte of a tag.
        if ahead.first().is_some_and(|byte| u64::from(byte & 7) == START_GROUP)
            && let Ok(tag) = decode_varint(&mut ahead)
        {
            *rest = ahead;
            if !skip_group(tag >> 3, rest)? {
                open.pop();
            }
            continue;
        }
        let Some((number, body)) = next_field(rest) else {
            open.pop();
            continue;
        };
        let shape = nested.iter().find(|(known, _)| *known == number).map(|(_, shape)| *shape);
        if let (Some(shape), Some(body)) = (shape, body) {
            if open.len() == LEVELS_MAX {
                return Err(DepthError { max: LEVELS_MAX });
            }
            open.push((body, shape));
        }
    }
    Ok(())
}

/// Skips the rest of an opened protobuf group, including nested groups. Returns false if the group
/// is malformed.
fn skip_group(number: u64, rest: &mut &[u8]) -> Result<bool, DepthError> {
    let mut open = vec![number];
    while let Some(number) = open.last() {
        let mut ahead = *rest;
        let Ok(tag) = decode_varint(&mut ahead) else { return Ok(false) };
        match tag & 7 {
            START_GROUP if open.len() == GROUPS_MAX => {
                return Err(DepthError { max: GROUPS_MAX });
            }
            START_GROUP => open.push(tag >> 3),
            END_GROUP if tag >> 3 == *number => drop(open.pop()),
            END_GROUP => return Ok(false),
            _ => {
                if next_field(rest).is_none() {
                    return Ok(false);
                }
                continue;
            }
        }
        *rest = ahead;
    }
    Ok(true)
}

#[rustfmt::skip]
mod table {
    use super::{Shape, Shaped};

    include!("generated/shapes.rs");
}

#[cfg(test)]
mod tests {
    use prost::encoding::encode_varint;

    use super::*;
    use crate::etcdserverpb::{InternalRaftRequest, PutRequest, TxnRequest, WatchRequest};
    use crate::raftpb;

    fn inside(field: u64, body: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        encode_varint(field << 3 | 2, &mut bytes);
        encode_varint(body.len() as u64, &mut bytes);
        bytes.extend_from_slice(body);
        bytes
    }

    #[test]
    fn deeply_nested_groups_are_rejected_in_any_field() {
        let groups = vec![b'{'; 1 << 20];
        let refused = |depth: Result<(), DepthError>| depth == Err(DepthError { max: GROUPS_MAX });
        assert!(refused(check_depth::<PutRequest>(&groups)));
        assert!(refused(check_depth::<PutRequest>(&[&[0x0a, 1, b'k'][..], &groups].concat())));
        let put_op = inside(2, &inside(2, &groups));
        assert!(refused(check_depth::<TxnRequest>(&put_op)));
        let nested = inside(3, &inside(4, &inside(1, &groups)));
        assert!(refused(check_depth::<TxnRequest>(&nested)));
        assert!(refused(check_depth::<WatchRequest>(&inside(1, &groups))));
        assert!(refused(check_depth::<InternalRaftRequest>(&inside(6, &put_op))));
        assert!(refused(check_depth::<raftpb::Snapshot>(&inside(2, &inside(1, &groups)))));
        // A malformed nested message must not hide the fields after it from the scan.
        let hidden = [&inside(2, &[0xff])[..], &put_op].concat();
        assert!(refused(check_depth::<TxnRequest>(&hidden)));
        // The value of a put may contain any bytes, and a well-formed group is skipped.
        let put = [inside(2, &groups), vec![0x7b, 0x08, 1, 0x7c], inside(1, b"k")].concat();
        let put: PutRequest = decode(&put[..]).expect("a put");
        assert_eq!((put.key.len(), put.value.len()), (1, 1 << 20));
    }

    #[test]
    fn the_bounds_are_exact() {
        let groups = |count: usize| [vec![b'{'; count], vec![b'|'; count]].concat();
        assert_eq!(decode(&groups(GROUPS_MAX)[..]), Ok(PutRequest::default()));
        let refused = DecodeError::Depth(DepthError { max: GROUPS_MAX });
        assert_eq!(decode::<PutRequest>(&groups(GROUPS_MAX + 1)[..]), Err(refused));
        // Transactions are at odd levels, and operations at even levels.
        let levels = |count: usize| {
            (1..count)
                .rev()
                .fold(Vec::new(), |inner, level| inside(if level % 2 == 1 { 2 } else { 4 }, &inner))
        };
        assert!(decode::<TxnRequest>(&levels(LEVELS_MAX)[..]).is_ok());
        let refused = Err(DepthError { max: LEVELS_MAX });
        assert_eq!(check_depth::<TxnRequest>(&levels(LEVELS_MAX + 1)), refused);
    }
}
