//! Tests which rows are read ahead of an entry.

use base::WatchId;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{
    DeleteRangeRequest, InternalRaftRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use store::watch::Watched;

use crate::member::Member;

#[test]
fn only_rows_that_a_caller_or_a_watcher_gets_are_needed() {
    let mut member = Member::new(<_>::default());
    let put =
        |key: &'static str, prev_kv| PutRequest { key: key.into(), prev_kv, ..<_>::default() };
    // These have the revisions 2 to 6.
    for key in ["plain", "asked", "watched", "deleted", "read"] {
        member.apply(InternalRaftRequest { put: Some(put(key, false)), ..<_>::default() });
    }
    let (shared, before) = (member.shared(), member.revision());
    let hub = shared.hub();
    for (key, prev_kv) in [("plain", false), ("watched", true), ("deleted", true)] {
        let watched = Watched { key: key.into(), prev_kv, ..<_>::default() };
        hub.subscribe(&hub.queue(), WatchId(0), &watched, before.next()).unwrap();
    }
    let requests = [
        Request::RequestPut(put("plain", false)),
        Request::RequestPut(put("new", true)),
        Request::RequestPut(put("asked", true)),
        Request::RequestPut(put("watched", false)),
        Request::RequestDeleteRange(DeleteRangeRequest { key: "deleted".into(), ..<_>::default() }),
        Request::RequestRange(RangeRequest { key: "read".into(), ..<_>::default() }),
    ];
    let success = requests.map(|it| RequestOp { request: Some(it) }).into();
    let txn = Some(TxnRequest { success, ..<_>::default() });
    // The watch thread still needs the old rows after the entry is applied.
    member.apply(InternalRaftRequest { txn, ..<_>::default() });
    let rows = shared.rows_needed(member.log.last().unwrap(), before);
    assert_eq!(Vec::from_iter(rows.iter().map(|it| it.main.0)), [3, 4, 5, 6]);
}
