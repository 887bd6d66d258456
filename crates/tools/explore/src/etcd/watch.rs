//! A watch stream of etcd's API.

use proto::Rejected;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse};
use rpc::Responses;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::metadata::MetadataValue;

use crate::Cluster;

pub(crate) struct Watch {
    requests: mpsc::Sender<RequestUnion>,
    responses: Responses<WatchResponse>,
}

impl Watch {
    /// Opens a stream with `watchers`. With `needs_leader`, a member without a leader ends it.
    pub(crate) async fn open(
        cluster: &dyn Cluster,
        watchers: Vec<WatchCreateRequest>,
        needs_leader: bool,
    ) -> Result<Watch, Status> {
        let (requests, later) = mpsc::channel(1);
        // Fragments bound the size of a response, which could otherwise have 1,000 values.
        let create = |it| RequestUnion::CreateRequest(WatchCreateRequest { fragment: true, ..it });
        let first: Vec<RequestUnion> = watchers.into_iter().map(create).collect();
        let all = tokio_stream::iter(first).chain(ReceiverStream::new(later));
        let all = all.map(|request| WatchRequest { request_union: Some(request) });
        let mut client = cluster.client().await?;
        if needs_leader {
            client = client.with_metadata("hasleader", MetadataValue::from_static("true"));
        }
        Ok(Watch { requests, responses: client.streaming(&rpc::watch::WATCH, all).await? })
    }

    /// Asks for a response without events, which the member sends only if no watcher lags.
    pub(crate) fn request_progress(&self) {
        // If the queue is full, an earlier request is still waiting to be sent.
        let _ = self.requests.try_send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
    }

    /// Returns the next response. The end of a watcher is an error.
    pub(crate) async fn next(&mut self) -> Result<WatchResponse, Status> {
        match self.responses.message().await? {
            None => Err(Status::unavailable("the member ended the watch")),
            Some(it) if it.compact_revision != 0 => {
                Err(Status::out_of_range(Rejected::Compacted.text()))
            }
            Some(it) if it.canceled => {
                Err(Status::aborted(format!("the member canceled the watch: {}", it.cancel_reason)))
            }
            Some(response) => Ok(response),
        }
    }
}
