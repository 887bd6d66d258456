//! Bounds the response data that hyper buffers for an HTTP/1 client that does not read.
//!
//! hyper has one limit for both the head of a request and its write buffer. The head may be as
//! large as in Go, so the body holds back its data itself until the socket was flushed.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Unflushed bytes at which no further piece of a body is taken.
const UNFLUSHED_BYTES_MAX: usize = 128 * 1_024;

/// The body bytes that were given to hyper since the last flush of a connection.
#[derive(Clone, Default)]
pub(super) struct Unflushed(Arc<AtomicUsize>);

impl Unflushed {
    /// Wraps the connection's stream, or the body of one of its responses.
    pub(super) fn track<T>(&self, inner: T) -> Tracked<T> {
        Tracked { inner, unflushed: Arc::clone(&self.0) }
    }
}

/// A stream that resets the count, or a body that adds to it. One task polls both.
pub(super) struct Tracked<T> {
    inner: T,
    unflushed: Arc<AtomicUsize>,
}

impl<B: Body<Data = Bytes> + Unpin> Body for Tracked<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        if self.unflushed.load(Ordering::Relaxed) >= UNFLUSHED_BYTES_MAX {
            // hyper flushes next, and `poll_flush` wakes the task.
            return Poll::Pending;
        }
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(context));
        if let Some(Ok(frame)) = &frame {
            self.unflushed.fetch_add(frame.data_ref().map_or(0, Bytes::len), Ordering::Relaxed);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for Tracked<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for Tracked<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.inner).poll_flush(context))?;
        if self.unflushed.swap(0, Ordering::Relaxed) >= UNFLUSHED_BYTES_MAX {
            context.waker().wake_by_ref();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use http_body_util::Full;

    use super::*;

    #[test]
    fn a_body_waits_for_the_flush() {
        let mut context = Context::from_waker(Waker::noop());
        let unflushed = Unflushed::default();
        let mut stream = unflushed.track(tokio::io::sink());
        let [mut first, mut second] =
            [(); 2].map(|()| unflushed.track(Full::new(Bytes::from(vec![0; UNFLUSHED_BYTES_MAX]))));
        assert!(Pin::new(&mut first).poll_frame(&mut context).is_ready());
        assert!(Pin::new(&mut second).poll_frame(&mut context).is_pending());
        assert!(Pin::new(&mut stream).poll_flush(&mut context).is_ready());
        assert!(Pin::new(&mut second).poll_frame(&mut context).is_ready());
    }
}
