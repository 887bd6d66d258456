//! Serves `Txn` requests.
//!
//! *Invariants.* An executor thread reads only single keys, and only if the response is short. All
//! other reads go to `long_read`, so that they do not delay writes on the same executor.

use std::sync::Arc;
use std::time::Instant;

use grpc::encoded::TxnRows;
use grpc::wire::Encoding;
use grpc::{EncodedResponse, Status};
use node::requests::plan::{Request as _, Way};
use proto::etcdserverpb::{ResponseHeader, TxnRequest};
use store::{Counts, TxnError, TxnPart, View, read_txn};
use telemetry::trace::slow;

use super::long_read::{self, Query, txn_ranges};
use super::range::short_bytes_max;
use super::stats::ResponseCounts;
use crate::features::top::access;
use crate::requests::api::Api;
use crate::requests::pipeline::Permit;
use crate::state::newest_view::with_newest_view;

/// Runs a transaction.
pub(super) async fn txn(
    permit: &Permit,
    request: TxnRequest,
    encoding: Encoding,
) -> Result<EncodedResponse, Status> {
    if request.way() == Way::Propose {
        return long_read::written::write(permit, Box::new(request), encoding).await;
    }
    let asked = Instant::now();
    let reading = permit.read(&request, |api| async {
        let began = Instant::now();
        let result = read(api, permit, &request, encoding).await;
        api.metrics.read_txn_seconds.observe(result.is_ok(), began.elapsed());
        result
    });
    let result = reading.await;
    let took = asked.elapsed();
    if took > permit.pipeline.options().live.thresholds.apply() {
        let result = result.as_ref().map_err(|status| &*status.message);
        let shown = result.map(|(response, rows)| {
            let identity = ResponseCounts::of(response).unwrap_or_default().identity;
            (&rows[..], response.message_bytes() - identity)
        });
        let thresholds = &permit.pipeline.options().live.thresholds;
        slow::log_read_txn((thresholds, permit.pipeline.metrics()), &request, took, shown);
    }
    result.map(|(response, _)| response)
}

/// The response to a read-only transaction, and the number of rows in each of its ranges.
type Found = (EncodedResponse, Vec<usize>);

async fn read(
    api: &Arc<Api>,
    permit: &Permit,
    request: &TxnRequest,
    encoding: Encoding,
) -> Result<Found, Status> {
    let mut counts = Counts::default();
    let short = with_newest_view(api, |view| {
        counts = Counts::default();
        is_short(api, view, request)
            .then(|| read_short(api, permit, view, request, &mut counts))
            .transpose()
    });
    api.metrics.count(counts);
    if let Some(found) = short? {
        return Ok(found);
    }
    let found = Box::pin(long_read::read(api, Query::Txn(request.clone()), encoding)).await?;
    if api.top.is_active() {
        let succeeded = ResponseCounts::of(&found.response).is_some_and(|it| it.succeeded());
        permit.record_traffic(&access::of_read_txn(request, succeeded, &found.sizes));
    }
    Ok((found.response, found.rows))
}

/// Whether the transaction reads only single keys whose total size is known to be small.
fn is_short(api: &Api, view: &View, request: &TxnRequest) -> bool {
    let bytes: Option<usize> = txn_ranges(request).map(|range| view.single_row_bytes(range)).sum();
    request.compare.iter().all(|compare| compare.range_end.is_empty())
        && bytes.is_some_and(|bytes| bytes <= short_bytes_max(api))
}

fn read_short(
    api: &Api,
    permit: &Permit,
    view: &View,
    request: &TxnRequest,
    counts: &mut Counts,
) -> Result<Found, TxnError> {
    let mut rows = TxnRows::default();
    let header = ResponseHeader { revision: view.revision().get(), ..Default::default() };
    let (mut sizes, mut size) = (api.top.is_active().then(Vec::new), 0);
    let succeeded = read_txn(view, request, counts, &mut |part| match part {
        TxnPart::Row(row) => {
            rows.push(row);
            size += access::row_bytes(row.len());
        }
        TxnPart::End(summary) => {
            rows.end_range(&header, summary.more, summary.count);
            if let Some(sizes) = &mut sizes {
                sizes.push(std::mem::take(&mut size));
            }
        }
    })?;
    if let Some(sizes) = sizes {
        permit.record_traffic(&access::of_read_txn(request, succeeded, &sizes));
    }
    Ok(rows.finish(&api.member.header(view.revision()), succeeded))
}
