//! Posts a snapshot: its message, then the pages of the database.
//!
//! ```text
//!  SnapshotReader ──(a thread of its own)──► channel of SNAPSHOT_PIECES_MAX ──► body ──► member
//! ```
//!
//! *Invariants.*
//! 1. The channel bounds the memory used, whatever the size of the database.
//! 2. The handler gets the result exactly once, even if the task is aborted.
//! 3. If the receiver stops reading, the request fails and the reader thread exits.
//!
//! *Contract.* `snapshot_sender.go` in `server/etcdserver/api/rafthttp` of etcd v3.7.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::go::human_bytes;
use bytes::{Bytes, BytesMut};
use futures_util::{TryStreamExt as _, stream};
use net::Url;
use net::http1::{self, Connection, FullResponse, Request};
use proto::raftpb::Message;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::call::{Call, CallError, LinkError};
use crate::codec::MessageEncoder;
use crate::event::Event;
use crate::handler::SnapshotReader;
use crate::limits;
use crate::pipeline::{post_failed, post_result};
use crate::status::{Inflight, Link, count};

/// Sends one snapshot to one member. Dropping the sender early reports a failure.
pub(crate) struct SnapshotSender {
    link: Arc<Link>,
    is_reported: bool,
}

impl Drop for SnapshotSender {
    fn drop(&mut self) {
        if !self.is_reported {
            let event = Event::info("cancelled sending a database snapshot");
            self.link.event(event.text("remote-peer-id", self.link.id));
            self.report(false);
        }
    }
}

/// How many bytes of a request body have been sent, and its total size.
struct Progress {
    taken: Arc<AtomicU64>,
    size: u64,
}

impl SnapshotSender {
    pub(crate) fn new(link: Arc<Link>) -> Self {
        Self { link, is_reported: false }
    }

    fn report(&mut self, ok: bool) {
        self.is_reported = true;
        self.link.core.handler.snapshot_sent(self.link.id, ok);
    }

    /// Sends the snapshot, and reports the result.
    pub(crate) async fn run(mut self, message: Message, database: Box<dyn SnapshotReader>) {
        let (link, started) = (Arc::clone(&self.link), Instant::now());
        let metadata = message.snapshot.as_ref().and_then(|snapshot| snapshot.metadata.as_ref());
        let index = metadata.map_or(0, |metadata| metadata.index());
        let size = database.size();
        let describe = |event: Event| {
            event
                .number("snapshot-index", index)
                .text("remote-peer-id", link.id)
                .number("bytes", size)
                .text("size", human_bytes(size))
        };
        link.event(describe(Event::info("sending database snapshot")));
        let counters = &link.counters;
        let _sending = Inflight::begin(&counters.snapshots_sending, 1);
        match link.with_url(LinkError::NoAddress, |url| post(&link, url, message, database)).await {
            Ok(()) => {
                link.activate();
                self.report(true);
                link.event(describe(Event::info("sent database snapshot")));
                count(&counters.sent_bytes, size);
                counters.snapshot_sends.lock().observe(started.elapsed());
            }
            Err(error) => {
                let event = describe(Event::warn("failed to send database snapshot"));
                link.event(event.text("error", &error));
                post_failed(&link, started, "post", "sendMsgSnap", &error);
                count(&counters.snapshot_send_failures, 1);
                self.report(false);
            }
        }
    }
}

async fn post(
    link: &Link,
    url: Url,
    message: Message,
    database: Box<dyn SnapshotReader>,
) -> Result<(), LinkError> {
    let mut connection = link.core.caller.connect(&url).await?;
    let call = Call::post("/raft/snapshot", "application/octet-stream", Bytes::new());
    let (request, progress) = open(link.core.add_headers(call, link.id), &message, database);
    post_result(link, &await_response(link, &mut connection, request, &progress).await?)
}

/// Starts a thread that reads the database, and returns the request whose body it feeds.
fn open(
    call: Call,
    message: &Message,
    mut database: Box<dyn SnapshotReader>,
) -> (Request, Progress) {
    let mut first = BytesMut::new();
    MessageEncoder.encode(message, &mut first);
    let size = database.size();
    let left = first.len() as u64 + size;
    let (send, mut pieces) = mpsc::channel(limits::SNAPSHOT_PIECES_MAX);
    let taken = Arc::new(AtomicU64::new(0));
    // The thread exits when the body is dropped or the whole database is read.
    drop(tokio::task::spawn_blocking(move || {
        if send.blocking_send(Ok(first.freeze())).is_err() {
            return;
        }
        let mut offset = 0;
        while offset < size {
            let piece = database.read_at(offset, limits::SNAPSHOT_PIECE_BYTES).and_then(|piece| {
                let is_good = !piece.is_empty() && piece.len() as u64 <= size - offset;
                let bad = || io::Error::other("the size of the database changed while it was sent");
                if is_good { Ok(piece) } else { Err(bad()) }
            });
            offset += piece.as_ref().map_or(size, |piece| piece.len() as u64);
            if send.blocking_send(piece).is_err() {
                return;
            }
        }
    }));
    let progress = Progress { taken: Arc::clone(&taken), size: left };
    let pieces =
        stream::poll_fn(move |context| pieces.poll_recv(context)).inspect_ok(move |piece| {
            taken.fetch_add(piece.len() as u64, Ordering::Relaxed);
        });
    (http1::streamed(Request::from(call).into_parts().0, left, pieces), progress)
}

/// Waits for the response, and fails if the receiver stops reading or takes too long to save.
async fn await_response(
    link: &Link,
    connection: &mut Connection,
    request: Request,
    progress: &Progress,
) -> Result<FullResponse, LinkError> {
    let mut exchange = std::pin::pin!(connection.request(request, limits::ERROR_BODY_BYTES_MAX));
    let begun = Instant::now();
    let (mut seen, mut since, mut reported) = (0, begun, begun);
    loop {
        tokio::select! {
            response = &mut exchange => return Ok(response.map_err(CallError::from)?),
            () = sleep(limits::SNAPSHOT_PROGRESS_INTERVAL) => {}
        }
        let taken = progress.taken.load(Ordering::Relaxed);
        if reported.elapsed() >= limits::SNAPSHOT_REPORT_INTERVAL {
            reported = Instant::now();
            let event =
                Event::info("snapshot transfer in progress").text("remote-peer-id", link.id);
            link.event(event.number("sent-bytes", taken).number("total-bytes", progress.size));
        }
        let timeout = limits::SNAPSHOT_RESPONSE_TIMEOUT + (since - begun);
        if taken != seen {
            (seen, since) = (taken, Instant::now());
        } else if seen < progress.size && since.elapsed() > limits::SNAPSHOT_STALL_MAX {
            return Err(LinkError::Stalled);
        } else if since.elapsed() > timeout {
            return Err(CallError::Timeout(timeout).into());
        }
    }
}
