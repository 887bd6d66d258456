//! Tests how a transport handles invalid requests from other members, and invalid responses.

use std::time::Duration;

use base::MemberId;
use bytes::BytesMut;
use peer::codec::{AppEncoder, MessageEncoder};
use peer::limits;
use prost::Message as _;
use proto::raftpb::{Entry, Message, MessageType, Snapshot, SnapshotMetadata};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use crate::member::{Database, Member, poll};
use crate::raw::{self, CLUSTER_HEADER, Canned, IDENTITY_HEADERS, request, send};

const TWO: MemberId = MemberId(2);

fn message(kind: MessageType) -> Message {
    Message {
        r#type: Some(kind.into()),
        from: Some(2),
        to: Some(1),
        term: Some(1),
        ..Message::default()
    }
}

fn head(response: &str, name: &str) -> Option<String> {
    let (head, _) = response.split_once("\r\n\r\n")?;
    let value = head.lines().find_map(|line| {
        let (field, value) = line.split_once(": ")?;
        field.eq_ignore_ascii_case(name).then_some(value)
    });
    value.map(str::to_owned)
}

/// The status code and the body of an HTTP response.
fn brief(response: &str) -> String {
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or((response, ""));
    let status = head.split(' ').nth(1).unwrap_or_default();
    format!("{status} {}", body.trim_end())
}

