//! One HTTP/2 connection to a member.
//!
//! *Invariants.* 1. No request is sent before the server's settings have arrived. 2. Each call
//! holds a reference to its connection until its response is dropped, so the reference count shows
//! how many streams are in use.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use base::go::error_text;
use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use net::tls::HandshakeError;
use net::{Stream, Timed};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tonic::codegen::StdError;
use tonic::codegen::http::uri::{Authority, Scheme};
use tonic::codegen::http::{Request, Response, Uri};
use tonic::{Code, Status};

use crate::{Client, Target};

/// Shorter ping intervals are raised to this minimum, as in grpc-go.
const PING_INTERVAL_MIN: Duration = Duration::from_secs(10);
/// How often a new connection is polled for the server's settings, which hyper does not signal.
const SETTINGS_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The HTTP/2 options for new connections.
pub type Http2 = Builder<TokioExecutor>;

/// Returns HTTP/2 options that ping while calls are in progress. `None` disables pings.
pub fn http2(ping_interval: Option<Duration>, ping_timeout: Duration) -> Http2 {
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(ping_interval.map(|interval| interval.max(PING_INTERVAL_MIN)))
        .keep_alive_timeout(ping_timeout)
        // The stream limit stays 0 until the server's settings arrive.
        .initial_max_send_streams(0);
    builder
}

/// Returns the innermost source of an error.
pub fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    error.source().map_or(error, root_cause)
}

/// The reason why a connection could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// Opening the socket or the TLS handshake failed.
    #[error("{}", error_text(.0))]
    Dial(io::Error),
    /// The HTTP/2 handshake failed on a connection with TLS.
    #[error("{0}")]
    Handshake(String),
    /// The HTTP/2 handshake failed without TLS. A port that requires TLS causes this error.
    #[error("{0} (the port may require TLS)")]
    PlainHandshake(String),
    /// The connection was not ready before the timeout.
    #[error("i/o timeout")]
    Timeout,
    /// The same through the proxy with this address, which may be the cause.
    #[error("i/o timeout, through the proxy {0}")]
    ProxiedTimeout(String),
}

impl ConnectError {
    /// Whether the port is open, and the TLS settings of the two ends probably do not match.
    pub fn is_about_tls(&self) -> bool {
        match self {
            Self::Dial(error) => {
                HandshakeError::of(error).is_some() || error.kind() == io::ErrorKind::UnexpectedEof
            }
            other => !matches!(other, Self::Timeout | Self::ProxiedTimeout(_)),
        }
    }

    /// The remedy for a common mistake, as a line. `cacert` is the flag that selects the CAs.
    pub fn hint(&self, cacert: &str) -> Option<String> {
        let remedy = match self {
            Self::PlainHandshake(_) => format!(
                "the port may require TLS; if so, write the endpoint with https:// and pass \
                 {cacert}. It may also be a peer port, or a gateway whose members are down"
            ),
            Self::Dial(error) => match HandshakeError::of(error)? {
                HandshakeError::NotTls(_) => {
                    "the port does not seem to use TLS. Write the endpoint with http://".to_owned()
                }
                cause if cause.is_unknown_authority() => {
                    format!("pass {cacert} with the CA that signed the server's certificate")
                }
                _ => return None,
            },
            Self::Handshake(_) | Self::Timeout | Self::ProxiedTimeout(_) => return None,
        };
        Some(format!("Hint: {remedy}.\n"))
    }
}

/// An open connection that sends request bodies of type `B`. Dropping it closes the socket.
pub struct Connection<B> {
    sender: SendRequest<B>,
    scheme: Scheme,
    authority: Option<Authority>,
    /// The server's limit on concurrent streams (`--max-concurrent-streams`).
    streams_max: usize,
    is_retired: AtomicBool,
    close: mpsc::Sender<()>,
}

/// The failure of a request that got no response.
pub struct Unanswered<B> {
    /// The transport error.
    pub error: hyper::Error,
    /// The request, if it was certainly not sent and can therefore be retried.
    pub unsent: Option<Box<Request<B>>>,
}

impl<B> Unanswered<B> {
    /// Whether the server's GOAWAY has excluded the request. It then had no effect, so a copy of it
    /// can be sent on another connection.
    pub fn is_excluded_by_goaway(&self) -> bool {
        let cause = self.error.source().and_then(|cause| cause.downcast_ref::<h2::Error>());
        cause.is_some_and(|cause| cause.is_go_away() && cause.is_remote())
    }
}

