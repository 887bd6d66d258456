//! Resolves the gateway's paths as Go's `ServeMux` does, with a redirect for an unclean path.

use base::percent;
use grpc::plain::Path;
use http::Uri;

/// The target of a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// The decoded path to serve.
    Path(String),
    /// A redirect to another path.
    Redirect(String),
}

/// Resolves a URI with its decoded path. Returns `None` if the gateway does not serve the path.
pub(crate) fn target(uri: &Uri, path: &Path) -> Option<Target> {
    let rename = |path: &str| match path.strip_prefix("/v3beta/") {
        Some(rest) => format!("/v3/{rest}"),
        None => path.to_owned(),
    };
    // Only literal dots and slashes make a path unclean, and a redirect keeps the escapes.
    let given = rename(uri.path());
    let clean = String::from_utf8(store::v2::clean_path(given.as_bytes())).ok()?;
    let route = rename(&path.route);
    if clean == given && (route.starts_with("/v3/") || route.starts_with("/quorate/v1/")) {
        return Some(Target::Path(rename(&String::from_utf8_lossy(&path.bytes))));
    }
    let slash = match percent::decode_valid(&clean)?.strip_prefix("/v3")? {
        "" => "/",
        rest if clean != given && rest.starts_with('/') => "",
        _ => return None,
    };
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    Some(Target::Redirect(format!("{clean}{slash}{query}")))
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
            ("/v3%2fkv/range", None),
            ("/v3/kv%2frange", at("/v3/kv/range")),
            ("/v3/kv/%2572ange", at("/v3/kv/%72ange")),
            ("/%763beta/kv/range", at("/v3/kv/range")),
            ("/version", None),
            ("/", None),
        ] {
            let uri = path.parse().expect("a path");
            assert_eq!(target(&uri, &Path::of(&uri).unwrap()), target_of_it, "{path}");
        }
    }
}
