//! Encodes watch responses in blocks, as fast as the connection takes them.
//!
//! *Invariants.* A block is built only when the connection has room for it. While memory is scarce,
//! a stream queues one small block; otherwise its blocks are charged to the budget.

use std::collections::VecDeque;

use base::Revision;
use bytes::Bytes;
use grpc::Status;
use grpc::method::Method;
use grpc::wire::{self, Encoding, PREFIX};
use node::requests::Code;
use node::requests::watch::{Event, Header, Response};
use prost::Message as _;
use store::ReadError;
use store::watch::Position;
use tokio::task::{consume_budget, yield_now};
use tokio::time::{Instant, sleep, timeout};

use super::Watch;
use crate::access::rejections;
use crate::features::top::access;
use crate::protocols::services::output::{ITEM_BYTES, ITEMS_MAX};
use crate::protocols::services::range::short_bytes_max;
use crate::resources::memory::Purpose;

/// The size of a block while memory is scarce.
const SCARCE_BLOCK_BYTES: usize = 4096;

/// A stream whose client is not reading keeps handling requests until this many are unanswered.
const WAITING_RESPONSES_MAX: usize = 128;

/// The number of events that are reported to `top` at a time.
const RECORDED_EVENTS_MAX: usize = 1024;

/// Whether a message of this length is sent twice to a gateway that must measure its JSON. The
/// messages of the gateway's other streams are always complete in memory.
pub(crate) fn is_sent_twice(method: Method, length: usize) -> bool {
    method == Method::Watch && length > ITEM_BYTES
}

/// The status that ends a stream whose client is too slow. Clients then resume their watchers.
fn too_slow(what: &str) -> Status {
    Status::new(Code::Unavailable, format!("etcdserver: unread events {what}: watch again"))
}

