//! Computes the history of a key from etcd's API.
//!
//! A read just before a key's mod revision returns its previous version. Only a watch reveals when
//! a key was deleted. etcd reads its entire history to serve that watch, so it is opened only when
//! the walk reaches a revision at which the key did not exist.

use std::collections::VecDeque;
use std::time::Duration;

use keyspace::{HISTORY_PAGE_ITEMS, PAGE_BYTES_MAX, page_items};
use prost::Message as _;
use proto::Rejected;
use proto::etcdserverpb::{RangeRequest, RangeResponse, WatchCreateRequest, WatchResponse};
use proto::mvccpb::event::EventType;
use proto::mvccpb::{Event, KeyValue};
use proto::quorate::v1::{HistoryRequest, HistoryResponse};
use tokio::time::{Instant, timeout};
use tonic::Status;

use super::watch::Watch;
use crate::{Cluster, Explorer};

/// The silence after which a watch is asked whether it has caught up.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(150);
/// The silence after which a watch counts as complete, if the server ignores progress requests.
const QUIET_TIME: Duration = Duration::from_secs(2);
/// The time limit for replaying the history.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) async fn history(
    explorer: &Explorer,
    request: &HistoryRequest,
) -> Result<HistoryResponse, Status> {
    let key = Key { cluster: &*explorer.cluster, request };
    let latest = key.read(0, true).await?;
    let current = latest.header.unwrap_or_default().revision;
    let compact_revision = key.compact_revision(current).await?;
    let oldest = compact_revision.max(1);
    let limit = page_items(request.limit, HISTORY_PAGE_ITEMS);

    let mut page =
        HistoryResponse { header: latest.header, compact_revision, ..Default::default() };
    let mut at = if request.revision > 0 { request.revision } else { current };
    let (mut deletions, mut bytes) = (None, 0);
    // Revision 1 is the empty store.
    while at > 1 {
        // The version that a compaction retains may be older than the compaction.
        let (kind, row) = match key.read(at.max(oldest), false).await?.kvs.pop() {
            Some(row) if row.mod_revision <= at => (EventType::Put, row),
            None if at >= oldest => {
                if deletions.is_none() {
                    deletions = Some(key.deletions(oldest, at, limit + 1, latest.count > 0).await?);
                }
                let Some(mod_revision) = deletions.as_mut().and_then(VecDeque::pop_back) else {
                    break;
                };
                let key = request.key.clone();
                (EventType::Delete, KeyValue { key, mod_revision, ..KeyValue::default() })
            }
            _ => break,
        };
        if page.events.len() == limit || bytes >= PAGE_BYTES_MAX {
            page.next = row.mod_revision;
            break;
        }
        (at, bytes) = (row.mod_revision - 1, bytes + row.encoded_len());
        page.events.push(Event { r#type: kind as i32, kv: Some(row), prev_kv: None });
    }
    Ok(page)
}

struct Key<'a> {
    cluster: &'a dyn Cluster,
    request: &'a HistoryRequest,
}

impl Key<'_> {
    async fn read(&self, revision: i64, count_only: bool) -> Result<RangeResponse, Status> {
        let (key, serializable) = (self.request.key.clone(), self.request.serializable);
        let request =
            RangeRequest { key, revision, count_only, serializable, ..Default::default() };
        self.cluster.call(&rpc::kv::RANGE, &request).await
    }

    /// Finds the oldest readable revision by bisection. Returns 0 if all are readable.
    async fn compact_revision(&self, current: i64) -> Result<i64, Status> {
        let (mut compacted, mut readable, mut probe) = (0, current, 1);
        while compacted + 1 < readable {
            match self.read(probe, true).await {
                Ok(_) => readable = probe,
                Err(status) if Rejected::Compacted.is(status.message()) => compacted = probe,
                Err(status) => return Err(status),
            }
            probe = compacted.midpoint(readable);
        }
        Ok(if compacted == 0 { 0 } else { readable })
    }

    /// The revisions of the last `count` deletions from `first` to `last`, oldest first. If the key
    /// exists again, the event that created it marks the end of the replay.
    async fn deletions(
        &self,
        first: i64,
        last: i64,
        count: usize,
        exists_again: bool,
    ) -> Result<VecDeque<i64>, Status> {
        let replay = async {
            let has_end = exists_again || self.reports_progress().await?;
            let mut watch = self.watch(first).await?;
            let (mut found, mut received_at) = (VecDeque::new(), Instant::now());
            while has_end || received_at.elapsed() < QUIET_TIME {
                let Ok(response) = timeout(PROGRESS_INTERVAL, watch.next()).await else {
                    if !exists_again {
                        watch.progress.request();
                    }
                    continue;
                };
                let response = response?;
                received_at = Instant::now();
                let mut reached = progress(&response).unwrap_or_default();
                for event in &response.events {
                    reached = event.kv.as_ref().map_or(0, |row| row.mod_revision);
                    if event.r#type == EventType::Delete as i32 && reached <= last {
                        found.push_back(reached);
                        found.drain(..found.len().saturating_sub(count));
                    }
                }
                if reached >= last {
                    break;
                }
            }
            Ok(found)
        };
        let late = || Status::deadline_exceeded("the member did not replay the history in time");
        timeout(REPLAY_TIMEOUT, replay).await.map_err(|_| late())?
    }

    /// Whether the server answers progress requests. etcd's gRPC proxy does not.
    async fn reports_progress(&self) -> Result<bool, Status> {
        let mut watch = self.watch(0).await?;
        watch.next().await?;
        let answered = async {
            watch.progress.request();
            while progress(&watch.next().await?).is_none() {}
            Ok(true)
        };
        timeout(QUIET_TIME, answered).await.unwrap_or(Ok(false))
    }

    async fn watch(&self, start_revision: i64) -> Result<Watch, Status> {
        let key = self.request.key.clone();
        let watcher = WatchCreateRequest { key, start_revision, ..Default::default() };
        Watch::open(self.cluster, vec![watcher], !self.request.serializable).await
    }
}

/// The revision up to which all events were sent, if `response` is a progress notification.
fn progress(response: &WatchResponse) -> Option<i64> {
    let is_progress = response.events.is_empty() && !response.created;
    is_progress.then_some(response.header?.revision)
}
