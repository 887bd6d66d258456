//! The sending side of a streaming call. It is independent of the rest of the call, so that
//! requests can be handled while sending waits for the client.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use grpc::encoded::EncodedResponse;
use grpc::wire::{self, Encoding};
use grpc::{Item, Status};
use node::requests::{Code, Rejected};
use tokio::sync::{mpsc, watch};

use crate::core::Phase;
use crate::pipeline::Pipeline;

/// The number of items that may be queued for the connection. An item holds one message or a batch
/// of small messages.
const ITEMS_MAX: usize = 4;

/// Small messages are batched up to this size. The size is small because thousands of stalled
/// watchers may each hold a few batches.
pub(super) const ITEM_BYTES: usize = 16 * 1024;

/// Batches the messages of a stream and queues them for the connection.
pub(super) struct Output {
    pipeline: Pipeline,
    wants_leader: bool,
    encoding: Encoding,
    /// Whether the gateway sends each message as an HTTP chunk.
    pub(super) is_chunked: bool,
    items: mpsc::Sender<Item>,
    gathered: BytesMut,
    /// Whether only part of the current message has been sent.
    is_in_message: bool,
    leaderless: watch::Receiver<u64>,
    phase: watch::Receiver<Phase>,
    /// The phase of a shutdown that interrupts the stream, if any does.
    ends_at: Option<Phase>,
}

impl Output {
    pub(super) fn new(
        pipeline: Pipeline,
        wants_leader: bool,
        encoding: Encoding,
        is_chunked: bool,
    ) -> (Self, mpsc::Receiver<Item>) {
        let (items, receiver) = mpsc::channel(ITEMS_MAX);
        let mut leaderless = pipeline.leaderless();
        leaderless.mark_unchanged();
        let phase = pipeline.phase();
        let output = Self {
            pipeline,
            wants_leader,
            encoding,
            is_chunked,
            items,
            gathered: BytesMut::new(),
            is_in_message: false,
            leaderless,
            phase,
            ends_at: Some(Phase::WindingDown),
        };
        (output, receiver)
    }

    /// Lets a finite stream continue during shutdown, for as long as a unary request may.
    pub(super) fn continue_during_shutdown(&mut self) {
        self.ends_at = None;
    }

    /// Lets the handler end the stream itself when the server stops. The returned future tells it
    /// to do so. A handler that takes too long is still interrupted.
    pub(super) fn wind_down_at_stop(&mut self) -> impl Future<Output = ()> + use<> {
        self.ends_at = Some(Phase::Aborting);
        let mut phase = self.phase.clone();
        async move { Phase::WindingDown.reached(&mut phase).await }
    }

    /// Adds an already framed message. The next [`Self::flush`] sends it at the latest.
    pub(super) async fn push(&mut self, framed: Bytes) -> Result<(), Status> {
        match self.encoding {
            Encoding::Identity => self.push_bytes(framed).await,
            Encoding::Gzip => self.push_compressed([framed].into()).await,
        }
    }

    /// Compresses and adds a framed message that is given in pieces.
    async fn push_compressed(&mut self, pieces: VecDeque<Bytes>) -> Result<(), Status> {
        for piece in super::compression::compress(&self.pipeline, pieces).await? {
            self.push_bytes(piece).await?;
        }
        Ok(())
    }

    /// Adds bytes to the output. Short data is batched, and long data is sent without a copy.
    pub(super) async fn push_bytes(&mut self, bytes: Bytes) -> Result<(), Status> {
        if bytes.len() < ITEM_BYTES / 2 {
            self.gather(&bytes);
            if self.gathered.len() < ITEM_BYTES {
                return Ok(());
            }
            return self.flush().await;
        }
        self.flush().await?;
        self.send(Item::Message(bytes)).await
    }

    /// Appends bytes to the current batch. The buffer starts at the size of one message, and grows
    /// to the full batch size for a second message.
    fn gather(&mut self, bytes: &[u8]) {
        let length = self.gathered.len() + bytes.len();
        if length > self.gathered.capacity() {
            let wanted = if self.gathered.is_empty() { length } else { length.max(ITEM_BYTES) };
            let before = std::mem::replace(&mut self.gathered, BytesMut::with_capacity(wanted));
            self.gathered.extend_from_slice(&before);
        }
        self.gathered.extend_from_slice(bytes);
    }

    /// Compresses and sends a message of `length` bytes that consists of these parts.
    pub(super) async fn push_compressed_parts(
        &mut self,
        length: usize,
        parts: impl Iterator<Item = Result<Bytes, Status>>,
    ) -> Result<(), Status> {
        let mut prefix = BytesMut::with_capacity(wire::PREFIX);
        wire::put_prefix(&mut prefix, 0, length);
        let pieces: Result<_, _> = std::iter::once(Ok(prefix.freeze())).chain(parts).collect();
        self.push_compressed(pieces?).await?;
        self.flush().await
    }

