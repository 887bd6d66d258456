//! The pipeline: sends each message as its own `POST /raft` while no stream is connected.
//!
//! The queue is as large as a stream's, because a member that reconnects sends all its waiting
//! writes at once. Each failed post shortens it to etcd's size, so that old messages do not pile up
//! for a member that is unreachable.
//!
//! *Contract.* `pipeline.go` in `server/etcdserver/api/rafthttp` of etcd v3.7.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::OptionFuture;
use net::Url;
use net::http1::{Connection, FullResponse};
use parking_lot::Mutex;
use prost::Message as _;
use proto::raftpb::{Message, MessageType};
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout};

use crate::call::{Call, CallError, IdleConnection, LinkError, require_member};
use crate::core::{is_proposal, kind_name};
use crate::event::{Event, Level};
use crate::limits;
use crate::local::{CLUSTER_ID, CLUSTER_MISMATCH, INCOMPATIBLE_VERSION};
use crate::status::{Link, count};
use crate::stream_queue::memory_size;

/// The queue of messages to be posted to one member, and the tasks that post them.
pub(crate) struct Pipeline {
    link: Arc<Link>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The waiting messages, at most `STREAM_MESSAGES_MAX`.
    queue: VecDeque<Message>,
    /// The size of these messages. It exceeds `STREAM_BYTES_MAX` by at most one message.
    bytes: usize,
    /// The number of worker tasks, which post until the queue is empty. It is at most
    /// `PIPELINE_POSTS_MAX`, and above 0 while messages wait.
    active: usize,
    /// The abort handles of the worker tasks, including some that have just finished.
    workers: Vec<AbortHandle>,
    /// Connections left by finished workers, for the next workers to reuse.
    idle: Vec<IdleConnection>,
    /// Whether a large append is being posted.
    holds_appends: bool,
    is_stopped: bool,
}

impl State {
    /// Queues a message. Returns false if the queue is full.
    fn push(&mut self, message: Message) -> bool {
        let fits =
            self.queue.len() < limits::STREAM_MESSAGES_MAX && self.bytes < limits::STREAM_BYTES_MAX;
        if fits {
            self.bytes += memory_size(&message);
            self.queue.push_back(message);
        }
        fits
    }

    fn pop(&mut self) -> Option<Message> {
        self.queue.pop_front().inspect(|message| self.bytes -= memory_size(message))
    }

    /// Takes the next message to post. No append may overtake a large one: the member would reject
    /// it, and raft would repeat all entries that are still on their way.
    fn take_next(&mut self) -> Option<Message> {
        let at = self.queue.iter().position(|it| !self.holds_appends || !is_append(it))?;
        let message = self.queue.remove(at)?;
        self.bytes -= memory_size(&message);
        self.holds_appends |= is_large_append(&message);
        Some(message)
    }

    /// Removes and returns the oldest messages beyond `PIPELINE_MESSAGES_MAX`.
    fn take_excess(&mut self) -> Vec<Message> {
        let excess = self.queue.len().saturating_sub(limits::PIPELINE_MESSAGES_MAX);
        (0..excess).filter_map(|_| self.pop()).collect()
    }

    /// Records that a worker has nothing to post and exits, and keeps its connection.
    fn end_worker(&mut self, idle: IdleConnection) {
        self.active -= 1;
        if self.idle.len() < limits::PIPELINE_POSTS_MAX {
            self.idle.push(idle);
        }
    }

    fn stop(&mut self) {
        for worker in &self.workers {
            worker.abort();
        }
        // Keep `active`: an abort takes effect only at the next await, so a worker on another
        // thread may still exit normally and decrement it.
        *self = Self { is_stopped: true, active: self.active, ..Self::default() };
    }
}

fn is_append(message: &Message) -> bool {
    message.r#type() == MessageType::MsgApp
}

fn is_large_append(message: &Message) -> bool {
    is_append(message) && memory_size(message) > limits::LARGE_APPEND_BYTES
}

impl Pipeline {
    pub(crate) fn new(link: Arc<Link>) -> Arc<Self> {
        link.event(link.describe(Event::info("started HTTP pipelining with remote peer")));
        Arc::new(Self { link, state: Mutex::default() })
    }

    /// Queues a message, or drops it if the queue is full.
    pub(crate) fn push(self: &Arc<Self>, message: Message) {
        let mut state = self.state.lock();
        if state.is_stopped {
            return;
        }
        let kind = kind_name(&message);
        if !state.push(message) {
            drop(state);
            self.link.dropped(kind, "pipeline");
            return;
        }
        state.workers.retain(|worker| !worker.is_finished());
        if state.active < limits::PIPELINE_POSTS_MAX {
            state.active += 1;
            let work = Arc::clone(self).work();
            state.workers.push(self.link.core.runtime.spawn(work).abort_handle());
        }
    }

    async fn work(self: Arc<Self>) {
        let mut idle = self.state.lock().idle.pop().unwrap_or_default();
        loop {
            let message = {
                let mut state = self.state.lock();
                match state.take_next() {
                    Some(message) => message,
                    None => return state.end_worker(idle),
                }
            };
            let bytes = Bytes::from(message.encode_to_vec());
            let (length, begun) = (bytes.len() as u64, Instant::now());
            let post = |url| self.post(url, bytes, !is_proposal(&message), &mut idle);
            let posted = self.link.with_url(LinkError::NoAddress, post).await;
            if is_large_append(&message) {
                self.state.lock().holds_appends = false;
            }
            match posted {
                Ok(()) => {
                    self.link.activate();
                    count(&self.link.counters.sent_bytes, length);
                }
                Err(error) => {
                    post_failed(&self.link, begun, "write", "pipeline", &error);
                    let excess = self.state.lock().take_excess();
                    for message in &excess {
                        self.link.dropped(kind_name(message), "pipeline");
                    }
                }
            }
        }
    }

