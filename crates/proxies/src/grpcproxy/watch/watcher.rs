//! One watcher of a client: its responses, with its own id.

use std::sync::Arc;

use bytes::{BufMut as _, Bytes, BytesMut};
use grpc::{PREFIX, Status, wire};
use parking_lot::Mutex;
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use proto::etcdserverpb::WatchResponse;
use tokio::sync::Notify;

use crate::grpcproxy::sender::{Disconnected, Framed, MessageSender, Permit, Refused};

/// The number of the field `watch_id`.
const WATCH_ID: u32 = 2;

/// A response that is not longer is copied for every watcher; of a longer one all send the same
/// bytes.
const COPIED_BYTES_MAX: usize = 4 * 1024;

/// A response for many watchers: all of it but the watch id.
pub(super) struct Shared {
    first: Bytes,
    /// The further fragments, if the member has split the response.
    rest: Vec<Bytes>,
    /// Of its header.
    revision: i64,
}

impl Shared {
    pub(super) fn of(response: WatchResponse) -> Self {
        Self::of_fragments([response])
    }

    /// A response in the fragments of the member. They are queued together, because etcd's client
    /// drops a response of another watcher that arrives between them.
    pub(super) fn of_fragments(fragments: impl IntoIterator<Item = WatchResponse>) -> Self {
        let mut revision = 0;
        let mut encoded = fragments.into_iter().map(|fragment| {
            revision = fragment.header.unwrap_or_default().revision;
            Bytes::from(WatchResponse { watch_id: 0, ..fragment }.encode_to_vec())
        });
        let (first, rest) = (encoded.next().unwrap_or_default(), encoded.collect());
        Self { first, rest, revision }
    }

    /// The messages for one watcher.
    fn framed(&self, id: i64) -> Framed {
        if self.rest.is_empty() && self.first.len() <= COPIED_BYTES_MAX {
            let mut message = head(id, &self.first, self.first.len());
            message.put_slice(&self.first);
            return message.freeze().into();
        }
        let mut tail = vec![self.first.clone()];
        for fragment in &self.rest {
            tail.extend([head(id, fragment, 0).freeze(), fragment.clone()]);
        }
        Framed { head: head(id, &self.first, 0).freeze(), tail }
    }
}

/// The prefix of a message and its watch id, with room for `spare` more bytes. Fields may come in
/// any order, so the other `fields` follow.
fn head(id: i64, fields: &[u8], spare: usize) -> BytesMut {
    let id = id.cast_unsigned();
    let field = if id == 0 { 0 } else { key_len(WATCH_ID) + encoded_len_varint(id) };
    let mut head = BytesMut::with_capacity(PREFIX + field + spare);
    wire::put_prefix(&mut head, 0, field + fields.len());
    if field > 0 {
        encode_key(WATCH_ID, WireType::Varint, &mut head);
        encode_varint(id, &mut head);
    }
    head
}

/// The newest revision in a response to any watcher of one client.
pub(super) type NewestSent = Arc<Mutex<i64>>;

/// A watcher. It stays the same when it moves between a group and a watch of its own.
pub(super) struct Watcher {
    /// Unique in the proxy.
    pub number: u64,
    /// Its id in the client's stream.
    pub id: i64,
    pub wants_progress: bool,
    /// Its client is etcd's library for Go, or behaves like it.
    pub is_go_client: bool,
    sender: MessageSender,
    newest_sent: NewestSent,
    /// Held while a response is queued: none is after its end.
    is_over: Mutex<bool>,
    over: Notify,
}

impl Watcher {
    pub(super) fn new(
        number: u64,
        id: i64,
        wants_progress: bool,
        is_go_client: bool,
        sender: MessageSender,
        newest_sent: NewestSent,
    ) -> Self {
        let (is_over, over) = (Mutex::new(false), Notify::new());
        Self { number, id, wants_progress, is_go_client, sender, newest_sent, is_over, over }
    }

    /// Queues a response if the client's queue has capacity.
    pub(super) fn offer(&self, response: &Shared) -> Result<(), Refused> {
        let message = response.framed(self.id);
        if self.is_over() {
            return Err(Refused::Disconnected);
        }
        let permit = self.sender.try_reserve(&message)?;
        let queued = self.put_framed(message, response.revision, permit);
        queued.map_err(|Disconnected| Refused::Disconnected)
    }

    /// Queues a response as soon as the client's queue has capacity.
    pub(super) async fn send(&self, response: Shared) -> Result<(), Disconnected> {
        let message = response.framed(self.id);
        let permit = self.sender.reserve(&message).await?;
        self.put_framed(message, response.revision, permit)
    }

    /// Queues a response whose capacity is reserved already.
    pub(super) fn put(&self, response: WatchResponse, permit: Permit) -> Result<(), Disconnected> {
        let response = Shared::of(response);
        self.put_framed(response.framed(self.id), response.revision, permit)
    }

    fn put_framed(
        &self,
        message: Framed,
        revision: i64,
        permit: Permit,
    ) -> Result<(), Disconnected> {
        let is_over = self.is_over.lock();
        if *is_over {
            return Err(Disconnected);
        }
        let mut newest_sent = self.newest_sent.lock();
        *newest_sent = revision.max(*newest_sent);
        self.sender.put(message, permit)
    }

    /// Ends it: nothing more is sent. False where it had ended before.
    pub(super) fn end(&self) -> bool {
        let was_over = std::mem::replace(&mut *self.is_over.lock(), true);
        self.over.notify_waiters();
        !was_over
    }

    pub(super) fn is_over(&self) -> bool {
        *self.is_over.lock()
    }

    /// Waits until it is over, or its client is gone.
    pub(super) async fn ended(&self) {
        let mut over = std::pin::pin!(self.over.notified());
        over.as_mut().enable();
        if self.is_over() {
            return;
        }
        tokio::select! {
            () = over => {}
            () = self.sender.closed() => {}
        }
    }

    /// Ends the stream of its client, with all its watchers.
    pub(super) fn end_stream(&self, status: Status) {
        self.sender.end(Err(status));
    }
}

#[cfg(test)]
mod tests {
    use proto::mvccpb::{Event, KeyValue};

    use super::*;

    #[test]
    fn every_watcher_reads_its_own_number() {
        for length in [10, 2 * COPIED_BYTES_MAX] {
            let row = KeyValue { value: vec![7; length].into(), ..KeyValue::default() };
            let events = vec![Event { kv: Some(row), ..Event::default() }];
            let response = WatchResponse { events, watch_id: 99, ..WatchResponse::default() };
            let shared = Shared::of(response.clone());
            for watch_id in [0, 1, 300, -1] {
                let Framed { head, tail } = shared.framed(watch_id);
                let message = [&head[..], &tail.concat()].concat();
                let decoded = WatchResponse::decode(&message[PREFIX..]).unwrap();
                assert_eq!(decoded, WatchResponse { watch_id, ..response.clone() });
                assert_eq!(message[..PREFIX], wire::frame(&decoded)[..PREFIX]);
            }
        }
    }
}
