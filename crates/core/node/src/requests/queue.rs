//! The queue of keys for a lock or an election: the requests of each step, and what their
//! responses mean.
//!
//! ```text
//!  Queue::enqueue ─► Queue::enqueued ─► OwnKey::ahead, until there is none ─► Enqueued::turn
//!                           └─► Enqueued::abandon, if the caller gives up
//! ```
//!
//! *Invariants.*
//! 1. Each call writes its key, and a call that gives up deletes only the version that it wrote.
//! 2. A call succeeds only if its key has the create revision with which it waited, and only on a
//!    version that it wrote itself.
//! 3. A release deletes only the creation of the key that it has read.
//!
//! *Absent.* Proposing, waiting and permissions.
//!
//! *Contract.* `client/v3/concurrency` of etcd v3.7.

use std::time::Duration;

use bytes::Bytes;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseHeader, TxnRequest,
    TxnResponse,
};
use proto::mvccpb::KeyValue;

use super::plan::line_of;

/// The number of attempts to delete an abandoned key. With their pauses, they last about as long as
/// a raft election.
pub const LEAVE_TRIES_MAX: usize = 10;
/// The pause between two attempts to delete an abandoned key.
pub const LEAVE_PAUSE: Duration = Duration::from_millis(500);

/// The keys of all callers that wait for the same lock or election.
#[derive(Debug, Clone)]
pub struct Queue {
    /// The common prefix of all keys in the queue.
    pub prefix: Bytes,
    /// The exclusive end of the queue's key range.
    pub end: Bytes,
}

impl Queue {
    /// The queue of the lock or election with this name.
    pub fn of(name: &[u8]) -> Self {
        let (prefix, end) = line_of(name);
        Self { prefix, end }
    }

    /// The key of the caller with this lease.
    fn key(&self, lease: i64) -> Bytes {
        let sign = if lease < 0 { "-" } else { "" };
        let lease = format!("{sign}{:x}", lease.unsigned_abs());
        [&self.prefix[..], lease.as_bytes()].concat().into()
    }

    /// Selects the oldest key, whose owner holds the lock or leads.
    pub fn first(&self) -> RangeRequest {
        self.request(SortOrder::Ascend, 0)
    }

    fn request(&self, order: SortOrder, max_create_revision: i64) -> RangeRequest {
        RangeRequest {
            key: self.prefix.clone(),
            range_end: self.end.clone(),
            limit: 1,
            sort_order: order as i32,
            sort_target: SortTarget::Create as i32,
            max_create_revision,
            serializable: true,
            ..RangeRequest::default()
        }
    }

    /// Appends a key to the queue. If this lease already has a key, that key keeps its place and is
    /// written again, so that an earlier call can no longer delete it. `None` keeps its value.
    pub fn enqueue(&self, lease: i64, value: Option<Bytes>) -> TxnRequest {
        let key = self.key(lease);
        let put = |value, ignore_value| {
            let (key, prev_kv) = (key.clone(), true);
            let put = PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease: false };
            vec![RequestOp { request: Some(Request::RequestPut(put)) }]
        };
        match value {
            Some(value) => TxnRequest { success: put(value, false), ..TxnRequest::default() },
            // Revision 0 matches a key that does not exist.
            None => TxnRequest {
                compare: vec![equal(&key, CompareTarget::Create, TargetUnion::CreateRevision(0))],
                success: put(Bytes::new(), false),
                failure: put(Bytes::new(), true),
            },
        }
    }

    /// Reads the response to [`Self::enqueue`].
    pub fn enqueued(self, lease: i64, response: TxnResponse) -> Enqueued {
        let TxnResponse { header, responses, .. } = response;
        let written = header.as_ref().map_or(0, |header| header.revision);
        let existing = responses.into_iter().find_map(|response| match response.response {
            Some(Response::ResponsePut(put)) => put.prev_kv,
            _ => None,
        });
        // As in etcd, the header has the revision at which the key was created or found.
        let (created, revision) =
            existing.map_or((written, written), |it| (it.create_revision, written - 1));
        let header = header.map(|header| ResponseHeader { revision, ..header });
        Enqueued { own_key: OwnKey { key: self.key(lease), queue: self, created }, header, written }
    }
}

/// Selects one key, without its value.
pub fn lookup(key: &Bytes) -> RangeRequest {
    RangeRequest { key: key.clone(), serializable: true, keys_only: true, ..<_>::default() }
}

/// Releases a lock by deleting the key that a linearizable [`lookup`] has found. If the request is
/// applied late, it spares the key of a later hold.
pub fn release(KeyValue { key, create_revision, .. }: KeyValue) -> TxnRequest {
    let created = equal(&key, CompareTarget::Create, TargetUnion::CreateRevision(create_revision));
    only_if(created, Request::RequestDeleteRange(DeleteRangeRequest { key, ..<_>::default() }))
}