#[tokio::test]
async fn error_responses_match_etcd() {
    let one = Member::start(1).await;
    one.transport.set_members(&[(TWO, vec!["http://127.0.0.1:1".to_owned()])]);
    one.recorder.remove(MemberId(9));
    let to_one = format!("{IDENTITY_HEADERS}X-Raft-To: 1\r\n");
    let old = IDENTITY_HEADERS.replace("Version: 3.7.1", "Version: 2.3.8");
    let odd = IDENTITY_HEADERS.replace("Version: 3.7.1", "Version: quorate");
    let newer = IDENTITY_HEADERS.replace("3.0.0", "3.8.0");
    let stranger = IDENTITY_HEADERS.replace("c1", "c2");
    let heartbeat = message(MessageType::MsgHeartbeat).encode_to_vec();
    let mismatch = Message { to: Some(7), ..message(MessageType::MsgVote) }.encode_to_vec();
    let removed = Message { from: Some(9), ..message(MessageType::MsgVote) }.encode_to_vec();
    let snapshot = |bytes: &[u8]| [&(bytes.len() as u64).to_be_bytes(), bytes].concat();
    let bare = snapshot(&message(MessageType::MsgSnap).encode_to_vec());
    for (line, headers, body, expected) in [
        ("PUT /raft", IDENTITY_HEADERS, &[][..], "405 Method Not Allowed"),
        ("POST /raft", "", &[], "412 incompatible version"),
        ("POST /raft", &old, &[], "412 incompatible version"),
        ("POST /raft", &odd, &[], "412 incompatible version"),
        ("POST /raft", &newer, &[], "412 incompatible version"),
        ("POST /raft", &stranger, &[], "412 cluster ID mismatch"),
        ("POST /raft", IDENTITY_HEADERS, b"\xff\xff", "400 error unmarshalling raft message"),
        ("POST /raft", IDENTITY_HEADERS, &[0x7b; 100_000], "400 error unmarshalling raft message"),
        ("POST /raft", IDENTITY_HEADERS, &heartbeat, "204 "),
        (
            "POST /raft",
            IDENTITY_HEADERS,
            &mismatch,
            "412 {\"message\":\"cannot process message to mismatch member\"}",
        ),
        (
            "POST /raft",
            IDENTITY_HEADERS,
            &removed,
            "403 {\"message\":\"cannot process message from removed member\"}",
        ),
        ("POST /raft/stream/message/2", &to_one, &[], "405 Method Not Allowed"),
        ("GET /raft/stream/message/2", &stranger, &[], "412 cluster ID mismatch"),
        ("GET /raft/stream/message", &to_one, &[], "404 invalid path"),
        ("GET /raft/stream/other/2", &to_one, &[], "404 invalid path"),
        ("GET /raft/stream/message/x", &to_one, &[], "404 invalid from"),
        ("GET /raft/stream/message/3", &to_one, &[], "404 error sender not found"),
        ("GET /raft/stream/message/9", &to_one, &[], "410 removed member"),
        ("GET /raft/stream/message/2", IDENTITY_HEADERS, &[], "412 to field mismatch"),
        ("GET /raft/snapshot", IDENTITY_HEADERS, &[], "405 Method Not Allowed"),
        (
            "POST /raft/snapshot",
            IDENTITY_HEADERS,
            &[],
            "400 failed to decode raft message (unexpected EOF)",
        ),
        (
            "POST /raft/snapshot",
            IDENTITY_HEADERS,
            &u64::MAX.to_be_bytes(),
            "400 failed to decode raft message (rafthttp: error limit exceeded \
             (18446744073709551615 bytes, at most 67108864))",
        ),
        (
            "POST /raft/snapshot",
            IDENTITY_HEADERS,
            &snapshot(&heartbeat),
            "400 wrong raft message type",
        ),
        ("POST /raft/snapshot", IDENTITY_HEADERS, &bare, "400 wrong raft message type"),
        ("GET /raft/other", IDENTITY_HEADERS, &[], "404 404 page not found"),
    ] {
        let response = send(one.address, &request(line, headers, body)).await;
        assert_eq!(brief(&response), expected, "{line} {headers}");
        let has_cluster = line != "GET /raft/other" && !expected.starts_with("405");
        assert_eq!(head(&response, "x-etcd-cluster-id"), has_cluster.then(|| "c1".to_owned()));
        let is_stream = line.contains("GET /raft/stream");
        assert_eq!(
            head(&response, "x-server-version"),
            is_stream.then(|| base::etcd::VERSION.to_owned())
        );
    }
    one.recorder.look(|seen| assert_eq!(seen.messages, [message(MessageType::MsgHeartbeat)]));
    let response = send(one.address, &request("PUT /raft", IDENTITY_HEADERS, &[])).await;
    assert_eq!(head(&response, "allow").as_deref(), Some("POST"));
    assert_eq!(head(&response, "content-type").as_deref(), Some("text/plain; charset=utf-8"));
    assert_eq!(head(&response, "x-content-type-options").as_deref(), Some("nosniff"));
    let probe = send(one.address, &request("GET /raft/probing", "", &[])).await;
    assert!(brief(&probe).starts_with("200 {\"OK\":true,\"Now\":\"20"), "{probe}");
}

