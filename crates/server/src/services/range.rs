//! Reads of keys, short and long.
//!
//! ```text
//!  short:  one slice on the executor's thread      ─► one piece
//!  longer: on the executor's pool                  ─► pieces, each row copied once
//!  long:   measured, then read while it is sent ─► `long_range`
//! ```
//!
//! *Invariants.* An executor's thread reads one slice of `SLICE_ROWS` and `SLICE_BYTES` at most for
//! a request; what is longer goes to the pool.

use std::sync::Arc;
use std::time::Instant;

use base::Revision;
use bytes::Bytes;
use grpc::encoded::{EncodedResponse, Rows};
use grpc::{Status, wire};
use node::requests::Rejected;
use node::requests::plan::{Streamed, Way};
use proto::etcdserverpb::RangeRequest;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use store::{RangeSummary, ReadError, View};
use telemetry::trace::slow;

use super::stats::ResponseCounts;
use super::stream::Stream;
use super::{buffered, long_range};
use crate::api::Api;
use crate::auth::Caller;

/// What an executor reads for one request before the pool takes over.
const SLICE_ROWS: usize = 128;
const SLICE_BYTES: usize = 32 * 1024;

/// Rows up to this size need no share of the memory limit.
pub(super) const SHORT_BYTES: usize = 256 * 1024;

/// How often a read of the newest revision is tried again when a compaction overtakes its view.
pub(super) const NEWER_VIEWS_MAX: usize = 8;

/// Rows of the first response of a stream.
const STREAM_ROWS_FIRST: i64 = 10;

/// The memory that a stream usually takes: the response that is sent, and the next.
const STREAM_BYTES: usize = 4 << 20;

/// Field number of `RangeStreamResponse.range_response`.
const RANGE_RESPONSE: [u32; 1] = [1];

/// Reads from the newest view; again from a newer one when a compaction overtook it.
pub(super) fn with_newest_view<T, E>(
    api: &Api,
    mut read: impl FnMut(&View) -> Result<T, E>,
) -> Result<T, Status>
where
    E: Into<store::TxnError>,
{
    let compacted: Status = Rejected::Compacted.into();
    let mut tries = 0;
    loop {
        let view = api.store.view();
        let status: Status = match read(&view) {
            Ok(result) => return Ok(result),
            Err(error) => api.damage.status(error),
        };
        tries += 1;
        let overtaken =
            status == compacted && api.store.view().compact_revision() > view.compact_revision();
        if !overtaken || tries > NEWER_VIEWS_MAX {
            return Err(status);
        }
    }
}

/// Serves a range. `is_plain`: the response is not compressed.
pub(super) async fn range(
    api: &Arc<Api>,
    caller: &Caller,
    request: &RangeRequest,
    is_plain: bool,
) -> Result<EncodedResponse, Status> {
    let way = api.plan(request).await?;
    let asked = Instant::now();
    let result = range_planned(api, caller, request, way, is_plain).await;
    let took = asked.elapsed();
    api.metrics.read_seconds.observe(result.is_ok(), took);
    if took > api.options.live.thresholds.apply() {
        let outcome = result.as_ref().map_err(|status| &*status.message).map(|response| {
            let counts = ResponseCounts::of(response).unwrap_or_default();
            (counts.rows, response.message_bytes() - counts.identity)
        });
        slow::log_range((&api.options.live.thresholds, &api.metrics), request, took, outcome);
    }
    result
}

async fn range_planned(
    api: &Arc<Api>,
    caller: &Caller,
    request: &RangeRequest,
    way: Way,
    is_plain: bool,
) -> Result<EncodedResponse, Status> {
    if way == Way::ConfirmedView {
        api.read_index().await?;
    }
    let began = Instant::now();
    let reader = api.admit_reader(caller, request).await?;
    let result = read(api, request, is_plain).await;
    reader.check(api, caller, request).await?;
    api.metrics.ranged(result.is_ok(), began.elapsed());
    result
}

async fn read(
    api: &Arc<Api>,
    request: &RangeRequest,
    is_plain: bool,
) -> Result<EncodedResponse, Status> {
    if request.range_end.is_empty() {
        return with_newest_view(api, |view| read_all(api, view, request));
    }
    if in_key_order(request) {
        let slice = with_newest_view(api, |view| first_slice(api, view, request))?;
        if let Some(response) = slice {
            return Ok(response);
        }
        if is_plain {
            return Box::pin(long_range::range(api, request.clone())).await;
        }
    }
    Box::pin(read_complete(api, request, is_plain)).await
}

/// Reads a response that is complete in memory before it is sent.
async fn read_complete(
    api: &Arc<Api>,
    request: &RangeRequest,
    is_plain: bool,
) -> Result<EncodedResponse, Status> {
    let sort_bytes = buffered::sort_bytes(api, &mut std::iter::once(request)).await?;
    let read = |allowance| async move {
        Ok(long_range::find_newest(api, request, allowance).await?.into_response(api))
    };
    let (response, reserved) = buffered::read(api, sort_bytes, is_plain, read).await?;
    Ok(long_range::hold(response, reserved))
}

/// The complete response.
fn read_all(api: &Api, view: &View, request: &RangeRequest) -> Result<EncodedResponse, ReadError> {
    let mut rows = Rows::new();
    let RangeSummary { count, more } = view.range(request, &mut |row| rows.push(row))?;
    let header = api.member.header(view.revision());
    Ok(rows.finish(Some(&header), more, count))
}

/// Whether the response has another order than the index.
fn is_sorted(request: &RangeRequest) -> bool {
    request.sort_target != SortTarget::Key as i32 || request.sort_order == SortOrder::Descend as i32
}

