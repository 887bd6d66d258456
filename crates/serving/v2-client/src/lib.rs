//! The client of the v2 API: sends one HTTP request to one endpoint, and reads the response.
//!
//! *Invariants.* Paths are normalized before they are sent, so that etcd never redirects to the
//! normalized path.
//!
//! *Absent.* Retries and the choice of an endpoint. Connection reuse, because `ctl` and discovery
//! send only a few requests.
//!
//! *Contract.* `http.Transport` of Go 1.19 as `client/client.go` of etcd v3.4 uses it, including
//! its error texts.

pub mod keys;

use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use base::go;
use base::url::{encode_path, encode_query};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::{Method, StatusCode, header};
use net::Dialer;
use net::dns::LookupError;
use net::http1::{self, Connection, FullResponse};
use net::url::{Parts, Scheme, Url};
use serde::Serialize;
use store::v2::clean_path;

/// The maximum number of redirects that a request follows.
const REDIRECTS_MAX: usize = 10;

/// The content type of a body that [`form`] has encoded.
pub const FORM: &str = "application/x-www-form-urlencoded";

/// Why an endpoint gave no usable response. Another endpoint, or a later attempt, may succeed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The endpoint was unreachable, or its connection broke.
    #[error("{0}")]
    Connection(String),
    /// Any other error, with its message.
    #[error("{0}")]
    Other(String),
}

/// The address of a member or a proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The URL as messages show it.
    pub text: String,
    scheme: String,
    /// The host as the user gave it, with or without a port.
    host: String,
    path: String,
    /// The URL's query string, which is added to every request.
    query: String,
}

impl Endpoint {
    /// Parses a URL. The default scheme is `http`.
    pub fn read(text: &str) -> Result<Self, String> {
        let mut parts = Parts::read(text)?;
        if parts.scheme.is_empty() {
            let slashes = if text.starts_with("//") { "" } else { "//" };
            parts = Parts::read(&format!("http:{slashes}{text}"))?;
        }
        let Parts { scheme, host, path, text, .. } = parts;
        let query = text.split('#').next().and_then(|text| text.split_once('?'));
        let query = query.map_or(String::new(), |(_, query)| query.to_owned());
        Ok(Self { text, scheme, host, path, query })
    }

    /// The URL to dial.
    pub fn dialled(&self) -> Result<Url, Error> {
        let known = [Scheme::Http, Scheme::Https, Scheme::Unix, Scheme::Unixs];
        let found = known.into_iter().find(|known| known.text() == self.scheme);
        let Some(scheme) = found else {
            let scheme = go::quote(self.scheme.as_bytes());
            let text = format!("unsupported protocol scheme {scheme}; write http:// before it");
            return Err(Error::Other(text));
        };
        if scheme.is_unix() {
            return Url::parse(&self.text).map_err(|error| Error::Other(error.to_string()));
        }
        let port = if scheme.is_tls() { ":443" } else { ":80" };
        let found = Url::of_address(scheme, &self.host)
            .or_else(|| Url::of_address(scheme, &format!("{}{port}", self.host)));
        found
            .filter(|_| !self.host.is_empty())
            .ok_or_else(|| Error::Other("http: no Host in request URL".to_owned()))
    }

    /// The endpoint that the `Location` header of a redirect names.
    fn redirected(&self, location: Option<&str>) -> Result<Self, String> {
        let location = location.ok_or("location header not set")?;
        let is_path = location.starts_with('/') && !location.starts_with("//");
        let server =
            if is_path { format!("{}://{}", self.scheme, self.host) } else { String::new() };
        Self::read(&(server + location))
            .map_err(|_| format!("location header not valid URL: {location}"))
    }

    /// The path and the query of `request` at this endpoint.
    fn target(&self, request: &Request) -> String {
        let mut target = encode_path(&clean_path(&[self.path.as_bytes(), &request.path].concat()));
        let queries = [self.query.clone(), form(&request.query)];
        for (query, mark) in queries.iter().filter(|query| !query.is_empty()).zip(['?', '&']) {
            target.push(mark);
            target.push_str(query);
        }
        target
    }

    /// The full URL of `request` at this endpoint.
    fn url(&self, request: &Request) -> String {
        format!("{}://{}{}", self.scheme, self.host, self.target(request))
    }
}

/// An HTTP request that is not tied to an endpoint.
#[derive(Clone, Debug)]
pub struct Request {
    /// The HTTP method.
    pub method: Method,
    /// The path below that of the endpoint, not yet percent-encoded.
    pub path: Vec<u8>,
    /// The query parameters, sorted by name.
    pub query: Vec<(&'static str, Vec<u8>)>,
    /// The content type.
    pub kind: Option<&'static str>,
    /// The body.
    pub body: Option<Vec<u8>>,
}

impl Request {
    /// A request without parameters or a body.
    pub fn new(method: Method, path: impl Into<Vec<u8>>) -> Self {
        Self { method, path: path.into(), query: Vec::new(), kind: None, body: None }
    }

