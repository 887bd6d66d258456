//! The web console's built files, and the rules for its requests. A member and `quorate console`
//! both serve the console through this crate.
//!
//! ```text
//!  request ─► origin ─┬─ GET ──► files, config.json
//!                     └─ POST ─► (the server) ─► read_only ─► the API
//! ```
//!
//! *Invariants.*
//! 1. A page of another origin can neither call the API nor read a response.
//! 2. In read-only mode, only the requests on an allowlist are served.
//!
//! *Absent.* Sockets, sessions and the API itself. The source of the files is in `web/`.

mod files;
pub mod read_only;

use grpc::Body;
use grpc::json::{Failure, failure};
use grpc::plain::{origin, response};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header, request};

/// The header with the session token. Every POST needs it, because a browser lets another origin
/// send it only after a CORS preflight, which never succeeds.
pub const SESSION: HeaderName = HeaderName::from_static("x-console-session");

/// The headers of every response.
const SECURITY_HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; \
         connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
];

const CROSS_ORIGIN: Failure = Failure::constant(
    7,
    "the console refuses requests from pages of another origin; behind nginx, serve HTTPS, or \
     set \"proxy_set_header Host $http_host;\" for a member",
);
const NOT_JSON: Failure =
    Failure::constant(3, "the console's API needs the header Content-Type: application/json");

const NOT_FOUND: &str = "404 page not found; the console is at /console/ of a member, and at / of \
    quorate console; behind nginx, end proxy_pass with that path, and location with a slash";

/// The script that adds a missing final slash to the page's URL. The page names it in a query,
/// because no relative path reaches the console while that slash is missing.
const SLASH_SCRIPT: &str = "slash.js";

/// The program that serves the console.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// `quorate console`.
    Local,
    /// A member with `--enable-console`.
    Member,
}

/// The settings of a console.
#[derive(Debug, Clone, Copy)]
pub struct App {
    /// The program that serves the console.
    pub mode: Mode,
    /// Whether requests must pass [`read_only::check`].
    pub is_read_only: bool,
}

impl App {
    /// Answers a request, or returns `None` for a POST of JSON from the console's own origin, which
    /// the caller serves. `name` comes from [`name_of`].
    pub async fn answer(self, request: &request::Parts, name: &str) -> Option<Response<Body>> {
        if !origin::is_same(&request.method, &request.uri, &request.headers) {
            return Some(failure(&CROSS_ORIGIN));
        }
        let name = request.uri.query().filter(|query| *query == SLASH_SCRIPT).unwrap_or(name);
        match request.method {
            Method::POST if is_json(&request.headers) => None,
            Method::POST => Some(failure(&NOT_JSON)),
            Method::GET | Method::HEAD if name == "config.json" => Some(self.config()),
            Method::GET | Method::HEAD => Some(files::serve(name, &request.headers).await),
            _ => Some(response::method_not_allowed("GET, HEAD, POST")),
        }
    }

    fn config(self) -> Response<Body> {
        let mode = match self.mode {
            Mode::Local => "local",
            Mode::Member => "member",
        };
        let text = format!(r#"{{"mode":"{mode}","read_only":{}}}"#, self.is_read_only);
        response::json(StatusCode::OK, text)
    }
}

/// The file or the call that a path below the console's base names. nginx drops or doubles the
/// first slash if only one of `location` and `proxy_pass` ends with a slash.
pub fn name_of(path: &str) -> &str {
    path.trim_start_matches('/')
}

/// The 404 response for a browser, which says how to reach the console.
pub fn not_found() -> Response<Body> {
    response::error(StatusCode::NOT_FOUND, NOT_FOUND)
}

/// Adds the security headers to a response, and forbids caching unless the response allows it.
/// A stream also asks nginx to pass on each message at once.
pub fn secure(mut response: Response<Body>) -> Response<Body> {
    let is_stream = matches!(response.body(), Body::Stream(_));
    let headers = response.headers_mut();
    if is_stream {
        headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    }
    for (name, value) in SECURITY_HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

fn is_json(headers: &HeaderMap) -> bool {
    let kind = headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    let kind = kind.and_then(|kind| kind.split(';').next());
    kind.is_some_and(|kind| kind.trim().eq_ignore_ascii_case("application/json"))
}
