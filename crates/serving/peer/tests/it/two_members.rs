//! Tests two members that talk to each other over loopback.

use base::{ClusterId, MemberId};
use bytes::Bytes;
use proto::raftpb::{Entry, Message, MessageType, Snapshot, SnapshotMetadata};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::member::{Database, Member, connected, pair};
use crate::raw::{Canned, response};

fn message(from: &Member, to: &Member, kind: MessageType, index: u64) -> Message {
    Message {
        r#type: Some(kind.into()),
        from: Some(from.id.get()),
        to: Some(to.id.get()),
        term: Some(1),
        log_term: Some(1),
        index: Some(index),
        ..Message::default()
    }
}

fn append(from: &Member, to: &Member, index: u64, bytes: usize) -> Message {
    let data = Some(vec![b'x'; bytes].into());
    let entry = Entry { term: Some(1), index: Some(index + 1), data, ..Entry::default() };
    Message {
        entries: vec![entry],
        commit: Some(index),
        ..message(from, to, MessageType::MsgApp, index)
    }
}

fn snapshot(from: &Member, to: &Member) -> Message {
    let metadata = SnapshotMetadata { index: Some(100), term: Some(1), conf_state: None };
    let snapshot = Snapshot { data: Some("{}".into()), metadata: Some(metadata) };
    Message { snapshot: Some(snapshot), ..message(from, to, MessageType::MsgSnap, 0) }
}

