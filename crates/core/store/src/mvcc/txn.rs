//! Transactions: evaluating compares, choosing branches, validating operations before they have any
//! effect, and executing read-only transactions.
//!
//! ```text
//!  compares of all levels ──► path ──► checks along the path ──► operations in order
//!        (on the state before)           (nothing done yet)         (see earlier ones)
//! ```
//!
//! *Invariants.*
//! 1. The branches of all nested transactions (the path) are chosen before any operation runs.
//! 2. A failed check has no effect. After the checks, only a database error can fail a transaction.
//!
//! *Contract.* `server/etcdserver/txn/txn.go` of etcd v3.7.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use base::{LeaseId, Revision};
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, RequestOp,
    ResponseHeader, ResponseOp, TxnRequest, TxnResponse, response_op,
};
use proto::mvccpb::KeyValue;

use super::index::{self, End};
use super::range::{Answer, RangeSummary};
use super::row::Parts;
use super::selection::{Allowance, Selection};
use super::view::View;
use crate::error::{ApplyError, Damage, ReadError};
use crate::lease::Lessor;
use crate::operation::Counts;

/// The reason why a transaction failed.
#[derive(Debug, thiserror::Error)]
pub enum TxnError {
    /// The transaction was rejected by its checks and had no effect.
    #[error(transparent)]
    Refused(#[from] ApplyError),
    /// The state that the transaction needs cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// Whether both branches contain only ranges, so that the transaction needs no log entry. A nested
/// transaction always counts as a write.
pub fn is_read_only(request: &TxnRequest) -> bool {
    let is_range = |op: &RequestOp| matches!(op.request, Some(Request::RequestRange(_)));
    request.success.iter().chain(&request.failure).all(is_range)
}

/// One piece of the output of a read-only transaction.
#[derive(Debug)]
pub enum TxnPart<'a> {
    /// An encoded `mvccpb.KeyValue` of the current range.
    Row(&'a [u8]),
    /// The end of the current range.
    End(RangeSummary),
}

/// Executes a read-only transaction. Passes its output to `sink` in order, adds its operations to
/// `counts`, and returns whether its compares succeeded.
pub fn read_txn(
    view: &View,
    request: &TxnRequest,
    counts: &mut Counts,
    sink: &mut dyn FnMut(TxnPart<'_>),
) -> Result<bool, TxnError> {
    for_each_range(view, request, counts, &mut |range| {
        let summary = view.range(range, &mut |row| sink(TxnPart::Row(row)))?;
        sink(TxnPart::End(summary));
        Ok(())
    })
}

/// Like [`read_txn`], but only selects the rows of each range.
pub fn select_txn(
    view: &View,
    request: &TxnRequest,
    counts: &mut Counts,
    allowance: &mut Allowance,
) -> Result<(bool, Vec<Selection>), TxnError> {
    let mut selections = Vec::new();
    let succeeded = for_each_range(view, request, counts, &mut |range| {
        selections.push(view.select(range, allowance)?);
        Ok(())
    })?;
    Ok((succeeded, selections))
}

/// Evaluates the compares, checks the ranges of the chosen branch, and calls `read` for each.
fn for_each_range(
    view: &View,
    request: &TxnRequest,
    counts: &mut Counts,
    read: &mut dyn FnMut(&RangeRequest) -> Result<(), ReadError>,
) -> Result<bool, TxnError> {
    let mut pass = Counts::default();
    let succeeded = for_each_range_in(view, request, &mut pass, read);
    counts.add(pass);
    succeeded
}

fn for_each_range_in(
    view: &View,
    request: &TxnRequest,
    pass: &mut Counts,
    read: &mut dyn FnMut(&RangeRequest) -> Result<(), ReadError>,
) -> Result<bool, TxnError> {
    assert!(is_read_only(request), "only ranges can be answered from a view");
    let path = Path::decide(view, request)?;
    pass.ranges += path.compares();
    let ops = path.ops(request);
    for op in ops {
        if let Some(Request::RequestRange(range)) = &op.request {
            check_range(view, range)?;
        }
    }
    for op in ops {
        if let Some(Request::RequestRange(range)) = &op.request {
            pass.ranges += 1;
            read(range)?;
        }
    }
    Ok(path.succeeded)
}

/// Like [`read_txn`], but returns the complete response message.
pub fn read_txn_message(
    view: &View,
    request: &TxnRequest,
    counts: &mut Counts,
) -> Result<TxnResponse, TxnError> {
    let (mut responses, mut kvs) = (Vec::new(), Vec::new());
    let mut is_malformed = false;
    let succeeded = read_txn(view, request, counts, &mut |part| match part {
        TxnPart::Row(row) => match proto::decode::<KeyValue>(row) {
            Ok(kv) => kvs.push(kv),
            Err(_) => is_malformed = true,
        },
        TxnPart::End(RangeSummary { more, count }) => {
            let (header, kvs) = (Some(header(view.revision())), std::mem::take(&mut kvs));
            let range = RangeResponse { header, kvs, more, count };
            responses.push(response(response_op::Response::ResponseRange(range)));
        }
    })?;
    if is_malformed {
        return Err(malformed(&[]).into());
    }
    Ok(TxnResponse { header: Some(header(view.revision())), succeeded, responses })
}

pub(super) fn header(revision: Revision) -> ResponseHeader {
    ResponseHeader { revision: revision.0, ..ResponseHeader::default() }
}

pub(super) fn response(response: response_op::Response) -> ResponseOp {
    ResponseOp { response: Some(response) }
}

/// Executes a range inside a transaction and builds its response. Values are not copied.
pub(super) fn range_response(
    view: &View,
    request: &RangeRequest,
) -> Result<RangeResponse, ReadError> {
    let mut kvs = Vec::new();
    let summary = view.answers(request, &mut |_, answer| {
        let decoded = match answer {
            Answer::Stored(bytes) => proto::decode::<KeyValue>(bytes),
            made => proto::decode::<KeyValue>(made.as_ref()),
        };
        kvs.push(decoded.map_err(|_| malformed(&request.key))?);
        Ok(())
    })?;
    let header = Some(header(view.revision()));
    Ok(RangeResponse { header, kvs, more: summary.more, count: summary.count })
}

fn malformed(key: &[u8]) -> ReadError {
    Damage::row(crate::schema::KEY, key, "not a key-value message").into()
}

/// The branches that a transaction and its nested transactions take, in operation order.
#[derive(Debug)]
pub(super) struct Path {
    pub(super) succeeded: bool,
    nested: Vec<Self>,
    /// The number of compares evaluated, excluding those of nested transactions.
    compares: u64,
}

impl Path {
    /// Evaluates the compares of all levels on `view`.
    pub(super) fn decide(view: &View, request: &TxnRequest) -> Result<Self, ReadError> {
        let (mut succeeded, mut compares) = (true, 0);
        for compare in &request.compare {
            compares += 1;
            if !holds(view, compare)? {
                succeeded = false;
                break;
            }
        }
        let mut path = Self { succeeded, nested: Vec::new(), compares };
        for op in path.ops(request) {
            if let Some(Request::RequestTxn(nested)) = &op.request {
                path.nested.push(Self::decide(view, nested)?);
            }
        }
        Ok(path)
    }

    pub(super) fn ops<'a>(&self, request: &'a TxnRequest) -> &'a [RequestOp] {
        if self.succeeded { &request.success } else { &request.failure }
    }

    /// The number of compares evaluated, including those of nested transactions.
    pub(super) fn compares(&self) -> u64 {
        self.compares + self.nested.iter().map(Self::compares).sum::<u64>()
    }

    pub(super) fn nested(&self) -> impl Iterator<Item = &Self> {
        self.nested.iter()
    }

    /// Validates every operation on the path against the state before the transaction, and adds the
    /// reads that this takes to `ranges`.
    pub(super) fn check(
        &self,
        view: &View,
        lessor: &Lessor,
        request: &TxnRequest,
        ranges: &mut u64,
    ) -> Result<(), TxnError> {
        let mut reused = BTreeSet::new();
        self.find_reused(request, &mut reused);
        self.check_after(view, lessor, request, &mut reused, ranges)
    }

    /// Collects the keys whose value or lease a put on the path keeps.
    fn find_reused<'a>(&self, request: &'a TxnRequest, keys: &mut BTreeSet<&'a [u8]>) {
        let mut nested = self.nested();
        for op in self.ops(request) {
            match &op.request {
                Some(Request::RequestPut(put)) if reuses(put) => {
                    keys.insert(&put.key);
                }
                Some(Request::RequestTxn(request)) => {
                    let path = nested.next().expect("the path covers every nested transaction");
                    path.find_reused(request, keys);
                }
                _ => {}
            }
        }
    }