    async fn post(
        &self,
        url: Url,
        message: Bytes,
        may_repeat: bool,
        idle: &mut IdleConnection,
    ) -> Result<(), LinkError> {
        let sending = Duration::from_secs(message.len() as u64 / limits::POST_BYTES_PER_SECOND_MIN);
        let within = limits::POST_TIMEOUT + sending;
        let call = Call::post("/raft", "application/protobuf", message);
        let call = &self.link.core.add_headers(call, self.link.id);
        let send = |mut connection: Connection| async move {
            let exchange = connection.request(call.clone().into(), limits::ERROR_BODY_BYTES_MAX);
            let response =
                timeout(within, exchange).await.or(Err(CallError::Timeout(within)))??;
            Ok::<_, CallError>((connection, response))
        };
        let (connection, response) = match OptionFuture::from(idle.take(&url).map(send)).await {
            Some(Ok(answered)) => answered,
            // The message may have arrived although the response did not.
            Some(Err(error)) if !may_repeat => return Err(error.into()),
            // There was no idle connection, or the member may have closed it.
            _ => send(self.link.core.caller.connect(&url).await?).await?,
        };
        idle.put(connection, &url);
        post_result(&self.link, &response)
    }

    /// Aborts all requests and drops the queued messages.
    pub(crate) fn stop(&self) {
        self.state.lock().stop();
        let event = Event::info("stopped HTTP pipelining with remote peer");
        self.link.event(self.link.describe(event));
    }
}

/// Records a failed post, and tells the handler that the member is unreachable.
pub(crate) fn post_failed(
    link: &Link,
    begun: Instant,
    action: &str,
    source: &str,
    error: &LinkError,
) {
    link.attempt_failed(begun.into_std(), action, source, &error.to_string());
    count(&link.counters.sent_failures, 1);
    if matches!(error, LinkError::Removed) {
        link.core.handler.removed();
    }
    link.core.handler.unreachable(link.id);
}

/// Converts the response to a post into a result, and logs configuration mismatches.
pub(crate) fn post_result(link: &Link, response: &FullResponse) -> Result<(), LinkError> {
    require_member(response.status, &response.headers)?;
    let (core, id, text) = (&link.core, link.id, response.text());
    match (response.status, text.as_str()) {
        (204, _) => Ok(()),
        (412, INCOMPATIBLE_VERSION) => {
            let event = Event::new(Level::Error, "request sent was ignored by peer")
                .text("remote-peer-id", id);
            core.event_throttled(id, event);
            Err(LinkError::Version)
        }
        (412, CLUSTER_MISMATCH) => {
            let what = "request sent was ignored due to cluster ID mismatch";
            let theirs = response.header(CLUSTER_ID.as_str()).unwrap_or_default();
            let event = Event::new(Level::Error, what)
                .text("remote-peer-id", id)
                .text("remote-peer-cluster-id", theirs)
                .text("local-member-cluster-id", core.local.cluster);
            core.event_throttled(id, event);
            Err(LinkError::Cluster { theirs: theirs.to_owned() })
        }
        (412, _) => Err(LinkError::Precondition(text)),
        // etcd also answers 403 to a message for another member ID, which is not a removal.
        (403, text) if text.contains("mismatch member") => {
            let event = Event::warn("request sent was ignored by peer with another ID")
                .text("remote-peer-id", id);
            core.event_throttled(id, event);
            Err(LinkError::Forbidden(text.to_owned()))
        }
        (403, _) => Err(LinkError::Removed),
        (status, _) => Err(LinkError::PostStatus(status, text)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_queue_is_bounded_and_keeps_the_newest_messages_after_a_failure() {
        let mut state = State::default();
        let message = |index: usize| Message { index: Some(index as u64), ..Message::default() };
        assert!((0..limits::STREAM_MESSAGES_MAX).all(|index| state.push(message(index))));
        assert!(!state.push(message(0)));
        let excess = limits::STREAM_MESSAGES_MAX - limits::PIPELINE_MESSAGES_MAX;
        assert_eq!(state.take_excess().len(), excess);
        assert_eq!(state.pop(), Some(message(excess)));
        assert_eq!(state.bytes, state.queue.iter().map(memory_size).sum::<usize>());
    }

    #[test]
    fn heartbeats_overtake_a_large_append_but_appends_do_not() {
        let of = |kind: MessageType| Message { r#type: Some(kind.into()), ..Message::default() };
        let (empty, heartbeat) = (of(MessageType::MsgApp), of(MessageType::MsgHeartbeat));
        let entry = proto::raftpb::Entry { data: Some(vec![0; 1 << 20].into()), ..<_>::default() };
        let large = Message { entries: vec![entry], ..empty.clone() };
        let mut state = State::default();
        assert!([&large, &empty, &heartbeat].into_iter().all(|it| state.push(it.clone())));
        assert!(std::iter::from_fn(|| state.take_next()).eq([large, heartbeat]));
        state.holds_appends = false;
        assert_eq!((state.take_next(), state.bytes), (Some(empty), 0));
    }

    #[test]
    fn a_running_worker_can_end_after_the_stop() {
        let mut state = State { active: 1, ..State::default() };
        state.stop();
        state.end_worker(IdleConnection::default());
        assert_eq!((state.active, state.is_stopped), (0, true));
    }
}
