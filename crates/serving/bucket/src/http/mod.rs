//! The HTTP client of `object_store`: it sends requests, repeats them, and explains failures.
//!
//! *Invariants.*
//! 1. Every failure is an error whose source is a [`Failure`]. The library does not expose the
//!    status and the body of a response, so they are interpreted here.
//! 2. Only this module repeats requests. Each request of a backup is safe to repeat.
//! 3. Only the content of an object is streamed. Other responses are read completely, so that a cut
//!    one is repeated too.

mod progress;
mod refusal;
mod retry;
mod xml;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use backup::Cause;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{Stream, TryStreamExt};
use http::header::AUTHORIZATION;
use http::{HeaderValue, Method, StatusCode};
use http_body_util::StreamBody;
use hyper::body::Frame;
use net::http1::{Connection, Pool};
use net::{Dialer, Proxies, Scheme, Url, tls};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};

pub(crate) use self::refusal::of_deletion;
pub(crate) use self::retry::{PROGRESS_BYTES_MIN, Policy, Retry};

use crate::failure::Failure;

/// The maximum size of a response that is not an object. A page of a listing has about 1 MB.
const RESPONSE_BYTES_MAX: usize = 32 << 20;

/// The maximum size of a token file.
const TOKEN_BYTES_MAX: u64 = 1 << 20;

/// The maximum number of idle connections.
const IDLE_MAX: usize = 24;

/// An idle connection expires after this time. Stores close theirs after about 20 seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// The connect timeout for a metadata service. It is on the same machine, if there is one.
const METADATA_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Which servers a client talks to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Store,
    /// The servers that issue credentials. Those without TLS are metadata services.
    Credentials,
}

/// The token with which a container asks for its credentials.
#[derive(Debug, Clone)]
pub(crate) enum ContainerToken {
    Given(HeaderValue),
    /// The file is read for each request, because the token is rotated.
    File(String),
}

impl ContainerToken {
    fn read(&self) -> Result<HeaderValue, Failure> {
        let path = match self {
            Self::Given(token) => return Ok(token.clone()),
            Self::File(path) => path,
        };
        let bytes = platform::file::read(path, TOKEN_BYTES_MAX)
            .map_err(|error| Failure::refused(platform::file::describe(path, &error)))?;
        let token = platform::text::decode(&bytes).ok().and_then(|it| it.trim().parse().ok());
        let mut token: HeaderValue =
            token.ok_or_else(|| Failure::refused(format!("{path} is not one line of text")))?;
        token.set_sensitive(true);
        Ok(token)
    }
}

/// An HTTP/1.1 client. Clones share their connections.
#[derive(Debug, Clone)]
pub(crate) struct Client {
    role: Role,
    policy: Policy,
    direct: Dialer,
    proxied: Dialer,
    pool: Arc<Pool>,
    /// Whether a server has ever responded. Until then, a refused connection is likely a typo.
    has_responded: Arc<AtomicBool>,
    /// Replaces an empty `Authorization` header, which is removed if there is no such token.
    pub(crate) container_token: Option<ContainerToken>,
}

impl Client {
    pub(crate) fn new(role: Role, policy: Policy, tls: Arc<tls::Client>) -> Self {
        let direct = Dialer::new(tls, None);
        let proxied = direct.clone().with_proxies(Proxies::of_environment());
        let pool = Pool::new(IDLE_MAX, IDLE_TIMEOUT);
        Self {
            role,
            policy,
            direct,
            proxied,
            pool,
            has_responded: Arc::default(),
            container_token: None,
        }
    }

    async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, Failure> {
        let headers = request.headers_mut();
        if headers.get(AUTHORIZATION).is_some_and(HeaderValue::is_empty) {
            headers.remove(AUTHORIZATION);
            let token = self.container_token.as_ref().map(ContainerToken::read).transpose()?;
            headers.extend(token.map(|token| (AUTHORIZATION, token)));
        }
        let url = server_of(&request)?;
        let mut retry = Retry::new(self.policy.for_request(&request));
        loop {
            let result = match self.connection_to(&url).await {
                Ok(connection) => self.exchange(connection, &url, &request, retry.count()).await,
                Err(error) => {
                    let failure = refusal::of_connect(&url, &error);
                    if self.is_metadata(&url) {
                        return Err(Failure { cause: Cause::Refused, ..failure });
                    }
                    let is_timeout = error.kind() == std::io::ErrorKind::TimedOut;
                    if !is_timeout && !self.has_responded.load(Ordering::Relaxed) {
                        retry.shorten();
                    }
                    Err(failure)
                }
            };
            match result {
                Ok(response) => return Ok(response),
                Err(failure) => retry.pause(self.naming_proxy(&url, failure)).await?,
            }
        }
    }

