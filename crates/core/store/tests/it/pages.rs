//! Tests paginated and sorted reads of many keys: a limited sort never drops a row that belongs to
//! the result, and each page reports the right count.

use arbtest::arbitrary::Unstructured;
use arbtest::arbtest;
use prost::Message;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response as Answer;
use proto::etcdserverpb::{
    Compare, InternalRaftRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest,
};
use proto::mvccpb::KeyValue;
use store::{StoreOptions, View};

use crate::history::ask;
use crate::member::Member;

/// More keys than a sort holds before it starts dropping candidates.
const KEYS: usize = 5_000;

/// Puts the keys with the given numbers in one transaction.
fn put(member: &mut Member, numbers: impl Iterator<Item = usize>) {
    let put = |number: usize| {
        let key = format!("k{number:05}").into();
        let put = PutRequest { key, value: vec![b'v'; number % 7].into(), ..PutRequest::default() };
        RequestOp { request: Some(Request::RequestPut(put)) }
    };
    let txn = Some(TxnRequest { success: numbers.map(put).collect(), ..TxnRequest::default() });
    assert!(member.apply(InternalRaftRequest { txn, ..<_>::default() }).result.is_ok());
}

#[test]
fn a_sorted_page_begins_as_the_complete_answer() {
    let mut member = Member::new(StoreOptions::default());
    put(&mut member, 0..KEYS);
    for step in [3, 7, 1000] {
        put(&mut member, (0..KEYS).rev().step_by(step));
    }
    let view = member.view();
    let newest = view.revision().0;
    let request = |u: &mut Unstructured<'_>| {
        Ok::<_, arbtest::arbitrary::Error>(RangeRequest {
            key: format!("k{:05}", u.int_in_range(0..=KEYS / 2)?).into(),
            range_end: if u.arbitrary()? { b"\0".to_vec() } else { b"k03999".to_vec() }.into(),
            revision: u.int_in_range(newest - 2..=newest)?,
            min_mod_revision: if u.ratio(1, 3)? { newest - 1 } else { 0 },
            max_mod_revision: if u.ratio(1, 3)? { newest - 2 } else { 0 },
            sort_order: u.int_in_range(1..=2)?,
            sort_target: u.int_in_range(0..=4)?,
            keys_only: u.arbitrary()?,
            ..RangeRequest::default()
        })
    };
    arbtest(|u| {
        let request = request(u)?;
        let all = ask(&view, &request).expect("readable");
        let limit_max = *u.choose(&[5, 2 * KEYS])?;
        let limit = u.int_in_range(1..=limit_max)?;
        let page = RangeRequest { limit: limit as i64, ..request };
        let answered = ask(&view, &page).expect("readable");
        assert_eq!((answered.count, answered.more), (all.count, all.kvs.len() > limit));
        assert!(answered.kvs[..] == all.kvs[..limit.min(all.kvs.len())], "{page:?}");
        Ok(())
    })
    .budget_ms(1_000);
}

#[test]
fn filters_skip_only_keys_that_fail_them() {
    let mut member = Member::new(StoreOptions::default());
    for hundred in (0..10).map(|step| step * 3 % 10) {
        put(&mut member, hundred * 100..(hundred + 1) * 100);
    }
    put(&mut member, (0..1000).step_by(333));
    let view = member.view();
    let all = RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..<_>::default() };
    let rows = ask(&view, &all).expect("readable").kvs;
    let check = |request, passes: &dyn Fn(&&KeyValue) -> bool| {
        let found = ask(&view, &request).expect("readable");
        assert!(
            found.count == 1000 && found.kvs.iter().eq(rows.iter().filter(passes)),
            "{request:?}"
        );
    };
    for at in 1..=view.revision().0 {
        check(RangeRequest { max_mod_revision: at, ..all.clone() }, &|it| it.mod_revision <= at);
        let created = RangeRequest { max_create_revision: at, ..all.clone() };
        check(created, &|it| it.create_revision <= at);
    }
}

