//! Builds the headers of gRPC responses, and runs blocking work that a response waits for.

use http::{HeaderMap, HeaderName, HeaderValue, Response, header};
use proto::Rejected;

use crate::body::Body;
use crate::status::Status;
use crate::wire::Encoding;

/// The content type of gRPC.
pub const CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/grpc");
/// The header that names the compression of messages.
pub const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
const GZIP: HeaderValue = HeaderValue::from_static("gzip");

/// Builds the response for a call that has not failed so far. The body carries the final status.
pub fn success<B>(body: B, encoding: Encoding) -> Response<B> {
    let mut response = Response::new(body);
    *response.headers_mut() = HeaderMap::with_capacity(2);
    response.headers_mut().insert(header::CONTENT_TYPE, CONTENT_TYPE);
    if encoding == Encoding::Gzip {
        response.headers_mut().insert(GRPC_ENCODING, GZIP);
    }
    response
}

/// Builds the headers-only response for a call that fails before its first message.
pub fn failure(status: &Status) -> Response<Body> {
    let mut response = success(Body::Empty, Encoding::Identity);
    status.put(response.headers_mut());
    response
}

/// Runs blocking work on the runtime's blocking pool, so that the executor's other connections are
/// not delayed. That pool has no fixed size, so use this only for health checks and diagnostics.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    let done: Result<T, _> = tokio::task::spawn_blocking(work).await;
    // The work is dropped only when the executor stops; a panic here exits the process.
    done.map_err(|_| Rejected::Stopped.into())
}
