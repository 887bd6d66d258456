//! Watch streams to a member, each of which carries many watches of one caller.
//!
//! ```text
//!  MemberWatch ─► create, cancel, progress ─► stream ─► member
//!       ▲                                       │
//!       └──────── its queue ◄── by watch id ◄───┘
//! ```
//!
//! *Invariants.*
//! 1. A stream carries at most [`WATCHES_MAX`] watches, and closes with its last watch.
//! 2. At most [`QUEUE_BYTES_MAX`] bytes, or one larger response, are queued for a watch.
//! 3. A shared stream never waits for a client. A watch whose queue fills up is removed, and
//!    continues on a dedicated stream.
//! 4. No watch with a start revision is added while a progress request is unanswered. etcd may send
//!    the answer after confirming the new watch, but before that watch's old events.
//!
//! *Absent.* Retries and positions, which `follower` handles.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use grpc::method::Method;
use grpc::{Status, wire};
use http::HeaderValue;
use parking_lot::Mutex;
use prost::Message as _;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::AbortHandle;

use crate::grpcproxy::Proxy;
use crate::grpcproxy::caller::Caller;
use crate::grpcproxy::responses::{decode, lost};

/// The watch ID of a response that concerns the whole stream, or a rejected watch.
pub(super) const NO_WATCH: i64 = -1;

/// The maximum number of watches per stream. One lagging watch blocks its progress reports.
const WATCHES_MAX: usize = 128;

/// The capacity of a stream's request queue: a few requests for each watch.
const REQUESTS_MAX: usize = 4 * WATCHES_MAX;

/// Larger requests get a dedicated stream, because an oversized request ends the whole stream.
const SHARED_REQUEST_BYTES_MAX: usize = 4 * 1024;

/// The maximum number of response bytes that are queued for one watch.
const QUEUE_BYTES_MAX: usize = 1 << 20;

/// The estimated memory overhead of a queued response.
const RESPONSE_COST: usize = 256;

/// Unused entries are not cleaned up until the stream table has at least this many entries.
const ENTRIES_MIN: usize = 64;

/// Where a watch starts. Only watches with an equal `Start` share a stream, because a member
/// reports no progress on a stream while a watch reads history or waits for its start revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Start {
    Now,
    Past,
    /// The watch starts at a revision that the proxy has not seen yet.
    Future(i64),
}

/// The open watch streams that further watches may share.
#[derive(Default)]
pub(super) struct Streams(Mutex<Table>);

#[derive(Default)]
struct Table {
    by_use: HashMap<(Caller, Start), Vec<Weak<Stream>>>,
    /// The table size that triggers the next cleanup of unused entries.
    full: usize,
}

/// The reason why a watch receives no more responses.
#[derive(Debug)]
pub(super) enum Interrupted {
    /// The watch's dedicated stream has ended.
    Own(Status),
    /// The stream that the watch shared with other watches has ended.
    Shared(Status),
    /// The watch was removed from a shared stream because its queue was full.
    TooSlow,
}

type Queued = (WatchResponse, OwnedSemaphorePermit);

/// One watch at a member. Dropping this handle cancels the watch.
pub(super) struct MemberWatch {
    stream: Arc<Stream>,
    is_shared: bool,
    id: i64,
    responses: mpsc::UnboundedReceiver<Queued>,
}

impl MemberWatch {
    /// Creates a watch on a new, dedicated stream.
    pub(super) fn alone(proxy: &Arc<Proxy>, caller: &Caller, create: WatchCreateRequest) -> Self {
        let stream = Stream::open(proxy, caller);
        let (id, responses) = stream.state.lock().add(create, true);
        Self { stream, is_shared: false, id, responses }
    }

