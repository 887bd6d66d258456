//! Reads the database of an incoming snapshot from the request body.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::runtime::Handle;
use tokio::time::timeout;

use crate::call::body_error;

/// The database of an incoming snapshot, as a stream of chunks. A truncated body yields an error.
#[derive(Debug)]
pub struct SnapshotBody {
    /// The database bytes that arrived in the same chunk as the message.
    first: Option<Bytes>,
    /// `None` after the end or an error.
    body: Option<Incoming>,
    read_timeout: Duration,
    received: Arc<AtomicU64>,
}

impl SnapshotBody {
    pub(crate) fn new(first: Bytes, body: Incoming, read_timeout: Duration) -> Self {
        let first = Some(first).filter(|first| !first.is_empty());
        Self { first, body: Some(body), read_timeout, received: Arc::default() }
    }

    /// A counter of the bytes that [`Self::next`] has returned.
    pub(crate) fn counter(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.received)
    }

    /// The next chunk; `None` at the end. Stop reading after an error.
    pub async fn next(&mut self) -> Option<io::Result<Bytes>> {
        let piece = match self.first.take() {
            Some(first) => Some(Ok(first)),
            None => next_data(self.body.as_mut()?, self.read_timeout).await,
        };
        if let Some(Ok(bytes)) = &piece {
            self.received.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        } else {
            self.body = None;
        }
        piece
    }
}

/// Closing a connection with unread data resets it, and the sender would never learn why its
/// snapshot was rejected. So the rest is discarded until the sender has seen the response and
/// disconnects, for at most one read timeout.
impl Drop for SnapshotBody {
    fn drop(&mut self) {
        let (Some(mut body), Ok(runtime)) = (self.body.take(), Handle::try_current()) else {
            return;
        };
        let discard = async move { while let Some(Ok(_)) = body.frame().await {} };
        let limit = self.read_timeout;
        runtime.spawn(async move { timeout(limit, discard).await });
    }
}

/// The next chunk of a body, or a timeout error if none arrives within `limit`.
pub(crate) async fn next_data(body: &mut Incoming, limit: Duration) -> Option<io::Result<Bytes>> {
    loop {
        let frame = match timeout(limit, body.frame()).await {
            Err(_) => return Some(Err(io::Error::new(io::ErrorKind::TimedOut, "i/o timeout"))),
            Ok(None) => return None,
            Ok(Some(Err(error))) => return Some(Err(body_error(error))),
            Ok(Some(Ok(frame))) => frame,
        };
        // Trailers are ignored.
        if let Ok(data) = frame.into_data() {
            return Some(Ok(data));
        }
    }
}
