//! Validates key-value requests before they are proposed or read.
//!
//! *Invariants.* A check looks only at the request, never at the state. The checks run in etcd's
//! order, because a client sees only the first error.
//!
//! *Contract.* `server/etcdserver/api/v3rpc/key.go` of etcd v3.7.

use std::collections::{BTreeMap, BTreeSet};

use base::key::End;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};

use super::Rejected;

/// Validates a range request.
pub fn check_range(request: &RangeRequest) -> Result<(), Rejected> {
    if request.key.is_empty() {
        return Err(Rejected::EmptyKey);
    }
    let known = SortOrder::try_from(request.sort_order).is_ok()
        && SortTarget::try_from(request.sort_target).is_ok();
    if known { Ok(()) } else { Err(Rejected::InvalidSortOption) }
}

/// Validates a streamed range request, which supports neither custom sorting nor revision filters.
pub fn check_range_stream(request: &RangeRequest) -> Result<(), Rejected> {
    check_range(request)?;
    let order = request.sort_order();
    let in_key_order = order == SortOrder::None
        || (order == SortOrder::Ascend && request.sort_target() == SortTarget::Key);
    if !in_key_order {
        return Err(Rejected::StreamSortUnsupported);
    }
    let bounds = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    if bounds.iter().any(|bound| *bound != 0) {
        return Err(Rejected::StreamFilterUnsupported);
    }
    Ok(())
}

/// Validates a put request.
pub fn check_put(request: &PutRequest) -> Result<(), Rejected> {
    if request.key.is_empty() {
        return Err(Rejected::EmptyKey);
    }
    if request.ignore_value && !request.value.is_empty() {
        return Err(Rejected::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(Rejected::LeaseProvided);
    }
    Ok(())
}

/// Validates a delete request.
pub fn check_delete_range(request: &DeleteRangeRequest) -> Result<(), Rejected> {
    if request.key.is_empty() { Err(Rejected::EmptyKey) } else { Ok(()) }
}

/// Validates a transaction: its size, each operation of both branches, that no path changes a key
/// twice, and that it would not crash an etcd member. `max_ops` is `--max-txn-ops`.
pub fn check_txn(request: &TxnRequest, max_ops: usize) -> Result<(), Rejected> {
    check_txn_ops(request, max_ops)?;
    // As in etcd, look for duplicate keys only after every operation has passed its own checks.
    changes(&request.success)?;
    changes(&request.failure)?;
    if let Outcome::Crashes = run(request, DeletedFrom::default()) {
        return Err(Rejected::KeyNotFound);
    }
    Ok(())
}

/// Checks size and operations. A nested transaction may use the budget that its parent left over.
fn check_txn_ops(request: &TxnRequest, budget: usize) -> Result<(), Rejected> {
    let size = request.compare.len().max(request.success.len()).max(request.failure.len());
    if size > budget {
        return Err(Rejected::TooManyOps);
    }
    if request.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(Rejected::EmptyKey);
    }
    for op in request.success.iter().chain(&request.failure) {
        match &op.request {
            Some(Request::RequestRange(range)) => check_range(range)?,
            Some(Request::RequestPut(put)) => check_put(put)?,
            Some(Request::RequestDeleteRange(delete)) => check_delete_range(delete)?,
            Some(Request::RequestTxn(txn)) => check_txn_ops(txn, budget - size)?,
            None => return Err(Rejected::KeyNotFound),
        }
    }
    Ok(())
}

/// The keys that a list of operations changes, including its nested transactions.
#[derive(Default)]
struct Changes<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Deletes<'a>,
}

/// The keys and key ranges that delete operations cover.
#[derive(Default)]
struct Deletes<'a> {
    singles: BTreeSet<&'a [u8]>,
    /// Maps the first key of each range to its end. Overlapping or adjacent ranges are merged.
    ranges: BTreeMap<&'a [u8], &'a [u8]>,
}

impl<'a> Deletes<'a> {
    /// Adds the keys of a delete. etcd's check treats the open end `"\0"` as a literal key, which
    /// sorts before all others. So an open-ended range, like an inverted one, covers no key here.
    fn add(&mut self, delete: &'a DeleteRangeRequest) {
        if delete.range_end.is_empty() {
            self.singles.insert(&delete.key);
        } else {
            self.add_range(&delete.key, &delete.range_end);
        }
    }

