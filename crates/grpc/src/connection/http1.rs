//! Serves HTTP/1 on one connection with hyper.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};

use super::Rewound;
use super::half_close::Requests;
use super::tracked::Unflushed;
use crate::source::Source;

/// The timeout for receiving the headers of a request.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(300);

/// The maximum size of a request's headers, the same as in Go's `net/http`.
const HEAD_BYTES_MAX: usize = (1 << 20) + 4_096;

/// Serves a connection until it closes. Once `stopping` completes, only the current request is
/// finished.
pub async fn serve<F, B>(
    stream: Rewound,
    service: impl Fn(Request<Source>) -> F,
    stopping: impl Future<Output = ()>,
) where
    F: Future<Output = Response<B>>,
    B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let (unflushed, requests) = (&Unflushed::default(), Requests::default());
    let service = service_fn(|request: Request<Incoming>| {
        let answering = requests.begin(request.method());
        let response = service(request.map(Source::from));
        async move {
            let response = response.await.map(|body| unflushed.body(body, answering));
            Ok::<_, Infallible>(response)
        }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    builder.max_buf_size(HEAD_BYTES_MAX).max_headers(http2::FIELDS_MAX);
    let stream = TokioIo::new(unflushed.stream(stream.first, stream.stream, requests.end_delay()));
    let connection = builder.serve_connection(stream, service).with_upgrades();
    let mut connection = pin!(connection);
    tokio::select! {
        // An error affects only this client's connection, so it is ignored.
        _ended = connection.as_mut() => return,
        () = stopping => {}
    }
    connection.as_mut().graceful_shutdown();
    let _ended = connection.await;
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
        let served = serve(net::Stream::Unix(near).into(), service, std::future::pending());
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
    async fn a_request_that_waits_ends_with_its_client() {
        for request in ["GET / HTTP/1.0\r\n\r\n", "POST / HTTP/1.0\r\n\r\n"] {
            assert_eq!(ask(request, |_| std::future::pending()).await, "");
        }
    }
}
