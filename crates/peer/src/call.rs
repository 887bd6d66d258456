//! HTTP/1.1 requests to other members, and the connections that carry them.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, header};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use net::tls::HANDSHAKE_TIMEOUT;
use net::{Dialled, Forwarder, Url};
use thiserror::Error;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout};

use crate::dial::Dial;
use crate::limits;
use crate::pool::ConnectionPool;

/// The reasons why a request got no usable response.
#[derive(Debug, Error)]
pub enum CallError {
    /// No connection could be made.
    #[error("dial {url}: {source}")]
    Dial {
        /// The URL that was dialed.
        url: String,
        /// The error from the connection attempt.
        source: io::Error,
    },
    /// No connection could be made in time.
    #[error("dial {0}: i/o timeout")]
    DialTimeout(String),
    /// The response did not arrive in time.
    #[error("request timed out ({0:?})")]
    Timeout(Duration),
    /// The connection broke, or the response is not valid HTTP.
    #[error("{}", show(.0))]
    Http(#[from] hyper::Error),
    /// The response is longer than allowed.
    #[error("response body exceeds {0} bytes limit")]
    TooLong(u64),
}

impl CallError {
    /// Whether the host answered that nothing listens on the port.
    pub(crate) fn is_refusal(&self) -> bool {
        let Self::Dial { source, .. } = self else { return false };
        source.kind() == io::ErrorKind::ConnectionRefused
    }
}

/// Formats a hyper error with its chain of causes, which hyper's own message omits.
fn show(error: &hyper::Error) -> String {
    let mut text = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(error) = source {
        text = format!("{text}: {error}");
        source = error.source();
    }
    text
}

/// Converts the error of an incomplete body. A closed connection gets Go's text, "unexpected EOF".
pub(crate) fn body_error(error: &hyper::Error) -> io::Error {
    let cause = std::error::Error::source(error).and_then(|error| error.downcast_ref());
    match cause.map(io::Error::kind) {
        Some(io::ErrorKind::UnexpectedEof) => {}
        Some(kind) => return io::Error::new(kind, show(error)),
        None if error.is_incomplete_message() => {}
        None => return io::Error::other(show(error)),
    }
    io::Error::new(io::ErrorKind::UnexpectedEof, "unexpected EOF")
}

/// The body of an outgoing request.
#[derive(Debug)]
pub(crate) enum OutBody {
    /// A body that is entirely in memory.
    Full(Option<Bytes>),
    /// A streamed body with `left` bytes to go; `taken` counts the bytes sent. The request is
    /// aborted if the channel's sender is dropped early.
    Pieces { left: u64, pieces: mpsc::Receiver<io::Result<Bytes>>, taken: Arc<AtomicU64> },
}

impl OutBody {
    pub(crate) fn of(bytes: Bytes) -> Self {
        Self::Full(Some(bytes).filter(|bytes| !bytes.is_empty()))
    }
}

impl Body for OutBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match self.get_mut() {
            Self::Full(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Self::Pieces { left: 0, .. } => Poll::Ready(None),
            Self::Pieces { left, pieces, taken } => {
                let Poll::Ready(piece) = pieces.poll_recv(context) else { return Poll::Pending };
                let gone = || Err(io::Error::other("the request body ended early"));
                let piece = piece.unwrap_or_else(gone).and_then(|bytes| {
                    *left = left
                        .checked_sub(bytes.len() as u64)
                        .ok_or_else(|| io::Error::other("the body is longer than announced"))?;
                    taken.fetch_add(bytes.len() as u64, Ordering::Relaxed);
                    Ok(Frame::data(bytes))
                });
                Poll::Ready(Some(piece))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Full(None) | Self::Pieces { left: 0, .. })
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(match self {
            Self::Full(bytes) => bytes.as_ref().map_or(0, |bytes| bytes.len() as u64),
            Self::Pieces { left, .. } => *left,
        })
    }
}

/// An HTTP request, without the address that it goes to.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: OutBody,
}

impl Call {
    pub(crate) fn get(path: impl Into<String>) -> Self {
        Self::new(Method::GET, path, None, OutBody::Full(None))
    }

    pub(crate) fn post(path: impl Into<String>, kind: &'static str, body: OutBody) -> Self {
        Self::new(Method::POST, path, Some(kind), body)
    }

    pub(crate) fn new(
        method: Method,
        path: impl Into<String>,
        kind: Option<&'static str>,
        body: OutBody,
    ) -> Self {
        let mut headers = HeaderMap::new();
        if let Some(kind) = kind {
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
        }
        Self { method, path: path.into(), headers, body }
    }

    /// A copy for a retry, if the body is in memory.
    pub(crate) fn retry(&self) -> Option<Self> {
        let OutBody::Full(body) = &self.body else { return None };
        let (method, path, headers) =
            (self.method.clone(), self.path.clone(), self.headers.clone());
        Some(Self { method, path, headers, body: OutBody::Full(body.clone()) })
    }

    pub(crate) fn header(mut self, name: HeaderName, value: &str) -> Self {
        if let Ok(value) = HeaderValue::from_str(value) {
            self.headers.insert(name, value);
        }
        self
    }
}

