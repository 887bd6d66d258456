//! Tests long responses with stalled or cancelling clients, with compactions, and with a small
//! memory budget.

use std::time::Duration;

use base::Rng;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, PutRequest, RangeRequest, RangeResponse,
    RangeStreamResponse, RequestOp, SnapshotRequest, SnapshotResponse, TxnRequest, TxnResponse,
    WatchCreateRequest, WatchRequest, WatchResponse,
};
use proto::mvccpb::KeyValue;
use quorate_server::Capacities;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tonic::{Code, Status};

use super::client::Begun;
use super::{Client, Member, finishes};

pub(super) const LIMIT: u64 = 256 << 20;

/// Capacities with one thread per pool, and buffers for about two pieces.
pub(super) fn tiny() -> Capacities {
    Capacities {
        executors: 1,
        read_threads: 1,
        scan_threads: 1,
        buffer_bytes: 200_000,
        free_selection_bytes: 0,
        buffer_hold: Duration::from_millis(2),
        ..Capacities::default()
    }
}

/// Writes keys in shuffled order, with values of up to `value_bytes_max` bytes. Returns the rows
/// sorted by key.
pub(super) async fn fill(
    client: &Client,
    keys: usize,
    value_bytes_max: u64,
    seed: u64,
) -> Vec<KeyValue> {
    let (mut rng, mut rows) = (Rng::new(seed), Vec::new());
    for number in 0..keys {
        let key = format!("k{:05}", number * 7919 % keys);
        let value = vec![rng.next_u64() as u8; (rng.next_u64() % value_bytes_max) as usize];
        let mod_revision = client.put(&key, value.clone()).await;
        rows.push(KeyValue {
            key: key.into(),
            value: value.into(),
            mod_revision,
            ..<_>::default()
        });
    }
    rows.sort_by(|one, other| one.key.cmp(&other.key));
    rows
}

fn all() -> RangeRequest {
    RangeRequest { key: "k".into(), range_end: "l".into(), ..RangeRequest::default() }
}

/// A transaction that lists everything several times.
fn repeated(times: usize) -> TxnRequest {
    let op = RequestOp { request: Some(Request::RequestRange(all())) };
    TxnRequest { success: vec![op; times], ..TxnRequest::default() }
}

/// The different requests that list all keys.
#[derive(Debug, Clone, Copy)]
enum Kind {
    Plain,
    Descending,
    ByValue,
    Compressed,
    Txn,
    Stream,
}

const KINDS: [Kind; 6] =
    [Kind::Plain, Kind::Descending, Kind::ByValue, Kind::Compressed, Kind::Txn, Kind::Stream];

impl Kind {
    async fn begin(self, client: &Client) -> Begun {
        let sorted = |target: SortTarget| RangeRequest {
            sort_target: target as i32,
            sort_order: SortOrder::Descend as i32,
            ..all()
        };
        match self {
            Self::Plain => client.begin("Range", "identity", &all()).await,
            Self::Descending => client.begin("Range", "identity", &sorted(SortTarget::Key)).await,
            Self::ByValue => client.begin("Range", "identity", &sorted(SortTarget::Value)).await,
            Self::Compressed => client.begin("Range", "gzip", &all()).await,
            Self::Stream => client.begin("RangeStream", "identity", &all()).await,
            Self::Txn => {
                let halves = [("k", "k00010"), ("k00010", "l")].map(|(key, end)| {
                    let range = RangeRequest { key: key.into(), range_end: end.into(), ..all() };
                    RequestOp { request: Some(Request::RequestRange(range)) }
                });
                let txn = TxnRequest { success: halves.into(), ..TxnRequest::default() };
                client.begin("Txn", "identity", &txn).await
            }
        }
    }