    /// Creates a watch on a stream that it shares with the caller's other watches. Set `is_prompt`
    /// if the responses are consumed without ever waiting for a client.
    pub(super) fn shared(
        proxy: &Arc<Proxy>,
        caller: &Caller,
        create: WatchCreateRequest,
        is_prompt: bool,
    ) -> Self {
        if create.encoded_len() > SHARED_REQUEST_BYTES_MAX {
            return Self::alone(proxy, caller, create);
        }
        let start = match create.start_revision {
            0 => Start::Now,
            revision if revision <= proxy.cache.newest() => Start::Past,
            revision => Start::Future(revision),
        };
        let mut table = proxy.watches.streams.0.lock();
        if table.by_use.len() >= table.full.max(ENTRIES_MIN) {
            table.by_use.retain(|_, streams| streams.iter().any(|it| it.strong_count() > 0));
            table.full = 2 * table.by_use.len();
        }
        let streams = table.by_use.entry((caller.clone(), start)).or_default();
        for stream in streams.iter().rev().filter_map(Weak::upgrade) {
            let mut state = stream.state.lock();
            if state.accepts(start) {
                let (id, responses) = state.add(create, is_prompt);
                drop(state);
                return Self { stream, is_shared: true, id, responses };
            }
        }
        let stream = Stream::open(proxy, caller);
        streams.retain(|stream| stream.strong_count() > 0);
        streams.push(Arc::downgrade(&stream));
        let (id, responses) = stream.state.lock().add(create, is_prompt);
        Self { stream, is_shared: true, id, responses }
    }

    /// Returns the next response. The first one confirms or rejects the watch. Cancel-safe.
    pub(super) async fn next(&mut self) -> Result<WatchResponse, Interrupted> {
        if let Some((response, _permit)) = self.responses.recv().await {
            return Ok(response);
        }
        Err(match self.stream.state.lock().ended.clone() {
            Some(status) if self.is_shared => Interrupted::Shared(status),
            Some(status) => Interrupted::Own(status),
            None => Interrupted::TooSlow,
        })
    }

    /// Asks the member for its progress. The caller repeats this if there is no response.
    pub(super) fn request_progress(&self) {
        self.stream.state.lock().request_progress(self.id);
    }

    /// Lets the stream wait when this watch's queue is full. Safe only if no client can stall it.
    pub(super) fn let_stream_wait(&self) {
        if let Some(watch) = self.stream.state.lock().watches.get_mut(&self.id) {
            watch.may_block = true;
        }
    }
}

impl Drop for MemberWatch {
    fn drop(&mut self) {
        self.stream.state.lock().cancel(self.id);
    }
}

/// A watch stream to a member. It closes when its last watch is dropped.
struct Stream {
    state: Arc<Mutex<State>>,
    task: AbortHandle,
}

