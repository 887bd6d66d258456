//! Sends a long response, and reads its rows only as fast as the client receives them.
//!
//! ```text
//!  client wants more ─► reserve a buffer ─► read a piece (pool) ─► queue its blocks
//!          ▲                                                           │
//!          └──── all taken, or the rest taken back from a slow client ◄┘
//! ```
//!
//! *Invariants.*
//! 1. A client that does not read holds only its selection and one block, but no buffer.
//! 2. A compaction does not interrupt a response, because the rows stay pinned in the database
//!    file.
//! 3. A response is aborted only when it exceeds a limit in [`crate::Capacities`].

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use grpc::blocks::{self, BLOCK_BYTES, BlockSender};
use grpc::wire::{self, Encoding};
use grpc::{EncodedResponse, PREFIX, Status};
use node::requests::{Code, Rejected};
use tokio::time::{Instant, timeout};

use super::layout::{Layout, Position};
use crate::requests::api::Api;
use crate::resources::memory::{Purpose, Reserved, UNCONTENDED_HOLD_FACTOR};

/// The size of a piece while buffers are plentiful. Pieces are large because each wakes two
/// threads.
const PIECE_BYTES_MAX: usize = 1 << 20;

/// The size of a piece when buffers are scarce or the client is slow.
const PIECE_BYTES_MIN: usize = 4 * BLOCK_BYTES;

/// Starts to send a response. `reserved` is the memory for its selections. It is `None` for the
/// response to a write, if no memory was available when the write had already been applied.
pub(super) fn start(
    api: &Arc<Api>,
    layout: Layout,
    reserved: Option<Reserved>,
    encoding: Encoding,
) -> EncodedResponse {
    let (sender, receiver) = blocks::channel();
    let (outline, bytes) = (layout.outline.clone(), layout.len() - PREFIX);
    let rows = layout.row_counts().iter().sum();
    let transfer = Transfer {
        api: Arc::clone(api),
        layout,
        selections: reserved,
        position: Position::default(),
        sent: 0,
    };
    net::contain::spawn(transfer.run(sender, encoding));
    EncodedResponse::Long { blocks: receiver, bytes, outline, rows }
}

struct Transfer {
    api: Arc<Api>,
    layout: Layout,
    selections: Option<Reserved>,
    /// The position at which the next read starts. It is never after `sent`.
    position: Position,
    /// The number of bytes that the connection has accepted.
    sent: usize,
}

impl Transfer {
    async fn run(mut self, out: BlockSender, encoding: Encoding) {
        // gRPC lets the sender decide on compression per message. A compressed message must fit in
        // memory, because its length is sent first. So compress only if there is spare memory.
        let for_compression = (encoding == Encoding::Gzip)
            .then(|| self.api.memory.try_reserve_spare(Purpose::Selection, self.layout.len()));
        let bytes = self.layout.len();
        let sent = match for_compression.flatten() {
            Some(reserved) => self.send_compressed(&out, reserved).await,
            None => self.send(&out).await,
        };
        if let Err(status) = sent
            && !out.is_closed()
        {
            logging::warn("aborted a long response")
                .field("response-bytes", &bytes)
                .field("error", &*status.message)
                .emit();
            out.push(VecDeque::new(), Some(Err(status)));
        }
    }

    async fn send(&mut self, out: &BlockSender) -> Result<(), Status> {
        let mut is_slow = false;
        while self.sent < self.layout.len() {
            self.wait_for_client(out).await?;
            let (bytes, mut buffer) = self.reserve_buffer(out, is_slow).await?;
            let (layout, position, sent) = (self.layout.clone(), self.position, self.sent);
            let cache = self.api.memory.blocks.clone();
            let read = self.api.pool.run(move || {
                let piece = layout.read(position, sent, bytes, &cache);
                buffer.shrink_to(piece.as_ref().map_or(0, |piece| piece.end.offset - sent));
                (piece, buffer)
            });
            let (piece, _buffer) = read.await?;
            let piece = piece.map_err(|error| self.api.damage.status(error))?;
            let (end, len) = (piece.end.offset, self.layout.len());
            if end <= sent || end > len {
                return Err(lengths_differ());
            }
            out.push(piece.blocks, (end == len).then_some(Ok(())));
            self.wait_until_taken(out).await;
            let unsent = out.take_back();
            is_slow = unsent > 0;
            self.position = if is_slow { piece.start } else { piece.end };
            self.sent = end - unsent;
        }
        Ok(())
    }

    /// Waits until the connection asks for more data. Fails if a stalled client holds resources
    /// that other requests need.
    async fn wait_for_client(&mut self, out: &BlockSender) -> Result<(), Status> {
        let api = Arc::clone(&self.api);
        let (capacities, since) = (&api.options.capacities, Instant::now());
        loop {
            let is_compacted = self.follow_store()?;
            if timeout(capacities.buffer_hold * UNCONTENDED_HOLD_FACTOR, out.wanted()).await.is_ok()
            {
                return if out.is_closed() { Err(Rejected::Canceled.into()) } else { Ok(()) };
            }
            let stalled = since.elapsed();
            if is_compacted && stalled > capacities.compacted_stall_max {
                let seconds = stalled.as_secs();
                return Err(compacted(&format!("the client read nothing for {seconds} s")));
            }
            let is_contended =
                self.selections.is_none() || api.memory.is_awaited(Purpose::Selection);
            if stalled > capacities.contended_stall_max && is_contended {
                return Err(not_reading(&api));
            }
        }
    }

