//! Keeps fuzzed member URLs from reaching anything outside the fuzzer.

use std::fs;

/// The `isolated` script sets this variable to the network namespace that it has left.
const OUTER_NAMESPACE: &str = "FUZZ_OUTER_NETWORK";

/// Panics unless this process is in a new network namespace that has no route to another host.
pub(crate) fn require() {
    let own = fs::read_link("/proc/self/ns/net").expect("the network namespace");
    let routes = fs::read_to_string("/proc/self/net/route").expect("the routing table");
    let outer = std::env::var(OUTER_NAMESPACE).ok();
    assert!(
        is_isolated(&own.to_string_lossy(), outer.as_deref(), &routes),
        "refusing to fuzz in the machine's network; run this command through crates/testing/fuzz-sockets/isolated"
    );
}

fn is_isolated(own: &str, outer: Option<&str>, routes: &str) -> bool {
    // The first line of the table is its heading.
    outer.is_some_and(|outer| outer.starts_with("net:") && outer != own)
        && routes.lines().skip(1).all(|route| route.starts_with("lo\t"))
}

/// Whether the bytes may contain a `unix` or `unixs` URL. A network namespace does not hide sockets
/// in the file system, so such inputs are not sent.
pub(crate) fn names_unix_socket(bytes: &[u8]) -> bool {
    let is_scheme =
        |at| bytes[at..].get(..4).is_some_and(|word| word.eq_ignore_ascii_case(b"unix"));
    memchr::memchr2_iter(b'u', b'U', bytes).any(is_scheme)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_namespace_without_routes_is_isolated() {
        let (none, default) = ("Iface\tDestination\n", "Iface\tDestination\neth0\t00000000\n");
        assert!(is_isolated("net:[2]", Some("net:[1]"), none));
        assert!(!is_isolated("net:[2]", Some("net:[1]"), default));
        for outer in [None, Some(""), Some("net:[2]")] {
            assert!(!is_isolated("net:[2]", outer, none));
        }
    }

    #[test]
    fn unix_urls_are_recognized() {
        assert!(names_unix_socket(br#"{"peerURLs":["UNIXs://a"]}"#));
        assert!(!names_unix_socket(b"http://127.0.0.1:1/uni"));
    }
}
