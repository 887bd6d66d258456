//! Logs reads that succeed, but usually show a mistake. No error tells their client of it.

use bytes::Bytes;
use grpc::EncodedResponse;
use grpc::wire::{self, PREFIX};
use prost::Message as _;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::{RangeRequest, RangeResponse};
use proto::mvccpb::KeyValue;

use crate::access::rejections;
use crate::requests::api::Api;
use crate::requests::pipeline::Permit;

/// A list of this size is logged. It delays the other requests of its connection and its member.
const LARGE_BYTES: usize = 32 << 20;

/// Checks a `Range` request and its response.
pub(super) fn check_range(
    api: &Api,
    permit: &Permit,
    request: &RangeRequest,
    response: &EncodedResponse,
) {
    let bytes = response.message_bytes();
    if bytes >= LARGE_BYTES {
        permit.caller.origin().log(rejections::LARGE_LIST, permit.user_name(), |fields| {
            fields.key(Some(&request.key)).number("response-bytes", bytes)
        });
    }
    if request.sort_target == SortTarget::Create as i32
        && let EncodedResponse::Single(framed) = response
        && let Ok(RangeResponse { kvs, .. }) = RangeResponse::decode(framed.slice(PREFIX..))
        && let Some(key) = awaited(api, request, &kvs)
    {
        check_awaited(api, permit, key);
    }
}

/// The key for whose deletion the client will wait, if the rows are the queue of a lock.
fn awaited<'a>(api: &Api, request: &RangeRequest, rows: &'a [KeyValue]) -> Option<&'a Bytes> {
    let (first, last) = (&rows.first()?.key, &rows.last()?.key);
    let is_queue = if request.sort_order == SortOrder::Descend as i32 {
        // A contender asks for the key ahead of its own.
        request.limit == 1 && request.max_create_revision > 0
    } else {
        // It lists all contenders, whose keys are named after their leases.
        let lease = api.store.lessor().lease_of(last)?;
        last.ends_with(format!("{:x}", lease.get()).as_bytes())
    };
    is_queue.then_some(first)
}

/// Logs the key ahead of a contender for a lock or an election, if that key never expires.
pub(super) fn check_awaited(api: &Api, permit: &Permit, key: &Bytes) {
    if api.store.lessor().lease_of(key).is_some() {
        return;
    }
    // The lessor has also forgotten a key that was deleted meanwhile.
    let (request, mut lease) = (RangeRequest { key: key.clone(), ..<_>::default() }, None);
    let _damage_is_found_by_other_reads = api.store.view().range(&request, &mut |row| {
        lease = wire::decode(&Bytes::copy_from_slice(row)).ok().map(|it: KeyValue| it.lease);
    });
    if lease == Some(0) {
        let origin = permit.caller.origin();
        origin.log(rejections::BLOCKED_LOCK, permit.user_name(), |fields| fields.key(Some(key)));
    }
}
