//! Tests the client against a scripted server.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

use super::*;

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";

async fn pair(forwarder: Option<Forwarder>) -> (Connection, UnixStream) {
    let (near, far) = UnixStream::pair().unwrap();
    let dialled = Dialled { stream: crate::Stream::Unix(near), forwarder };
    (Connection::open(dialled, &Url::parse("http://m.test:80").unwrap()).await.unwrap(), far)
}

/// Answers one request, and returns its head.
async fn answer(server: &mut UnixStream, response: &str) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(server.read_u8().await.unwrap().into());
    }
    server.write_all(response.as_bytes()).await.unwrap();
    head
}

#[tokio::test]
async fn a_request_names_the_dialled_server_in_the_form_of_the_next_hop() {
    let proxy = Some(Forwarder { authorization: Some("x".into()) });
    for (forwarder, expected) in [
        (None, "GET /?a HTTP/1.1\r\nhost: m.test"),
        (proxy, "GET http://m.test/?a HTTP/1.1\r\nhost: m.test\r\nproxy-authorization: x"),
    ] {
        let (mut connection, mut server) = pair(forwarder).await;
        let sent = connection.request(get("http://other.test?a"), 1);
        let (response, head) = tokio::join!(sent, answer(&mut server, OK));
        assert_eq!(head.trim_end(), expected);
        assert!(matches!(response, Err(Error::TooLong(1))));
    }
}

#[tokio::test]
async fn a_body_that_ends_early_fails_its_request() {
    let (mut connection, _server) = pair(None).await;
    let pieces = futures_util::stream::iter([Ok::<_, BodyError>(Bytes::from("a"))]);
    assert!(connection.send(streamed(get("/").into_parts().0, 2, pieces)).await.is_err());
}

#[tokio::test]
async fn a_connection_is_pooled_only_after_a_complete_exchange_and_if_there_is_room() {
    let chunked = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n";
    for (response, unsent_bytes, room, is_pooled) in [
        (OK, 0, 1, true),
        (chunked, 0, 1, true),
        ("HTTP/1.1 204 No Content\r\n\r\n", 0, 1, true),
        ("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nlong", 0, 1, false),
        (OK, 1, 1, false),
        (OK, 0, 0, false),
    ] {
        let (connection, mut server) = pair(None).await;
        let (pool, url) = (Pool::new(room, Duration::from_secs(3600)), connection.url.clone());
        let stalled = futures_util::stream::pending::<Result<_, BodyError>>();
        let sent = pool.send(connection, streamed(get("/").into_parts().0, unsent_bytes, stalled));
        let (sent, _) = tokio::join!(sent, answer(&mut server, response));
        drop(FullResponse::read(sent.unwrap(), 2).await);
        assert_eq!(pool.take(&url).is_some(), is_pooled, "{response}");
        assert_eq!(server.read(&mut [0]).await.unwrap(), 0, "a dropped connection is closed");
    }
}
