//! Controls access from web browsers: `--cors` and `--host-whitelist`.
//!
//! *Invariants.*
//! 1. A request from a page of another origin is not executed, unless `--cors` allows that origin.
//! 2. Without TLS, a page is served only under a host name that a stranger's DNS server cannot
//!    point at this port. Otherwise the stranger's page would count as the same origin.

use std::collections::BTreeSet;
use std::net::IpAddr;

use config::Config;
use grpc::Body;
use grpc::plain::{origin, response};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use net::RemoteAddress;

use crate::rejection::Cause;

const HOST: Cause = Cause::new(
    "rejecting HTTP request to prevent DNS rebinding attacks",
    "--host-whitelist",
    "if the host name is yours, add it to the setting, or use TLS",
);
const ORIGIN: Cause = Cause::new(
    "rejected a request from a web page of another origin",
    "--cors",
    "if the page is yours, add its origin to the setting",
);

/// The entry of either list that stands for all names.
const ALL: &str = "*";

/// The allowed origins and host names of a client port.
#[derive(Debug)]
pub struct Access {
    /// The other origins whose pages are served.
    origins: BTreeSet<String>,
    /// The names of `--host-whitelist`. With [`ALL`], they limit only browsers.
    hosts: BTreeSet<String>,
    /// The hosts of the advertised client URLs.
    advertised: Vec<String>,
}

impl Access {
    /// The rules of `--cors` and `--host-whitelist`.
    pub fn of(config: &Config) -> Self {
        let advertised = config.advertise_client_urls.iter().map(|url| url.host().to_owned());
        Self {
            origins: config.cors.clone(),
            hosts: config.host_whitelist.clone(),
            advertised: advertised.collect(),
        }
    }

    /// Returns an error response if the host name of a request without TLS is not allowed. This
    /// prevents DNS rebinding. `guards_get` extends the check to a browser's GET.
    pub fn refuse_host<B>(
        &self,
        request: &Request<B>,
        guards_get: bool,
        client: RemoteAddress,
    ) -> Option<Response<Body>> {
        let given = header_text(request.headers(), header::HOST).or(request.uri().host());
        let given = given.unwrap_or_default();
        let host = net::url::split_host_port(given).map_or(given, |(host, _)| host);
        let has = |name: &str| request.headers().contains_key(name);
        // A GET under the page's own name has no origin, but no page can remove the language.
        // Node's `fetch` sends a language too, and a mode, which browsers withhold without TLS.
        let is_browser =
            has("origin") || guards_get && has("accept-language") && !has("sec-fetch-mode");
        let is_open = self.hosts.is_empty() || self.hosts.contains(ALL);
        if self.hosts.contains(host) && host != ALL || is_open && (!is_browser || self.is_own(host))
        {
            return None;
        }
        HOST.log(client, host, |fields| fields.text("host", host));
        let list = if is_open { format!("{ALL},{host}") } else { host.to_owned() };
        let text = format!(
            "\netcd received your request, but the Host header was unrecognized.\n\n\
             Use TLS, or allow the name: etcd --host-whitelist {list:?}\n\n\
             Without this check a foreign page could reach the member by DNS rebinding \
             (CVE-2018-5702).\n"
        );
        Some(response::error(StatusCode::MISDIRECTED_REQUEST, &text))
    }

    /// Whether `host` is an address, or a name that the operator has given to this machine.
    fn is_own(&self, host: &str) -> bool {
        let names = self.hosts.iter().chain(&self.advertised).map(String::as_str);
        host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || names.chain(["localhost"]).any(|name| name != ALL && name.eq_ignore_ascii_case(host))
    }

    /// Returns an error response for a page of another origin that `--cors` does not allow.
    pub fn refuse_origin<B>(
        &self,
        request: &Request<B>,
        client: RemoteAddress,
    ) -> Option<Response<Body>> {
        let given = header_text(request.headers(), header::ORIGIN).unwrap_or_default();
        if origin::is_same(request.method(), request.uri(), request.headers())
            || self.origins.contains(ALL)
            || self.is_listed(given)
        {
            return None;
        }
        ORIGIN.log(client, given, |fields| fields.text("origin", given));
        let text = "requests from pages of another origin are refused; add the origin to --cors";
        Some(response::error(StatusCode::FORBIDDEN, text))
    }

    /// Whether `--cors` names this origin. A browser leaves out the default port.
    fn is_listed(&self, origin: &str) -> bool {
        let with_port = config::with_default_port(origin);
        let is_equal = |listed: &String| {
            listed.eq_ignore_ascii_case(origin) || listed.eq_ignore_ascii_case(&with_port)
        };
        self.origins.iter().any(is_equal)
    }