impl Stream {
    fn open(proxy: &Arc<Proxy>, caller: &Caller) -> Arc<Self> {
        let (requests, messages) = mpsc::channel(REQUESTS_MAX);
        let state = Arc::new(Mutex::new(State::new(requests)));
        let (proxy, shared) = (Arc::clone(proxy), Arc::clone(&state));
        // The proxy would copy each early notification to any number of watchers, and could mistake
        // one for the answer to a later progress request.
        let mut headers = caller.headers();
        headers.insert(grpc::NO_EARLY_PROGRESS, HeaderValue::from_static("true"));
        let task = tokio::spawn(async move {
            let received = async {
                let opened = proxy.upstream.open_stream(Method::Watch, &headers, messages);
                let mut responses = opened.await?;
                while let Some(framed) = responses.next().await? {
                    distribute(&shared, decode(&framed)?, framed.len()).await;
                }
                Ok(())
            };
            let status = received.await.err().unwrap_or_else(|| lost("EOF"));
            let mut state = shared.lock();
            state.ended = Some(status);
            state.watches.clear();
        });
        Arc::new(Self { state, task: task.abort_handle() })
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The state that a stream keeps for each of its watches.
#[derive(Clone)]
struct Watch {
    responses: mpsc::UnboundedSender<Queued>,
    capacity: Arc<Semaphore>,
    /// Whether the stream waits when the queue is full, instead of cancelling the watch.
    may_block: bool,
    wants_progress: bool,
}

struct State {
    requests: mpsc::Sender<Bytes>,
    watches: HashMap<i64, Watch>,
    /// The IDs of unconfirmed watches, oldest first. A rejection has no ID and matches by order.
    creating: VecDeque<i64>,
    /// The IDs of watches whose cancel requests did not fit into the request queue yet.
    cancelling: Vec<i64>,
    last_id: i64,
    /// The number of unanswered progress requests. A member ignores some, so it may stay above 0.
    unanswered: usize,
    ended: Option<Status>,
}

impl State {
    fn new(requests: mpsc::Sender<Bytes>) -> Self {
        Self {
            requests,
            watches: HashMap::new(),
            creating: VecDeque::new(),
            cancelling: Vec::new(),
            last_id: 0,
            unanswered: 0,
            ended: None,
        }
    }

    fn accepts(&self, start: Start) -> bool {
        self.ended.is_none()
            && self.watches.len() + self.cancelling.len() < WATCHES_MAX
            && self.creating.len() < WATCHES_MAX
            && self.requests.capacity() > 0
            && (start == Start::Now || self.unanswered == 0)
    }

    /// Queues a request. Returns false if the queue is full or the stream has ended.
    fn send(&self, request: RequestUnion) -> bool {
        self.requests.try_send(wire::frame(&WatchRequest { request_union: Some(request) })).is_ok()
    }

    /// Adds a watch and returns its ID and response queue. The stream must be new or accept it.
    fn add(
        &mut self,
        create: WatchCreateRequest,
        may_block: bool,
    ) -> (i64, mpsc::UnboundedReceiver<Queued>) {
        self.last_id += 1;
        let (id, (responses, receiver)) = (self.last_id, mpsc::unbounded_channel());
        // A new stream may have failed already. The watch then finds its queue closed.
        if self.ended.is_none() {
            self.send(RequestUnion::CreateRequest(WatchCreateRequest { watch_id: id, ..create }));
            let capacity = Arc::new(Semaphore::new(QUEUE_BYTES_MAX));
            let watch = Watch { responses, capacity, may_block, wants_progress: false };
            self.watches.insert(id, watch);
            self.creating.push_back(id);
        }
        (id, receiver)
    }

    fn cancel(&mut self, id: i64) {
        if self.watches.remove(&id).is_some() {
            self.cancelling.push(id);
        }
        self.send_cancellations();
    }

    fn send_cancellations(&mut self) {
        while let Some(&watch_id) = self.cancelling.last()
            && self.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }))
        {
            self.cancelling.pop();
        }
    }

    fn request_progress(&mut self, id: i64) {
        let Some(watch) = self.watches.get_mut(&id) else { return };
        watch.wants_progress = true;
        if self.send(RequestUnion::ProgressRequest(WatchProgressRequest {})) {
            self.unanswered += 1;
        }
    }

    /// Returns the watches that a response must be delivered to.
    fn receivers(&mut self, response: &WatchResponse) -> Vec<(i64, Watch)> {
        self.send_cancellations();
        let id = match (response.created, response.watch_id) {
            (true, _) => self.creating.pop_front(),
            (false, NO_WATCH) => {
                self.unanswered = self.unanswered.saturating_sub(1);
                let asking = self.watches.iter_mut().filter_map(|(id, watch)| {
                    std::mem::take(&mut watch.wants_progress).then(|| (*id, watch.clone()))
                });
                return asking.collect();
            }
            (false, id) => Some(id),
        };
        id.and_then(|id| Some((id, self.watches.get(&id)?.clone()))).into_iter().collect()
    }
}

