//! The connections to one member: a pool for HTTP/1.1, and one connection for gRPC.
//!
//! *Invariants.* A request is sent again only if its connection closed before taking it.

use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response, Version};
use net::http1::{Connection, Pool, PooledBody, reason};
use net::{Dialer, Timeouts, Url};
use rpc::{Link, Target};

use super::shared_body::SharedBody;

/// The maximum number of idle connections to one member, and the time after which one expires.
const IDLE_MAX: usize = 128;
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// A timeout that is long enough to act as "no timeout".
const NO_LIMIT: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The ping interval and the ping timeout on HTTP/2 connections that have open streams.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(20);

/// The HTTP/2 flow-control window of one response.
const STREAM_WINDOW: u32 = 1 << 20;
/// The flow-control window of a connection. It is maximal so that an unread stream blocks no other.
const CONNECTION_WINDOW: u32 = i32::MAX as u32;

/// The dialers and timeouts for connections to members.
#[derive(Clone)]
pub(super) struct Dialers {
    pub http1: Dialer,
    pub http2: Dialer,
    pub dial_timeout: Option<Duration>,
    pub timeouts: Timeouts,
}

/// Why a member gave no response.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("{0}")]
    Unreachable(String),
    /// The member may have received the request.
    #[error("{}", reason(.0))]
    Broken(#[from] hyper::Error),
}

type Sent = Result<Response<PooledBody>, Failure>;

pub(super) struct Upstream {
    pub url: Url,
    dialers: Dialers,
    http1: Arc<Pool>,
    http2: Link<SharedBody>,
}

impl Upstream {
    pub(super) fn new(url: Url, dialers: Dialers) -> Self {
        Self { url, dialers, http1: Pool::new(IDLE_MAX, IDLE_TIMEOUT), http2: Link::default() }
    }

    /// Sends a request with the HTTP version that it names.
    pub(super) async fn send(&self, request: Request<SharedBody>) -> Sent {
        match self.attempt(request.clone()).await {
            Err(Failure::Broken(error)) if error.is_canceled() || error.is_closed() => {
                self.attempt(request).await
            }
            sent => sent,
        }
    }

    async fn attempt(&self, request: Request<SharedBody>) -> Sent {
        let (url, Dialers { http1, http2, dial_timeout, timeouts }) = (&self.url, &self.dialers);
        let limit = dial_timeout.unwrap_or(NO_LIMIT);
        if request.version() == Version::HTTP_2 {
            let mut options = rpc::http2(Some(PING_INTERVAL), PING_TIMEOUT);
            options.initial_stream_window_size(STREAM_WINDOW);
            options.initial_connection_window_size(CONNECTION_WINDOW);
            let target = || Ok(Target::of_url(url, http2, *timeouts));
            let opened = self.http2.open(target, &options, limit).await;
            let connection = opened.map_err(|error| Failure::Unreachable(error.to_string()))?;
            return Ok(connection.send(request).await.map_err(|it| it.error)?.map(PooledBody::new));
        }
        let connection = match self.http1.take(url) {
            Some(idle) => idle,
            None => {
                let dialled = http1.dial(url, limit).await;
                let dialled = dialled.map_err(|error| Failure::Unreachable(reason(&error)))?;
                Connection::open_with(dialled, url, *timeouts).await?
            }
        };
        Ok(self.http1.send(connection, request.map(SharedBody::into_http1)).await?)
    }
}