    /// Reads the rest of the response, and checks its rows and their order.
    async fn finish(self, begun: Begun, rows: &[KeyValue]) -> Result<(), Status> {
        let ranges: Vec<RangeResponse> = match self {
            Self::Stream => {
                let chunks = begun.finish_stream::<RangeStreamResponse>().await?;
                chunks.into_iter().filter_map(|chunk| chunk.range_response).collect()
            }
            Self::Txn => {
                let responses = begun.finish::<TxnResponse>().await?.responses.into_iter();
                let range = |response| match response {
                    Some(Response::ResponseRange(range)) => range,
                    other => panic!("{other:?}"),
                };
                responses.map(|op| range(op.response)).collect()
            }
            _ => vec![begun.finish().await?],
        };
        let mut expected: Vec<_> = rows.iter().collect();
        match self {
            Self::Descending => expected.reverse(),
            Self::ByValue => expected.sort_by(|one, other| other.value.cmp(&one.value)),
            _ => {}
        }
        let shown = |row: &KeyValue| (row.key.clone(), row.value.clone(), row.mod_revision);
        let found = ranges.iter().flat_map(|range| &range.kvs).map(shown);
        assert!(found.eq(expected.into_iter().map(shown)), "{self:?} has other rows");
        assert_eq!(ranges.iter().map(|range| range.count).sum::<i64>(), rows.len() as i64);
        Ok(())
    }

    async fn list(self, client: &Client, rows: &[KeyValue]) {
        self.finish(self.begin(client).await, rows).await.unwrap();
    }
}

/// Replaces all values, and removes the old ones from the database.
async fn overwrite_and_compact(client: &Client, keys: usize, value_bytes_max: u64) {
    fill(client, keys, value_bytes_max, 99).await;
    let revision = client.put("other", Vec::new()).await;
    let request = CompactionRequest { revision, physical: true };
    client.call::<CompactionResponse>("Compact", &request).await.unwrap();
}

/// Sends an HTTP/1.0 request from a socket with a small receive buffer.
async fn http(member: &Member, request_line: &str, body: &str) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 * 1024).unwrap();
    let mut socket = socket.connect(member.address().parse().unwrap()).await.unwrap();
    let head = format!("{request_line} HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len());
    socket.write_all((head + body).as_bytes()).await.unwrap();
    finishes(socket.peek(&mut [0])).await.unwrap();
    socket
}

/// Reads the body of a response, and asserts that its status is 200.
async fn body(mut socket: TcpStream) -> String {
    let mut text = String::new();
    finishes(socket.read_to_string(&mut text)).await.unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    assert!(head.contains(" 200 OK"), "{text}");
    body.to_owned()
}

async fn metric(member: &Member, name: &str) -> f64 {
    let page = body(http(member, "GET /metrics", "").await).await;
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.unwrap().parse().unwrap()
}

