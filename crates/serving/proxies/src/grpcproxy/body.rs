//! The body of a response that the proxy sends to a client.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Frame, SizeHint};

use super::member::ResponseBody;
use super::responses::lost;
use super::sender::Queue;

pub(super) enum Body {
    /// A complete response that the proxy has built itself.
    Own(grpc::Body),
    /// A member's response: the bytes that the proxy has already read, and the unread rest.
    Member(Option<Bytes>, ResponseBody),
    /// A stream of messages that a task of the proxy produces.
    Queue(Queue),
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.get_mut();
        match this {
            Self::Own(body) => Pin::new(body).poll_frame(context),
            Self::Queue(queue) => queue.poll_frame(context).map(|frame| frame.map(Ok)),
            Self::Member(first @ Some(_), _) => Poll::Ready(first.take().map(Frame::data).map(Ok)),
            Self::Member(None, body) => {
                let frame = std::task::ready!(Pin::new(body).poll_frame(context));
                Poll::Ready(frame.map(|frame| {
                    Ok(frame.unwrap_or_else(|error| {
                        // The connection to the member broke. Report it as grpc-go would.
                        *this = Self::Own(grpc::Body::Empty);
                        grpc::Item::End(Err(lost(&error))).into_frame()
                    }))
                }))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Own(body) => body.is_end_stream(),
            Self::Member(first, body) => first.is_none() && body.is_end_stream(),
            Self::Queue(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Own(body) => body.size_hint(),
            _ => SizeHint::default(),
        }
    }
}
