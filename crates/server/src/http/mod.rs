//! Serves plain HTTP on the client, metrics and peer ports.
//!
//! The JSON gateway (`/v3/`) is behind the same checks, in `crate::gateway`.
//!
//! *Contract.* `server/etcdserver/api/etcdhttp` and `server/embed/serve.go` of etcd v3.7.

mod forwarded;
#[cfg(test)]
mod fuzz;
pub(crate) mod health;
mod peer;
mod vars;

use std::sync::Arc;

use base::etcd::VERSION;
use grpc::plain::response::JSON;
use grpc::plain::{Query, response};
use grpc::{Body, Source};
use http::{HeaderValue, Method, Response, StatusCode, Version, header};
use hyper::Request;
use process::Access;
use telemetry::{metrics, profiles};

use crate::api::Api;
use crate::auth::Origin;
use crate::{gateway, v2};

pub(crate) use peer::serve as serve_peer;

const JSON_UTF8: HeaderValue = HeaderValue::from_static("application/json; charset=utf-8");
const METRICS: HeaderValue =
    HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8; escaping=underscores");

/// What a port serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Offer {
    /// Everything: `--listen-client-urls`, `--listen-client-http-urls`.
    Client,
    /// Metrics and health: `--listen-metrics-urls`.
    Metrics,
}

/// Serves one HTTP request of a client.
pub(crate) async fn serve(
    api: Arc<Api>,
    access: Arc<Access>,
    offer: Offer,
    origin: Origin,
    mut request: Request<Source>,
) -> Response<Body> {
    if offer == Offer::Metrics {
        return route(&api, offer, &mut request).await;
    }
    // With TLS the certificate has proved the host name.
    if request.extensions().get::<net::RemoteIdentity>().is_none()
        && let Some(refusal) = access.refuse(request.headers(), request.uri())
    {
        return refusal;
    }
    let mut response = if request.method() == Method::OPTIONS {
        Response::new(Body::Empty)
    } else if let Some(target) = gateway::target(&api, request.uri()) {
        let headers = request.headers().clone();
        // Boxed, because the future of every request is as large as that of the largest kind.
        let mut response = Box::pin(gateway::serve(&api, target, &origin, request)).await;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            access.allow(&headers, response.headers_mut());
        }
        return response;
    } else if api.options.enable_v2 && v2::serves(request.uri().path()) {
        let headers = request.headers().clone();
        let mut response = Box::pin(v2::serve(&api, origin, request)).await;
        access.allow(&headers, response.headers_mut());
        return response;
    } else {
        route(&api, offer, &mut request).await
    };
    access.allow(request.headers(), response.headers_mut());
    response
}

async fn route(api: &Arc<Api>, offer: Offer, request: &mut Request<Source>) -> Response<Body> {
    if request.version() == Version::HTTP_2 {
        // No body has a meaning here, but a malformed one is refused for that.
        request.body_mut().drain().await;
    }
    let path = request.uri().path();
    let get_only = request.method() != Method::GET;
    let query = Query::of(request.uri().query());
    match path {
        "/metrics" => show_metrics(api).await,
        "/health" if get_only => response::method_not_allowed("GET"),
        "/health" => health::health(api, &query).await,
        _ if health::is_check(path) && get_only => response::method_not_allowed("GET"),
        _ if health::is_check(path) => health::check(api, path, &query).await,
        "/version" | "/debug/vars" if offer == Offer::Metrics => response::not_found(),
        "/version" | "/debug/vars" if get_only => response::method_not_allowed("GET"),
        "/version" => version(api),
        "/debug/vars" => vars::variables(api).await,
        _ if api.options.profiles && offer == Offer::Client && profiles::is_profile(path) => {
            profiles::serve(request).await
        }
        _ => response::not_found(),
    }
}

/// `/metrics`.
async fn show_metrics(api: &Arc<Api>) -> Response<Body> {
    let Some(text) = metrics::scrape(&api.scraped).await else {
        return response::error(StatusCode::SERVICE_UNAVAILABLE, "the server stops");
    };
    let mut response = Response::new(Body::Text(text));
    response.headers_mut().insert(header::CONTENT_TYPE, METRICS);
    response
}

/// `/version` on the client port.
fn version(api: &Api) -> Response<Body> {
    response::with_type(JSON, version_text(api))
}

/// The versions of server, cluster and data directory.
fn version_text(api: &Api) -> String {
    let cluster = api.store.cluster_version().unwrap_or_else(|| "not_decided".to_owned());
    let storage = api.store.storage_version().unwrap_or_else(|| "unknown".to_owned());
    format!(
        "{{\"etcdserver\":\"{VERSION}\",\"etcdcluster\":\"{cluster}\",\"storage\":\"{storage}\"}}"
    )
}

/// Whether a path is a probe that is served; for tests of manifests.
pub fn is_probe(path: &str) -> bool {
    health::is_check(path)
}
