//! Renews a lease, for `lease keep-alive`, `lock` and `elect`.
//!
//! *Invariants.* Only a member's answer that the lease has ended, or the caller's deadline, ends
//! the renewals. A slow attempt is never abandoned: a further one joins it, on the next member.
//!
//! *Contract.* `client/v3/lease.go` of etcd v3.7, which waits for a silent member instead.

use std::rc::Rc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use proto::etcdserverpb as pb;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_stream::wrappers::ReceiverStream;

use crate::client::{Client, RequestError};

/// The most attempts of one renewal that wait at once. They start evenly until the deadline.
const RENEWALS_PENDING_MAX: u32 = 8;

/// The period in which a lease cannot expire. A TTL is guaranteed only from the time at which it
/// was asked for, however late the response is.
#[derive(Clone, Copy)]
pub(crate) struct Validity {
    pub(crate) since: Instant,
    pub(crate) ttl: Duration,
}

impl Validity {
    /// The earliest time at which the lease can expire.
    pub(crate) fn end(self) -> Instant {
        self.since + self.ttl
    }
}

/// Converts the TTL of a response.
pub(crate) fn seconds(ttl: i64) -> Duration {
    Duration::from_secs(u64::try_from(ttl).unwrap_or(0))
}

/// Why the renewals have ended.
pub(crate) enum Lost {
    /// A member has answered that the lease has ended.
    Ended,
    /// No member has confirmed the lease before the deadline.
    Expired,
    /// The deadline has passed, and the last attempt failed at the login.
    LoginRejected(RequestError),
}

/// Renews one lease whenever a third of its TTL has passed.
pub(crate) struct Renewer {
    client: Rc<Client>,
    id: i64,
    /// The stream that carried the last renewal.
    stream: Option<Stream>,
    due: Instant,
    /// The error of the last attempt that failed since the last renewal.
    pub(super) last_error: Option<RequestError>,
}

impl Renewer {
    /// Creates a renewer whose first renewal is due at once.
    pub(crate) fn new(client: Rc<Client>, id: i64) -> Renewer {
        Renewer { client, id, stream: None, due: Instant::now(), last_error: None }
    }

    /// Waits until the next renewal is due, and tries it until `deadline`.
    pub(crate) async fn next(
        &mut self,
        deadline: Instant,
    ) -> Result<(pb::LeaseKeepAliveResponse, Validity), Lost> {
        sleep_until(self.due).await;
        let attempt = |stream, has_failed| attempt(&self.client, self.id, stream, has_failed);
        let mut attempts = FuturesUnordered::from_iter([attempt(self.stream.take(), false)]);
        let patience = deadline.saturating_duration_since(Instant::now()) / RENEWALS_PENDING_MAX;
        let mut lost = Lost::Expired;
        self.last_error = None;
        let (stream, response, since) = loop {
            tokio::select! {
                biased;
                () = sleep_until(deadline) => return Err(lost),
                Some(done) = attempts.next() => match done {
                    Ok(renewed) => break renewed,
                    // As in etcdctl, every error is retried, because giving up ends the lease.
                    Err(failed) => {
                        (lost, self.last_error) = match failed {
                            Failed::Login(error) => (Lost::LoginRejected(error), None),
                            Failed::Renewal(error) => (Lost::Expired, Some(error)),
                        };
                        attempts.push(attempt(None, true));
                    }
                },
                () = sleep(patience), if attempts.len() < RENEWALS_PENDING_MAX as usize => {
                    attempts.push(attempt(None, false));
                }
            }
        };
        if response.ttl <= 0 {
            return Err(Lost::Ended);
        }
        let ttl = seconds(response.ttl);
        (self.stream, self.due) = (Some(stream), since + ttl / 3);
        Ok((response, Validity { since, ttl }))
    }
}

/// The step at which an attempt has failed.
enum Failed {
    Login(RequestError),
    Renewal(RequestError),
}

/// Sends one renewal, on a new stream unless there is one. Also returns when it was sent.
async fn attempt(
    client: &Client,
    id: i64,
    stream: Option<Stream>,
    has_failed: bool,
) -> Result<(Stream, pb::LeaseKeepAliveResponse, Instant), Failed> {
    if has_failed {
        client.recover().await.map_err(Failed::Login)?;
    }
    let since = Instant::now();
    let mut stream = match stream {
        Some(stream) => stream,
        None => Stream::open(client, id).await.map_err(Failed::Renewal)?,
    };
    let response = stream.renew(client).await.map_err(Failed::Renewal)?;
    Ok((stream, response, since))
}

/// A keepalive stream for one lease.
pub(super) struct Stream {
    id: i64,
    requests: mpsc::Sender<pb::LeaseKeepAliveRequest>,
    responses: rpc::Responses<pb::LeaseKeepAliveResponse>,
    /// Whether the response to the initial request is still unread.
    is_first_pending: bool,
}

impl Stream {
    /// Opens the stream and sends the first renewal, because a server may send nothing until it
    /// gets a request.
    pub(super) async fn open(client: &Client, id: i64) -> Result<Stream, RequestError> {
        let (requests, queue) = mpsc::channel(1);
        let first = pb::LeaseKeepAliveRequest { id };
        requests.try_send(first).expect("a new channel has room for one");
        let method = &rpc::lease::LEASE_KEEP_ALIVE;
        let responses = client.open(method, ReceiverStream::new(queue)).await?;
        Ok(Stream { id, requests, responses, is_first_pending: true })
    }

    pub(super) async fn renew(
        &mut self,
        client: &Client,
    ) -> Result<pb::LeaseKeepAliveResponse, RequestError> {
        let broken = || tonic::Status::unavailable("the member closed the keepalive stream");
        if !std::mem::take(&mut self.is_first_pending) {
            let request = pb::LeaseKeepAliveRequest { id: self.id };
            self.requests.send(request).await.map_err(|_| broken())?;
        }
        Ok(client.next(&mut self.responses).await?.ok_or_else(broken)?)
    }
}
