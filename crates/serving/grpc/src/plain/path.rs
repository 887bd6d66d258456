//! Decodes the path of a request. A port does this once, before it selects a handler.

use base::percent;
use http::Uri;

/// The decoded path of a request.
#[derive(Debug)]
pub struct Path {
    /// The path with every escape decoded.
    pub bytes: Vec<u8>,
    /// The text to compare with routes. As in Go's multiplexer, an encoded slash does not separate
    /// segments, so it stays encoded.
    pub route: String,
}

impl Path {
    /// Decodes the path of a URI. Returns `None` if an escape is invalid.
    pub fn of(uri: &Uri) -> Option<Self> {
        let given = uri.path().as_bytes();
        let decode =
            |segment| String::from_utf8_lossy(&percent::decode(segment)).replace('/', "%2F");
        let route = given.split(|byte| *byte == b'/').map(decode).collect::<Vec<_>>().join("/");
        percent::invalid_escape(given)
            .is_none()
            .then(|| Self { bytes: percent::decode(given), route })
    }
}
