//! Rewrites the headers of forwarded messages, and removes hop-by-hop headers.
//!
//! *Contract.* `singleHopHeaders` in `proxy/httpproxy/reverse.go` of etcd v3.4, plus the headers
//! that `Connection` lists (RFC 9110, 7.6.1).

use grpc::BY_GATEWAY;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use net::RemoteAddress;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// The maximum number of proxies that a request may pass. Without this limit, a member that
/// advertises a proxy's address would make requests loop forever.
const HOPS_MAX: usize = 16;

const SINGLE_HOP: [HeaderName; 9] = [
    header::CONNECTION,
    HeaderName::from_static("keep-alive"),
    header::PROXY_AUTHENTICATE,
    header::PROXY_AUTHORIZATION,
    header::TE,
    header::TRAILER,
    HeaderName::from_static("trailers"),
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];

/// Removes the hop-by-hop headers, which a proxy must not forward.
pub(super) fn drop_single_hop(headers: &mut HeaderMap) {
    let named = grpc::plain::header_items(headers, header::CONNECTION);
    let named: Vec<HeaderName> = named.filter_map(|name| name.parse().ok()).collect();
    for name in SINGLE_HOP.iter().chain(&named) {
        headers.remove(name);
    }
}

/// Marks a request so that members do not authenticate the client by the proxy's certificate.
pub(super) fn disown_certificate(headers: &mut HeaderMap) {
    headers.entry(BY_GATEWAY).or_insert(HeaderValue::from_static("*/*"));
}

/// Adds the client to `X-Forwarded-For`. Fails when a request has passed too many proxies.
pub(super) fn add_client(headers: &mut HeaderMap, peer: RemoteAddress) -> Result<(), ()> {
    let known = headers.get_all(FORWARDED_FOR).iter().filter_map(|value| value.to_str().ok());
    let mut hops: Vec<String> = known.map(str::to_owned).collect();
    if let RemoteAddress::Tcp(address) = peer {
        hops.push(address.ip().to_canonical().to_string());
    }
    let all = hops.join(", ");
    if all.split(',').count() > HOPS_MAX {
        return Err(());
    }
    if let Ok(value) = HeaderValue::from_str(&all)
        && !all.is_empty()
    {
        headers.insert(FORWARDED_FOR, value);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(all: &[(&'static str, &'static str)]) -> HeaderMap {
        let field = |(name, value): &(&'static str, &'static str)| {
            (HeaderName::from_static(name), HeaderValue::from_static(value))
        };
        all.iter().map(field).collect()
    }

    #[test]
    fn headers_for_one_hop_are_dropped() {
        let mut given = headers(&[
            ("connection", "close, X-Mine"),
            ("x-mine", "1"),
            ("te", "trailers"),
            ("transfer-encoding", "chunked"),
            ("x-other", "2"),
        ]);
        drop_single_hop(&mut given);
        assert_eq!(given, headers(&[("x-other", "2")]));
    }

    #[test]
    fn a_request_in_a_loop_is_refused() {
        let peer = RemoteAddress::Tcp("[::ffff:127.0.0.1]:1".parse().unwrap());
        let mut given = headers(&[("x-forwarded-for", "10.0.0.1")]);
        assert_eq!(add_client(&mut given, peer), Ok(()));
        assert_eq!(given["x-forwarded-for"], "10.0.0.1, 127.0.0.1");
        let passed = (0..HOPS_MAX).take_while(|_| add_client(&mut given, peer).is_ok()).count();
        assert_eq!(passed, HOPS_MAX - 2);
        let mut none = HeaderMap::new();
        assert_eq!(add_client(&mut none, RemoteAddress::Unix), Ok(()));
        assert!(none.is_empty());
    }
}
