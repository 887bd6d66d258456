//! Keeps HTTP/1.1 connections for reuse, and ends an exchange that makes no progress.
//!
//! *Invariants.* A connection returns to the pool only after a complete exchange. Dropping it at
//! any other time closes the socket and frees the request's body.

use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use futures_util::stream::try_unfold;
use http::header::{HOST, PROXY_AUTHORIZATION, USER_AGENT};
use http::response::Parts;
use http::{HeaderValue, Uri};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use net::{Dialer, Forwarder, Url};
use object_store::client::{HttpError, HttpRequest, HttpRequestBody};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::refusal;
use crate::failure::Failure;
use crate::runtime::Task;

/// The maximum number of idle connections.
const IDLE_MAX: usize = 24;

/// A connection that has been idle for this long is not reused. Stores close theirs after about
/// 20 seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// A request's body is handed to hyper in pieces of this size, each of which counts as progress.
const PIECE_BYTES: usize = 64 << 10;

const AGENT: &str = concat!("quorate/", env!("CARGO_PKG_VERSION"));

/// The idle connections, oldest first.
#[derive(Debug, Clone, Default)]
pub(super) struct Pool(Arc<Mutex<Vec<(Instant, Socket)>>>);

#[derive(Debug)]
struct Socket {
    url: Url,
    sender: SendRequest<Upload>,
    forwarder: Option<Forwarder>,
    _driver: Task,
}

/// A connection that is ready for one request.
pub(super) struct Connection {
    socket: Socket,
    pool: Pool,
}

impl Pool {
    fn idle(&self) -> MutexGuard<'_, Vec<(Instant, Socket)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take_idle(&self, url: &Url) -> Option<Socket> {
        let mut idle = self.idle();
        idle.retain(|(since, _)| since.elapsed() < IDLE_TIMEOUT);
        let at = idle.iter().rposition(|(_, socket)| socket.url == *url)?;
        Some(idle.remove(at).1)
    }

    /// Returns an idle connection to `url`, or opens one.
    pub(super) async fn take(
        &self,
        url: &Url,
        dialer: &Dialer,
        limit: Duration,
    ) -> io::Result<Connection> {
        while let Some(mut socket) = self.take_idle(url) {
            if let Ok(Ok(())) = timeout(limit, socket.sender.ready()).await {
                return Ok(Connection { socket, pool: self.clone() });
            }
        }
        // The dialer applies `limit` to TCP only. A proxy and TLS get the same time again.
        let dialled = timeout(2 * limit, dialer.dial(url, limit)).await??;
        let (sender, driver) =
            http1::handshake(TokioIo::new(dialled.stream)).await.map_err(io::Error::other)?;
        let _driver = Task::of(&tokio::spawn(driver));
        let socket = Socket { url: url.clone(), sender, forwarder: dialled.forwarder, _driver };
        Ok(Connection { socket, pool: self.clone() })
    }
}

impl Connection {
    pub(super) fn url(&self) -> &Url {
        &self.socket.url
    }

    /// Sends a request. The request and the response's body fail after `silence` without progress.
    pub(super) async fn send(
        mut self,
        mut request: HttpRequest,
        silence: Duration,
    ) -> Result<(Parts, impl Stream<Item = Result<Bytes, Failure>> + use<>), Failure> {
        self.address(&mut request);
        let progress = Arc::new(Notify::new());
        let has_body = request.body().content_length() > 0;
        let upload = |body| Upload { body, rest: Bytes::new(), progress: Arc::clone(&progress) };
        let mut response = pin!(self.socket.sender.send_request(request.map(upload)));
        let response = loop {
            tokio::select! {
                biased;
                response = &mut response => break response.map_err(|error| self.broken(&error))?,
                () = progress.notified() => {}
                () = sleep(silence) => return Err(self.silent(silence)),
            }
        };
        let (head, body) = response.into_parts();
        // A server may refuse a request without reading its body.
        let is_reusable = head.status.is_success() || !has_body;
        let next = move |(connection, body): (Self, _)| connection.read(body, silence, is_reusable);
        Ok((head, try_unfold((self, body), next)))
    }

    /// Sets the `Host` header, and the form of the target that the next hop expects.
    fn address(&self, request: &mut HttpRequest) {
        let host = request.uri().authority().map(|authority| authority.as_str().parse());
        if let Some(Ok(host)) = host {
            request.headers_mut().entry(HOST).or_insert(host);
        }
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static(AGENT));
        if let Some(forwarder) = &self.socket.forwarder {
            if let Some(Ok(value)) = forwarder.authorization.as_deref().map(str::parse) {
                request.headers_mut().insert(PROXY_AUTHORIZATION, value);
            }
            return;
        }
        // With the bucket in the host name the path can be empty, and `path` then returns `/`.
        let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
        if let Ok(target) = Uri::try_from(format!("{}{query}", request.uri().path())) {
            *request.uri_mut() = target;
        }
    }

    async fn read(
        self,
        mut body: Incoming,
        silence: Duration,
        is_reusable: bool,
    ) -> Result<Option<(Bytes, (Self, Incoming))>, Failure> {
        let frame = timeout(silence, body.frame()).await.map_err(|_| self.silent(silence))?;
        if let Some(frame) = frame.transpose().map_err(|error| self.broken(&error))? {
            return Ok(Some((frame.into_data().unwrap_or_default(), (self, body))));
        }
        let mut idle = self.pool.idle();
        if is_reusable && idle.len() < IDLE_MAX {
            idle.push((Instant::now(), self.socket));
        }
        Ok(None)
    }

    // What ended this connection has probably ended the idle ones too, so both failures close them.

    fn silent(&self, silence: Duration) -> Failure {
        self.pool.idle().clear();
        refusal::of_silence(self.url(), silence)
    }

    fn broken(&self, error: &hyper::Error) -> Failure {
        self.pool.idle().clear();
        refusal::of_exchange(self.url(), error)
    }
}

/// A request's body that reports each piece that is taken from it.
#[derive(Debug)]
struct Upload {
    body: HttpRequestBody,
    rest: Bytes,
    progress: Arc<Notify>,
}

impl Body for Upload {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        while self.rest.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(context)) {
                Some(Ok(frame)) => self.rest = frame.into_data().unwrap_or_default(),
                end => return Poll::Ready(end),
            }
        }
        self.progress.notify_one();
        let len = self.rest.len().min(PIECE_BYTES);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(len)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64 + self.body.size_hint().lower())
    }
}