#[tokio::test]
async fn messages_that_members_do_not_send_are_dropped() {
    let one = Member::start(1).await;
    for kind in [
        MessageType::MsgHup,
        MessageType::MsgSnap,
        MessageType::MsgUnreachable,
        MessageType::MsgStorageAppend,
    ] {
        let body = message(kind).encode_to_vec();
        let response = send(one.address, &request("POST /raft", IDENTITY_HEADERS, &body)).await;
        assert_eq!(brief(&response), "204 ");
    }
    let body = Message { r#type: Some(99), ..message(MessageType::MsgHup) }.encode_to_vec();
    let response = send(one.address, &request("POST /raft", IDENTITY_HEADERS, &body)).await;
    assert_eq!(brief(&response), "204 ");
    one.recorder.look(|seen| {
        assert!(seen.messages.is_empty());
        let line = seen.event("ignored Raft message of an unexpected type");
        assert!(line.contains("message-type=\"MsgHup\""), "{line}");
    });
}

#[tokio::test]
async fn learning_of_members_is_bounded() {
    let one = Member::start(1).await;
    let body = message(MessageType::MsgHeartbeat).encode_to_vec();
    // The first sender returns after it was forgotten.
    for id in (0x10..0x10 + limits::REMOTES_MAX + 10).chain([0x10]) {
        let headers = IDENTITY_HEADERS.replace("From: 2", &format!("From: {id:x}"));
        let headers = format!("{headers}X-PeerURLs: http://127.0.0.1:1,nonsense\r\n");
        let response = send(one.address, &request("POST /raft", &headers, &body)).await;
        assert_eq!(brief(&response), "204 ");
    }
    one.recorder.look(|seen| {
        let added = "added new remote peer";
        let count = seen.events.iter().filter(|event| event.message == added).count();
        assert_eq!(count, limits::REMOTES_MAX + 11);
        assert!(seen.has_event("forgot the remote peers; too many are known"));
        assert!(seen.has_event("ignored an address of a remote peer"));
    });
}

#[tokio::test]
async fn one_post_too_many_waits_for_the_connection_of_another() {
    let one = Member::start(1).await;
    let two = TcpListener::bind("127.0.0.1:0").await.unwrap();
    one.transport.add_remote(TWO, &[format!("http://{}", two.local_addr().unwrap())]);
    let vote = Message { from: Some(1), to: Some(2), ..message(MessageType::MsgVote) };
    one.transport.send(vec![vote.clone(); limits::PIPELINE_POSTS_MAX + 1]);
    let read_post = async |socket: &mut TcpStream| {
        let mut bytes = Vec::new();
        while !bytes.ends_with(&vote.encode_to_vec()) {
            let read = timeout(Duration::from_secs(30), socket.read_buf(&mut bytes)).await;
            assert!(read.unwrap().unwrap() > 0);
        }
    };
    let mut sockets = Vec::new();
    for index in 0..limits::PIPELINE_POSTS_MAX {
        sockets.push(two.accept().await.unwrap().0);
        read_post(&mut sockets[index]).await;
    }
    sockets[0].write_all(raw::ACCEPTED).await.unwrap();
    read_post(&mut sockets[0]).await;
}

fn snapshot_upload() -> (Message, BytesMut) {
    let metadata = SnapshotMetadata { index: Some(5), term: Some(1), conf_state: None };
    let snapshot = Snapshot { data: None, metadata: Some(metadata) };
    let message = Message { snapshot: Some(snapshot), ..message(MessageType::MsgSnap) };
    let mut body = BytesMut::new();
    MessageEncoder.encode(&message, &mut body);
    body.extend_from_slice(&[7; 100]);
    (message, body)
}

#[tokio::test]
async fn one_snapshot_too_many_is_rejected_until_another_has_ended() {
    let one = Member::start(1).await;
    let upload = request("POST /raft/snapshot", IDENTITY_HEADERS, &snapshot_upload().1);
    let mut stalled = Vec::new();
    for count in 1..=limits::SNAPSHOTS_RECEIVING_MAX {
        let mut socket = TcpStream::connect(one.address).await.unwrap();
        socket.write_all(&upload[..upload.len() - 1]).await.unwrap();
        stalled.push(socket);
        let is_start = |event: &&peer::Event| event.message == "receiving database snapshot";
        one.recorder
            .until("a start", |seen| seen.events.iter().filter(is_start).count() == count)
            .await;
    }
    assert!(send(one.address, &upload).await.contains("too many snapshots"));
    stalled.pop();
    one.recorder.until("the failure", |seen| !seen.snapshots.is_empty()).await;
    assert_eq!(brief(&send(one.address, &upload).await), "204 ");
}

#[tokio::test]
async fn a_truncated_snapshot_upload_fails() {
    let one = Member::start(1).await;
    let (message, body) = snapshot_upload();
    let mut bytes = request("POST /raft/snapshot", IDENTITY_HEADERS, &body);
    bytes.truncate(bytes.len() - 1);
    drop(send(one.address, &bytes).await);
    one.recorder.until("the failure", |seen| !seen.snapshots.is_empty()).await;
    one.recorder.look(|seen| assert_eq!(seen.snapshots[0].1, Err("unexpected EOF".to_owned())));
    let response =
        send(one.address, &request("POST /raft/snapshot", IDENTITY_HEADERS, &body)).await;
    assert_eq!(brief(&response), "204 ");
    one.recorder.look(|seen| {
        assert_eq!(seen.snapshots[1].1, Ok(vec![7; 100]));
        assert_eq!(seen.snapshots[1].0, message);
    });
}

/// The other member dials both streams and then reads nothing.
#[tokio::test]
async fn a_member_that_does_not_read_is_disconnected() {
    let one = Member::start(1).await;
    one.transport.set_members(&[(TWO, vec!["http://127.0.0.1:1".to_owned()])]);
    let headers = format!("{IDENTITY_HEADERS}X-Raft-To: 1\r\n");
    let mut streams = Vec::new();
    for kind in ["msgapp", "message"] {
        let mut stream = TcpStream::connect(one.address).await.expect("a listener");
        let line = format!("GET /raft/stream/{kind}/2");
        stream.write_all(&request(&line, &headers, &[])).await.expect("written");
        streams.push(stream);
    }
    let up = "established TCP streaming connection with remote peer";
    one.recorder
        .until("streams", |seen| {
            seen.events.iter().filter(|event| event.message == up).count() == 2
        })
        .await;
    let data = bytes::Bytes::from(vec![1; 1 << 20]);
    let entry = Entry { data: Some(data), ..Entry::default() };
    let append = Message {
        from: Some(1),
        to: Some(2),
        entries: vec![entry],
        ..message(MessageType::MsgApp)
    };
    let count = limits::STREAM_BYTES_MAX / (1 << 19);
    one.transport.send(vec![append; count]);
    one.recorder.look(|seen| {
        assert!(seen.unreachable.len() >= count / 4, "{}", seen.unreachable.len());
        let line = seen.event("dropped internal Raft message since sending buffer is full");
        assert!(line.contains("remote-peer-name=\"streamMsgAppV2\""), "{line}");
    });
    // The socket buffer is full, so the write times out.
    one.recorder
        .until("the cut", |seen| {
            let line = seen.event("lost TCP streaming connection with remote peer");
            line.contains("stream MsgApp v2")
        })
        .await;
    // The message stream carries only heartbeats, so it stays open.
    let mut head = [0; 15];
    streams[1].read_exact(&mut head).await.expect("an answer");
    assert_eq!(&head, b"HTTP/1.1 200 OK");
}

#[tokio::test]
async fn a_newer_stream_replaces_the_older() {
    let one = Member::start(1).await;
    one.transport.set_members(&[(TWO, vec!["http://127.0.0.1:1".to_owned()])]);
    let headers = format!("{IDENTITY_HEADERS}X-Raft-To: 1\r\n");
    let bytes = request("GET /raft/stream/message/2", &headers, &[]);
    let mut old = TcpStream::connect(one.address).await.expect("a listener");
    old.write_all(&bytes).await.expect("written");
    one.recorder.until("a stream", |seen| seen.has_event("set message encoder")).await;
    let mut new = TcpStream::connect(one.address).await.expect("a listener");
    new.write_all(&bytes).await.expect("written");
    let closed = "closed TCP streaming connection with remote peer";
    one.recorder.until("the end of the old", |seen| seen.has_event(closed)).await;
    let mut text = Vec::new();
    let until_end = async {
        // The old response ends with a final chunk, although its connection stays open.
        while !text.ends_with(b"\r\n0\r\n\r\n") {
            assert!(old.read_buf(&mut text).await.expect("readable") > 0);
        }
    };
    timeout(Duration::from_secs(10), until_end).await.expect("the old answer ends");
    let heartbeat = Message { from: Some(1), to: Some(2), ..message(MessageType::MsgHeartbeat) };
    one.transport.send(vec![heartbeat.clone()]);
    let expected = heartbeat.encode_to_vec();
    let mut text = Vec::new();
    let until_come = async {
        while !text.windows(expected.len()).any(|window| window == expected) {
            assert!(new.read_buf(&mut text).await.expect("readable") > 0);
        }
    };
    timeout(Duration::from_secs(10), until_come).await.expect("the message on the new stream");
}

/// When the stream from a member times out, the stream to that member is closed too.
#[tokio::test]
async fn a_stream_to_a_silent_member_is_closed() {
    let one = Member::start(1).await;
    one.transport.set_members(&[(TWO, vec!["http://127.0.0.1:1".to_owned()])]);
    let headers = format!("{IDENTITY_HEADERS}X-Raft-To: 1\r\n");
    let mut stream = TcpStream::connect(one.address).await.expect("a listener");
    let bytes = request("GET /raft/stream/message/2", &headers, &[]);
    stream.write_all(&bytes).await.expect("written");
    one.recorder.until("a stream", |seen| seen.has_event("set message encoder")).await;
    let silent = Canned::choosing(raw::silent_member).await;
    one.transport.set_members(&[(TWO, vec![silent.url()])]);
    lost(&one, "i/o timeout").await;
    let closed = "closed TCP streaming connection with remote peer";
    one.recorder.until("the end of the other", |seen| seen.has_event(closed)).await;
}

/// A proposal must not go into a stream that is about to be reset.
#[tokio::test]
async fn proposals_are_posted_while_a_silent_stream_is_replaced() {
    let one = Member::start(1).await;
    let two = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}", two.local_addr().expect("bound"));
    one.transport.set_members(&[(TWO, vec![url])]);
    let bytes =
        request("GET /raft/stream/message/2", &format!("{IDENTITY_HEADERS}X-Raft-To: 1\r\n"), &[]);
    let mut open = vec![TcpStream::connect(one.address).await.expect("a listener")];
    open[0].write_all(&bytes).await.expect("written");
    let proposal = Message { from: Some(1), to: Some(2), ..message(MessageType::MsgProp) };
    let until_posted = async {
        let mut dials = 0;
        loop {
            let (mut connection, _) = two.accept().await.expect("a connection");
            let mut head = Vec::with_capacity(4_096);
            connection.read_buf(&mut head).await.expect("readable");
            if head.starts_with(b"POST /raft ") {
                return;
            }
            let is_dial = head.starts_with(b"GET /raft/stream/message/");
            dials += u32::from(is_dial);
            if is_dial && dials == 2 {
                one.transport.send(vec![proposal.clone()]);
            } else {
                connection.write_all(&raw::silent_member(&head)).await.expect("written");
            }
            open.push(connection);
        }
    };
    timeout(Duration::from_secs(30), until_posted).await.expect("the proposal is posted");
}

