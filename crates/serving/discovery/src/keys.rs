//! A minimal client for etcd's v2 keys API, used for discovery URLs.
//!
//! *Invariants.* A request ends within [`TIMEOUT`] and a watch within [`WATCH_MAX`]. At most
//! [`RESPONSE_BYTES_MAX`] bytes of a response are read.
//!
//! *Contract.* `client/keys.go` and `client/client.go` of etcd v3.4: paths, parameters and error
//! messages.

use std::time::Duration;

use base::url::{Parts, Scheme, Url};
use http::{HeaderValue, Method, Request, StatusCode, Uri, header};
use net::Dialer;
use net::http1::{self, Connection, FullResponse};
use serde::Deserialize;

/// The timeouts for a whole request and for opening a connection.
const TIMEOUT: Duration = Duration::from_secs(5);
const DIAL_TIMEOUT: Duration = Duration::from_secs(30);

/// A watch is reopened after this time, in case the server died without closing the connection.
const WATCH_MAX: Duration = Duration::from_secs(360);

/// The maximum size of a response. It is enough for a thousand members with several URLs each.
const RESPONSE_BYTES_MAX: u64 = 4 << 20;

/// The maximum number of redirects that one request follows.
const REDIRECTS_MAX: usize = 10;

const FORM: HeaderValue = HeaderValue::from_static("application/x-www-form-urlencoded");

/// The v2 error code for a key that already exists.
pub(crate) const EXISTS: u64 = 105;
/// The v2 error code for a key that does not exist.
pub(crate) const NOT_FOUND: u64 = 100;
/// The v2 error code for a watch index that is no longer in the event history.
pub(crate) const CLEARED: u64 = 401;

/// The reason why a v2 request failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The server did not respond, or cannot serve now. The request may be retried.
    Unavailable(String),
    /// The request was rejected, with the v2 error code and the message of etcd's client.
    Refused { code: u64, text: String },
    /// The response is not a valid v2 API response.
    NotTheApi,
    /// The response has no body.
    Empty,
    /// The URL is invalid.
    Address(String),
}

/// A key or a directory in the v2 API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(crate) struct Node {
    pub key: String,
    pub value: String,
    pub nodes: Vec<Node>,
    #[serde(rename = "createdIndex")]
    pub created: u64,
    #[serde(rename = "modifiedIndex")]
    pub modified: u64,
}

impl Node {
    /// The last path segment of the node's key.
    pub(crate) fn name(&self) -> &str {
        self.key.rsplit('/').next().unwrap_or_default()
    }
}

#[derive(Deserialize)]
struct Success {
    node: Node,
}

#[derive(Deserialize)]
struct Refusal {
    #[serde(rename = "errorCode")]
    code: u64,
    message: String,
    #[serde(default)]
    cause: String,
    #[serde(default)]
    index: u64,
}

/// A client for the keys below one discovery URL.
pub(crate) struct Keys {
    dialer: Dialer,
    server: Url,
    /// The path of the discovery URL, still percent-encoded.
    path: String,
}

impl Keys {
    pub(crate) fn new(url: &str, dialer: Dialer) -> Result<Self, Failure> {
        let (server, path) = split_url(url)?;
        Ok(Self { server, dialer, path })
    }

    /// The URL of the server, without a path.
    pub(crate) fn server(&self) -> String {
        self.server.to_string()
    }

    /// The full path of the key `below`. An empty `below` means the discovery URL itself.
    pub(crate) fn path(&self, below: &str) -> String {
        let joined = super::registry::join_path(&[&self.path, below]);
        let is_open = below.is_empty() && self.path.ends_with('/') && joined != "/";
        if is_open { joined + "/" } else { joined }
    }

    /// Reads a key, and returns it together with the server's current index.
    pub(crate) async fn get(&self, below: &str) -> Result<(Node, u64), Failure> {
        let target = format!("{}?quorum=false&recursive=false&sorted=false", self.path(below));
        self.ask(Method::GET, target, String::new(), TIMEOUT).await
    }

