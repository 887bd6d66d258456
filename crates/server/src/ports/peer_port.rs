//! Serves the peer port: raft traffic and the other requests between members.
//!
//! ```text
//!  accept ─► Shared ─┬─ /members/auto-join ─► the status for `--auto-join`, if there is one
//!                    ├─ not begun ─► 503, or the version while it waits for old peers
//!                    ├─ /raft… ────► peer::Transport
//!                    └─ others ────► http::serve_peer
//! ```
//!
//! *Invariants.*
//! 1. Peer connections share their runtime only with the pump, so that heartbeats never wait behind
//!    client requests.
//! 2. A connection is closed if the peer stops reading, or if it is idle for `--raft-read-timeout`.
//!    etcd does the same, because its members keep unused connections open.
//! 3. Connections without raft traffic cannot use up the slots that raft connections need. When
//!    the port is nearly full, only a reserved number of non-raft connections stay open.
//!
//! *Contract.* `server/embed/etcd.go` and `server/etcdserver/api/etcdhttp/peer.go` of etcd v3.7.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use grpc::plain::response::{self, JSON};
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::Either;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use net::{GatePermit, Gates, Listener, RemoteAddress, Stream};
use node::start::Status;
use parking_lot::Mutex;
use peer::client::{JOIN_STATUS_PATH, RENEWAL_PATH};
use peer::{BoxFuture, ConnectionTimeouts, Transport};
use process::Acceptor;
use process::tls::Endpoint;
use tokio::sync::{Notify, oneshot};

use crate::access::auth::CallOrigin;
use crate::access::rejections;
use crate::protocols::http as plain;
use crate::requests::api::Api;
use crate::requests::pipeline::Pipeline;

/// The maximum size of a request's headers.
const HEAD_BYTES_MAX: usize = 64 << 10;

/// How long a lease request may occupy a connection slot that is reserved for raft. It needs a
/// round trip to a quorum.
const RESERVED_SLOT_TIMEOUT: Duration = Duration::from_millis(500);

/// The state that all peer connections share.
pub(crate) struct PeerPort {
    member: OnceLock<Opened>,
    /// Whether `/version` is served before the member has started.
    reports_version: AtomicBool,
    /// The response to [`JOIN_STATUS_PATH`]. Only `--auto-join` and restored members set it.
    join_status: Mutex<Option<String>>,
    /// Whether a raft request has arrived before the member has started.
    has_raft_traffic: AtomicBool,
    gates: Gates,
    timeouts: ConnectionTimeouts,
}

/// The handlers that serve the peer port once the member has started.
struct Opened {
    transport: Option<Transport>,
    pipeline: Pipeline,
    probes: plain::Probes,
}

impl PeerPort {
    pub(crate) fn new(gates: Gates, timeouts: ConnectionTimeouts) -> Self {
        Self {
            member: OnceLock::new(),
            reports_version: AtomicBool::new(false),
            join_status: Mutex::new(None),
            has_raft_traffic: AtomicBool::new(false),
            gates,
            timeouts,
        }
    }

    /// Reports this state of the data directory to other members from now on.
    pub(crate) fn report_join_status(&self, status: &Status) {
        *self.join_status.lock() = serde_json::to_string(status).ok();
    }

    /// Whether a raft request has arrived since the last call, while the member has not started.
    pub(crate) fn take_raft_traffic(&self) -> bool {
        self.has_raft_traffic.swap(false, Ordering::Relaxed)
    }

    /// Serves `/version` from now on. Members that replace an old cluster together wait for each
    /// other's versions before they start.
    pub(crate) fn report_version(&self) {
        self.reports_version.store(true, Ordering::Relaxed);
    }

    /// Starts to pass requests to this member's handlers.
    pub(crate) fn open(&self, api: Arc<Api>) {
        // `open` is called only once, so setting the cell cannot fail.
        let transport = api.member.transport().cloned();
        let (pipeline, probes) = (Pipeline::new(Arc::clone(&api)), plain::Probes::new(api));
        drop(self.member.set(Opened { transport, pipeline, probes }));
    }

    /// Accepts connections until the process exits. Before [`Self::open`], requests get a 503, so
    /// that other members do not hang while this member bootstraps.
    pub(crate) fn accept(
        self: &Arc<Self>,
        listener: Listener,
        acceptor: Acceptor,
        failed: tokio::sync::mpsc::Sender<String>,
    ) {
        let port = Arc::clone(self);
        net::spawn(async move {
            let error =
                acceptor.run(&listener, move |stream, peer, _| port.serve(stream, peer)).await;
            // The first failure stops the process, so later failures can be dropped.
            drop(failed.try_send(format!("accept on {}: {error}", listener.address())));
        });
    }

