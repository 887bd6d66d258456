//! Memory for the rows that a write returns: the ranges of a transaction that goes through the
//! log, and the previous values of deleted keys.
//!
//! Such a response is built in one piece when its entry is applied. Under a memory limit, a write
//! that is expected to return megabytes therefore waits for memory before it is proposed.
//!
//! *Invariants.*
//! 1. No write is refused here, and no response is aborted, because the write has taken effect.
//! 2. A client that does not read holds its reservation for a bounded time.

use base::mapped;
use bytes::Bytes;
use grpc::EncodedResponse;
use grpc::wire::{self, PREFIX};
use prost::Message;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{DeleteRangeRequest, RangeRequest, RequestOp, TxnRequest};
use store::View;
use tokio::sync::oneshot;

use crate::api::Api;
use crate::memory::{Purpose, Reserved};

/// A write that returns no more than this needs no reservation: a few values of the largest size.
const UNRESERVED_BYTES_MAX: usize = 4 << 20;

/// The rows and their encoded copy are in memory at the same time.
const COPIES: usize = 2;

/// A write whose response may contain many rows.
pub(super) trait ReturnsRows {
    /// Estimates the bytes of these rows.
    fn returned_bytes(&self, view: &View) -> usize;
}

impl ReturnsRows for DeleteRangeRequest {
    fn returned_bytes(&self, view: &View) -> usize {
        if !self.prev_kv {
            return 0;
        }
        let (key, range_end) = (self.key.clone(), self.range_end.clone());
        view.estimate_bytes(&RangeRequest { key, range_end, ..RangeRequest::default() })
    }
}

impl ReturnsRows for TxnRequest {
    fn returned_bytes(&self, view: &View) -> usize {
        let of_op = |op: &RequestOp| match &op.request {
            Some(Request::RequestRange(range)) => view.estimate_bytes(range),
            Some(Request::RequestDeleteRange(delete)) => delete.returned_bytes(view),
            Some(Request::RequestTxn(nested)) => nested.returned_bytes(view),
            Some(Request::RequestPut(put)) if put.prev_kv => {
                view.estimate_bytes(&RangeRequest { key: put.key.clone(), ..Default::default() })
            }
            Some(Request::RequestPut(_)) | None => 0,
        };
        let of_branch = |ops: &[RequestOp]| ops.iter().map(of_op).fold(0, usize::saturating_add);
        of_branch(&self.success).max(of_branch(&self.failure))
    }
}

/// Waits for the memory that the response will need. Returns `None` if it needs no reservation.
pub(super) async fn reserve(api: &Api, request: &(dyn ReturnsRows + Sync)) -> Option<Reserved> {
    if !api.memory.is_limited() {
        return None;
    }
    let bytes = request.returned_bytes(&api.store.view());
    if bytes <= UNRESERVED_BYTES_MAX {
        return None;
    }
    // Boxed, because this future is part of every call's.
    Some(Box::pin(api.memory.wait_for(Purpose::Sort, bytes.saturating_mul(COPIES))).await)
}

/// Encodes a response. Its reservation lasts until it has been sent, or until its client has had
/// long enough to read it.
pub(super) fn encode(
    api: &Api,
    response: impl Message,
    reserved: Option<Reserved>,
) -> EncodedResponse {
    let Some(mut reserved) = reserved else { return EncodedResponse::of(&response) };
    let length = response.encoded_len();
    let framed = mapped::filled(PREFIX + length, |mut buffer| {
        wire::put_prefix(&mut buffer, 0, length);
        response.encode_raw(&mut buffer);
    });
    drop(response);
    reserved.shrink_to(length);
    let (_on_drop, dropped) = oneshot::channel();
    let hold_max = api.options.capacities.contended_stall_max;
    net::contain::spawn(async move {
        let _reserved = reserved;
        let _sent_or_stalled = tokio::time::timeout(hold_max, dropped).await;
    });
    EncodedResponse::Single(Bytes::from_owner(Observed { framed, _on_drop }))
}

/// Bytes that report when they are dropped.
struct Observed {
    framed: Bytes,
    _on_drop: oneshot::Sender<()>,
}

impl AsRef<[u8]> for Observed {
    fn as_ref(&self) -> &[u8] {
        &self.framed
    }
}
