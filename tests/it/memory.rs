//! The memory limit: long reads stay below it, and short ones go on.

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

/// Values of 500,000 bytes.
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

/// A member with this limit that has all values.
async fn filled(limit: &str) -> (TempDir, Server, Client) {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path(), &[&format!("--memory-limit={limit}")]);
    let client = connected(&server.client).await;
    for number in 0..VALUES {
        let (key, value) = (format!("k{number}").into_bytes(), vec![b'x'; 500_000]);
        let put = PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() };
        client.unary(&PUT, &put).await.unwrap();
    }
    (directory, server, client)
}

/// Asks for all values in an order that is not that of the keys, or in a transaction: then a
/// response is complete in memory before it is sent. Returns how many it has.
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

/// Clients that read everything at once. Without a limit they take 720 MB, and so they would if
/// each thread kept the memory of the response that it has made.
#[tokio::test]
async fn full_ranges_stay_within_the_limit_and_small_reads_go_on() {
    let (_directory, server, client) = filled("256mib").await;
    let readers: Vec<_> = (0..READERS)
        .map(|reader| {
            let address = server.client.clone();
            tokio::spawn(async move {
                let client = connected(&address).await;
                // Where others take too long for their responses, there is a next time.
                let values = loop {
                    match read_all(&client, reader).await {
                        Ok(values) => break values,
                        Err(refused) => assert_eq!(refused.code(), Code::ResourceExhausted),
                    }
                };
                assert_eq!(values, VALUES);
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

/// The read goes on for a while, and takes its memory.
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
async fn what_never_fits_is_refused_with_the_limit() {
    let (_directory, _server, client) = filled("96000000").await;
    let refused = client.unary(&RANGE, &all(SortOrder::Descend)).await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted);
    assert!(refused.message().ends_with("the limit is 96000000 bytes"), "{refused}");
    // In the order of keys a response is read while it is sent.
    let response = client.unary(&RANGE, &all(SortOrder::None)).await.unwrap();
    assert_eq!(response.kvs.len(), VALUES);
}

#[tokio::test]
async fn transactions_and_sorts_draw_on_the_same_budget() {
    let (_directory, server, client) = filled("96000000").await;
    let one = RangeRequest { key: b"k1".to_vec().into(), ..RangeRequest::default() };
    // Its response is short, but it holds all values.
    let sort_target = SortTarget::Value as i32;
    let by_value = RangeRequest { sort_target, keys_only: true, ..all(SortOrder::Ascend) };
    for request in [txn(all(SortOrder::None), 20), txn(one.clone(), 100), txn(by_value.clone(), 1)]
    {
        let refused = client.unary(&TXN, &request).await.map(drop).unwrap_err();
        assert_eq!(refused.code(), Code::ResourceExhausted);
    }
    assert_eq!(client.unary(&RANGE, &by_value).await.unwrap_err().code(), Code::ResourceExhausted);
    assert!(server.peak_memory() < LIMIT_BYTES, "the first of them has 600 MB");

    let first = client.unary(&RANGE, &RangeRequest { limit: 2, ..by_value }).await.unwrap();
    assert_eq!((first.kvs.len(), first.count), (2, VALUES as i64));
    // More than the budget in all: each gives back what it had.
    for _ in 0..8 {
        let responses = client.unary(&TXN, &txn(one.clone(), 10)).await.unwrap().responses;
        let lengths = responses.into_iter().map(|op| match op.response {
            Some(Response::ResponseRange(range)) => range.kvs[0].value.len(),
            other => panic!("{other:?}"),
        });
        assert_eq!(lengths.collect::<Vec<_>>(), [500_000; 10]);
    }
}
