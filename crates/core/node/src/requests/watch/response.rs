//! Watch responses. Their events are either already encoded, or read from a view when sent.

use std::iter;
use std::sync::Arc;

use base::{ClusterId, MemberId, Revision, Term, WatchId};
use bytes::{BufMut, Bytes};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use proto::etcdserverpb::{ResponseHeader, WatchResponse};
use store::ReadError;
use store::watch::{Event, Events};

/// Field number of `WatchResponse.events`.
const EVENTS: u32 = 11;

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
    /// The events, which the watchers of the same keys share.
    pub events: Arc<Events>,
}

/// A part of an encoded response. Its bytes are produced by [`Part::load`].
#[derive(Debug)]
pub enum Part<'a> {
    /// The fields of the response other than its events, or the prefix of a long event.
    Encoded(Bytes),
    /// Several short events, each encoded with its field number and length.
    Short(Vec<Event<&'a Bytes>>),
    /// One long event, sent without being copied.
    Long(Event<&'a Bytes>),
}

impl Part<'_> {
    /// Produces the bytes of the part. A long event is not copied.
    pub fn load(self) -> Result<Bytes, ReadError> {
        match self {
            Self::Encoded(bytes) => Ok(bytes),
            Self::Short(events) => {
                let mut part = Vec::with_capacity(events.iter().map(Event::encoded_len).sum());
                put_events(events.into_iter(), &mut part).map(|()| part.into())
            }
            Self::Long(event) => event.load(),
        }
    }
}

/// Writes the field number and length that precede an event in the encoded response.
fn put_frame(len: usize, buffer: &mut impl BufMut) {
    encode_key(EVENTS, WireType::LengthDelimited, buffer);
    encode_varint(len as u64, buffer);
}

fn put_events<'a>(
    events: impl Iterator<Item = Event<&'a Bytes>>,
    buffer: &mut impl BufMut,
) -> Result<(), ReadError> {
    Event::load_all(events, |event| {
        put_frame(event.len(), buffer);
        buffer.put_slice(event);
    })
}

impl Response {
    pub(super) fn new(watch: WatchId, revision: Revision) -> Self {
        Self { watch, revision, ..Self::default() }
    }

    pub(super) fn with_events(watch: WatchId, revision: Revision, events: Arc<Events>) -> Self {
        Self {
            watch,
            revision,
            created: false,
            canceled: false,
            compact_revision: Revision(0),
            cancel_reason: String::new(),
            fragment: false,
            events,
        }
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

    /// Splits the encoded `WatchResponse` into parts. Short events are grouped up to `part_bytes`,
    /// and each long event is a separate part.
    pub fn parts(
        &self,
        header: (ClusterId, MemberId, Term),
        part_bytes: usize,
    ) -> impl Iterator<Item = Part<'_>> {
        let head = Bytes::from(self.without_events(header).encode_to_vec());
        let (mut rest, mut long) = (self.events.iter().peekable(), None);
        iter::once(Part::Encoded(head)).chain(iter::from_fn(move || {
            if let Some(long) = long.take() {
                return Some(Part::Long(long));
            }
            let (mut short, mut bytes) = (Vec::new(), 0);
            let fits = |len, bytes| len < part_bytes / 2 && bytes + len <= part_bytes;
            while let Some(event) = rest.next_if(|event| fits(event.encoded_len(), bytes)) {
                bytes += event.encoded_len();
                short.push(event);
            }
            if !short.is_empty() {
                return Some(Part::Short(short));
            }
            let mut frame = Vec::with_capacity(FRAME_BYTES);
            put_frame(long.insert(rest.next()?).len(), &mut frame);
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
        put_events(self.events.iter(), buffer)
    }

    /// The number of bytes that [`Response::encode`] writes.
    pub fn encoded_len(&self, header: (ClusterId, MemberId, Term)) -> usize {
        self.without_events(header).encoded_len() + self.events.encoded_len()
    }
}

#[cfg(test)]
mod tests {
    use proto::mvccpb::{self, KeyValue};

    use super::*;

    fn list(encoded: &[Vec<u8>]) -> Arc<Events> {
        let mut events = Events::default();
        encoded.iter().for_each(|event| events.push(Event::Here(&event.clone().into())));
        Arc::new(events)
    }

    #[test]
    fn the_encoding_equals_the_protobuf_encoding() {
        let event = mvccpb::Event {
            kv: Some(KeyValue { key: "k".into(), mod_revision: 4, ..KeyValue::default() }),
            ..mvccpb::Event::default()
        };
        let header = (ClusterId(1), MemberId(2), Term(3));
        let response = Response {
            events: list(&[event.encode_to_vec(), event.encode_to_vec()]),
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
        let event = |len: usize| vec![len as u8; len];
        let events = list(&[200, 1, 30, 30, 30, 0, 90, 90, 7].map(event));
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
