//! Another server that this process sends HTTP requests to, over pooled connections.
//!
//! *Invariants.* 1. A request that has reached the server is not sent a second time from here. 2.
//! No more than `IDLE_MAX` connections wait for a next request, and none for longer than
//! `IDLE_TIMEOUT`.
//!
//! *Absent.* Requests of member to member: `peer` has connections of its own for them.

use std::future::Future;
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
use tonic::codegen::Service;

/// Connections to one server that wait for their next request.
const IDLE_MAX: usize = 128;

/// How long they wait.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// Bytes of the head of a response.
const HEAD_BYTES_MAX: usize = 1 << 20;

/// Stands for no limit.
const NO_LIMIT: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The interval of pings on an HTTP/2 connection with open streams, and how long an acknowledgement
/// may take.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(20);

/// Bytes that a server may send on HTTP/2 before they are read.
const STREAM_WINDOW: u32 = 1 << 20;
/// The largest possible, so that streams that are not read cannot stop the others.
const CONNECTION_WINDOW: u32 = i32::MAX as u32;

/// Timeouts of a server; `None` is without limit.
#[derive(Debug, Clone, Copy, Default)]
pub struct Timeouts {
    /// To connect.
    pub dial: Option<Duration>,
    /// To accept what is written to it.
    pub write: Option<Duration>,
    /// To send anything.
    pub read: Option<Duration>,
}

/// The protocol of its connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.1.
    Http1,
    /// HTTP/2.
    Http2,
}

/// One server.
#[derive(Debug)]
pub struct Upstream<B> {
    url: Url,
    /// The credentials for a proxy on the way.
    authorization: Option<HeaderValue>,
    client: Client<Connector, B>,
}

impl<B> Upstream<B>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    /// The server at `url`.
    pub fn new(dialer: Dialer, url: Url, timeouts: Timeouts, protocol: Protocol) -> Self {
        // HTTP/2 is carried through a proxy, never passed on by it.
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

    /// Its address.
    pub fn url(&self) -> &Url {
        &self.url
    }

    /// Sends a request whose URI needs no more than a path and a query.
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
        // An invalid authority fails when it is dialled.
        Uri::from_parts(parts).unwrap_or_default()
    }
}

/// The root cause of an error: the errors above it only wrap it.
pub fn root<'a>(
    error: &'a (dyn std::error::Error + 'static),
) -> &'a (dyn std::error::Error + 'static) {
    error.source().map_or(error, root)
}

/// Why there is no response.
pub fn reason(error: &Error) -> String {
    let root = root(error);
    root.downcast_ref().map_or_else(|| root.to_string(), base::go::error_text)
}

/// Connects to the server, whatever the URI of the request.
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
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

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

/// A connection that knows whether its requests must name the full URL.
struct UpstreamStream {
    stream: WriteDeadline<Stream>,
    /// How long the server may be silent.
    read: Option<Duration>,
    /// Runs while the server is silent.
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
