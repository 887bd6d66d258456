//! The body of a response: of the proxy itself, of a member, or a stream that is served here.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Frame, SizeHint};

use super::connection::ResponseBody;
use super::responses::lost;
use super::sender::Queue;

/// A response body.
pub(super) enum Body {
    /// Of the proxy itself.
    Own(grpc::Body),
    /// Of a member.
    Member(ResponseBody),
    /// Of a member, after its beginning was read.
    Resumed(Bytes, ResponseBody),
    /// Of a stream that is served here.
    Queue(Queue),
    /// Complete.
    Ended,
}

impl From<grpc::Body> for Body {
    fn from(body: grpc::Body) -> Self {
        Self::Own(body)
    }
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.get_mut();
        if let Self::Resumed(..) = this
            && let Self::Resumed(first, rest) = std::mem::replace(this, Self::Ended)
        {
            *this = Self::Member(rest);
            return Poll::Ready(Some(Ok(Frame::data(first))));
        }
        match this {
            Self::Own(body) => Pin::new(body).poll_frame(context),
            Self::Queue(queue) => queue.poll_frame(context).map(|frame| frame.map(Ok)),
            Self::Member(body) => {
                let frame = std::task::ready!(Pin::new(body).poll_frame(context));
                Poll::Ready(frame.map(|frame| {
                    Ok(frame.unwrap_or_else(|error| {
                        // The connection to the member is lost: the client gets the status of
                        // gRPC's own library.
                        *this = Self::Ended;
                        let mut trailers = HeaderMap::with_capacity(2);
                        lost(&error).put(&mut trailers);
                        Frame::trailers(trailers)
                    }))
                }))
            }
            Self::Resumed(..) | Self::Ended => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Own(body) => body.is_end_stream(),
            Self::Member(body) => body.is_end_stream(),
            Self::Resumed(..) | Self::Queue(_) => false,
            Self::Ended => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Own(body) => body.size_hint(),
            _ => SizeHint::default(),
        }
    }
}
