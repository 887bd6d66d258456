//! Decides whether a request comes from a web page of another origin.
//!
//! *Absent.* The check of the host name against DNS rebinding, which differs between the servers.

use http::uri::Authority;
use http::{HeaderMap, Method, Uri, header};

/// The header in which a browser says how the requesting page relates to the server.
const FETCH_SITE: &str = "sec-fetch-site";

/// Whether the request is from a page of this server, from a program that is not a browser, or from
/// a user who follows a link.
pub fn is_same(method: &Method, uri: &Uri, headers: &HeaderMap) -> bool {
    let value = |name: &str| headers.get(name).map(|it| it.to_str().unwrap_or_default());
    // The browser's own verdict comes first, because it is also right behind a proxy that changes
    // the Host header. Browsers send it only over TLS and to loopback addresses.
    if let Some(site) = value(FETCH_SITE) {
        let is_link = method == Method::GET && value("sec-fetch-mode") == Some("navigate");
        return matches!(site, "same-origin" | "none") || is_link;
    }
    let Some(origin) = value(header::ORIGIN.as_str()) else { return true };
    let host = value(header::HOST.as_str()).or(uri.authority().map(Authority::as_str));
    let origin = origin.strip_prefix("http://").or(origin.strip_prefix("https://"));
    origin.zip(host).is_some_and(|(origin, host)| origin.eq_ignore_ascii_case(host))
}

/// Removes the headers that name the requesting page, for a proxy that has judged them itself.
pub fn forget(headers: &mut HeaderMap) {
    headers.remove(header::ORIGIN);
    headers.remove(FETCH_SITE);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows(method: &str, headers: &[(&str, &str)]) -> bool {
        let mut request = http::Request::builder().method(method).header("host", "a:1");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(()).unwrap();
        is_same(request.method(), request.uri(), request.headers())
    }

    #[test]
    fn the_origin_must_equal_the_host() {
        assert!(allows("POST", &[]));
        assert!(allows("POST", &[("origin", "http://a:1")]));
        assert!(allows("POST", &[("origin", "https://A:1")]));
        for origin in ["http://a:2", "http://a", "http://a:1.example", "null", "a:1", ""] {
            assert!(!allows("POST", &[("origin", origin)]), "{origin}");
        }
    }

    #[test]
    fn another_site_may_only_link() {
        for site in ["cross-site", "same-site"] {
            let from = |mode| [("sec-fetch-site", site), ("sec-fetch-mode", mode)];
            assert!(allows("GET", &from("navigate")));
            assert!(!allows("GET", &from("no-cors")));
            assert!(!allows("POST", &from("navigate")));
        }
        assert!(allows("POST", &[("sec-fetch-site", "same-origin"), ("origin", "https://proxy")]));
    }
}
