//! Transactions.
//!
//! *Invariants.* An executor's thread reads single keys alone, and `SHORT_BYTES` of them at most.
//! Anything else is read, and its response encoded, on the pool: writes of the same executor do not
//! wait for that. A long response of one that only reads is within the memory limit (`buffered`).

use std::sync::Arc;
use std::time::Instant;

use grpc::encoded::{TxnRows, framed_len};
use grpc::{EncodedResponse, Status};
use node::requests::plan::Way;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{RangeRequest, ResponseHeader, TxnRequest};
use store::{Counts, TxnError, TxnPart, View, read_txn};
use telemetry::trace::slow;

use super::buffered::{self, Allowance, Bounded};
use super::long_range;
use super::range::{SHORT_BYTES, with_newest_view};
use super::stats::ResponseCounts;
use crate::api::Api;
use crate::auth::Caller;

/// Runs a transaction. `is_plain`: the response is not compressed.
pub(super) async fn txn(
    api: &Arc<Api>,
    caller: &Caller,
    request: TxnRequest,
    is_plain: bool,
) -> Result<EncodedResponse, Status> {
    let way = api.plan(&request).await?;
    if way == Way::Propose {
        let response = api.carry_out_planned(caller, Box::new(request)).await?;
        return api.answer::<TxnRequest>(response).map(|response| EncodedResponse::of(&response));
    }
    let asked = Instant::now();
    let result = read_planned(api, caller, &request, way, is_plain).await;
    let took = asked.elapsed();
    if took > api.options.live.thresholds.apply() {
        let result = result.as_ref().map_err(|status| &*status.message);
        let shown = result.map(|found| {
            let identity = ResponseCounts::of(&found.response).unwrap_or_default().identity;
            (&*found.rows, found.response.message_bytes() - identity)
        });
        slow::log_read_txn((&api.options.live.thresholds, &api.metrics), &request, took, shown);
    }
    result.map(|found| found.response)
}

/// What a transaction has read.
struct Found {
    response: EncodedResponse,
    /// The rows of each of its ranges.
    rows: Vec<usize>,
}

async fn read_planned(
    api: &Arc<Api>,
    caller: &Caller,
    request: &TxnRequest,
    way: Way,
    is_plain: bool,
) -> Result<Found, Status> {
    if way == Way::ConfirmedView {
        api.read_index().await?;
    }
    let began = Instant::now();
    let reader = api.admit_reader(caller, request).await?;
    let result = read(api, request, is_plain).await;
    reader.check(api, caller, request).await?;
    api.metrics.read_txn_seconds.observe(result.is_ok(), began.elapsed());
    result
}

async fn read(api: &Arc<Api>, request: &TxnRequest, is_plain: bool) -> Result<Found, Status> {
    if is_short(&api.store.view(), request)
        && let Bounded::Complete(found) = read_newest(api, request, SHORT_BYTES, &mut |_| {})?
    {
        return Ok(found);
    }
    Box::pin(read_on_pool(api, request, is_plain)).await
}

/// Whether all its ranges are single keys whose rows are known to be few bytes together.
fn is_short(view: &View, request: &TxnRequest) -> bool {
    let bytes: Option<usize> = ranges(request).map(|range| view.single_row_bytes(range)).sum();
    bytes.is_some_and(|bytes| bytes <= SHORT_BYTES)
}

async fn read_on_pool(
    api: &Arc<Api>,
    request: &TxnRequest,
    is_plain: bool,
) -> Result<Found, Status> {
    let sort_bytes = buffered::sort_bytes(api, &mut ranges(request)).await?;
    let read = |allowance| {
        let scans = &api.scans;
        let (api, request) = (Arc::clone(api), request.clone());
        let read = move || {
            let Allowance { bytes_max, memory: _memory } = allowance;
            read_newest(&api, &request, bytes_max, &mut |_| {})
        };
        async { scans.run(read).await? }
    };
    let (found, reserved) = buffered::read(api, sort_bytes, is_plain, read).await?;
    Ok(Found { response: long_range::hold(found.response, reserved), ..found })
}

/// Reads from the newest view, and holds no row begun after `bytes_max`. `note` gets the bytes of
/// each.
fn read_newest(
    api: &Api,
    request: &TxnRequest,
    bytes_max: usize,
    note: &mut dyn FnMut(usize),
) -> Result<Bounded<Found>, Status> {
    let mut counts = Counts::default();
    let found = with_newest_view(api, |view| {
        counts = Counts::default();
        let (mut rows, mut bytes, mut is_complete) = (TxnRows::default(), 0, true);
        let header = ResponseHeader { revision: view.revision().get(), ..Default::default() };
        let succeeded = read_txn(view, request, &mut counts, &mut |part| match part {
            TxnPart::Row(row) => {
                is_complete = bytes < bytes_max;
                if is_complete {
                    rows.push(row);
                }
                bytes += framed_len(row.len());
                note(row.len());
            }
            TxnPart::End(summary) => rows.end_range(&header, summary.more, summary.count),
        })?;
        if !is_complete {
            return Ok(Bounded::TooLong(bytes));
        }
        let (response, rows) = rows.finish(&api.member.header(view.revision()), succeeded);
        Ok::<_, TxnError>(Bounded::Complete(Found { response, rows }))
    });
    // What is read again counts then.
    if !matches!(found, Ok(Bounded::TooLong(_))) {
        api.metrics.count(counts);
    }
    found
}

/// The ranges of both branches.
fn ranges(request: &TxnRequest) -> impl Iterator<Item = &RangeRequest> + Send {
    request.success.iter().chain(&request.failure).filter_map(|op| match &op.request {
        Some(Request::RequestRange(range)) => Some(range),
        _ => None,
    })
}
