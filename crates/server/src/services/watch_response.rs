//! Sends one response of a watch stream.
//!
//! A long response is encoded while it is sent: a thousand revisions may take a gigabyte, and
//! events that are not copied are shared by all watchers.
//!
//! *Invariants.* Under a memory limit, a large event that has to be read from the database counts
//! as a buffer, and a client that stops reading gives that buffer back.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use grpc::Status;
use grpc::wire::{self, Encoding, PREFIX};
use node::requests::watch::{Event, Part, Response};
use tokio::time::{Instant, timeout};

use super::range::short_bytes_max;
use super::stream::{ITEM_BYTES, Stream};
use crate::api::Api;
use crate::memory::Purpose;

/// Adds a response to the stream; the stream's next flush sends the end of it.
pub(super) async fn send(stream: &mut Stream, response: &Response) -> Result<(), Status> {
    let api = Arc::clone(&stream.call.api);
    let header = (api.member.cluster_id(), stream.member(), api.member.status().term);
    let length = response.encoded_len(header);
    if length > ITEM_BYTES {
        // Boxed, because this future is part of that of other calls.
        return Box::pin(send_long(&api, stream, length, response.parts(header, ITEM_BYTES))).await;
    }
    let mut bytes = BytesMut::with_capacity(PREFIX + length);
    wire::put_prefix(&mut bytes, 0, length);
    response.encode(header, &mut bytes).map_err(|error| api.damage.status(error))?;
    stream.push(bytes.freeze()).await
}

async fn send_long(
    api: &Api,
    stream: &mut Stream,
    length: usize,
    parts: impl Iterator<Item = Part<'_>>,
) -> Result<(), Status> {
    let load = |part: Part<'_>| part.load().map_err(|error| api.damage.status(error));
    let is_limited = api.memory.is_limited();
    // A compressed message has to be complete in memory, so a limit rules out long ones.
    if stream.encoding() == Encoding::Gzip && (!is_limited || length <= short_bytes_max(api)) {
        return stream.push_compressed_parts(length, parts.map(load)).await;
    }
    stream.begin_message(length).await?;
    for part in parts {
        match part {
            Part::Long(event @ Event::Stored(_)) if is_limited => {
                send_stored(api, stream, event).await?;
            }
            part => stream.push_bytes(load(part)?).await?,
        }
    }
    stream.end_message().await
}

/// Sends an event in small copies. Reads it again if the client was too slow to keep it in memory.
async fn send_stored(api: &Api, stream: &mut Stream, event: &Event) -> Result<(), Status> {
    stream.flush().await?;
    let (sender, mut sent) = (stream.sender(), 0);
    while sent < event.len() {
        let acquire = async {
            sender.has_room().await;
            api.memory.reserve(Purpose::Buffer, event.len()).await
        };
        let _buffer = tokio::select! {
            biased;
            buffer = acquire => buffer?,
            status = stream.interrupted() => return Err(status),
        };
        let bytes = event.load().map_err(|error| api.damage.status(error))?;
        let since = Instant::now();
        while sent < event.len() {
            let block = bytes.get(sent..).unwrap_or_default().chunks(ITEM_BYTES).next();
            let block = block.ok_or_else(super::long_read::lengths_differ)?;
            let send = stream.send_block(Bytes::copy_from_slice(block));
            if let Ok(result) = timeout(api.options.capacities.buffer_hold, send).await {
                result?;
                sent += block.len();
            }
            if api.memory.is_buffer_overdue(since.elapsed()) {
                break;
            }
        }
    }
    Ok(())
}
