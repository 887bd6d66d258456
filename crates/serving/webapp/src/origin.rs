//! Decides whether a request comes from the console's own page.
//!
//! *Absent.* The check of the host name against DNS rebinding, which differs between the servers.

use http::uri::Authority;
use http::{Method, header, request};

/// Whether the request is from the console's origin, from a program that is not a browser, or from
/// a user who follows a link to the console.
pub(crate) fn is_allowed(request: &request::Parts) -> bool {
    let value = |name: &str| request.headers.get(name).map(|it| it.to_str().unwrap_or_default());
    // The browser's own verdict comes first, because it is also right behind a proxy that changes
    // the Host header. Browsers send it only over TLS and to loopback addresses.
    if let Some(site) = value("sec-fetch-site") {
        let is_link = request.method == Method::GET && value("sec-fetch-mode") == Some("navigate");
        return matches!(site, "same-origin" | "none") || is_link;
    }
    let Some(origin) = value(header::ORIGIN.as_str()) else { return true };
    let host = value(header::HOST.as_str()).or(request.uri.authority().map(Authority::as_str));
    let origin = origin.strip_prefix("http://").or(origin.strip_prefix("https://"));
    origin.zip(host).is_some_and(|(origin, host)| origin.eq_ignore_ascii_case(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows(method: &str, headers: &[(&str, &str)]) -> bool {
        let mut request = http::Request::builder().method(method).header("host", "a:1");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        is_allowed(&request.body(()).unwrap().into_parts().0)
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
    fn another_site_may_only_link_to_the_console() {
        for site in ["cross-site", "same-site"] {
            let from = |mode| [("sec-fetch-site", site), ("sec-fetch-mode", mode)];
            assert!(allows("GET", &from("navigate")));
            assert!(!allows("GET", &from("no-cors")));
            assert!(!allows("POST", &from("navigate")));
        }
        assert!(allows("POST", &[("sec-fetch-site", "same-origin"), ("origin", "https://proxy")]));
    }
}
