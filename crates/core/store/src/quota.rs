//! Estimates what requests cost against the space quota.
//!
//! The quota applies to the space in use: database pages that hold data, plus uncommitted rows.
//! etcd instead counts its file length, which shrinks only on defragmentation. So the members of a
//! mixed cluster raise the alarm at different times.
//!
//! *Invariants.* The quota is local to this member. It affects responses, never the stored data.
//!
//! *Contract.* `server/storage/quota.go` of etcd v3.7, except for how used space is measured.

use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{PutRequest, Request as V2Request, RequestOp, TxnRequest};

/// An estimate of the space that a lease takes.
pub const LEASE_COST: u64 = 64;
/// An estimate of the space that a put takes besides its key and value.
const KEY_COST: u64 = 256;

/// The cost of a put.
pub fn put_cost(request: &PutRequest) -> u64 {
    KEY_COST + request.key.len() as u64 + request.value.len() as u64
}

/// The cost of a v2 API request. Key and value count twice, because the history stores them too.
pub fn v2_cost(request: &V2Request) -> u64 {
    match request.method() {
        "PUT" | "POST" => KEY_COST + 2 * (request.path().len() + request.val().len()) as u64,
        _ => 0,
    }
}

/// The cost of a transaction, which is the cost of its more expensive branch.
pub fn txn_cost(request: &TxnRequest) -> u64 {
    let branch = |ops: &[RequestOp]| ops.iter().map(op_cost).sum::<u64>();
    branch(&request.success).max(branch(&request.failure))
}

fn op_cost(op: &RequestOp) -> u64 {
    match &op.request {
        Some(Request::RequestPut(put)) => put_cost(put),
        Some(Request::RequestTxn(txn)) => txn_cost(txn),
        _ => 0,
    }
}

/// Whether a request of this cost fits the quota when `used_bytes` are in use. A cost of 0 always
/// fits, and a quota of `None` is unlimited.
pub fn fits(quota_bytes: Option<u64>, used_bytes: u64, cost: u64) -> bool {
    cost == 0 || quota_bytes.is_none_or(|quota| used_bytes.saturating_add(cost) < quota)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_txn_costs_its_more_expensive_branch() {
        let put = |size: usize| RequestOp {
            request: Some(Request::RequestPut(PutRequest {
                key: "k".into(),
                value: vec![0; size].into(),
                ..PutRequest::default()
            })),
        };
        let nested = TxnRequest { failure: vec![put(9)], ..TxnRequest::default() };
        let nested = RequestOp { request: Some(Request::RequestTxn(nested)) };
        let txn = TxnRequest {
            success: vec![put(1), nested],
            failure: vec![put(2), put(3)],
            ..TxnRequest::default()
        };
        assert_eq!(txn_cost(&txn), 256 + 1 + 1 + 256 + 1 + 9);
    }

    #[test]
    fn the_quota_must_not_be_reached() {
        assert!(fits(Some(100), 35, 64));
        assert!(!fits(Some(100), 36, 64));
        assert!(fits(Some(100), 1000, 0));
        assert!(fits(None, u64::MAX, u64::MAX));
    }
}
