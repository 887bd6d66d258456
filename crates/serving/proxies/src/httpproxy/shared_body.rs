//! A request body that can be resent to another member without buffering, provided that none of it
//! has been read yet.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use grpc::Source;
use grpc::source::Reset;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use parking_lot::Mutex;

/// A request body whose clones all read from the same source.
#[derive(Clone)]
pub(super) struct SharedBody(Arc<Mutex<State>>);

struct State {
    body: Source,
    is_started: bool,
    failure: Option<String>,
}

impl SharedBody {
    pub(super) fn new(body: Source) -> Self {
        Self(Arc::new(Mutex::new(State { body, is_started: false, failure: None })))
    }

    pub(super) fn into_http1(self) -> net::http1::Body {
        self.map_err(Into::into).boxed_unsync()
    }

    /// Whether any part of the body has been read.
    pub(super) fn is_started(&self) -> bool {
        self.0.lock().is_started
    }

    /// The error, if reading the body from the client has failed.
    pub(super) fn failure(&self) -> Option<String> {
        self.0.lock().failure.clone()
    }
}

impl Body for SharedBody {
    type Data = Bytes;
    type Error = Reset;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Reset>>> {
        let mut state = self.0.lock();
        let frame = Pin::new(&mut state.body).poll_frame(context);
        match &frame {
            Poll::Ready(Some(Ok(_))) => state.is_started = true,
            Poll::Ready(Some(Err(error))) => state.failure = Some(error.to_string()),
            Poll::Ready(None) | Poll::Pending => {}
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.0.lock().body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.lock().body.size_hint()
    }
}
