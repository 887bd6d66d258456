//! Builders for transactions and their conditions.

use base::key::prefix_end;
use bytes::Bytes;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use proto::mvccpb::KeyValue;

/// A set of writes that is applied atomically if all of its conditions hold.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Txn(pub(crate) pb::TxnRequest);

/// A condition that must hold for a transaction to be applied.
#[derive(Debug, Clone, PartialEq)]
pub struct Condition(pub(crate) pb::Compare);

/// The result of a transaction.
#[derive(Debug, Clone, PartialEq)]
pub struct Committed {
    /// Whether the conditions held and the writes were applied.
    pub succeeded: bool,
    /// The store revision after the transaction.
    pub revision: i64,
    /// The results of the transaction's reads, in order. Empty if the response was lost and only a
    /// receipt shows that the transaction was applied.
    pub(crate) found: Vec<Vec<KeyValue>>,
}

pub(crate) fn bytes(text: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(text.as_ref())
}

impl Txn {
    /// Creates a transaction without conditions or writes.
    pub fn new() -> Txn {
        Txn::default()
    }

    /// Adds a condition.
    #[must_use]
    pub fn when(mut self, condition: Condition) -> Txn {
        self.0.compare.push(condition.0);
        self
    }

    /// Writes a value.
    #[must_use]
    pub fn put(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Txn {
        self.put_leased(key, value, 0)
    }

    /// Writes a value and attaches it to a lease, such as
    /// [`Session::lease`](crate::Session::lease).
    #[must_use]
    pub fn put_leased(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, lease: i64) -> Txn {
        let (key, value) = (bytes(key), bytes(value));
        self.then(Request::RequestPut(pb::PutRequest { key, value, lease, ..Default::default() }))
    }

    /// Deletes a key.
    #[must_use]
    pub fn delete(self, key: impl AsRef<[u8]>) -> Txn {
        let key = bytes(key);
        self.then(Request::RequestDeleteRange(pb::DeleteRangeRequest { key, ..Default::default() }))
    }

    pub(crate) fn then(mut self, request: Request) -> Txn {
        self.0.success.push(pb::RequestOp { request: Some(request) });
        self
    }

    /// Adds a read that is executed if the conditions do not hold.
    pub(crate) fn otherwise(mut self, request: pb::RangeRequest) -> Txn {
        let request = Some(Request::RequestRange(request));
        self.0.failure.push(pb::RequestOp { request });
        self
    }
}

impl Condition {
    fn new(key: Bytes, target: CompareTarget, is: CompareResult, value: TargetUnion) -> Condition {
        Condition(pb::Compare {
            result: is as i32,
            target: target as i32,
            key,
            range_end: Bytes::new(),
            target_union: Some(value),
        })
    }

    /// Holds if the key does not exist.
    pub fn absent(key: impl AsRef<[u8]>) -> Condition {
        Condition::created_at(key, 0)
    }

    /// Holds if the key was created at this revision and has not been deleted since.
    pub fn created_at(key: impl AsRef<[u8]>, revision: i64) -> Condition {
        let value = TargetUnion::CreateRevision(revision);
        Condition::new(bytes(key), CompareTarget::Create, CompareResult::Equal, value)
    }

    /// Holds if the key was last changed at this revision. Revision 0 requires a missing key.
    pub fn changed_at(key: impl AsRef<[u8]>, revision: i64) -> Condition {
        let value = TargetUnion::ModRevision(revision);
        Condition::new(bytes(key), CompareTarget::Mod, CompareResult::Equal, value)
    }

    /// Holds if the key was last changed before this revision.
    pub fn unchanged_since(key: impl AsRef<[u8]>, revision: i64) -> Condition {
        let value = TargetUnion::ModRevision(revision);
        Condition::new(bytes(key), CompareTarget::Mod, CompareResult::Less, value)
    }

    /// Holds if the key has this value.
    pub fn is(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Condition {
        let value = TargetUnion::Value(bytes(value));
        Condition::new(bytes(key), CompareTarget::Value, CompareResult::Equal, value)
    }

    /// Holds if no key has this prefix.
    pub(crate) fn none_under(prefix: &[u8]) -> Condition {
        let mut condition = Condition::absent(prefix);
        condition.0.range_end = prefix_end(prefix).into();
        condition
    }
}

impl Committed {
    pub(crate) fn new(response: pb::TxnResponse) -> Committed {
        let found =
            response.responses.into_iter().filter_map(|response| match response.response? {
                Response::ResponseRange(range) => Some(range.kvs),
                _ => None,
            });
        Committed {
            succeeded: response.succeeded,
            revision: response.header.map_or(0, |header| header.revision),
            found: found.collect(),
        }
    }
}

/// Builds a range request for one key.
pub(crate) fn one(key: impl AsRef<[u8]>) -> pb::RangeRequest {
    pb::RangeRequest { key: bytes(key), ..Default::default() }
}

/// Builds a range request for all keys with a prefix.
pub(crate) fn under(prefix: &[u8]) -> pb::RangeRequest {
    pb::RangeRequest {
        key: bytes(prefix),
        range_end: prefix_end(prefix).into(),
        ..Default::default()
    }
}
