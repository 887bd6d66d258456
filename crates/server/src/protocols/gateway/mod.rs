//! Serves the API as JSON over HTTP/1.1 and over websockets: `/v3/...`.
//!
//! ```text
//!  request ─► path ─► routes ─► headers ─► unary, stream ─► services::serve
//!     ▲                                      │    ▲               │
//!  websocket (its messages)                 JSON ─┘ ◄─ response ◄─┘
//! ```
//!
//! *Invariants.*
//! 1. A JSON request behaves like the equivalent gRPC request: it goes through
//!    [`crate::protocols::services::serve`], with the metadata that etcd's gateway would add.
//! 2. A response is converted while it is sent. In addition to the gRPC layer's buffers, only
//!    [`PIECES_AHEAD`] pieces of [`PIECE_BYTES`] and one row (as protobuf and JSON) are in memory.
//! 3. The size of a request body is limited ([`JSON_BYTES_PER_BYTE`]). If the body must be complete
//!    before the call starts, the time to receive it is limited too ([`BODY_TIME_MAX`]).
//!
//! *Absent.* The gateway does no authentication. It passes the client's certificate and token on to
//! the gRPC layer.
//!
//! *Contract.* grpc-gateway v2.29 with etcd v3.7's options, behind grpc-websocket-proxy and Go's
//! `net/http`.

#[cfg(test)]
mod fuzz;
mod headers;
mod input;
mod lines;
mod path;
mod response;
mod stream;
mod unary;
mod websocket;

use std::time::Duration;

use grpc::plain::response::redirect;
use grpc::{Body, Source};
use http::{HeaderMap, Method, Request, Response, StatusCode, Version, header};
use proto::method::{Info, Kind};

use crate::access::auth::CallOrigin;
use crate::requests::pipeline::Pipeline;
use response::Failure;

pub(crate) use input::value as read_value;
pub(crate) use path::{Target, target};
pub(crate) use websocket::Sockets;

/// The JSON size limit as a multiple of the message size limit. Base64 alone adds a third.
const JSON_BYTES_PER_BYTE: usize = 2;

/// The timeout for receiving the body of a call that has a single request message.
const BODY_TIME_MAX: Duration = Duration::from_secs(300);

/// The number of JSON bytes that are collected before they are sent.
const PIECE_BYTES: usize = 16 * 1024;

/// The number of pieces that may be queued for the connection.
const PIECES_AHEAD: usize = 4;

const FORM: &str = "application/x-www-form-urlencoded";

/// A request without its body.
struct RequestHead {
    method: Method,
    /// The path with percent escapes decoded.
    path: String,
    headers: HeaderMap,
    host: Option<String>,
    origin: CallOrigin,
}

/// Serves a request for which [`target`] returned a target.
pub(crate) async fn serve(
    pipeline: &Pipeline,
    target: Target,
    origin: &CallOrigin,
    request: Request<Source>,
) -> Response<Body> {
    let path = match target {
        Target::Path(path) => path,
        Target::Redirect(location) => {
            return redirect(StatusCode::TEMPORARY_REDIRECT, request.method(), &location);
        }
    };
    let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    let host = host.or(request.uri().authority().map(http::uri::Authority::as_str));
    let mut head = RequestHead {
        method: request.method().clone(),
        path,
        headers: request.headers().clone(),
        host: host.map(str::to_owned),
        origin: origin.by_gateway(),
    };
    // Only HTTP/1 connections have this extension, because only they can become websockets.
    if let Some(sockets) = request.extensions().get::<Sockets>().cloned()
        && websocket::is_requested(request.headers())
    {
        return websocket::upgrade(pipeline, head, request, &sockets);
    }
    if request.version() == Version::HTTP_11 {
        head.origin = head.origin.chunked();
    }
    respond(pipeline, head, request.into_body()).await
}

/// Routes a request to its gRPC method and serves it.
async fn respond(pipeline: &Pipeline, head: RequestHead, mut input: Source) -> Response<Body> {
    let mut method = head.method;
    if let Some(other) = overridden(&method, &head.headers) {
        // In etcd, parsing the form consumes the body, so the call gets an empty body.
        input.drain().await;
        input = Source::Unary(bytes::Bytes::new());
        method = other;
    }
    let (host, address) = (head.host.as_deref(), *head.origin.address());
    let checked = match Info::of_route(&head.path) {
        None => Err(Failure::NOT_FOUND),
        Some(_) if method != Method::POST => Err(Failure::WRONG_METHOD),
        Some(route) => headers::read(&head.headers, host, address).map(|call| (route, call)),
    };
    let (route, call) = match checked {
        Ok(checked) => checked,
        Err(failure) => {
            input.drain().await;
            return response::failure(&failure);
        }
    };
    match route.kind {
        Kind::Unary => unary::serve(pipeline, route, call, head.origin, input).await,
        _ => stream::serve(pipeline, route, call, head.origin, input).await,
    }
}

/// The method in `X-HTTP-Method-Override`, which only a form POST may use.
fn overridden(method: &Method, headers: &HeaderMap) -> Option<Method> {
    let is_form = headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind == FORM);
    if *method != Method::POST || !is_form {
        return None;
    }
    let name = headers.get("x-http-method-override")?.as_bytes().to_ascii_uppercase();
    (!name.is_empty()).then(|| Method::from_bytes(&name).ok())?
}