fn kinds(messages: &[Message], kind: MessageType) -> Vec<u64> {
    let of_kind = messages.iter().filter(|message| message.r#type == Some(kind.into()));
    of_kind.map(Message::index).collect()
}

#[tokio::test]
async fn messages_go_both_ways_in_order() {
    let (one, two) = pair().await;
    let count = 1_000;
    for index in 0..count {
        one.transport.send(vec![
            append(&one, &two, index, 300),
            message(&one, &two, MessageType::MsgHeartbeat, index),
        ]);
        two.transport.send(vec![message(&two, &one, MessageType::MsgAppResp, index)]);
    }
    let all = 2 * usize::try_from(count).expect("small");
    two.recorder.until("all messages", |seen| seen.messages.len() == all).await;
    one.recorder.until("all messages", |seen| seen.messages.len() == all / 2).await;
    let expected: Vec<_> = (0..count).collect();
    two.recorder.look(|seen| {
        assert_eq!(kinds(&seen.messages, MessageType::MsgApp), expected);
        assert_eq!(kinds(&seen.messages, MessageType::MsgHeartbeat), expected);
        let last = seen.messages.iter().rfind(|message| !message.entries.is_empty());
        assert_eq!(last, Some(&append(&one, &two, count - 1, 300)));
    });
    one.recorder.look(|seen| {
        assert_eq!(kinds(&seen.messages, MessageType::MsgAppResp), expected);
        assert!(seen.unreachable.is_empty());
        let line = "established TCP streaming connection with remote peer \
                    stream-writer-type=\"stream MsgApp v2\" local-member-id=\"1\" \
                    remote-peer-id=\"2\"";
        assert!(seen.events.iter().any(|event| event.to_string() == line));
    });
    assert!(one.transport.active_since(two.id).is_some());
    assert_eq!(one.transport.active_peers(), 1);
    let figures = one.transport.figures();
    assert!(figures[0].is_active && figures[0].sent_bytes > count * 300, "{figures:?}");
}

#[tokio::test]
async fn streams_come_back_after_a_loss() {
    let (one, mut two) = pair().await;
    two.close_port();
    // Member 2 dialed the streams that it reads, so closing its port breaks only the other two.
    two.recorder.until("the loss", |seen| seen.unreachable == [MemberId(1), MemberId(1)]).await;
    one.recorder
        .until("the loss", |seen| {
            seen.has_event("peer became inactive (message send to peer failed)")
        })
        .await;
    assert!(one.transport.is_streaming(two.id));
    two.open_port().await;
    connected(&one, &two).await;
    two.transport.send(vec![message(&two, &one, MessageType::MsgAppResp, 7)]);
    one.recorder.until("a message", |seen| seen.messages.iter().any(|m| m.index() == 7)).await;
    one.recorder.until("life", |seen| seen.has_event("peer became active")).await;
}

#[tokio::test]
async fn without_streams_messages_are_posted_and_their_sender_is_learned() {
    let (one, two) = (Member::start(1).await, Member::start(2).await);
    one.transport.set_members(&[one.entry(), two.entry()]);
    // Member 2 knows no other member yet, as if it had just joined and applied nothing.
    for index in 0..10 {
        one.transport.send(vec![message(&one, &two, MessageType::MsgHeartbeat, index)]);
    }
    two.recorder.until("posts", |seen| seen.messages.len() == 10).await;
    assert!(!one.transport.is_streaming(two.id));
    two.recorder.look(|seen| {
        assert!(seen.has_event("added new remote peer"));
        let mut indexes = kinds(&seen.messages, MessageType::MsgHeartbeat);
        indexes.sort_unstable();
        assert_eq!(indexes, (0..10).collect::<Vec<_>>());
    });
    two.transport.send(vec![message(&two, &one, MessageType::MsgHeartbeatResp, 3)]);
    one.recorder.until("the answer", |seen| seen.messages.len() == 1).await;
    // Once member 2 knows member 1, the streams connect.
    two.transport.set_members(&[one.entry(), two.entry()]);
    connected(&one, &two).await;
    one.transport.send(vec![append(&one, &two, 1, 10)]);
    two.recorder.until("a stream", |seen| seen.messages.len() == 11).await;
}

#[tokio::test]
async fn no_post_is_forgotten() {
    // Send one message at a time, so that each arrives just as the previous worker exits.
    let (one, two) = (Member::start(1).await, Member::start(2).await);
    one.transport.add_remote(two.id, &two.entry().1);
    for index in 0..300 {
        one.transport.send(vec![message(&one, &two, MessageType::MsgHeartbeatResp, index)]);
        let last = Some(index);
        two.recorder.until("a post", |seen| seen.messages.last().map(Message::index) == last).await;
    }
    one.recorder.look(|seen| assert!(seen.unreachable.is_empty()));
}

#[tokio::test]
async fn a_member_that_is_gone_is_reported() {
    let (one, mut two) = (Member::start(1).await, Member::start(2).await);
    two.close_port();
    one.transport.set_members(&[one.entry(), two.entry()]);
    one.transport.send(vec![message(&one, &two, MessageType::MsgVote, 1)]);
    one.recorder.until("a report", |seen| seen.unreachable == [two.id]).await;
    assert_eq!(one.transport.active_since(two.id), None);
    // Sending does not wait for the member: the first failure drops most of the queued messages.
    let many = (0..1_000).map(|index| message(&one, &two, MessageType::MsgVote, index)).collect();
    one.transport.send(many);
    one.recorder.until("a report for each", |seen| seen.unreachable.len() > 1_000).await;
    one.recorder.look(|seen| {
        let line = seen.event("dropped internal Raft message since sending buffer is full");
        assert!(line.contains("message-type=\"MsgVote\""), "{line}");
        assert!(line.contains("remote-peer-name=\"pipeline\""), "{line}");
    });
}

#[tokio::test]
async fn another_cluster_is_refused() {
    let one = Member::start(1).await;
    let two = Member::start_in(ClusterId(0xc2), 2).await;
    let members = [one.entry(), two.entry()];
    one.transport.set_members(&members);
    two.transport.set_members(&members);
    one.transport.send(vec![message(&one, &two, MessageType::MsgVote, 1)]);
    one.recorder.until("a report", |seen| !seen.unreachable.is_empty()).await;
    let what = "request sent was ignored by remote peer due to cluster ID mismatch";
    one.recorder.until("a line", |seen| seen.has_event(what)).await;
    one.recorder.look(|seen| {
        let line = seen.event(what);
        assert!(line.contains("remote-peer-cluster-id=\"c2\""), "{line}");
        assert!(line.contains("local-member-cluster-id=\"c1\""), "{line}");
        assert!(seen.has_event("request sent was ignored due to cluster ID mismatch"));
        assert!(seen.messages.is_empty());
    });
    two.recorder.look(|seen| {
        assert!(seen.has_event("request cluster ID mismatch"));
        assert!(seen.messages.is_empty());
    });
    assert_eq!(one.transport.active_peers(), 0);
}

#[tokio::test]
async fn a_removed_member_is_notified() {
    let (one, two) = (Member::start(1).await, Member::start(2).await);
    one.recorder.remove(two.id);
    two.transport.set_members(&[one.entry(), two.entry()]);
    two.recorder.until("the news over a stream", |seen| seen.removed > 0).await;
    let line = one
        .recorder
        .look(|seen| seen.event("rejected stream from remote peer because it was removed"));
    assert!(line.contains("remote-peer-id-from=\"2\""), "{line}");
    // A member that dials no stream learns of its removal from the response to a post.
    let three = Member::start(3).await;
    one.recorder.remove(three.id);
    three.transport.add_remote(one.id, &one.entry().1);
    three.transport.send(vec![message(&three, &one, MessageType::MsgVote, 1)]);
    three.recorder.until("the news over a post", |seen| seen.removed == 1).await;
    one.recorder.look(|seen| assert!(seen.messages.is_empty()));
}

#[tokio::test]
async fn a_message_for_someone_else_does_not_look_like_a_removal() {
    let (one, two) = (Member::start(1).await, Member::start(2).await);
    // Member 1 has member 2's address under the wrong ID, 9.
    one.transport.add_remote(MemberId(9), &two.entry().1);
    let mut lost = message(&one, &two, MessageType::MsgVote, 1);
    lost.to = Some(9);
    one.transport.send(vec![lost]);
    one.recorder.until("a report", |seen| seen.unreachable == [MemberId(9)]).await;
    one.recorder.look(|seen| assert_eq!(seen.removed, 0));
    two.recorder.look(|seen| assert!(seen.messages.is_empty()));
}

#[tokio::test]
async fn members_move_come_and_go() {
    let (one, mut two) = pair().await;
    let moved = Member::start(2).await;
    // Member 2 stops, and a process with the same ID starts at another address.
    two.transport.stop();
    two.close_port();
    moved.transport.set_members(&[one.entry(), moved.entry()]);
    one.transport.set_members(&[one.entry(), moved.entry()]);
    connected(&one, &moved).await;
    assert!(one.recorder.look(|seen| seen.has_event("updated remote peer")));
    one.transport.send(vec![append(&one, &moved, 3, 10)]);
    moved.recorder.until("a message", |seen| seen.messages.len() == 1).await;
    one.transport.set_members(&[one.entry()]);
    assert!(one.recorder.look(|seen| seen.has_event("removed remote peer")));
    // The streams to the removed peer are closed, and it is no longer dialed.
    moved
        .recorder
        .until("the end", |seen| seen.has_event("lost TCP streaming connection with remote peer"))
        .await;
    one.transport.send(vec![append(&one, &moved, 4, 10)]);
    assert_eq!(one.transport.active_since(moved.id), None);
    // Member 1 rejects streams from the former peer, but can still post messages to it.
    moved
        .recorder
        .until("a refusal", |seen| {
            seen.events.iter().any(|event| event.message.starts_with("peer became inactive"))
        })
        .await;
    one.recorder
        .until("a line", |seen| seen.has_event("failed to find remote peer in cluster"))
        .await;
    one.transport.send(vec![message(&one, &moved, MessageType::MsgAppResp, 5)]);
    moved.recorder.until("a post", |seen| seen.messages.iter().any(|m| m.index() == 5)).await;
}

#[tokio::test]
async fn a_second_snapshot_to_a_member_fails_until_the_first_has_ended() {
    let (one, two) = pair().await;
    for round in 1..=2 {
        for _ in 0..2 {
            let database = Database { bytes: Bytes::from_static(b"pages"), broken_at: u64::MAX };
            one.transport.send_snapshot(snapshot(&one, &two), Box::new(database));
        }
        one.recorder.until("both ends", |seen| seen.snapshots_sent.len() == 2 * round).await;
    }
    let expected = [(two.id, false), (two.id, true)].repeat(2);
    one.recorder.look(|seen| assert_eq!(seen.snapshots_sent, expected));
}

#[tokio::test]
async fn a_snapshot_goes_with_its_database() {
    let (one, two) = pair().await;
    let bytes: Bytes = (0..5_000_000_u32).map(|at| (at % 251) as u8).collect();
    let database = Database { bytes: bytes.clone(), broken_at: u64::MAX };
    one.transport.send_snapshot(snapshot(&one, &two), Box::new(database));
    one.recorder.until("the end", |seen| !seen.snapshots_sent.is_empty()).await;
    one.recorder.look(|seen| {
        assert_eq!(seen.snapshots_sent, [(two.id, true)]);
        assert_eq!(
            seen.event("sent database snapshot"),
            "sent database snapshot snapshot-index=100 remote-peer-id=\"2\" bytes=5000000 \
             size=\"5.0 MB\""
        );
    });
    two.recorder.look(|seen| {
        let (message, received) = &seen.snapshots[0];
        assert_eq!(message, &snapshot(&one, &two));
        assert!(received.as_deref() == Ok(&bytes[..]));
        let line = seen.event("received and saved database snapshot");
        assert!(line.contains("incoming-snapshot-size-bytes=5000000"), "{line}");
        // The transport leaves it to the snapshot handler to pass the message to raft.
        assert!(seen.messages.is_empty());
    });
    // A `MsgSnap` without its database is not sent, and is reported as failed.
    one.transport.send(vec![snapshot(&one, &two)]);
    one.recorder.look(|seen| assert_eq!(seen.snapshots_sent, [(two.id, true), (two.id, false)]));
}

#[tokio::test]
async fn a_truncated_snapshot_fails_on_both_sides() {
    let (one, two) = pair().await;
    let database = Database { bytes: vec![1; 3_000_000].into(), broken_at: 1_000_000 };
    one.transport.send_snapshot(snapshot(&one, &two), Box::new(database));
    one.recorder.until("the end", |seen| !seen.snapshots_sent.is_empty()).await;
    two.recorder.until("the failure", |seen| !seen.snapshots.is_empty()).await;
    one.recorder.look(|seen| {
        assert_eq!(seen.snapshots_sent, [(two.id, false)]);
        assert_eq!(seen.unreachable, [two.id]);
        let line = seen.event("failed to send database snapshot");
        assert!(line.contains("page 7 is damaged"), "{line}");
    });
    two.recorder
        .until("a line", |seen| seen.has_event("failed to save incoming database snapshot"))
        .await;
    two.recorder.look(|seen| assert_eq!(seen.snapshots[0].1, Err("unexpected EOF".to_owned())));
    // A database that is shorter than its announced size fails too.
    one.recorder.clear();
    let database = Database { bytes: Bytes::new(), broken_at: 0 };
    one.transport.send_snapshot(snapshot(&one, &two), Box::new(Longer(database)));
    one.recorder.until("the end", |seen| seen.snapshots_sent == [(two.id, false)]).await;
}

struct Longer(Database);

impl peer::SnapshotReader for Longer {
    fn size(&self) -> u64 {
        4_096
    }

    fn read_at(&mut self, _offset: u64, _max: usize) -> std::io::Result<Bytes> {
        Ok(self.0.bytes.clone())
    }
}

#[tokio::test]
async fn stopping_ends_all_streams() {
    let (one, two) = pair().await;
    one.transport.stop();
    assert!(!one.transport.is_streaming(two.id));
    two.recorder
        .until("the end", |seen| {
            let lost = "lost TCP streaming connection with remote peer";
            // Member 2 loses both of its readers and both of its writers.
            seen.events.iter().filter(|event| event.message == lost).count() == 4
        })
        .await;
    one.transport.set_members(&[one.entry(), two.entry()]);
    assert_eq!(one.transport.figures(), []);
}

#[tokio::test]
async fn a_member_is_refusing_only_if_all_its_urls_refuse() {
    let (one, mut two, mut three) =
        (Member::start(1).await, Member::start(2).await, Member::start(3).await);
    two.close_port();
    three.close_port();
    let open = Canned::start(response("500 Internal Server Error", "", "")).await;
    let with_url = |member: &Member, url| (member.id, [member.entry().1, vec![url]].concat());
    let members = [with_url(&two, open.url()), with_url(&three, two.entry().1[0].clone())];
    one.transport.set_members(&members);
    one.recorder.until("repeated reports", |seen| seen.refused.len() >= 4).await;
    one.recorder.look(|seen| assert!(seen.refused.iter().all(|id| *id == three.id)));
}

#[tokio::test]
async fn a_proposal_without_a_response_is_not_posted_again() {
    let (one, two) = (Member::start(1).await, Member::start(2).await);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    one.transport.add_remote(two.id, &[format!("http://{}", listener.local_addr().unwrap())]);
    let proposal = |index| vec![message(&one, &two, MessageType::MsgProp, index)];
    one.transport.send(proposal(1));
    let (mut stream, _) = listener.accept().await.unwrap();
    let mut buffer = [0; 4_096];
    assert!(stream.read(&mut buffer).await.unwrap() > 0);
    stream.write_all(crate::raw::ACCEPTED).await.unwrap();
    one.recorder.until("the response", |seen| seen.has_event("peer became active")).await;
    one.transport.send(proposal(2));
    assert!(stream.read(&mut buffer).await.unwrap() > 0);
    drop(stream);
    tokio::select! {
        _ = listener.accept() => panic!("the proposal was posted again"),
        () = one.recorder.until("a report", |seen| seen.unreachable == [two.id]) => {}
    }
}
