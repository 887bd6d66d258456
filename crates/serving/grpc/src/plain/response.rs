//! Builds small responses with the same headers and bodies as Go's `net/http`.

use bytes::Bytes;
use http::{HeaderValue, Method, Response, StatusCode, header};

use crate::Body;

/// The content type of JSON.
pub const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// The content type of plain text.
pub const PLAIN: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const HTML: HeaderValue = HeaderValue::from_static("text/html; charset=utf-8");

/// A 200 response with this content type and body.
pub fn with_type(kind: HeaderValue, text: impl Into<Bytes>) -> Response<Body> {
    let mut response = Response::new(Body::Plain(text.into()));
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

/// A JSON response with this status.
pub fn json(code: StatusCode, text: impl Into<Bytes>) -> Response<Body> {
    let mut response = with_type(JSON, text);
    *response.status_mut() = code;
    response
}

/// A plain-text response with the `nosniff` header, so that browsers do not guess another type.
pub fn text(code: StatusCode, text: String) -> Response<Body> {
    let mut response = with_type(PLAIN, text);
    *response.status_mut() = code;
    response
        .headers_mut()
        .insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// A plain-text error response. A newline is appended to the text.
pub fn error(code: StatusCode, what: &str) -> Response<Body> {
    text(code, format!("{what}\n"))
}

/// The 400 response for a path with an invalid escape.
pub fn bad_path() -> Response<Body> {
    error(StatusCode::BAD_REQUEST, "400 Bad Request")
}

/// A redirect to `location`. A GET request also gets a link in the body.
pub fn redirect(code: StatusCode, method: &Method, location: &str) -> Response<Body> {
    let shown = location.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    let shown = shown.replace('"', "&#34;").replace('\'', "&#39;");
    let link = format!("<a href=\"{shown}\">{}</a>.\n\n", code.canonical_reason().unwrap_or(""));
    let mut response = match *method {
        Method::GET => with_type(HTML, link),
        Method::HEAD => with_type(HTML, ""),
        _ => Response::new(Body::Empty),
    };
    *response.status_mut() = code;
    // The path and query of a request are always a valid header value.
    if let Ok(location) = HeaderValue::from_str(location) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    response
}

/// The 404 response for a path without a handler.
pub fn not_found() -> Response<Body> {
    error(StatusCode::NOT_FOUND, "404 page not found")
}

/// The 405 response for a path that supports only the `allowed` methods.
pub fn method_not_allowed(allowed: &'static str) -> Response<Body> {
    let mut response = error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    response.headers_mut().insert(header::ALLOW, HeaderValue::from_static(allowed));
    response
}

/// Formats the JSON body of `/health`.
pub fn health(is_healthy: bool, reason: &str) -> String {
    format!("{{\"health\":\"{is_healthy}\",\"reason\":{}}}", serde_json::json!(reason))
}
