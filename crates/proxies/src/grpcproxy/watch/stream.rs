//! Watch streams to a member, each of which carries many watches of one caller.
//!
//! ```text
//!  MemberWatch ─► create, cancel, progress ─► stream ─► member
//!       ▲                                       │
//!       └──────── its queue ◄── by watch id ◄───┘
//! ```
//!
//! *Invariants.*
//! 1. A stream has at most [`WATCHES_MAX`] watches, and ends with its last one.
//! 2. At most [`QUEUE_BYTES_MAX`] wait for a watch, or one longer response.
//! 3. A shared stream never waits for a client: a watch whose client lets its queue fill up is
//!    removed, and continues on a stream of its own.
//! 4. No watch with a start revision is added while a request for progress is unanswered. etcd may
//!    send that response after it has confirmed the new watch, ahead of the watch's history.
//!
//! *Absent.* Retries and positions, which are the follower's.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use grpc::method::Method;
use grpc::{Status, wire};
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

/// The watch id of a response to all watches of a stream, or to none.
pub(super) const NO_WATCH: i64 = -1;

/// Watches of one stream. A member reports progress only when none of them is behind.
const WATCHES_MAX: usize = 128;

/// Requests that wait for the connection: a creation, a cancellation and more for each watch.
const REQUESTS_MAX: usize = 4 * WATCHES_MAX;

/// Bytes of a request on a shared stream. A member ends the stream at a request that is too long.
const SHARED_REQUEST_BYTES_MAX: usize = 4 * 1024;

/// Bytes of responses that wait for one watch.
const QUEUE_BYTES_MAX: usize = 1 << 20;

/// The memory that a response takes beside its bytes, about.
const RESPONSE_COST: usize = 256;

/// Entries that the table of streams may have before unused ones are removed.
const ENTRIES_MIN: usize = 64;

/// Where a watch starts. Only watches that are alike in this share a stream, because a member does
/// not report the progress of a stream while one watch reads history or waits for its revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Start {
    Now,
    Past,
    /// At a revision that the proxy has not seen yet.
    Future(i64),
}

/// The streams that watches may share.
#[derive(Default)]
pub(super) struct Streams(Mutex<Table>);

#[derive(Default)]
struct Table {
    by_use: HashMap<(Caller, Start), Vec<Weak<Stream>>>,
    /// The number of entries at which unused ones are removed.
    full: usize,
}

/// Why a watch gets no more responses.
#[derive(Debug)]
pub(super) enum Interrupted {
    /// Its own stream has ended.
    Own(Status),
    /// The stream that it shared has ended.
    Shared(Status),
    /// Its queue was full, and it was removed from a shared stream.
    TooSlow,
}

type Queued = (WatchResponse, OwnedSemaphorePermit);

/// One watch at a member. It is cancelled when this is dropped.
pub(super) struct MemberWatch {
    stream: Arc<Stream>,
    is_shared: bool,
    id: i64,
    responses: mpsc::UnboundedReceiver<Queued>,
}

impl MemberWatch {
    /// Creates a watch on a new stream that nothing else uses.
    pub(super) fn alone(proxy: &Arc<Proxy>, caller: &Caller, create: WatchCreateRequest) -> Self {
        let stream = Stream::open(proxy, caller);
        let (id, responses) = stream.state.lock().add(create, true);
        Self { stream, is_shared: false, id, responses }
    }

    /// Creates a watch on a stream of this caller that has room, or on a new one. `is_prompt`: its
    /// responses are taken without waiting for any client.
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

    /// The next response; the first is the one to the creation. May be dropped while it waits.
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

    /// Lets the stream wait when the queue is full, because no client can keep it so.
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

/// A stream, which its watches keep open.
struct Stream {
    state: Arc<Mutex<State>>,
    task: AbortHandle,
}

impl Stream {
    fn open(proxy: &Arc<Proxy>, caller: &Caller) -> Arc<Self> {
        let (requests, messages) = mpsc::channel(REQUESTS_MAX);
        let state = Arc::new(Mutex::new(State::new(requests)));
        let (proxy, headers, shared) = (Arc::clone(proxy), caller.headers(), Arc::clone(&state));
        let task = tokio::spawn(async move {
            let received = async {
                let opened = proxy.upstream.converse(Method::Watch, &headers, messages);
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

/// The stream's end of a watch.
#[derive(Clone)]
struct Watch {
    responses: mpsc::UnboundedSender<Queued>,
    capacity: Arc<Semaphore>,
    /// The stream waits while the queue is full.
    may_block: bool,
    wants_progress: bool,
}

struct State {
    requests: mpsc::Sender<Bytes>,
    watches: HashMap<i64, Watch>,
    /// The watches that the member has not confirmed yet, in order: a refusal has no id.
    creating: VecDeque<i64>,
    /// Cancellations for which the queue of requests had no room.
    cancelling: Vec<i64>,
    last_id: i64,
    /// Requests for progress without a response. A member ignores some, so this may never be 0.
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

    /// Queues a request; false if there is no room, or the stream is ending.
    fn send(&self, request: RequestUnion) -> bool {
        self.requests.try_send(wire::frame(&WatchRequest { request_union: Some(request) })).is_ok()
    }

    /// Adds a watch to a stream that is new or accepts it; returns its id and its responses.
    fn add(
        &mut self,
        create: WatchCreateRequest,
        may_block: bool,
    ) -> (i64, mpsc::UnboundedReceiver<Queued>) {
        self.last_id += 1;
        let (id, (responses, receiver)) = (self.last_id, mpsc::unbounded_channel());
        // A new stream may have failed already; the closed queue then reports that.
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

    /// The watches that a response is for.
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

/// Puts a response of so many bytes into the queues of the watches that it is for.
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
            // That fails where the watch has just been dropped, which cancels it.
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
}
