//! Validates the structure of protobuf messages before prost's recursive decoder sees them.
//!
//! prost's recursion limit is off in this workspace (see `proto::check_nesting`), and a repeated
//! field takes more space in memory than on the wire. So input from other members is scanned first.
//! It may have no groups, only the expected nesting, and a bounded number of repeated elements.

use proto::next_field;

use super::DecodeError;
use crate::limits;

/// The parts of a message's schema that the scan needs.
struct Shape {
    /// The field numbers of nested messages, each with its own shape.
    nested: &'static [(u64, &'static Shape)],
    /// Repeated fields, whose elements count towards the limit.
    counted: &'static [u64],
    /// Fields that no member sends, and that make a message invalid.
    refused: &'static [u64],
}

const PLAIN: Shape = Shape { nested: &[], counted: &[], refused: &[] };

const CONF_STATE: Shape = Shape { nested: &[], counted: &[1, 2, 3, 4], refused: &[] };

const METADATA: Shape = Shape { nested: &[(1, &CONF_STATE)], counted: &[], refused: &[] };

const SNAPSHOT: Shape = Shape { nested: &[(2, &METADATA)], counted: &[], refused: &[] };

/// The shape of `raftpb.Message`. Field 14 nests messages; it is only for local storage writes.
const MESSAGE: Shape =
    Shape { nested: &[(7, &PLAIN), (9, &SNAPSHOT)], counted: &[7], refused: &[14] };

/// The shape of `LeaseKeepAliveResponse`, which nests only a header.
const RENEWAL: Shape = Shape { nested: &[(1, &PLAIN)], counted: &[], refused: &[] };

/// The shape of `LeaseTimeToLiveResponse`, which nests a header and has any number of keys.
const TIME_TO_LIVE: Shape = Shape { nested: &[(1, &PLAIN)], counted: &[], refused: &[] };

/// The shape of `LeaseInternalResponse`.
const LEASE: Shape = Shape { nested: &[(1, &TIME_TO_LIVE)], counted: &[], refused: &[] };

/// Fails unless `encoded` can be decoded as a `raftpb.Message` in bounded space.
pub(super) fn check_message(encoded: &[u8]) -> Result<(), DecodeError> {
    scan(encoded, &MESSAGE)
}

/// Fails unless `encoded` can be decoded as a `raftpb.Entry` in bounded space.
pub(super) fn check_entry(encoded: &[u8]) -> Result<(), DecodeError> {
    scan(encoded, &PLAIN)
}

/// Fails unless `encoded` can be decoded as a `LeaseKeepAliveResponse` in bounded space.
pub(crate) fn check_renewal(encoded: &[u8]) -> Result<(), DecodeError> {
    scan(encoded, &RENEWAL)
}

/// Fails unless `encoded` can be decoded as a `LeaseInternalResponse` in bounded space.
pub(crate) fn check_lease(encoded: &[u8]) -> Result<(), DecodeError> {
    scan(encoded, &LEASE)
}

fn scan(encoded: &[u8], shape: &'static Shape) -> Result<(), DecodeError> {
    let mut parts = 0;
    let mut open = vec![(encoded, shape)];
    while let Some((rest, shape)) = open.last_mut() {
        if rest.is_empty() {
            open.pop();
            continue;
        }
        let shape = *shape;
        let (field, body) = next_field(rest).ok_or(DecodeError::Malformed)?;
        if shape.refused.contains(&field) {
            return Err(DecodeError::Malformed);
        }
        if shape.counted.contains(&field) {
            // A packed list has at most one element per byte.
            let is_message = shape.nested.iter().any(|(number, _)| *number == field);
            parts += if is_message { 1 } else { body.map_or(1, <[u8]>::len) as u64 };
            if parts > limits::MESSAGE_PARTS_MAX {
                return Err(DecodeError::TooManyParts);
            }
        }
        let nested = shape.nested.iter().find(|(number, _)| *number == field);
        if let (Some((_, shape)), Some(body)) = (nested, body) {
            open.push((body, shape));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use proto::raftpb::{ConfState, Entry, Message, Snapshot, SnapshotMetadata};

    use super::*;

    #[test]
    fn valid_messages_pass() {
        let metadata = SnapshotMetadata {
            conf_state: Some(ConfState { voters: vec![1, 2, 3], ..ConfState::default() }),
            index: Some(7),
            term: Some(2),
        };
        let message = Message {
            r#type: Some(7),
            entries: vec![Entry { index: Some(3), ..Entry::default() }; 3],
            snapshot: Some(Snapshot { data: Some("{}".into()), metadata: Some(metadata) }),
            context: Some(vec![0; 300].into()),
            ..Message::default()
        };
        assert_eq!(check_message(&message.encode_to_vec()), Ok(()));
        assert_eq!(check_message(&[]), Ok(()));
    }

    #[test]
    fn deep_nesting_and_too_many_elements_are_rejected() {
        // Nested groups are rejected at every level that is decoded.
        assert_eq!(check_message(&[0x7b; 1_000]), Err(DecodeError::Malformed));
        assert_eq!(check_entry(&[0x7b; 1_000]), Err(DecodeError::Malformed));
        assert_eq!(check_message(&[0x3a, 2, 0x7b, 0x7b]), Err(DecodeError::Malformed));
        assert_eq!(check_message(&[0x4a, 4, 0x12, 2, 0x7b, 0x7b]), Err(DecodeError::Malformed));
        // A message nested in the `responses` field is rejected.
        let inner = Message { responses: vec![Message::default()], ..Message::default() };
        assert_eq!(check_message(&inner.encode_to_vec()), Err(DecodeError::Malformed));
        // Empty entries count towards the limit on repeated elements.
        let parts = usize::try_from(limits::MESSAGE_PARTS_MAX).expect("small");
        let mut many = [0x3a, 0].repeat(parts);
        assert_eq!(check_message(&many), Ok(()));
        many.extend([0x3a, 0]);
        assert_eq!(check_message(&many), Err(DecodeError::TooManyParts));
        // A length that exceeds the input is rejected, and so is an overlong varint.
        assert_eq!(check_message(&[0x3a, 0xff, 0xff, 0xff, 0x7f]), Err(DecodeError::Malformed));
        assert_eq!(check_message(&[0xff; 11]), Err(DecodeError::Malformed));
    }
}