    /// Creates a key, and fails if it already exists.
    pub(crate) async fn create(&self, below: &str, value: &str) -> Result<Node, Failure> {
        let target = format!("{}?prevExist=false", self.path(below));
        let body = format!("value={}", base::url::encode_query(value.as_bytes()));
        Ok(self.ask(Method::PUT, target, body, TIMEOUT).await?.0)
    }

    /// Waits for the first change at index `from` or later. Returns `None` if the server ends the
    /// request first.
    pub(crate) async fn watch(
        &self,
        below: &str,
        recursive: bool,
        from: u64,
    ) -> Result<Option<Node>, Failure> {
        let path = self.path(below);
        let target = format!("{path}?recursive={recursive}&wait=true&waitIndex={from}");
        match self.ask(Method::GET, target, String::new(), WATCH_MAX).await {
            Ok((node, _)) => Ok(Some(node)),
            // The body is empty if the server stops, or if a proxy times out first.
            Err(Failure::Empty) => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    async fn ask(
        &self,
        method: Method,
        target: String,
        body: String,
        within: Duration,
    ) -> Result<(Node, u64), Failure> {
        let late = |_| Failure::Unavailable("context deadline exceeded".to_owned());
        let asked = self.follow(method, target, body);
        tokio::time::timeout(within, asked).await.map_err(late)?
    }

    /// Sends a request, and follows redirects.
    async fn follow(
        &self,
        method: Method,
        mut target: String,
        body: String,
    ) -> Result<(Node, u64), Failure> {
        let mut server = self.server.clone();
        for _ in 0..=REDIRECTS_MAX {
            let uri: Uri = target.parse().map_err(|_| unreadable(&target))?;
            let mut request = Request::new(http1::full(body.clone().into()));
            *request.method_mut() = method.clone();
            *request.uri_mut() = uri;
            if !body.is_empty() {
                request.headers_mut().insert(header::CONTENT_TYPE, FORM);
            }
            let failed = |error: &(dyn std::error::Error + 'static)| {
                let reason = http1::reason(error);
                Failure::Unavailable(format!("dial {}: {reason}", server.authority()))
            };
            let dialled = self.dialer.dial(&server, DIAL_TIMEOUT).await.map_err(|e| failed(&e))?;
            let mut connection =
                Connection::open(dialled, &server).await.map_err(|e| failed(&e))?;
            let response = connection.send(request).await.map_err(|e| failed(&e))?;
            let status = response.status();
            let response =
                FullResponse::read(response, RESPONSE_BYTES_MAX).await.map_err(|error| {
                    Failure::Unavailable(format!("cannot read the response body: {error}"))
                })?;
            if status.is_redirection() {
                let Some(location) = response.header("location") else {
                    return Err(refused("client: Location header not set"));
                };
                if !location.starts_with('/') {
                    (server, _) = split_url(location)?;
                }
                target = path_and_query(location);
                continue;
            }
            let index = response.header("x-etcd-index").and_then(|it| it.parse().ok()).unwrap_or(0);
            return Ok((read(status, &response.body, &server.to_string())?, index));
        }
        Err(refused("client: too many redirects"))
    }
}

/// An error that the client itself detects, and that therefore has no v2 error code.
fn refused(text: &str) -> Failure {
    Failure::Refused { code: 0, text: text.to_owned() }
}

fn unreadable(url: &str) -> Failure {
    Failure::Address(format!("parse {url:?}: invalid URI"))
}

/// Splits a URL into the server's URL and the path.
fn split_url(url: &str) -> Result<(Url, String), Failure> {
    let parts = Parts::read(url).map_err(Failure::Address)?;
    let (scheme, port) = match parts.scheme.as_str() {
        "http" => (Scheme::Http, 80),
        "https" => (Scheme::Https, 443),
        other => return Err(Failure::Address(format!("unsupported protocol scheme {other:?}"))),
    };
    let name = parts.host.trim_end_matches(':');
    let has_port =
        base::url::split_host_port(&parts.host).is_some_and(|(_, port)| !port.is_empty());
    let host = if has_port { parts.host.clone() } else { format!("{name}:{port}") };
    let server = Url::of_address(scheme, &host).filter(|_| !name.is_empty());
    let server = server.ok_or_else(|| Failure::Address("http: no Host in request URL".into()))?;
    let target = path_and_query(&parts.text);
    Ok((server, target.split('?').next().unwrap_or_default().to_owned()))
}

/// Extracts the path and the query from a URL.
fn path_and_query(url: &str) -> String {
    let url = url.split('#').next().unwrap_or_default();
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    match rest.find(['/', '?']) {
        Some(at) => rest[at..].to_owned(),
        None => String::new(),
    }
}

/// Parses a v2 response into the node or the error that it carries.
fn read(status: StatusCode, body: &[u8], server: &str) -> Result<Node, Failure> {
    match status {
        StatusCode::OK | StatusCode::CREATED if body.is_empty() => Err(Failure::Empty),
        StatusCode::OK | StatusCode::CREATED => match serde_json::from_slice(body) {
            Ok(Success { node }) => Ok(node),
            Err(_) => Err(Failure::NotTheApi),
        },
        StatusCode::INTERNAL_SERVER_ERROR | StatusCode::SERVICE_UNAVAILABLE => {
            Err(Failure::Unavailable(format!("client: etcd member {server} has no leader")))
        }
        _ if status.is_server_error() => Err(Failure::Unavailable(format!(
            "client: etcd member {server} returns server error [{}]",
            status.canonical_reason().unwrap_or(status.as_str())
        ))),
        _ => match serde_json::from_slice(body) {
            Ok(Refusal { code, message, cause, index }) => Err(Failure::Refused {
                code,
                text: format!("{code}: {message} ({cause}) [{index}]"),
            }),
            Err(_) => Err(Failure::NotTheApi),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_a_server_and_a_path() {
        let of = |url: &str| split_url(url).map(|(server, path)| (server.to_string(), path));
        let is = |server: &str, path: &str| Ok((server.to_owned(), path.to_owned()));
        assert_eq!(of("https://discovery.etcd.io/a"), is("https://discovery.etcd.io:443", "/a"));
        assert_eq!(of("http://[::1]/v2/a%20b/?x#y"), is("http://[::1]:80", "/v2/a%20b/"));
        assert_eq!(of("http://a:1"), is("http://a:1", ""));
        for (url, expected) in [
            ("", "unsupported protocol scheme \"\""),
            ("foo", "unsupported protocol scheme \"\""),
            ("ftp://a/b", "unsupported protocol scheme \"ftp\""),
            ("http:///b", "http: no Host in request URL"),
            ("http://[::1", "parse \"http://[::1\": missing ']' in host"),
        ] {
            assert_eq!(of(url), Err(Failure::Address(expected.to_owned())), "{url}");
        }
    }

    #[test]
    fn responses_are_distinguished() {
        let of = |status: u16, body: &str| {
            read(StatusCode::from_u16(status).unwrap(), body.as_bytes(), "http://a:1")
        };
        let node =
            of(200, r#"{"action":"get","node":{"key":"/a/b","value":"3","createdIndex":7}}"#);
        let node = node.unwrap();
        assert_eq!((node.name(), node.value.as_str(), node.created), ("b", "3", 7));
        let missing = r#"{"errorCode":100,"message":"Key not found","cause":"/a","index":9}"#;
        let text = "100: Key not found (/a) [9]".to_owned();
        assert_eq!(of(404, missing), Err(Failure::Refused { code: NOT_FOUND, text }));
        for (status, body) in [(404, "404 page not found\n"), (200, "<html>"), (200, "{\"a\":1}")] {
            assert_eq!(of(status, body), Err(Failure::NotTheApi), "{body}");
        }
        assert_eq!(of(200, ""), Err(Failure::Empty));
        let away = |text: &str| Err(Failure::Unavailable(text.to_owned()));
        assert_eq!(of(503, ""), away("client: etcd member http://a:1 has no leader"));
        assert_eq!(
            of(502, ""),
            away("client: etcd member http://a:1 returns server error [Bad Gateway]")
        );
    }
}