    /// Starts an uncompressed message of `length` bytes, which the caller then pushes in parts.
    pub(super) async fn begin_message(&mut self, length: usize) -> Result<(), Status> {
        self.flush().await?;
        wire::put_prefix(&mut self.gathered, 0, length);
        self.is_in_message = true;
        Ok(())
    }

    /// Sends the rest of a message whose parts have all been pushed.
    pub(super) async fn end_message(&mut self) -> Result<(), Status> {
        self.flush().await?;
        self.is_in_message = false;
        Ok(())
    }

    /// Sends part of a message; the output must have been flushed before. If this future is dropped
    /// while it waits, the part has not been sent.
    pub(super) async fn send_block(&mut self, block: Bytes) -> Result<(), Status> {
        self.send(Item::Message(block)).await
    }

    /// Sends the current batch.
    pub(super) async fn flush(&mut self) -> Result<(), Status> {
        if self.gathered.is_empty() {
            return Ok(());
        }
        let bytes = self.gathered.split().freeze();
        self.send(Item::Message(bytes)).await
    }

    /// Sends a complete response without batching.
    pub(super) async fn respond(&mut self, response: EncodedResponse) -> Result<(), Status> {
        match response {
            EncodedResponse::Single(framed) => {
                self.push(framed).await?;
                self.flush().await
            }
            EncodedResponse::Pieces(pieces) if self.encoding == Encoding::Gzip => {
                self.push_compressed(pieces).await?;
                self.flush().await
            }
            EncodedResponse::Pieces(pieces) => {
                for piece in pieces {
                    self.send(Item::Message(piece)).await?;
                }
                Ok(())
            }
            EncodedResponse::Long { mut blocks, .. } => loop {
                match blocks.next().await {
                    Item::End(ended) => {
                        self.is_in_message = false;
                        return ended;
                    }
                    Item::Cut(status) => return Err(status),
                    block => self.send(block).await?,
                }
                self.is_in_message = true;
            },
        }
    }

    async fn send(&mut self, item: Item) -> Result<(), Status> {
        let (items, leaderless, phase) =
            (&self.items, &mut self.leaderless, self.ends_at.zip(Some(&mut self.phase)));
        let wants_leader = self.wants_leader;
        tokio::select! {
            biased;
            sent = items.send(item) => sent.map_err(|_| Rejected::Canceled.into()),
            status = interrupted(leaderless, phase, wants_leader) => Err(status),
        }
    }

    /// Waits for an external reason to end the stream: the client disconnects, the server shuts
    /// down, or the leader is lost and the client requires a leader.
    pub(super) async fn interrupted(&mut self) -> Status {
        let wants_leader = self.wants_leader;
        let (items, leaderless, phase) =
            (&self.items, &mut self.leaderless, self.ends_at.zip(Some(&mut self.phase)));
        tokio::select! {
            () = items.closed() => Rejected::Canceled.into(),
            status = interrupted(leaderless, phase, wants_leader) => status,
        }
    }

    /// Returns a handle for waiting until the output queue has room or is empty.
    pub(super) fn sender(&self) -> StreamSender {
        StreamSender(self.items.clone())
    }

    /// Ends the stream with a status.
    pub(super) async fn end(mut self, ended: Result<(), Status>) {
        // Send the current batch before the status.
        if !self.gathered.is_empty() {
            let bytes = self.gathered.split().freeze();
            drop(self.items.send(Item::Message(bytes)).await);
        }
        let end = match ended {
            Err(status) if self.is_in_message => Item::Cut(status),
            ended => Item::End(ended),
        };
        drop(self.items.send(end).await);
    }

    /// The compression that the client requested.
    pub(super) fn encoding(&self) -> Encoding {
        self.encoding
    }
}

/// A handle to wait for room in an [`Output`].
pub(super) struct StreamSender(mpsc::Sender<Item>);

impl StreamSender {
    /// Waits until the output queue is empty. Never returns if the connection is closed.
    pub(super) async fn drained(&self) {
        self.wait_for_room(ITEMS_MAX).await;
    }

    /// Waits until the output queue has room for an item. Never returns if the connection is
    /// closed.
    pub(super) async fn has_room(&self) {
        self.wait_for_room(1).await;
    }

    async fn wait_for_room(&self, items: usize) {
        if self.0.reserve_many(items).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

async fn interrupted(
    leaderless: &mut watch::Receiver<u64>,
    phase: Option<(Phase, &mut watch::Receiver<Phase>)>,
    wants_leader: bool,
) -> Status {
    let leader_lost = async {
        // A dropped sender means that the server is shutting down, which `phase` reports.
        if !wants_leader || leaderless.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    };
    let stopping = async {
        match phase {
            Some((ends_at, current)) => ends_at.reached(current).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        () = leader_lost => Rejected::NoLeader.into(),
        () = stopping => stopped(),
    }
}

/// The status of a stream that a shutdown ends. Its code makes clients resume on another member.
pub(super) fn stopped() -> Status {
    Status::new(Code::Unavailable, "etcdserver: server stopped")
}
