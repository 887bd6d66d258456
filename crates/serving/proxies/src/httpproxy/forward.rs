//! Forwards one request to a member and returns the member's response.
//!
//! *Invariants.* 1. A write that may have reached a member is never sent to another member, so it
//! cannot be applied twice. 2. Bodies are streamed in both directions, not buffered.
//!
//! *Contract.* `proxy/httpproxy/reverse.go` of etcd v3.4. Unlike etcd, this also forwards gRPC.

use std::time::Instant;

use grpc::plain::response;
use grpc::{Source, Status};
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};
use http_body_util::Either;
use net::RemoteAddress;
use net::http1::PooledBody;
use node::requests::Code;
use telemetry::metrics::{Dropped, ProxyMetrics};

use super::endpoints::Endpoints;
use super::headers::{add_client, disown_certificate, drop_single_hop};
use super::shared_body::SharedBody;
use super::upstream::Failure;

/// A response whose body comes either from the proxy itself or from a member.
pub(super) type ProxyResponse = Response<Either<grpc::Body, PooledBody>>;

/// The gRPC methods that `--proxy=readonly` allows.
const READING: [&str; 12] = [
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.KV/RangeStream",
    "/etcdserverpb.Watch/Watch",
    "/etcdserverpb.Lease/LeaseTimeToLive",
    "/etcdserverpb.Lease/LeaseLeases",
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Maintenance/HashKV",
    "/etcdserverpb.Maintenance/Snapshot",
    "/etcdserverpb.Auth/Authenticate",
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/Watch",
];

/// Wraps a response that the proxy has generated itself.
pub(super) fn own(response: Response<grpc::Body>) -> ProxyResponse {
    response.map(Either::Left)
}

/// Whether a request is a gRPC call.
pub(super) fn is_grpc<B>(request: &Request<B>) -> bool {
    let kind = request.headers().get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    request.version() == Version::HTTP_2
        && kind.is_some_and(|kind| kind.starts_with("application/grpc"))
}

/// Returns an error response unless the gRPC call is read-only.
pub(super) fn refuse_write<B>(request: &Request<B>) -> Option<ProxyResponse> {
    let message = "this proxy forwards only read requests (--proxy=readonly)";
    let is_reading = READING.contains(&request.uri().path());
    (!is_reading).then(|| own(grpc::failure(&Status::new(Code::PermissionDenied, message))))
}

/// Builds the proxy's own error response: a gRPC status for gRPC calls, and JSON otherwise.
fn failure(protocol: Version, code: StatusCode, what: &str) -> ProxyResponse {
    let message = format!("httpproxy: {what}");
    if protocol == Version::HTTP_2 {
        return own(grpc::failure(&Status::new(Code::Unavailable, message)));
    }
    own(response::json(code, serde_json::json!({ "message": message }).to_string()))
}

/// Forwards a request, trying the available endpoints in order.
pub(super) async fn forward(
    endpoints: &Endpoints,
    metrics: &ProxyMetrics,
    request: Request<Source>,
    peer: RemoteAddress,
) -> ProxyResponse {
    let protocol = if is_grpc(&request) { Version::HTTP_2 } else { Version::HTTP_11 };
    let (mut head, body) = request.into_parts();
    metrics.requested(&head.method);
    let started = Instant::now();
    if prepare(&mut head, protocol, peer).is_err() {
        let message = "forwarding loop: the request has passed too many proxies";
        return failure(protocol, StatusCode::LOOP_DETECTED, message);
    }
    let available = endpoints.available();
    if available.is_empty() {
        metrics.dropped(&head.method, Dropped::NoEndpoints);
        let message = "zero endpoints currently available";
        return failure(protocol, StatusCode::SERVICE_UNAVAILABLE, message);
    }
    if available.iter().any(|endpoint| endpoint.url().scheme().is_tls()) {
        disown_certificate(&mut head.headers);
    }
    let shared = SharedBody::new(body);
    for endpoint in &available {
        match endpoint.upstream.send(Request::from_parts(head.clone(), shared.clone())).await {
            Ok(response) => {
                metrics.handled(&head.method, response.status(), started.elapsed());
                return returned(response);
            }
            Err(error) => {
                if let Some(reason) = shared.failure() {
                    // Reading from the client failed, so do not mark the member as unavailable.
                    let message = format!("failed to read request body: {reason}");
                    return failure(protocol, StatusCode::INTERNAL_SERVER_ERROR, &message);
                }
                metrics.dropped(&head.method, Dropped::NotSent);
                let reason = error.to_string();
                logging::warn("failed to direct request")
                    .text("endpoint", endpoint.url())
                    .field("error", &reason)
                    .emit();
                endpoints.failed(endpoint, &reason);
                let only_reads = [Method::GET, Method::HEAD].contains(&head.method);
                if matches!(error, Failure::Broken(_)) && (!only_reads || shared.is_started()) {
                    break;
                }
            }
        }
    }
    metrics.dropped(&head.method, Dropped::NoAnswer);
    let message = format!("unable to get response from {} endpoint(s)", available.len());
    failure(protocol, StatusCode::BAD_GATEWAY, &message)
}

/// Prepares the headers for the next hop.
fn prepare(head: &mut Parts, protocol: Version, peer: RemoteAddress) -> Result<(), ()> {
    drop_single_hop(&mut head.headers);
    head.extensions.clear();
    // The proxy sends the body without waiting for `100 Continue`.
    head.headers.remove(header::EXPECT);
    match protocol {
        Version::HTTP_11 => {
            // HTTP/2 requests, such as a browser's, have no `Host` header, but HTTP/1 needs one.
            if let (None, Some(host)) = (head.headers.get(header::HOST), head.uri.authority())
                && let Ok(host) = HeaderValue::from_str(host.as_str())
            {
                head.headers.insert(header::HOST, host);
            }
            head.version = Version::HTTP_11;
        }
        _ => {
            head.headers.remove(header::HOST);
            // gRPC requires `TE: trailers` on every hop.
            head.headers.insert(header::TE, HeaderValue::from_static("trailers"));
        }
    }
    add_client(&mut head.headers, peer)
}

/// Prepares a member's response for the client by removing its hop-by-hop headers.
fn returned(response: Response<PooledBody>) -> ProxyResponse {
    let (mut head, body) = response.into_parts();
    drop_single_hop(&mut head.headers);
    let mut forwarded = Response::new(Either::Right(body));
    *forwarded.status_mut() = head.status;
    *forwarded.headers_mut() = head.headers;
    forwarded
}