    /// Like [`Self::check`]. Each delete removes its keys from `reused`.
    fn check_after<'a>(
        &self,
        view: &View,
        lessor: &Lessor,
        request: &'a TxnRequest,
        reused: &mut BTreeSet<&'a [u8]>,
        ranges: &mut u64,
    ) -> Result<(), TxnError> {
        let mut nested = self.nested();
        for op in self.ops(request) {
            match &op.request {
                Some(Request::RequestRange(range)) => check_range(view, range)?,
                Some(Request::RequestPut(put)) => {
                    let checked = check_put(view, lessor, put);
                    *ranges += ranges_of_check(put, &checked);
                    checked?;
                    // A put cannot keep the value or lease of a key that the transaction has
                    // deleted. etcd misses this check after an unbounded delete, and panics.
                    if reuses(put) && !reused.contains(&put.key[..]) {
                        return Err(ApplyError::KeyNotFound.into());
                    }
                }
                Some(Request::RequestTxn(request)) => {
                    let path = nested.next().expect("the path covers every nested transaction");
                    path.check_after(view, lessor, request, reused, ranges)?;
                }
                Some(Request::RequestDeleteRange(delete)) => remove_deleted(reused, delete),
                None => {}
            }
        }
        Ok(())
    }
}

/// Whether a put keeps the key's value or lease.
fn reuses(put: &PutRequest) -> bool {
    put.ignore_value || put.ignore_lease
}

