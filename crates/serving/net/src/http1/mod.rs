//! The HTTP/1.1 client, for other members, object stores, discovery, the proxies and the tools.
//!
//! *Invariants.*
//! 1. A request is sent at most once.
//! 2. Dropping a [`Connection`] closes its socket, and frees the body of its request.
//! 3. All connections have the same socket and body types, so hyper's client is compiled once.
//!
//! *Absent.* Retries, redirects and time limits of requests, which differ between callers.

mod pool;
#[cfg(test)]
mod tests;

use std::error::Error as StdError;
use std::iter::successors;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{Stream, TryStreamExt as _};
use http::header::{CONTENT_LENGTH, HOST, PROXY_AUTHORIZATION};
use http::{HeaderMap, HeaderValue, Response, Uri};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::task::JoinSet;

pub use pool::{Pool, PooledBody};

use crate::{Dialled, Forwarder, Timeouts, Url};

/// The size limit of a connection's buffers, and therefore of a response's headers.
const BUFFER_BYTES_MAX: usize = 128 << 10;

type BodyError = Box<dyn StdError + Send + Sync>;

/// The body of a request.
pub type Body = UnsyncBoxBody<Bytes, BodyError>;

/// A request. Only the path and the query of its URI are used.
pub type Request = http::Request<Body>;

/// A `GET` request.
pub fn get(path: &'static str) -> Request {
    let mut request = Request::default();
    *request.uri_mut() = Uri::from_static(path);
    request
}

/// A body that is in memory.
pub fn full(bytes: Bytes) -> Body {
    Full::new(bytes).map_err(BodyError::from).boxed_unsync()
}

/// Gives a request a body of `len` bytes. The request fails if `pieces` fails or ends early.
pub fn streamed<E: Into<BodyError> + 'static>(
    mut head: http::request::Parts,
    len: u64,
    pieces: impl Stream<Item = Result<Bytes, E>> + Send + 'static,
) -> Request {
    if len == 0 {
        return Request::from_parts(head, Body::default());
    }
    head.headers.insert(CONTENT_LENGTH, len.into());
    Request::from_parts(head, Body::new(StreamBody::new(pieces.map_ok(Frame::data).err_into())))
}

/// Why an open connection gave no usable response.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The connection broke, or the response is not valid HTTP.
    #[error("{}", Vec::from_iter(causes(.0).map(ToString::to_string)).join(": "))]
    Broken(#[from] hyper::Error),
    /// The response is longer than allowed.
    #[error("response body exceeds {0} bytes limit")]
    TooLong(u64),
}

/// Iterates over an error and its sources.
pub fn causes<'a>(
    error: &'a (dyn StdError + 'static),
) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    successors(Some(error), |error| (*error).source())
}

/// The text of an error's innermost source, in Go's wording if that is an I/O error.
pub fn reason(error: &(dyn StdError + 'static)) -> String {
    let root = causes(error).last().unwrap_or(error);
    root.downcast_ref().map_or_else(|| root.to_string(), base::go::error_text)
}

/// A connection that carries one request at a time.
#[derive(Debug)]
pub struct Connection {
    url: Url,
    forwarder: Option<Forwarder>,
    sender: SendRequest<Body>,
    _driver: JoinSet<()>,
}

impl Connection {
    /// Starts HTTP on a stream that leads to `url`.
    pub fn open(dialled: Dialled, url: &Url) -> BoxFuture<'_, hyper::Result<Self>> {
        Self::open_with(dialled, url, Timeouts::default())
    }

    /// Like [`Self::open`], with timeouts on the socket.
    pub fn open_with(
        Dialled { stream, forwarder }: Dialled,
        url: &Url,
        timeouts: Timeouts,
    ) -> BoxFuture<'_, hyper::Result<Self>> {
        // An `async fn` would be compiled again in each crate that awaits it.
        Box::pin(async move {
            let socket = TokioIo::new(timeouts.apply(stream));
            let opened = Builder::new().max_buf_size(BUFFER_BYTES_MAX).handshake(socket);
            let (sender, driver) = opened.await?;
            // An error of the connection also reaches the request in progress.
            let _driver = JoinSet::from_iter([async move { drop(driver.await) }]);
            Ok(Self { url: url.clone(), forwarder, sender, _driver })
        })
    }

    /// Whether the connection can carry another request.
    pub fn is_open(&self) -> bool {
        !self.sender.is_closed()
    }

    /// Sends a request. The response's body can be read only while the connection exists.
    pub fn send(
        &mut self,
        mut request: Request,
    ) -> BoxFuture<'_, hyper::Result<Response<Incoming>>> {
        self.address(&mut request);
        Box::pin(async move {
            self.sender.ready().await?;
            self.sender.send_request(request).await
        })
    }

    /// Sends a request, and reads a response whose body has at most `max` bytes.
    pub async fn request(&mut self, request: Request, max: u64) -> Result<FullResponse, Error> {
        FullResponse::read(self.send(request).await?, max).await
    }

    /// Adds a missing `Host` header, and gives the target the form that the next hop expects.
    fn address(&self, request: &mut Request) {
        let scheme = self.url.scheme();
        let host = if scheme.is_unix() { "localhost" } else { self.url.authority() };
        let host = host.strip_suffix(if scheme.is_tls() { ":443" } else { ":80" }).unwrap_or(host);
        let value = host.parse().unwrap_or(HeaderValue::from_static("localhost"));
        request.headers_mut().entry(HOST).or_insert(value);
        let mut target = request.uri().path_and_query().map_or("/".into(), ToString::to_string);
        if let Some(Forwarder { authorization }) = &self.forwarder {
            target = format!("http://{host}{target}");
            if let Some(Ok(value)) = authorization.as_deref().map(str::parse) {
                request.headers_mut().insert(PROXY_AUTHORIZATION, value);
            }
        }
        *request.uri_mut() = target.parse().unwrap_or_default();
    }
}

/// A response with its complete body.
#[derive(Debug)]
pub struct FullResponse {
    /// The status code.
    pub status: u16,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

impl FullResponse {
    /// Reads a body of at most `max` bytes.
    pub async fn read(
        response: Response<impl hyper::body::Body<Data = Bytes, Error = hyper::Error> + Unpin>,
        max: u64,
    ) -> Result<Self, Error> {
        let ((head, mut body), mut bytes) = (response.into_parts(), Vec::new());
        while let Some(frame) = body.frame().await {
            let data = frame?.into_data().unwrap_or_default();
            if (bytes.len() + data.len()) as u64 > max {
                return Err(Error::TooLong(max));
            }
            bytes.extend_from_slice(&data);
        }
        Ok(Self { status: head.status.as_u16(), headers: head.headers, body: bytes.into() })
    }

    /// The body as text, without the trailing newline that Go adds to error responses.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(self.body.strip_suffix(b"\n").unwrap_or(&self.body)).into_owned()
    }

    /// The value of a header, if it is text.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}
