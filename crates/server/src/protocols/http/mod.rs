//! Serves plain HTTP on the client, metrics and peer ports.
//!
//! The JSON gateway (`/v3/`, in `crate::protocols::gateway`) is behind the same host and CORS
//! checks.
//!
//! *Contract.* `server/etcdserver/api/etcdhttp` and `server/embed/serve.go` of etcd v3.7.

mod console;
mod forwarded;
#[cfg(test)]
mod fuzz;
pub(crate) mod health;
mod peer;
mod probes;
mod vars;

use ::peer::client::{EXIT_PATH, TOKENS_PATH};
use grpc::plain::{Path, response};
use grpc::{Body, Source};
use http::{HeaderValue, Method, Response, StatusCode};
use hyper::Request;
use process::Access;
use process::ports::Port;
use process::rejection::Cause;

use crate::access::auth::CallOrigin;
use crate::access::rejections;
use crate::protocols::{gateway, v2};
use crate::requests::pipeline::Pipeline;
use crate::state::core::Options;

pub use health::is_probe;
pub(crate) use probes::Probes;

const JSON_UTF8: HeaderValue = HeaderValue::from_static("application/json; charset=utf-8");

/// The handlers for plain HTTP on client ports.
pub(crate) struct Site {
    pub(crate) pipeline: Pipeline,
    pub(crate) probes: Probes,
    pub(crate) access: Access,
}

/// Serves one HTTP request of a client.
pub(crate) async fn serve(
    Site { pipeline, probes, access }: &Site,
    port: Port,
    origin: CallOrigin,
    mut request: Request<Source>,
) -> Response<Body> {
    let Some(path) = Path::of(request.uri()) else { return response::bad_path() };
    if port == Port::Metrics {
        return probes.serve(port, &path.route, &mut request).await;
    }
    let client = *origin.address();
    let app = pipeline.options().console.filter(|_| console::serves(request.uri().path()));
    // A GET reads v2 keys. It also opens the console, which could not load to show the error.
    let guards_get = app.is_some() || v2::serves(&path.bytes);
    // The host whitelist applies only without TLS. With TLS, the certificate proves the host name.
    if request.extensions().get::<net::RemoteIdentity>().is_none()
        && let Some(refusal) = access.refuse_host(&request, guards_get, client)
    {
        return refusal;
    }
    if let Some(app) = app {
        return Box::pin(console::serve(pipeline, app, &origin, request)).await;
    }
    if let Some(refusal) = access.refuse_origin(&request, client) {
        return refusal;
    }
    let headers = request.headers().clone();
    let mut response = if request.method() == Method::OPTIONS {
        Response::new(Body::Empty)
    } else if pipeline.options().enable_grpc_gateway
        && let Some(target) = gateway::target(request.uri(), &path)
    {
        // Boxed, so that this large future does not enlarge the future of every request.
        Box::pin(gateway::serve(pipeline, target, &origin, request)).await
    } else if pipeline.options().enable_v2 && v2::serves(&path.bytes) {
        Box::pin(v2::serve(pipeline, origin, path.bytes, request)).await
    } else if v2::is_own_path(&path.bytes) {
        request.body_mut().drain().await;
        origin.log(rejections::NO_V2, "", |fields| fields);
        v2::not_enabled()
    } else {
        let response = probes.serve(port, &path.route, &mut request).await;
        if response.status() == StatusCode::NOT_FOUND
            && let Some(cause) = turned_off(pipeline.options(), &path.route)
        {
            origin.log(cause, "", |fields| fields);
        }
        if pipeline.options().console.is_some() && console::is_missed(&headers, response.status()) {
            webapp::not_found()
        } else {
            response
        }
    };
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        access.allow(&headers, response.headers_mut());
    }
    response
}

/// The cause for a path that is unknown only because of a setting, or because it was removed.
fn turned_off(options: &Options, path: &str) -> Option<Cause> {
    match path.split('/').nth(1)? {
        "v3" | "v3beta" if !options.enable_grpc_gateway => Some(rejections::NO_GATEWAY),
        "v3alpha" => Some(rejections::OLD_GATEWAY),
        "console" => Some(rejections::NO_CONSOLE),
        _ if !options.profiles && path.starts_with("/debug/pprof") => Some(rejections::NO_PROFILES),
        _ => None,
    }
}

/// Serves a request on the peer port that is not raft traffic.
pub(crate) async fn serve_peer(
    pipeline: &Pipeline,
    probes: &Probes,
    origin: CallOrigin,
    request: Request<Source>,
) -> Response<Body> {
    let Some(path) = Path::of(request.uri()) else { return response::bad_path() };
    if path.route == TOKENS_PATH && request.method() == Method::POST {
        return probes.serve_tokens(request.into_body()).await;
    }
    if let Some(id) = path.route.strip_prefix(EXIT_PATH)
        && request.method() == Method::POST
    {
        return probes.serve_exit(id, request).await;
    }
    match probes.serve_peer(request.method(), &path.route).await {
        Some(response) => response,
        None => forwarded::serve(pipeline, origin, &path.route, request).await,
    }
}
