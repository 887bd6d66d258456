//! The sending side of a streaming call. It is independent of the rest of the call, so that
//! requests can be handled while sending waits for the client.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use grpc::encoded::EncodedResponse;
use grpc::wire::Encoding;
use grpc::{Item, Status};
use node::requests::Rejected;
use tokio::sync::{mpsc, watch};

use super::call::Call;
use crate::requests::pipeline::Pipeline;
use crate::state::core::Phase;

/// The number of items that may be queued for the connection. An item holds one message or a batch
/// of small messages.
pub(super) const ITEMS_MAX: usize = 4;

/// Small messages are batched up to this size.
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
    pub(super) is_in_message: bool,
    leaderless: watch::Receiver<u64>,
    phase: watch::Receiver<Phase>,
    /// The phase of a shutdown that interrupts the stream, if any does.
    ends_at: Option<Phase>,
}

impl Output {
    pub(super) fn new(call: &Call, encoding: Encoding) -> (Self, mpsc::Receiver<Item>) {
        let pipeline = call.pipeline().clone();
        let (items, receiver) = mpsc::channel(ITEMS_MAX);
        let mut leaderless = pipeline.leaderless();
        leaderless.mark_unchanged();
        let phase = pipeline.phase();
        let output = Self {
            pipeline,
            wants_leader: call.wants_leader(),
            encoding,
            is_chunked: call.operation.caller().origin().is_chunked(),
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
        for piece in self.compress(pieces).await? {
            self.push_bytes(piece).await?;
        }
        Ok(())
    }

    /// Adds bytes to the output. Short data is batched, and long data is sent without a copy.
    async fn push_bytes(&mut self, bytes: Bytes) -> Result<(), Status> {
        if bytes.len() < ITEM_BYTES / 2 {
            self.gathered.extend_from_slice(&bytes);
            if self.gathered.len() < ITEM_BYTES {
                return Ok(());
            }
            return self.flush().await;
        }
        self.flush().await?;
        self.send(Item::Message(bytes)).await
    }

    /// Compresses a framed message that is given in pieces.
    pub(super) async fn compress(
        &self,
        pieces: VecDeque<Bytes>,
    ) -> Result<VecDeque<Bytes>, Status> {
        super::compression::compress(&self.pipeline, pieces).await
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
        if self.room() == 0 {
            self.wait_for_room(1).await?;
        }
        self.items.send(item).await.map_err(|_| Rejected::Canceled.into())
    }

    /// The number of items that can be sent without waiting.
    pub(super) fn room(&self) -> usize {
        self.items.capacity()
    }

    /// Waits until this many items can be sent.
    pub(super) async fn wait_for_room(&mut self, items: usize) -> Result<(), Status> {
        let phase = self.ends_at.zip(Some(&mut self.phase));
        tokio::select! {
            biased;
            room = self.items.reserve_many(items) => {
                room.map(drop).map_err(|_| Rejected::Canceled.into())
            }
            status = interrupted(&mut self.leaderless, phase, self.wants_leader) => Err(status),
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
    Rejected::Stopped.into()
}
