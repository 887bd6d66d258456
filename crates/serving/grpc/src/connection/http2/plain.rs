//! Reproduces what Go's `net/http` adds to HTTP/2 requests and responses that are not gRPC. For
//! HTTP/1, hyper does the same.

use std::time::SystemTime;

use http::response::Parts;
use http::{HeaderMap, HeaderValue, StatusCode, header};

/// Whether the client waits for `100 Continue` before it sends the body.
pub(super) fn expects_continue(headers: &HeaderMap) -> bool {
    let values = headers.get_all(header::EXPECT).into_iter();
    values
        .flat_map(|value| value.as_bytes().split(|byte| *byte == b','))
        .any(|token| token.trim_ascii().eq_ignore_ascii_case(b"100-continue"))
}

/// Adds `date`, and `content-length` if the length of the body is known.
pub(super) fn complete(response: &mut Parts, length: Option<u64>, is_head: bool) {
    if let Ok(date) = HeaderValue::try_from(httpdate::fmt_http_date(SystemTime::now())) {
        response.headers.entry(header::DATE).or_insert(date);
    }
    let has_body = ![StatusCode::NO_CONTENT, StatusCode::NOT_MODIFIED].contains(&response.status);
    // A handler may omit the body for HEAD, so an empty one does not give the length for GET.
    if let Some(length) = length.filter(|length| has_body && (*length > 0 || !is_head)) {
        response.headers.entry(header::CONTENT_LENGTH).or_insert(length.into());
    }
}
