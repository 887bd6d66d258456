//! Serves one client connection, routing HTTP requests by path and gRPC calls by method.
//!
//! ```text
//!  gRPC ─► early (headers) ─► Method ─┬─ kv: cache, namespace
//!                                     ├─ watch, lease: merged
//!                                     ├─ cluster: the list of proxies
//!                                     └─ forward: the rest, as `route` lists it
//! ```

use std::future::pending;
use std::sync::Arc;
use std::time::Instant;

use grpc::connection::{self, Dialect, Limits, Opened, http1, http2};
use grpc::method::{self, Kind, Method};
use grpc::{Status, early, failure};
use http::{Response, header};
use net::Stream;
use node::requests::{Code, Rejected};
use peer::BoxFuture;

use super::body::Body;
use super::forward::{self, Call};
use super::route::{Rare, Route, route};
use super::settings::Settings;
use super::{Proxy, cluster, http as plain, kv, lease, watch};

/// The settings and state that all client connections share.
pub(super) struct Service {
    proxy: Arc<Proxy>,
    limits: Limits,
    has_profiles: bool,
}

impl Service {
    pub(super) fn new(proxy: Arc<Proxy>, settings: &Settings) -> Self {
        let limits = Limits {
            streams_max: settings.max_concurrent_streams,
            keepalive: (settings.grpc_keepalive_interval, settings.grpc_keepalive_timeout),
            dialect: Dialect::GrpcGo { ping_interval_min: settings.grpc_keepalive_min_time },
        };
        Self { proxy, limits, has_profiles: settings.enable_pprof }
    }

    /// Serves a connection until it closes. Without TLS (`is_plain`), all HTTP/2 counts as gRPC.
    pub(super) async fn serve(&self, stream: Stream, peer: net::RemoteAddress, is_plain: bool) {
        let plain = |request| {
            let (proxy, has_profiles) = (Arc::clone(&self.proxy), self.has_profiles);
            async move { plain::serve(proxy, request, has_profiles).await.map(Body::Own) }
        };
        match connection::open(stream).await {
            // The client disconnected, or sent nothing before the timeout.
            Err(_) => {}
            Ok(Opened::Http1(stream)) => http1::serve(stream, plain, pending::<()>()).await,
            Ok(Opened::Http2(stream, first)) => {
                let mut limits = self.limits.clone();
                if !is_plain {
                    limits.dialect = Dialect::NetHttp;
                }
                let service = |request: grpc::Request| {
                    let kind = request.head.headers.get(header::CONTENT_TYPE);
                    let is_grpc =
                        is_plain || kind.is_some_and(|kind| kind.as_bytes().starts_with(GRPC));
                    let proxy = Arc::clone(&self.proxy);
                    async move {
                        match is_grpc {
                            true => grpc(proxy, request).await,
                            false => plain(request.into_plain()).await,
                        }
                    }
                };
                let report = |limit| process::log_limit(limit, &limits, peer);
                http2::serve(stream, &first, &limits, service, pending::<()>(), &report).await;
            }
        }
    }

    /// Serves a connection to the `--metrics-addr` port.
    pub(super) async fn serve_metrics(&self, stream: Stream) {
        let limits = Limits { dialect: Dialect::NetHttp, ..self.limits.clone() };
        let service = |request| plain::serve(Arc::clone(&self.proxy), request, false);
        connection::serve_plain(stream, &limits, service, pending()).await;
    }
}

/// The common prefix of all gRPC content types.
const GRPC: &[u8] = b"application/grpc";

/// Serves a gRPC call.
async fn grpc(proxy: Arc<Proxy>, request: grpc::Request) -> Response<Body> {
    let grpc::Request { head, body } = request;
    let early::Head { timeout, content_type } = match early::check(&head) {
        Ok(head) => head,
        Err(refusal) => return refusal.map(Body::Own),
    };
    let Some(method) = Method::find(&head.path) else {
        let text = method::unknown(&head.path);
        return failure(&Status::new(Code::Unimplemented, text)).map(Body::Own);
    };
    let started = proxy.logs_requests.then(Instant::now);
    let counted = proxy.counts.calls.method(method);
    counted.started.increment();
    let response = dispatch(&proxy, Call { method, headers: head.headers.clone(), body });
    let result = match timeout {
        None => response.await,
        Some(timeout) => tokio::time::timeout(timeout, response)
            .await
            .unwrap_or_else(|_| Err(Rejected::DeadlineExceeded.into())),
    };
    let code = result.as_ref().map_or_else(Status::number, |_| 0);
    if let Some(started) = started {
        logging::info("answered a call")
            .field("grpc.service", method.info().service)
            .field("grpc.method", method.info().name)
            .field("grpc.code", Code::ALL.get(code).unwrap_or(&Code::Unknown).name())
            .duration("took", started.elapsed())
            .emit();
    }
    // A stream is still running at this point, so count it only if it failed to start.
    if method.info().kind == Kind::Unary || code > 0 {
        proxy.counts.calls.handled(method, code, None);
    }
    let mut response = result.unwrap_or_else(|status| failure(&status).map(Body::Own));
    response.headers_mut().insert(header::CONTENT_TYPE, content_type);
    response
}

async fn dispatch(proxy: &Arc<Proxy>, call: Call) -> Result<Response<Body>, Status> {
    // Rare calls are boxed, because a future is as large as its largest branch.
    match route(call.method) {
        Route::Range => kv::range(proxy, call).await,
        Route::Write(kind) => kv::write(proxy, call, kind).await,
        Route::Rare(route) => rare(proxy, route, call).await,
    }
}

/// Serves all gRPC methods other than reads and writes of keys.
fn rare(
    proxy: &Arc<Proxy>,
    route: Rare,
    call: Call,
) -> BoxFuture<'_, Result<Response<Body>, Status>> {
    Box::pin(async move {
        let method = call.method;
        let result = match route {
            Rare::Watch => watch::serve(proxy, call).await,
            Rare::KeepAlive => lease::keep_alive(proxy, call).await,
            Rare::MemberList => cluster::list(proxy, call).await,
            Rare::Namespaced(kind) => forward::namespaced(proxy, call, kind).await,
            Rare::WithoutNamespace if !proxy.namespace.is_none() => {
                let text = "this method is not available through a proxy with --namespace, \
                            because it covers all keys; connect to a member";
                Err(Status::new(Code::Unimplemented, text))
            }
            Rare::Unchanged | Rare::WithoutNamespace => forward::passthrough(proxy, call).await,
        };
        if may_change_any_key(method) {
            proxy.cache.clear();
        }
        result
    })
}

/// Whether a method may change keys or permissions that the proxy cannot identify.
fn may_change_any_key(method: Method) -> bool {
    use Method as M;
    let is_of_auth = method.info().service == M::Authenticate.info().service;
    is_of_auth && method != M::Authenticate
        || matches!(
            method,
            M::Compact
                | M::LeaseRevoke
                | M::Lock
                | M::Unlock
                | M::Campaign
                | M::Proclaim
                | M::Resign
        )
}
