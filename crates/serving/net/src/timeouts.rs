//! Fails the reads and writes of a connection that stay blocked for too long.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

/// The timeouts of a connection. `None` disables a timeout.
#[derive(Debug, Clone, Copy, Default)]
pub struct Timeouts {
    /// How long a read may wait for data.
    pub read: Option<Duration>,
    /// How long a write may block because the other end does not read.
    pub write: Option<Duration>,
}

impl Timeouts {
    /// A timeout for writes only.
    pub fn of_writes(limit: Duration) -> Self {
        Self { read: None, write: Some(limit) }
    }

    /// Wraps a connection.
    pub fn apply<S>(self, inner: S) -> Timed<S> {
        let timer = |limit, error| Timer { limit, error, running: None };
        let write = timer(self.write, "the peer has stopped reading: i/o timeout");
        Timed { inner, read: timer(self.read, "i/o timeout"), write }
    }
}

/// A connection with [`Timeouts`].
#[derive(Debug)]
pub struct Timed<S> {
    inner: S,
    read: Timer,
    write: Timer,
}

/// Runs while one direction is blocked.
#[derive(Debug)]
struct Timer {
    limit: Option<Duration>,
    error: &'static str,
    running: Option<Pin<Box<Sleep>>>,
}

type Polled<T> = Poll<io::Result<T>>;

impl Timer {
    fn check<T>(&mut self, context: &mut Context<'_>, polled: Polled<T>) -> Polled<T> {
        let Some(limit) = self.limit.filter(|_| polled.is_pending()) else {
            self.running = None;
            return polled;
        };
        ready!(self.running.get_or_insert_with(|| Box::pin(sleep(limit))).as_mut().poll(context));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, self.error)))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Timed<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Polled<()> {
        let polled = Pin::new(&mut self.inner).poll_read(context, buffer);
        self.read.check(context, polled)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Timed<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Polled<usize> {
        let polled = Pin::new(&mut self.inner).poll_write(context, bytes);
        self.write.check(context, polled)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Polled<usize> {
        let polled = Pin::new(&mut self.inner).poll_write_vectored(context, slices);
        self.write.check(context, polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled<()> {
        let polled = Pin::new(&mut self.inner).poll_flush(context);
        self.write.check(context, polled)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled<()> {
        let polled = Pin::new(&mut self.inner).poll_shutdown(context);
        self.write.check(context, polled)
    }
}
