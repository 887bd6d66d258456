//! Serves ranges and read-only transactions that are too long to run on an executor.
//!
//! ```text
//!  select the rows (pool or scans) ─► layout ─┬─ short: the complete response
//!                                             └─ long: `transfer` reads it as the client takes it
//! ```
//!
//! The full response is never held in memory, regardless of its order or filters. While the
//! response is sent, the member holds only the selection, which takes a few bytes per row.
//!
//! *Invariants.* Resources are acquired in the order that [`crate::resources::memory`] specifies. A
//! job owns the reservations that it needs, because the job may outlive its request.

mod layout;
mod transfer;
pub(super) mod written;

use std::sync::Arc;

use base::Revision;
use bytes::Bytes;
use grpc::wire::Encoding;
use grpc::{EncodedResponse, Status};
use proto::etcdserverpb::range_request::SortTarget;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{RangeRequest, TxnRequest};
use store::{Allowance, Counts, RangeSummary, TxnError, View, select_txn};

use super::range::short_bytes_max;
use crate::requests::api::Api;
use crate::resources::memory::{Purpose, Reserved};
use crate::resources::pool::Pool;
use crate::state::newest_view::with_newest_view;
use layout::{Layout, Part};

/// A read that costs more than visiting this many keys runs on the scan pool, so that it does not
/// delay short jobs.
const SHORT_JOB_KEYS_MAX: usize = 4096;

/// The memory that a job may use for a selection or a sort without a reservation. The number of
/// threads bounds the total.
const UNRESERVED_BYTES_MAX: usize = 1 << 20;

/// The maximum size of the value-less rows that a selection stores inline to avoid database reads.
const INLINE_BYTES_MAX: usize = 16 << 20;

/// Inline rows may use at most the free selection memory divided by this number.
const INLINE_FRACTION: usize = 16;

/// How often the selection is retried because the range has outgrown the reserved memory.
const SELECTIONS_MAX: usize = 8;

/// A read request.
pub(super) enum Query {
    Range(RangeRequest),
    Txn(TxnRequest),
    /// One response of a range stream.
    Chunk(Chunk),
}

/// The part of a range stream that is sent next.
pub(super) struct Chunk {
    pub(super) request: RangeRequest,
    /// The store's revision when the stream began, or `None` for the first chunk.
    pub(super) revision: Option<Revision>,
    /// The number of rows that earlier chunks have sent.
    pub(super) sent: i64,
    /// The row limit of the whole stream.
    pub(super) limit: i64,
}

/// The result of a query.
pub(super) struct Found {
    pub(super) response: EncodedResponse,
    /// The number of rows in each range.
    pub(super) rows: Vec<usize>,
    /// The size of the rows in each range.
    pub(super) sizes: Vec<usize>,
    /// The store's revision when the rows were selected.
    pub(super) revision: Revision,
    /// The last key of this chunk, if another chunk must follow.
    pub(super) continues_after: Option<Bytes>,
}

/// The result of a job that selects rows.
struct Selected {
    layout: Layout,
    revision: Revision,
    continues_after: Option<Bytes>,
    /// The operation counts of a transaction, for the metrics.
    counts: Counts,
    /// The framed response, if it is short.
    complete: Option<Bytes>,
}

/// Serves a query.
pub(super) async fn read(
    api: &Arc<Api>,
    query: Query,
    encoding: Encoding,
) -> Result<Found, Status> {
    let (memory, query) = (&api.memory, Arc::new(query));
    let inline_bytes =
        INLINE_BYTES_MAX.min(memory.free_bytes(Purpose::Selection) / INLINE_FRACTION);
    let bytes = if memory.is_limited() { UNRESERVED_BYTES_MAX + inline_bytes } else { usize::MAX };
    let (mut allowance, mut reserved) = (Allowance { bytes, inline_bytes }, None);
    for _ in 0..SELECTIONS_MAX {
        let job = Job { api: Arc::clone(api), query: Arc::clone(&query), allowance, reserved };
        let (selected, held) = job.run().await?;
        let Selected { layout, revision, continues_after, counts, complete } = selected;
        let (rows, sizes, needed) =
            (layout.row_counts(), layout.row_sizes(), layout.memory_bytes());
        let response = if let Some(framed) = complete {
            EncodedResponse::Single(framed)
        } else if layout.is_complete()
            && let Some(mut held) = held.or_else(|| reserve_at_once(api, needed))
        {
            held.shrink_to(needed);
            transfer::start(api, layout, Some(held), encoding)
        } else {
            // Hold no memory while waiting, and reserve a margin because the range may grow
            // meanwhile.
            drop(layout);
            allowance = Allowance { bytes: needed + needed / 8, inline_bytes: 0 };
            reserved = Some(memory.reserve(Purpose::Selection, allowance.bytes).await?);
            continue;
        };
        api.metrics.count(counts);
        return Ok(Found { response, rows, sizes, revision, continues_after });
    }
    Err(memory.refuse("a range that keeps growing"))
}