/// A response with its complete body.
#[derive(Debug)]
pub(crate) struct FullResponse {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl FullResponse {
    /// The body as text, without the trailing newline that Go adds to error responses.
    pub(crate) fn text(&self) -> String {
        let text = String::from_utf8_lossy(&self.body);
        text.strip_suffix('\n').unwrap_or(&text).to_owned()
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

/// A connection to a member. Dropping it closes the connection.
#[derive(Debug)]
pub(crate) struct Connection {
    sender: SendRequest<OutBody>,
    task: AbortHandle,
    host: HeaderValue,
    /// The HTTP proxy, if one is used, and the prefix that turns a path into an absolute URL for
    /// it.
    forwarder: Option<(Forwarder, String)>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Connection {
    /// Sends a request. The response body can be read only while the connection is alive.
    pub(crate) async fn send(&mut self, call: Call) -> Result<Response<Incoming>, CallError> {
        let mut request = Request::new(call.body);
        *request.method_mut() = call.method;
        *request.headers_mut() = call.headers;
        let mut target = call.path;
        if let Some((forwarder, prefix)) = &self.forwarder {
            target.insert_str(0, prefix);
            let value = forwarder.authorization.as_deref().map(HeaderValue::from_str);
            if let Some(Ok(value)) = value {
                request.headers_mut().insert(header::PROXY_AUTHORIZATION, value);
            }
        }
        // Parsing cannot fail: this crate builds all paths, from constants and numeric IDs.
        *request.uri_mut() = target.parse().unwrap_or_default();
        request.headers_mut().insert(header::HOST, self.host.clone());
        self.sender.ready().await?;
        Ok(self.sender.send_request(request).await?)
    }

    /// Sends a request and reads the whole response, with a body of at most `max` bytes.
    pub(crate) async fn request(
        &mut self,
        call: Call,
        max: u64,
    ) -> Result<FullResponse, CallError> {
        let response = self.send(call).await?;
        let (head, body) = response.into_parts();
        let body = collect(body, max).await?;
        Ok(FullResponse { status: head.status.as_u16(), headers: head.headers, body })
    }

    /// Whether the connection can carry another request.
    pub(crate) fn is_open(&self) -> bool {
        !self.sender.is_closed()
    }
}

/// Reads a whole body of at most `max` bytes.
pub(crate) async fn collect(mut body: Incoming, max: u64) -> Result<Bytes, CallError> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else { continue };
        if bytes.len() as u64 + data.len() as u64 > max {
            return Err(CallError::TooLong(max));
        }
        bytes.extend_from_slice(&data);
    }
    Ok(bytes.into())
}

/// Opens and pools connections to other members, with timeouts.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) dial: Arc<dyn Dial>,
    pub(crate) dial_timeout: Duration,
    pool: Arc<ConnectionPool>,
}

impl Caller {
    pub(crate) fn new(dial: Arc<dyn Dial>, dial_timeout: Duration) -> Self {
        Self { dial, dial_timeout, pool: Arc::default() }
    }

    /// Opens a connection.
    pub(crate) async fn connect(&self, url: &Url) -> Result<Connection, CallError> {
        // The dialer should time out each step itself. This overall timeout is a safety net.
        let within = self.dial_timeout + HANDSHAKE_TIMEOUT + HANDSHAKE_TIMEOUT;
        let Dialled { stream, forwarder } = timeout(within, self.dial.dial(url, self.dial_timeout))
            .await
            .map_err(|_| CallError::DialTimeout(url.to_string()))?
            .map_err(|source| CallError::Dial { url: url.to_string(), source })?;
        let host = if url.scheme().is_unix() { "localhost" } else { url.authority() };
        let host = HeaderValue::from_str(host).unwrap_or(HeaderValue::from_static("localhost"));
        let (sender, connection) = http1::Builder::new()
            .max_buf_size(limits::RESPONSE_HEADERS_BYTES_MAX)
            .handshake(TokioIo::new(stream))
            .await?;
        // A connection error can be ignored here, because the pending request receives it too.
        let task = tokio::spawn(async move { drop(connection.await) }).abort_handle();
        let forwarder =
            forwarder.map(|forwarder| (forwarder, format!("http://{}", url.authority())));
        Ok(Connection { sender, task, host, forwarder })
    }

    /// Sends an idempotent request, over a pooled connection if there is one.
    pub(crate) async fn request(
        &self,
        url: &Url,
        call: Call,
        max: u64,
        within: Duration,
    ) -> Result<FullResponse, CallError> {
        let address = self.pool.address(url, &*self.dial);
        let exchange = address.request(self, call, max);
        // Box the future, so that it does not enlarge the futures of all callers.
        timeout(within, Box::pin(exchange)).await.unwrap_or(Err(CallError::Timeout(within)))
    }

    /// Sends a request without retrying, over a new connection.
    pub(crate) async fn request_once(
        &self,
        url: &Url,
        call: Call,
        max: u64,
        within: Duration,
    ) -> Result<FullResponse, CallError> {
        let exchange = async { self.connect(url).await?.request(call, max).await };
        timeout(within, exchange).await.unwrap_or(Err(CallError::Timeout(within)))
    }
}

/// Holds at most one idle connection for the next request.
#[derive(Debug, Default)]
pub(crate) struct IdleConnection(Option<(Connection, String, Instant)>);

impl IdleConnection {
    /// The idle connection, if it is still usable for `url`.
    pub(crate) fn take(&mut self, url: &Url) -> Option<Connection> {
        let (connection, to, since) = self.0.take()?;
        let is_good =
            connection.is_open() && since.elapsed() < limits::IDLE_MAX && to == url.to_string();
        is_good.then_some(connection)
    }

    /// Stores a connection whose response is complete.
    pub(crate) fn put(&mut self, connection: Connection, url: &Url) {
        self.0 = Some((connection, url.to_string(), Instant::now()));
    }
}
