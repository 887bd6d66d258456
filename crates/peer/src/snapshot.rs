//! Reads the database of an incoming snapshot from the request body.

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_body::Body as _;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::time::timeout;

use crate::call::body_error;

/// The database of an incoming snapshot, as a stream of chunks. A truncated body yields an error.
pub struct SnapshotBody {
    /// The database bytes that arrived in the same chunk as the message.
    first: Option<Bytes>,
    source: Source,
    received: Arc<AtomicU64>,
}

enum Source {
    /// The request body, and the read timeout.
    Network(Incoming, Duration),
    Pieces(VecDeque<io::Result<Bytes>>),
}

impl SnapshotBody {
    pub(crate) fn new(first: Bytes, body: Incoming, timeout: Duration) -> Self {
        let first = Some(first).filter(|first| !first.is_empty());
        Self::of(first, Source::Network(body, timeout))
    }

    /// A snapshot in memory, for tests of handlers.
    pub fn from_pieces(pieces: impl IntoIterator<Item = io::Result<Bytes>>) -> Self {
        Self::of(None, Source::Pieces(pieces.into_iter().collect()))
    }

    fn of(first: Option<Bytes>, source: Source) -> Self {
        Self { first, source, received: Arc::default() }
    }

    /// A counter of the bytes that [`Self::next`] has returned.
    pub(crate) fn counter(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.received)
    }

    /// How many bytes are still to come, if the sender has sent a length.
    pub fn remaining(&self) -> Option<u64> {
        let first = self.first.as_ref().map_or(0, |first| first.len() as u64);
        let rest = match &self.source {
            Source::Network(body, _) => body.size_hint().exact()?,
            Source::Pieces(_) => return None,
        };
        Some(first + rest)
    }

    /// The next chunk; `None` at the end. Stop reading after an error.
    pub async fn next(&mut self) -> Option<io::Result<Bytes>> {
        let piece = match self.first.take() {
            Some(first) => Ok(first),
            None => match &mut self.source {
                Source::Pieces(pieces) => pieces.pop_front()?,
                Source::Network(body, timeout) => next_data(body, *timeout).await?,
            },
        };
        if let Ok(bytes) = &piece {
            self.received.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        }
        Some(piece)
    }
}

/// The next chunk of a body, or a timeout error if none arrives within `limit`.
pub(crate) async fn next_data(body: &mut Incoming, limit: Duration) -> Option<io::Result<Bytes>> {
    loop {
        let frame = match timeout(limit, body.frame()).await {
            Err(_) => return Some(Err(io::Error::new(io::ErrorKind::TimedOut, "i/o timeout"))),
            Ok(None) => return None,
            Ok(Some(Err(error))) => return Some(Err(body_error(&error))),
            Ok(Some(Ok(frame))) => frame,
        };
        // Trailers are ignored.
        if let Ok(data) = frame.into_data() {
            return Some(Ok(data));
        }
    }
}

impl fmt::Debug for SnapshotBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotBody").field("remaining", &self.remaining()).finish()
    }
}
