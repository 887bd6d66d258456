//! Responses that are complete in memory before they are sent: of ranges that are sorted, filtered
//! or compressed, and of transactions that only read.
//!
//! ```text
//!  memory for the sort ─► read, holding little ─┬─ short: the response
//!                                               └─ its length ─► memory for all ─► read again
//! ```
//!
//! *Invariants.* Without a memory limit a response is read once. A read holds no part of the budget
//! while it waits for another.

use std::sync::Arc;

use grpc::Status;
use proto::etcdserverpb::RangeRequest;
use store::View;

use super::range::SHORT_BYTES;
use crate::api::Api;
use crate::memory::Reserved;

/// What a read yields that may hold only so many bytes of rows.
pub(super) enum Bounded<T> {
    Complete(T),
    /// Its rows take this many.
    TooLong(usize),
}

/// What a read may hold.
pub(super) struct Allowance {
    /// Of rows.
    pub(super) bytes_max: usize,
    /// The thread that reads keeps it: that goes on when the client is gone.
    pub(super) memory: Option<Reserved>,
}

/// Calls `read` with what it may hold, until it is complete. Returns the memory that is reserved
/// for the response, too. `is_plain`: that is not compressed.
pub(super) async fn read<T, F: Future<Output = Result<Bounded<T>, Status>>>(
    api: &Api,
    sort_bytes: usize,
    is_plain: bool,
    read: impl Fn(Allowance) -> F,
) -> Result<(T, Option<Reserved>), Status> {
    let mut reserved = None;
    if let Some(memory) = &api.memory {
        let is_large = sort_bytes > SHORT_BYTES;
        let sorting = if is_large { Some(memory.reserve(sort_bytes).await?) } else { None };
        let bytes = match read(Allowance { bytes_max: SHORT_BYTES, memory: sorting }).await? {
            Bounded::Complete(response) => return Ok((response, None)),
            Bounded::TooLong(bytes) => bytes,
        };
        // The response is made while the sort is held, and a compressed one of the complete one.
        let beside = if is_plain { sort_bytes } else { sort_bytes.max(bytes) };
        reserved = Some(memory.reserve(bytes + beside).await?);
    }
    match read(Allowance { bytes_max: usize::MAX, memory: reserved.clone() }).await? {
        Bounded::Complete(response) => Ok((response, reserved)),
        Bounded::TooLong(_) => unreachable!("no response is longer than all memory"),
    }
}

/// The memory of the largest sort among these ranges; 0 without a memory limit.
pub(super) async fn sort_bytes(
    api: &Arc<Api>,
    ranges: &mut (dyn Iterator<Item = &RangeRequest> + Send),
) -> Result<usize, Status> {
    if api.memory.is_none() {
        return Ok(0);
    }
    let sorted: Vec<_> = ranges.filter(|range| View::may_sort_much(range)).cloned().collect();
    if sorted.is_empty() {
        return Ok(0);
    }
    let view = api.store.view();
    // What cannot be read is reported by the read itself, if that comes to it.
    let bytes = move |range| view.sort_bytes(&range).unwrap_or(0);
    api.scans.run(move || sorted.into_iter().map(bytes).max().unwrap_or(0)).await
}
