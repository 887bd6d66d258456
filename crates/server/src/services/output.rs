//! The sending side of a streaming call. It needs nothing else of the call, so requests can be
//! handled while it waits for the client.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use grpc::encoded::EncodedResponse;
use grpc::wire::{self, Encoding};
use grpc::{Item, Status};
use node::requests::{Code, Rejected};
use tokio::sync::{mpsc, watch};

use crate::core::Phase;
use crate::pipeline::Pipeline;

/// Items that may wait for the connection. Each holds one message, or small ones together.
const ITEMS_MAX: usize = 4;

/// Small messages are sent together up to this many bytes. Thousands of watchers may have stopped
/// to read, and each of them holds a few of these.
pub(super) const ITEM_BYTES: usize = 16 * 1024;

/// The messages of a stream on their way to the connection.
pub(super) struct Output {
    pipeline: Pipeline,
    wants_leader: bool,
    encoding: Encoding,
    items: mpsc::Sender<Item>,
    gathered: BytesMut,
    /// Only a part of the last message has been sent.
    is_in_message: bool,
    leaderless: watch::Receiver<u64>,
    phase: watch::Receiver<Phase>,
    ends_at_stop: bool,
}

impl Output {
    pub(super) fn new(
        pipeline: Pipeline,
        wants_leader: bool,
        encoding: Encoding,
    ) -> (Self, mpsc::Receiver<Item>) {
        let (items, receiver) = mpsc::channel(ITEMS_MAX);
        let mut leaderless = pipeline.leaderless();
        leaderless.mark_unchanged();
        let phase = pipeline.phase();
        let gathered = BytesMut::new();
        (
            Self {
                pipeline,
                wants_leader,
                encoding,
                items,
                gathered,
                is_in_message: false,
                leaderless,
                phase,
                ends_at_stop: true,
            },
            receiver,
        )
    }

    /// For a stream that ends by itself: at a stop it gets as much time as a unary request.
    pub(super) fn outlast_stop(&mut self) {
        self.ends_at_stop = false;
    }

    /// Adds a message that is framed already; it is sent by the next [`Self::flush`].
    pub(super) async fn push(&mut self, framed: Bytes) -> Result<(), Status> {
        match self.encoding {
            Encoding::Identity => self.push_bytes(framed).await,
            Encoding::Gzip => self.push_compressed([framed].into()).await,
        }
    }

    /// Adds a framed message that is in pieces.
    async fn push_compressed(&mut self, pieces: VecDeque<Bytes>) -> Result<(), Status> {
        for piece in super::compression::compress(&self.pipeline, pieces).await? {
            self.push_bytes(piece).await?;
        }
        Ok(())
    }

    /// Adds few bytes to the next item; many are an item, and are not copied.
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

    /// Adds bytes to the next item. Its buffer is as long as one message, or as an item may be.
    fn gather(&mut self, bytes: &[u8]) {
        let length = self.gathered.len() + bytes.len();
        if length > self.gathered.capacity() {
            let wanted = if self.gathered.is_empty() { length } else { length.max(ITEM_BYTES) };
            let before = std::mem::replace(&mut self.gathered, BytesMut::with_capacity(wanted));
            self.gathered.extend_from_slice(&before);
        }
        self.gathered.extend_from_slice(bytes);
    }

    /// Compresses and sends a message of `length` bytes that has these parts.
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

    /// Sends a part of a message, after a flush. If this is dropped while it waits, the part has
    /// not been sent.
    pub(super) async fn send_block(&mut self, block: Bytes) -> Result<(), Status> {
        self.send(Item::Message(block)).await
    }

    /// Sends what was added.
    pub(super) async fn flush(&mut self) -> Result<(), Status> {
        if self.gathered.is_empty() {
            return Ok(());
        }
        let bytes = self.gathered.split().freeze();
        self.send(Item::Message(bytes)).await
    }

    /// Sends a response now.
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
            (&self.items, &mut self.leaderless, self.ends_at_stop.then_some(&mut self.phase));
        let wants_leader = self.wants_leader;
        tokio::select! {
            biased;
            sent = items.send(item) => sent.map_err(|_| Rejected::Canceled.into()),
            status = interrupted(leaderless, phase, wants_leader) => Err(status),
        }
    }

    /// Waits for an external reason to end the stream: the client is gone, the process stops, or
    /// the leader is lost and the client requires one.
    pub(super) async fn interrupted(&mut self) -> Status {
        let wants_leader = self.wants_leader;
        let (items, leaderless, phase) =
            (&self.items, &mut self.leaderless, self.ends_at_stop.then_some(&mut self.phase));
        tokio::select! {
            () = items.closed() => Rejected::Canceled.into(),
            status = interrupted(leaderless, phase, wants_leader) => status,
        }
    }

    /// The sending end, to wait until the connection has taken everything.
    pub(super) fn sender(&self) -> StreamSender {
        StreamSender(self.items.clone())
    }

    /// Ends the stream with a status.
    pub(super) async fn end(mut self, ended: Result<(), Status>) {
        // What was added is sent before the end.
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

    /// The compression that the client has asked for.
    pub(super) fn encoding(&self) -> Encoding {
        self.encoding
    }
}

/// A handle to wait for room in an [`Output`].
pub(super) struct StreamSender(mpsc::Sender<Item>);

impl StreamSender {
    /// Waits until nothing is left that was sent; forever if the connection is gone.
    pub(super) async fn drained(&self) {
        self.wait_for_room(ITEMS_MAX).await;
    }

    /// Waits until an item can be sent at once; forever if the connection is gone.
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
    phase: Option<&mut watch::Receiver<Phase>>,
    wants_leader: bool,
) -> Status {
    let leader_lost = async {
        // A dropped sender means that the process stops, which `phase` reports.
        if !wants_leader || leaderless.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    };
    let stopping = async {
        match phase {
            Some(phase) => drop(phase.wait_for(|phase| *phase == Phase::Stopping).await),
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        () = leader_lost => Rejected::NoLeader.into(),
        () = stopping => Status::new(Code::Unavailable, "etcdserver: server stopped"),
    }
}
