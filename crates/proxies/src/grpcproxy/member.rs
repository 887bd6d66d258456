//! One member behind the proxy, and the connections to it.
//!
//! A member limits the streams of each connection (`--max-concurrent-streams`), and a call beyond
//! that limit would wait for streams that may never end. So another connection is opened when all
//! are full.
//!
//! *Invariants.* 1. There are at most [`CONNECTIONS_MAX`] connections, of which calls that wait for
//! other clients leave [`CONNECTIONS_RESERVED`] to the rest. 2. One connection is opened at a time,
//! within [`CONNECT_MAX`].

use std::sync::Arc;
use std::time::Duration;

use base::go::error_text;
use bytes::Bytes;
use config::Discovery;
use discovery::Connector;
use discovery::upstream::root;
use grpc::Status;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderValue, Request, Uri, header};
use hyper::client::conn::http1;
use hyper::client::conn::http2::Builder;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use node::requests::Code;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::connection::Connection;
use super::http::collect_body;
use super::request_body::RequestBody;
use super::settings::Settings;

/// Connections to one member.
pub(super) const CONNECTIONS_MAX: usize = 1_024;

/// Those of them that only calls of [`Priority::High`] may use.
const CONNECTIONS_RESERVED: usize = 128;

/// How long a connection to a member may take to open: what etcd's proxy gives its client.
const CONNECT_MAX: Duration = Duration::from_secs(5);

/// Bytes of one response that a member may send before they are read.
const STREAM_WINDOW: u32 = 1 << 20;

/// The same for all responses of a connection: so many that a slow client does not block others.
const CONNECTION_WINDOW: u32 = i32::MAX as u32;

/// Bytes of a request that wait for the connection.
const SEND_BUFFER: usize = 512 * 1024;

/// The interval of pings is raised to this, as gRPC for Go does.
const PING_INTERVAL_MIN: Duration = Duration::from_secs(10);

/// Which connections a call may use.
#[derive(Debug, Clone, Copy)]
pub(super) enum Priority {
    /// All of them: reads, writes, renewals of leases and the proxy's own checks.
    High,
    /// All but the reserved ones: calls that hold their stream until other clients act.
    Low,
}

impl Priority {
    const fn connections_max(self) -> usize {
        match self {
            Self::High => CONNECTIONS_MAX,
            Self::Low => CONNECTIONS_MAX - CONNECTIONS_RESERVED,
        }
    }
}

/// Why there is no connection for a call.
#[derive(Debug)]
pub(super) enum ConnectError {
    Unreachable(String),
    /// All streams of all connections are in use.
    Full,
}

impl From<ConnectError> for Status {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Unreachable(reason) => {
                let text = format!("last connection error: connection error: desc = \"{reason}\"");
                Self::new(Code::Unavailable, text)
            }
            ConnectError::Full => {
                let text = "grpc-proxy: too many streams to the member; raise its \
                            --max-concurrent-streams";
                Self::new(Code::ResourceExhausted, text)
            }
        }
    }
}

/// How members are reached; the same for all.
pub(super) struct Dialer {
    builder: Builder<TokioExecutor>,
    discovery: Discovery,
}

impl Dialer {
    pub(super) fn new(settings: &Settings) -> Self {
        let tls = &settings.member_tls;
        let discovery = Discovery {
            cert: tls.cert.clone(),
            key: tls.key.clone(),
            cacert: tls.cacert.clone(),
            insecure_skip_tls_verify: tls.trusts_any_server,
            insecure_transport: !tls.trusts_any_server,
            ..Discovery::default()
        };
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_send_buf_size(SEND_BUFFER);
        if !settings.dial_keepalive_time.is_zero() {
            builder
                .keep_alive_interval(settings.dial_keepalive_time.max(PING_INTERVAL_MIN))
                .keep_alive_timeout(settings.dial_keepalive_timeout)
                .keep_alive_while_idle(settings.permit_without_stream);
        }
        Self { builder, discovery }
    }
}

/// One member.
pub(super) struct Member {
    pub endpoint: String,
    connector: Connector,
    builder: Builder<TokioExecutor>,
    scheme: Scheme,
    authority: Authority,
    connections: Mutex<Vec<Arc<Connection>>>,
    /// Held while connecting.
    connecting: tokio::sync::Mutex<()>,
}

impl Member {
    /// The member at an endpoint, without a connection yet.
    pub(super) fn new(dialer: &Dialer, endpoint: &str) -> Result<Self, String> {
        let connector =
            Connector::to(&dialer.discovery, endpoint).map_err(|error| error.to_string())?;
        let url = connector.endpoint();
        let host = if url.scheme().is_unix() { "localhost" } else { url.authority() };
        let authority = Authority::try_from(host)
            .map_err(|error| format!("error parsing endpoint {endpoint:?}: {error}"))?;
        Ok(Self {
            endpoint: endpoint.to_owned(),
            scheme: if connector.is_secure() { Scheme::HTTPS } else { Scheme::HTTP },
            connector,
            builder: dialer.builder.clone(),
            authority,
            connections: Mutex::default(),
            connecting: tokio::sync::Mutex::new(()),
        })
    }

