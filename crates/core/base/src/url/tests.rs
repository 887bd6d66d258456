//! Tests which URLs are accepted, the error texts for the others, and the normalized form.

use super::*;
use crate::Rng;

fn error(text: &str) -> String {
    Url::parse(text).expect_err(text).to_string()
}

#[test]
fn errors_match_etcds_texts() {
    // These errors were recorded from `types.NewURLs` of etcd 3.7, built with Go 1.26.
    for (given, expected) in [
        ("ftp://a:1", "URL scheme must be http, https, unix, or unixs: ftp://a:1"),
        ("", "URL scheme must be http, https, unix, or unixs: "),
        ("localhost:2379", "URL scheme must be http, https, unix, or unixs: localhost:2379"),
        ("http://127.0.0.1", "URL address does not have the form \"host:port\": http://127.0.0.1"),
        ("http://a]:1", "URL address does not have the form \"host:port\": http://a]:1"),
        ("http://a:1/", "URL must not contain a path: http://a:1/"),
        (
            "127.0.0.1:2379",
            "parse \"127.0.0.1:2379\": first path segment in URL cannot contain colon",
        ),
        ("http://a:b", "parse \"http://a:b\": invalid port \":b\" after host"),
        ("http://a:1:2", "parse \"http://a:1:2\": invalid port \":1:2\" after host"),
        (":1", "parse \":1\": missing protocol scheme"),
        (
            "http://${NODE_IP}:2380",
            "parse \"http://${NODE_IP}:2380\": invalid character \"{\" in host name",
        ),
        ("http://a b:1", "parse \"http://a b:1\": invalid character \" \" in host name"),
        ("http://%HOST%:1", "parse \"http://%HOST%:1\": invalid URL escape \"%HO\""),
        ("http://%41:1", "parse \"http://%41:1\": invalid URL escape \"%41\""),
        ("http://[::1%eth0]:1", "parse \"http://[::1%eth0]:1\": invalid URL escape \"%et\""),
        ("http://[::1", "parse \"http://[::1\": missing ']' in host"),
        ("http://a b@h:1", "parse \"http://a b@h:1\": net/url: invalid userinfo"),
        (
            "http://a\u{1}:1#x",
            "parse \"http://a\\x01:1\": net/url: invalid control character in URL",
        ),
    ] {
        assert_eq!(error(given), expected);
    }
}

#[test]
fn bracketed_hosts_must_be_ipv6() {
    for good in ["::", "::1%25a", "1:2:3:4:5:6:7:8", "1::8", "::ffff:1.2.3.4", "1:2:3:4:5:6:7::"] {
        assert!(Url::parse(&format!("http://[{good}]:1")).is_ok(), "{good}");
    }
    for bad in [
        "",
        "NODE",
        "%25eth0",
        "1.2.3.4",
        "::1.2.3.04",
        "::%25",
        "1:2",
        "1::2::3",
        "00001::",
        "1:2:3:4:5:6:7:8:9",
        "1:2:3:4:5:6:7::8",
        "1:2:3:4:5:6::1.2.3.4",
    ] {
        assert!(error(&format!("http://[{bad}]:1")).ends_with("is not an IPv6 address"), "{bad}");
    }
}

#[test]
fn urls_are_normalized_as_in_go() {
    for (given, normalized) in [
        (" HTTP://Foo:1 ", "http://Foo:1"),
        ("http://é:1", "http://%C3%A9:1"),
        ("http://[fe80::1%25eth0]:1", "http://[fe80::1%25eth0]:1"),
        ("http://a%2Fb:c@h:1?x#y z", "http://a%2Fb:c@h:1?x#y%20z"),
        ("http://:1", "http://:1"),
        ("unix:", "unix:"),
        ("unix://", "unix:"),
        ("unix:/a", "unix:/a"),
        ("unixs:a/b", "unixs:a/b"),
        ("unix:///tmp/a b", "unix:///tmp/a%20b"),
        ("unix:///tmp/a%20b", "unix:///tmp/a%20b"),
    ] {
        assert_eq!(Url::parse(given).expect(given).to_string(), normalized);
    }
}

#[test]
fn a_printed_url_parses_to_the_same_url() {
    const WORDS: [&str; 24] = [
        "http",
        "unix",
        "://",
        ":",
        "//",
        "/",
        "@",
        "[",
        "]",
        "::1",
        "fe80::1%25",
        "%",
        "%C3%A9",
        "%41",
        " ",
        "a",
        "é",
        "1.2.3.4",
        ":1",
        ":2380",
        "?",
        "#",
        "{",
        "*",
    ];
    let mut rng = Rng::new(1);
    let mut read = 0;
    for _ in 0..20_000 {
        let mut text = (*rng.pick(&["http://", "https://", "unix:", "unixs://"])).to_owned();
        for _ in 0..rng.below(6) {
            text.push_str(rng.pick::<&str>(&WORDS));
        }
        // Skip URLs that end in a space (from before an empty fragment): parsing again would trim
        // it.
        if let Ok(url) = Url::parse(&text)
            && !url.to_string().ends_with(' ')
        {
            assert_eq!(Url::parse(&url.to_string()).as_ref(), Ok(&url), "{text}");
            read += 1;
        }
    }
    assert!(read > 1_000, "only {read} of these texts are URLs");
}

#[test]
fn addresses_become_urls() {
    for (address, url) in [
        ("a:1", Some("https://a:1")),
        (":1", Some("https://:1")),
        ("[fe80::1%eth0]:1", Some("https://[fe80::1%25eth0]:1")),
        ("a", None),
        ("a b:1", None),
        ("u@a:1", None),
        ("http://a:1", None),
    ] {
        let made = Url::of_address(Scheme::Https, address);
        assert_eq!(made.as_ref().map(Url::to_string).as_deref(), url);
        let again = made.as_ref().map(|url| Url::parse(&url.to_string()).expect("valid"));
        assert_eq!(again, made);
    }
}

#[test]
fn lists_are_sorted_and_deduplicated() {
    let urls = Url::parse_list("http://b:2, http://a:1,http://b:2").expect("valid");
    assert_eq!(urls.iter().map(Url::to_string).collect::<Vec<_>>(), ["http://a:1", "http://b:2"]);
    assert_eq!((urls[1].host(), urls[1].port()), ("b", "2"));
}

#[test]
fn hosts_and_sockets() {
    let v6 = Url::parse("http://user@[::1]:2379").expect("valid");
    assert_eq!((v6.host(), v6.port(), v6.authority()), ("::1", "2379", "[::1]:2379"));
    assert!(v6.check_bindable().is_ok());
    for (url, path) in [
        ("unix://localhost:20000", "localhost:20000"),
        ("unix:///tmp/a.sock", "/tmp/a.sock"),
        ("unix:///tmp/a%20b", "/tmp/a b"),
        ("unix:some/file", "some/file"),
    ] {
        assert_eq!(Url::parse(url).expect(url).socket_path(), path);
    }
    for name in ["http://foo.com:1", "http://[fe80::1%25eth0]:1"] {
        let refused = Url::parse(name).expect(name).check_bindable().expect_err(name);
        assert_eq!(refused.to_string(), format!("expected IP in URL for binding ({name})"));
    }
    let local = Url::parse("http://u@:1?x").expect("valid");
    assert_eq!((local.authority(), local.dialled().authority()), (":1", "localhost:1"));
    let local = Url::parse("http://:1").expect("valid");
    let refused = local.check_dialable().expect_err("no host");
    assert_eq!(refused.to_string(), "unexpected empty host (http://:1)");
}
