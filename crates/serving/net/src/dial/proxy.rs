//! Selects the proxy for an address from the environment variables.
//!
//! *Contract.* `golang.org/x/net/http/httpproxy`, which Go's `http.ProxyFromEnvironment` uses.

use std::io;
use std::net::IpAddr;

use base::go::error_text;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::url::{Parts, split_host_port};

/// The protocol of a proxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// HTTP.
    Http,
    /// HTTP over TLS.
    Https,
    /// SOCKS, version 5.
    Socks,
}

/// The address and the credentials of a proxy server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Proxy {
    pub(super) kind: Kind,
    /// `host:port`.
    pub(super) address: String,
    /// The credentials, as `name:password`.
    pub(super) user: Option<String>,
}

/// A proxy that forwards plain requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Forwarder {
    /// The value of the `Proxy-Authorization` header, if the proxy has credentials.
    pub authorization: Option<String>,
}

/// A proxy could not be reached, or opened no tunnel. It is the payload of an [`io::Error`].
#[derive(Debug, thiserror::Error)]
#[error("proxy {address}: {reason}")]
pub struct ProxyError {
    address: String,
    reason: String,
}

impl ProxyError {
    /// The cause of a failed dial, if the dial got no further than the proxy.
    pub fn of(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

impl Proxy {
    /// Attributes an error to this proxy. Only a timeout keeps its kind: callers would take a
    /// refused connection or a TLS error as a fact about the server, such as that it has exited.
    pub(super) fn failed(&self, error: &io::Error) -> io::Error {
        let kind = match error.kind() {
            io::ErrorKind::TimedOut => io::ErrorKind::TimedOut,
            _ => io::ErrorKind::Other,
        };
        io::Error::new(
            kind,
            ProxyError { address: self.address.clone(), reason: error_text(error) },
        )
    }

    /// Parses `host:port` or a URL. Returns `None` for invalid text.
    fn parse(text: &str) -> Option<Self> {
        let read = |text: &str| {
            Parts::read(text)
                .ok()
                .filter(|parts| !parts.scheme.is_empty() && !parts.host.is_empty())
        };
        let parts = read(text).or_else(|| read(&format!("http://{text}")))?;
        let (kind, port) = match parts.scheme.as_str() {
            "http" => (Kind::Http, 80),
            "https" => (Kind::Https, 443),
            "socks5" | "socks5h" => (Kind::Socks, 1080),
            _ => return None,
        };
        let address = match split_host_port(&parts.host) {
            Some((_, "")) => format!("{}{port}", parts.host),
            Some(_) => parts.host,
            None => format!("{}:{port}", parts.host),
        };
        Some(Self { kind, address, user: parts.user })
    }

    pub(super) fn host(&self) -> &str {
        split_host_port(&self.address).map_or("", |(host, _)| host)
    }

    pub(super) fn authorization(&self) -> Option<String> {
        let user = self.user.as_ref()?;
        // A user name without a password is sent with an empty password.
        let colon = if user.contains(':') { "" } else { ":" };
        Some(format!("Basic {}", STANDARD.encode(format!("{user}{colon}"))))
    }

    pub(super) fn forwarder(&self) -> Forwarder {
        Forwarder { authorization: self.authorization() }
    }
}

/// An entry of `NO_PROXY`: destinations that are reached without a proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Direct {
    /// A network, given by an address and a prefix length.
    Network(IpAddr, u32),
    Address(IpAddr, String),
    /// Host names that end in `suffix`, and the domain itself if `includes_domain` is set.
    Domain {
        suffix: String,
        port: String,
        includes_domain: bool,
    },
}

/// The proxy settings of a process.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Proxies {
    http: Option<Proxy>,
    https: Option<Proxy>,
    direct: Vec<Direct>,
    is_all_direct: bool,
    /// Whether every destination goes through the proxy, including localhost.
    is_for_all: bool,
}

impl Proxies {
    /// Uses one proxy, given as `host:port` or a URL, for all traffic. `None` if `text` is invalid.
    pub fn of_url(text: &str) -> Option<Self> {
        let proxy = Proxy::parse(text)?;
        let (http, https) = (Some(proxy.clone()), Some(proxy));
        Some(Self { http, https, is_for_all: true, ..Self::default() })
    }

    /// The proxies of `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`, or of the same names in lower
    /// case.
    pub fn of_environment() -> Self {
        Self::of_variables(|name| std::env::var(name).ok())
    }

    fn of_variables(variable: impl Fn(&str) -> Option<String>) -> Self {
        let given = |name: &str| {
            [name.to_owned(), name.to_ascii_lowercase()]
                .iter()
                .find_map(|name| variable(name).filter(|value| !value.is_empty()))
        };
        let proxy = |name: &str| given(name).and_then(|text| Proxy::parse(&text));
        // In a CGI program, remote clients can set `HTTP_PROXY` through a header, so ignore it.
        let is_cgi = given("REQUEST_METHOD").is_some();
        let http = if is_cgi { None } else { proxy("HTTP_PROXY") };
        let mut proxies = Self { http, https: proxy("HTTPS_PROXY"), ..Self::default() };
        for word in given("NO_PROXY").unwrap_or_default().split(',') {
            match word.trim().to_ascii_lowercase().as_str() {
                "" => {}
                "*" => proxies.is_all_direct = true,
                word => proxies.direct.extend(Direct::parse(word)),
            }
        }
        proxies
    }

