//! Serves `Range` and `RangeStream`.
//!
//! *Invariants.* An executor thread reads at most `SLICE_ROWS` rows and `SLICE_BYTES` bytes for a
//! request. Longer reads go to `long_read`, and short ones to a pool while the database is cold.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use grpc::Status;
use grpc::encoded::{EncodedResponse, Rows};
use grpc::wire::{self, Encoding};
use node::requests::plan::Streamed;
use proto::etcdserverpb::RangeRequest;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use store::{RangeSummary, ReadError, View};
use telemetry::trace::slow;

use super::long_read::{self, Chunk, Query};
use super::mistakes;
use super::stats::ResponseCounts;
use super::stream::Stream;
use crate::features::top::access::Access;
use crate::requests::api::Api;
use crate::requests::pipeline::Permit;
use crate::state::newest_view::with_newest_view;

/// The most rows and bytes that an executor reads for one request before the pool takes over.
const SLICE_ROWS: usize = 128;
const SLICE_BYTES: usize = 32 * 1024;

/// The longest response that is held in memory without a reservation, without and with a memory
/// limit. It is small because thousands of clients may each leave such a response unread.
const SHORT_BYTES_MAX: usize = 256 * 1024;
const SHORT_BYTES_MAX_LIMITED: usize = 64 * 1024;

/// The number of rows in the first response of a range stream.
const STREAM_ROWS_FIRST: i64 = 10;

/// The longest response that may be held in memory without a reservation.
pub(super) fn short_bytes_max(api: &Api) -> usize {
    if api.memory.is_limited() { SHORT_BYTES_MAX_LIMITED } else { SHORT_BYTES_MAX }
}

/// Serves a `Range` request.
pub(super) async fn range(
    permit: &Permit,
    request: &RangeRequest,
    encoding: Encoding,
) -> Result<EncodedResponse, Status> {
    let asked = Instant::now();
    let reading = permit.read(request, |api| async move {
        let began = Instant::now();
        let result = read(api, request, encoding).await;
        api.metrics.ranged(result.is_ok(), began.elapsed());
        result.inspect(|response| mistakes::check_range(api, permit, request, response))
    });
    let result = reading.await;
    let took = asked.elapsed();
    permit.pipeline.metrics().read_seconds.observe(result.is_ok(), took);
    if permit.pipeline.is_observed()
        && let Ok(response) = &result
    {
        permit.record_traffic(&[Access::read(request, response.message_bytes())]);
    }
    if took > permit.pipeline.options().live.thresholds.apply() {
        let outcome = result.as_ref().map_err(|status| &*status.message).map(|response| {
            let counts = ResponseCounts::of(response).unwrap_or_default();
            (counts.rows, response.message_bytes() - counts.identity)
        });
        let thresholds = &permit.pipeline.options().live.thresholds;
        slow::log_range((thresholds, permit.pipeline.metrics()), request, took, outcome);
    }
    result
}

async fn read(
    api: &Arc<Api>,
    request: &RangeRequest,
    encoding: Encoding,
) -> Result<EncodedResponse, Status> {
    let short = if api.metrics.cold_reads.are_frequent() {
        let (reading, request) = (Arc::clone(api), request.clone());
        Box::pin(api.cold_reads.run(move || read_short(&reading, &request))).await??
    } else {
        read_short(api, request)?
    };
    if let Some(response) = short {
        return Ok(response);
    }
    Ok(Box::pin(long_read::read(api, Query::Range(request.clone()), encoding)).await?.response)
}

/// Reads the complete response, unless it is one for `long_read`.
fn read_short(api: &Api, request: &RangeRequest) -> Result<Option<EncodedResponse>, Status> {
    let short = if request.range_end.is_empty() {
        Some(with_newest_view(api, |view| read_all(api, view, request))?)
    } else if in_key_order(request) {
        with_newest_view(api, |view| first_slice(api, view, request))?
    } else {
        None
    };
    // A single row may be megabytes long. Under a memory limit, such a response is read again
    // through `long_read`, which accounts for its memory.
    let fits = |response: &EncodedResponse| {
        !api.memory.is_limited() || response.message_bytes() <= SHORT_BYTES_MAX_LIMITED
    };
    Ok(short.filter(fits))
}

