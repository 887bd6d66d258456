//! Watch responses. Their events are either already encoded, or read from a view when sent.

use std::iter;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base::{ClusterId, MemberId, Revision, Term, WatchId};
use bytes::{BufMut, Bytes};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use proto::etcdserverpb::{ResponseHeader, WatchResponse};
use store::ReadError;
use store::watch::{Hub, Queued, SMALL_EVENT_BYTES, Stored};

/// Field number of `WatchResponse.events`.
const EVENTS: u32 = 11;

/// The maximum size of the encoded history events that one stream keeps in memory.
const HELD_BYTES_MAX: usize = 8 << 20;

/// The maximum encoded size of an event's field number and length.
const FRAME_BYTES: usize = 12;

/// A watch response. The sender adds the cluster ID, member ID and term to its header.
#[derive(Debug, Clone, Default)]
pub struct Response {
    /// The ID of the watcher; -1 if the response concerns no single watcher.
    pub watch: WatchId,
    /// The header's revision.
    pub revision: Revision,
    /// Whether this is the response to a create request.
    pub created: bool,
    /// Whether the watcher was canceled.
    pub canceled: bool,
    /// The compaction revision, if the watcher was canceled because its revisions are compacted.
    pub compact_revision: Revision,
    /// The reason why the watcher was rejected or canceled.
    pub cancel_reason: String,
    /// Whether this is a fragment that the next response continues.
    pub fragment: bool,
    /// The events, in revision order.
    pub events: Vec<Event>,
}

/// An event of a response.
#[derive(Debug, Clone)]
pub enum Event {
    /// An encoded `mvccpb.Event`, with the guard that counts it against the memory limit.
    Here(Bytes, Option<Arc<Counted>>),
    /// An event that is read and encoded only when it is sent.
    Stored(Arc<Stored>),
}

/// Counts a group of events against the stream's memory limit, until the last of them is dropped.
#[derive(Debug)]
pub struct Counted {
    own: AtomicUsize,
    all: Arc<AtomicUsize>,
}

impl Counted {
    pub(super) fn new(all: &Arc<AtomicUsize>) -> Self {
        Self { own: AtomicUsize::new(0), all: Arc::clone(all) }
    }

    /// Accounts for an event that stays in memory until it is sent. Returns `None` if the limit of
    /// this stream or the limit of all streams is reached.
    pub(super) fn hold(&self, event: Bytes, hub: &Hub) -> Option<Bytes> {
        let len = event.len();
        if len <= SMALL_EVENT_BYTES {
            return Some(event);
        }
        if self.all.load(Ordering::Relaxed) + len > HELD_BYTES_MAX {
            return None;
        }
        let event = hub.hold(event)?;
        self.all.fetch_add(len, Ordering::Relaxed);
        self.own.fetch_add(len, Ordering::Relaxed);
        Some(event)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.all.fetch_sub(*self.own.get_mut(), Ordering::Relaxed);
    }
}

/// A part of an encoded response. Its bytes are produced by [`Part::load`].
#[derive(Debug)]
pub enum Part<'a> {
    /// The fields of the response other than its events, or the prefix of a long event.
    Encoded(Bytes),
    /// Several short events, each encoded with its field number and length.
    Short(&'a [Event]),
    /// One long event, sent without being copied.
    Long(&'a Event),
}

impl Part<'_> {
    /// Produces the bytes of the part. A long event is not copied.
    pub fn load(self) -> Result<Bytes, ReadError> {
        match self {
            Self::Encoded(bytes) => Ok(bytes),
            Self::Short(events) => {
                let mut part = Vec::with_capacity(events.iter().map(Event::encoded_len).sum());
                put_events(events, &mut part).map(|()| part.into())
            }
            Self::Long(event) => event.load(),
        }
    }
}

impl From<Queued> for Event {
    fn from(event: Queued) -> Self {
        match event {
            Queued::Here(bytes) => Self::Here(bytes, None),
            Queued::Stored(stored) => Self::Stored(stored),
        }
    }
}

impl Event {
    /// The length of the encoded `mvccpb.Event`.
    #[expect(clippy::len_without_is_empty, reason = "an event always has a key")]
    pub fn len(&self) -> usize {
        match self {
            Self::Here(bytes, _) => bytes.len(),
            Self::Stored(stored) => stored.len,
        }
    }

    /// The encoded `mvccpb.Event`.
    pub fn load(&self) -> Result<Bytes, ReadError> {
        match self {
            Self::Here(bytes, _) => Ok(bytes.clone()),
            Self::Stored(stored) => stored.load(),
        }
    }

    /// Writes the field number and length that precede the event in the encoded response.
    fn put_frame(&self, buffer: &mut impl BufMut) {
        encode_key(EVENTS, WireType::LengthDelimited, buffer);
        encode_varint(self.len() as u64, buffer);
    }