/// Encodes a response that is complete in memory. A long one holds `reserved` until it is sent, and
/// is aborted like any long read if its client stalls.
pub(super) fn encode_in_memory(
    api: &Arc<Api>,
    response: &impl prost::Message,
    mut reserved: Reserved,
    encoding: Encoding,
) -> EncodedResponse {
    if response.encoded_len() <= short_bytes_max(api) {
        return EncodedResponse::of(response);
    }
    let parts = vec![Part::Literal(response.encode_to_vec().into())];
    let source = api.store.view().row_source(std::iter::empty());
    let layout = Layout::framed(Bytes::new(), parts, source);
    reserved.shrink_to(layout.fixed_bytes());
    transfer::start(api, layout, Some(reserved), encoding)
}

/// Reserves the memory for a selection if it is available without waiting.
fn reserve_at_once(api: &Api, bytes: usize) -> Option<Reserved> {
    match bytes <= api.options.capacities.free_selection_bytes {
        true => Some(Reserved::default()),
        false => api.memory.try_reserve(Purpose::Selection, bytes),
    }
}

/// A pool job that selects the rows of a query.
struct Job {
    api: Arc<Api>,
    query: Arc<Query>,
    allowance: Allowance,
    /// The memory reserved for the selection, if the request had to wait for a reservation.
    reserved: Option<Reserved>,
}

impl Job {
    /// Runs on the pool that suits the query's size. Returns the reservation with the result.
    async fn run(self) -> Result<(Selected, Option<Reserved>), Status> {
        let api = Arc::clone(&self.api);
        let if_short = api.pool.run(move || match self.query.is_short(&self.api.store.view()) {
            true => Ok(self.select(|api| &api.pool)),
            false => Err(self),
        });
        let job = match if_short.await? {
            Ok(selected) => return selected,
            Err(job) => job,
        };
        let mut sort_memory = Reserved::default();
        if api.memory.is_limited() && job.query.ranges().any(View::may_sort_much) {
            let (reading, query) = (Arc::clone(&api), Arc::clone(&job.query));
            let measure =
                move || query.sort_bytes(&observed(&reading.store.view(), &reading.scans));
            let bytes = api.scans.run(measure).await?;
            if bytes > UNRESERVED_BYTES_MAX {
                sort_memory = api.memory.reserve(Purpose::Sort, bytes).await?;
            }
        }
        let select = move || {
            let _sort_memory = sort_memory;
            job.select(|api| &api.scans)
        };
        api.scans.run(select).await?
    }

    fn select(self, pool: fn(&Api) -> &Pool) -> Result<(Selected, Option<Reserved>), Status> {
        let Self { api, query, allowance, reserved } = self;
        let select = |view: &View| query.select(&api, &observed(view, pool(&api)), allowance);
        let mut selected = with_newest_view(&api, select)?;
        let layout = &selected.layout;
        if layout.is_complete() && layout.len() <= grpc::blocks::BLOCK_BYTES {
            let blocks =
                layout.read(layout::Position::default(), 0, layout.len(), &api.memory.blocks);
            let mut blocks = blocks.map_err(|error| api.damage.status(error))?.blocks;
            selected.complete = blocks.pop_front();
        }
        Ok((selected, reserved))
    }
}

/// Wraps a view so that long reads report their progress to the pool that runs them.
fn observed(view: &View, pool: &Pool) -> View {
    let pool = pool.clone();
    view.with_progress(Arc::new(move || pool.report_progress()))
}