/// Reads the complete response into memory.
fn read_all(api: &Api, view: &View, request: &RangeRequest) -> Result<EncodedResponse, ReadError> {
    let mut rows = Rows::default();
    let RangeSummary { count, more } = view.range(request, &mut |row| rows.push(row))?;
    let header = api.member.header(view.revision());
    Ok(rows.finish(Some(&header), more, count))
}

/// Whether the requested order differs from ascending key order.
fn is_sorted(request: &RangeRequest) -> bool {
    request.sort_target != SortTarget::Key as i32 || request.sort_order == SortOrder::Descend as i32
}

/// Whether the request is a plain scan in key order: no sorting, no filters, and not count-only.
fn in_key_order(request: &RangeRequest) -> bool {
    let is_filtered = request.min_mod_revision != 0
        || request.max_mod_revision != 0
        || request.min_create_revision != 0
        || request.max_create_revision != 0;
    !is_sorted(request) && !is_filtered && !request.count_only
}

/// Reads a range in key order if the response is short. Returns `None` otherwise.
fn first_slice(
    api: &Api,
    view: &View,
    request: &RangeRequest,
) -> Result<Option<EncodedResponse>, ReadError> {
    if view.has_more_rows(request, SLICE_ROWS)? {
        return Ok(None);
    }
    let mut rows = Rows::default();
    let summary = view.short_range(request, SLICE_ROWS, SLICE_BYTES, &mut |row| rows.push(row))?;
    let header = api.member.header(view.revision());
    Ok(summary.map(|RangeSummary { count, more }| rows.finish(Some(&header), more, count)))
}

/// Serves a `RangeStream` request.
pub(super) async fn stream(stream: &mut Stream, message: Bytes) -> Result<(), Status> {
    let mut asked = Streamed(wire::decode_streamed(&message)?);
    let permit = stream.call.operation.admit(&asked, &message).await?.for_long_call();
    // All chunks are read at the requested revision, or else at the revision of the first chunk.
    let (mut request, encoding) = (asked.0.clone(), stream.output.encoding());
    let limit = if request.limit == 0 { i64::MAX } else { request.limit };
    request.limit = STREAM_ROWS_FIRST.min(limit);
    let (mut sent, mut revision) = (0, None);
    loop {
        let query = Query::Chunk(Chunk { request: request.clone(), revision, sent, limit });
        let reading = permit.read(&asked, |api| async move {
            let began = Instant::now();
            let found = long_read::read(api, query, encoding).await;
            api.metrics.ranged(found.is_ok(), began.elapsed());
            found
        });
        let found = tokio::select! {
            biased;
            found = reading => found?,
            status = stream.output.interrupted() => return Err(status),
        };
        // Only the first chunk needs a read index.
        asked.0.serializable = true;
        let bytes = found.response.message_bytes();
        if permit.pipeline.is_observed() {
            permit.record_traffic(&[Access::chunk(&asked.0, bytes, revision.is_none())]);
        }
        stream.respond(found.response).await?;
        let Some(last_key) = found.continues_after else { return Ok(()) };
        sent += found.rows.iter().sum::<usize>() as i64;
        let revision = *revision.get_or_insert(found.revision);
        if request.revision == 0 {
            request.revision = revision.get();
        }
        request.key = [&last_key[..], &[0]].concat().into();
        request.limit = adjusted(request.limit, bytes, permit.pipeline.options().max_request_bytes);
        // As in etcd, a negative limit means no limit, and a single response then has all rows.
        request.limit = request.limit.min(limit - sent);
    }
}

/// Doubles the row limit after a small response, and halves it after a large response.
fn adjusted(limit: i64, bytes: usize, max_request_bytes: usize) -> i64 {
    if bytes < max_request_bytes / 2 {
        limit.saturating_mul(2)
    } else if bytes > 2 * max_request_bytes {
        (limit / 2).max(1)
    } else {
        limit
    }
}