    fn add_range(&mut self, mut first: &'a [u8], mut end: &'a [u8]) {
        if end <= first {
            return;
        }
        while let Some((&other_first, &other_end)) = self.ranges.range(..=end).next_back() {
            if other_end < first {
                break;
            }
            self.ranges.remove(other_first);
            first = first.min(other_first);
            end = end.max(other_end);
        }
        self.ranges.insert(first, end);
    }

    fn append(&mut self, mut other: Self) {
        merge(&mut self.singles, other.singles);
        if self.ranges.len() < other.ranges.len() {
            std::mem::swap(&mut self.ranges, &mut other.ranges);
        }
        for (first, end) in other.ranges {
            self.add_range(first, end);
        }
    }

    fn contains(&self, key: &[u8]) -> bool {
        let range = self.ranges.range(..=key).next_back();
        self.singles.contains(key) || range.is_some_and(|(_, end)| key < *end)
    }
}

/// Costs as much as the smaller set, whereas `BTreeSet::append` rebuilds both.
fn merge<T: Ord>(all: &mut BTreeSet<T>, mut more: BTreeSet<T>) {
    if all.len() < more.len() {
        std::mem::swap(all, &mut more);
    }
    all.extend(more);
}

/// Collects the changes of one branch, and fails if a key is changed twice. Deletes may overlap,
/// and the two branches of a nested transaction may put the same key, since only one runs. A nested
/// transaction's deletes are not checked against the puts of earlier nested transactions. That is a
/// quirk of etcd's check, which clients can observe.
fn changes(ops: &[RequestOp]) -> Result<Changes<'_>, Rejected> {
    let mut all = Changes::default();
    for op in ops {
        if let Some(Request::RequestDeleteRange(delete)) = &op.request {
            all.deletes.add(delete);
        }
    }
    for op in ops {
        let Some(Request::RequestTxn(txn)) = &op.request else { continue };
        let (mut success, failure) = (changes(&txn.success)?, changes(&txn.failure)?);
        merge(&mut success.puts, failure.puts);
        if success.puts.iter().any(|key| all.puts.contains(key) || all.deletes.contains(key)) {
            return Err(Rejected::DuplicateKey);
        }
        merge(&mut all.puts, success.puts);
        all.deletes.append(success.deletes);
        all.deletes.append(failure.deletes);
    }
    for op in ops {
        let Some(Request::RequestPut(put)) = &op.request else { continue };
        if !all.puts.insert(&put.key) || all.deletes.contains(&put.key) {
            return Err(Rejected::DuplicateKey);
        }
    }
    Ok(all)
}

/// The keys that a path has deleted with open-ended ranges: all keys from the stored key on. Other
/// deletes cannot cover a later put, because [`changes`] rejects that.
#[derive(Debug, Clone, Copy, Default)]
struct DeletedFrom<'a>(Option<&'a [u8]>);

impl<'a> DeletedFrom<'a> {
    fn holds(self, key: &[u8]) -> bool {
        self.0.is_some_and(|first| first <= key)
    }

    fn with(self, first: &'a [u8]) -> Self {
        Self(Some(self.0.map_or(first, |other| other.min(first))))
    }

    /// The keys that both paths have deleted.
    fn common(self, other: Self) -> Self {
        Self(self.0.zip(other.0).map(|(one, other)| one.max(other)))
    }
}

/// What operations do to an etcd member, whichever way their comparisons turn out.
enum Outcome<'a> {
    /// On every path, a put with `ignore_value` or `ignore_lease` uses a key that the path has
    /// deleted. If the key exists, etcd's checks pass and every member crashes, again at each
    /// restart. If the key does not exist, etcd answers "key not found".
    Crashes,
    /// At least one path does not crash. Holds the keys that all such paths have deleted.
    Passes(DeletedFrom<'a>),
}

/// Follows both branches of a transaction, or only the success branch if it has no comparison.
fn run<'a>(request: &'a TxnRequest, before: DeletedFrom<'a>) -> Outcome<'a> {
    let success = run_ops(&request.success, before);
    if request.compare.is_empty() {
        return success;
    }
    match (success, run_ops(&request.failure, before)) {
        (Outcome::Passes(one), Outcome::Passes(other)) => Outcome::Passes(one.common(other)),
        (Outcome::Crashes, other) | (other, Outcome::Crashes) => other,
    }
}

