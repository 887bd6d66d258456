//! Tests watch streams whose client is not reading.

use std::time::Duration;

use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, WatchCreateRequest, WatchRequest,
};
use quorate_server::Capacities;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpSocket;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use super::long_reads::wait_for_metric;
use super::{Member, finishes};

fn create(key: &'static str) -> WatchRequest {
    let create = WatchCreateRequest { key: key.into(), ..WatchCreateRequest::default() };
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

#[tokio::test]
async fn a_watcher_that_is_created_on_a_blocked_stream_is_live() {
    let member = Member::start(Capacities::default(), 0);
    let client = member.connect().await;
    let endpoint = Channel::from_shared(format!("http://{}", member.address())).unwrap();
    let channel = endpoint.initial_stream_window_size(65_535).connect().await.unwrap();
    let watching = rpc::Client::new(channel);
    let (requests, receiver) = tokio::sync::mpsc::channel(1);
    requests.send(create("a")).await.unwrap();
    let opened = watching.streaming(&rpc::watch::WATCH, ReceiverStream::new(receiver));
    let mut responses = opened.await.unwrap();
    member.wait_for_metric("etcd_debugging_mvcc_watcher_total 1").await;
    for _ in 0..20 {
        client.put("a", vec![b'x'; 500_000]).await;
    }
    requests.send(create("b")).await.unwrap();
    member.wait_for_metric("etcd_debugging_mvcc_watcher_total 2").await;
    let written = client.put("b", Vec::new()).await;
    let request = CompactionRequest { revision: client.put("c", Vec::new()).await, physical: true };
    client.call::<CompactionResponse>("Compact", &request).await.unwrap();
    loop {
        let response = finishes(responses.message()).await.unwrap().unwrap();
        assert!(!response.canceled, "{response:?}");
        if let (1, [event]) = (response.watch_id, &response.events[..]) {
            break assert_eq!(event.kv.as_ref().unwrap().mod_revision, written);
        }
    }
}

#[tokio::test]
async fn a_blocked_stream_postpones_requests_until_its_client_reads() {
    const CREATES: i64 = 1_000;
    let member = Member::start(Capacities::default(), 0);
    let client = member.connect().await;
    let endpoint = Channel::from_shared(format!("http://{}", member.address())).unwrap();
    let channel = endpoint.initial_stream_window_size(65_535).connect().await.unwrap();
    let watching = rpc::Client::new(channel);
    let (requests, receiver) = tokio::sync::mpsc::channel(1);
    requests.send(create("a")).await.unwrap();
    let opened = watching.streaming(&rpc::watch::WATCH, ReceiverStream::new(receiver));
    let mut responses = opened.await.unwrap();
    member.wait_for_metric("etcd_debugging_mvcc_watcher_total 1").await;
    for _ in 0..20 {
        client.put("a", vec![b'x'; 500_000]).await;
    }
    for _ in 0..CREATES {
        requests.send(create("b")).await.unwrap();
    }
    // 128 responses may wait. A few more may have been sent before the stream was blocked.
    for _ in 0..3 {
        client.put("c", Vec::new()).await;
        let is_at_bound = |watchers| (129.0..500.0).contains(&watchers);
        wait_for_metric(&member, "etcd_debugging_mvcc_watcher_total", is_at_bound).await;
    }
    while finishes(responses.message()).await.unwrap().unwrap().watch_id < CREATES {}
    member.wait_for_metric("etcd_debugging_mvcc_watcher_total 1001").await;
}

#[tokio::test]
async fn a_stream_that_stalls_with_too_many_references_is_ended() {
    let capacities = Capacities {
        budget_bytes_max: 8,
        free_selection_bytes: 0,
        contended_stall_max: Duration::from_millis(10),
        ..Capacities::default()
    };
    let member = Member::start(capacities, 1 << 30);
    let client = member.connect().await;
    for _ in 0..50 {
        client.put("a", vec![b'x'; 3_000]).await;
    }
    let endpoint = Channel::from_shared(format!("http://{}", member.address())).unwrap();
    let channel = endpoint.initial_stream_window_size(65_535).connect().await.unwrap();
    let watching = rpc::Client::new(channel);
    let create = WatchCreateRequest { key: "a".into(), start_revision: 1, ..<_>::default() };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let opened = watching.streaming(&rpc::watch::WATCH, tokio_stream::once(request));
    let mut responses = opened.await.unwrap();
    assert!(finishes(responses.message()).await.unwrap().unwrap().created);
    member.wait_for_metric("etcd_debugging_mvcc_watch_stream_total 0").await;
    member.wait_for_metric("quorate_memory_budget_used_bytes 0").await;
    let status = finishes(responses.message()).await.unwrap_err();
    assert!(format!("{status:?}").contains("REFUSED_STREAM"), "Unavailable as a reset: {status:?}");
}

/// Encodes a short, final websocket frame with an all-zero mask.
fn frame(opcode: u8, payload: &str) -> Vec<u8> {
    [&[0x80 | opcode, 0x80 | payload.len() as u8, 0, 0, 0, 0], payload.as_bytes()].concat()
}

#[tokio::test]
async fn a_blocked_websocket_takes_requests_and_ends_with_a_close_frame() {
    const TEXT: u8 = 1;
    const CLOSE: u8 = 8;
    let member = Member::start(Capacities::default(), 0);
    let client = member.connect().await;
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 * 1024).unwrap();
    let mut socket = socket.connect(member.address().parse().unwrap()).await.unwrap();
    let handshake = "GET /v3/watch HTTP/1.1\r\nHost: member\r\nConnection: Upgrade\r\n\
                     Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                     Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
    socket.write_all(handshake.as_bytes()).await.unwrap();
    finishes(socket.peek(&mut [0])).await.unwrap();
    let watch_a = frame(TEXT, r#"{"create_request":{"key":"YQ=="}}"#);
    socket.write_all(&watch_a).await.unwrap();
    member.wait_for_metric("etcd_debugging_mvcc_watcher_total 1").await;
    for _ in 0..20 {
        client.put("a", vec![b'x'; 500_000]).await;
    }
    socket.write_all(&watch_a).await.unwrap();
    member.wait_for_metric("etcd_debugging_mvcc_watcher_total 2").await;
    socket.write_all(&frame(CLOSE, "")).await.unwrap();
    member.wait_for_metric("etcd_debugging_mvcc_watcher_total 0").await;
}

/// The stream's queue overflows while the client does not read, and then the history is compacted.
#[tokio::test]
async fn a_lagging_watcher_survives_a_compaction_unless_its_client_stalls() {
    const PUTS: usize = 400;
    for stalls in [false, true] {
        let contended_stall_max = Duration::from_millis(if stalls { 10 } else { 600_000 });
        let member = Member::start(Capacities { contended_stall_max, ..Capacities::default() }, 0);
        let client = member.connect().await;
        let endpoint = Channel::from_shared(format!("http://{}", member.address())).unwrap();
        let channel = endpoint.initial_stream_window_size(65_535).connect().await.unwrap();
        let watching = rpc::Client::new(channel);
        let opened = watching.streaming(&rpc::watch::WATCH, tokio_stream::once(create("a")));
        let mut responses = opened.await.unwrap();
        member.wait_for_metric("etcd_debugging_mvcc_watcher_total 1").await;
        let mut revision = 0;
        for _ in 0..PUTS {
            revision = client.put("a", vec![b'x'; 20_000]).await;
        }
        let request = CompactionRequest { revision, physical: true };
        client.call::<CompactionResponse>("Compact", &request).await.unwrap();
        if stalls {
            member.wait_for_metric("etcd_mvcc_db_open_read_transactions 1").await;
        }
        let (mut events, mut is_canceled) = (0, false);
        while events < PUTS && !is_canceled {
            let response = finishes(responses.message()).await.unwrap().unwrap();
            (events, is_canceled) = (events + response.events.len(), response.canceled);
        }
        assert_eq!(is_canceled, stalls, "after {events} events");
    }
}