    /// Returns the proxy for `host:port`. Localhost bypasses proxies from the environment.
    pub(super) fn of(&self, is_tls: bool, authority: &str) -> Option<&Proxy> {
        let proxy = if is_tls { &self.https } else { &self.http }.as_ref()?;
        if self.is_for_all {
            return Some(proxy);
        }
        let (host, port) = split_host_port(authority)?;
        let host = host.to_ascii_lowercase();
        let address = host.parse::<IpAddr>().ok();
        let is_local = host == "localhost" || address.is_some_and(|address| address.is_loopback());
        let is_direct = self.is_all_direct
            || is_local
            || self.direct.iter().any(|direct| direct.matches(&host, port, address));
        (!is_direct).then_some(proxy)
    }
}

impl Direct {
    fn parse(word: &str) -> Option<Self> {
        if let Some((network, bits)) = word.split_once('/')
            && let (Ok(network), Ok(bits)) = (network.parse::<IpAddr>(), bits.parse())
        {
            let is_valid = bits <= if network.is_ipv4() { 32 } else { 128 };
            return is_valid.then_some(Self::Network(network, bits));
        }
        let (host, port) = split_host_port(word).unwrap_or((word, ""));
        if host.is_empty() {
            return None;
        }
        if let Ok(address) = host.trim_matches(['[', ']']).parse() {
            return Some(Self::Address(address, port.to_owned()));
        }
        let host = host.strip_prefix('*').filter(|rest| rest.starts_with('.')).unwrap_or(host);
        let includes_domain = !host.starts_with('.');
        let suffix = if includes_domain { format!(".{host}") } else { host.to_owned() };
        Some(Self::Domain { suffix, port: port.to_owned(), includes_domain })
    }

    fn matches(&self, host: &str, port: &str, address: Option<IpAddr>) -> bool {
        match self {
            Self::Network(network, bits) => {
                address.is_some_and(|address| is_within(address, *network, *bits))
            }
            Self::Address(known, of) => address == Some(*known) && (of.is_empty() || of == port),
            Self::Domain { suffix, port: of, includes_domain } => {
                let is_match =
                    host.ends_with(suffix.as_str()) || *includes_domain && host == &suffix[1..];
                is_match && (of.is_empty() || of == port)
            }
        }
    }
}

fn is_within(address: IpAddr, network: IpAddr, bits: u32) -> bool {
    let common_bits = match (address, network) {
        (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        _ => return false,
    };
    common_bits >= bits
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(variables: &[(&str, &str)]) -> Proxies {
        Proxies::of_variables(|name| {
            let found = variables.iter().find(|(known, _)| *known == name);
            found.map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn one_proxy_may_be_for_everything() {
        let proxies = Proxies::of_url("a:b@one:3128").unwrap();
        for (is_tls, authority) in [(false, "127.0.0.1:1"), (true, "localhost:1")] {
            assert_eq!(proxies.of(is_tls, authority).unwrap().address, "one:3128");
        }
        assert_eq!(Proxies::of_url("ftp://one:3128"), None);
    }

    #[test]
    fn each_scheme_has_its_proxy() {
        let proxies = of(&[
            ("HTTP_PROXY", "one:3128"),
            ("https_proxy", "socks5://us%40er:p%3Aw@two"),
            ("HTTPS_PROXY", ""),
        ]);
        let plain = proxies.of(false, "a.example:2380").unwrap();
        assert_eq!((plain.kind, plain.address.as_str()), (Kind::Http, "one:3128"));
        assert_eq!(plain.forwarder(), Forwarder { authorization: None });
        let secure = proxies.of(true, "a.example:2380").unwrap();
        assert_eq!((secure.kind, secure.address.as_str()), (Kind::Socks, "two:1080"));
        assert_eq!(secure.user.as_deref(), Some("us@er:p:w"));
        assert_eq!(secure.authorization().as_deref(), Some("Basic dXNAZXI6cDp3"));
        let odd = of(&[("HTTP_PROXY", "ftp://one"), ("HTTPS_PROXY", "https://one:")]);
        assert_eq!(odd.of(false, "a:1"), None);
        assert_eq!(odd.of(true, "a:1").unwrap().address, "one:443");
        let cgi = of(&[("HTTP_PROXY", "one:1"), ("REQUEST_METHOD", "GET")]);
        assert_eq!(cgi.of(false, "a:1"), None);
    }

    #[test]
    fn what_is_excepted_and_this_machine_are_reached_directly() {
        let except = "10.0.0.0/8, 192.168.1.1:2380,fd00::/8,[fd01::1], a.example ,.b.example,\
                      *.c.example:1,,nonsense/99";
        let proxies = of(&[("HTTP_PROXY", "p:1"), ("NO_PROXY", except)]);
        for (authority, is_direct) in [
            ("10.1.2.3:1", true),
            ("11.1.2.3:1", false),
            ("192.168.1.1:2380", true),
            ("192.168.1.1:2381", false),
            ("[fdab::1]:1", true),
            ("[fe80::1]:1", false),
            ("a.example:1", true),
            ("x.A.example:1", true),
            ("xa.example:1", false),
            ("b.example:1", false),
            ("x.b.example:1", true),
            ("x.c.example:1", true),
            ("x.c.example:2", false),
            ("c.example:1", false),
            ("localhost:1", true),
            ("127.0.0.2:1", true),
            ("[::1]:1", true),
        ] {
            assert_eq!(proxies.of(false, authority).is_none(), is_direct, "{authority}");
        }
        let all = of(&[("HTTP_PROXY", "p:1"), ("NO_PROXY", "*")]);
        assert_eq!(all.of(false, "a.example:1"), None);
    }
}
