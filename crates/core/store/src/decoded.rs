//! Decodes the request of a log entry. This needs no state, so any thread can do it.

use bytes::Bytes;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{InternalRaftRequest, RequestOp};
use proto::raftpb::{Entry, EntryType};

use crate::mvcc::row::bodies;

/// Why no member can apply an entry.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum BadEntry {
    #[error("not a request")]
    Empty,
    #[error("not a request: {0}")]
    Request(String),
    #[error("{0}")]
    Nesting(String),
    #[error("not a request of the v2 API: {0}")]
    V2Request(String),
    #[error("invalid attributes in {}: {}", .0.escape_ascii(), .1)]
    Attributes(Vec<u8>, String),
    #[error("{} \"{}\" by the v2 API cannot be applied; remove the v2 keys with the etcd version \
         that wrote them, or keep using that version",
        .method.escape_debug(), .path.escape_ascii())]
    V2Write { method: String, path: Vec<u8> },
}

/// The request of an entry, or the reason why the entry holds none.
#[derive(Debug)]
pub struct Decoded(pub(crate) Result<InternalRaftRequest, BadEntry>);

impl Decoded {
    /// Decodes an entry. A failure is reported when the entry is applied.
    pub fn of(entry: &Entry) -> Self {
        Self(match (entry.r#type(), &entry.data) {
            (EntryType::EntryNormal, Some(data)) => decode(data),
            _ => Err(BadEntry::Empty),
        })
    }

    /// Whether the request compares at most one key and then accesses at most one key. Applying
    /// such a request never takes long.
    pub fn is_short(&self) -> bool {
        let Ok(request) = &self.0 else { return false };
        let Some(txn) = &request.txn else { return request.put.is_some() };
        txn.compare.len() <= 1
            && txn.compare.iter().all(|compare| compare.range_end.is_empty())
            && is_short(&txn.success)
            && is_short(&txn.failure)
    }
}

fn is_short(branch: &[RequestOp]) -> bool {
    let [RequestOp { request: Some(request) }] = branch else { return branch.is_empty() };
    match request {
        Request::RequestPut(_) => true,
        Request::RequestRange(range) => range.range_end.is_empty(),
        Request::RequestDeleteRange(delete) => delete.range_end.is_empty(),
        Request::RequestTxn(_) => false,
    }
}

fn decode(data: &Bytes) -> Result<InternalRaftRequest, BadEntry> {
    const TXN: u64 = 6;
    // Limit the nesting depth of a transaction before the recursive decoder parses it.
    for txn in bodies(data, TXN) {
        proto::check_nesting(txn, base::limits::TXN_DEPTH_MAX)
            .map_err(|error| BadEntry::Nesting(error.to_string()))?;
    }
    proto::decode(data.clone()).map_err(|error| BadEntry::Request(error.to_string()))
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::{Compare, RangeRequest, TxnRequest};

    use super::*;

    #[test]
    fn only_transactions_on_single_keys_are_short() {
        let is_short = |compare_end: &'static str, read_end: &'static str, puts| {
            let op = |request| RequestOp { request: Some(request) };
            let read = RangeRequest { range_end: read_end.into(), ..<_>::default() };
            let txn = Some(TxnRequest {
                compare: vec![Compare { range_end: compare_end.into(), ..<_>::default() }],
                success: vec![op(Request::RequestPut(<_>::default())); puts],
                failure: vec![op(Request::RequestRange(read))],
            });
            Decoded(Ok(InternalRaftRequest { txn, ..<_>::default() })).is_short()
        };
        assert!(is_short("", "", 1));
        assert!(!is_short("z", "", 1) && !is_short("", "z", 1) && !is_short("", "", 2));
    }
}