fn run_ops<'a>(ops: &'a [RequestOp], mut deleted: DeletedFrom<'a>) -> Outcome<'a> {
    for op in ops {
        match &op.request {
            Some(Request::RequestDeleteRange(delete))
                if End::of(&delete.range_end) == End::Unbounded =>
            {
                deleted = deleted.with(&delete.key);
            }
            Some(Request::RequestPut(put))
                if (put.ignore_value || put.ignore_lease) && deleted.holds(&put.key) =>
            {
                return Outcome::Crashes;
            }
            Some(Request::RequestTxn(nested)) => match run(nested, deleted) {
                Outcome::Passes(after) => deleted = after,
                Outcome::Crashes => return Outcome::Crashes,
            },
            _ => {}
        }
    }
    Outcome::Passes(deleted)
}

/// Whether a read-only transaction may be answered without asking the leader, because all its
/// ranges are serializable. This is true for an empty transaction.
pub fn is_serializable(request: &TxnRequest) -> bool {
    request
        .success
        .iter()
        .chain(&request.failure)
        .all(|op| matches!(&op.request, Some(Request::RequestRange(range)) if range.serializable))
}

#[cfg(test)]
mod tests {
    use base::Rng;
    use bytes::Bytes;
    use proto::etcdserverpb::Compare;

    use super::*;

    fn put(key: &'static str) -> RequestOp {
        let put = PutRequest { key: key.into(), ..PutRequest::default() };
        RequestOp { request: Some(Request::RequestPut(put)) }
    }

    fn delete(key: &'static str, end: &'static str) -> RequestOp {
        let delete = DeleteRangeRequest {
            key: key.into(),
            range_end: end.into(),
            ..DeleteRangeRequest::default()
        };
        RequestOp { request: Some(Request::RequestDeleteRange(delete)) }
    }

    fn txn(success: Vec<RequestOp>, failure: Vec<RequestOp>) -> RequestOp {
        let txn = TxnRequest { success, failure, ..TxnRequest::default() };
        RequestOp { request: Some(Request::RequestTxn(txn)) }
    }

    fn check(success: Vec<RequestOp>) -> Result<(), Rejected> {
        check_txn(&TxnRequest { success, ..TxnRequest::default() }, 128)
    }

    #[test]
    fn keys_change_once_on_a_path() {
        let duplicate = Err(Rejected::DuplicateKey);
        assert_eq!(check(vec![put("a"), put("a")]), duplicate);
        assert_eq!(check(vec![put("a"), delete("a", "")]), duplicate);
        assert_eq!(check(vec![delete("a", "c"), put("b")]), duplicate);
        assert_eq!(check(vec![put("z"), delete("a", "\0")]), Ok(()), "etcd's end of all keys");
        assert_eq!(check(vec![delete("a", "c"), put("c"), delete("b", "d")]), duplicate);
        assert_eq!(check(vec![delete("a", "c"), put("c"), delete("b", "")]), Ok(()));
        assert_eq!(check(vec![delete("c", "a"), put("b")]), Ok(()), "an empty interval");
        let both = txn(vec![put("a")], vec![put("a")]);
        assert_eq!(check(vec![both.clone()]), Ok(()), "branches exclude each other");
        assert_eq!(check(vec![both.clone(), put("a")]), duplicate);
        assert_eq!(check(vec![both.clone(), delete("a", "")]), duplicate);
        assert_eq!(check(vec![both.clone(), both]), duplicate);
        let deletes = txn(vec![delete("a", "z")], vec![]);
        assert_eq!(check(vec![deletes.clone(), deletes.clone()]), Ok(()));
        assert_eq!(check(vec![deletes.clone(), put("b")]), duplicate);
        let puts = txn(vec![put("b")], vec![]);
        assert_eq!(check(vec![deletes.clone(), puts.clone()]), duplicate);
        assert_eq!(check(vec![puts, deletes]), Ok(()), "etcd accepts this order");
        // The success and failure branches are checked separately.
        let request = TxnRequest {
            success: vec![put("a")],
            failure: vec![put("a")],
            ..TxnRequest::default()
        };
        assert_eq!(check_txn(&request, 128), Ok(()));
    }

    fn keep(key: &'static str) -> RequestOp {
        let put = PutRequest { key: key.into(), ignore_value: true, ..PutRequest::default() };
        RequestOp { request: Some(Request::RequestPut(put)) }
    }