    /// Sets a JSON body.
    pub fn json(self, body: &impl Serialize) -> Self {
        let body = serde_json::to_vec(body).expect("a request has only strings as keys");
        Self { kind: Some("application/json"), body: Some(body), ..self }
    }

    /// Whether the request waits for a change.
    pub fn is_wait(&self) -> bool {
        self.query.iter().any(|(name, _)| *name == "wait")
    }
}

/// The dialer, timeouts and credentials for sending requests.
#[derive(Clone)]
pub struct Sender {
    /// Opens the connections.
    pub dialer: Dialer,
    /// The timeout for establishing a connection.
    pub connect_timeout: Duration,
    /// The timeout for the response headers; `None` means no timeout.
    pub header_timeout: Option<Duration>,
    /// `name:password` for basic authentication.
    pub credentials: Option<String>,
    /// The size limit of a response's body.
    pub response_bytes_max: u64,
    /// Receives each request as a curl command.
    pub print_curl: Option<fn(String)>,
}

impl Sender {
    /// Sends a request, and follows redirects. A status of 500 or above is an error.
    pub async fn follow(
        &self,
        endpoint: &Endpoint,
        request: &Request,
    ) -> Result<FullResponse, Error> {
        let (mut next, mut request) = (endpoint.clone(), request.clone());
        // A request that waits for a change has no header timeout.
        let header_timeout = self.header_timeout.filter(|_| !request.is_wait());
        let sender = Self { header_timeout, ..self.clone() };
        for _ in 0..=REDIRECTS_MAX {
            let response = sender.send(&next, &request).await?;
            if response.status / 100 != 3 {
                return reject_server_error(endpoint, response);
            }
            next = next.redirected(response.header("location")).map_err(Error::Other)?;
            // The location already contains the path and the query.
            (request.path, request.query) = (Vec::new(), Vec::new());
        }
        Err(Error::Other("client: too many redirects".to_owned()))
    }

    /// Sends a request, and returns any response. The caller enforces the overall deadline.
    pub async fn send(
        &self,
        endpoint: &Endpoint,
        request: &Request,
    ) -> Result<FullResponse, Error> {
        if let Some(print) = self.print_curl {
            let body = request.body.as_ref();
            let body = body.map_or(String::new(), |body| format!(" -d {}", go::quote(body)));
            let (method, url) = (&request.method, endpoint.url(request));
            print(format!("cURL Command: curl -X {method} {url}{body}"));
        }
        let begin = self.begin(endpoint, request);
        let (_connection, response) = match self.header_timeout {
            None => begin.await?,
            Some(header_timeout) => {
                let started = Instant::now();
                let begun = tokio::time::timeout(header_timeout, begin).await;
                // Timers have millisecond resolution, so also check the elapsed time for shorter
                // timeouts.
                let in_time = begun.ok().filter(|_| started.elapsed() <= header_timeout);
                in_time.ok_or_else(|| {
                    let endpoint = &endpoint.text;
                    Error::Other(format!("client: endpoint {endpoint} exceeded header timeout"))
                })??
            }
        };
        let response = FullResponse::read(response, self.response_bytes_max).await;
        response.map_err(|error| match error {
            http1::Error::Broken(_) => Error::Other("unexpected EOF".to_owned()),
            other => Error::Other(other.to_string()),
        })
    }

    /// Connects, sends the request and waits for the response headers.
    async fn begin(
        &self,
        endpoint: &Endpoint,
        request: &Request,
    ) -> Result<(Connection, hyper::Response<hyper::body::Incoming>), Error> {
        let url = endpoint.dialled()?;
        let dialled = match self.dialer.dial(&url, self.connect_timeout).await {
            Ok(dialled) => dialled,
            Err(error) => return Err(dial_error(&url, &error).await),
        };
        let mut connection = Connection::open(dialled, &url).await.map_err(broken)?;
        let response = connection.send(self.encode(endpoint, request)?).await.map_err(broken)?;
        Ok((connection, response))
    }

