//! The pipeline: sends each message as its own `POST /raft` while no stream is connected.
//!
//! *Contract.* `pipeline.go` in `server/etcdserver/api/rafthttp` of etcd v3.7.

use std::collections::VecDeque;
use std::sync::Arc;

use base::MemberId;
use bytes::Bytes;
use net::Url;
use parking_lot::Mutex;
use prost::Message as _;
use proto::raftpb::Message;
use thiserror::Error;
use tokio::task::AbortHandle;
use tokio::time::timeout;

use crate::call::{Call, CallError, FullResponse, IdleConnection, OutBody};
use crate::core::{Core, kind_name};
use crate::event::{Event, Level};
use crate::limits;
use crate::local::{CLUSTER_ID, CLUSTER_MISMATCH, INCOMPATIBLE_VERSION};
use crate::status::{Picker, Status, count};
use crate::writer::dropped;

/// The queue of messages to be posted to one member, and the tasks that post them.
pub(crate) struct Pipeline {
    id: MemberId,
    core: Arc<Core>,
    status: Arc<Status>,
    picker: Arc<Picker>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The waiting messages, at most `PIPELINE_MESSAGES_MAX`.
    queue: VecDeque<Message>,
    /// The number of worker tasks, which post until the queue is empty. It is at most
    /// `PIPELINE_POSTS_MAX`, and above 0 while messages wait.
    active: usize,
    /// The abort handles of the worker tasks, including some that have just finished.
    workers: Vec<AbortHandle>,
    /// Connections left by finished workers, for the next workers to reuse.
    idle: Vec<IdleConnection>,
    is_stopped: bool,
}

impl State {
    /// Records that a worker has found the queue empty and exits, and keeps its connection.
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

/// The reasons why posting a message or a snapshot failed.
#[derive(Debug, Error)]
pub(crate) enum PostError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("member has no address that can be dialed")]
    NoAddress,
    #[error("the member has been permanently removed from the cluster")]
    Removed,
    #[error("{}", INCOMPATIBLE_VERSION)]
    Version,
    #[error("{}", CLUSTER_MISMATCH)]
    Cluster,
    #[error("unhandled error {0:?} when precondition failed")]
    Precondition(String),
    #[error("peer refused the message: {0}")]
    Forbidden(String),
    #[error("unexpected http status {0}: {1}")]
    Status(u16, String),
    /// The receiver of a snapshot has read nothing for `SNAPSHOT_STALL_MAX`.
    #[error("the receiver has stopped reading the snapshot")]
    Stalled,
}

impl Pipeline {
    pub(crate) fn new(
        id: MemberId,
        core: Arc<Core>,
        status: Arc<Status>,
        picker: Arc<Picker>,
    ) -> Arc<Self> {
        let event = Event::info("started HTTP pipelining with remote peer");
        let pipeline = Self { id, core, status, picker, state: Mutex::default() };
        pipeline.core.event(pipeline.describe(event));
        Arc::new(pipeline)
    }

    /// Queues a message, or drops it if the queue is full.
    pub(crate) fn push(self: &Arc<Self>, message: Message) {
        let mut state = self.state.lock();
        if state.is_stopped {
            return;
        }
        if state.queue.len() >= limits::PIPELINE_MESSAGES_MAX {
            drop(state);
            dropped(&self.core, &self.status, self.id, kind_name(&message), "pipeline");
            return;
        }
        state.queue.push_back(message);
        state.workers.retain(|worker| !worker.is_finished());
        if state.active < limits::PIPELINE_POSTS_MAX {
            state.active += 1;
            let work = Arc::clone(self).work();
            state.workers.push(self.core.runtime.spawn(work).abort_handle());
        }
    }

