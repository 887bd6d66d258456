//! The queue of keys in which the clients of a lock or an election wait.
//!
//! ```text
//!  NAME/694d5e5b63a74f31   has the lowest create revision, so it holds the lock
//!  NAME/694d5e5b63a74f35   waits only for the deletion of ...31
//!  NAME/694d5e5b63a74f38   waits only for the deletion of ...35
//! ```
//!
//! *Invariants.* The keys have the layout of the Go client, so Go programs, etcdctl, `ctl` and the
//! recipes share one queue. Each key is attached to a lease, so a crashed holder blocks the queue
//! for at most its TTL.
//!
//! *Absent.* Joining and leaving. A lease of `ctl` serves one hold, and one of the recipes serves
//! many, which takes other transactions.
//!
//! *Contract.* `client/v3/concurrency/key.go` of etcd v3.7.

use base::key::prefix_end;
use bytes::Bytes;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::{RangeRequest, RangeResponse};

use crate::events::is_deletion;
use crate::{Cluster, Failure, Repeat, Watch};

/// The key of `lease` in the queue under `prefix`.
pub fn key(prefix: &[u8], lease: i64) -> Vec<u8> {
    [prefix, format!("{lease:x}").as_bytes()].concat()
}

/// Builds the request for the oldest key under `prefix`.
pub fn oldest(prefix: &[u8]) -> RangeRequest {
    RangeRequest {
        key: Bytes::copy_from_slice(prefix),
        range_end: prefix_end(prefix).into(),
        limit: 1,
        sort_order: SortOrder::Ascend as i32,
        sort_target: SortTarget::Create as i32,
        ..RangeRequest::default()
    }
}

/// Reads the newest key under `prefix` that was created before revision `created`.
pub async fn predecessor(
    cluster: &Cluster,
    prefix: &[u8],
    created: i64,
) -> Result<RangeResponse, Failure> {
    let (sort_order, max_create_revision) = (SortOrder::Descend as i32, created - 1);
    read(cluster, RangeRequest { sort_order, max_create_revision, ..oldest(prefix) }).await
}

/// Waits until no key under `prefix` was created before revision `created`.
pub async fn wait_for_predecessors(
    cluster: &Cluster,
    prefix: &[u8],
    created: i64,
) -> Result<(), Failure> {
    loop {
        let response = predecessor(cluster, prefix, created).await?;
        let Some(before) = response.kvs.first() else { return Ok(()) };
        let now = response.header.map_or(0, |header| header.revision);
        wait_for_deletion(cluster, &before.key, now + 1).await?;
    }
}

/// Reads `key`. Returns `None` unless it is still the one that was created at revision `created`.
pub async fn read_own(
    cluster: &Cluster,
    key: &[u8],
    created: i64,
) -> Result<Option<RangeResponse>, Failure> {
    let request = RangeRequest { key: Bytes::copy_from_slice(key), ..RangeRequest::default() };
    let response = read(cluster, request).await?;
    let is_there = response.kvs.first().is_some_and(|own| own.create_revision == created);
    Ok(is_there.then_some(response))
}

/// Waits until `key` is deleted at revision `from` or later. Returns false if a compaction has
/// removed that history, in which case the caller must read the key again.
pub async fn wait_for_deletion(cluster: &Cluster, key: &[u8], from: i64) -> Result<bool, Failure> {
    let mut watch = Watch::range(cluster, Bytes::copy_from_slice(key), Bytes::new(), from);
    while let Some(response) = watch.next().await? {
        if response.events.iter().any(is_deletion) {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn read(cluster: &Cluster, request: RangeRequest) -> Result<RangeResponse, Failure> {
    Ok(cluster.call(&crate::kv::RANGE, &request, Repeat::Read).await?.body)
}
