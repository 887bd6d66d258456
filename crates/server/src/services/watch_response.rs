//! Sends one response of a watch stream.
//!
//! A long response is encoded while it is sent. A thousand revisions may take a gigabyte, so their
//! events are shared between all watchers instead of copied.
//!
//! *Invariants.* Under a memory limit, a large event that must be read from the database counts as
//! a buffer. That buffer is reclaimed if the client stops reading.

use base::{ClusterId, MemberId, Term};
use bytes::{Bytes, BytesMut};
use grpc::Status;
use grpc::method::Method;
use grpc::wire::{self, Encoding, PREFIX};
use node::requests::watch::{Event, Part, Response};
use tokio::time::{Instant, timeout};

use super::output::{ITEM_BYTES, Output};
use super::range::short_bytes_max;
use crate::api::Api;
use crate::memory::Purpose;

/// The fields of a response header other than the revision.
pub(super) type Header = (ClusterId, MemberId, Term);

/// Whether a message of this length is sent twice to a gateway that must measure its JSON. The
/// messages of the gateway's other streams are always complete in memory.
pub(crate) fn is_sent_twice(method: Method, length: usize) -> bool {
    method == Method::Watch && length > ITEM_BYTES
}

/// Adds a response of `length` bytes to the stream. The next flush sends whatever remains of it.
pub(super) async fn send(
    api: &Api,
    output: &mut Output,
    response: &Response,
    header: Header,
    length: usize,
) -> Result<(), Status> {
    if output.is_chunked && is_sent_twice(Method::Watch, length) {
        Box::pin(send_long(api, output, length, response.parts(header, ITEM_BYTES))).await?;
    }
    if length > ITEM_BYTES {
        // Boxed, so that this future does not enlarge the futures of other calls.
        return Box::pin(send_long(api, output, length, response.parts(header, ITEM_BYTES))).await;
    }
    let mut bytes = BytesMut::with_capacity(PREFIX + length);
    wire::put_prefix(&mut bytes, 0, length);
    response.encode(header, &mut bytes).map_err(|error| api.damage.status(error))?;
    output.push(bytes.freeze()).await
}

async fn send_long(
    api: &Api,
    output: &mut Output,
    length: usize,
    parts: impl Iterator<Item = Part<'_>>,
) -> Result<(), Status> {
    let load = |part: Part<'_>| part.load().map_err(|error| api.damage.status(error));
    let is_limited = api.memory.is_limited();
    // A compressed message must fit in memory, so long messages are sent uncompressed under a
    // memory limit.
    if output.encoding() == Encoding::Gzip && (!is_limited || length <= short_bytes_max(api)) {
        return output.push_compressed_parts(length, parts.map(load)).await;
    }
    output.begin_message(length).await?;
    for part in parts {
        match part {
            Part::Long(event @ Event::Stored(_)) if is_limited => {
                send_stored(api, output, &event).await?;
            }
            part => output.push_bytes(load(part)?).await?,
        }
    }
    output.end_message().await
}

/// Sends a stored event in small blocks. If the client is too slow, the event is dropped from
/// memory and later read again.
async fn send_stored(api: &Api, output: &mut Output, event: &Event<&Bytes>) -> Result<(), Status> {
    output.flush().await?;
    let (sender, mut sent) = (output.sender(), 0);
    while sent < event.len() {
        let acquire = async {
            sender.has_room().await;
            api.memory.reserve(Purpose::Buffer, event.len()).await
        };
        let _buffer = tokio::select! {
            biased;
            buffer = acquire => buffer?,
            status = output.interrupted() => return Err(status),
        };
        let bytes = event.load().map_err(|error| api.damage.status(error))?;
        let since = Instant::now();
        while sent < event.len() {
            let block = bytes.get(sent..).unwrap_or_default().chunks(ITEM_BYTES).next();
            let block = block.ok_or_else(super::long_read::lengths_differ)?;
            let send = output.send_block(Bytes::copy_from_slice(block));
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