    fn encode(&self, endpoint: &Endpoint, request: &Request) -> Result<http1::Request, Error> {
        let mut builder = hyper::Request::builder()
            .method(&request.method)
            .uri(endpoint.target(request))
            .header(header::USER_AGENT, concat!("quorate/", env!("CARGO_PKG_VERSION")));
        if let Some(kind) = request.kind {
            builder = builder.header(header::CONTENT_TYPE, kind);
        }
        if let Some(credentials) = &self.credentials {
            let value = format!("Basic {}", STANDARD.encode(credentials));
            builder = builder.header(header::AUTHORIZATION, value);
        }
        let body = http1::full(Bytes::from(request.body.clone().unwrap_or_default()));
        builder.body(body).map_err(|error| Error::Other(error.to_string()))
    }
}

/// Converts a 5xx response to an error, so that the next endpoint is tried.
fn reject_server_error(endpoint: &Endpoint, response: FullResponse) -> Result<FullResponse, Error> {
    let member = &endpoint.text;
    match response.status {
        500 | 503 => Err(Error::Other(format!("client: etcd member {member} has no leader"))),
        status @ 501..=599 => {
            let status = StatusCode::from_u16(status).ok();
            let reason = status.and_then(|status| status.canonical_reason()).unwrap_or_default();
            let text = format!("client: etcd member {member} returns server error [{reason}]");
            Err(Error::Other(text))
        }
        _ => Ok(response),
    }
}

/// Describes a connection that failed before the response arrived, with Go's error text.
fn broken(error: hyper::Error) -> Error {
    if error.is_parse() {
        let text = "net/http: HTTP/1.x transport connection broken: malformed HTTP response; write \
                    https:// where the port has TLS";
        return Error::Other(text.to_owned());
    }
    let cause = std::error::Error::source(&error).and_then(|error| error.downcast_ref());
    match cause {
        Some(error) => Error::Connection(format!("read tcp: read: {}", go::error_text(error))),
        None => Error::Other("EOF".to_owned()),
    }
}

/// Describes a failure to connect, with the error text of Go's `net` package.
async fn dial_error(url: &Url, error: &io::Error) -> Error {
    if url.scheme().is_unix() {
        let (path, reason) = (url.socket_path(), go::error_text(error));
        return Error::Connection(format!("dial unix {path}: connect: {reason}"));
    }
    if error.get_ref().is_some_and(|cause| cause.is::<LookupError>()) {
        return Error::Connection(format!("dial tcp: {error}"));
    }
    if net::ProxyError::of(error).is_some() {
        return Error::Connection(format!("proxyconnect tcp: {error}"));
    }
    let mut address = url.authority().to_owned();
    if url.host().parse::<IpAddr>().is_err()
        && let Ok(found) = net::dns::addresses(url.authority()).await
        && let Some(first) = found.first()
    {
        address = first.to_string();
    }
    if error.raw_os_error().is_some() {
        let reason = go::error_text(error);
        return Error::Connection(match error.kind() {
            // The server accepted the connection, and reset it during the TLS handshake.
            io::ErrorKind::ConnectionReset => format!("read tcp {address}: read: {reason}"),
            _ => format!("dial tcp {address}: connect: {reason}"),
        });
    }
    match error.kind() {
        io::ErrorKind::TimedOut => Error::Connection(format!("dial tcp {address}: i/o timeout")),
        io::ErrorKind::UnexpectedEof => Error::Other("EOF".to_owned()),
        // Go added this prefix in 1.20, and etcdctl 3.4 was built with an older version.
        _ => Error::Other(error.to_string().replace("tls: failed to verify certificate: ", "")),
    }
}

/// URL-encodes name and value pairs for a form body or a query string.
pub fn form(pairs: &[(&'static str, Vec<u8>)]) -> String {
    let pair = |(name, value): &(&str, Vec<u8>)| format!("{name}={}", encode_query(value));
    pairs.iter().map(pair).collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_clean_and_escaped() {
        let endpoint = Endpoint::read("http://h:1/etcd/").unwrap();
        for (path, url) in [
            (&b"/v2/keys/a b"[..], "http://h:1/etcd/v2/keys/a%20b"),
            (b"/v2/keys//a/./b/../c/", "http://h:1/etcd/v2/keys/a/c/"),
            (b"/v2/keys/\xff?#%", "http://h:1/etcd/v2/keys/%FF%3F%23%25"),
            (b"/v2/keys/$&+,:;=@!", "http://h:1/etcd/v2/keys/$&+,:;=@%21"),
        ] {
            assert_eq!(endpoint.url(&Request::new(Method::GET, path)), url);
        }
        assert_eq!(
            form(&[("a", b"x y".to_vec()), ("b", b"+&/\n".to_vec())]),
            "a=x+y&b=%2B%26%2F%0A"
        );
        assert_eq!(clean_path(b"/../.."), b"/");
    }

    #[test]
    fn a_redirect_may_name_only_a_path() {
        let endpoint = Endpoint::read("https://h:1/a").unwrap();
        let next = |location| endpoint.redirected(location).map(|it| it.text);
        assert_eq!(next(Some("/b?c")).as_deref(), Ok("https://h:1/b?c"));
        assert_eq!(next(Some("http://g/b")).as_deref(), Ok("http://g/b"));
        assert!(next(None).is_err());
    }

    #[test]
    fn endpoints_are_read_as_go_reads_them() {
        for (text, shown) in [
            ("http://127.0.0.1:2379", Ok("http://127.0.0.1:2379")),
            ("localhost", Ok("http://localhost")),
            ("//a:1", Ok("http://a:1")),
            ("localhost:2379", Ok("localhost:2379")),
            (
                "127.0.0.1:1",
                Err("parse \"127.0.0.1:1\": first path segment in URL cannot contain colon"),
            ),
        ] {
            let read = Endpoint::read(text).map(|endpoint| endpoint.text);
            assert_eq!(read, shown.map(str::to_owned).map_err(str::to_owned));
        }
        let plain = Endpoint::read("localhost").unwrap().dialled().unwrap();
        assert_eq!(plain.authority(), "localhost:80");
        assert!(Endpoint::read("localhost:2379").unwrap().dialled().is_err());
    }
}
