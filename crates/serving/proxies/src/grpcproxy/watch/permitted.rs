//! Lets a member check a caller who is to share the watch of others.

use grpc::method::Method;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{RangeRequest, RequestOp, ResponseHeader, TxnRequest, TxnResponse};

use super::follower::Watched;
use crate::grpcproxy::Proxy;

/// Proves that a member has allowed a caller to read the watched keys.
pub(super) struct Permitted(ResponseHeader);

impl Permitted {
    /// Sends a read in the untaken branch of a transaction, where it is checked but not executed.
    pub(super) async fn ask(proxy: &Proxy, watched: &Watched) -> Option<Self> {
        let (key, range_end) = (watched.range.key.clone(), watched.range.end.clone());
        let read = RangeRequest { key, range_end, serializable: true, ..RangeRequest::default() };
        let failure = vec![RequestOp { request: Some(Request::RequestRange(read)) }];
        let (headers, txn) = (watched.caller.headers(), TxnRequest { failure, ..<_>::default() });
        let response: TxnResponse = proxy.upstream.ask(Method::Txn, &headers, &txn).await.ok()?;
        Some(Self(response.header.unwrap_or_default()))
    }

    pub(super) fn header(&self) -> ResponseHeader {
        self.0
    }
}