    /// A nested transaction that may take either branch.
    fn either(success: Vec<RequestOp>, failure: Vec<RequestOp>) -> RequestOp {
        let compare = vec![Compare { key: "k".into(), ..Compare::default() }];
        RequestOp { request: Some(Request::RequestTxn(TxnRequest { compare, success, failure })) }
    }

    #[test]
    fn transactions_that_always_crash_etcd_are_rejected() {
        let refused = Err(Rejected::KeyNotFound);
        let all = || delete("b", "\0");
        assert_eq!(check(vec![all(), keep("b")]), refused);
        assert_eq!(check(vec![delete("z", "\0"), all(), keep("c")]), refused);
        assert_eq!(check(vec![all(), keep("a")]), Ok(()), "below the interval");
        assert_eq!(check(vec![keep("b"), all()]), Ok(()), "deleted later");
        assert_eq!(check(vec![all(), put("b")]), Ok(()), "builds on nothing");
        let lease = PutRequest { key: "b".into(), ignore_lease: true, ..PutRequest::default() };
        let lease = RequestOp { request: Some(Request::RequestPut(lease)) };
        assert_eq!(check(vec![all(), lease]), refused);
        // The delete or the put may be nested. A branch that is never taken does not count.
        assert_eq!(check(vec![txn(vec![all()], vec![]), keep("c")]), refused);
        assert_eq!(check(vec![all(), txn(vec![txn(vec![keep("c")], vec![])], vec![])]), refused);
        assert_eq!(check(vec![all(), txn(vec![], vec![keep("c")])]), Ok(()));
        assert_eq!(check(vec![txn(vec![], vec![all()]), keep("c")]), Ok(()));
        // With comparisons, a transaction is rejected only if every path would crash etcd.
        assert_eq!(check(vec![all(), either(vec![keep("c")], vec![])]), Ok(()));
        assert_eq!(check(vec![all(), either(vec![keep("c")], vec![keep("d")])]), refused);
        assert_eq!(check(vec![either(vec![all()], vec![]), keep("c")]), Ok(()));
        let one_of = || either(vec![all()], vec![delete("d", "\0")]);
        assert_eq!(check(vec![one_of(), keep("c")]), Ok(()));
        assert_eq!(check(vec![one_of(), keep("d")]), refused);
        // Operations after a nested transaction are checked only against its branches that do not
        // crash.
        let survivor = || either(vec![all(), keep("c")], vec![]);
        assert_eq!(check(vec![survivor(), keep("d")]), Ok(()));
        let survivor = || either(vec![all(), keep("c")], vec![delete("d", "\0")]);
        assert_eq!(check(vec![survivor(), keep("e")]), refused);
        // The outermost transaction has branches, too.
        let compare = vec![Compare { key: "k".into(), ..Compare::default() }];
        let mut request = TxnRequest { compare, success: vec![all(), keep("b")], failure: vec![] };
        assert_eq!(check_txn(&request, 128), Ok(()));
        request.failure = vec![all(), keep("c")];
        assert_eq!(check_txn(&request, 128), refused);
    }

    #[test]
    fn large_transactions_are_checked_in_time() {
        // 64,000 operations in three levels of forty, alternating between puts and range deletes.
        let key = |number: usize, suffix: &str| Bytes::from(format!("{number:06}{suffix}"));
        let leaf = |number: usize| {
            if number.is_multiple_of(2) {
                let put = PutRequest { key: key(number, "~"), ..PutRequest::default() };
                return RequestOp { request: Some(Request::RequestPut(put)) };
            }
            let (key, range_end) = (key(number, ""), key(number, "}"));
            let delete = DeleteRangeRequest { key, range_end, ..DeleteRangeRequest::default() };
            RequestOp { request: Some(Request::RequestDeleteRange(delete)) }
        };
        let list = |at: usize| txn((at * 40..(at + 1) * 40).map(leaf).collect(), vec![]);
        let lists = |at: usize| txn((at * 40..(at + 1) * 40).map(list).collect(), vec![]);
        assert_eq!(check((0..40).map(lists).collect()), Ok(()));
    }

