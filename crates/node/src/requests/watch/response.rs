//! A response of a watch stream, its events encoded already, or to be read when it is sent.

use std::iter;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base::{ClusterId, MemberId, Revision, Term, WatchId};
use bytes::{BufMut, Bytes};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use proto::etcdserverpb::{ResponseHeader, WatchResponse};
use store::watch::{Hub, encode_event};
use store::{Change, ReadError, RevKey, View};

/// Field number of `WatchResponse.events`.
const EVENTS: u32 = 11;

/// Bytes of encoded events that wait for a response of one stream to be full, or to be sent.
const HELD_BYTES_MAX: usize = 8 << 20;

/// An event of fewer bytes is always held: the position to read it again takes as many.
const SMALL_EVENT_BYTES: usize = 256;

/// What the field number and the length of an event take at most.
const FRAME_BYTES: usize = 12;

/// What goes to the client; the sender adds cluster, member and term.
#[derive(Debug, Clone, Default)]
pub struct Response {
    /// The watcher; -1 for none.
    pub watch: WatchId,
    /// The header's revision.
    pub revision: Revision,
    /// It answers a create request.
    pub created: bool,
    /// The watcher is no more.
    pub canceled: bool,
    /// Why it was canceled: everything below this is gone.
    pub compact_revision: Revision,
    /// Why it was refused.
    pub cancel_reason: String,
    /// More of the same revision follows.
    pub fragment: bool,
    /// What happened.
    pub events: Vec<Event>,
}

/// An event of a response.
#[derive(Debug, Clone)]
pub enum Event {
    /// An encoded `mvccpb.Event`, and the count in which its bytes are.
    Here(Bytes, Option<Arc<Counted>>),
    /// One that is read and encoded when it leaves.
    Stored(Arc<Stored>),
}

/// Where a change is read again.
#[derive(Debug)]
pub struct Stored {
    view: Arc<View>,
    at: RevKey,
    /// The row of a delete, which has only the key.
    deleted: Option<Bytes>,
    before: Option<RevKey>,
    len: usize,
}

impl Stored {
    /// A change of this view, its event with the row `before` it taking `len` bytes.
    pub(super) fn new(
        view: &Arc<View>,
        change: &Change,
        before: Option<RevKey>,
        len: usize,
    ) -> Self {
        let deleted = change.tombstone.then(|| change.row.clone());
        Self { view: Arc::clone(view), at: change.at, deleted, before, len }
    }

    fn load(&self) -> Result<Bytes, ReadError> {
        let (tombstone, previous) = (self.deleted.is_some(), None);
        let row = match &self.deleted {
            Some(row) => row.clone(),
            None => self.view.existing_row(self.at)?,
        };
        let before = self.before.map(|before| self.view.existing_row(before)).transpose()?;
        let change = Change { at: self.at, tombstone, key: Bytes::new(), row, previous };
        Ok(encode_event(&change, before.as_ref()))
    }
}

/// Bytes of events that were read together, counted as long as one of these is held.
#[derive(Debug)]
pub struct Counted {
    own: AtomicUsize,
    all: Arc<AtomicUsize>,
}

impl Counted {
    pub(super) fn new(all: &Arc<AtomicUsize>) -> Self {
        Self { own: AtomicUsize::new(0), all: Arc::clone(all) }
    }

    /// An event that may be held until it is sent; `None` when there is no room for it, in this
    /// stream or in all together.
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

/// A part of an encoded response, which is made when it is loaded.
#[derive(Debug)]
pub enum Part<'a> {
    /// The response's own fields, or what precedes a long event.
    Encoded(Bytes),
    /// Short events, with what precedes each.
    Short(&'a [Event]),
    /// One long event.
    Long(&'a Event),
}

impl Part<'_> {
    /// Its bytes. A long event is not copied.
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

    /// Writes what stands in front of it in the encoded response.
    fn put_frame(&self, buffer: &mut impl BufMut) {
        encode_key(EVENTS, WireType::LengthDelimited, buffer);
        encode_varint(self.len() as u64, buffer);
    }

    /// The bytes that it takes in the encoded response.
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

    /// The encoded `WatchResponse` in parts. Short events are put together up to `part_bytes`; a
    /// long one is a part of its own.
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

    /// The bytes that [`Response::encode`] writes.
    pub fn encoded_len(&self, header: (ClusterId, MemberId, Term)) -> usize {
        self.without_events(header).encoded_len() + self.encoded_events_len()
    }
}

#[cfg(test)]
mod tests {
    use proto::mvccpb::{self, KeyValue};

    use super::*;

    #[test]
    fn the_encoding_is_that_of_the_message() {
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
    fn the_parts_are_the_encoding_whatever_their_size() {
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