    async fn work(self: Arc<Self>) {
        let mut idle = self.state.lock().idle.pop().unwrap_or_default();
        loop {
            let message = {
                let mut state = self.state.lock();
                match state.queue.pop_front() {
                    Some(message) => message,
                    None => return state.end_worker(idle),
                }
            };
            let bytes = Bytes::from(message.encode_to_vec());
            let length = bytes.len() as u64;
            match self.post(bytes, &mut idle).await {
                Ok(()) => {
                    self.status.activate();
                    count(&self.status.counters.sent_bytes, length);
                }
                Err(error) => {
                    self.status.deactivate("write", "pipeline", &error.to_string());
                    count(&self.status.counters.sent_failures, 1);
                    if matches!(error, PostError::Removed) {
                        self.core.handler.removed();
                    }
                    self.core.handler.unreachable(self.id);
                }
            }
        }
    }

    async fn post(&self, message: Bytes, idle: &mut IdleConnection) -> Result<(), PostError> {
        let url = self.picker.pick().ok_or(PostError::NoAddress)?;
        let posted = self.post_to(&url, message, idle).await;
        if posted.is_err() {
            self.picker.unreachable(&url);
        }
        posted
    }

    async fn post_to(
        &self,
        url: &Url,
        message: Bytes,
        idle: &mut IdleConnection,
    ) -> Result<(), PostError> {
        let call = || {
            let body = OutBody::of(message.clone());
            self.core.local.add_identity(Call::post("/raft", "application/protobuf", body))
        };
        // The idle connection may be closed, so retry on a new one. Raft tolerates duplicates.
        if let Some(mut connection) = idle.take(url) {
            let exchange = connection.request(call(), limits::ERROR_BODY_BYTES_MAX);
            if let Ok(Ok(response)) = timeout(limits::POST_TIMEOUT, exchange).await {
                idle.put(connection, url);
                return post_result(&self.core, self.id, &response);
            }
        }
        let mut connection = self.core.caller.connect(url).await?;
        let exchange = connection.request(call(), limits::ERROR_BODY_BYTES_MAX);
        let within = limits::POST_TIMEOUT;
        let response =
            timeout(within, exchange).await.map_err(|_| CallError::Timeout(within))??;
        idle.put(connection, url);
        post_result(&self.core, self.id, &response)
    }

    /// Aborts all requests and drops the queued messages.
    pub(crate) fn stop(&self) {
        self.state.lock().stop();
        let event = Event::info("stopped HTTP pipelining with remote peer");
        self.core.event(self.describe(event));
    }

    fn describe(&self, event: Event) -> Event {
        event.text("local-member-id", self.core.local.id).text("remote-peer-id", self.id)
    }
}

/// Converts the response to a post into a result, and logs configuration mismatches.
pub(crate) fn post_result(
    core: &Core,
    id: MemberId,
    response: &FullResponse,
) -> Result<(), PostError> {
    let text = response.text();
    match (response.status, text.as_str()) {
        (204, _) => Ok(()),
        (412, INCOMPATIBLE_VERSION) => {
            let event = Event::new(Level::Error, "request sent was ignored by peer")
                .text("remote-peer-id", id);
            core.event_throttled(id, event);
            Err(PostError::Version)
        }
        (412, CLUSTER_MISMATCH) => {
            let what = "request sent was ignored due to cluster ID mismatch";
            let theirs = response.header(CLUSTER_ID.as_str()).unwrap_or_default();
            let event = Event::new(Level::Error, what)
                .text("remote-peer-id", id)
                .text("remote-peer-cluster-id", theirs)
                .text("local-member-cluster-id", core.local.cluster);
            core.event_throttled(id, event);
            Err(PostError::Cluster)
        }
        (412, _) => Err(PostError::Precondition(text)),
        // etcd also answers 403 to a message for another member ID, which is not a removal.
        (403, text) if text.contains("mismatch member") => {
            let event = Event::warn("request sent was ignored by peer with another ID")
                .text("remote-peer-id", id);
            core.event_throttled(id, event);
            Err(PostError::Forbidden(text.to_owned()))
        }
        (403, _) => Err(PostError::Removed),
        (status, _) => Err(PostError::Status(status, text)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_worker_can_end_after_the_stop() {
        let mut state = State { active: 1, ..State::default() };
        state.stop();
        state.end_worker(IdleConnection::default());
        assert_eq!((state.active, state.is_stopped), (0, true));
    }
}
