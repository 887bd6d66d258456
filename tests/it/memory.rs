//! Tests the memory limit: long reads stay below it, and short reads keep working.

use std::time::Duration;

use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use proto::etcdserverpb::{PutRequest, RangeRequest, RequestOp, ResponseOp, TxnRequest};
use rpc::Client;
use rpc::kv::{PUT, RANGE, TXN};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::process::Server;

/// The number of stored values, each of 500,000 bytes.
const VALUES: usize = 60;
const READERS: usize = 24;
const LIMIT_BYTES: usize = 256 << 20;

fn all(sort_order: SortOrder) -> RangeRequest {
    RangeRequest {
        key: b"k".to_vec().into(),
        range_end: b"l".to_vec().into(),
        sort_order: sort_order as i32,
        ..RangeRequest::default()
    }
}

fn txn(range: RangeRequest, times: usize) -> TxnRequest {
    let op = RequestOp { request: Some(Request::RequestRange(range)) };
    TxnRequest { success: vec![op; times], ..TxnRequest::default() }
}

async fn connected(address: &str) -> Client {
    let url = format!("http://{address}");
    let channel = Channel::from_shared(url).unwrap().connect().await.unwrap();
    Client::new(channel).with_response_bytes_max(usize::MAX)
}

async fn put(client: &Client, number: usize) {
    let (key, value) = (format!("k{number}").into_bytes(), vec![b'x'; 500_000]);
    let put = PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() };
    client.unary(&PUT, &put).await.unwrap();
}

/// Starts a member with this memory limit, and writes all values.
async fn filled(limit: &str) -> (TempDir, Server, Client) {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path(), &[&format!("--memory-limit={limit}")]);
    let client = connected(&server.client).await;
    for number in 0..VALUES {
        put(&client, number).await;
    }
    (directory, server, client)
}

/// Reads all values in descending order, sorted by value, or in a transaction. Returns the number
/// of rows in the response.
async fn read_all(client: &Client, reader: usize) -> Result<usize, Status> {
    let by_value = RangeRequest { sort_target: SortTarget::Value as i32, ..all(SortOrder::Ascend) };
    let range = match reader % 3 {
        0 => client.unary(&RANGE, &all(SortOrder::Descend)).await?,
        1 => client.unary(&RANGE, &by_value).await?,
        _ => match client.unary(&TXN, &txn(all(SortOrder::None), 1)).await?.responses.remove(0) {
            ResponseOp { response: Some(Response::ResponseRange(range)) } => range,
            other => panic!("{other:?}"),
        },
    };
    Ok(range.kvs.len())
}

