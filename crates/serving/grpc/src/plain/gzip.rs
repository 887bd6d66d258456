//! Compresses a response for a client that asks for it.

use std::io::Write as _;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderMap, HeaderValue, Response, header};

use super::{header_items, response};
use crate::Body;

/// The value of `Content-Encoding`.
pub const ENCODING: HeaderValue = HeaderValue::from_static("gzip");

/// The default level takes longer, and makes a page of metrics less than a tenth smaller.
const LEVEL: u32 = 2;

/// Whether a request with these headers accepts gzip.
pub fn is_accepted(headers: &HeaderMap) -> bool {
    header_items(headers, header::ACCEPT_ENCODING).any(|item| {
        let (coding, weight) = item.split_once(';').unwrap_or((item, ""));
        let weight = weight.trim().strip_prefix("q=").and_then(|it| it.parse::<f32>().ok());
        coding.trim().eq_ignore_ascii_case("gzip") && weight.is_none_or(|weight| weight > 0.0)
    })
}

/// Compresses `content`.
pub fn compress(content: &[u8]) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::new(LEVEL));
    let compressed = encoder.write_all(content).and_then(|()| encoder.finish());
    compressed.expect("a vector takes all bytes").into()
}

/// A 200 response with a short text, which is compressed if the `request` accepts that.
pub fn respond(request: &HeaderMap, kind: HeaderValue, text: String) -> Response<Body> {
    if !is_accepted(request) {
        return response::with_type(kind, text);
    }
    let mut response = response::with_type(kind, compress(text.as_bytes()));
    response.headers_mut().insert(header::CONTENT_ENCODING, ENCODING);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gzip_is_used_only_if_it_is_accepted() {
        for (value, expected) in
            [("br, gzip", true), ("GZIP; q=0.5", true), ("gzip;q=0", false), ("identity", false)]
        {
            let pair = (header::ACCEPT_ENCODING, HeaderValue::from_static(value));
            assert_eq!(is_accepted(&HeaderMap::from_iter([pair])), expected, "{value}");
        }
    }
}
