//! Serves the API as JSON over HTTP/1.1 and over websockets: `/v3/...`.
//!
//! ```text
//!  request ─► path ─► routes ─► headers ─► unary, stream ─► services::serve
//!     ▲                                      │    ▲               │
//!  socket (a websocket's messages)          JSON ─┘ ◄─ response ◄─┘
//! ```
//!
//! *Invariants.*
//! 1. A request means what the same gRPC request means: it goes through [`crate::services::serve`],
//!    with the metadata that etcd's gateway gives it.
//! 2. A response is converted while it is sent: beside what gRPC holds of it, [`PIECES_AHEAD`]
//!    pieces of [`PIECE_BYTES`] and one row are in memory, in either form.
//! 3. A body has a bound in bytes ([`JSON_BYTES_PER_BYTE`]) and, where it must be complete before
//!    the call begins, in time ([`BODY_TIME_MAX`]).
//!
//! *Absent.* Authentication: the connection's certificate and the token in its headers are passed
//! to gRPC.
//!
//! *Contract.* grpc-gateway v2.29 with etcd v3.7's options, behind grpc-websocket-proxy and Go's
//! `net/http`.

mod convert;
#[cfg(test)]
mod fuzz;
mod headers;
mod input;
mod path;
mod response;
mod routes;
mod socket;
mod stream;
mod unary;

use std::time::Duration;

use grpc::{Body, Source};
use http::{HeaderMap, Method, Request, Response, Uri, header};

use crate::auth::Origin;
use crate::pipeline::Pipeline;
use input::Input;
use response::Failure;

pub(crate) use path::Target;
pub(crate) use socket::Sockets;

/// Bytes of JSON that are read for each byte that a message may have: base64 takes four for three.
const JSON_BYTES_PER_BYTE: usize = 2;

/// How long the body of a call with one message may take.
const BODY_TIME_MAX: Duration = Duration::from_secs(300);

/// Bytes of JSON that are sent together.
const PIECE_BYTES: usize = 16 * 1024;

/// Pieces that wait for the connection.
const PIECES_AHEAD: usize = 4;

const FORM: &str = "application/x-www-form-urlencoded";

/// A request without its body.
struct RequestHead {
    method: Method,
    /// Without escapes.
    path: String,
    headers: HeaderMap,
    host: Option<String>,
    origin: Origin,
}

/// The gateway's target of a request, if it has one.
pub(crate) fn target(pipeline: &Pipeline, uri: &Uri) -> Option<Target> {
    if pipeline.options().enable_grpc_gateway { path::target(uri) } else { None }
}

/// Serves a request whose [`target`] was found.
pub(crate) async fn serve(
    pipeline: &Pipeline,
    target: Target,
    origin: &Origin,
    request: Request<Source>,
) -> Response<Body> {
    let path = match target {
        Target::Path(path) => path,
        Target::Redirect(location) => return path::redirect(request.method(), &location),
    };
    let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    let host = host.or(request.uri().authority().map(http::uri::Authority::as_str));
    let head = RequestHead {
        method: request.method().clone(),
        path,
        headers: request.headers().clone(),
        host: host.map(str::to_owned),
        origin: origin.by_gateway(),
    };
    // Only connections of HTTP/1 have a place for a websocket.
    if let Some(sockets) = request.extensions().get::<Sockets>().cloned()
        && socket::is_asked_for(request.headers())
    {
        return socket::upgrade(pipeline, head, request, &sockets);
    }
    respond(pipeline, head, Input::Connection(request.into_body())).await
}

/// Serves a request.
async fn respond(pipeline: &Pipeline, head: RequestHead, mut input: Input) -> Response<Body> {
    let mut method = head.method;
    if let Some(other) = overridden(&method, &head.headers) {
        // Reading the form has taken the body.
        input.drain().await;
        method = other;
    }
    let (host, address) = (head.host.as_deref(), *head.origin.address());
    let checked = match routes::find(&head.path) {
        None => Err(Failure::NOT_FOUND),
        Some(_) if method != Method::POST => Err(Failure::WRONG_METHOD),
        Some(route) => headers::read(&head.headers, host, address).map(|call| (route, call)),
    };
    let (route, call) = match checked {
        Ok(checked) => checked,
        Err(failure) => {
            // A response before the end of the request resets its stream, and curl then drops it.
            if let Input::Connection(body @ Source::Http2(_)) = &mut input {
                body.drain().await;
            }
            return response::failure(&failure);
        }
    };
    match route.is_client_stream || route.is_server_stream {
        false => unary::serve(pipeline, route, call, head.origin, input).await,
        true => stream::serve(pipeline, route, call, head.origin, input).await,
    }
}

/// The method that a form asks for instead of its own.
fn overridden(method: &Method, headers: &HeaderMap) -> Option<Method> {
    let is_form = headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind == FORM);
    if *method != Method::POST || !is_form {
        return None;
    }
    let name = headers.get("x-http-method-override")?.as_bytes().to_ascii_uppercase();
    (!name.is_empty()).then(|| Method::from_bytes(&name).ok())?
}