impl<B: Body<Data = Bytes, Error: Into<StdError>> + Send + Unpin + 'static> Connection<B> {
    /// Connects to `target` and waits for the server's HTTP/2 settings. The returned task finishes
    /// when the connection stops accepting requests.
    pub async fn open(
        target: &Target,
        options: &Http2,
        time_max: Duration,
    ) -> Result<(Arc<Self>, JoinHandle<()>), ConnectError> {
        let opened = timeout(time_max, Self::handshake(target, options)).await;
        opened.map_err(|_| {
            target.proxy().map_or(ConnectError::Timeout, ConnectError::ProxiedTimeout)
        })?
    }

    async fn handshake(
        target: &Target,
        options: &Http2,
    ) -> Result<(Arc<Self>, JoinHandle<()>), ConnectError> {
        let failed = |error: Option<hyper::Error>| {
            let cause = error.map_or("EOF".to_owned(), |error| root_cause(&error).to_string());
            match target.is_secure() {
                true => ConnectError::Handshake(cause),
                false => ConnectError::PlainHandshake(cause),
            }
        };
        let stream = target.timeouts.apply(target.connect().await.map_err(ConnectError::Dial)?);
        let ((close, closed), (first_read, has_read)) = (mpsc::channel(1), oneshot::channel());
        let socket = TokioIo::new(Socket { stream, closed, first_read: Some(first_read) });
        let (sender, mut driver) = options.handshake(socket).await.map_err(|e| failed(Some(e)))?;
        // The first read normally contains the settings, so the loop below rarely sleeps.
        let _is_closed = has_read.await;
        while driver.current_max_send_streams() == 0 {
            tokio::select! {
                () = sleep(SETTINGS_POLL_INTERVAL) => {}
                ended = &mut driver => return Err(failed(ended.err())),
            }
        }
        let connection = Self {
            sender,
            scheme: if target.is_secure() { Scheme::HTTPS } else { Scheme::HTTP },
            authority: target.authority().parse().ok(),
            streams_max: driver.current_max_send_streams(),
            is_retired: AtomicBool::new(false),
            close,
        };
        // A connection error also fails every open response, so the task can ignore it.
        Ok((Arc::new(connection), tokio::spawn(async move { drop(driver.await) })))
    }

    /// Sends a request and waits for the response headers. Only the path of its URI is used.
    pub async fn send(
        self: Arc<Self>,
        mut request: Request<B>,
    ) -> Result<Response<ResponseBody<B>>, Unanswered<B>> {
        let mut uri = std::mem::take(request.uri_mut()).into_parts();
        (uri.scheme, uri.authority) = (Some(self.scheme.clone()), self.authority.clone());
        *request.uri_mut() = Uri::from_parts(uri).unwrap_or_default();
        match self.sender.clone().try_send_request(request).await {
            Ok(response) => Ok(response.map(|body| ResponseBody { body, _connection: self })),
            Err(mut error) => {
                let unsent = error.take_message().map(Box::new);
                let failed = Unanswered { error: error.into_error(), unsent };
                if failed.is_excluded_by_goaway() {
                    self.retire();
                }
                Err(failed)
            }
        }
    }

    /// The number of calls in progress, assuming that the owner holds exactly one reference.
    pub fn calls(self: &Arc<Self>) -> usize {
        Arc::strong_count(self) - 1
    }

    /// Whether the connection is open and has not been retired.
    pub fn takes_calls(&self) -> bool {
        !self.is_retired.load(Ordering::Relaxed) && !self.sender.is_closed()
    }

    /// Whether another call would start without waiting for a free stream.
    pub fn has_free_stream(self: &Arc<Self>) -> bool {
        self.takes_calls() && self.calls() < self.streams_max
    }

    /// Marks the connection as unfit for new calls. Calls in progress continue.
    pub fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    /// Closes the connection, which fails all calls in progress.
    pub fn close(&self) {
        self.retire();
        let _is_closed = self.close.try_send(());
    }
}

impl Connection<tonic::body::Body> {
    /// Returns a client that sends all requests on this connection, and never reconnects.
    pub fn into_client(self: Arc<Self>) -> Client {
        Client::over(move |request| {
            let sent = Arc::clone(&self).send(request);
            Box::pin(async move { Ok(for_tonic(sent.await.map_err(|failed| failed.error))?) })
        })
    }
}

/// Converts a response for tonic, and reports a broken connection as grpc-go does.
pub(super) fn for_tonic(
    response: Result<Response<ResponseBody<tonic::body::Body>>, hyper::Error>,
) -> Result<Response<tonic::body::Body>, Status> {
    let broken = |error: hyper::Error| match Status::from_error(Box::new(error)) {
        status if status.code() != Code::Unknown => status,
        _ => Status::unavailable("error reading from server: EOF"),
    };
    Ok(response.map_err(broken)?.map(|body| tonic::body::Body::new(body.map_err(broken))))
}

/// The body of a response. It keeps its connection open, and counts as one of its calls.
pub struct ResponseBody<B> {
    body: Incoming,
    _connection: Arc<Connection<B>>,
}

impl<B> Body for ResponseBody<B> {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        Pin::new(&mut self.get_mut().body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A socket that signals its first read, and that its [`Connection`] can close. hyper itself keeps
/// a connection open for as long as it has streams.
struct Socket {
    stream: Timed<Stream>,
    closed: mpsc::Receiver<()>,
    first_read: Option<oneshot::Sender<()>>,
}

impl Socket {
    /// Returns the stream unless the socket was closed. Closing it wakes the calling task.
    fn stream(&mut self, context: &mut Context<'_>) -> io::Result<Pin<&mut Timed<Stream>>> {
        if self.closed.poll_recv(context).is_pending() {
            return Ok(Pin::new(&mut self.stream));
        }
        self.closed.close();
        Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the connection was closed locally"))
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = self.stream(context)?.poll_read(context, buffer);
        if let Some(signal) = self.first_read.take_if(|_| read.is_ready()) {
            let _is_unheard = signal.send(());
        }
        read
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.stream(context)?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream(context)?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream(context)?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream(context)?.poll_shutdown(context)
    }
}