/// Many clients read everything at once. That would take 720 MB without a limit, or if each thread
/// kept the memory of its last response.
#[tokio::test]
async fn full_ranges_stay_within_the_limit_and_small_reads_go_on() {
    let (_directory, server, client) = filled("256mib").await;
    let readers: Vec<_> = (0..READERS)
        .map(|reader| {
            let address = server.client.clone();
            tokio::spawn(async move {
                let client = connected(&address).await;
                assert_eq!(read_all(&client, reader).await.unwrap(), VALUES);
            })
        })
        .collect();
    while !readers.iter().all(tokio::task::JoinHandle::is_finished) {
        let put = PutRequest { key: b"small".to_vec().into(), ..PutRequest::default() };
        client.unary(&PUT, &put).await.unwrap();
        let one = RangeRequest { key: b"small".to_vec().into(), ..RangeRequest::default() };
        assert_eq!(client.unary(&RANGE, &one).await.unwrap().count, 1);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    for reader in readers {
        reader.await.unwrap();
    }
    let peak = server.peak_memory();
    assert!(peak < LIMIT_BYTES, "{peak} bytes");
}

/// A nested transaction goes through the log like a write.
#[tokio::test]
async fn writes_that_return_all_rows_stay_within_the_limit() {
    let (_directory, server, _client) = filled("256mib").await;
    let mut writers = JoinSet::new();
    for _ in 0..READERS {
        let client = connected(&server.client).await;
        writers.spawn(async move {
            let nested = Request::RequestTxn(txn(all(SortOrder::None), 1));
            let success = vec![RequestOp { request: Some(nested) }];
            let request = TxnRequest { success, ..TxnRequest::default() };
            let response = client.unary(&TXN, &request).await.unwrap();
            assert!(prost::Message::encoded_len(&response) > VALUES * 500_000);
        });
    }
    writers.join_all().await;
    let peak = server.peak_memory();
    assert!(peak < LIMIT_BYTES, "{peak} bytes");
}

/// The in-memory log is limited by its size in bytes, not only by its number of entries.
#[tokio::test]
async fn large_puts_stay_within_the_limit() {
    let (_directory, server, client) = filled("256mib").await;
    let (key, value) = (b"large".to_vec().into(), vec![b'x'; 1_500_000].into());
    let put = PutRequest { key, value, ..PutRequest::default() };
    for _ in 0..200 {
        client.unary(&PUT, &put).await.unwrap();
    }
    let peak = server.peak_memory();
    assert!(peak < LIMIT_BYTES, "{peak} bytes");
}

/// A read keeps running and holding its memory for a while after its client has given up.
#[tokio::test]
async fn the_limit_holds_beside_clients_that_give_up() {
    let (_directory, server, client) = filled("256mib").await;
    let mut readers = JoinSet::new();
    for _ in 0..READERS {
        let client = client.clone();
        readers.spawn(async move {
            for patience in (1..=10).map(|step| Duration::from_millis(20 * step)) {
                drop(tokio::time::timeout(patience, read_all(&client, 0)).await);
            }
        });
    }
    readers.join_all().await;
    assert_eq!(read_all(&client, 0).await.unwrap(), VALUES, "all memory was given back");
    let peak = server.peak_memory();
    assert!(peak < LIMIT_BYTES, "{peak} bytes");
}

#[tokio::test]
async fn reads_of_30_mb_in_any_order_work_under_192_mib() {
    let (_directory, server, client) = filled("192mib").await;
    for reader in 0..3 {
        assert_eq!(read_all(&client, reader).await.unwrap(), VALUES);
    }
    let peak = server.peak_memory();
    assert!(peak < 192 << 20, "{peak} bytes");
}

#[tokio::test]
async fn only_a_sort_that_can_never_fit_is_refused() {
    let (_directory, _server, client) = filled("96000000").await;
    // With these additional values, the total exceeds the available memory.
    for number in VALUES..VALUES + 20 {
        put(&client, number).await;
    }
    let one = RangeRequest { key: b"k1".to_vec().into(), ..RangeRequest::default() };
    // The response is short, but the sort holds all values in memory.
    let sort_target = SortTarget::Value as i32;
    let by_value = RangeRequest { sort_target, keys_only: true, ..all(SortOrder::Ascend) };
    let in_txn = client.unary(&TXN, &txn(by_value.clone(), 1)).await.map(drop);
    for refused in [client.unary(&RANGE, &by_value).await.map(drop), in_txn] {
        let refused = refused.unwrap_err();
        assert_eq!(refused.code(), Code::ResourceExhausted);
        assert!(refused.message().ends_with("the limit is 96000000 bytes"), "{refused}");
    }

    let first = client.unary(&RANGE, &RangeRequest { limit: 2, ..by_value }).await.unwrap();
    assert_eq!((first.kvs.len(), first.count), (2, VALUES as i64 + 20));
    let descending = client.unary(&RANGE, &all(SortOrder::Descend)).await.unwrap();
    assert_eq!(descending.kvs.len(), VALUES + 20);
    // These reads exceed the budget in total, so each must release its memory.
    for _ in 0..8 {
        let responses = client.unary(&TXN, &txn(one.clone(), 10)).await.unwrap().responses;
        let lengths = responses.into_iter().map(|op| match op.response {
            Some(Response::ResponseRange(range)) => range.kvs[0].value.len(),
            other => panic!("{other:?}"),
        });
        assert_eq!(lengths.collect::<Vec<_>>(), [500_000; 10]);
    }
}