impl Watch<'_> {
    /// Adds a response to the stream. The next flush sends whatever remains of it.
    pub(super) async fn send(&mut self, response: Response, header: Header) -> Result<(), Status> {
        let (begun, length) = (Instant::now(), response.encoded_len(header));
        self.stream.call.sent(length);
        if response.compact_revision != Revision(0) {
            let permit = &self.requests.owner.permit;
            permit.caller.origin().log(rejections::COMPACTED, permit.user_name(), |fields| {
                fields.text("compact-revision", response.compact_revision.0)
            });
        }
        if self.api.top.is_active() {
            Box::pin(self.record_traffic(&response)).await;
        }
        if length <= self.block_bytes() && self.stream.output.encoding() == Encoding::Identity {
            self.block.reserve(PREFIX + length);
            wire::put_prefix(&mut self.block, 0, length);
            response.encode(header, &mut self.block).map_err(|error| self.unreadable(error))?;
            if self.block.len() + length >= self.block_bytes() {
                self.flush().await?;
            }
        } else {
            let is_twice = self.stream.output.is_chunked && is_sent_twice(Method::Watch, length);
            for _ in 0..=usize::from(is_twice) {
                // Boxed, so that this future does not enlarge the futures of other calls.
                Box::pin(self.send_in_parts(&response, header)).await?;
            }
        }
        let (to, took) = (&self.api.metrics.watch_loop, begun.elapsed());
        // etcd does not measure cancellations, except those caused by a compaction.
        if !response.canceled || response.compact_revision != Revision(0) {
            if response.created { &to.control } else { &to.events }.observe(took);
        }
        if let Some(took) = took.checked_div(response.events.len() as u32) {
            to.per_event.observe(took);
        }
        Ok(())
    }

    async fn record_traffic(&mut self, response: &Response) {
        let mut events = access::of_events(response, &self.session).peekable();
        while events.peek().is_some() {
            let some = Vec::from_iter(events.by_ref().take(RECORDED_EVENTS_MAX));
            self.requests.owner.permit.record_traffic(&some);
            consume_budget().await;
        }
    }

    async fn send_in_parts(&mut self, response: &Response, header: Header) -> Result<(), Status> {
        self.flush().await?;
        let (length, is_limited) = (response.encoded_len(header), self.api.memory.is_limited());
        // A compressed message must fit in memory, so under a limit a long one is not compressed.
        let compresses = self.stream.output.encoding() == Encoding::Gzip
            && (!is_limited || length <= short_bytes_max(&self.api));
        wire::put_prefix(&mut self.block, 0, length);
        response.without_events(header).encode_raw(&mut self.block);
        self.stream.output.is_in_message = true;
        self.reference_bytes = response.events.reference_bytes();
        let (mut position, mut pieces) = (Position::default(), VecDeque::new());
        loop {
            let bytes = self.block_bytes();
            let long = response.events.encode(&mut position, &mut self.block, bytes);
            let long = long.map_err(|error| self.unreadable(error))?;
            if self.block.is_empty() {
                break;
            } else if compresses {
                pieces.push_back(std::mem::take(&mut self.block).into());
                yield_now().await;
            }
            self.flush().await?;
            match long {
                Some(event) if compresses => pieces.push_back(self.load(&event)?),
                Some(event @ Event::Stored(_)) if is_limited => self.send_stored(&event).await?,
                Some(event) => self.send_uncopied(self.load(&event)?).await?,
                None => {}
            }
        }
        if compresses {
            for piece in self.stream.output.compress(pieces).await? {
                self.send_uncopied(piece).await?;
            }
        }
        (self.stream.output.is_in_message, self.reference_bytes) = (false, 0);
        Ok(())
    }

    /// Sends a large stored event from a reserved buffer. If the client is too slow, the event is
    /// dropped from memory and later read again.
    async fn send_stored(&mut self, event: &Event<&Bytes>) -> Result<(), Status> {
        let (hold, mut sent) = (self.api.options.capacities.buffer_hold, 0);
        while sent < event.len() {
            let buffer = tokio::select! {
                biased;
                buffer = self.api.memory.reserve(Purpose::Buffer, event.len()) => buffer?,
                status = self.stream.output.interrupted() => return Err(status),
            };
            let (bytes, since) = (self.load(event)?, Instant::now());
            while let Some(block) = bytes[sent..].chunks(self.block_bytes()).next() {
                if let Ok(room) = timeout(hold, self.wait_for_room()).await {
                    room?;
                    self.queue(Bytes::copy_from_slice(block)).await?;
                    sent += block.len();
                }
                if self.api.memory.is_buffer_overdue(since.elapsed()) {
                    break;
                }
            }
            drop((buffer, bytes));
            self.wait_for_room().await?;
        }
        Ok(())
    }

    /// Sends a long event or a compressed piece without a copy.
    async fn send_uncopied(&mut self, bytes: Bytes) -> Result<(), Status> {
        self.stream.output.send_block(bytes).await?;
        self.wait_for_room().await
    }

    /// Sends the block, and waits until the connection has room for another.
    pub(super) async fn flush(&mut self) -> Result<(), Status> {
        if !self.block.is_empty() {
            let block = std::mem::take(&mut self.block).into_boxed_slice();
            self.queue(block.into()).await?;
        }
        self.wait_for_room().await
    }

    async fn queue(&mut self, block: Bytes) -> Result<(), Status> {
        let memory = self.api.store.hub().memory();
        let block = if memory.is_scarce() { block } else { memory.hold(block) };
        self.stream.output.send_block(block).await
    }

    fn block_bytes(&self) -> usize {
        if self.api.store.hub().memory().is_scarce() { SCARCE_BLOCK_BYTES } else { ITEM_BYTES }
    }

    /// Waits for the client, and handles its requests meanwhile. This method is cancel safe.
    async fn wait_for_room(&mut self) -> Result<(), Status> {
        let (memory, capacities) = (self.api.store.hub().memory(), &self.api.options.capacities);
        let items = if memory.is_scarce() { ITEMS_MAX } else { 1 };
        if self.stream.output.room() >= items {
            return Ok(());
        }
        let mut stall = Box::pin(sleep(capacities.contended_stall_max));
        loop {
            let has_room = self.session.waiting_responses() < WAITING_RESPONSES_MAX;
            tokio::select! {
                biased;
                room = self.stream.output.wait_for_room(items) => return room,
                request = self.requests.next(), if self.requests.is_open && has_room => {
                    self.requests.handle(&mut self.stream.call, &mut self.session, request);
                    consume_budget().await;
                }
                () = &mut stall => {
                    self.session.release_history();
                    if memory.is_full() {
                        self.session.drop_cache();
                    }
                    // A message that has begun cannot be dropped without its stream.
                    if memory.is_full() && self.reference_bytes > capacities.free_selection_bytes {
                        return Err(too_slow("take too much memory"));
                    }
                    stall.set(sleep(capacities.contended_stall_max));
                }
            }
        }
    }

    fn load(&self, event: &Event<&Bytes>) -> Result<Bytes, Status> {
        event.load().map_err(|error| self.unreadable(error))
    }

    fn unreadable(&self, error: ReadError) -> Status {
        match error {
            ReadError::Compacted => too_slow("were compacted"),
            error => self.api.damage.status(error),
        }
    }
}
