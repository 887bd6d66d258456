//! The source of a request body: a connection, or the gateway in this process.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use tokio::sync::mpsc;

use crate::connection::http2::Inbox;
use crate::connection::unread::RequestBody;

/// The most bytes that [`Source::drain`] discards, and the longest time that it waits.
const DRAIN_BYTES_MAX: usize = 64 * 1_024;
const DRAIN_TIME_MAX: Duration = Duration::from_secs(1);

/// The body of a request.
pub enum Source {
    /// A body that arrives on an HTTP/1 connection.
    Connection(RequestBody),
    /// A body that is still arriving on an HTTP/2 connection.
    Http2(Inbox),
    /// A body that was complete before the handler started.
    Unary(Bytes),
    /// A body that a task in this process produces.
    Stream(mpsc::Receiver<Bytes>),
}

/// The client has reset the stream or closed the connection.
#[derive(Debug, thiserror::Error)]
#[error("the client cancelled the request")]
pub struct Reset;

impl Source {
    /// Returns the next bytes of the body, or `None` at its end. This method is cancel safe.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Reset> {
        poll_fn(|context| self.poll_next(context)).await.transpose()
    }

    /// Discards the rest of an HTTP/2 body, up to a size and time limit. An earlier response would
    /// reset the stream, and hide malformed frames. HTTP/1 connections discard a body themselves.
    pub async fn drain(&mut self) {
        if !matches!(self, Self::Http2(_)) {
            return;
        }
        let mut left = DRAIN_BYTES_MAX;
        let reading = async {
            while let Ok(Some(data)) = self.next().await
                && data.len() < left
            {
                left -= data.len();
            }
        };
        let _late = tokio::time::timeout(DRAIN_TIME_MAX, reading).await;
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, Reset>>> {
        match self {
            Self::Connection(body) => loop {
                let Some(frame) = ready!(Pin::new(&mut *body).poll_frame(context)) else {
                    return Poll::Ready(None);
                };
                match frame.map(Frame::into_data) {
                    Ok(Ok(data)) => return Poll::Ready(Some(Ok(data))),
                    Ok(Err(_trailers)) => {}
                    Err(_) => return Poll::Ready(Some(Err(Reset))),
                }
            },
            Self::Http2(inbox) => inbox.poll_next(context),
            Self::Unary(bytes) => {
                let bytes = Some(std::mem::take(bytes)).filter(|left| !left.is_empty());
                Poll::Ready(bytes.map(Ok))
            }
            Self::Stream(messages) => messages.poll_recv(context).map(|message| message.map(Ok)),
        }
    }
}

impl Body for Source {
    type Data = Bytes;
    type Error = Reset;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Reset>>> {
        self.get_mut().poll_next(context).map(|data| data.map(|data| data.map(Frame::data)))
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Connection(body) => body.is_end_stream(),
            Self::Unary(bytes) => bytes.is_empty(),
            Self::Http2(_) | Self::Stream(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Connection(body) => body.size_hint(),
            Self::Unary(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Self::Http2(_) | Self::Stream(_) => SizeHint::default(),
        }
    }
}

impl From<Incoming> for Source {
    fn from(body: Incoming) -> Self {
        Self::Connection(body.into())
    }
}
