//! Watches keys for commands that act on the events: `lock`, `elect` and `make-mirror`.
//!
//! *Invariants.* [`Follower`] delivers every event from its start revision exactly once, even if it
//! has to reconnect. Otherwise it fails with the reason, such as a compaction.
//!
//! *Absent.* Several watches on one stream, and printing; `watch` does both.

use std::rc::Rc;

use bytes::Bytes;
use proto::Rejected;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::watch_request::RequestUnion;
use rpc::status::OUTDATED_TOKEN;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::client::{Client, RequestError};

/// The reason why a watch stopped delivering events.
#[derive(Debug)]
pub(super) enum Ended {
    /// The start revision has been compacted.
    Compacted,
    /// The member rejected the watch with this reason.
    Refused(String),
    /// The stream broke.
    Broken(RequestError),
}

impl std::fmt::Display for Ended {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Ended::Compacted => f.write_str(Rejected::Compacted.text()),
            Ended::Refused(reason) => f.write_str(reason),
            Ended::Broken(error) => write!(f, "{error}"),
        }
    }
}

/// A single watch on its own stream.
pub(super) struct Events {
    client: Rc<Client>,
    /// Keeps the request stream open; the member ends the watch when that stream closes.
    _requests: mpsc::Sender<pb::WatchRequest>,
    responses: rpc::Responses<pb::WatchResponse>,
}

impl Events {
    /// Sends the create request. The first call of [`Events::next`] reports a rejection.
    pub(super) async fn open(
        client: Rc<Client>,
        request: pb::WatchCreateRequest,
    ) -> Result<Events, RequestError> {
        let (requests, queue) = mpsc::channel(1);
        let create = RequestUnion::CreateRequest(request);
        let create = pb::WatchRequest { request_union: Some(create) };
        requests.try_send(create).expect("a new channel has room for one");
        let responses = client.open(&rpc::watch::WATCH, ReceiverStream::new(queue)).await?;
        Ok(Events { client, _requests: requests, responses })
    }

    /// Waits for the next response: either events, or a progress notification without events.
    pub(super) async fn next(&mut self) -> Result<pb::WatchResponse, Ended> {
        loop {
            let response = receive(&self.client, &mut self.responses).await;
            let response = response.map_err(Ended::Broken)?;
            if response.compact_revision != 0 {
                return Err(Ended::Compacted);
            }
            if response.canceled {
                return Err(Ended::Refused(response.cancel_reason));
            }
            if !response.created {
                return Ok(response);
            }
        }
    }
}

/// A watch that resumes on a new stream when its stream breaks.
pub(super) struct Follower {
    client: Rc<Client>,
    /// The request that creates the watch. Its start revision advances as events are delivered.
    request: pb::WatchCreateRequest,
    events: Option<Events>,
}

impl Follower {
    /// Creates a follower for a key range, starting at `start_revision`.
    pub(super) fn new(
        client: Rc<Client>,
        (key, range_end): (Bytes, Bytes),
        start_revision: i64,
    ) -> Follower {
        let request =
            pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
        Follower { client, request, events: None }
    }

    /// Waits for the next response that contains events.
    pub(super) async fn next(&mut self) -> Result<pb::WatchResponse, Ended> {
        loop {
            match self.try_next().await {
                Ok(response) => {
                    let last = response.events.last().and_then(|event| event.kv.as_ref());
                    if let Some(last) = last {
                        let next = last.mod_revision + 1;
                        self.request.start_revision = self.request.start_revision.max(next);
                        return Ok(response);
                    }
                }
                Err(Ended::Broken(error)) if self.client.can_recover(&error) => {
                    self.events = None;
                    self.client.recover().await.map_err(Ended::Broken)?;
                }
                Err(ended) => return Err(ended),
            }
        }
    }

    async fn try_next(&mut self) -> Result<pb::WatchResponse, Ended> {
        let events = match &mut self.events {
            Some(events) => events,
            None => {
                let opened = Events::open(Rc::clone(&self.client), self.request.clone()).await;
                self.events.insert(opened.map_err(Ended::Broken)?)
            }
        };
        events.next().await
    }
}

/// Waits for the next response of a watch stream. A rejection that a new login would end counts as
/// a broken stream, because a stream keeps the token with which it was opened.
pub(super) async fn receive(
    client: &Client,
    responses: &mut rpc::Responses<pb::WatchResponse>,
) -> Result<pb::WatchResponse, RequestError> {
    let closed = || Status::unavailable("the member closed the watch stream");
    let response = client.next(responses).await?.ok_or_else(closed)?;
    let mut causes = OUTDATED_TOKEN.into_iter().chain([Rejected::UserEmpty.text()]);
    let cause = causes.find(|cause| response.created && response.cancel_reason.ends_with(cause));
    let error = cause.map(|cause| RequestError::from(Status::unauthenticated(cause)));
    error.filter(|error| client.can_recover(error)).map_or(Ok(response), Err)
}
