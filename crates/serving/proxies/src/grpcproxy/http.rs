//! Serves plain HTTP on the proxy's ports: metrics and health checks of a member and the proxy.
//!
//! *Contract.* `health.go` and `metrics.go` of `server/proxy/grpcproxy` of etcd v3.7.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use grpc::plain::{gzip, response};
use grpc::{Source, Status, method};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use node::requests::{Code, Rejected};
use proto::etcdserverpb::{RangeRequest, RangeResponse};
use telemetry::profiles;
use tokio::sync::mpsc;

use super::upstream::{self, Upstream};
use super::{Proxy, leader};

/// The timeout of the read in a health check.
const READ_MAX: Duration = Duration::from_secs(1);

/// The timeout for creating the watch in `/proxy/health`.
const WATCH_MAX: Duration = Duration::from_secs(3);

/// The timeout for fetching a member's metrics.
const METRICS_MAX: Duration = Duration::from_secs(30);

/// The maximum size of a member's metrics page.
const METRICS_BYTES_MAX: u64 = 64 << 20;

const METRICS: HeaderValue = HeaderValue::from_static("text/plain; version=0.0.4");
const PROXY_METRICS: HeaderValue =
    HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8; escaping=underscores");

/// Serves one HTTP request. Profiles are available only on the client port.
pub(super) async fn serve(
    proxy: Arc<Proxy>,
    request: Request<Source>,
    offers_profiles: bool,
) -> Response<grpc::Body> {
    let is_get = request.method() == Method::GET;
    let Some(path) = grpc::plain::Path::of(request.uri()) else { return response::bad_path() };
    match path.route.as_str() {
        "/health" | "/proxy/health" if !is_get => {
            let line = logging::warn("/health error");
            line.field("status-code", &StatusCode::METHOD_NOT_ALLOWED.as_u16()).emit();
            response::method_not_allowed("GET")
        }
        "/health" => proxy.counts.calls.health(read(&proxy, &proxy.upstream).await),
        "/proxy/health" => proxy.counts.calls.health(probe(&proxy).await),
        "/metrics" => {
            let member = proxy.upstream.current().member;
            match member.fetch("/metrics", METRICS_MAX, METRICS_BYTES_MAX).await {
                Ok(text) => response::with_type(METRICS, text),
                Err(reason) => {
                    logging::warn("failed to fetch the metrics of a member")
                        .field("error", &reason)
                        .emit();
                    response::error(StatusCode::INTERNAL_SERVER_ERROR, "Internal server error")
                }
            }
        }
        "/proxy/metrics" => {
            gzip::respond(request.headers(), PROXY_METRICS, proxy.counts.render(proxy.cache.len()))
        }
        path if offers_profiles && profiles::is_profile(path) => {
            profiles::serve(request.uri()).await
        }
        _ => response::not_found(),
    }
}

/// Checks health with a read. A rejection of the caller counts as healthy if there is a leader.
async fn read(proxy: &Proxy, upstream: &Upstream) -> Result<(), String> {
    let request = RangeRequest { key: Bytes::from_static(leader::KEY), ..RangeRequest::default() };
    let headers = upstream::headers();
    let asked = upstream.ask::<RangeResponse>(method::Method::Range, &headers, &request);
    let reason = match tokio::time::timeout(READ_MAX, asked).await {
        Err(_) => "context deadline exceeded".to_owned(),
        Ok(Ok(_)) => return Ok(()),
        // A member may check credentials before it contacts the leader, so a rejection alone does
        // not prove that a leader exists.
        Ok(Err(status)) if rejects_caller(&status) => match *proxy.has_leader.borrow() {
            true => return Ok(()),
            false => Rejected::NoLeader.status().1.into_owned(),
        },
        Ok(Err(status)) => rpc::status::client_text(status.code.number(), &status.message),
    };
    Err(format!("GET ERROR:{reason}"))
}

/// Whether a member rejected a request because of authentication or a rate limit.
pub(super) fn rejects_caller(status: &Status) -> bool {
    status.code == Code::PermissionDenied
        || *status == Rejected::UserEmpty.into()
        || *status == Rejected::TooManyRequests.into()
}

/// Checks that a read and a watch succeed through the proxy's advertised address.
async fn probe(proxy: &Proxy) -> Result<(), String> {
    let Some(own) = &proxy.own else { return Err("no connection to proxy".to_owned()) };
    read(proxy, own).await?;
    let created = async {
        let (sender, messages) = mpsc::channel(1);
        sender.send(leader::watch_request(0)).await.ok()?;
        let responses =
            own.open_stream(method::Method::Watch, &upstream::headers(), messages).await;
        responses.ok()?.next().await.ok()?
    };
    match tokio::time::timeout(WATCH_MAX, created).await {
        Ok(Some(_)) => Ok(()),
        _ => Err("WATCH TIMEOUT".to_owned()),
    }
}
