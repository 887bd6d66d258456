//! Stateless helpers that classify calls and responses.

use base::Revision;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response as OpResponse;
use proto::etcdserverpb::{LeaseGrantResponse, RangeRequest, TxnRequest, TxnResponse};
use store::{ApplyError, Response};

use crate::history::Call;

/// Whether a response matches the prediction. The store may grant a longer TTL than was requested,
/// but not a shorter one.
pub fn agrees(
    predicted: &Result<Response, ApplyError>,
    seen: Result<&Response, ApplyError>,
) -> bool {
    match (predicted, seen) {
        (Ok(Response::LeaseGrant(one)), Ok(Response::LeaseGrant(two))) => {
            two.ttl >= one.ttl && LeaseGrantResponse { ttl: two.ttl, ..one.clone() } == *two
        }
        (Ok(one), Ok(two)) => one == two,
        (Err(one), Err(two)) => *one == two,
        _ => false,
    }
}

/// The revision in the header of a response.
pub fn header_revision(response: &Response) -> Option<Revision> {
    let header = match response {
        Response::Put(response) => response.header,
        Response::Range(response) => response.header,
        Response::DeleteRange(response) => response.header,
        Response::Txn(response) => response.header,
        Response::Compaction(response) => response.header,
        Response::LeaseGrant(response) => response.header,
        Response::LeaseRevoke(response) => response.header,
        Response::Alarm(_)
        | Response::LeaseCheckpoint
        | Response::Deferred(_)
        | Response::Auth(_)
        | Response::V2(_)
        | Response::Empty => None,
    };
    header.map(|header| Revision(header.revision))
}

/// Whether the response shows that keys were changed. A revocation's response never does.
pub fn reports_changes(response: &Response) -> bool {
    match response {
        Response::Put(_) => true,
        Response::DeleteRange(response) => response.deleted > 0,
        Response::Txn(response) => changes_in(response),
        _ => false,
    }
}

fn changes_in(response: &TxnResponse) -> bool {
    response.responses.iter().any(|op| match &op.response {
        Some(OpResponse::ResponsePut(_)) => true,
        Some(OpResponse::ResponseDeleteRange(response)) => response.deleted > 0,
        Some(OpResponse::ResponseTxn(response)) => changes_in(response),
        Some(OpResponse::ResponseRange(_)) | None => false,
    })
}

/// Whether a call only reads, and so does not go through the log.
pub fn is_read(call: &Call) -> bool {
    match call {
        Call::Range(_) => true,
        Call::Txn(request) => all_ranges(request, |_| true),
        _ => false,
    }
}

/// Whether a member may answer the call from its local state, however stale.
pub fn is_serializable(call: &Call) -> bool {
    match call {
        Call::Range(request) => request.serializable,
        Call::Txn(request) => all_ranges(request, |range| range.serializable),
        _ => false,
    }
}

fn all_ranges(request: &TxnRequest, fits: impl Fn(&RangeRequest) -> bool) -> bool {
    request.success.iter().chain(&request.failure).all(|op| match &op.request {
        Some(Request::RequestRange(range)) => fits(range),
        _ => false,
    })
}
