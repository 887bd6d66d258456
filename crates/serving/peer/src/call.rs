//! HTTP/1.1 requests to other members, and the connections that carry them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::MemberId;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use net::Url;
use net::http1::{self, Connection, FullResponse};
use net::tls::HANDSHAKE_TIMEOUT;
use thiserror::Error;
use tokio::time::{Instant, timeout};

use crate::dial::Dial;
use crate::limits;
use crate::local::{CLUSTER_ID, CLUSTER_MISMATCH, INCOMPATIBLE_VERSION};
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
    /// The connection broke, or the response is invalid or too long.
    #[error(transparent)]
    Http(#[from] http1::Error),
    /// The response, which has this status, is not that of a running member.
    #[error("HTTP status {0} from a router, or from a member that is not ready")]
    NoMember(u16),
}

/// The reasons why dialing a stream, or posting a message or a snapshot, failed.
#[derive(Debug, Error)]
pub(crate) enum LinkError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("member has no address that can be dialed")]
    NoAddress,
    #[error("the member has been permanently removed from the cluster")]
    Removed,
    #[error("{}", INCOMPATIBLE_VERSION)]
    Version,
    #[error("{}", CLUSTER_MISMATCH)]
    Cluster { theirs: String },
    #[error("unhandled error {0:?} when precondition failed")]
    Precondition(String),
    /// The member is too old to have streams.
    #[error("unsupported stream type")]
    Unsupported,
    #[error("peer {peer} failed to find local node {local}")]
    Unknown { peer: MemberId, local: MemberId },
    #[error("unhandled http status {0}")]
    StreamStatus(u16),
    #[error("peer refused the message: {0}")]
    Forbidden(String),
    #[error("unexpected http status {0}: {1}")]
    PostStatus(u16, String),
    /// The receiver of a snapshot has read nothing for `SNAPSHOT_STALL_MAX`.
    #[error("the receiver has stopped reading the snapshot")]
    Stalled,
}

/// Checks for the header that members set in every response about raft messages and promotions.
pub(crate) fn require_member(status: u16, headers: &HeaderMap) -> Result<(), CallError> {
    if headers.contains_key(CLUSTER_ID) { Ok(()) } else { Err(CallError::NoMember(status)) }
}

impl From<hyper::Error> for CallError {
    fn from(error: hyper::Error) -> Self {
        Self::Http(error.into())
    }
}

impl CallError {
    /// Whether the host did not answer in time.
    pub(crate) fn is_timeout(&self) -> bool {
        match self {
            Self::Dial { source, .. } => source.kind() == io::ErrorKind::TimedOut,
            Self::DialTimeout(_) | Self::Timeout(_) => true,
            Self::Http(_) | Self::NoMember(_) => false,
        }
    }

    /// Whether the host answered that nothing listens on the port.
    pub(crate) fn is_refusal(&self) -> bool {
        let Self::Dial { source, .. } = self else { return false };
        source.kind() == io::ErrorKind::ConnectionRefused
    }
}

/// Converts the error of an incomplete body. A closed connection gets Go's text, "unexpected EOF".
pub(crate) fn body_error(error: hyper::Error) -> io::Error {
    let cause = std::error::Error::source(&error).and_then(|error| error.downcast_ref());
    match cause.map(io::Error::kind) {
        Some(io::ErrorKind::UnexpectedEof) => {}
        Some(kind) => return io::Error::new(kind, http1::Error::from(error)),
        None if error.is_incomplete_message() => {}
        None => return io::Error::other(http1::Error::from(error)),
    }
    io::Error::new(io::ErrorKind::UnexpectedEof, "unexpected EOF")
}

/// An HTTP request, without the address that it goes to.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Call {
    pub(crate) fn get(path: impl Into<String>) -> Self {
        Self::new(Method::GET, path, None, Bytes::new())
    }

    pub(crate) fn post(path: impl Into<String>, kind: &'static str, body: Bytes) -> Self {
        Self::new(Method::POST, path, Some(kind), body)
    }

    pub(crate) fn new(
        method: Method,
        path: impl Into<String>,
        kind: Option<&'static str>,
        body: Bytes,
    ) -> Self {
        let mut headers = HeaderMap::new();
        if let Some(kind) = kind {
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
        }
        Self { method, path: path.into(), headers, body }
    }

    pub(crate) fn header(mut self, name: HeaderName, value: &str) -> Self {
        if let Ok(value) = HeaderValue::from_str(value) {
            self.headers.insert(name, value);
        }
        self
    }
}

impl From<Call> for http1::Request {
    fn from(call: Call) -> Self {
        let mut request = Self::new(http1::full(call.body));
        *request.method_mut() = call.method;
        *request.headers_mut() = call.headers;
        // Parsing cannot fail: this crate builds all paths, from constants and numeric IDs.
        *request.uri_mut() = call.path.parse().unwrap_or_default();
        request
    }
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
        let dialled = timeout(within, self.dial.dial(url, self.dial_timeout))
            .await
            .map_err(|_| CallError::DialTimeout(url.to_string()))?
            .inspect_err(|error| self.dial.failed(url, error))
            .map_err(|source| CallError::Dial { url: url.to_string(), source })?;
        Ok(Connection::open(dialled, url).await?)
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
        let result = timeout(within, Box::pin(exchange)).await;
        result.unwrap_or(Err(CallError::Timeout(within))).inspect_err(|it| self.report(url, it))
    }

    /// Sends a request without retrying, over a new connection.
    pub(crate) async fn request_once(
        &self,
        url: &Url,
        call: Call,
        max: u64,
        within: Duration,
    ) -> Result<FullResponse, CallError> {
        let exchange = async { Ok(self.connect(url).await?.request(call.into(), max).await?) };
        let result = timeout(within, exchange).await;
        result.unwrap_or(Err(CallError::Timeout(within))).inspect_err(|it| self.report(url, it))
    }

    /// Reports the failure of an open connection. [`Self::connect`] reports its own failures.
    pub(crate) fn report(&self, url: &Url, error: &CallError) {
        if let CallError::Http(error) = error {
            self.dial.failed(url, error);
        }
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
