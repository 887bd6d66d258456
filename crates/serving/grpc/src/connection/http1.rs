//! Serves HTTP/1 on one connection with hyper.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::Either;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;

use super::chunks::{Bypass, OwnChunks};
use super::half_close::Requests;
use super::tracked::Unflushed;
use super::{OpenEnded, Rewound, closing, unread};
use crate::source::Source;

/// The timeout for receiving the headers of a request.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(300);

/// The maximum size of a request's headers, the same as in Go's `net/http`.
const HEAD_BYTES_MAX: usize = (1 << 20) + 4_096;

/// How long a connection still accepts a request after a stop has begun. HTTP/1 cannot announce
/// that an idle connection will close, and a client cannot safely repeat a write that crosses the
/// close.
const STOP_LINGER: Duration = Duration::from_millis(100);

/// Serves a connection until it closes. Once `stopping` completes, the next response is the last,
/// and an idle connection closes after a short time.
///
/// The output of `stopping` is a guard. It is dropped when the connection has closed, or its last
/// response is [`OpenEnded`].
pub async fn serve<F, B>(
    stream: Rewound,
    service: impl Fn(Request<Source>) -> F,
    stopping: impl Future,
) where
    F: Future<Output = Response<B>>,
    B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let (unflushed, requests) = (&Unflushed::default(), Requests::default());
    let bypass = &Bypass::default();
    let (is_stopping, is_open_ended) = (&AtomicBool::new(false), &AtomicBool::new(false));
    // The last upgrade that a request has asked for, unless its response was 101.
    let declined = &Mutex::new(None);
    let service = service_fn(|request: Request<Incoming>| {
        let answering = requests.begin(request.method());
        is_open_ended.store(false, Ordering::Relaxed);
        let upgrade = request.extensions().get::<OnUpgrade>().cloned();
        let (head, body) = request.into_parts();
        let (body, unread) = unread::track(&head.headers, body);
        let response = service(Request::from_parts(head, Source::Connection(body)));
        let response = net::caller::without_pings(response);
        async move {
            let response = response.await;
            let is_reusable = unread.discard().await;
            let response = match response.extensions().get::<OwnChunks>() {
                Some(OwnChunks) => response.map(|body| Either::Left(bypass.body(body))),
                None => response.map(Either::Right),
            };
            let mut response = response.map(|body| unflushed.body(body, answering));
            let is_marked = response.extensions().get::<OpenEnded>().is_some();
            is_open_ended.store(is_marked, Ordering::Relaxed);
            let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
            if upgrade.is_some() {
                *declined.lock() = upgrade.filter(|_| !is_upgrade);
            }
            if (!is_reusable || is_stopping.load(Ordering::Relaxed)) && !is_upgrade {
                let close = HeaderValue::from_static("close");
                response.headers_mut().insert(header::CONNECTION, close);
            }
            Ok::<_, Infallible>(response)
        }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    builder.max_buf_size(HEAD_BYTES_MAX).max_headers(http2::FIELDS_MAX);
    let stream =
        unflushed.stream(stream.first, stream.stream, requests.end_delay(), bypass.clone());
    let mut connection = builder.serve_connection(TokioIo::new(stream), service).with_upgrades();
    let lingering = async {
        let guard = stopping.await;
        is_stopping.store(true, Ordering::Relaxed);
        tokio::time::sleep(STOP_LINGER).await;
        guard
    };
    let mut serving = Pin::new(&mut connection);
    let ended = tokio::select! {
        biased;
        guard = lingering => {
            let mut guard = Some(guard);
            serving.as_mut().graceful_shutdown();
            poll_fn(|context| {
                let polled = serving.as_mut().poll(context);
                guard.take_if(|_| is_open_ended.load(Ordering::Relaxed));
                polled
            })
            .await
        }
        ended = serving.as_mut() => ended,
    };
    // An error affects only this client's connection, so it is ignored.
    let declined = declined.lock().take();
    match (connection.into_parts(), declined) {
        (Some(parts), _) if ended.is_ok() => {
            closing::close(parts.io.into_inner().into_inner()).await
        }
        // hyper hands the stream to the upgrade at the end, whatever the response was.
        (None, Some(upgrade)) => {
            if let Ok(stream) = upgrade.await {
                closing::close(TokioIo::new(stream)).await;
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::Full;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::UnixStream;

    use super::*;

    /// Sends a request, closes the sending side, and returns all that the server sends.
    async fn ask<F>(request: &str, service: impl Fn(Request<Source>) -> F) -> String
    where
        F: Future<Output = Response<Full<Bytes>>>,
    {
        let (near, mut far) = UnixStream::pair().expect("a pair");
        far.write_all(request.as_bytes()).await.expect("sent");
        far.shutdown().await.expect("closed");
        let mut response = String::new();
        let served = serve(net::Stream::Unix(near).into(), service, std::future::pending::<()>());
        let ((), read) = tokio::join!(served, far.read_to_string(&mut response));
        read.expect("a response");
        response
    }

    #[tokio::test]
    async fn a_client_that_has_closed_its_sending_side_gets_its_response() {
        for request in ["GET / HTTP/1.0\r\n\r\n", "GET / HTTP/1.1\r\nHost: a\r\n\r\n"] {
            let service = |_| async {
                tokio::task::yield_now().await;
                Response::new(Full::new(Bytes::from("hello")))
            };
            assert!(ask(request, service).await.ends_with("hello"), "{request}");
        }
    }

    #[tokio::test]
    async fn a_client_can_finish_sending_a_body_that_is_answered_unread() {
        let upgrade = "Connection: Upgrade\r\nUpgrade: h2c\r\n";
        // hyper remembers an upgrade from an earlier request too.
        let earlier = format!("GET / HTTP/1.1\r\n{upgrade}\r\n");
        for (before, fields) in [("", ""), ("", upgrade), (&earlier, "")] {
            let head =
                format!("{before}POST / HTTP/1.1\r\n{fields}Content-Length: 2000000\r\n\r\n");
            send_unread_body(head).await;
        }
    }

    async fn send_unread_body(request: String) {
        let (near, mut far) = UnixStream::pair().expect("a pair");
        let service = |_| async { Response::new(Full::new(Bytes::from("too large"))) };
        let served = serve(net::Stream::Unix(near).into(), service, std::future::pending::<()>());
        let client = async move {
            far.write_all((request + &"x".repeat(2_000_000)).as_bytes()).await?;
            let mut response = String::new();
            far.read_to_string(&mut response).await.map(|_| response)
        };
        let ((), response) = tokio::join!(served, client);
        let response = response.expect("a response");
        assert!(response.contains("connection: close\r\n"), "{response}");
        assert!(response.ends_with("too large"), "{response}");
    }

    /// Sends the parts with a pause after each, to a service that reads no body. Returns all that
    /// the server sends.
    async fn send_slowly(parts: &[&str]) -> String {
        let (near, mut far) = UnixStream::pair().expect("a pair");
        let service = |_| async { Response::new(Full::new(Bytes::from("unread"))) };
        let served = serve(net::Stream::Unix(near).into(), service, std::future::pending::<()>());
        let client = async move {
            for part in parts {
                far.write_all(part.as_bytes()).await?;
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            let mut responses = String::new();
            far.read_to_string(&mut responses).await.map(|_| responses)
        };
        tokio::join!(served, client).1.expect("responses")
    }

    #[tokio::test]
    async fn a_short_body_that_is_late_and_unread_leaves_the_connection_open() {
        let first = "POST / HTTP/1.1\r\nContent-Length: 2\r\n\r\n";
        let last = "GET / HTTP/1.1\r\nConnection: close\r\n\r\n";
        assert_eq!(send_slowly(&[first, "{", "}", last]).await.matches("unread").count(), 2);
    }

    #[tokio::test]
    async fn any_other_unread_body_is_answered_with_a_close_and_not_asked_for() {
        for fields in [
            "Transfer-Encoding: chunked",
            "Content-Length: 262145",
            "Content-Length: 2\r\nExpect: 100-continue",
            // This body is short, but never arrives.
            "Content-Length: 2",
        ] {
            let response = send_slowly(&[&format!("POST / HTTP/1.1\r\n{fields}\r\n\r\n")]).await;
            assert!(response.starts_with("HTTP/1.1 200"), "{response}");
            assert!(response.contains("connection: close\r\n"), "{response}");
        }
    }

    #[tokio::test]
    async fn a_request_that_crosses_a_stop_is_answered_and_is_the_last() {
        let (near, mut far) = UnixStream::pair().expect("a pair");
        far.write_all(b"POST / HTTP/1.1\r\nHost: a\r\n\r\n").await.expect("sent");
        let service = |_| async { Response::new(Full::new(Bytes::from("hello"))) };
        let served = serve(net::Stream::Unix(near).into(), service, std::future::ready(()));
        let mut response = String::new();
        let ((), read) = tokio::join!(served, far.read_to_string(&mut response));
        read.expect("a response");
        assert!(response.contains("connection: close\r\n"), "{response}");
        assert!(response.ends_with("hello"), "{response}");
    }

    #[tokio::test]
    async fn own_chunks_are_sent_unchanged_and_a_cut_closes_the_connection() {
        use crate::{Body, Item, Status};

        let (near, mut far) = UnixStream::pair().expect("a pair");
        far.write_all(b"POST / HTTP/1.1\r\n\r\nPOST /cut HTTP/1.1\r\n\r\n").await.expect("sent");
        let start = format!("100001\r\n{}", "x".repeat(0x10_0000));
        let service = |request: Request<Source>| {
            let (items, body) = tokio::sync::mpsc::channel(2);
            let last = match request.uri().path() {
                "/cut" => Item::Cut(Status::new(base::grpc::Code::Unavailable, "stopped")),
                _ => Item::Message("y\r\n".into()),
            };
            for item in [Item::Message(start.clone().into()), last] {
                items.try_send(item).expect("room");
            }
            let response = Response::builder().extension(OwnChunks).body(Body::Stream(body));
            std::future::ready(response.expect("a response"))
        };
        let served = serve(net::Stream::Unix(near).into(), service, std::future::pending::<()>());
        let mut both = String::new();
        let ((), read) = tokio::join!(served, far.read_to_string(&mut both));
        read.expect("two responses");
        let both = both.replace(&start, "START");
        assert!(both.contains("\r\n\r\nSTARTy\r\n0\r\n\r\nHTTP/1.1 200"), "{both:.999}");
        assert!(both.ends_with("\r\n\r\nSTART"), "{both:.999}");
    }

    #[tokio::test]
    async fn a_request_that_waits_ends_with_its_client() {
        for request in ["GET / HTTP/1.0\r\n\r\n", "POST / HTTP/1.0\r\n\r\n"] {
            assert_eq!(ask(request, |_| std::future::pending()).await, "");
        }
    }
}
