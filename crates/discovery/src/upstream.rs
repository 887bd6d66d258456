//! An HTTP client for one server, with a connection pool.
//!
//! *Invariants.* 1. This module never resends a request that has reached the server. 2. At most
//! `IDLE_MAX` connections are idle, each for at most `IDLE_TIMEOUT`.
//!
//! *Absent.* Requests between members, for which crate `peer` has its own connections.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::uri::{Parts, PathAndQuery};
use http::{HeaderValue, Request, Response, Uri, header};
use http_body::Body;
use hyper::body::Incoming;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::client::legacy::{Client, Error};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use net::{Dialer, Stream, Url, connect};
use peer::WriteDeadline;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep, timeout};
use tonic::codegen::{BoxFuture, Service};

/// The maximum number of idle connections to one server.
const IDLE_MAX: usize = 128;

/// An idle connection is closed after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// The maximum size of the status line and headers of a response.
const HEAD_BYTES_MAX: usize = 1 << 20;

/// A timeout that is long enough to act as "no timeout".
const NO_LIMIT: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The ping interval and the ping timeout on HTTP/2 connections that have open streams.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(20);

/// The HTTP/2 flow-control window of one response.
const STREAM_WINDOW: u32 = 1 << 20;
/// The flow-control window of a connection. It is maximal so that an unread stream blocks no other.
const CONNECTION_WINDOW: u32 = i32::MAX as u32;

/// The timeouts for connections to a server. `None` disables a timeout.
#[derive(Debug, Clone, Copy, Default)]
pub struct Timeouts {
    /// The timeout for opening a connection.
    pub dial: Option<Duration>,
    /// How long a write may block because the server does not read.
    pub write: Option<Duration>,
    /// How long a read may wait for data from the server.
    pub read: Option<Duration>,
}

/// The HTTP version that is used with a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.1.
    Http1,
    /// HTTP/2.
    Http2,
}

/// An HTTP client for one server, with a connection pool.
#[derive(Debug)]
pub struct Upstream<B> {
    url: Url,
    /// The `Proxy-Authorization` header, if requests go through an HTTP proxy that needs it.
    authorization: Option<HeaderValue>,
    client: Client<Connector, B>,
}

impl<B> Upstream<B>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    /// Creates a client for the server at `url`. Connections are opened on demand.
    pub fn new(dialer: Dialer, url: Url, timeouts: Timeouts, protocol: Protocol) -> Self {
        // HTTP/2 always tunnels through a proxy; only HTTP/1 requests are forwarded by one.
        let forwarder = dialer.forwarder(&url).filter(|_| protocol == Protocol::Http1);
        let authorization = forwarder
            .as_ref()
            .and_then(|forwarder| HeaderValue::from_str(forwarder.authorization.as_deref()?).ok());
        let is_forwarded = forwarder.is_some();
        let connector = Connector { dialer, url: url.clone(), timeouts, protocol, is_forwarded };
        let client = Client::builder(TokioExecutor::new())
            .timer(TokioTimer::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_MAX)
            .http1_max_buf_size(HEAD_BYTES_MAX)
            .http2_only(protocol == Protocol::Http2)
            .http2_initial_stream_window_size(STREAM_WINDOW)
            .http2_initial_connection_window_size(CONNECTION_WINDOW)
            .http2_keep_alive_interval(PING_INTERVAL)
            .http2_keep_alive_timeout(PING_TIMEOUT)
            .build(connector);
        Self { url, authorization, client }
    }

    /// The URL of the server.
    pub fn url(&self) -> &Url {
        &self.url
    }

    /// Sends a request to the server. Only the path and query of the request's URI are used.
    pub async fn send(&self, mut request: Request<B>) -> Result<Response<Incoming>, Error> {
        *request.uri_mut() = self.target(request.uri().path_and_query().cloned());
        if let Some(authorization) = &self.authorization {
            request.headers_mut().insert(header::PROXY_AUTHORIZATION, authorization.clone());
        }
        self.client.request(request).await
    }

    fn target(&self, path: Option<PathAndQuery>) -> Uri {
        let scheme = if self.url.scheme().is_tls() { "https" } else { "http" };
        let authority =
            if self.url.scheme().is_unix() { "localhost" } else { self.url.authority() };
        let mut parts = Parts::default();
        parts.scheme = scheme.parse().ok();
        parts.authority = authority.parse().ok();
        parts.path_and_query = Some(path.unwrap_or_else(|| PathAndQuery::from_static("/")));
        // An invalid host falls back to the default URI, and sending the request then fails.
        Uri::from_parts(parts).unwrap_or_default()
    }
}

/// Describes why a request failed, using Go's wording for I/O errors.
pub fn reason(error: &Error) -> String {
    let root = rpc::root_cause(error);
    root.downcast_ref().map_or_else(|| root.to_string(), base::go::error_text)
}

/// A hyper connector that always dials the configured server and ignores the request's URI.
#[derive(Debug, Clone)]
struct Connector {
    dialer: Dialer,
    url: Url,
    timeouts: Timeouts,
    protocol: Protocol,
    is_forwarded: bool,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<UpstreamStream>;
    type Error = io::Error;
    type Future = BoxFuture<Self::Response, io::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let Self { dialer, url, timeouts, protocol, is_forwarded } = self.clone();
        Box::pin(async move {
            let dial = timeouts.dial.unwrap_or(NO_LIMIT);
            let stream = match protocol {
                Protocol::Http1 => dialer.dial(&url, dial).await?.stream,
                Protocol::Http2 => timeout(dial, connect(Some(&dialer), &url, None)).await??,
            };
            let stream = WriteDeadline::with_limit(stream, timeouts.write.unwrap_or(NO_LIMIT));
            Ok(TokioIo::new(UpstreamStream {
                stream,
                read: timeouts.read,
                waiting: None,
                is_forwarded,
            }))
        })
    }
}

/// A connection with read and write timeouts, which tells hyper whether it leads to a proxy.
struct UpstreamStream {
    stream: WriteDeadline<Stream>,
    /// The read timeout, if there is one.
    read: Option<Duration>,
    /// The timer for the read timeout, which runs while a read is pending.
    waiting: Option<Pin<Box<Sleep>>>,
    is_forwarded: bool,
}

impl Connection for UpstreamStream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_forwarded)
    }
}

impl AsyncRead for UpstreamStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        let Some(limit) = self.read.filter(|_| read.is_pending()) else {
            self.waiting = None;
            return read;
        };
        let waiting = self.waiting.get_or_insert_with(|| Box::pin(sleep(limit)));
        ready!(waiting.as_mut().poll(context));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "i/o timeout")))
    }
}

impl AsyncWrite for UpstreamStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