/// Starts a member whose only peer is a server that always sends `response`.
async fn dialing(response: impl Into<Vec<u8>>) -> (Member, Canned) {
    let one = Member::start(1).await;
    let canned = Canned::start(response).await;
    one.transport.set_members(&[(TWO, vec![canned.url()])]);
    (one, canned)
}

async fn lost(one: &Member, why: &str) {
    one.recorder
        .until(why, |seen| {
            seen.events.iter().any(|event| {
                event.message == "lost TCP streaming connection with remote peer"
                    && event.to_string().contains(why)
            })
        })
        .await;
}

#[tokio::test]
async fn bad_frames_end_a_stream() {
    let (one, canned) = dialing(raw::stream("3.7.1", &[9, 9, 9, 9, 9, 9, 9, 9, 9])).await;
    lost(&one, "error=\"failed to parse type 9 in msgappv2 stream\"").await;
    lost(&one, "error=\"rafthttp: error limit exceeded").await;
    // The stream is dialed again after each failure.
    let before = canned.connections();
    poll("more dials", || canned.connections() > before + 2).await;
    one.recorder.look(|seen| assert!(seen.messages.is_empty() && seen.removed == 0));
}

#[tokio::test]
async fn good_frames_before_a_bad_one_count() {
    let mut bytes = BytesMut::new();
    let mut encoder = AppEncoder::new();
    let append = Message { index: Some(4), ..message(MessageType::MsgApp) };
    encoder.encode(&append, &mut bytes);
    bytes.extend_from_slice(&[2, 0, 0, 0, 0, 0, 0, 0, 2, 0x7b, 0x7b]);
    let (one, _canned) = dialing(raw::stream("3.6.0", &bytes)).await;
    lost(&one, "error=\"malformed raft message\"").await;
    one.recorder.look(|seen| assert_eq!(seen.messages[0], append));
}

