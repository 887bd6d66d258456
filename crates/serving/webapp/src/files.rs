//! Serves the built files of `web/dist`, which are compiled into the binary.
//!
//! *Invariants.* A file is hashed and compressed once, at its first request, on a thread that
//! serves no connections.

use std::sync::OnceLock;

use bytes::Bytes;
use grpc::Body;
use grpc::plain::{gzip, header_items, response};
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use sha2::{Digest as _, Sha256};

/// The name and the content of each file.
const FILES: &[(&str, &[u8])] = &include!("../../../../web/dist/files.rs");

/// The content type for each ending of a file name.
const TYPES: [(&str, &str); 7] = [
    (".html", "text/html; charset=utf-8"),
    (".js", "text/javascript; charset=utf-8"),
    (".css", "text/css; charset=utf-8"),
    (".txt", "text/plain; charset=utf-8"),
    (".json", "application/json"),
    (".svg", "image/svg+xml"),
    (".png", "image/png"),
];

static PREPARED: [OnceLock<Prepared>; FILES.len()] = [const { OnceLock::new() }; FILES.len()];

/// What is derived from the content of a file.
struct Prepared {
    /// The quoted entity tag. It is sent as a weak tag, because both encodings share it.
    tag: String,
    /// `None` if compression does not make the file smaller.
    gzip: Option<Bytes>,
}

impl Prepared {
    fn of(content: &[u8]) -> Self {
        let digest = Sha256::digest(content);
        let tag: String = digest.iter().take(16).map(|byte| format!("{byte:02x}")).collect();
        let gzip = Some(gzip::compress(content)).filter(|gzip| gzip.len() < content.len());
        Self { tag: format!("\"{tag}\""), gzip }
    }
}

/// Serves the file `name`. An empty name stands for the page.
pub(crate) async fn serve(name: &str, request: &HeaderMap) -> Response<Body> {
    let name = if name.is_empty() { "index.html" } else { name };
    let Some(index) = FILES.iter().position(|(known, _)| *known == name) else {
        return crate::not_found();
    };
    let content = FILES[index].1;
    let prepare = move || PREPARED[index].get_or_init(|| Prepared::of(content));
    let prepared = match PREPARED[index].get() {
        Some(prepared) => prepared,
        None => tokio::task::spawn_blocking(prepare).await.unwrap_or_else(|_| prepare()),
    };
    let kind = HeaderValue::from_static(content_type(name).unwrap_or("application/octet-stream"));
    let is_current = |tag: &str| tag.trim_start_matches("W/") == prepared.tag;
    let mut response = Response::new(Body::Empty);
    if header_items(request, header::IF_NONE_MATCH).any(is_current) {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    } else if let Some(gzip) = prepared.gzip.as_ref().filter(|_| gzip::is_accepted(request)) {
        response = response::with_type(kind, gzip.clone());
        response.headers_mut().insert(header::CONTENT_ENCODING, gzip::ENCODING);
    } else {
        response = response::with_type(kind, content);
    }
    let headers = response.headers_mut();
    if let Ok(tag) = HeaderValue::try_from(format!("W/{}", prepared.tag)) {
        headers.insert(header::ETAG, tag);
    }
    // The names stay the same after an upgrade, so the browser must check its copy each time.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(header::VARY, HeaderValue::from_static("accept-encoding"));
    response
}

fn content_type(name: &str) -> Option<&'static str> {
    TYPES.iter().find(|(ending, _)| name.ends_with(ending)).map(|(_, kind)| *kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_has_a_content_type() {
        assert!(FILES.iter().any(|(name, _)| *name == "index.html"));
        for (name, _) in FILES {
            assert!(content_type(name).is_some(), "{name}");
        }
    }
}
