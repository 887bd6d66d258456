//! Finishes an HTTP/1 request body that its handler has left unread.
//!
//! The next request follows that body, so hyper would close the connection after the response,
//! without telling the client. If the remaining bytes are known to be few, the server discards
//! them before it responds. Otherwise the response has `Connection: close`.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, header};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::sync::oneshot;

/// The most bytes that are discarded, the same as in Go's `net/http`.
const DISCARDED_BYTES_MAX: u64 = 256 * 1_024;

/// How long a response waits for the unread bytes to arrive.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);

/// The body of an HTTP/1 request. If it is dropped before its end, the rest goes to [`Unread`].
pub struct RequestBody {
    /// `None` after the end.
    body: Option<Incoming>,
    unread: Option<oneshot::Sender<Incoming>>,
}

/// Receives what a handler has left of a [`RequestBody`].
pub(super) struct Unread {
    rest: oneshot::Receiver<Incoming>,
    /// Whether the client waits for `100 Continue`. Reading the body would send that response.
    expects_continue: bool,
}

/// Wraps a body for its handler.
pub(super) fn track(headers: &HeaderMap, body: Incoming) -> (RequestBody, Unread) {
    let (sender, rest) = oneshot::channel();
    let unread = Unread { rest, expects_continue: headers.contains_key(header::EXPECT) };
    (RequestBody { body: Some(body), unread: Some(sender) }, unread)
}

impl Unread {
    /// Discards the rest of a dropped body. Returns false if the connection has to close instead.
    pub(super) async fn discard(mut self) -> bool {
        // The handler has read the whole body, or still reads it while it responds.
        let Ok(rest) = self.rest.try_recv() else { return true };
        let is_short = rest.size_hint().exact().is_some_and(|bytes| bytes <= DISCARDED_BYTES_MAX);
        if !is_short || self.expects_continue {
            return false;
        }
        matches!(tokio::time::timeout(DISCARD_TIMEOUT, rest.collect()).await, Ok(Ok(_)))
    }
}

impl From<Incoming> for RequestBody {
    fn from(body: Incoming) -> Self {
        Self { body: Some(body), unread: None }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(context));
        self.body.take_if(|_| frame.is_none());
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_else(|| SizeHint::with_exact(0), Incoming::size_hint)
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        let rest = self.body.take().filter(|body| !body.is_end_stream());
        if let Some((rest, unread)) = rest.zip(self.unread.take()) {
            // This fails if the response has begun, because `Unread` is gone by then.
            let _late = unread.send(rest);
        }
    }
}
