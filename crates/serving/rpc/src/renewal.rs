//! Grants a lease, and renews it.
//!
//! *Invariants.* Only a member's answer that the lease has ended, or the caller's deadline, ends
//! a renewal. A slow attempt does not delay the next: that joins it, on another member.
//!
//! *Contract.* `client/v3/lease.go` of etcd v3.7, which waits for a silent member instead.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use proto::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::lease::{LEASE_GRANT, LEASE_KEEP_ALIVE};
use crate::{Client, Cluster, Failure, Pending, Repeat, Responses};

/// The most attempts of one renewal that wait at once. They start evenly until the deadline.
const RENEWALS_PENDING_MAX: u32 = 8;

/// The period in which a lease cannot expire. A TTL is guaranteed only from the time at which it
/// was asked for, however late the response is.
#[derive(Debug, Clone, Copy)]
pub struct Validity {
    /// When the request was sent.
    pub since: Instant,
    /// The TTL in its response; zero if the lease has ended.
    pub ttl: Duration,
}

impl Validity {
    fn new(since: Instant, seconds: i64) -> Validity {
        Validity { since, ttl: Duration::from_secs(u64::try_from(seconds).unwrap_or(0)) }
    }

    /// The earliest time at which the lease can expire.
    pub fn end(self) -> Instant {
        self.since + self.ttl
    }
}

/// Why a lease was not renewed.
#[derive(Debug)]
pub enum Lost {
    /// A member has answered that the lease has ended.
    Ended,
    /// No member has confirmed the lease before the deadline. This has the last error, if any.
    Expired(Option<Failure>),
}

/// Renews one lease whenever a third of its TTL has passed.
pub struct Renewer {
    cluster: Cluster,
    /// The ID of the lease.
    pub id: i64,
    /// What the grant or the last renewal has confirmed.
    pub validity: Validity,
    /// The stream that carried the last renewal.
    stream: Option<Stream>,
}

/// The stream that has carried a renewal, its response, and when it was sent.
type Renewed = (Stream, LeaseKeepAliveResponse, Instant);

impl Renewer {
    /// Takes over an existing lease, whose first renewal is due at once.
    pub fn new(cluster: &Cluster, id: i64) -> Renewer {
        let validity = Validity::new(Instant::now(), 0);
        Renewer { cluster: cluster.clone(), id, validity, stream: None }
    }

    /// Grants a lease with a TTL in seconds. One whose response was lost simply expires.
    pub async fn grant(cluster: &Cluster, ttl: i64) -> Result<Renewer, Failure> {
        let (request, since) = (LeaseGrantRequest { ttl, id: 0 }, Instant::now());
        let granted = cluster.call(&LEASE_GRANT, &request, Repeat::Idempotent).await?.body;
        let validity = Validity::new(since, granted.ttl);
        Ok(Renewer { validity, ..Renewer::new(cluster, granted.id) })
    }

    /// Renews the lease now, like any other request.
    pub async fn once(&mut self) -> Result<LeaseKeepAliveResponse, Failure> {
        let id = self.id;
        let renewed = self.cluster.run(Repeat::Read, &|client| Stream::open(client, id)).await?;
        Ok(self.note(renewed.body))
    }

    /// Waits until the next renewal is due, and tries it until `deadline`. As in the Go client,
    /// every error is retried, because giving up ends the lease.
    pub fn next(&mut self, deadline: Instant) -> Pending<'_, LeaseKeepAliveResponse, Lost> {
        Box::pin(async move {
            sleep_until(self.validity.since + self.validity.ttl / 3).await;
            let (cluster, id) = (self.cluster.clone(), self.id);
            let attempt = |stream, has_failed| attempt(&cluster, id, stream, has_failed);
            let mut attempts = FuturesUnordered::from_iter([attempt(self.stream.take(), false)]);
            let between = deadline.saturating_duration_since(Instant::now()) / RENEWALS_PENDING_MAX;
            let mut last = None;
            let renewed = loop {
                tokio::select! {
                    biased;
                    () = sleep_until(deadline) => return Err(Lost::Expired(last)),
                    Some(done) = attempts.next() => match done {
                        Ok(renewed) => break renewed,
                        Err(failure) => {
                            last = Some(failure);
                            attempts.push(attempt(None, true));
                        }
                    },
                    () = sleep(between), if attempts.len() < RENEWALS_PENDING_MAX as usize => {
                        attempts.push(attempt(None, false));
                    }
                }
            };
            Some(self.note(renewed)).filter(|response| response.ttl > 0).ok_or(Lost::Ended)
        })
    }

    fn note(&mut self, (stream, response, since): Renewed) -> LeaseKeepAliveResponse {
        (self.stream, self.validity) = (Some(stream), Validity::new(since, response.ttl));
        response
    }
}

/// Sends one renewal, on a new stream unless there is one.
async fn attempt(
    cluster: &Cluster,
    id: i64,
    stream: Option<Stream>,
    has_failed: bool,
) -> Result<Renewed, Failure> {
    if has_failed {
        cluster.recover().await;
    }
    let Some(stream) = stream else {
        return cluster.open(&|client| Stream::open(client, id)).await;
    };
    let since = Instant::now();
    // If the stream has ended, its response has the reason.
    let _ = stream.requests.try_send(LeaseKeepAliveRequest { id });
    Ok(stream.response(since).await?)
}

/// A keepalive stream for one lease, with at most one request that is not answered.
struct Stream {
    requests: mpsc::Sender<LeaseKeepAliveRequest>,
    responses: Responses<LeaseKeepAliveResponse>,
}

impl Stream {
    /// Opens the stream with its first renewal, because a server may send nothing before that.
    fn open(client: Client, id: i64) -> Pending<'static, Renewed> {
        Box::pin(async move {
            let (since, (requests, queue)) = (Instant::now(), mpsc::channel(1));
            requests.try_send(LeaseKeepAliveRequest { id }).expect("a new channel has room");
            let client = client.needing_leader();
            let responses = client.streaming(&LEASE_KEEP_ALIVE, ReceiverStream::new(queue)).await?;
            Stream { requests, responses }.response(since).await
        })
    }

    async fn response(mut self, since: Instant) -> Result<Renewed, Status> {
        let closed = || Status::unavailable("the member closed the keepalive stream");
        let response = self.responses.message().await?.ok_or_else(closed)?;
        Ok((self, response, since))
    }
}