    /// Adds the proxy to a failure, because silence or an error page may come from the proxy.
    fn naming_proxy(&self, url: &Url, failure: Failure) -> Failure {
        match self.proxied.proxy_for(url) {
            Some(proxy) if !self.is_metadata(url) && !failure.reason.contains(proxy) => Failure {
                reason: format!("{}, through the proxy {proxy}", failure.reason),
                ..failure
            },
            _ => failure,
        }
    }

    fn is_metadata(&self, url: &Url) -> bool {
        self.role == Role::Credentials && !url.scheme().is_tls()
    }

    async fn connection_to(&self, url: &Url) -> std::io::Result<Connection> {
        if let Some(idle) = self.pool.take(url) {
            return Ok(idle);
        }
        let (dialer, limit) = match self.is_metadata(url) {
            // A proxy would reach the metadata service of its own machine.
            true => (&self.direct, METADATA_CONNECT_TIMEOUT),
            false => (&self.proxied, self.policy.connect_timeout),
        };
        // The dialer applies `limit` to TCP only. A proxy and TLS get the same time again.
        let dialled = tokio::time::timeout(2 * limit, dialer.dial(url, limit)).await??;
        Connection::open(dialled, url).await.map_err(std::io::Error::other)
    }

    async fn exchange(
        &self,
        connection: Connection,
        url: &Url,
        request: &HttpRequest,
        retries: u32,
    ) -> Result<HttpResponse, Failure> {
        let is_metadata = self.is_metadata(url);
        let silence = self.policy.silence(request, retries);
        let (head, body) = progress::send(
            Arc::clone(&self.pool),
            connection,
            url.clone(),
            request.clone(),
            silence,
        )
        .await?;
        self.has_responded.store(true, Ordering::Relaxed);
        let mut query = request.uri().query().unwrap_or_default().split('&');
        let is_listing = query.any(|pair| ["list-type=2", "comp=list"].contains(&pair));
        let is_object = self.role == Role::Store && request.method() == Method::GET && !is_listing;
        if is_object && head.status.is_success() {
            let frames = body.map_ok(Frame::data).map_err(http_error);
            let body = HttpResponseBody::new(StreamBody::new(frames));
            return Ok(HttpResponse::from_parts(head, body));
        }
        let body = collect(body).await?;
        let text = String::from_utf8_lossy(&body);
        // The library falls back to version 1 of the metadata protocol on this status.
        let is_expected = is_metadata && head.status == StatusCode::FORBIDDEN;
        // S3 reports some failures of a POST after it has sent the status 200.
        if !head.status.is_success() && !is_expected || head.status == 200 && xml::is_error(&text) {
            return Err(refusal::of_response(request, &head, &text));
        }
        let body = if is_listing { xml::clean_listing(&text)?.into_bytes() } else { body };
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

fn server_of(request: &HttpRequest) -> Result<Url, Failure> {
    let uri = request.uri();
    let (scheme, port) = match uri.scheme_str() {
        Some("http") => (Scheme::Http, 80),
        _ => (Scheme::Https, 443),
    };
    // The library signs the host in lowercase, so the `Host` header must have that form too.
    let host = uri.host().map(str::to_ascii_lowercase);
    let address = host.map(|host| format!("{host}:{}", uri.port_u16().unwrap_or(port)));
    let url = address.and_then(|address| Url::of_address(scheme, &address));
    url.ok_or_else(|| {
        Failure::refused("the server's URL has no valid host").advise("check the endpoint")
    })
}

async fn collect(body: impl Stream<Item = Result<Bytes, Failure>>) -> Result<Vec<u8>, Failure> {
    let append = |mut bytes: Vec<u8>, chunk: Bytes| async move {
        if bytes.len() + chunk.len() > RESPONSE_BYTES_MAX {
            return Err(refusal::not_a_store());
        }
        bytes.extend_from_slice(&chunk);
        Ok(bytes)
    };
    body.try_fold(Vec::new(), append).await
}

fn http_error(failure: Failure) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, failure)
}

impl HttpService for Client {
    fn call<'a, 'b>(
        &'a self,
        request: HttpRequest,
    ) -> BoxFuture<'b, Result<HttpResponse, HttpError>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(async move { self.send(request).await.map_err(http_error) })
    }
}

impl HttpConnector for Client {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}