/// Whether the rows can be read in the order of the response.
pub(super) fn in_key_order(request: &RangeRequest) -> bool {
    let is_filtered = request.min_mod_revision != 0
        || request.max_mod_revision != 0
        || request.min_create_revision != 0
        || request.max_create_revision != 0;
    !is_sorted(request) && !is_filtered && !request.count_only
}

/// The response to a read in key order, if it is short.
fn first_slice(
    api: &Api,
    view: &View,
    request: &RangeRequest,
) -> Result<Option<EncodedResponse>, ReadError> {
    if view.has_more_rows(request, SLICE_ROWS)? {
        return Ok(None);
    }
    let mut rows = Rows::new();
    let chunk =
        view.range_chunk(request, None, SLICE_ROWS, SLICE_BYTES, &mut |row| rows.push(row))?;
    // At an old revision thousands of keys may have to be counted one by one.
    if chunk.resume.is_some() || (chunk.more && request.revision > 0) {
        return Ok(None);
    }
    let count = match chunk.more {
        true => view.count_page(request, &chunk)?,
        false => i64::try_from(rows.count()).unwrap_or(i64::MAX),
    };
    let header = api.member.header(view.revision());
    Ok(Some(rows.finish(Some(&header), chunk.more, count)))
}

/// Serves a range with a stream.
pub(super) async fn stream(stream: &mut Stream, message: Bytes) -> Result<(), Status> {
    let asked = Streamed(wire::decode_streamed(&message)?);
    let api = Arc::clone(&stream.call.api);
    stream.call.enter(&asked, &message).await?;
    if api.plan(&asked).await? == Way::ConfirmedView {
        api.read_index().await?;
    }
    // The rest is read at the revision of this moment, or at the requested one.
    api.authorize(&stream.call.caller, &asked).await?;
    let mut request = asked.0;
    if request.count_only {
        let reading = Arc::clone(&api);
        let response = api.scans.run(move || {
            let began = Instant::now();
            let result = with_newest_view(&reading, |view| {
                let RangeSummary { count, .. } = view.range(&request, &mut |_| {})?;
                let header = reading.member.header(view.revision());
                Ok::<_, ReadError>(Rows::new().finish_within(
                    &RANGE_RESPONSE,
                    Some(&header),
                    false,
                    count,
                ))
            });
            reading.metrics.ranged(result.is_ok(), began.elapsed());
            result
        });
        return stream.respond(response.await??).await;
    }
    let limit = if request.limit == 0 { i64::MAX } else { request.limit };
    request.limit = STREAM_ROWS_FIRST.min(limit);
    let (mut answered, mut pinned) = (0, None);
    let (mut bytes, mut reserved) = (0, None);
    loop {
        let reading = Arc::clone(&api);
        let chunk = api.pool.run(move || chunk(&reading, request, pinned, answered, limit));
        let chunk = chunk.await??;
        let Some(next) = chunk.next else {
            return stream.respond(chunk.response).await;
        };
        stream.respond(chunk.response).await?;
        bytes += chunk.bytes;
        if let (Some(memory), None, true) = (&api.memory, &reserved, bytes > SHORT_BYTES) {
            reserved = Some(memory.reserve_streamed(STREAM_BYTES).await?);
        }
        answered += chunk.rows;
        pinned = Some(chunk.revision);
        request = next;
        let size = chunk.bytes;
        request.limit = adjusted(request.limit, size, api.options.request_bytes_max);
        // A negative limit is none in etcd, and one response has everything then.
        request.limit = request.limit.min(limit - answered);
    }
}

/// One response of a stream.
struct Chunk {
    response: EncodedResponse,
    rows: i64,
    bytes: usize,
    /// The revision of the state when the stream began.
    revision: Revision,
    /// The next request; `None` at the end.
    next: Option<RangeRequest>,
}

fn chunk(
    api: &Api,
    request: RangeRequest,
    pinned: Option<Revision>,
    answered: i64,
    limit: i64,
) -> Result<Chunk, Status> {
    let began = Instant::now();
    let read = with_newest_view(api, |view| {
        let mut rows = Rows::unbounded();
        let mut last_row = Vec::new();
        let summary = view.range(&request, &mut |row| {
            rows.push(row);
            last_row.clear();
            last_row.extend_from_slice(row);
        })?;
        Ok::<_, ReadError>((rows, Bytes::from(last_row), summary, view.revision()))
    });
    api.metrics.ranged(read.is_ok(), began.elapsed());
    let (rows, last, summary, view_revision) = read?;
    let revision = pinned.unwrap_or(view_revision);
    let (count, bytes) = (i64::try_from(rows.count()).unwrap_or(i64::MAX), rows.bytes());
    if summary.more && answered + count != limit {
        let mut next = request;
        let key = wire::decode::<proto::mvccpb::KeyValue>(&last)?.key;
        next.key = [&key[..], &[0]].concat().into();
        if next.revision == 0 {
            next.revision = revision.get();
        }
        let response = rows.finish_within(&RANGE_RESPONSE, None, false, 0);
        return Ok(Chunk { response, rows: count, bytes, revision, next: Some(next) });
    }
    // In the last response, `count` is the number of keys from its first one on.
    let total = answered + summary.count;
    let header = api.member.header(revision);
    let response = rows.finish_within(&RANGE_RESPONSE, Some(&header), summary.more, total);
    Ok(Chunk { response, rows: count, bytes, revision, next: None })
}

/// Twice as many rows after a small response, half as many after a large one.
fn adjusted(limit: i64, bytes: usize, request_bytes_max: usize) -> i64 {
    if bytes < request_bytes_max / 2 {
        limit.saturating_mul(2)
    } else if bytes > 2 * request_bytes_max {
        (limit / 2).max(1)
    } else {
        limit
    }
}
