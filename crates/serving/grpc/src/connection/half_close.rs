//! Answers an HTTP/1 client that closes its sending side after the request, as `nc` does.
//!
//! Such a client cannot be distinguished from a client that has disconnected. hyper drops the
//! request immediately. Go only cancels the request's context, so `/version`, `/metrics` and
//! `/livez` are still answered. To get the same result, the end of the stream is hidden from hyper
//! for a short time while a GET or HEAD request is being answered.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use http::Method;
use tokio::time::Sleep;

/// How long a response may take after the client has closed its side. A slower response is
/// cancelled.
const GRACE: Duration = Duration::from_secs(2);

/// Counts the GET and HEAD requests that are being answered on one connection.
#[derive(Default)]
pub(super) struct Requests(Arc<()>);

/// A guard that hides the end of the stream from hyper for as long as the guard exists.
pub(super) struct Answering(#[expect(dead_code, reason = "only counted")] Arc<()>);

/// The reading side's view of [`Requests`].
pub(super) struct EndDelay {
    requests: Weak<()>,
    grace: Option<Pin<Box<Sleep>>>,
}

impl Requests {
    /// Records the start of a request. The caller must drop the guard together with the response
    /// body.
    pub(super) fn begin(&self, method: &Method) -> Option<Answering> {
        matches!(*method, Method::GET | Method::HEAD).then(|| Answering(Arc::clone(&self.0)))
    }

    pub(super) fn end_delay(&self) -> EndDelay {
        EndDelay { requests: Arc::downgrade(&self.0), grace: None }
    }
}

impl EndDelay {
    /// Called after reading the end of the stream. Returns `Ready` once the end may be reported to
    /// hyper.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        // `Requests` itself holds one reference.
        if self.requests.strong_count() <= 1 {
            return Poll::Ready(());
        }
        self.grace.get_or_insert_with(|| Box::pin(tokio::time::sleep(GRACE))).as_mut().poll(context)
    }
}
