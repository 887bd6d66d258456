//! Health, metrics and version endpoints. They need no authentication and are not audited.

use std::sync::Arc;

use grpc::plain::response::JSON;
use grpc::plain::{Query, gzip, response};
use grpc::{Body, Source};
use http::{HeaderValue, Method, Response, StatusCode, header};
use hyper::Request;
use process::ports::Port;
use telemetry::{metrics, profiles};

use super::peer::{self, version_text};
use super::{forwarded, health, vars};
use crate::access::auth::lasting;
use crate::features::exit_report;
use crate::protocols::cluster_header::CLUSTER_ID;
use crate::requests::api::Api;

const BINARY: HeaderValue = HeaderValue::from_static("application/octet-stream");
const METRICS: HeaderValue =
    HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8; escaping=underscores");

/// Serves the probes without exposing any other access to the member.
pub(crate) struct Probes(Arc<Api>);

impl Probes {
    pub(crate) fn new(api: Arc<Api>) -> Self {
        Self(api)
    }

    /// Serves a request on a client or metrics port.
    pub(super) async fn serve(
        &self,
        port: Port,
        path: &str,
        request: &mut Request<Source>,
    ) -> Response<Body> {
        let api = &self.0;
        request.body_mut().drain().await;
        let is_not_get = request.method() != Method::GET;
        let query = Query::of(request.uri().query());
        match path {
            "/metrics" => show_metrics(api, gzip::is_accepted(request.headers())).await,
            "/health" if is_not_get => response::method_not_allowed("GET"),
            "/health" => health::health(api, &query).await,
            _ if health::is_probe(path) && is_not_get => response::method_not_allowed("GET"),
            _ if health::is_probe(path) => health::check(api, path, &query).await,
            "/version" | "/debug/vars" if port == Port::Metrics => response::not_found(),
            "/version" | "/debug/vars" if is_not_get => response::method_not_allowed("GET"),
            "/version" => response::with_type(JSON, version_text(api)),
            "/debug/vars" => vars::variables(api).await,
            _ if api.options.profiles && port != Port::Metrics && profiles::is_profile(path) => {
                profiles::serve(request.uri()).await
            }
            _ => response::not_found(),
        }
    }

    /// Serves a request on the peer port. Returns `None` if the request is not a probe.
    pub(super) async fn serve_peer(&self, method: &Method, path: &str) -> Option<Response<Body>> {
        peer::probe(&self.0, method, path).await
    }

    /// Takes the error with which the member `id` exits.
    pub(super) async fn serve_exit(&self, id: &str, request: Request<Source>) -> Response<Body> {
        let (member, (head, body)) = (&self.0.member, request.into_parts());
        if head.headers.get(CLUSTER_ID).is_none_or(|it| *it != *member.cluster_id().to_string()) {
            return response::error(StatusCode::PRECONDITION_FAILED, "cluster ID mismatch");
        }
        match (base::go::parse_uint(id, 16), forwarded::read(body).await) {
            (Err(_), _) => response::not_found(),
            (_, Err(refusal)) => *refusal,
            (Ok(id), Ok(error)) => {
                exit_report::receive(member, base::MemberId(id), &error);
                Response::new(Body::Empty)
            }
        }
    }

    /// Serves a peer's request for the table of simple tokens, which lets no reader log in.
    pub(super) async fn serve_tokens(&self, body: Source) -> Response<Body> {
        let wanted = match forwarded::read(body).await {
            Ok(wanted) => wanted,
            Err(refusal) => return *refusal,
        };
        match lasting::answer(&self.0.core, wanted).await {
            Ok(table) => response::with_type(BINARY, table),
            Err(status) => response::error(StatusCode::SERVICE_UNAVAILABLE, &status.message),
        }
    }
}

/// Serves `/metrics`.
async fn show_metrics(api: &Arc<Api>, is_compressed: bool) -> Response<Body> {
    let Some(text) = metrics::scrape(&api.scraped, is_compressed).await else {
        return response::error(StatusCode::SERVICE_UNAVAILABLE, "the server is shutting down");
    };
    let mut response = Response::new(Body::Text(text));
    response.headers_mut().insert(header::CONTENT_TYPE, METRICS);
    if is_compressed {
        response.headers_mut().insert(header::CONTENT_ENCODING, gzip::ENCODING);
    }
    response
}
