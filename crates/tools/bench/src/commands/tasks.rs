//! Concurrent tasks that each have an `rpc` client, spread over connections and threads; and watch
//! streams for those tasks.
//!
//! *Invariants.* A task runs on the thread that serves its connection.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::go;
use cli::failure::{Outcome, fail};
use net::Executors;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::watch_request::RequestUnion;
use rpc::Responses;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Status;
use tonic::transport::Channel;

use crate::endpoint::Endpoint;
use crate::global::{Settings, rpc_failure};
use crate::tally::Tally;

/// The size limit for watch responses. It is the largest that gRPC clients allow.
const RESPONSE_BYTES_MAX: usize = i32::MAX as usize;

/// The connection and identity of one task.
#[derive(Clone)]
pub(crate) struct Context {
    /// The index of this task.
    pub(crate) number: usize,
    pub(crate) endpoint: Endpoint,
    pub(crate) channel: Channel,
    /// A client that uses `channel`.
    pub(crate) client: rpc::Client,
    reports: mpsc::UnboundedSender<Result<Tally, Status>>,
}

impl Context {
    /// Sends a result to the owner of the [`Tasks`].
    pub(crate) fn report(&self, result: Tally) {
        // The receiver is gone if another task has failed.
        let _ = self.reports.send(Ok(result));
    }
}

/// A group of running tasks. Dropping the group stops them.
pub(crate) struct Tasks {
    count: usize,
    executors: Executors,
    reports: mpsc::UnboundedReceiver<Result<Tally, Status>>,
}

impl Tasks {
    /// Starts `count` tasks, spread over the connections and threads that `settings` allows.
    pub(crate) fn start<F>(
        settings: &Settings,
        count: usize,
        task: impl Fn(Context) -> F + Send + Sync + 'static,
    ) -> Outcome<Tasks>
    where
        F: Future<Output = Result<(), Status>> + Send + 'static,
    {
        let connections = settings.connections.min(count).max(1);
        let executors = Executors::start_named("bench", settings.threads.min(connections))
            .map_err(|error| fail(go::error_text(&error)))?;
        let (sender, reports) = mpsc::unbounded_channel();
        let task = Arc::new(task);
        for connection in 0..connections {
            let endpoint = settings.endpoints[connection % settings.endpoints.len()].clone();
            let (task, reports) = (Arc::clone(&task), sender.clone());
            executors.next().spawn(async move {
                let channel = match endpoint.channel() {
                    Ok(channel) => channel,
                    Err(status) => return drop(reports.send(Err(status))),
                };
                for number in (connection..count).step_by(connections) {
                    let (endpoint, channel) = (endpoint.clone(), channel.clone());
                    let (client, errors) = (endpoint.client_over(channel.clone()), reports.clone());
                    let reports = reports.clone();
                    let running = task(Context { number, endpoint, channel, client, reports });
                    tokio::spawn(async move {
                        if let Err(status) = running.await {
                            let _ = errors.send(Err(status));
                        }
                    });
                }
            });
        }
        Ok(Tasks { count, executors, reports })
    }

    /// Waits for one more report from each task, and merges them. The tasks must report in
    /// lockstep, because reports are only counted.
    pub(crate) async fn all(&mut self) -> Outcome<Tally> {
        let mut all = Vec::with_capacity(self.count);
        while all.len() < self.count {
            let report = self.reports.recv().await;
            let report = report.ok_or_else(|| fail("a client thread exited unexpectedly"))?;
            all.push(report.map_err(rpc_failure)?);
        }
        Ok(all.iter().sum())
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        self.executors.stop();
    }
}

/// A watch stream, which carries one or more watchers.
pub(crate) struct Watchers {
    requests: mpsc::UnboundedSender<pb::WatchRequest>,
    responses: Responses<pb::WatchResponse>,
}

impl Watchers {
    /// Opens a stream and requests the given watchers, without waiting for them to be created.
    /// `creates` must not be empty.
    pub(crate) async fn open(
        context: &Context,
        creates: impl IntoIterator<Item = pb::WatchCreateRequest>,
    ) -> Result<Watchers, Status> {
        let (requests, receiver) = mpsc::unbounded_channel();
        // Queue the requests first: a member sends nothing, not even response headers, until it has
        // a watch request.
        for create in creates {
            let _ = requests.send(request(create));
        }
        let receiver = UnboundedReceiverStream::new(receiver);
        let client = context.client.clone().with_response_bytes_max(RESPONSE_BYTES_MAX);
        let responses = client.streaming(&rpc::watch::WATCH, receiver).await?;
        Ok(Watchers { requests, responses })
    }

    /// Creates one more watcher. Events that arrive meanwhile are discarded.
    pub(crate) async fn create(&mut self, create: pb::WatchCreateRequest) -> Result<(), Status> {
        let _ = self.requests.send(request(create));
        self.created().await
    }

    /// Returns a function that requests a progress notification on this stream.
    pub(crate) fn progress_requester(&self) -> impl Fn() + use<> {
        let requests = self.requests.clone();
        move || {
            let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
            // If the stream has ended, `next` reports it.
            let _ = requests.send(pb::WatchRequest { request_union: Some(progress) });
        }
    }

    /// Waits until the member confirms a new watcher.
    pub(crate) async fn created(&mut self) -> Result<(), Status> {
        while !self.next().await?.created {}
        Ok(())
    }

    /// Returns the next response. A cancelled watcher is an error.
    pub(crate) async fn next(&mut self) -> Result<pb::WatchResponse, Status> {
        match self.responses.message().await? {
            Some(response) if response.canceled => Err(Status::cancelled(response.cancel_reason)),
            Some(response) => Ok(response),
            None => Err(Status::unavailable("the server closed a watch stream")),
        }
    }
}

fn request(create: pb::WatchCreateRequest) -> pb::WatchRequest {
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

/// Opens a stream and creates the watchers one at a time. `took` receives the start time and the
/// duration of each creation. Returns `None` if `creates` is empty.
pub(crate) async fn create_each(
    context: &Context,
    creates: Vec<pb::WatchCreateRequest>,
    mut took: impl FnMut(Instant, Duration),
) -> Result<Option<Watchers>, Status> {
    let mut watchers: Option<Watchers> = None;
    for create in creates {
        let began = Instant::now();
        match &mut watchers {
            Some(watchers) => watchers.create(create).await?,
            None => watchers.insert(Watchers::open(context, [create]).await?).created().await?,
        }
        took(began, began.elapsed());
    }
    Ok(watchers)
}
