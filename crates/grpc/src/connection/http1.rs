//! Serves HTTP/1 on one connection, by hyper.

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
use super::unflushed::Unflushed;
use crate::source::Source;

/// How long the head of a request may take.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(300);

/// Bytes of the head of a request: the limit of Go's `net/http`.
const HEAD_BYTES_MAX: usize = (1 << 20) + 4_096;

/// Serves a connection to its end. When `stopping` is ready, only the request under way is still
/// served.
pub async fn serve<F, B>(
    stream: Rewound,
    service: impl Fn(Request<Source>) -> F,
    stopping: impl Future<Output = ()>,
) where
    F: Future<Output = Response<B>>,
    B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let unflushed = &Unflushed::default();
    let service = service_fn(|request: Request<Incoming>| {
        let response = service(request.map(Source::from));
        async move { Ok::<_, Infallible>(response.await.map(|body| unflushed.track(body))) }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    builder.max_buf_size(HEAD_BYTES_MAX).max_headers(http2::FIELDS_MAX);
    let stream = TokioIo::new(unflushed.track(stream));
    let connection = builder.serve_connection(stream, service).with_upgrades();
    let mut connection = pin!(connection);
    tokio::select! {
        // An error ends the connection of this client alone.
        _ended = connection.as_mut() => return,
        () = stopping => {}
    }
    connection.as_mut().graceful_shutdown();
    let _ended = connection.await;
}