/// Queues a response for the watches that it belongs to. `bytes` is its encoded size.
async fn distribute(state: &Mutex<State>, response: WatchResponse, bytes: usize) {
    let cost = u32::try_from((bytes + RESPONSE_COST).min(QUEUE_BYTES_MAX)).unwrap_or(u32::MAX);
    let receivers = state.lock().receivers(&response);
    let copies = std::iter::repeat_n(response, receivers.len());
    for ((id, watch), response) in receivers.into_iter().zip(copies) {
        let permit = match watch.may_block {
            true => watch.capacity.acquire_many_owned(cost).await.ok(),
            false => watch.capacity.try_acquire_many_owned(cost).ok(),
        };
        match permit {
            // `send` fails only if the watch has just been dropped, which also cancels it.
            Some(permit) => drop(watch.responses.send((response, permit))),
            None => state.lock().cancel(id),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc::error::TryRecvError;

    use super::*;

    fn state() -> (Mutex<State>, mpsc::Receiver<Bytes>) {
        let (requests, messages) = mpsc::channel(REQUESTS_MAX);
        (Mutex::new(State::new(requests)), messages)
    }

    fn response(watch_id: i64, created: bool) -> WatchResponse {
        WatchResponse { watch_id, created, ..WatchResponse::default() }
    }

    #[tokio::test]
    async fn a_refusal_goes_to_the_oldest_unconfirmed_watch() {
        let (state, _messages) = state();
        let (_, mut refused) = state.lock().add(WatchCreateRequest::default(), false);
        let (id, mut accepted) = state.lock().add(WatchCreateRequest::default(), false);
        distribute(&state, response(NO_WATCH, true), 0).await;
        distribute(&state, response(id, true), 0).await;
        assert_eq!(refused.try_recv().unwrap().0.watch_id, NO_WATCH);
        assert_eq!(accepted.try_recv().unwrap().0.watch_id, id);
        assert!(refused.is_empty() && accepted.is_empty());
    }

    #[tokio::test]
    async fn a_watch_that_is_not_read_is_cancelled_and_others_continue() {
        let (state, mut messages) = state();
        let (slow_id, mut slow) = state.lock().add(WatchCreateRequest::default(), false);
        let (quick_id, mut quick) = state.lock().add(WatchCreateRequest::default(), false);
        for _ in 0..3 {
            distribute(&state, response(slow_id, false), QUEUE_BYTES_MAX).await;
            distribute(&state, response(quick_id, false), QUEUE_BYTES_MAX).await;
            assert!(quick.try_recv().is_ok());
        }
        assert!(slow.try_recv().is_ok());
        assert_eq!(slow.try_recv().err(), Some(TryRecvError::Disconnected));
        let last = std::iter::from_fn(|| messages.try_recv().ok()).last().unwrap();
        let cancel = RequestUnion::CancelRequest(WatchCancelRequest { watch_id: slow_id });
        assert_eq!(decode::<WatchRequest>(&last).unwrap().request_union, Some(cancel));
    }

    #[tokio::test]
    async fn no_watch_with_history_is_added_while_progress_is_unanswered() {
        let (state, _messages) = state();
        let (id, mut asking) = state.lock().add(WatchCreateRequest::default(), false);
        let (_, other) = state.lock().add(WatchCreateRequest::default(), false);
        state.lock().request_progress(id);
        assert!(!state.lock().accepts(Start::Past));
        assert!(state.lock().accepts(Start::Now));
        distribute(&state, response(NO_WATCH, false), 0).await;
        assert!(asking.try_recv().is_ok() && other.is_empty());
        assert!(state.lock().accepts(Start::Past));
    }

    #[test]
    fn a_full_stream_takes_no_watch_and_loses_no_cancellation() {
        let (state, mut messages) = state();
        let mut state = state.into_inner();
        for _ in 0..WATCHES_MAX {
            assert!(state.accepts(Start::Now));
            let (id, _) = state.add(WatchCreateRequest::default(), false);
            state.receivers(&response(id, true));
        }
        assert!(!state.accepts(Start::Now));
        state.cancel(1);
        assert!(state.accepts(Start::Now));
        (0..REQUESTS_MAX).for_each(|_| state.request_progress(2));
        state.cancel(2);
        assert!(!state.accepts(Start::Now));
        assert_eq!(std::iter::from_fn(|| messages.try_recv().ok()).count(), REQUESTS_MAX);
        state.receivers(&response(NO_WATCH, false));
        let sent: WatchRequest = decode(&messages.try_recv().unwrap()).unwrap();
        let cancel = RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 2 });
        assert_eq!(sent.request_union, Some(cancel));
        assert!(state.accepts(Start::Now));
    }
}
