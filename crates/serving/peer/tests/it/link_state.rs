//! Tests that the newest evidence decides whether a peer is active.

use proto::raftpb::{Message, MessageType};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;

use crate::member::{Member, connected, pair, poll};

#[tokio::test]
async fn a_post_to_a_former_address_fails_without_effect_on_the_new_link() {
    let (one, two) = (Member::start(1).await, Member::start(2).await);
    let former = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", former.local_addr().unwrap());
    one.transport.set_members(&[(two.id, vec![url])]);
    let kind = Some(MessageType::MsgHeartbeat.into());
    one.transport.send(vec![Message { r#type: kind, to: Some(2), ..Message::default() }]);
    let post = loop {
        let mut connection = former.accept().await.unwrap().0;
        if connection.read_u8().await.unwrap() == b'P' {
            break connection;
        }
    };
    drop(former);
    for member in [&one, &two] {
        member.transport.set_members(&[one.entry(), two.entry()]);
    }
    connected(&one, &two).await;
    let since = one.transport.active_since(two.id).unwrap();
    drop(post);
    one.recorder.until("the failure", |seen| seen.unreachable == [two.id]).await;
    assert_eq!(one.transport.active_since(two.id), Some(since));
}

#[tokio::test]
async fn data_on_an_open_stream_makes_a_peer_active_again() {
    let (mut one, two) = pair().await;
    // This ends only the streams that member 2 has dialed.
    one.close_port();
    poll("the failure", || one.transport.figures()[0].disconnects > 0).await;
    poll("a heartbeat", || one.transport.active_since(two.id).is_some()).await;
}