#[tokio::test]
async fn invalid_responses_are_survived() {
    // No stream is opened to a member whose version is missing, malformed or too old.
    for version in ["", "X-Server-Version: quorate-0.1\r\n", "X-Server-Version: 0.1.0\r\n"] {
        let headers = format!("{CLUSTER_HEADER}{version}");
        let (one, canned) = dialing(raw::response("200 OK", &headers, "")).await;
        poll("dials", || canned.connections() > 3).await;
        one.recorder.look(|seen| assert!(!seen.has_event("peer became active"), "{version:?}"));
    }
    // Every failed post is reported, but only one kind of response means a removal.
    for (response, is_removal) in [
        (raw::response("200 OK", CLUSTER_HEADER, ""), false),
        (raw::response("500 Internal Server Error", CLUSTER_HEADER, "x"), false),
        (
            raw::response(
                "403 Forbidden",
                CLUSTER_HEADER,
                "{\"message\":\"cannot process message to mismatch \
                 member\"}",
            ),
            false,
        ),
        (
            raw::response(
                "403 Forbidden",
                CLUSTER_HEADER,
                "{\"message\":\"cannot process message from removed \
                 member\"}",
            ),
            true,
        ),
        ("what is this\r\n\r\n".to_owned(), false),
        (String::new(), false),
        (raw::response("204 No Content", &format!("X: {}\r\n", "y".repeat(200_000)), ""), false),
    ] {
        let one = Member::start(1).await;
        let canned = Canned::start(response.clone()).await;
        one.transport.add_remote(TWO, &[canned.url()]);
        let vote = Message { from: Some(1), to: Some(2), ..message(MessageType::MsgVote) };
        one.transport.send(vec![vote]);
        if response.is_empty() {
            // The server never responds, and stopping the transport does not wait for it.
            one.transport.stop();
            continue;
        }
        one.recorder.until("a report", |seen| seen.unreachable == [TWO]).await;
        one.recorder.look(|seen| assert_eq!(seen.removed > 0, is_removal, "{response}"));
    }
}

