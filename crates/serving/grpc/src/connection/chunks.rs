//! Lets the body of an HTTP/1.1 response write its own chunk framing.
//!
//! hyper makes one chunk of each buffer, so it cannot send a chunk that is too long for memory. The
//! data of such a body bypasses hyper, which writes only the headers and the final, empty chunk.
//!
//! *Invariants.* The data is written when hyper flushes the stream, and so after all that hyper has
//! buffered. hyper learns of the end of the body only after the data is written.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use http_body::{Body, Frame};
use parking_lot::Mutex;
use tokio::io::AsyncWrite;

/// A body is not polled while this many of its bytes are unwritten.
const UNWRITTEN_BYTES_MAX: usize = 32 * 1_024;

/// A response extension that marks a body whose data includes the chunk framing. It is valid only
/// for a body of unknown length that answers an HTTP/1.1 request.
#[derive(Debug, Clone, Copy)]
pub struct OwnChunks;

/// The data that waits for the next flush of a connection.
#[derive(Clone, Default)]
pub(super) struct Bypass(Arc<Mutex<BytesMut>>);

impl Bypass {
    /// Writes all data, and then wakes the task so that the body is polled again.
    pub(super) fn poll_write(
        &self,
        mut stream: Pin<&mut impl AsyncWrite>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let mut data = self.0.lock();
        while !data.is_empty() {
            match ready!(stream.as_mut().poll_write(context, &data))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count if count < data.len() => data.advance(count),
                _ => {
                    // An idle stream keeps no buffer.
                    *data = BytesMut::new();
                    context.waker().wake_by_ref();
                }
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Wraps a body that is marked with [`OwnChunks`].
    pub(super) fn body<B>(&self, inner: B) -> BypassingBody<B> {
        BypassingBody { inner: Some(inner), trailers: None, bypass: self.clone() }
    }
}

/// A body that gives its data to a [`Bypass`], and yields only its end.
pub(super) struct BypassingBody<B> {
    /// The wrapped body, until it has ended.
    inner: Option<B>,
    trailers: Option<Frame<Bytes>>,
    bypass: Bypass,
}

impl<B: Body<Data = Bytes> + Unpin> Body for BypassingBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = self.get_mut();
        let mut unwritten = this.bypass.0.lock();
        while unwritten.len() < UNWRITTEN_BYTES_MAX
            && let Some(inner) = &mut this.inner
        {
            match ready!(Pin::new(inner).poll_frame(context)).transpose()?.map(Frame::into_data) {
                Some(Ok(data)) => unwritten.extend_from_slice(&data),
                end => (this.inner, this.trailers) = (None, end.and_then(Result::err)),
            }
        }
        // hyper flushes next, and `Bypass::poll_write` wakes the task.
        if unwritten.is_empty() { Poll::Ready(this.trailers.take().map(Ok)) } else { Poll::Pending }
    }
}
