//! Responses of which a member has computed only a part.

use proto::etcdserverpb::response_op::Response as OpResponse;
use proto::etcdserverpb::{RangeResponse, TxnResponse};
use store::Response;

/// The response that a member without the caller computes: its transaction's ranges are blank.
pub fn without_ranges(response: &Response) -> Response {
    let mut response = response.clone();
    if let Response::Txn(txn) = &mut response {
        blank(txn);
    }
    response
}

fn blank(txn: &mut TxnResponse) {
    for op in &mut txn.responses {
        match &mut op.response {
            Some(OpResponse::ResponseRange(range)) => *range = RangeResponse::default(),
            Some(OpResponse::ResponseTxn(nested)) => blank(nested),
            _ => {}
        }
    }
}

/// Whether the response has blank ranges. An executed range always has a header.
pub fn omits_ranges(response: &Response) -> bool {
    matches!(response, Response::Txn(txn) if has_blank(txn))
}

fn has_blank(txn: &TxnResponse) -> bool {
    txn.responses.iter().any(|op| match &op.response {
        Some(OpResponse::ResponseRange(range)) => range.header.is_none(),
        Some(OpResponse::ResponseTxn(nested)) => has_blank(nested),
        _ => false,
    })
}