#[test]
fn a_sort_needs_memory_for_the_keys_that_take_part() {
    let mut member = Member::new(StoreOptions::default());
    put(&mut member, 0..KEYS);
    let view = member.view();
    let bytes = |target: SortTarget, order: SortOrder, limit| {
        let (key, range_end) = (vec![0].into(), vec![0].into());
        let (sort_target, sort_order) = (target as i32, order as i32);
        let request =
            RangeRequest { key, range_end, sort_target, sort_order, limit, ..<_>::default() };
        view.sort_bytes(&request).expect("readable")
    };
    assert_eq!(bytes(SortTarget::Create, SortOrder::Descend, 1), 0, "as a lock asks");
    let all = bytes(SortTarget::Value, SortOrder::Ascend, 0);
    let best = bytes(SortTarget::Value, SortOrder::Ascend, 100);
    // Without a sort order, the limit is applied first, so only the first keys are sorted.
    let first = bytes(SortTarget::Value, SortOrder::None, 100);
    assert!(0 < first && first < best * 2 / 3 && best < all / 10, "{first} {best} {all}");
}

#[test]
fn a_compare_of_values_reads_every_key_of_its_range() {
    let mut member = Member::new(StoreOptions::default());
    put_long(&mut member, 20, 1);
    for key in 0..=20_u8 {
        let compare = Compare {
            key: vec![0].into(),
            range_end: vec![0].into(),
            target: CompareTarget::Value as i32,
            result: CompareResult::NotEqual as i32,
            target_union: Some(TargetUnion::Value(vec![key.wrapping_mul(101)].into())),
        };
        let txn = TxnRequest { compare: vec![compare], ..TxnRequest::default() };
        let holds = store::mvcc::read_txn(&member.view(), &txn, &mut <_>::default(), &mut |_| {});
        assert_eq!(holds.expect("readable"), key == 20, "{key}");
    }
}

/// Puts `keys` values of `bytes` bytes each, whose value order differs from their key order.
fn put_long(member: &mut Member, keys: u8, bytes: usize) {
    for key in 0..keys {
        let value = vec![key.wrapping_mul(101); bytes].into();
        let put = Some(PutRequest { key: vec![key].into(), value, ..PutRequest::default() });
        assert!(member.apply(InternalRaftRequest { put, ..<_>::default() }).result.is_ok());
    }
}

#[test]
fn a_sort_of_megabytes_keeps_each_value_with_its_key() {
    let mut member = Member::new(StoreOptions::default());
    put_long(&mut member, 100, 50_000);
    let all = RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..<_>::default() };
    let mut sorted = ask(&member.view(), &all).expect("readable").kvs;
    sorted.sort_by(|one, other| one.value.cmp(&other.value));
    for (limit, rows) in [(0, 100), (1, 1), (15, 15), (30, 30)] {
        let (sort_target, sort_order) = (SortTarget::Value as i32, SortOrder::Ascend as i32);
        let request = RangeRequest { sort_target, sort_order, limit, ..all.clone() };
        assert!(ask(&member.view(), &request).expect("readable").kvs == sorted[..rows], "{limit}");
    }
}

#[test]
fn a_selection_costs_its_keys_and_the_rows_that_it_has_to_read() {
    let mut member = Member::new(StoreOptions::default());
    put_long(&mut member, 100, 50_000);
    let before = member.view().revision().0;
    put_long(&mut member, 100, 50_000);
    let cost = |request| member.view().selection_cost(&request, 4_096).expect("readable");
    let all = RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..<_>::default() };
    assert_eq!(cost(all.clone()), 100);
    assert_eq!(cost(RangeRequest { limit: 5, ..all.clone() }), 5);
    assert_eq!(cost(RangeRequest { keys_only: true, ..all.clone() }), 100);
    assert_eq!(cost(RangeRequest { revision: before, ..all.clone() }), 100);
    // This request returns one row, but has to read all rows.
    let (sort_target, sort_order) = (SortTarget::Value as i32, SortOrder::Ascend as i32);
    assert!(cost(RangeRequest { sort_target, sort_order, limit: 1, ..all }) >= 4_096);
}