    #[test]
    fn nesting_shares_one_budget() {
        let nested =
            |levels: usize| (1..levels).fold(put("k"), |inner, _| txn(vec![inner], vec![]));
        let request = |levels| TxnRequest { success: vec![nested(levels)], ..Default::default() };
        assert_eq!(check_txn(&request(128), 128), Ok(()));
        assert_eq!(check_txn(&request(129), 128), Err(Rejected::TooManyOps));
        assert_eq!(check(vec![put("k"); 129]), Err(Rejected::TooManyOps));
        assert_eq!(check(vec![RequestOp::default()]), Err(Rejected::KeyNotFound));
        assert_eq!(check(vec![put("")]), Err(Rejected::EmptyKey));
    }

    #[test]
    fn range_streams_support_only_key_order() {
        let mut range = RangeRequest { key: "a".into(), ..RangeRequest::default() };
        assert_eq!(check_range_stream(&range), Ok(()));
        range.set_sort_target(SortTarget::Mod);
        assert_eq!(check_range_stream(&range), Ok(()));
        range.set_sort_order(SortOrder::Ascend);
        assert_eq!(check_range_stream(&range), Err(Rejected::StreamSortUnsupported));
        range.set_sort_target(SortTarget::Key);
        range.max_mod_revision = -1;
        assert_eq!(check_range_stream(&range), Err(Rejected::StreamFilterUnsupported));
        range.sort_order = 3;
        assert_eq!(check_range_stream(&range), Err(Rejected::InvalidSortOption));
        range.key.clear();
        assert_eq!(check_range_stream(&range), Err(Rejected::EmptyKey));
    }

    /// The keys `a` to `f` that an operation puts and deletes, as two bit sets; `None` if the
    /// operation changes a key twice.
    fn naive_op(op: &RequestOp) -> Option<(u8, u8)> {
        let bit = |key: u8| 1 << (key - b'a');
        match op.request.as_ref()? {
            Request::RequestPut(put) => Some((bit(put.key[0]), 0)),
            Request::RequestDeleteRange(delete) => {
                let held = |key: &u8| match &delete.range_end[..] {
                    [] => *key == delete.key[0],
                    end => (delete.key[0]..end[0]).contains(key),
                };
                Some((0, (b'a'..=b'f').filter(held).map(bit).sum()))
            }
            Request::RequestTxn(txn) => {
                let ((puts, deletes), (more_puts, more_deletes)) =
                    (naive(&txn.success)?, naive(&txn.failure)?);
                Some((puts | more_puts, deletes | more_deletes))
            }
            Request::RequestRange(_) => Some((0, 0)),
        }
    }

    /// Like `naive_op` for a list of operations, comparing every operation with every other.
    fn naive(ops: &[RequestOp]) -> Option<(u8, u8)> {
        let is_nested = |at: usize| matches!(ops[at].request, Some(Request::RequestTxn(_)));
        let changes: Vec<_> = ops.iter().map(naive_op).collect::<Option<_>>()?;
        for (one, (puts, _)) in changes.iter().enumerate() {
            for (other, (more_puts, deletes)) in changes.iter().enumerate() {
                let overlooked = is_nested(one) && is_nested(other) && one < other;
                if one != other && (puts & more_puts != 0 || (puts & deletes != 0 && !overlooked)) {
                    return None;
                }
            }
        }
        Some(changes.iter().fold((0, 0), |(puts, deletes), (more_puts, more_deletes)| {
            (puts | more_puts, deletes | more_deletes)
        }))
    }

    fn random_ops(rng: &mut Rng, depth: u32) -> Vec<RequestOp> {
        let keys = ["a", "b", "c", "d", "e", "f"];
        let ends = ["", "", "\0", "b", "d", "f"];
        let pick = |rng: &mut Rng, choices: &[&'static str; 6]| choices[rng.below(6) as usize];
        (0..rng.below(4))
            .map(|_| match rng.below(if depth == 0 { 2 } else { 4 }) {
                0 => put(pick(rng, &keys)),
                1 => delete(pick(rng, &keys), pick(rng, &ends)),
                _ => txn(random_ops(rng, depth - 1), random_ops(rng, depth - 1)),
            })
            .collect()
    }

    #[test]
    fn duplicate_detection_matches_a_naive_implementation() {
        let (mut refused, mut rng) = (0, Rng::new(11));
        for _ in 0..20_000 {
            let ops = random_ops(&mut rng, 2);
            let expected = naive(&ops).is_some();
            assert_eq!(check(ops.clone()).is_ok(), expected, "{ops:?}");
            refused += u32::from(!expected);
        }
        assert!((2_000..18_000).contains(&refused), "{refused} of 20000 refused");
    }
}
