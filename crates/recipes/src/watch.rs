//! Watches a key range across reconnects, and returns each change once and in order.
//!
//! *Invariants.* A broken stream is reopened at the revision after the last one that was returned,
//! so no event is missed or repeated. If that revision has been compacted, the watch reports this,
//! and the caller must read the keys again, as [`Follower`](crate::Follower) does.
//!
//! *Absent.* Background tasks and queues. The caller polls for changes, and HTTP/2 flow control
//! pauses the stream in between.

use proto::Rejected;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::mvccpb::Event;
use rpc::Responses;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::StreamExt;
use tonic::Status;

use crate::client::Client;
use crate::error::{Error, FailureKind, Result};
use crate::limits;

/// The next result of a watch.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Update {
    /// The events of one or more complete revisions, in order.
    Events(Vec<Event>),
    /// Compaction has removed changes that the watch had not returned yet.
    Compacted,
}

/// A watch on a key range that reconnects automatically.
pub(crate) struct Changes {
    client: Client,
    range: pb::RangeRequest,
    /// The first revision whose events have not been returned yet.
    next: i64,
    stream: Option<Responses<pb::WatchResponse>>,
}

pub(crate) fn is_deletion(event: &Event) -> bool {
    event.r#type == proto::mvccpb::event::EventType::Delete as i32
}

impl Changes {
    /// Watches `range`, starting with the events of revision `next`.
    pub(crate) fn new(client: &Client, range: pb::RangeRequest, next: i64) -> Changes {
        Changes { client: client.clone(), range, next, stream: None }
    }

    /// Waits for the next changes. This is cancel-safe, and a call after [`Error::Unavailable`]
    /// resumes at the same revision.
    pub(crate) async fn next(&mut self) -> Result<Update> {
        let mut until = Some(Instant::now() + self.client.patience());
        loop {
            let status = match self.receive().await {
                Ok(Some(update)) => return Ok(update),
                // The stream works, so restart the retry timeout: a quiet watch is not an error.
                Ok(None) => {
                    until = None;
                    continue;
                }
                Err(status) => status,
            };
            self.stream = None;
            let until = *until.get_or_insert_with(|| Instant::now() + self.client.patience());
            match FailureKind::of(&status) {
                FailureKind::Refused => return Err(Error::refused(&status)),
                FailureKind::Outdated if !self.client.forget_token() => {
                    return Err(Error::refused(&status));
                }
                _ if Instant::now() >= until => return Err(Error::Unavailable(status.to_string())),
                _ => sleep(limits::RETRY_PAUSE).await,
            }
        }
    }

    /// Reads one response from the stream. Returns `None` if the response has no events.
    async fn receive(&mut self) -> std::result::Result<Option<Update>, Status> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            None => {
                let opened = self.open().await?;
                self.stream.insert(opened)
            }
        };
        let Some(response) = stream.message().await? else {
            return Err(Status::unavailable("the member closed the watch stream"));
        };
        if response.canceled {
            self.stream = None;
            if response.compact_revision > 0 {
                return Ok(Some(Update::Compacted));
            }
            return Err(cancelled(&response.cancel_reason));
        }
        if let Some(last) = response.events.last() {
            self.next = last.kv.as_ref().map_or(self.next, |kv| kv.mod_revision + 1);
            return Ok(Some(Update::Events(response.events)));
        }
        if !response.created {
            // A progress notification: resume after it, so that compaction up to here is harmless.
            let now = response.header.map_or(0, |header| header.revision);
            self.next = self.next.max(now + 1);
        }
        Ok(None)
    }

    async fn open(&self) -> std::result::Result<Responses<pb::WatchResponse>, Status> {
        let create = pb::WatchCreateRequest {
            key: self.range.key.clone(),
            range_end: self.range.range_end.clone(),
            start_revision: self.next,
            progress_notify: true,
            ..Default::default()
        };
        let first = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        // Keep the request stream open for as long as the watch runs.
        let requests = tokio_stream::once(first).chain(tokio_stream::pending());
        let rpc = self.client.authorized().await.map_err(|error| match error {
            Error::Refused(text) => Status::permission_denied(text),
            other => Status::unavailable(other.to_string()),
        })?;
        let opened = rpc.streaming(&rpc::watch::WATCH, requests);
        let opened = timeout(limits::ATTEMPT_MAX, opened).await;
        opened.map_err(|_| Status::deadline_exceeded("opening the watch stream timed out"))?
    }
}

/// Classifies why a member cancelled a watch: a missing permission, or a temporary failure.
fn cancelled(reason: &str) -> Status {
    // The reason has grpc-go's format, `rpc error: code = ... desc = TEXT`.
    let text = reason.rsplit(" desc = ").next().unwrap_or(reason).to_owned();
    match Rejected::of(&text) {
        Some(Rejected::PermissionDenied | Rejected::UserEmpty) => Status::permission_denied(text),
        _ => Status::unavailable(text),
    }
}
