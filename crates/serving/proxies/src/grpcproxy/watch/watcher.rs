//! One watcher of a client, and the encoding of shared responses with that watcher's ID.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{BufMut as _, Bytes, BytesMut};
use grpc::{PREFIX, Status, wire};
use parking_lot::Mutex;
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use proto::etcdserverpb::WatchResponse;
use tokio::sync::{Notify, watch};

use crate::grpcproxy::sender::{Disconnected, Framed, MessageSender, QueuePermit, Refused};

/// The protobuf field number of `WatchResponse.watch_id`.
const WATCH_ID: u32 = 2;

/// Responses up to this size are copied for each watcher. Larger responses share one buffer.
const COPIED_BYTES_MAX: usize = 4 * 1024;

/// A response that is encoded once for many watchers, without the watch ID.
pub(super) struct Shared {
    first: Bytes,
    /// The remaining fragments, if the member has split the response.
    rest: Vec<Bytes>,
    /// The revision in the response header.
    revision: i64,
}

impl Shared {
    pub(super) fn of(response: WatchResponse) -> Self {
        Self::of_fragments([response])
    }

    /// Encodes a fragmented response. The fragments are queued as a unit, because etcd's client
    /// drops another watcher's response if it arrives between them.
    pub(super) fn of_fragments(fragments: impl IntoIterator<Item = WatchResponse>) -> Self {
        let mut revision = 0;
        let mut encoded = fragments.into_iter().map(|fragment| {
            revision = fragment.header.unwrap_or_default().revision;
            Bytes::from(WatchResponse { watch_id: 0, ..fragment }.encode_to_vec())
        });
        let (first, rest) = (encoded.next().unwrap_or_default(), encoded.collect());
        Self { first, rest, revision }
    }

    /// Builds the framed messages for the watcher with this ID.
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

/// Encodes the length prefix and the watch ID, and reserves `spare` more bytes. The caller appends
/// the other `fields`, which is valid because protobuf allows any field order.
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

/// The state that all watchers of one client stream share.
#[derive(Default)]
pub(super) struct ClientState {
    /// Whether the client is etcd's Go library, or identifies itself like that library.
    pub is_go_client: bool,
    /// Whether the stream was opened without a token.
    pub is_anonymous: bool,
    /// The newest revision in a response to any of the watchers.
    pub newest_sent: Mutex<i64>,
    /// The number of watchers that have neither ended nor been rejected by the member. Receivers
    /// are woken only when it falls to 0.
    pub accepted: watch::Sender<usize>,
}

/// One watcher of a client. It keeps its identity when it joins or leaves a group.
pub(super) struct Watcher {
    /// A number that identifies the watcher within the whole proxy.
    pub number: u64,
    /// The watch ID within the client's stream.
    pub id: i64,
    pub wants_progress: bool,
    pub client: Arc<ClientState>,
    sender: MessageSender,
    /// Locked while a response is queued, so that nothing is queued after the watcher ends.
    is_over: Mutex<bool>,
    over: Notify,
    /// Whether the watcher is included in [`ClientState::accepted`].
    is_counted: AtomicBool,
}

impl Watcher {
    pub(super) fn new(
        number: u64,
        id: i64,
        wants_progress: bool,
        client: Arc<ClientState>,
        sender: MessageSender,
    ) -> Self {
        client.accepted.send_if_modified(|count| {
            *count += 1;
            false
        });
        let is_counted = AtomicBool::new(true);
        let (is_over, over) = (Mutex::new(false), Notify::new());
        Self { number, id, wants_progress, client, sender, is_over, over, is_counted }
    }

    /// Removes the watcher from [`ClientState::accepted`], unless that has already happened.
    pub(super) fn stop_counting(&self) {
        if self.is_counted.swap(false, Ordering::Relaxed) {
            self.client.accepted.send_if_modified(|count| {
                *count -= 1;
                *count == 0
            });
        }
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
    pub(super) async fn send(&self, response: &Shared) -> Result<(), Disconnected> {
        let message = response.framed(self.id);
        let permit = self.sender.reserve(&message).await?;
        self.put_framed(message, response.revision, permit)
    }

    /// Queues a response whose capacity is reserved already.
    pub(super) fn put(
        &self,
        response: WatchResponse,
        permit: QueuePermit,
    ) -> Result<(), Disconnected> {
        let response = Shared::of(response);
        self.put_framed(response.framed(self.id), response.revision, permit)
    }

    fn put_framed(
        &self,
        message: Framed,
        revision: i64,
        permit: QueuePermit,
    ) -> Result<(), Disconnected> {
        let is_over = self.is_over.lock();
        if *is_over {
            return Err(Disconnected);
        }
        let mut newest_sent = self.client.newest_sent.lock();
        *newest_sent = revision.max(*newest_sent);
        self.sender.put(message, permit)
    }

    /// Ends the watcher, so that nothing more is sent. Returns false if it had already ended.
    pub(super) fn end(&self) -> bool {
        let was_over = std::mem::replace(&mut *self.is_over.lock(), true);
        self.stop_counting();
        self.over.notify_waiters();
        !was_over
    }

    pub(super) fn is_over(&self) -> bool {
        *self.is_over.lock()
    }

    /// Waits until the watcher has ended or its client has disconnected.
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

    /// Ends the client's whole stream, including its other watchers.
    pub(super) fn end_stream(&self, status: Status) {
        self.sender.end(Err(status));
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.end();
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
