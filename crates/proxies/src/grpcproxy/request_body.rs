//! The body of a call to a member.

use std::convert::Infallible;

use bytes::Bytes;
use http_body::Frame;
use http_body_util::{Either, Full, StreamBody};
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::adapters::Map;
use tokio_stream::wrappers::ReceiverStream;

/// A single framed message, or a stream of framed messages.
pub(super) type RequestBody = Either<Full<Bytes>, StreamBody<Map<ReceiverStream<Bytes>, ToFrame>>>;
type ToFrame = fn(Bytes) -> Result<Frame<Bytes>, Infallible>;

pub(super) fn unary(framed: Bytes) -> RequestBody {
    Either::Left(Full::new(framed))
}

pub(super) fn stream(framed: mpsc::Receiver<Bytes>) -> RequestBody {
    let to_frame: ToFrame = |bytes| Ok(Frame::data(bytes));
    Either::Right(StreamBody::new(ReceiverStream::new(framed).map(to_frame)))
}

/// Copies a body so that its call can be retried. Returns `None` for a stream.
pub(super) fn try_clone(body: &RequestBody) -> Option<RequestBody> {
    let Either::Left(message) = body else { return None };
    Some(Either::Left(message.clone()))
}