#[test]
fn the_length_of_a_single_row_is_known_without_it() {
    let mut member = Member::new(StoreOptions::default());
    put_long(&mut member, 2, 1_000);
    let view = member.view();
    let of = |key: u8| RangeRequest { key: vec![key].into(), ..RangeRequest::default() };
    let row = ask(&view, &of(1)).expect("readable").kvs[0].encoded_len();
    assert_eq!(view.single_row_bytes(&of(1)), Some(row));
    assert_eq!(view.single_row_bytes(&of(2)), Some(0), "no such key");
    assert_eq!(view.single_row_bytes(&RangeRequest { range_end: vec![9].into(), ..of(1) }), None);
    assert_eq!(view.single_row_bytes(&RangeRequest { revision: 99, ..of(1) }), None);
}

#[test]
fn each_page_of_a_list_counts_what_was_left_at_its_revision() {
    arbtest(|u| {
        let mut member = Member::new(StoreOptions::default());
        put(&mut member, 0..KEYS);
        let (mut left, revision) = (KEYS, member.view().revision().0);
        let mut request = RangeRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            revision,
            ..RangeRequest::default()
        };
        loop {
            let limit = u.int_in_range(300..=2000)?;
            request.limit = limit as i64;
            let view = member.view();
            let page = if u.arbitrary()? {
                ask(&view, &request).expect("readable")
            } else {
                as_short_range(&view, &request)
            };
            assert_eq!((page.count, page.more), (left as i64, left > limit));
            let Some(last) = page.kvs.last().filter(|_| page.more) else { return Ok(()) };
            request.key = [&last.key[..], &[0]].concat().into();
            left -= limit;
            put(&mut member, (0..KEYS + 50).step_by(u.int_in_range(1..=500)?));
        }
    })
    .budget_ms(1_000);
}

#[test]
fn a_transaction_counts_what_it_has_put_between_two_pages() {
    let mut member = Member::new(StoreOptions::default());
    put(&mut member, 0..KEYS);
    let put = |key: &'static str| {
        Request::RequestPut(PutRequest { key: key.into(), ..PutRequest::default() })
    };
    let page = |key: &'static str| {
        let (key, range_end) = (key.into(), vec![0].into());
        Request::RequestRange(RangeRequest { key, range_end, limit: 1, ..RangeRequest::default() })
    };
    let requests = [put("a"), page("a"), put("z"), page("k00000")];
    let success = requests.map(|request| RequestOp { request: Some(request) }).into();
    let txn = Some(TxnRequest { success, ..TxnRequest::default() });
    let applied = member.apply(InternalRaftRequest { txn, ..<_>::default() });
    let Ok(store::Response::Txn(answer)) = applied.result else { panic!("a transaction") };
    let counts: Vec<_> = answer
        .responses
        .iter()
        .filter_map(|response| match &response.response {
            Some(Answer::ResponseRange(range)) => Some(range.count),
            _ => None,
        })
        .collect();
    assert_eq!(counts, [KEYS as i64 + 1, KEYS as i64 + 1]);
}

/// Reads as the server does: as a short range if the store accepts that.
fn as_short_range(view: &View, request: &RangeRequest) -> RangeResponse {
    let mut kvs = vec![];
    let mut push = |row: &[u8]| kvs.push(KeyValue::decode(row).expect("a row"));
    match view.short_range(request, usize::MAX, usize::MAX, &mut push).expect("readable") {
        Some(store::RangeSummary { count, more }) => {
            RangeResponse { kvs, more, count, ..RangeResponse::default() }
        }
        None => ask(view, request).expect("readable"),
    }
}
