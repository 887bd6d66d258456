//! Wraps the stream and the response bodies of an HTTP/1 connection, so that each can depend on the
//! other's progress.
//!
//! hyper has a single limit for both the request headers and its write buffer. Headers may be as
//! large as in Go, so that limit is too high for writes, and a body must hold back its own data
//! until the stream has been flushed. The stream in turn hides its end while a response is in
//! progress: see `half_close`.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::chunks::Bypass;
use super::half_close::{Answering, EndDelay};

/// A body yields no more data while this many bytes are unflushed.
const UNFLUSHED_BYTES_MAX: usize = 128 * 1_024;

/// The maximum size of one read. Without this cap, hyper doubles a connection's buffer whenever a
/// read fills it, up to the 1 MiB limit for request headers.
const READ_BYTES_MAX: usize = 32 * 1_024;

/// Counts the body bytes that were given to hyper since the connection was last flushed.
#[derive(Clone, Default)]
pub(super) struct Unflushed(Arc<AtomicUsize>);

impl Unflushed {
    pub(super) fn stream<I>(
        &self,
        first: Bytes,
        inner: I,
        end_delay: EndDelay,
        bypass: Bypass,
    ) -> TrackedStream<I> {
        TrackedStream { first, inner, unflushed: Arc::clone(&self.0), end_delay, bypass }
    }

    pub(super) fn body<B>(&self, inner: B, answering: Option<Answering>) -> TrackedBody<B> {
        TrackedBody { inner, unflushed: Arc::clone(&self.0), _answering: answering }
    }
}

/// A stream that resets the count of unflushed bytes on each flush. The same task polls the stream
/// and the bodies.
pub(super) struct TrackedStream<I> {
    /// The bytes that protocol detection has read, which are returned before those of `inner`.
    first: Bytes,
    inner: I,
    unflushed: Arc<AtomicUsize>,
    end_delay: EndDelay,
    bypass: Bypass,
}

/// A response body that adds its data to the count of unflushed bytes.
pub(super) struct TrackedBody<B> {
    inner: B,
    unflushed: Arc<AtomicUsize>,
    _answering: Option<Answering>,
}

type BodyError = Box<dyn std::error::Error + Send + Sync>;

impl<B: Body<Data = Bytes, Error: Into<BodyError>> + Unpin> Body for TrackedBody<B> {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if self.unflushed.load(Ordering::Relaxed) >= UNFLUSHED_BYTES_MAX {
            // hyper flushes next, and `poll_flush` wakes the task.
            return Poll::Pending;
        }
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(context));
        if let Some(Ok(frame)) = &frame {
            // HTTP/1 cannot reset a stream, so return an error, which closes the connection
            // mid-body.
            if frame.trailers_ref().and_then(crate::status::reset_reason).is_some() {
                return Poll::Ready(Some(Err("the response was cut off".into())));
            }
            self.unflushed.fetch_add(frame.data_ref().map_or(0, Bytes::len), Ordering::Relaxed);
        }
        Poll::Ready(frame.map(|frame| frame.map_err(Into::into)))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

impl<I> TrackedStream<I> {
    pub(super) fn into_inner(self) -> I {
        self.inner
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for TrackedStream<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.first.is_empty() {
            let count = self.first.len().min(buffer.remaining());
            buffer.put_slice(&self.first.split_to(count));
            return Poll::Ready(Ok(()));
        }
        let room = buffer.remaining().min(READ_BYTES_MAX);
        let mut part = ReadBuf::new(buffer.initialize_unfilled_to(room));
        ready!(Pin::new(&mut self.inner).poll_read(context, &mut part))?;
        let count = part.filled().len();
        if room > 0 && count == 0 {
            ready!(self.end_delay.poll(context));
        }
        buffer.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for TrackedStream<I> {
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
        let Self { inner, bypass, .. } = &mut *self;
        ready!(bypass.poll_write(Pin::new(inner), context))?;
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
    use crate::connection::half_close::Requests;

    #[test]
    fn a_body_waits_for_the_flush() {
        let mut context = Context::from_waker(Waker::noop());
        let unflushed = Unflushed::default();
        let mut stream = unflushed.stream(
            Bytes::new(),
            tokio::io::sink(),
            Requests::default().end_delay(),
            Bypass::default(),
        );
        let [mut first, mut second] = [(); 2]
            .map(|()| unflushed.body(Full::new(Bytes::from(vec![0; UNFLUSHED_BYTES_MAX])), None));
        assert!(Pin::new(&mut first).poll_frame(&mut context).is_ready());
        assert!(Pin::new(&mut second).poll_frame(&mut context).is_pending());
        assert!(Pin::new(&mut stream).poll_flush(&mut context).is_ready());
        assert!(Pin::new(&mut second).poll_frame(&mut context).is_ready());
    }
}