    async fn serve(self: Arc<Self>, mut stream: Stream, peer: RemoteAddress) {
        if !matches!(stream, Stream::Tls(_)) {
            let first = process::log_wrong_protocol(&stream, Endpoint::Peer, false, peer);
            let Ok(()) = tokio::time::timeout(self.timeouts.read(), first).await else { return };
        }
        // A non-raft request may acquire this permit, which the connection holds until it closes.
        let permit = Arc::new(OnceLock::new());
        let abandoned = Arc::new(Notify::new());
        let service = service_fn(|request| {
            let response = self.start_response(request, peer, Arc::clone(&permit));
            let abandoned = Arc::clone(&abandoned);
            async move {
                let response = response.await;
                if let Either::Left(Either::Right(raft_stream)) = response.body() {
                    raft_stream.notify_when_abandoned(abandoned);
                }
                Ok::<_, Infallible>(response)
            }
        });
        stream.limit_unsent();
        let io = TokioIo::new(net::Timeouts::of_writes(self.timeouts.write()).apply(&mut stream));
        let mut builder = http1::Builder::new();
        builder
            .timer(TokioTimer::new())
            .header_read_timeout(self.timeouts.read())
            .max_buf_size(HEAD_BYTES_MAX);
        tokio::select! {
            biased;
            () = abandoned.notified() => stream.reset(),
            // An error closes only this connection, and the other member reconnects.
            _closed = builder.serve_connection(io, service) => {}
        }
    }

    /// Runs a lease renewal in its own task, so that it takes effect even if the follower has
    /// already closed the connection. Other requests are cancelled with their connection.
    fn start_response(
        self: &Arc<Self>,
        request: Request<Incoming>,
        peer: RemoteAddress,
        permit: Arc<OnceLock<GatePermit>>,
    ) -> BoxFuture<'static, Response<Body>> {
        let (port, is_renewal) = (Arc::clone(self), request.uri().path() == RENEWAL_PATH);
        let response = Box::pin(async move { port.respond(request, peer, &permit).await });
        if !is_renewal {
            return response;
        }
        let (sender, receiver) = oneshot::channel();
        net::contain::spawn(async { drop(sender.send(response.await)) });
        Box::pin(async { receiver.await.unwrap_or_else(|_| busy()) })
    }

    async fn respond(
        &self,
        request: Request<Incoming>,
        peer: RemoteAddress,
        permit: &OnceLock<GatePermit>,
    ) -> Response<Body> {
        // Only browsers send this header, and no page has any business here.
        if request.headers().contains_key(header::ORIGIN) {
            let text = "the peer port does not serve web pages";
            return closing(response::error(StatusCode::FORBIDDEN, text));
        }
        if request.uri().path() == JOIN_STATUS_PATH
            && let Some(json) = self.join_status.lock().clone()
        {
            return closing_json(json);
        }
        let Some(Opened { transport, pipeline, probes }) = self.member.get() else {
            if Transport::serves(request.uri().path()) {
                self.has_raft_traffic.store(true, Ordering::Relaxed);
            }
            let is_reported = self.reports_version.load(Ordering::Relaxed);
            let is_asked = request.uri().path() == "/version";
            return if is_reported && is_asked { early_version() } else { busy() };
        };
        match transport {
            Some(transport) if Transport::serves(request.uri().path()) => {
                transport.serve(request).await.map(Either::Left)
            }
            _ => {
                // The prefix also matches `/leases/internal`, which queries a TTL.
                let is_lease_request = request.uri().path().starts_with(RENEWAL_PATH);
                // A peer's certificate must not authenticate a user.
                let (origin, request) =
                    (CallOrigin::new(peer, None), request.map(grpc::Source::from));
                let response = plain::serve_peer(pipeline, probes, origin, request);
                if self.may_stay_open(permit) {
                    return response.await.map(Either::Right);
                }
                // Serving a lease request costs no more than refusing it, and it is safe to repeat.
                if is_lease_request
                    && let Ok(response) =
                        tokio::time::timeout(RESERVED_SLOT_TIMEOUT, response).await
                {
                    return closing(response);
                }
                rejections::PEER_PORT_FULL.log(peer, (), |fields| fields);
                busy()
            }
        }
    }

    /// Whether a connection with a non-raft request leaves enough slots for raft.
    fn may_stay_open(&self, permit: &OnceLock<GatePermit>) -> bool {
        permit.get().is_some()
            || self.gates.questions.try_enter().is_some_and(|taken| permit.set(taken).is_ok())
            || !self.gates.is_peer_port_nearly_full()
    }
}

/// A 503 response that closes the connection, so that the peer retries on a new connection.
fn busy() -> Response<Body> {
    let mut refusal = Response::new(grpc::Body::Empty);
    *refusal.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    closing(refusal)
}

/// The `/version` response of a member that has not opened its data directory yet.
fn early_version() -> Response<Body> {
    let server = peer::Version::ETCD;
    closing_json(format!(r#"{{"etcdserver":"{server}","etcdcluster":"not_decided"}}"#))
}

/// A JSON response that closes the connection, which holds no permit for non-raft traffic.
fn closing_json(json: String) -> Response<Body> {
    closing(response::with_type(JSON, json))
}

/// Makes a response close its connection.
fn closing(mut response: Response<grpc::Body>) -> Response<Body> {
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response.map(Either::Right)
}

/// The body of a response to another member, from the raft transport or from a plain HTTP handler.
type Body = Either<peer::Body, grpc::Body>;

/// Logs that the peer ports are being served.
pub(crate) fn log_serving(addresses: &[String]) {
    for address in addresses {
        logging::info("serving peer traffic").field("address", address).emit();
    }
}