    /// Whether both endpoints name the same address, as `host:2379` and `http://host:2379` do.
    pub(super) fn has_address_of(&self, other: &Self) -> bool {
        let (url, other_url) = (self.connector.endpoint(), other.connector.endpoint());
        self.endpoint == other.endpoint
            || !url.scheme().is_unix()
                && !other_url.scheme().is_unix()
                && (&self.scheme, &self.authority) == (&other.scheme, &other.authority)
    }

    /// An open connection with a free stream, which is taken until the result is dropped.
    pub(super) fn free_connection(&self, priority: Priority) -> Option<Arc<Connection>> {
        let connections = self.connections.lock();
        let mut allowed = connections.iter().take(priority.connections_max());
        allowed.find(|connection| connection.has_free_stream()).cloned()
    }

    /// A connection with a free stream, which is opened if there is none.
    pub(super) async fn connect(
        &self,
        priority: Priority,
    ) -> Result<Arc<Connection>, ConnectError> {
        if let Some(connection) = self.free_connection(priority) {
            return Ok(connection);
        }
        let _turn = self.connecting.lock().await;
        self.connections.lock().retain(|it| it.takes_calls() || it.calls() > 0);
        if let Some(connection) = self.free_connection(priority) {
            return Ok(connection);
        }
        if self.connections.lock().len() >= priority.connections_max() {
            return Err(ConnectError::Full);
        }
        let opened = timeout(CONNECT_MAX, self.dial()).await;
        let opened = opened.unwrap_or_else(|_| Err("i/o timeout".to_owned()));
        let connection = opened.map(Arc::new).map_err(|reason| {
            ConnectError::Unreachable(format!("transport: Error while dialing: {reason}"))
        })?;
        self.connections.lock().push(Arc::clone(&connection));
        Ok(connection)
    }

    async fn dial(&self) -> Result<Connection, String> {
        let socket = self.connector.open().await.map_err(|error| {
            let address = self.connector.endpoint().authority();
            format!("dial tcp {address}: connect: {}", error_text(&error))
        })?;
        Connection::open(self.builder.clone(), socket).await
    }

    /// Whether any call is in progress.
    pub(super) fn has_calls(&self) -> bool {
        self.connections.lock().iter().any(|connection| connection.calls() > 0)
    }

    /// Closes the connections that have no calls.
    pub(super) fn close_idle(&self) {
        self.connections.lock().retain(|connection| connection.calls() > 0);
    }

    /// Makes further calls use new connections, because the present ones do not respond.
    pub(super) fn retire_connections(&self) {
        self.connections.lock().iter().for_each(|connection| connection.retire());
    }

    /// Closes all connections, which fails the calls in progress.
    pub(super) fn close(&self) {
        self.connections.lock().drain(..).for_each(|connection| connection.close());
    }

    /// The HTTP/2 request for a call.
    pub(super) fn request(
        &self,
        path: &'static str,
        headers: &HeaderMap,
        body: RequestBody,
    ) -> Request<RequestBody> {
        let mut request = Request::new(body);
        *request.headers_mut() = headers.clone();
        *request.method_mut() = http::Method::POST;
        *request.uri_mut() = self.uri(path);
        request
    }

    fn uri(&self, path: &'static str) -> Uri {
        let mut parts = http::uri::Parts::default();
        parts.scheme = Some(self.scheme.clone());
        parts.authority = Some(self.authority.clone());
        parts.path_and_query = Some(PathAndQuery::from_static(path));
        // The parts are complete.
        Uri::from_parts(parts).unwrap_or_default()
    }

    /// The body of a plain `GET`: by HTTP/1 where the member's port is without TLS.
    pub(super) async fn fetch(
        &self,
        path: &'static str,
        within: Duration,
        bytes_max: usize,
    ) -> Result<Bytes, String> {
        let mut request = Request::new(RequestBody::Unary(None));
        let fetched = async {
            if self.connector.is_secure() {
                *request.uri_mut() = self.uri(path);
                let connection = self.connect(Priority::High).await;
                let connection = connection.map_err(|error| Status::from(error).message)?;
                let response = connection.send(request).await.map_err(|error| error.reason)?;
                return collect_body(response.into_body(), bytes_max).await;
            }
            *request.uri_mut() = Uri::from_static(path);
            let host = HeaderValue::from_str(self.authority.as_str());
            request.headers_mut().insert(header::HOST, host.map_err(|e| e.to_string())?);
            let stream = self.connector.open().await.map_err(|error| error_text(&error))?;
            let opened = http1::handshake(TokioIo::new(stream)).await;
            let (mut sender, connection) = opened.map_err(|error| error.to_string())?;
            // The response reports how the connection ends.
            tokio::spawn(connection);
            let response = sender.send_request(request).await;
            let response = response.map_err(|error| root(&error).to_string())?;
            collect_body(response.into_body(), bytes_max).await
        };
        let timed_out = |_| format!("{} takes too long", self.endpoint);
        timeout(within, fetched).await.map_err(timed_out)?
    }
}
