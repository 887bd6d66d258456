//! Encodes and filters watch events.

use bytes::Bytes;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};

use crate::mvcc::Change;

/// Field numbers of `mvccpb.Event`.
const EVENT_TYPE: u32 = 1;
const EVENT_KV: u32 = 2;
const EVENT_PREV_KV: u32 = 3;
/// Field number of `mvccpb.KeyValue`.
const MOD_REVISION: u32 = 3;
/// `mvccpb.Event.EventType.DELETE`.
const DELETE: u64 = 1;
/// An upper bound on the bytes that a delete event adds for protobuf tags, lengths and revision.
const FRAMING_BYTES: usize = 32;

/// Which events a watcher leaves out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Filter {
    /// Leave out puts.
    pub no_put: bool,
    /// Leave out deletes.
    pub no_delete: bool,
}

impl Filter {
    /// Whether the filter passes a delete (`tombstone`) or a put.
    pub const fn lets_through(self, tombstone: bool) -> bool {
        if tombstone { !self.no_delete } else { !self.no_put }
    }
}

/// Encodes a change as an `mvccpb.Event`, including the `previous` row if it is given. A delete
/// event has only the key and the revision.
pub(super) fn encode_event(change: &Change, previous: Option<&Bytes>) -> Bytes {
    // Size a put's buffer exactly, because spare capacity costs `Bytes` a second allocation.
    let framed = |row: &Bytes| prost::encoding::bytes::encoded_len(EVENT_KV, row);
    let more = previous.map_or(0, framed) + if change.tombstone { FRAMING_BYTES } else { 0 };
    let mut event = Vec::with_capacity(framed(&change.row) + more);
    if change.tombstone {
        encode_key(EVENT_TYPE, WireType::Varint, &mut event);
        encode_varint(DELETE, &mut event);
        let mut revision = Vec::with_capacity(FRAMING_BYTES);
        encode_key(MOD_REVISION, WireType::Varint, &mut revision);
        encode_varint(change.at.main.0.cast_unsigned(), &mut revision);
        encode_key(EVENT_KV, WireType::LengthDelimited, &mut event);
        encode_varint((change.row.len() + revision.len()) as u64, &mut event);
        event.extend_from_slice(&change.row);
        event.extend_from_slice(&revision);
    } else {
        encode_key(EVENT_KV, WireType::LengthDelimited, &mut event);
        encode_varint(change.row.len() as u64, &mut event);
        event.extend_from_slice(&change.row);
    }
    if let Some(previous) = previous {
        encode_key(EVENT_PREV_KV, WireType::LengthDelimited, &mut event);
        encode_varint(previous.len() as u64, &mut event);
        event.extend_from_slice(previous);
    }
    event.into()
}

/// The length of what [`encode_event`] returns, given the length of the previous row.
pub(super) fn event_len(change: &Change, previous: Option<usize>) -> usize {
    // Each protobuf key, and the type of a delete, takes one byte.
    let framed = |len: usize| 1 + encoded_len_varint(len as u64) + len;
    let revision = 1 + encoded_len_varint(change.at.main.0.cast_unsigned());
    let row = change.row.len();
    previous.map_or(0, framed)
        + if change.tombstone { 2 + framed(row + revision) } else { framed(row) }
}

#[cfg(test)]
mod tests {
    use base::Revision;
    use prost::Message;
    use proto::mvccpb::{Event, KeyValue};

    use super::*;
    use crate::mvcc::RevKey;

    #[test]
    fn events_decode_to_what_etcd_sends() {
        let row =
            KeyValue { key: "k".into(), value: "v".into(), mod_revision: 7, ..<_>::default() };
        let at = RevKey::new(Revision(7), 0);
        let mut change = Change {
            at,
            tombstone: false,
            key: "k".into(),
            row: row.encode_to_vec().into(),
            previous: None,
        };
        let decode = |bytes: Bytes| Event::decode(bytes).unwrap();
        let put = decode(encode_event(&change, None));
        assert_eq!(put, Event { r#type: 0, kv: Some(row.clone()), prev_kv: None });

        let before = Bytes::from(row.encode_to_vec());
        change.tombstone = true;
        change.row = KeyValue { key: "k".into(), ..<_>::default() }.encode_to_vec().into();
        let delete = decode(encode_event(&change, Some(&before)));
        let kv = KeyValue { key: "k".into(), mod_revision: 7, ..<_>::default() };
        assert_eq!(delete, Event { r#type: 1, kv: Some(kv), prev_kv: Some(row) });
    }
}
