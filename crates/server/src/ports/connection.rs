//! Serves one client connection: detects its protocol from the first bytes and dispatches its
//! requests.

use std::sync::Arc;

use config::Config;
use grpc::connection::{self, Dialect, HEAD_TIMEOUT, Limits, Opened, http1, http2};
use grpc::{BY_GATEWAY, Body, Request, Source};
use http::{Response, header};
use net::{RemoteAddress, RemoteIdentity, Stream};
use process::Access;
use process::ports::{self, Port};
use tokio::time::timeout;

use crate::access::auth::CallOrigin;
use crate::access::rejections;
use crate::ports::stop::{self, ConnectionGuards};
use crate::protocols::gateway::Sockets;
use crate::protocols::http::{self as plain, Probes, Site};
use crate::protocols::services;
use crate::requests::api::Api;
use crate::requests::pipeline::Pipeline;
use crate::state::core::Phase;

/// The handlers and limits that all client connections share.
pub(crate) struct Service {
    pub(crate) pipeline: Pipeline,
    site: Arc<Site>,
    limits: Limits,
}

impl Service {
    pub(crate) fn new(api: Arc<Api>, config: &Config) -> Self {
        let limits = ports::connection_limits(config);
        let (pipeline, access) = (Pipeline::new(Arc::clone(&api)), Access::of(config));
        let site = Arc::new(Site { pipeline: pipeline.clone(), probes: Probes::new(api), access });
        Self { pipeline, site, limits }
    }

    /// Serves a connection until it closes.
    pub(crate) async fn serve(
        &self,
        stream: Stream,
        (peer, identity): (RemoteAddress, Option<RemoteIdentity>),
        port: Port,
        guards: ConnectionGuards,
    ) {
        let ConnectionGuards { busy, http1, open } = guards;
        // As in etcd, a stop does not wait for the clients of a metrics port.
        let (busy, _open) = (port != Port::Metrics).then_some((busy, open)).unzip();
        let is_tls = identity.is_some();
        let is_shared_without_tls = port == Port::Client && !is_tls;
        let http1_guard = is_shared_without_tls.then_some(http1);
        let mut phase = self.pipeline.phase();
        if !is_tls {
            let serves_grpc = matches!(port, Port::Client | Port::Grpc);
            let first_bytes =
                process::log_wrong_protocol(&stream, port.endpoint(), serves_grpc, peer);
            tokio::select! {
                biased;
                waited = timeout(HEAD_TIMEOUT, first_bytes) => if waited.is_err() { return },
                () = Phase::Stopping.reached(&mut phase) => {}
            }
        }
        let opened = match port {
            // Without TLS negotiation, these ports serve only HTTP/1.
            Port::Http | Port::Metrics if !is_tls => Ok(Opened::Http1(stream.into())),
            _ => tokio::select! {
                biased;
                opened = connection::open(stream) => opened,
                () = stop::opening_deadline(phase.clone()) => return,
            },
        };
        let (origin, sockets) = (CallOrigin::new(peer, identity.as_ref()), Sockets::default());
        let (http1_guard, closes_at) = match opened {
            Ok(Opened::Http2(..)) if is_shared_without_tls => {
                drop(http1_guard);
                (None, Phase::Draining)
            }
            _ => (http1_guard, Phase::Stopping),
        };
        let stopping = async move {
            closes_at.reached(&mut phase).await;
            (busy, http1_guard)
        };
        match opened {
            // The client disconnected or sent nothing before the timeout.
            Err(_) => {}
            Ok(Opened::Http1(_)) if port == Port::Grpc => {
                origin.log(rejections::HTTP_ON_GRPC_PORT, "", |fields| fields);
            }
            Ok(Opened::Http1(stream)) => {
                let service = |mut request: http::Request<Source>| {
                    request.extensions_mut().insert(sockets.clone());
                    let site = Arc::clone(&self.site);
                    respond_plain(site, request, origin.clone(), identity.clone(), port)
                };
                http1::serve(stream, service, stopping).await;
            }
            Ok(Opened::Http2(stream, first)) => {
                let mut limits = self.limits.clone();
                let report = |limit| process::log_limit(limit, &self.limits, peer);
                if port == Port::Grpc || is_shared_without_tls {
                    // Every HTTP/2 request on this connection is gRPC.
                    let service =
                        |request| services::serve(self.pipeline.clone(), origin.clone(), request);
                    http2::serve(stream, &first, &limits, service, stopping, &report).await;
                } else {
                    // With TLS, etcd has Go's HTTP server in front of gRPC.
                    limits.dialect = Dialect::NetHttp;
                    let service = |request| self.respond(request, &origin, &identity, port);
                    http2::serve(stream, &first, &limits, service, stopping, &report).await;
                }
            }
        }
        sockets.end().await;
    }

    /// Serves a connection of the local socket, which speaks only gRPC.
    pub(crate) async fn serve_local(&self, stream: Stream, stopping: impl Future) {
        let Ok(Opened::Http2(stream, first)) = connection::open(stream).await else { return };
        let service =
            |request| services::serve(self.pipeline.clone(), CallOrigin::local(), request);
        let report = |limit| process::log_limit(limit, &self.limits, RemoteAddress::Unix);
        http2::serve(stream, &first, &self.limits, service, stopping, &report).await;
    }

    /// Responds to an HTTP/2 request on a port that serves both gRPC and plain HTTP.
    async fn respond(
        &self,
        request: Request,
        origin: &CallOrigin,
        identity: &Option<RemoteIdentity>,
        port: Port,
    ) -> Response<Body> {
        if port == Port::Client && has_grpc_type(&request.head.headers) {
            let request = request.with_decoded_path();
            return services::serve(self.pipeline.clone(), origin.clone(), request).await;
        }
        let (site, request) = (Arc::clone(&self.site), request.into_plain());
        // Boxed, so that this large future does not enlarge the future of every gRPC request.
        Box::pin(respond_plain(site, request, origin.clone(), identity.clone(), port)).await
    }
}

/// Responds to a plain HTTP request.
async fn respond_plain(
    site: Arc<Site>,
    mut request: http::Request<Source>,
    origin: CallOrigin,
    identity: Option<RemoteIdentity>,
    port: Port,
) -> Response<Body> {
    if port != Port::Client && has_grpc_type(request.headers()) {
        origin.log(process::NO_GRPC, "", |fields| fields.text("port", port.endpoint().label()));
    }
    let is_proxied = request.headers().contains_key(BY_GATEWAY);
    let origin = if is_proxied { origin.without_certificate() } else { origin };
    if let Some(identity) = identity {
        // Handlers check for this extension to learn that the request came over TLS.
        request.extensions_mut().insert(identity);
    }
    plain::serve(&site, port, origin, request).await
}

fn has_grpc_type(headers: &http::HeaderMap) -> bool {
    let kind = headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    kind.is_some_and(|kind| kind.contains("application/grpc"))
}
