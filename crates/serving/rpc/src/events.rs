//! Watches keys: [`Events`] is one stream, and [`Watch`] resumes on a new one when that breaks.
//!
//! *Invariants.* A [`Watch`] reopens after the last revision that it has returned, so it delivers
//! every event once and in order, or else reports why it cannot, such as a compaction.
//!
//! *Absent.* Background tasks and queues. The caller polls, and HTTP/2 flow control pauses the
//! stream in between.
//!
//! *Contract.* `client/v3/watch.go` of etcd v3.7, which puts all watches on one stream instead.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{StreamExt as _, iter, unfold};
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse};
use proto::mvccpb::{Event, event::EventType};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tonic::Status;

use crate::status::{Cause, of_cancel_reason};
use crate::{Client, Cluster, Failure, Pending, Responses};

/// Whether an event has deleted its key.
pub fn is_deletion(event: &Event) -> bool {
    event.r#type == EventType::Delete as i32
}

/// The progress requests that a watch has yet to send.
#[derive(Clone)]
pub struct Progress(Arc<Semaphore>);

impl Default for Progress {
    fn default() -> Progress {
        Progress(Arc::new(Semaphore::new(0)))
    }
}

impl Progress {
    /// Asks for a response without events, which the member sends only if no watcher lags.
    pub fn request(&self) {
        self.0.add_permits(1);
    }

    async fn next(self) -> Option<(RequestUnion, Progress)> {
        self.0.acquire().await.ok()?.forget();
        Some((RequestUnion::ProgressRequest(WatchProgressRequest {}), self))
    }
}

/// One watch stream.
pub struct Events(Responses<WatchResponse>);

impl Events {
    /// Opens a stream with `watchers`. A rejection of one of them arrives as a response.
    pub fn open(
        client: Client,
        watchers: Vec<WatchCreateRequest>,
        progress: Progress,
    ) -> Pending<'static, Events> {
        let all = iter(watchers).map(RequestUnion::CreateRequest);
        let all = all.chain(unfold(progress, Progress::next));
        let all = all.map(|request| WatchRequest { request_union: Some(request) });
        Box::pin(async move { client.streaming(&crate::watch::WATCH, all).await.map(Events) })
    }

    /// Waits for the next response. The end of the stream is an error.
    pub async fn next(&mut self) -> Result<WatchResponse, Status> {
        let closed = || Status::unavailable("the member closed the watch stream");
        self.0.message().await?.ok_or_else(closed)
    }
}

/// One watcher that outlasts its streams. Its methods are cancel-safe, and a call after an error
/// resumes at the same revision.
pub struct Watch {
    cluster: Cluster,
    /// The request that creates the watcher. Its start revision advances with the responses.
    request: WatchCreateRequest,
    events: Option<Events>,
    /// Sends progress requests on the current stream, or on the next.
    pub progress: Progress,
    /// Whether a member without a leader ends the watch, so that the caller does not take its
    /// silence for an absence of changes. Otherwise the watch moves on.
    pub ends_without_leader: bool,
}

impl Watch {
    /// Prepares a watch. The first wait opens it.
    pub fn new(cluster: &Cluster, request: WatchCreateRequest) -> Watch {
        let (cluster, progress) = (cluster.clone(), Progress::default());
        Watch { cluster, request, events: None, progress, ends_without_leader: false }
    }

    /// Watches a range from `start_revision` on. Progress notifications advance its position while
    /// no key changes, so that a compaction does not pass it.
    pub fn range(cluster: &Cluster, key: Bytes, range_end: Bytes, start_revision: i64) -> Watch {
        let request = WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
        Watch::new(cluster, WatchCreateRequest { progress_notify: true, ..request })
    }

    /// Waits for a response with events. Returns `None` if a compaction has removed events that
    /// the watch has not returned, so that the caller must read the keys again.
    pub async fn next(&mut self) -> Result<Option<WatchResponse>, Failure> {
        loop {
            let response = self.receive(self.cluster.retries.is_persistent).await?;
            if response.compact_revision != 0 {
                return Ok(None);
            } else if response.canceled {
                return Err(of_cancel_reason(&response.cancel_reason).into());
            } else if !response.events.is_empty() {
                return Ok(Some(response));
            }
        }
    }

    /// Waits for events, a progress notification or a cancellation.
    pub async fn response(&mut self) -> Result<WatchResponse, Failure> {
        self.receive(false).await
    }

    fn receive(&mut self, outlasts_cancellation: bool) -> Pending<'_, WatchResponse, Failure> {
        Box::pin(async move {
            let mut failing_since = None;
            loop {
                let failure = match self.read().await {
                    Ok(response) if response.canceled => {
                        self.events = None;
                        let failure = Failure::from(of_cancel_reason(&response.cancel_reason));
                        // A stream keeps the token with which it was opened.
                        let needs_login = response.created && failure.cause.lacks_token();
                        let may_pass =
                            needs_login || outlasts_cancellation && response.compact_revision == 0;
                        if !(may_pass && self.cluster.can_recover(failure.cause)) {
                            return Ok(response);
                        }
                        failure
                    }
                    Ok(response) if response.created => {
                        failing_since = None;
                        continue;
                    }
                    Ok(response) => return Ok(response),
                    Err(failure) => failure,
                };
                self.events = None;
                let failing = failing_since.get_or_insert_with(Instant::now).elapsed();
                if !self.cluster.can_recover(failure.cause)
                    || self.ends_without_leader && failure.cause == Cause::NoLeader
                    || failing >= self.cluster.retries.patience
                {
                    return Err(failure);
                }
                self.cluster.recover().await;
            }
        })
    }

    /// Reads one response, on a new stream unless there is one, and advances the position.
    async fn read(&mut self) -> Result<WatchResponse, Failure> {
        let Watch { cluster, request, events, progress, .. } = self;
        let events = match events {
            Some(events) => events,
            None => {
                let open = |client: Client| {
                    Events::open(client.needing_leader(), vec![request.clone()], progress.clone())
                };
                let opened = cluster.open(&open).await?;
                events.insert(opened)
            }
        };
        let response = events.next().await?;
        if !response.canceled && (!response.created || request.start_revision == 0) {
            request.start_revision = request.start_revision.max(reached(&response) + 1);
        }
        Ok(response)
    }
}

/// The revision up to which a watcher has seen all events, once it has `response`.
pub fn reached(response: &WatchResponse) -> i64 {
    match response.events.last().and_then(|event| event.kv.as_ref()) {
        Some(last) => last.mod_revision,
        None => response.header.map_or(0, |header| header.revision),
    }
}
