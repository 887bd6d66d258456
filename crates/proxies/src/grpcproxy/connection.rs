//! One HTTP/2 connection to a member, and the responses that arrive on it.
//!
//! *Invariants.* Each call holds a reference to its connection until its response is dropped, so
//! the number of references tells how many streams are in use.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use discovery::upstream::root;
use http::{Request, Response};
use http_body::{Frame, SizeHint};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::request_body::RequestBody;

/// How often a new connection is checked for the member's settings. hyper does not signal them.
const SETTINGS_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// An open connection.
pub(super) struct Connection {
    sender: SendRequest<RequestBody>,
    /// The member's `--max-concurrent-streams`.
    streams_max: usize,
    /// A retired connection takes no new calls.
    is_retired: AtomicBool,
    /// Dropping this breaks the socket.
    keep_open: Mutex<Option<oneshot::Sender<Infallible>>>,
}

/// A request that got no response.
pub(super) struct Unanswered {
    pub reason: String,
    /// The body, if the request is known not to have been sent.
    pub unsent: Option<RequestBody>,
}

impl Connection {
    /// Starts HTTP/2 on a socket, and waits until the member has announced its limit of streams.
    /// The caller bounds the time.
    pub(super) async fn open(
        mut builder: Builder<TokioExecutor>,
        socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> Result<Self, String> {
        let (keep_open, closed) = oneshot::channel();
        let socket = TokioIo::new(Closable { socket, closed: Some(closed) });
        // The limit stays 0 until the member's settings arrive.
        let opened = builder.initial_max_send_streams(0).handshake(socket).await;
        let (sender, mut connection) = opened.map_err(|error| root(&error).to_string())?;
        while connection.current_max_send_streams() == 0 {
            tokio::select! {
                () = sleep(SETTINGS_POLL_INTERVAL) => {}
                ended = &mut connection => {
                    return Err(ended.map_or_else(|e| root(&e).to_string(), |()| "EOF".to_owned()));
                }
            }
        }
        let streams_max = connection.current_max_send_streams();
        tokio::spawn(async move {
            // The responses report how the connection ends.
            let _ended = connection.await;
        });
        let keep_open = Mutex::new(Some(keep_open));
        Ok(Self { sender, streams_max, is_retired: AtomicBool::new(false), keep_open })
    }

    /// The number of calls in progress, given that the member's list holds one reference.
    pub(super) fn calls(self: &Arc<Self>) -> usize {
        Arc::strong_count(self) - 1
    }

    pub(super) fn takes_calls(&self) -> bool {
        !self.is_retired.load(Ordering::Relaxed) && !self.sender.is_closed()
    }

    /// Whether another call would start without waiting for a stream.
    pub(super) fn has_free_stream(self: &Arc<Self>) -> bool {
        self.takes_calls() && self.calls() < self.streams_max
    }

    /// Takes no new calls; those in progress continue.
    pub(super) fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    /// Closes the connection, which fails the calls in progress.
    pub(super) fn close(&self) {
        self.retire();
        *self.keep_open.lock() = None;
    }

    /// Sends a request, and waits for the headers of the response.
    pub(super) async fn send(
        self: Arc<Self>,
        request: Request<RequestBody>,
    ) -> Result<Response<ResponseBody>, Unanswered> {
        match self.sender.clone().try_send_request(request).await {
            Ok(response) => Ok(response.map(|body| ResponseBody { body, _connection: self })),
            Err(mut error) => Err(Unanswered {
                unsent: error.take_message().map(Request::into_body),
                reason: root(error.error()).to_string(),
            }),
        }
    }
}

/// The body of a member's response, which occupies a stream of its connection.
pub(super) struct ResponseBody {
    body: Incoming,
    _connection: Arc<Connection>,
}

impl http_body::Body for ResponseBody {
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

/// A socket that can be broken from outside: hyper keeps a connection open while it has streams.
struct Closable<S> {
    socket: S,
    /// `None` once it is broken.
    closed: Option<oneshot::Receiver<Infallible>>,
}

impl<S: Unpin> Closable<S> {
    /// The socket, unless it was broken. The task is woken when that happens.
    fn socket(&mut self, context: &mut Context<'_>) -> io::Result<Pin<&mut S>> {
        if self.closed.as_mut().is_some_and(|closed| Pin::new(closed).poll(context).is_pending()) {
            return Ok(Pin::new(&mut self.socket));
        }
        self.closed = None;
        Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the proxy has left this member"))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Closable<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.get_mut().socket(context)?.poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Closable<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().socket(context)?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().socket(context)?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().socket(context)?.poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().socket(context)?.poll_shutdown(context)
    }
}
