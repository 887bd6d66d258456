//! The interface for connecting to other members, where TLS plugs in, and write timeouts.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use net::{Dialer, Dialled, Lender, Url};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

/// A boxed future, as returned by the traits of this crate.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Opens connections to members. With TLS, ALPN must offer only `http/1.1`: etcd's peer port
/// negotiates `h2` if it is offered, but then speaks only HTTP/1.1.
pub trait Dial: Send + Sync + 'static {
    /// Connects to `url`, with `reach` as the timeout for establishing the connection.
    fn dial<'a>(&'a self, url: &'a Url, reach: Duration) -> BoxFuture<'a, io::Result<Dialled>>;

    /// The source of file descriptors for pooled connections beyond the reserved ones.
    fn lender(&self) -> Option<Lender> {
        None
    }
}

/// The dialer's TLS client must be configured not to negotiate HTTP/2.
impl Dial for Dialer {
    fn dial<'a>(&'a self, url: &'a Url, reach: Duration) -> BoxFuture<'a, io::Result<Dialled>> {
        Box::pin(Dialer::dial(self, url, reach))
    }

    fn lender(&self) -> Option<Lender> {
        Dialer::lender(self)
    }
}

/// A connection that fails when the other end reads nothing for `--raft-write-timeout`.
///
/// The peer port wraps every accepted connection in this type, so that a member that stops reading
/// cannot hold a response forever. Reads have no timeout, because a stream's client sends nothing
/// after its request.
#[derive(Debug)]
pub struct WriteDeadline<S> {
    inner: S,
    limit: Duration,
    /// The timer that runs while a write is blocked.
    waiting: Option<Pin<Box<Sleep>>>,
}

impl<S> WriteDeadline<S> {
    /// Wraps `inner` so that a write fails after it has been blocked for `limit`.
    pub fn with_limit(inner: S, limit: Duration) -> Self {
        Self { inner, limit, waiting: None }
    }

    fn with_deadline<T>(
        &mut self,
        context: &mut Context<'_>,
        result: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if result.is_ready() {
            self.waiting = None;
            return result;
        }
        let limit = self.limit;
        let sleep =
            self.waiting.get_or_insert_with(|| Box::pin(sleep_until(Instant::now() + limit)));
        match sleep.as_mut().poll(context) {
            Poll::Pending => Poll::Pending,
            Poll::Ready(()) => Poll::Ready(Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "the peer has stopped reading: i/o timeout",
            ))),
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteDeadline<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteDeadline<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let result = Pin::new(&mut this.inner).poll_write(context, bytes);
        this.with_deadline(context, result)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let result = Pin::new(&mut this.inner).poll_write_vectored(context, slices);
        this.with_deadline(context, result)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let result = Pin::new(&mut this.inner).poll_flush(context);
        this.with_deadline(context, result)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let result = Pin::new(&mut this.inner).poll_shutdown(context);
        this.with_deadline(context, result)
    }
}
