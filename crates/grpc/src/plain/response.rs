//! Builds small responses with the same headers and bodies as Go's `net/http`.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};

use crate::Body;

/// The content type of JSON.
pub const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// The content type of plain text.
pub const PLAIN: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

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