fn equal(key: &Bytes, target: CompareTarget, operand: TargetUnion) -> Compare {
    Compare {
        result: CompareResult::Equal as i32,
        target: target as i32,
        key: key.clone(),
        target_union: Some(operand),
        ..Compare::default()
    }
}

fn only_if(compare: Compare, op: Request) -> TxnRequest {
    let success = vec![RequestOp { request: Some(op) }];
    TxnRequest { compare: vec![compare], success, failure: Vec::new() }
}

/// The caller's key in a queue.
#[derive(Debug, Clone)]
pub struct OwnKey {
    /// The queue that has the key.
    pub queue: Queue,
    /// The name of the key.
    pub key: Bytes,
    /// The create revision of the key, which is its place in the queue.
    pub created: i64,
}

impl OwnKey {
    /// Selects the key directly ahead of this one. A stale read is safe as long as it includes the
    /// caller's own key, because older keys can only disappear.
    pub fn ahead(&self) -> RangeRequest {
        RangeRequest { keys_only: true, ..self.queue.request(SortOrder::Descend, self.created - 1) }
    }

    /// Runs `op` only if the key still has the same create revision. `succeeded` in the response
    /// reports whether it did.
    pub fn fenced(&self, op: Request) -> TxnRequest {
        let created = TargetUnion::CreateRevision(self.created);
        only_if(equal(&self.key, CompareTarget::Create, created), op)
    }

    /// Updates the key's value.
    pub fn put(&self, lease: i64, value: Bytes) -> TxnRequest {
        let put = PutRequest { key: self.key.clone(), value, lease, ..PutRequest::default() };
        self.fenced(Request::RequestPut(put))
    }

    /// Deletes the key, which leaves the queue.
    pub fn leave(&self) -> TxnRequest {
        self.fenced(self.deletion())
    }

    fn deletion(&self) -> Request {
        Request::RequestDeleteRange(DeleteRangeRequest { key: self.key.clone(), ..<_>::default() })
    }
}

/// A call that has written its key.
#[derive(Debug, Clone)]
pub struct Enqueued {
    /// The caller's key.
    pub own_key: OwnKey,
    /// The header of the response to a call that did not have to wait.
    pub header: Option<ResponseHeader>,
    /// The revision at which this call wrote the key.
    written: i64,
}

/// What becomes of a call when no key is ahead of its own.
#[derive(Debug, Clone, PartialEq)]
pub enum Turn {
    /// The caller holds the lock or leads.
    Held,
    /// The key has been deleted. A key that was created again has a later place in the queue, so it
    /// does not count.
    Lost,
    /// Another call has written the key, and may be about to delete that version. The caller holds
    /// the lock if this transaction succeeds.
    HeldIf(TxnRequest),
}

impl Enqueued {
    /// Decides by the row that [`lookup`] has found for the caller's key. A call that has waited
    /// needs a read index first, because its lease may have expired meanwhile.
    pub fn turn(&self, row: Option<&KeyValue>) -> Turn {
        match row.filter(|row| row.create_revision == self.own_key.created) {
            None => Turn::Lost,
            Some(row) if row.mod_revision == self.written => Turn::Held,
            Some(_) => {
                let (key, ignore_value, ignore_lease) = (self.own_key.key.clone(), true, true);
                let put = PutRequest { key, ignore_value, ignore_lease, ..PutRequest::default() };
                Turn::HeldIf(self.own_key.fenced(Request::RequestPut(put)))
            }
        }
    }

    /// The deletion of the key for a caller that gives up. It has no effect if a later call has
    /// written the key, and so may hold the lock.
    ///
    /// Returns `None` for a key that existed before this call, unless the call has had to wait: the
    /// key's owner may already hold the lock that it is requesting again.
    pub fn abandon(&self, has_waited: bool) -> Option<TxnRequest> {
        let OwnKey { key, created, .. } = &self.own_key;
        (has_waited || *created == self.written).then(|| {
            let written = TargetUnion::ModRevision(self.written);
            only_if(equal(key, CompareTarget::Mod, written), self.own_key.deletion())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_those_of_the_client_library() {
        let queue = Queue::of(b"my/lock");
        assert_eq!(&queue.prefix[..], b"my/lock/");
        assert_eq!(&queue.end[..], b"my/lock0");
        assert_eq!(&queue.key(0x0694_d81a)[..], b"my/lock/694d81a");
        assert_eq!(&queue.key(-1)[..], b"my/lock/-1");
        assert_eq!(&queue.key(i64::MIN)[..], b"my/lock/-8000000000000000");
        assert_eq!(&Queue::of(b"").key(10)[..], b"/a");
    }
}