impl Query {
    /// The ranges of the query. For a transaction, these are the ranges of both branches.
    fn ranges(&self) -> Box<dyn Iterator<Item = &RangeRequest> + Send + '_> {
        match self {
            Self::Range(request) | Self::Chunk(Chunk { request, .. }) => {
                Box::new(std::iter::once(request))
            }
            Self::Txn(request) => Box::new(txn_ranges(request)),
        }
    }

    /// Whether the query visits few keys and reads few bytes. Sorting such a query needs little
    /// memory.
    fn is_short(&self, view: &View) -> bool {
        let compares = if let Self::Txn(txn) = self { &txn.compare[..] } else { &[] };
        // A comparison may read all rows of its range, as a sort by value does.
        let compared = compares.iter().map(|compare| RangeRequest {
            key: compare.key.clone(),
            range_end: compare.range_end.clone(),
            sort_target: SortTarget::Value as i32,
            ..RangeRequest::default()
        });
        let mut ranges = self.ranges().cloned().chain(compared);
        let left = ranges.try_fold(SHORT_JOB_KEYS_MAX, |left, range| {
            // Errors are ignored here, because the read itself will report them.
            left.checked_sub(view.selection_cost(&range, left + 1).unwrap_or(0))
        });
        left.is_some()
    }

    /// The working memory that the query's largest sort needs.
    fn sort_bytes(&self, view: &View) -> usize {
        self.ranges().map(|range| view.sort_bytes(range).unwrap_or(0)).max().unwrap_or(0)
    }

    fn select(
        &self,
        api: &Api,
        view: &View,
        mut allowance: Allowance,
    ) -> Result<Selected, TxnError> {
        let (revision, mut counts) = (view.revision(), Counts::default());
        let (header, mut continues_after) = (api.member.header(revision), None);
        let layout = match self {
            Self::Range(request) => {
                Layout::range(view, &header, view.select(request, &mut allowance)?)
            }
            Self::Txn(request) => {
                let (succeeded, ranges) = select_txn(view, request, &mut counts, &mut allowance)?;
                Layout::txn(view, &header, succeeded, ranges)
            }
            Self::Chunk(chunk) => {
                let mut rows = view.select(&chunk.request, &mut allowance)?;
                if rows.summary.more && chunk.sent + rows.rows as i64 != chunk.limit {
                    continues_after = view.last_key(&rows)?;
                    rows.summary = RangeSummary::default();
                    Layout::chunk(view, None, rows)
                } else {
                    // Only the last chunk has a header, and the count of the whole range.
                    rows.summary.count += chunk.sent;
                    let header = api.member.header(chunk.revision.unwrap_or(revision));
                    Layout::chunk(view, Some(&header), rows)
                }
            }
        };
        Ok(Selected { layout, revision, continues_after, counts, complete: None })
    }
}

/// The ranges of both branches of a transaction.
pub(super) fn txn_ranges(request: &TxnRequest) -> impl Iterator<Item = &RangeRequest> + Send {
    request.success.iter().chain(&request.failure).filter_map(|op| match &op.request {
        Some(Request::RequestRange(range)) => Some(range),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::Poll;
    use std::time::Duration;

    use proto::etcdserverpb::PutRequest;

    use super::*;
    use crate::tests::{apply, pause_pool, poll_once, put, with_member};

    #[tokio::test]
    async fn a_long_read_fails_only_while_its_range_keeps_growing() {
        let capacities = crate::Capacities {
            read_threads: 1,
            budget_bytes_max: 1 << 20,
            free_selection_bytes: 0,
            contended_stall_max: Duration::ZERO,
            ..<_>::default()
        };
        with_member(capacities, async |api| {
            let value = vec![0; grpc::blocks::BLOCK_BYTES].into();
            apply(api, PutRequest { value, ..put("k") }).await;
            let range = RangeRequest { key: "k".into(), range_end: "l".into(), ..<_>::default() };
            let list = || read(api, Query::Range(range.clone()), Encoding::Identity);
            let free = || api.memory.free_bytes(Purpose::Selection);
            // One reservation takes only half of the share.
            let mut others =
                Some([(); 2].map(|()| api.memory.try_reserve(Purpose::Selection, free())));
            let (mut reading, mut keys) = (pin!(list()), 0);
            let result = loop {
                // The pool's only thread waits until the range has grown by half.
                let _paused = pause_pool(api).await;
                if let Poll::Ready(result) = poll_once(reading.as_mut()) {
                    break result;
                }
                others.take_if(|_| api.memory.is_awaited(Purpose::Selection));
                for _ in 0..=keys / 2 {
                    keys += 1;
                    apply(api, put(&format!("k{keys:04}"))).await;
                }
                assert!(keys < 1_000, "the read is retried without bound");
            };
            assert!(result.err().unwrap().message.contains("keeps growing"));
            assert_eq!(list().await.unwrap().rows, [keys + 1]);
        })
        .await;
    }
}
