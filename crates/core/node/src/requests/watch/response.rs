//! Watch responses. Their events are either already encoded, or read from a view when sent.

use std::sync::Arc;

use base::{ClusterId, MemberId, Revision, Term, WatchId};
use prost::Message;
use proto::etcdserverpb::{ResponseHeader, WatchResponse};
use store::ReadError;
use store::watch::{EventMemory, Events, Position};

use super::Limits;

/// The fields of a response header other than the revision.
pub type Header = (ClusterId, MemberId, Term);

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

    /// The fields that precede the events in the encoding.
    pub fn without_events(&self, header: Header) -> WatchResponse {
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

    /// Writes the encoded `WatchResponse`.
    pub fn encode(&self, header: Header, buffer: &mut Vec<u8>) -> Result<(), ReadError> {
        self.without_events(header).encode_raw(buffer);
        self.events.encode(&mut Position::default(), buffer, usize::MAX).map(drop)
    }

    /// The number of bytes that [`Response::encode`] writes.
    pub fn encoded_len(&self, header: Header) -> usize {
        self.without_events(header).encoded_len() + self.events.encoded_len()
    }
}

/// A response that is being sent in fragments, and where its next fragment begins.
pub(super) struct Fragments(Response, Position);

impl Fragments {
    pub(super) fn of(response: Response) -> Self {
        Self(response, Position::default())
    }

    /// Splits off as many events as keep a fragment's size below the limit, but at least one.
    pub(super) fn split(
        mut self,
        limits: &Limits,
        memory: &Arc<EventMemory>,
    ) -> (Response, Option<Self>) {
        let empty = Response { fragment: true, ..Response::new(self.0.watch, self.0.revision) };
        let room = limits.fragment_bytes.saturating_sub(empty.encoded_len(limits.header));
        let (mut part, mut position) = (Events::default(), self.1);
        while let Some(event) = self.0.events.next(&mut position) {
            if !part.is_empty() && part.encoded_len() + event.encoded_len() >= room {
                return (Response { events: part.share(memory), ..empty }, Some(self));
            }
            part.push(event);
            self.1 = position;
        }
        (Response { events: part.share(memory), ..self.0 }, None)
    }
}

/// A way to end watchers that are no longer permitted. Members and the gRPC proxy choose alike.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expulsion {
    /// Cancel each watcher with the reason. etcd's Go client would report no error for this.
    Cancel,
    /// Cancel each watcher as a compaction does. The Go client reports an error for it, and the
    /// other watchers of the stream go on.
    CancelAsCompacted,
    /// Close the stream with `Unavailable`. The Go client logs in again, resumes its watchers, and
    /// reports those that are rejected.
    CloseStream,
}

impl Expulsion {
    /// Chooses the way for a stream on which at least one watcher was rejected.
    pub const fn choose(is_go_client: bool, needs_login: bool, are_all_rejected: bool) -> Self {
        match (is_go_client, needs_login || are_all_rejected) {
            (false, _) => Self::Cancel,
            (true, false) => Self::CancelAsCompacted,
            (true, true) => Self::CloseStream,
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::mvccpb::{self, KeyValue};
    use store::watch::Event;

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
    fn blocks_of_any_size_concatenate_to_the_encoding() {
        let header = (ClusterId(1), MemberId(2), Term(3));
        let event = |len: usize| vec![len as u8; len];
        let events = list(&[200, 1, 30, 30, 30, 0, 90, 90, 7].map(event));
        let response = Response { events, ..Response::new(WatchId(1), Revision(4)) };
        let mut bytes = Vec::new();
        response.encode(header, &mut bytes).unwrap();
        for size in 1..600 {
            let (mut sent, mut position) =
                (response.without_events(header).encode_to_vec(), Position::default());
            while sent.len() < bytes.len() {
                let mut block = Vec::new();
                let long = response.events.encode(&mut position, &mut block, size).unwrap();
                assert!((1..2 * size + 3).contains(&block.len()));
                sent.extend(block);
                sent.extend(long.into_iter().flat_map(|event| event.load().unwrap()));
            }
            assert_eq!(sent, bytes);
        }
    }
}
