//! Serves client connections over HTTP/1 or HTTP/2.
//!
//! ```text
//!  stream ─► open (its first bytes) ─┬─► http2: our own
//!                                    └─► http1: hyper
//! ```

mod chunks;
mod closing;
mod half_close;
pub mod http1;
pub mod http2;
mod opening;
mod tracked;
pub(crate) mod unread;

use bytes::Bytes;
use http::Response;
use net::Stream;

use crate::request::Request;
use crate::source::Source;

pub use ::http2::{Dialect, Limit};
pub use chunks::OwnChunks;
pub use http1::HEAD_TIMEOUT;
pub use http2::Limits;
pub use opening::{Opened, Rewound, open};

/// A response extension that marks a stream without a natural end, such as a watch. A connection
/// that has only such responses left counts as drained when the server stops.
#[derive(Debug, Clone, Copy)]
pub struct OpenEnded;

/// Serves plain HTTP/1 or HTTP/2 on a connection until it closes. Once `stopping` completes, only
/// the requests that have already arrived are finished.
pub async fn serve_plain<F, B>(
    stream: Stream,
    limits: &Limits,
    service: impl Fn(http::Request<Source>) -> F,
    stopping: impl Future<Output = ()>,
) where
    F: Future<Output = Response<B>>,
    B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    match open(stream).await {
        // The client disconnected or sent nothing before the timeout.
        Err(_) => {}
        Ok(Opened::Http1(stream)) => http1::serve(stream, service, stopping).await,
        Ok(Opened::Http2(stream, first)) => {
            let service = |request: Request| service(request.into_plain());
            http2::serve(stream, &first, limits, service, stopping, &drop).await;
        }
    }
}