    /// Switches to the latest view of the store, so that no old pages stay pinned. Returns true if
    /// a compaction prevents the switch. Fails if the pinned pages have made the file grow too
    /// much.
    fn follow_store(&mut self) -> Result<bool, Status> {
        let view = self.api.store.view();
        if self.layout.source.follow(&view) {
            return Ok(false);
        }
        let growth_max = self.api.options.capacities.compacted_growth_bytes_max;
        if self.layout.source.file_growth(&view) > growth_max {
            return Err(compacted(&format!("the database grew by more than {growth_max} bytes")));
        }
        Ok(true)
    }

    /// Chooses the size of the next piece, and waits for its memory.
    async fn reserve_buffer(
        &self,
        out: &BlockSender,
        is_slow: bool,
    ) -> Result<(usize, Reserved), Status> {
        // A piece always ends with a whole row, so reserve room for one more row.
        let left = self.layout.len() - self.sent;
        let needed = |bytes: usize| left.min(bytes + self.layout.row_bytes_max());
        let memory = &self.api.memory;
        if !is_slow
            && let Some(buffer) = memory.try_reserve_spare(Purpose::Buffer, needed(PIECE_BYTES_MAX))
        {
            return Ok((PIECE_BYTES_MAX, buffer));
        }
        tokio::select! {
            buffer = memory.reserve(Purpose::Buffer, needed(PIECE_BYTES_MIN)) => {
                Ok((PIECE_BYTES_MIN, buffer?))
            }
            () = out.closed() => Err(Rejected::Canceled.into()),
        }
    }

    /// Waits until the connection has taken the queued piece, or until the buffer must be
    /// reclaimed.
    async fn wait_until_taken(&self, out: &BlockSender) {
        let (interval, since) = (self.api.options.capacities.buffer_hold, Instant::now());
        while timeout(interval, out.wanted()).await.is_err() {
            if self.api.memory.is_buffer_overdue(since.elapsed()) {
                return;
            }
        }
    }

    /// Compresses the whole response, and holds the result until the client has taken it.
    async fn send_compressed(
        self,
        out: &BlockSender,
        mut reserved: Reserved,
    ) -> Result<(), Status> {
        let api = Arc::clone(&self.api);
        let pool = if self.layout.len() <= PIECE_BYTES_MAX { &api.pool } else { &api.scans };
        let reporting = pool.clone();
        let compress = pool.run(move || {
            let compressed = self.compress(|| reporting.report_progress())?;
            reserved.shrink_to(compressed.iter().map(Bytes::len).sum());
            Ok::<_, Status>((compressed, reserved))
        });
        let (blocks, _reserved) = tokio::select! {
            compressed = compress => compressed??,
            () = out.closed() => return Ok(()),
        };
        // Use small blocks to observe the client's progress, and copy them so that the large
        // allocations can be freed.
        let blocks = blocks.into_iter().flat_map(|piece| {
            piece.chunks(BLOCK_BYTES).map(|block| api.memory.blocks.copy(block)).collect::<Vec<_>>()
        });
        out.push(blocks.collect(), Some(Ok(())));
        loop {
            let queued = out.queued_blocks();
            if timeout(api.options.capacities.contended_stall_max, out.closed()).await.is_ok() {
                return Ok(());
            }
            if out.queued_blocks() == queued && api.memory.is_awaited(Purpose::Selection) {
                return if out.take_back() == 0 { Ok(()) } else { Err(not_reading(&api)) };
            }
        }
    }

    fn compress(&self, report_progress: impl Fn()) -> Result<VecDeque<Bytes>, Status> {
        let (mut position, mut failure) = (Position::default(), None);
        let pieces = std::iter::from_fn(|| {
            report_progress();
            let piece = self.layout.read(
                position,
                position.offset,
                PIECE_BYTES_MIN,
                &self.api.memory.blocks,
            );
            let piece = piece.map_err(|error| failure = Some(error)).ok()?;
            position = piece.end;
            (!piece.blocks.is_empty()).then_some(piece.blocks)
        });
        let compressed = wire::compress(pieces.flatten());
        failure.map_or(Ok(compressed), |error| Err(self.api.damage.status(error)))
    }
}

/// The status for a stalled response that is aborted because other requests need its memory.
fn not_reading(api: &Api) -> Status {
    api.memory.refuse("a response that its client is not reading")
}

/// The status for a response whose rows do not have the announced length, which indicates a bug or
/// a damaged database.
fn lengths_differ() -> Status {
    Status::new(Code::DataLoss, "etcdserver: stored rows differ from their announced lengths")
}

/// The status for a response whose compacted revision can no longer be retained. etcd's clients
/// retry a read that fails with this code.
fn compacted(reason: &str) -> Status {
    let text = format!(
        "etcdserver: the revision of this response was compacted while it was sent, and {reason}; \
         repeat the request"
    );
    Status::new(Code::Unavailable, text)
}
