//! The body of a response: plain HTTP, a single gRPC message, or a stream of messages.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Frame, SizeHint};
use tokio::sync::mpsc;

use super::status::ok_trailers;
use crate::blocks::BlockReceiver;
use crate::item::Item;
use crate::text::Text;

/// A response body.
pub enum Body {
    /// No body. For gRPC, the status is in the headers.
    Empty,
    /// The body of a plain HTTP response.
    Plain(Bytes),
    /// The body of a plain HTTP response, followed by trailers. It is sent without
    /// `content-length`.
    Trailed(Option<Bytes>, HeaderMap),
    /// The text of `/metrics`, which may be revoked while it is being sent.
    Text(Text),
    /// One gRPC message in one piece, followed by a success status.
    Message(Bytes),
    /// One gRPC message in several pieces, followed by a success status.
    Chunks(VecDeque<Bytes>),
    /// One gRPC message that is produced while it is sent, followed by the call's status.
    Long(BlockReceiver),
    /// Only the trailers that report success remain to be sent.
    Trailers,
    /// A stream of messages that a task produces.
    Stream(mpsc::Receiver<Item>),
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let this = self.get_mut();
        let (frame, next) = match std::mem::replace(this, Self::Empty) {
            Self::Empty => return Poll::Ready(None),
            Self::Plain(bytes) => (Frame::data(bytes), Self::Empty),
            Self::Trailed(Some(bytes), rest) => (Frame::data(bytes), Self::Trailed(None, rest)),
            Self::Trailed(None, rest) if rest.is_empty() => return Poll::Ready(None),
            Self::Trailed(None, rest) => (Frame::trailers(rest), Self::Empty),
            Self::Text(mut text) => match text.next_piece() {
                Some(piece) => (Frame::data(piece), Self::Text(text)),
                None => return Poll::Ready(None),
            },
            Self::Message(bytes) => (Frame::data(bytes), Self::Trailers),
            Self::Chunks(mut chunks) => match chunks.pop_front() {
                Some(chunk) => (Frame::data(chunk), Self::Chunks(chunks)),
                None => (Frame::trailers(ok_trailers()), Self::Empty),
            },
            Self::Long(mut blocks) => match blocks.poll_next(context) {
                Poll::Ready(Item::Message(block)) => (Frame::data(block), Self::Long(blocks)),
                Poll::Ready(end) => (end.into_frame(), Self::Empty),
                Poll::Pending => {
                    *this = Self::Long(blocks);
                    return Poll::Pending;
                }
            },
            Self::Trailers => (Frame::trailers(ok_trailers()), Self::Empty),
            Self::Stream(mut items) => {
                let Poll::Ready(item) = items.poll_recv(context) else {
                    *this = Self::Stream(items);
                    return Poll::Pending;
                };
                match item {
                    Some(Item::Message(bytes)) => (Frame::data(bytes), Self::Stream(items)),
                    Some(end) => (end.into_frame(), Self::Empty),
                    // The producing task ended without a status, so the body ends without trailers.
                    None => return Poll::Ready(None),
                }
            }
        };
        *this = next;
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Empty)
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Empty => SizeHint::with_exact(0),
            Self::Plain(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Self::Text(text) => SizeHint::with_exact(text.left() as u64),
            _ => SizeHint::default(),
        }
    }
}