fn remove_deleted<'a>(keys: &mut BTreeSet<&'a [u8]>, delete: &'a DeleteRangeRequest) {
    let is_deleted = |key: &&[u8]| match End::of(&delete.range_end) {
        End::Single => delete.key == *key,
        end => end.covers(key),
    };
    while let Some(key) = keys.range(&delete.key[..]..).next().copied().filter(is_deleted) {
        keys.remove(key);
    }
}

fn check_range(view: &View, request: &RangeRequest) -> Result<(), ApplyError> {
    let at = Revision(request.revision);
    if at == Revision(0) {
        Ok(())
    } else if at > view.revision() {
        Err(ApplyError::FutureRevision)
    } else if at < view.compact_revision() {
        Err(ApplyError::Compacted)
    } else {
        Ok(())
    }
}

/// Whether a put has to read the key's previous version.
pub(crate) fn wants_previous(put: &PutRequest) -> bool {
    put.prev_kv || reuses(put)
}

/// The number of reads that etcd counts for validating a put: none if the lease is missing.
pub(super) fn ranges_of_check(put: &PutRequest, checked: &Result<(), ApplyError>) -> u64 {
    u64::from(wants_previous(put) && *checked != Err(ApplyError::LeaseNotFound))
}

/// Checks that a put's lease exists, and that its key exists if it keeps the value or lease.
pub(super) fn check_put(
    view: &View,
    lessor: &Lessor,
    request: &PutRequest,
) -> Result<(), ApplyError> {
    if request.lease != 0 && !lessor.exists(LeaseId(request.lease)) {
        return Err(ApplyError::LeaseNotFound);
    }
    if reuses(request) && view.core.index.read().get(&request.key, view.revision()).is_none() {
        return Err(ApplyError::KeyNotFound);
    }
    Ok(())
}

/// Whether a compare is true for every key in its range.
fn holds(view: &View, compare: &Compare) -> Result<bool, ReadError> {
    let by_value = compare.target == CompareTarget::Value as i32;
    let needs_row = by_value || compare.target == CompareTarget::Lease as i32;
    let (index, end, at) = (&view.core.index, End::of(&compare.range_end), view.revision());
    let (mut any, mut all) = (false, true);
    let (mut rows, mut rows_max) = (Vec::new(), 1);
    let mut next: Option<Box<[u8]>> = None;
    // Rows are read outside the index lock, in growing batches: the first row often decides.
    loop {
        let from = next.take();
        view.report_progress();
        index::visit(index, from.as_deref().unwrap_or(&compare.key), end, at, |key, found| {
            any = true;
            if !needs_row {
                all = satisfies(compare, &found.known_parts(key));
            } else if rows.len() < rows_max {
                rows.push(found.modified);
            } else {
                next = Some(key.into());
            }
            all && next.is_none()
        })?;
        let mut reader = None;
        for at in rows.drain(..) {
            view.report_progress();
            let reader = reader.get_or_insert_with(|| view.tables.reader());
            let row = reader.row(at)?.ok_or(Damage::RowMissing(at))?;
            let parts = Parts::read(&row).ok_or(Damage::RowMalformed(at))?;
            if !satisfies(compare, &parts) {
                return Ok(false);
            }
        }
        if next.is_none() {
            // A value compare on a missing key is always false, even against an empty value.
            return Ok(if any { all } else { !by_value && satisfies(compare, &Parts::default()) });
        }
        rows_max = index::VISIT_MAX.min(2 * rows_max);
    }
}

/// Evaluates a compare for one key. As in etcd, an operand of the wrong type counts as zero, an
/// unknown target compares as equal, and an unknown operator yields true.
fn satisfies(compare: &Compare, parts: &Parts<'_>) -> bool {
    use CompareTarget::{Create, Lease, Mod, Value, Version};
    let ordering = match (CompareTarget::try_from(compare.target), &compare.target_union) {
        (Ok(Value), Some(TargetUnion::Value(value))) => parts.value.cmp(value),
        (Ok(Value), _) => parts.value.cmp(&[]),
        (Ok(Version), Some(TargetUnion::Version(version))) => parts.version.cmp(version),
        (Ok(Version), _) => parts.version.cmp(&0),
        (Ok(Create), Some(TargetUnion::CreateRevision(revision))) => parts.create.0.cmp(revision),
        (Ok(Create), _) => parts.create.0.cmp(&0),
        (Ok(Mod), Some(TargetUnion::ModRevision(revision))) => parts.modified.0.cmp(revision),
        (Ok(Mod), _) => parts.modified.0.cmp(&0),
        (Ok(Lease), Some(TargetUnion::Lease(lease))) => parts.lease.0.cmp(lease),
        (Ok(Lease), _) => parts.lease.0.cmp(&0),
        (Err(_), _) => Ordering::Equal,
    };
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => ordering.is_eq(),
        Ok(CompareResult::NotEqual) => ordering.is_ne(),
        Ok(CompareResult::Greater) => ordering.is_gt(),
        Ok(CompareResult::Less) => ordering.is_lt(),
        Err(_) => true,
    }
}
