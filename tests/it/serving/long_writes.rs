//! Tests writes that return many rows.

use std::time::Duration;

use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
    RangeRequest, RequestOp, TxnRequest, TxnResponse,
};
use proto::mvccpb::KeyValue;
use quorate_server::Capacities;

use super::long_reads::{LIMIT, fill, tiny};
use super::{Client, Member};

fn range(key: &'static str, range_end: &'static str) -> RangeRequest {
    RangeRequest { key: key.into(), range_end: range_end.into(), ..RangeRequest::default() }
}

fn delete(key: &'static str, range_end: &'static str) -> DeleteRangeRequest {
    DeleteRangeRequest { key: key.into(), range_end: range_end.into(), prev_kv: true }
}

fn txn(ops: impl IntoIterator<Item = Request>) -> TxnRequest {
    let success = ops.into_iter().map(|op| RequestOp { request: Some(op) }).collect();
    TxnRequest { success, ..TxnRequest::default() }
}

/// The rows of each range and delete operation, with the count that the operation reports.
fn rows_of(response: TxnResponse) -> Vec<(Vec<KeyValue>, i64)> {
    let rows = response.responses.into_iter().flat_map(|op| match op.response.unwrap() {
        Response::ResponseRange(range) => vec![(range.kvs, range.count)],
        Response::ResponseDeleteRange(delete) => vec![(delete.prev_kvs, delete.deleted)],
        Response::ResponseTxn(nested) => rows_of(nested),
        Response::ResponsePut(_) => Vec::new(),
    });
    rows.collect()
}

async fn compact(client: &Client, revision: i64) {
    let request = CompactionRequest { revision, physical: true };
    client.call::<CompactionResponse>("Compact", &request).await.unwrap();
}

#[tokio::test]
async fn each_operation_gets_its_rows_even_after_a_compaction_of_its_revision() {
    let member = Member::start(tiny(), LIMIT);
    let client = member.connect().await;
    let last = fill(&client, 100, 40_000, 1).await.iter().map(|row| row.mod_revision).max();
    let rows = client.range(&range("k", "l")).await.unwrap().kvs;
    let request = txn([
        Request::RequestPut(PutRequest { key: "other".into(), ..PutRequest::default() }),
        Request::RequestRange(range("k00001", "")),
        Request::RequestRange(range("k", "l")),
        Request::RequestDeleteRange(delete("none", "")),
        Request::RequestRange(range("k00002", "")),
        Request::RequestTxn(txn([
            Request::RequestDeleteRange(delete("k", "k00050")),
            Request::RequestRange(RangeRequest { limit: 30, ..range("k", "l") }),
        ])),
    ]);
    let begun = client.begin("Txn", "identity", &request).await;
    compact(&client, last.unwrap() + 1).await;
    // These writes would reuse the pages that the compaction freed, if they were not pinned.
    fill(&client, 100, 40_000, 2).await;
    let expected = [
        (&rows[1..2], 1),
        (&rows[..], 100),
        (&[], 0),
        (&rows[2..3], 1),
        (&rows[..50], 50),
        (&rows[50..80], 50),
    ];
    let expected = expected.map(|(rows, count)| (rows.to_vec(), count));
    assert!(rows_of(begun.finish().await.unwrap()) == expected);
}

#[tokio::test]
async fn clients_that_do_not_read_hold_up_no_other_write() {
    let member = Member::start(tiny(), LIMIT);
    let client = member.connect().await;
    fill(&client, 100, 40_000, 3).await;
    let rows = client.range(&range("k", "l")).await.unwrap().kvs;
    let nested = txn([Request::RequestTxn(txn(vec![Request::RequestRange(range("k", "l")); 20]))]);
    let mut stalled = Vec::new();
    for _ in 0..50 {
        stalled.push(client.begin("Txn", "identity", &nested).await);
    }
    let begun = client.begin("DeleteRange", "gzip", &delete("k", "l")).await;
    let deleted: DeleteRangeResponse = begun.finish().await.unwrap();
    assert!(deleted.deleted == 100 && deleted.prev_kvs == rows);
}

#[tokio::test]
async fn an_unread_response_of_many_small_results_is_aborted_if_it_exceeds_the_budget() {
    let (budget_bytes_max, contended_stall_max) = (1 << 20, Duration::from_millis(10));
    let member =
        Member::start(Capacities { budget_bytes_max, contended_stall_max, ..tiny() }, LIMIT);
    let client = member.connect().await;
    client.put("k", vec![b'x'; 400]).await;
    let gets = Request::RequestTxn(txn(vec![Request::RequestRange(range("k", "")); 60]));
    let request = txn(vec![gets; 60]);
    // The first response takes just over half of the share, so the second cannot be reserved.
    let first = client.begin("Txn", "identity", &request).await;
    let second = client.begin("Txn", "identity", &request).await;
    member.wait_for_metric("quorate_memory_refused_total 1").await;
    assert_eq!(
        second.finish::<TxnResponse>().await.unwrap_err().code(),
        tonic::Code::ResourceExhausted
    );
    assert_eq!(rows_of(first.finish().await.unwrap()).len(), 60 * 60);
}