#[tokio::test]
async fn a_snapshot_to_a_removed_member_fails() {
    let (one, canned) = dialing("").await;
    let metadata = SnapshotMetadata { index: Some(5), term: Some(1), conf_state: None };
    let snapshot = Snapshot { data: None, metadata: Some(metadata) };
    let snapshot = Message {
        from: Some(1),
        to: Some(2),
        snapshot: Some(snapshot),
        ..message(MessageType::MsgSnap)
    };
    let database = || Database { bytes: vec![0; 1 << 26].into(), broken_at: u64::MAX };
    one.transport.send_snapshot(snapshot.clone(), Box::new(database()));
    // Expect three connections: two streams and the snapshot upload.
    poll("the upload", || canned.connections() >= 3).await;
    one.recorder.look(|seen| assert!(seen.snapshots_sent.is_empty()));
    // A second snapshot to the same member fails while the first is being sent.
    one.transport.send_snapshot(snapshot.clone(), Box::new(database()));
    one.recorder.look(|seen| assert_eq!(seen.snapshots_sent, [(TWO, false)]));
    one.transport.set_members(&[]);
    one.recorder.until("the end", |seen| seen.snapshots_sent.len() == 2).await;
    // A snapshot to an unknown member fails at once.
    one.transport.send_snapshot(snapshot, Box::new(database()));
    one.recorder.look(|seen| assert_eq!(seen.snapshots_sent, [(TWO, false); 3]));
}
