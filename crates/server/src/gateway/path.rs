//! Resolves paths as Go's `ServeMux` does: redirects unclean paths, and decodes percent escapes.

use base::percent;
use bytes::Bytes;
use grpc::Body;
use http::{HeaderValue, Method, Response, StatusCode, Uri, header};

const HTML: HeaderValue = HeaderValue::from_static("text/html; charset=utf-8");

/// The target of a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// The decoded path to serve.
    Path(String),
    /// A redirect to another path.
    Redirect(String),
}

/// Resolves a URI. Returns `None` if the path does not belong to the gateway.
pub(super) fn target(uri: &Uri) -> Option<Target> {
    let given = uri.path();
    if !given.contains("v3") && !given.contains('%') {
        return None;
    }
    let renamed = match given.strip_prefix("/v3beta/") {
        Some(rest) => format!("/v3/{rest}"),
        None => given.to_owned(),
    };
    let clean = String::from_utf8(store::v2::clean_path(renamed.as_bytes())).ok()?;
    let path = percent::decode_valid(&clean)?;
    let is_root = path == "/v3";
    if !is_root && !path.starts_with("/v3/") {
        return None;
    }
    if !is_root && clean == renamed {
        return Some(Target::Path(path));
    }
    let slash = if is_root { "/" } else { "" };
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    Some(Target::Redirect(format!("{clean}{slash}{query}")))
}

/// Builds a temporary redirect to `location`.
pub(super) fn redirect(method: &Method, location: &str) -> Response<Body> {
    let mut response = Response::new(Body::Plain(Bytes::new()));
    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    let is_read = [Method::GET, Method::HEAD].contains(method);
    if is_read {
        let shown = location.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
        let shown = shown.replace('"', "&#34;").replace('\'', "&#39;");
        let text = format!("<a href=\"{shown}\">Temporary Redirect</a>.\n\n");
        *response.body_mut() = Body::Plain(text.into());
        response.headers_mut().insert(header::CONTENT_TYPE, HTML);
    }
    // A request path is always a valid header value.
    if let Ok(location) = HeaderValue::from_str(location) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_taken_as_go_takes_them() {
        let at = |path: &str| Some(Target::Path(path.to_owned()));
        let redirected = |path: &str| Some(Target::Redirect(path.to_owned()));
        for (path, target_of_it) in [
            ("/v3/kv/range", at("/v3/kv/range")),
            ("/v3/kv/range/", at("/v3/kv/range/")),
            ("/v3/", at("/v3/")),
            ("/v3beta/kv/range", at("/v3/kv/range")),
            ("/v3beta/", at("/v3/")),
            ("/v3/kv/r%61nge", at("/v3/kv/range")),
            ("/%763/kv", at("/v3/kv")),
            ("/v3", redirected("/v3/")),
            ("/v3?a=b", redirected("/v3/?a=b")),
            ("/v3//kv/range", redirected("/v3/kv/range")),
            ("//v3/kv/./range", redirected("/v3/kv/range")),
            ("/x/../v3/kv/range?a", redirected("/v3/kv/range?a")),
            ("/v3/../version", None),
            ("/v3beta", None),
            ("/v3alpha/kv/range", None),
            ("/v3/%zz", None),
            ("/v3/%+f", None),
            ("/version", None),
            ("/", None),
        ] {
            let uri = path.parse().expect("a path");
            assert_eq!(target(&uri), target_of_it, "{path}");
        }
    }
}