    /// The size of the event in the encoded response, including its field number and length.
    pub(super) fn encoded_len(&self) -> usize {
        key_len(EVENTS) + encoded_len_varint(self.len() as u64) + self.len()
    }
}

fn put_events(events: &[Event], buffer: &mut impl BufMut) -> Result<(), ReadError> {
    for event in events {
        event.put_frame(buffer);
        match event {
            Event::Here(bytes, _) => buffer.put_slice(bytes),
            Event::Stored(stored) => buffer.put_slice(&stored.load()?),
        }
    }
    Ok(())
}

impl Response {
    pub(super) fn new(watch: WatchId, revision: Revision) -> Self {
        Self { watch, revision, ..Self::default() }
    }

    fn without_events(&self, header: (ClusterId, MemberId, Term)) -> WatchResponse {
        let (cluster, member, term) = header;
        WatchResponse {
            header: Some(ResponseHeader {
                cluster_id: cluster.get(),
                member_id: member.get(),
                revision: self.revision.get(),
                raft_term: term.get(),
            }),
            watch_id: self.watch.get(),
            created: self.created,
            canceled: self.canceled,
            compact_revision: self.compact_revision.get(),
            cancel_reason: self.cancel_reason.clone(),
            fragment: self.fragment,
            events: Vec::new(),
        }
    }

    /// The bytes that the events take in the encoded response.
    pub fn encoded_events_len(&self) -> usize {
        self.events.iter().map(Event::encoded_len).sum()
    }

    /// Splits the encoded `WatchResponse` into parts. Short events are grouped up to `part_bytes`,
    /// and each long event is a separate part.
    pub fn parts(
        &self,
        header: (ClusterId, MemberId, Term),
        part_bytes: usize,
    ) -> impl Iterator<Item = Part<'_>> {
        let head = Bytes::from(self.without_events(header).encode_to_vec());
        let (mut rest, mut long) = (&self.events[..], None::<&Event>);
        iter::once(Part::Encoded(head)).chain(iter::from_fn(move || {
            if let Some(long) = long.take() {
                return Some(Part::Long(long));
            }
            let (mut count, mut bytes) = (0, 0);
            for len in rest.iter().map(Event::encoded_len) {
                if len >= part_bytes / 2 || bytes + len > part_bytes {
                    break;
                }
                (count, bytes) = (count + 1, bytes + len);
            }
            if count > 0 {
                return rest.split_off(..count).map(Part::Short);
            }
            let mut frame = Vec::with_capacity(FRAME_BYTES);
            long.insert(rest.split_off_first()?).put_frame(&mut frame);
            Some(Part::Encoded(frame.into()))
        }))
    }

    /// Writes the encoded `WatchResponse`.
    pub fn encode(
        &self,
        header: (ClusterId, MemberId, Term),
        buffer: &mut impl BufMut,
    ) -> Result<(), ReadError> {
        self.without_events(header).encode_raw(buffer);
        put_events(&self.events, buffer)
    }

    /// The number of bytes that [`Response::encode`] writes.
    pub fn encoded_len(&self, header: (ClusterId, MemberId, Term)) -> usize {
        self.without_events(header).encoded_len() + self.encoded_events_len()
    }
}

#[cfg(test)]
mod tests {
    use proto::mvccpb::{self, KeyValue};

    use super::*;

    #[test]
    fn the_encoding_equals_the_protobuf_encoding() {
        let event = mvccpb::Event {
            kv: Some(KeyValue { key: "k".into(), mod_revision: 4, ..KeyValue::default() }),
            ..mvccpb::Event::default()
        };
        let header = (ClusterId(1), MemberId(2), Term(3));
        let response = Response {
            events: vec![Event::Here(event.encode_to_vec().into(), None); 2],
            ..Response::new(WatchId(-7), Revision(4))
        };
        let mut bytes = Vec::new();
        response.encode(header, &mut bytes).unwrap();
        assert_eq!(bytes.len(), response.encoded_len(header));
        let decoded = WatchResponse::decode(&bytes[..]).unwrap();
        let expected =
            WatchResponse { events: vec![event.clone(), event], ..response.without_events(header) };
        assert_eq!(decoded, expected);
        assert_eq!(decoded.encode_to_vec(), bytes);
    }

    #[test]
    fn parts_of_any_size_concatenate_to_the_encoding() {
        let header = (ClusterId(1), MemberId(2), Term(3));
        let event = |len: usize| Event::Here(vec![len as u8; len].into(), None);
        let events = [200, 1, 30, 30, 30, 0, 90, 90, 7].map(event).into();
        let response = Response { events, ..Response::new(WatchId(1), Revision(4)) };
        let mut bytes = Vec::new();
        response.encode(header, &mut bytes).unwrap();
        for part_bytes in 0..600 {
            let parts: Vec<_> =
                response.parts(header, part_bytes).map(|it| it.load().unwrap()).collect();
            assert_eq!(parts.concat(), bytes);
            assert!(parts.iter().all(|part| part.len() <= part_bytes.max(200)));
        }
    }
}
