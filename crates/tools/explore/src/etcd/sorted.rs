//! A sorted copy of a subtree, for a server that may list keys in another order than by bytes.
//!
//! kine lists keys by the collation of its SQL database, which in MySQL ignores case. The bounds of
//! a range follow that collation too, so no part of a prefix can be read by itself.
//!
//! *Invariants.* The copy has every key that the server has counted, once.

use bytes::Bytes;
use proto::etcdserverpb::{RangeRequest, RangeResponse};
use proto::mvccpb::KeyValue;
use tonic::Status;

use super::span::Span;
use super::subtree::Subtree;
use crate::{Sorted, Spool};

/// Reads all of `subtree`.
pub(super) async fn copy(subtree: &Subtree<'_>) -> Result<Sorted, Status> {
    let (mut rows, mut spool, mut sent) = (subtree.rows(), Spool::new(&std::env::temp_dir())?, 0);
    while sent <= subtree.keys
        && let Some(row) = rows.next().await?
    {
        sent += 1;
        // A collation that ignores case also selects the keys of other prefixes.
        if subtree.includes(&row.key) {
            spool.push(&row)?;
        }
    }
    let copy = spool.sort()?;
    if sent != subtree.keys || copy.duplicate().is_some() {
        return Err(Status::failed_precondition(format!(
            "the server counted {} keys, but did not send each of them once; for kine, use a \
             prefix that ends in /, such as /",
            subtree.keys
        )));
    }
    Ok(copy)
}

/// Answers a request for `span` from `copy`, as etcd would.
pub(super) fn read(
    copy: &Sorted,
    span: &Span,
    request: &RangeRequest,
) -> Result<RangeResponse, Status> {
    let rest = &copy.entries[copy.entries.partition_point(|it| it.row.key < span.start)..];
    let found = &rest[..rest.partition_point(|it| span.ends_after(&it.row.key))];
    let limit = if request.count_only { 0 } else { request.limit as usize };
    let mut kvs = Vec::new();
    for entry in found.iter().take(limit) {
        let value = if request.keys_only { Bytes::new() } else { copy.value(entry)? };
        kvs.push(KeyValue { value, ..entry.row.clone() });
    }
    let (more, count) = (kvs.len() < found.len(), found.len() as i64);
    Ok(RangeResponse { kvs, more, count, ..RangeResponse::default() })
}
