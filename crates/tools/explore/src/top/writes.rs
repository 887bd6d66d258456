//! Computes traffic reports from a watch, which shows the writes of all members and nothing else.

use std::collections::BTreeMap;
use std::convert::Infallible;

use bytes::Bytes;
use keyspace::Grouping;
use proto::etcdserverpb::WatchCreateRequest;
use proto::quorate::v1::{TopRequest, TopResponse, Traffic};
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::source::Reports;
use crate::etcd::watch::Watch;
use crate::{Cluster, Subtree};

/// The most groups in one interval. Writes to further groups count only towards the total.
const GROUPS_MAX: usize = 20_000;

/// Watches the keys of `request` that the caller may read.
pub(super) async fn open(
    cluster: &dyn Cluster,
    cluster_id: u64,
    request: &TopRequest,
) -> Result<Watch, Status> {
    let subtree =
        Subtree::open(cluster, vec![crate::Span::prefix(&request.prefix)], 0, true).await?;
    // An advertised URL such as localhost:2379 may lead elsewhere from the caller's machine.
    if cluster_id != 0 && subtree.header.cluster_id != cluster_id {
        return Err(Status::unavailable("a member's client URL leads to another cluster"));
    }
    let watchers = subtree.spans.iter().map(|span| WatchCreateRequest {
        key: span.start.clone(),
        range_end: span.range_end(),
        ..WatchCreateRequest::default()
    });
    let watchers: Vec<WatchCreateRequest> = watchers.collect();
    Watch::open(cluster, watchers, true).await
}

/// Sends a report after each interval, until the watch fails.
pub(super) async fn follow(
    mut watch: Watch,
    request: &TopRequest,
    reports: &Reports,
) -> Result<Infallible, Status> {
    let (grouping, mut header) = (Grouping::of(request), None);
    loop {
        let start = Instant::now();
        let end = start + grouping.interval;
        let (mut total, mut groups) = (Traffic::default(), BTreeMap::<Bytes, Traffic>::new());
        while Instant::now() < end
            && let Ok(response) = timeout_at(end, watch.next()).await
        {
            let response = response?;
            header = response.header;
            for row in response.events.iter().filter_map(|event| event.kv.as_ref()) {
                let name = grouping.name(&row.key, &[]).unwrap_or_default();
                if !groups.contains_key(name) && groups.len() < GROUPS_MAX {
                    let name = Bytes::copy_from_slice(name);
                    groups.insert(name.clone(), Traffic { name, ..Traffic::default() });
                }
                for sum in groups.get_mut(name).into_iter().chain([&mut total]) {
                    sum.writes += 1;
                    sum.write_bytes += (row.key.len() + row.value.len()) as i64;
                }
            }
        }
        let report = TopResponse {
            header,
            interval_ms: start.elapsed().as_millis() as i64,
            total: Some(total),
            prefixes: groups.into_values().collect(),
            ..TopResponse::default()
        };
        let _ = reports.send(Ok(report)).await;
    }
}
