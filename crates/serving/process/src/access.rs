//! Controls access from web browsers: `--cors` and `--host-whitelist`.

use std::collections::BTreeSet;

use config::Config;
use grpc::Body;
use grpc::plain::response;
use http::{HeaderMap, HeaderValue, Response, StatusCode, Uri, header};
use net::RemoteAddress;

use crate::rejection::Cause;

const HOST: Cause = Cause::new(
    "rejecting HTTP request to prevent DNS rebinding attacks",
    "--host-whitelist",
    "if the host name is yours, add it to the setting, or use TLS",
);
const ORIGIN: Cause = Cause::new(
    "a browser may not read a response, because its page's origin is not allowed",
    "--cors",
    "if the page is yours, add its origin to the setting",
);

/// The allowed origins and host names of a client port.
#[derive(Debug)]
pub struct Access {
    /// The allowed origins; `None` allows all.
    origins: Option<BTreeSet<String>>,
    /// The allowed `Host` headers; `None` allows all.
    hosts: Option<BTreeSet<String>>,
}

impl Access {
    /// The rules of `--cors` and `--host-whitelist`.
    pub fn of(config: &Config) -> Self {
        let some = |list: &BTreeSet<String>| {
            (!list.is_empty() && !list.contains("*")).then(|| list.clone())
        };
        Self { origins: some(&config.cors), hosts: some(&config.host_whitelist) }
    }

    /// Returns an error response if the request's host name is not allowed. This prevents DNS
    /// rebinding, where an attacker's page makes its own name resolve to this member.
    pub fn refuse(
        &self,
        headers: &HeaderMap,
        uri: &Uri,
        client: RemoteAddress,
    ) -> Option<Response<Body>> {
        let hosts = self.hosts.as_ref()?;
        let given = header_text(headers, header::HOST).or(uri.host()).unwrap_or_default();
        let host = net::url::split_host_port(given).map_or(given, |(host, _)| host);
        if hosts.contains(host) {
            return None;
        }
        HOST.log(client, host, |fields| fields.text("host", host));
        let text = format!(
            "\netcd received your request, but the Host header was unrecognized.\n\n\
             Use TLS, or allow the name: etcd --host-whitelist {host:?}\n\n\
             Without this check a foreign page could reach the member by DNS rebinding \
             (CVE-2018-5702).\n"
        );
        Some(response::error(StatusCode::MISDIRECTED_REQUEST, &text))
    }

    /// Adds the CORS headers that tell a browser whether the requesting page may read the response.
    pub fn allow(&self, request: &HeaderMap, response: &mut HeaderMap, client: RemoteAddress) {
        let origin = match &self.origins {
            None => Some(HeaderValue::from_static("*")),
            Some(origins) => request
                .get(header::ORIGIN)
                .filter(|given| given.to_str().is_ok_and(|given| origins.contains(given)))
                .cloned(),
        };
        let Some(origin) = origin else {
            if let Some(given) = header_text(request, header::ORIGIN) {
                ORIGIN.log(client, given, |fields| fields.text("origin", given));
            }
            return;
        };
        response.insert(
            header::ACCESS_CONTROL_ALLOW_METHODS,
            HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE"),
        );
        response.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        response.insert(
            header::ACCESS_CONTROL_ALLOW_HEADERS,
            HeaderValue::from_static("accept, content-type, authorization"),
        );
    }
}

/// A header's value; `None` if the header is missing or is not visible ASCII.
fn header_text(headers: &HeaderMap, name: header::HeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(origins: &[&str], hosts: &[&str]) -> Access {
        let set = |list: &[&str]| list.iter().map(|&word| word.to_owned()).collect();
        Access::of(&Config { cors: set(origins), host_whitelist: set(hosts), ..Config::default() })
    }

    fn headers(name: header::HeaderName, value: &'static str) -> HeaderMap {
        HeaderMap::from_iter([(name, HeaderValue::from_static(value))])
    }

    #[test]
    fn a_foreign_host_name_is_refused() {
        let access = access(&["*"], &["ok.example", "::1"]);
        let uri = Uri::from_static("/health");
        let refused = |host| access.refuse(&headers(header::HOST, host), &uri, RemoteAddress::Unix);
        assert!(refused("ok.example:2379").is_none());
        assert!(refused("ok.example").is_none());
        assert!(refused("[::1]:2379").is_none());
        let refusal = refused("evil.example:2379").expect("refused");
        assert_eq!(refusal.status(), StatusCode::MISDIRECTED_REQUEST);
    }

    #[test]
    fn an_origin_is_echoed_when_it_is_listed() {
        let access = access(&["http://ok.example:80"], &["*"]);
        for (origin, allowed) in [("http://ok.example:80", true), ("http://evil.example", false)] {
            let mut response = HeaderMap::new();
            access.allow(&headers(header::ORIGIN, origin), &mut response, RemoteAddress::Unix);
            let echoed = header_text(&response, header::ACCESS_CONTROL_ALLOW_ORIGIN);
            assert_eq!(echoed, allowed.then_some(origin));
        }
    }
}