pub(super) async fn wait_for_metric(member: &Member, name: &str, is_reached: impl Fn(f64) -> bool) {
    finishes(async {
        while !is_reached(metric(member, name).await) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

const USED: &str = "quorate_memory_budget_used_bytes";

#[tokio::test]
async fn a_burst_of_lists_is_served_beside_stalled_and_cancelled_ones() {
    for (limit, connections) in [(0, 1), (LIMIT, 1), (LIMIT, 20)] {
        let member = Member::start(tiny(), limit);
        let mut clients = Vec::new();
        for _ in 0..connections {
            clients.push(member.connect().await);
        }
        let rows = fill(&clients[0], 40, 6_000, 1).await;
        let mut calls = JoinSet::new();
        // Use more calls than the 512 threads of a runtime's blocking pool.
        for number in 0..600 {
            let (client, rows) = (clients[number % connections].clone(), rows.clone());
            let kind = KINDS[number / 10 % KINDS.len()];
            calls.spawn(async move {
                match number % 10 {
                    0 => return Some((kind, kind.begin(&client).await)),
                    1 => drop(kind.begin(&client).await),
                    2 => drop(tokio::time::timeout(Duration::ZERO, kind.begin(&client)).await),
                    _ => kind.list(&client, &rows).await,
                }
                None
            });
        }
        assert_eq!(body(http(&member, "GET /livez", "").await).await, "ok\n");
        let stalled = calls.join_all().await;
        for (kind, begun) in stalled.into_iter().flatten() {
            kind.finish(begun, &rows).await.unwrap();
        }
        if limit > 0 {
            wait_for_metric(&member, USED, |bytes| bytes == 0.0).await;
            assert_eq!(metric(&member, "quorate_memory_refused_total").await, 0.0);
        }
    }
}

#[tokio::test]
async fn a_stalled_client_holds_only_its_selection() {
    const STALLED: usize = 50;
    let member = Member::start(tiny(), LIMIT);
    let client = member.connect().await;
    let rows = fill(&client, 20, 200_000, 2).await;
    let mut stalled = Vec::new();
    for _ in 0..STALLED {
        stalled.push(Kind::Descending.begin(&client).await);
    }
    Kind::Plain.list(&client, &rows).await;
    wait_for_metric(&member, USED, |bytes| bytes <= (STALLED * 1024) as f64).await;
    // The stalled response must resume correctly in the middle of a row.
    Kind::Descending.finish(stalled.remove(0), &rows).await.unwrap();
}

#[tokio::test]
async fn a_stalled_client_loses_its_memory_only_when_others_wait_for_it() {
    // The budget has room for two selections.
    let contended_stall_max = Duration::from_millis(50);
    let capacities = Capacities { budget_bytes_max: 8 * 1024, contended_stall_max, ..tiny() };
    let member = Member::start(capacities, LIMIT);
    let client = member.connect().await;
    let rows = fill(&client, 20, 50_000, 3).await;
    let alone = Kind::Plain.begin(&client).await;
    tokio::time::sleep(3 * contended_stall_max).await;
    Kind::Plain.finish(alone, &rows).await.unwrap();

    let stalled = [Kind::Plain.begin(&client).await, Kind::Plain.begin(&client).await];
    Kind::Plain.list(&client, &rows).await;
    let mut codes = Vec::new();
    for begun in stalled {
        codes.extend(Kind::Plain.finish(begun, &rows).await.err().map(|status| status.code()));
    }
    assert!(!codes.is_empty() && codes.iter().all(|code| *code == Code::ResourceExhausted));
}

#[tokio::test]
async fn small_lists_pass_a_large_one_that_waits_for_memory() {
    for free_selection_bytes in [0, 1024] {
        // The share for selections is 4 KiB, and no response is ever aborted.
        let (budget_bytes_max, contended_stall_max) = (16 * 1024, Duration::MAX / 4);
        let capacities =
            Capacities { budget_bytes_max, contended_stall_max, free_selection_bytes, ..tiny() };
        let member = Member::start(capacities, LIMIT);
        let client = member.connect().await;
        let rows = fill(&client, 40, 10_000, 8).await;
        // The slow responses take 2 KiB, or all 4 KiB in the case where a small list needs no
        // reservation.
        let mut slow = vec![client.begin("Txn", "identity", &repeated(20)).await];
        if free_selection_bytes > 0 {
            slow.push(client.begin("Txn", "identity", &repeated(20)).await);
        }
        let waiting = client.clone();
        let large =
            tokio::spawn(async move { waiting.begin("Txn", "identity", &repeated(60)).await });
        wait_for_metric(&member, "quorate_memory_waiting_requests", |count| count > 0.0).await;
        Kind::Plain.list(&client, &rows).await;
        assert!(!large.is_finished());
        drop(slow);
        assert_eq!(large.await.unwrap().finish::<TxnResponse>().await.unwrap().responses.len(), 60);
    }
}

#[tokio::test]
async fn a_stalled_compressed_response_is_aborted_when_others_wait() {
    let contended_stall_max = Duration::from_millis(50);
    // With this `buffer_hold`, uncompressed responses check for a stall so rarely that none is
    // aborted.
    let (budget_bytes_max, buffer_hold) = (512 * 1024, Duration::from_secs(600));
    let capacities = Capacities { budget_bytes_max, contended_stall_max, buffer_hold, ..tiny() };
    let member = Member::start(capacities, LIMIT);
    let client = member.connect().await;
    let mut rng = Rng::new(9);
    client.put("noise", (0..60_000).map(|_| rng.next_u64() as u8).collect()).await;
    let put = |number| {
        let put = PutRequest { key: format!("k{number}").into(), ..PutRequest::default() };
        RequestOp { request: Some(Request::RequestPut(put)) }
    };
    for first in (0..500).step_by(100) {
        let txn = TxnRequest { success: (first..first + 100).map(put).collect(), ..<_>::default() };
        client.call::<TxnResponse>("Txn", &txn).await.unwrap();
    }
    let sort_order = SortOrder::Descend as i32;
    let noise = RangeRequest { key: "n".into(), range_end: "o".into(), sort_order, ..all() };
    let stalled = client.begin("Range", "gzip", &noise).await;
    wait_for_metric(&member, USED, |bytes| bytes > 50_000.0).await;
    // The share is 128 KiB. The first selection takes 65 KiB, so the second has to wait.
    let _first = client.begin("Txn", "identity", &repeated(128)).await;
    let _second = client.begin("Txn", "identity", &repeated(30)).await;
    let aborted = stalled.finish::<RangeResponse>().await.unwrap_err();
    assert_eq!(aborted.code(), Code::ResourceExhausted);
}

#[tokio::test]
async fn watchers_that_pause_in_large_events_hold_no_buffer_and_resume() {
    // No event fits in the share for events, so each event is read again when it is sent.
    let member = Member::start(Capacities { budget_bytes_max: 1 << 20, ..tiny() }, LIMIT);
    let client = member.connect().await;
    let values = [1, 2, 3].map(|fill| vec![fill; 300_001]);
    for value in &values {
        client.put("k", value.clone()).await;
    }
    let create = WatchCreateRequest { key: "k".into(), start_revision: 1, ..<_>::default() };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut paused = Vec::new();
    for _ in 0..5 {
        paused.push(client.begin("Watch", "identity", &request).await);
    }
    // Only one such event fits in the buffers, so no paused watcher may keep its event in memory.
    while let Some(watcher) = paused.pop() {
        let events = watcher.first::<WatchResponse>(2).await.remove(1).events;
        assert!(events.into_iter().map(|event| event.kv.unwrap().value).eq(values.clone()));
    }
    wait_for_metric(&member, USED, |bytes| bytes == 0.0).await;
}

#[tokio::test]
async fn a_live_watcher_that_lags_by_megabytes_still_gets_single_revisions() {
    let member = Member::start(Capacities::default(), 0);
    let client = member.connect().await;
    let create = WatchCreateRequest { key: "k".into(), start_revision: 2, ..<_>::default() };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let paused = client.begin("Watch", "identity", &request).await;
    wait_for_metric(&member, "etcd_debugging_mvcc_watcher_total", |count| count == 1.0).await;
    for _ in 0..30 {
        client.put("k", vec![0; 1_000_000]).await;
    }
    let responses = paused.first::<WatchResponse>(31).await;
    assert!(responses[1..].iter().all(|response| response.events.len() == 1));
}

#[tokio::test]
async fn stalled_snapshots_do_not_block_a_backup() {
    let contended_stall_max = Duration::from_millis(50);
    // The budget has room for only one snapshot.
    let capacities = Capacities { budget_bytes_max: 32 << 20, contended_stall_max, ..tiny() };
    let member = Member::start(capacities, LIMIT);
    let client = member.connect().await;
    fill(&client, 20, 100_000, 7).await;
    let stalled = client.begin("Snapshot", "identity", &SnapshotRequest::default()).await;
    wait_for_metric(&member, USED, |bytes| bytes > 0.0).await;
    let backup = client.begin("Snapshot", "identity", &SnapshotRequest::default()).await;
    let pieces = backup.finish_stream::<SnapshotResponse>().await.unwrap();
    assert_eq!(pieces.last().unwrap().blob.len(), 32, "it ends with the digest");
    let aborted = stalled.finish_stream::<SnapshotResponse>().await.unwrap_err();
    assert_eq!(aborted.code(), Code::ResourceExhausted);
}

#[tokio::test]
async fn a_list_that_has_begun_survives_a_compaction() {
    let member = Member::start(tiny(), 0);
    let client = member.connect().await;
    let rows = fill(&client, 100, 20_000, 4).await;
    let mut begun = Vec::new();
    // A range stream is a sequence of reads at one revision, which fail after a compaction.
    for kind in KINDS.into_iter().filter(|kind| !matches!(kind, Kind::Stream)) {
        begun.push((kind, kind.begin(&client).await));
    }
    // The second round would reuse the pages that the first round freed, if they were not pinned.
    overwrite_and_compact(&client, 100, 20_000).await;
    overwrite_and_compact(&client, 100, 20_000).await;
    for (kind, begun) in begun {
        kind.finish(begun, &rows).await.unwrap();
    }
}

#[tokio::test]
async fn beyond_its_bounds_a_compacted_list_ends_with_a_status() {
    let by_time = Capacities { compacted_stall_max: Duration::ZERO, ..tiny() };
    let by_space = Capacities { compacted_growth_bytes_max: 100_000, ..tiny() };
    for capacities in [by_time, by_space] {
        let member = Member::start(capacities, LIMIT);
        let client = member.connect().await;
        let rows = fill(&client, 20, 50_000, 5).await;
        let begun = Kind::Plain.begin(&client).await;
        overwrite_and_compact(&client, 20, 50_000).await;
        overwrite_and_compact(&client, 20, 500_000).await;
        wait_for_metric(&member, USED, |bytes| bytes == 0.0).await;
        let status = Kind::Plain.finish(begun, &rows).await.unwrap_err();
        assert_eq!(status.code(), Code::Unavailable, "{status}");
    }
}

#[tokio::test]
async fn a_json_list_survives_a_compaction_or_names_the_cause() {
    let impatient = Capacities { compacted_stall_max: Duration::ZERO, ..tiny() };
    for (capacities, survives) in [(tiny(), true), (impatient, false)] {
        let member = Member::start(capacities, LIMIT);
        let client = member.connect().await;
        // The response is much larger than the kernel's socket buffers.
        fill(&client, 40, 1_000_000, 6).await;
        let list = r#"{"key":"aw==","range_end":"bA=="}"#;
        let socket = http(&member, "POST /v3/kv/range", list).await;
        overwrite_and_compact(&client, 40, 10).await;
        if !survives {
            wait_for_metric(&member, USED, |bytes| bytes == 0.0).await;
        }
        let text = body(socket).await;
        let parsed = serde_json::from_str::<serde_json::Value>(&text);
        if survives {
            assert_eq!(parsed.unwrap()["kvs"].as_array().unwrap().len(), 40);
        } else {
            assert!(parsed.is_err(), "a part of a list must not look like the whole");
            let last: serde_json::Value = text.lines().last().unwrap().parse().unwrap();
            assert_eq!(last["error"]["code"], Code::Unavailable as i32);
        }
    }
}

#[tokio::test]
async fn responses_that_are_being_read_outlast_the_start_of_a_stop() {
    let directory = tempfile::tempdir().unwrap();
    // At shutdown, open requests get the request timeout to finish, which grows with the election
    // timeout.
    let config =
        quorate_server::Config { election_timeout_ms: 30_000, ..super::config(directory.path()) };
    let handle = quorate_server::Server::start(config).unwrap();
    handle.wait_ready(super::TIMEOUT).unwrap();
    let client = Client::connect(&handle.client_addresses()[0]).await;
    let rows = fill(&client, 100, 20_000, 1).await;
    let paused = client.begin("Range", "identity", &all()).await;
    let stream = client.begin("RangeStream", "identity", &all()).await;
    let snapshot = client.begin("Snapshot", "identity", &SnapshotRequest {}).await;
    let stopping = tokio::task::spawn_blocking(move || handle.stop());
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(paused.finish::<RangeResponse>().await.unwrap().kvs.len(), rows.len());
    let chunks = stream.finish_stream::<RangeStreamResponse>().await.unwrap().into_iter();
    let streamed = chunks.filter_map(|chunk| chunk.range_response).map(|range| range.kvs.len());
    assert_eq!(streamed.sum::<usize>(), rows.len());
    let pieces = snapshot.finish_stream::<SnapshotResponse>().await.unwrap();
    assert_eq!(pieces.last().map(|digest| digest.blob.len()), Some(32));
    assert_eq!(stopping.await.unwrap(), Ok(()));
}
