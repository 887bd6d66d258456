//! Plans for key-value, lease and watch requests.

use base::{LeaseId, mutant};
use bytes::Bytes;
use proto::etcdserverpb::compare::CompareTarget;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::request_op::Request as Op;
use proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest,
    LeaseLeasesRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, PutRequest, RangeRequest,
    RequestOp, TxnRequest, WatchCreateRequest,
};
use store::auth::need::{self, Judge};
use store::auth::{Need, Right};
use store::quota::{LEASE_COST, put_cost, txn_cost};
use store::{ApplyError, Shared, is_read_only};

use super::{RateClass, Request, Standing, Subject, Way, read, simple_plans};
use crate::requests::Rejected;
use crate::requests::check::{
    check_delete_range, check_put, check_range, check_range_stream, check_txn, is_serializable,
};

/// The key that a gRPC proxy watches to detect a lost leader. The proxy abandons a member that is
/// slow to create this watcher.
const PROXY_PROBE_KEY: &[u8] = b"__lostleader";

/// A serializable read uses the current view; a linearizable read first waits for a read index.
pub(super) fn read_way(is_serializable: bool) -> Way {
    if is_serializable { Way::View } else { Way::ConfirmedView }
}

/// Whether the range looks up the holder of a lock or election, or a waiter's predecessor.
fn is_oldest_key_lookup(request: &RangeRequest) -> bool {
    request.limit == 1 && request.sort_target == SortTarget::Create as i32
}

/// Whether the request names a single key that ends with the ID of an existing lease, as the keys
/// of locks and elections do.
fn is_lock_key(key: &[u8], range_end: &[u8], store: &Shared) -> bool {
    let name = key.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    let name = str::from_utf8(name).ok().filter(|_| name.len() < key.len() && range_end.is_empty());
    let lease = name.and_then(|name| i64::from_str_radix(name, 16).ok());
    lease.is_some_and(|lease| store.lessor().exists(LeaseId(lease)))
}

/// The number of operations in the longer branch, or the number of comparisons if that is larger.
fn operations(txn: &TxnRequest) -> usize {
    let count = |op: &RequestOp| match &op.request {
        Some(Op::RequestTxn(nested)) => operations(nested),
        _ => 1,
    };
    let of = |branch: &[RequestOp]| branch.iter().map(count).sum::<usize>();
    of(&txn.success).max(of(&txn.failure)).max(txn.compare.len())
}

impl Request for RangeRequest {
    fn is_for_learners(&self) -> bool {
        self.serializable
    }

    fn check(&self, _: &Standing<'_>) -> Result<(), Rejected> {
        check_range(self)
    }

    fn way(&self) -> Way {
        read_way(self.serializable)
    }

    fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
        need::range(self, judge)
    }

    fn rate_class(&self, store: &Shared) -> RateClass {
        let is_predecessor = is_oldest_key_lookup(self)
            && self.sort_order == SortOrder::Descend as i32
            && self.max_create_revision > 0;
        if self.key == PROXY_PROBE_KEY && self.range_end.is_empty() {
            RateClass::Status
        } else if is_predecessor || is_lock_key(&self.key, &self.range_end, store) {
            RateClass::Lock
        } else if is_oldest_key_lookup(self) {
            RateClass::Election
        } else {
            RateClass::Ordinary
        }
    }
}

/// A range whose response is a stream.
#[derive(Debug)]
pub struct Streamed(pub RangeRequest);

impl Request for Streamed {
    fn check(&self, _: &Standing<'_>) -> Result<(), Rejected> {
        check_range_stream(&self.0)
    }

    fn way(&self) -> Way {
        self.0.way()
    }

    fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
        self.0.needs(judge)
    }
}

impl Request for PutRequest {
    fn cost(&self) -> u64 {
        put_cost(self)
    }

    fn check(&self, _: &Standing<'_>) -> Result<(), Rejected> {
        check_put(self)
    }

    fn way(&self) -> Way {
        Way::Propose
    }

    fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
        need::put(self, judge)
    }

    fn tolerates_lag(&self, _: bool) -> bool {
        true
    }

    fn stores(&self, visit: &mut dyn FnMut(&[u8], &[u8])) {
        visit(&self.key, &self.value);
    }
}

impl Request for DeleteRangeRequest {
    fn check(&self, _: &Standing<'_>) -> Result<(), Rejected> {
        check_delete_range(self)
    }

    fn way(&self) -> Way {
        Way::Propose
    }

    fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
        need::delete(self, judge)
    }

    fn tolerates_lag(&self, _: bool) -> bool {
        true
    }

    fn rate_class(&self, store: &Shared) -> RateClass {
        let is_release = is_lock_key(&self.key, &self.range_end, store);
        if is_release { RateClass::Release } else { RateClass::Ordinary }
    }
}

impl Request for TxnRequest {
    fn cost(&self) -> u64 {
        txn_cost(self)
    }

    fn check(&self, standing: &Standing<'_>) -> Result<(), Rejected> {
        check_txn(self, standing.max_txn_ops)
    }

    fn way(&self) -> Way {
        if is_read_only(self) { read_way(is_serializable(self)) } else { Way::Propose }
    }

    fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
        need::txn(self, judge)
    }

    fn tolerates_lag(&self, _: bool) -> bool {
        true
    }

    fn weight(&self) -> usize {
        operations(self).max(1)
    }

    fn rate_class(&self, store: &Shared) -> RateClass {
        // Lock recipes create, read and delete their key under a comparison of its create revision.
        // A release may compare the mod revision instead.
        match &self.compare[..] {
            [only] if only.range_end.is_empty() => {
                let key = &only.key;
                let uses_key = |op: &RequestOp| match &op.request {
                    Some(Op::RequestPut(put)) => put.key == *key,
                    Some(Op::RequestRange(range)) => {
                        range.key == *key || is_oldest_key_lookup(range)
                    }
                    Some(Op::RequestDeleteRange(delete)) => {
                        delete.key == *key && delete.range_end.is_empty()
                    }
                    _ => false,
                };
                let mut ops = self.success.iter().chain(&self.failure);
                let deletes =
                    |op: &RequestOp| matches!(op.request, Some(Op::RequestDeleteRange(_)));
                let is_release =
                    matches!((&self.success[..], &self.failure[..]), ([op], []) if deletes(op));
                let class = match only.target() {
                    CompareTarget::Create | CompareTarget::Mod if is_release => RateClass::Release,
                    CompareTarget::Create => RateClass::Lock,
                    _ => return RateClass::Ordinary,
                };
                let is_lock = ops.all(uses_key) && is_lock_key(key, &[], store);
                if is_lock { class } else { RateClass::Ordinary }
            }
            _ => RateClass::Ordinary,
        }
    }

    fn stores(&self, visit: &mut dyn FnMut(&[u8], &[u8])) {
        for op in self.success.iter().chain(&self.failure) {
            match &op.request {
                Some(Op::RequestPut(put)) => put.stores(visit),
                Some(Op::RequestTxn(nested)) => nested.stores(visit),
                _ => {}
            }
        }
    }
}

/// The key range of a watcher.
#[derive(Debug, Clone, Copy)]
pub struct WatchedKeys<'a> {
    /// The first key of the range.
    pub key: &'a [u8],
    /// The end of the range, with the same meaning as in a range request.
    pub range_end: &'a [u8],
}

impl<'a> WatchedKeys<'a> {
    /// The key range of a create request. An empty key stands for the smallest possible key.
    pub fn of(request: &'a WatchCreateRequest) -> Self {
        let key = if request.key.is_empty() { &[0] } else { &request.key[..] };
        Self { key, range_end: &request.range_end }
    }
}

impl Request for WatchedKeys<'_> {
    fn way(&self) -> Way {
        Way::Here
    }

    fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
        judge(read(self.key, self.range_end))
    }

    fn rate_class(&self, store: &Shared) -> RateClass {
        if self.key == PROXY_PROBE_KEY && self.range_end.is_empty() {
            RateClass::Status
        } else if is_lock_key(self.key, self.range_end, store) {
            RateClass::Lock
        } else {
            RateClass::Watch
        }
    }
}

impl Request for LeaseGrantRequest {
    fn cost(&self) -> u64 {
        LEASE_COST
    }

    fn way(&self) -> Way {
        Way::Propose
    }

    fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
        judge(Need::User)
    }

    fn tolerates_lag(&self, _: bool) -> bool {
        true
    }

    fn subject(&self) -> Subject<'_> {
        Subject::lease(self.id)
    }

    fn rate_class(&self, _: &Shared) -> RateClass {
        RateClass::Lease
    }
}

impl Request for LeaseRevokeRequest {
    fn way(&self) -> Way {
        Way::Propose
    }

    fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
        judge(Need::User)?;
        judge(Need::Leased(Right::Write, LeaseId(self.id)))
    }

    /// Applying checks the lease's keys, but accepts an administrator by name alone.
    fn tolerates_lag(&self, has_user: bool) -> bool {
        !has_user
    }

    fn subject(&self) -> Subject<'_> {
        Subject::lease(self.id)
    }

    /// Revoking an existing lease counts as a release, because closing a session releases its
    /// locks.
    fn rate_class(&self, store: &Shared) -> RateClass {
        if store.lessor().exists(LeaseId(self.id)) {
            RateClass::Release
        } else {
            RateClass::Ordinary
        }
    }
}

impl Request for LeaseKeepAliveRequest {
    fn way(&self) -> Way {
        Way::AskLeader
    }

    fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
        judge(Need::User)?;
        judge(Need::Leased(Right::Write, LeaseId(self.id)))
    }

    fn accepts_proxy_certificate(&self) -> bool {
        true
    }

    /// A renewal accesses no key, and a password change must not end the user's sessions at once.
    fn accepts_earlier_password(&self) -> bool {
        mutant!(PasswordEndsRenewals, return false);
        true
    }

    fn subject(&self) -> Subject<'_> {
        Subject::lease(self.id)
    }

    fn rate_class(&self, _: &Shared) -> RateClass {
        RateClass::Exempt
    }
}

impl Request for LeaseTimeToLiveRequest {
    fn way(&self) -> Way {
        Way::AskLeader
    }

    fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
        judge(Need::User)?;
        if self.keys { judge(Need::Leased(Right::Read, LeaseId(self.id))) } else { Ok(()) }
    }

    fn subject(&self) -> Subject<'_> {
        Subject::lease(self.id)
    }
}

/// The keys of a lease as the leader has listed them, which may be newer than this member's state.
pub struct ListedKeys<'a>(pub &'a [Bytes]);

impl Request for ListedKeys<'_> {
    fn way(&self) -> Way {
        read_way(self.0.is_empty())
    }

    fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
        mutant!(ListUncheckedKeys, return Ok(()));
        self.0.iter().try_for_each(|key| judge(read(key, &[])))
    }
}

impl Request for LeaseLeasesRequest {
    fn way(&self) -> Way {
        Way::View
    }

    fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
        judge(Need::User)?;
        judge(Need::AllLeased)
    }
}

simple_plans! {
    CompactionRequest: Propose, |_| Need::Root;
}