    /// Adds the CORS headers that tell a browser whether the requesting page may read the response.
    pub fn allow(&self, request: &HeaderMap, response: &mut HeaderMap) {
        // A page must not read the browser's cached response to a request that had no origin.
        if request.contains_key(header::ORIGIN) || request.contains_key(header::ACCEPT_LANGUAGE) {
            response.append(header::VARY, HeaderValue::from_static("origin"));
        }
        let origin = match request.get(header::ORIGIN) {
            _ if self.origins.contains(ALL) => HeaderValue::from_static(ALL),
            // Programs get the same headers as from etcd. No browser acts on them.
            None if self.origins.is_empty() => HeaderValue::from_static(ALL),
            Some(given) if given.to_str().is_ok_and(|given| self.is_listed(given)) => given.clone(),
            _ => return,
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

    /// The status of a POST without TLS, and the origin that may read the response.
    fn answer(flags: &str, host: &str, origin: &str) -> (u16, Option<HeaderValue>) {
        let flags = format!("--advertise-client-urls=http://m1.example:2379 {flags}");
        let flags = Vec::from_iter(flags.split_whitespace().map(str::to_owned));
        let Ok(config::Outcome::Serve(config, _)) = config::from_command_line(&flags, &[]) else {
            panic!("{flags:?}");
        };
        let (access, client) = (Access::of(&config), RemoteAddress::Unix);
        let mut request = Request::post("/v3/kv/put").header(header::HOST, host);
        if !origin.is_empty() {
            request = request.header(header::ORIGIN, origin);
        }
        let request = request.body(()).unwrap();
        let refusal = access.refuse_host(&request, false, client);
        if let Some(refusal) = refusal.or_else(|| access.refuse_origin(&request, client)) {
            return (refusal.status().as_u16(), None);
        }
        let mut headers = HeaderMap::new();
        access.allow(request.headers(), &mut headers);
        assert_eq!(headers.contains_key(header::VARY), !origin.is_empty());
        (200, headers.remove(header::ACCESS_CONTROL_ALLOW_ORIGIN))
    }

    #[test]
    fn a_page_is_served_only_under_a_known_host() {
        let (both, only) = ("--host-whitelist=*,web.example", "--host-whitelist=web.example,::1");
        for (flags, host, program, page) in [
            ("", "10.0.0.1:2379", 200, 200),
            ("", "[::1]:2379", 200, 200),
            ("", "[::1]", 200, 200),
            ("", "localhost:9", 200, 200),
            ("", "M1.example:2379", 200, 200),
            ("", "web.example:2379", 200, 421),
            ("", "127.0.0.1.example", 200, 421),
            ("", "*", 200, 421),
            ("--cors=*", "web.example", 200, 421),
            (both, "web.example", 200, 200),
            (both, "other.example", 200, 421),
            (only, "web.example:80", 200, 200),
            (only, "[::1]:2379", 200, 200),
            (only, "other.example:2379", 421, 421),
        ] {
            let statuses = ["", &format!("http://{host}")].map(|it| answer(flags, host, it).0);
            assert_eq!(statuses, [program, page], "{flags} {host}");
        }
    }

    #[test]
    fn a_browser_caches_no_response_for_all_origins() {
        let language = (header::ACCEPT_LANGUAGE, HeaderValue::from_static("en"));
        let mut response = HeaderMap::new();
        Access::of(&Config::default()).allow(&HeaderMap::from_iter([language]), &mut response);
        assert_eq!(response[header::VARY], "origin");
    }

    #[test]
    fn another_origin_needs_cors() {
        let page = "https://app.example";
        for (flags, origin, status, reader) in [
            ("", "", 200, Some("*")),
            ("", "http://localhost:2379", 200, None),
            ("", "http://localhost:8080", 403, None),
            ("", "null", 403, None),
            ("", page, 403, None),
            ("--cors=", page, 403, None),
            ("--cors=*", page, 200, Some("*")),
            ("--cors=https://app.example", page, 200, Some(page)),
            ("--cors=https://app.example:443", page, 200, Some(page)),
            ("--cors=https://app.example:8443,", page, 403, None),
            ("--cors=http://app.example", page, 403, None),
            ("--cors=https://app.example", "", 200, None),
        ] {
            let expected = (status, reader.map(HeaderValue::from_static));
            assert_eq!(answer(flags, "localhost:2379", origin), expected, "{flags} {origin}");
        }
    }
}
