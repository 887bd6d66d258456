//! A task that follows one stream of reports, and reopens it after a failure.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use keyspace::Grouping;
use proto::quorate::v1::{TopRequest, TopResponse};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::Status;

use super::hosts::{Host, Hosts};
use super::{GRACE, writes};
use crate::{Cluster, is_unimplemented};

/// The pause before a failed stream is reopened.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before an etcd member is asked again, in case it was replaced. Each try is a login.
const ETCD_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// The time limit for connecting, logging in and opening a stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of reports and errors that may wait for the reader.
const QUEUED_MAX: usize = 4;

pub(super) type Reports = mpsc::Sender<Result<TopResponse, Status>>;

pub(super) struct Source {
    results: mpsc::Receiver<Result<TopResponse, Status>>,
    /// The reason why the source is missing. The reader does not wait for a missing source.
    error: Option<Status>,
    /// Dropping the set aborts the task.
    _task: JoinSet<()>,
}

impl Source {
    /// Follows the Top call of a member or of the caller's endpoints. A connection that lacks the
    /// call is offered to `hosts`.
    pub(super) fn member(
        member: Result<Arc<dyn Cluster>, Status>,
        is_member: bool,
        request: &TopRequest,
        hosts: &Arc<Hosts>,
    ) -> Source {
        let (request, hosts) = (request.clone(), Arc::clone(hosts));
        Source::spawn(|reports| async move {
            loop {
                let Err(status) = match &member {
                    Ok(member) => follow(&**member, &request, &reports).await,
                    Err(status) => Err(status.clone()),
                };
                let etcd = member.clone().ok().filter(|_| is_unimplemented(&status));
                let _ = reports.try_send(Err(status));
                if let Some(cluster) = etcd {
                    let host = Arc::new(Host { cluster, is_member });
                    hosts.add(&host);
                    sleep(ETCD_RETRY_INTERVAL).await;
                } else {
                    sleep(RETRY_INTERVAL).await;
                }
            }
        })
    }

    /// Counts the writes that a watch on one of `hosts` shows, and moves to the next host after a
    /// failure. `cluster_id` is 0 if it is unknown.
    pub(super) fn watch(cluster_id: u64, request: &TopRequest, hosts: &Arc<Hosts>) -> Source {
        let (request, hosts) = (request.clone(), Arc::clone(hosts));
        Source::spawn(|reports| async move {
            let mut failures = 0;
            loop {
                let host = hosts.next().await;
                let opened = timeout(OPEN_TIMEOUT, writes::open(&*host, cluster_id, &request));
                let Err(status) = match opened.await.unwrap_or_else(|_| Err(no_answer())) {
                    Ok(watch) => writes::follow(watch, &request, &reports).await,
                    Err(_) if failures + 1 < hosts.count() => {
                        failures += 1;
                        continue;
                    }
                    Err(status) => Err(status),
                };
                failures = 0;
                let _ = reports.try_send(Err(status));
                sleep(RETRY_INTERVAL).await;
            }
        })
    }

    fn spawn<F: Future<Output = ()> + Send + 'static>(run: impl FnOnce(Reports) -> F) -> Source {
        let (reports, results) = mpsc::channel(QUEUED_MAX);
        let mut task = JoinSet::new();
        task.spawn(run(reports));
        Source { results, error: None, _task: task }
    }

    /// Returns the next report, or the reason why there is none by `deadline`.
    pub(super) async fn next(&mut self, deadline: Instant) -> Result<TopResponse, Status> {
        let result = match self.error.take() {
            None => timeout_at(deadline, self.results.recv()).await.ok().flatten(),
            Some(error) => {
                let mut latest = Err(error);
                while let Ok(result) = self.results.try_recv() {
                    latest = result;
                }
                Some(latest)
            }
        };
        let result = result.unwrap_or_else(|| Err(no_answer()));
        self.error = result.as_ref().err().cloned();
        result
    }
}

/// Passes the reports of `member` on until its stream fails.
async fn follow(
    member: &dyn Cluster,
    request: &TopRequest,
    reports: &Reports,
) -> Result<Infallible, Status> {
    let open =
        async { member.client().await?.server_streaming(&rpc::explorer::TOP, request).await };
    let silence_max = Grouping::of(request).interval + GRACE;
    // A member may send the headers only with its first report.
    let opened = timeout(OPEN_TIMEOUT + silence_max, open).await;
    let mut stream = opened.map_err(|_| no_answer())??;
    loop {
        let report = timeout(silence_max, stream.message()).await.map_err(|_| no_answer())??;
        let report = report.ok_or_else(|| Status::unavailable("it has ended the stream"))?;
        let _ = reports.send(Ok(report)).await;
    }
}

fn no_answer() -> Status {
    Status::unavailable("no answer in time")
}
