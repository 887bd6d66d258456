//! Parses member URLs. It accepts exactly the URLs that etcd accepts, normalizes them as etcd does,
//! and rejects all others with etcd's error texts.
//!
//! An etcd member exits if it cannot parse a URL of its cluster, and exits again on every restart.
//! Every URL is therefore parsed here before it is proposed.
//!
//! *Invariants.* Printing a [`Url`] and parsing the result gives the same URL.
//!
//! *Absent.* DNS: names are resolved by the code that dials or binds.
//!
//! *Contract.* `NewURLs` in `client/pkg/types/urls.go` of etcd v3.7, which uses Go's `net/url` (see
//! [`Parts`]). `TestURLParsingMatchesEtcd` in `compat/` compares this module with both on
//! generated input.

mod escape;
mod parts;

use core::net::IpAddr;
use std::borrow::Cow;
use std::fmt;

use escape::{Part, encode};
pub use escape::{encode_path, encode_query};
pub use parts::Parts;

/// The scheme of a member URL, which selects the transport.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scheme {
    /// TCP without TLS.
    Http,
    /// TCP with TLS.
    Https,
    /// A Unix domain socket without TLS.
    Unix,
    /// A Unix domain socket with TLS.
    Unixs,
}

impl Scheme {
    const ALL: [Self; 4] = [Self::Http, Self::Https, Self::Unix, Self::Unixs];

    /// Returns the name of the scheme, as written before `://`.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
            Self::Unix => "unix",
            Self::Unixs => "unixs",
        }
    }

    /// Returns whether connections with this scheme use TLS.
    pub const fn is_tls(self) -> bool {
        matches!(self, Self::Https | Self::Unixs)
    }

    /// Returns whether the scheme refers to a Unix domain socket.
    pub const fn is_unix(self) -> bool {
        matches!(self, Self::Unix | Self::Unixs)
    }
}

/// The URL of a member. URLs are compared and ordered by their normalized text.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Url {
    /// The normalized form of the complete URL.
    text: String,
    scheme: Scheme,
    /// The percent-decoded `host:port`.
    authority: String,
    /// The path of the Unix domain socket. It is empty for a TCP URL.
    socket: String,
}

/// The reason why a text is not a valid member URL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    /// The scheme is missing or unsupported.
    #[error("URL scheme must be http, https, unix, or unixs: {0}")]
    Scheme(String),
    /// A TCP URL has no port.
    #[error("URL address does not have the form \"host:port\": {0}")]
    Address(String),
    /// A TCP URL has a path.
    #[error("URL must not contain a path: {0}")]
    Path(String),
    /// The text is not a URL. The value is Go's error message.
    #[error("{0}")]
    Syntax(String),
    /// The list of URLs is empty.
    #[error("no valid URLs given")]
    Empty,
    /// A listen URL has a host name instead of an IP address.
    #[error("expected IP in URL for binding ({0})")]
    NotAnIp(Url),
    /// An advertised URL has no host.
    #[error("unexpected empty host ({0})")]
    EmptyHost(Url),
}

impl Url {
    /// Parses one URL, ignoring surrounding whitespace.
    pub fn parse(text: &str) -> Result<Self, UrlError> {
        let given = text.trim();
        let Parts { scheme, opaque, host, path, text, .. } =
            Parts::read(given).map_err(UrlError::Syntax)?;
        let Some(scheme) = Scheme::ALL.into_iter().find(|known| known.text() == scheme) else {
            return Err(UrlError::Scheme(given.to_owned()));
        };
        if scheme.is_unix() {
            let socket = format!("{opaque}{host}{path}");
            return Ok(Self { text, scheme, authority: host, socket });
        }
        if split_host_port(&host).is_none() {
            return Err(UrlError::Address(given.to_owned()));
        }
        if !path.is_empty() {
            return Err(UrlError::Path(given.to_owned()));
        }
        Ok(Self { text, scheme, authority: host, socket: String::new() })
    }

    /// Builds a URL from a scheme and an unescaped `host:port`. Returns `None` if the address is
    /// invalid.
    pub fn of_address(scheme: Scheme, address: &str) -> Option<Self> {
        let address = encode(address.as_bytes(), Part::Host);
        Self::parse(&format!("{}://{address}", scheme.text())).ok()
    }

    /// Parses a comma-separated list of URLs, sorts it and removes duplicates.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, UrlError> {
        if text.is_empty() {
            return Err(UrlError::Empty);
        }
        let mut urls = text.split(',').map(Self::parse).collect::<Result<Vec<_>, _>>()?;
        urls.sort();
        urls.dedup();
        Ok(urls)
    }

    /// Returns the scheme of the URL.
    pub fn scheme(&self) -> Scheme {
        self.scheme
    }

    /// Returns the `host:port` part of the URL.
    pub fn authority(&self) -> &str {
        &self.authority
    }

    /// Returns the URL to connect to. An empty host is replaced with `localhost`.
    pub fn dialled(&self) -> Cow<'_, Self> {
        let here = self.authority.starts_with(':').then(|| format!("localhost{}", self.authority));
        match here.and_then(|here| Self::of_address(self.scheme, &here)) {
            Some(url) => Cow::Owned(url),
            None => Cow::Borrowed(self),
        }
    }

    /// Returns the host without the port, and without the brackets of an IPv6 address.
    pub fn host(&self) -> &str {
        split_host_port(&self.authority).map_or(&self.authority, |(host, _)| host)
    }

    /// Returns the port as it is written in the URL.
    pub fn port(&self) -> &str {
        split_host_port(&self.authority).map_or("", |(_, port)| port)
    }

    /// Returns the socket path of a `unix` or `unixs` URL.
    pub fn socket_path(&self) -> String {
        self.socket.clone()
    }

    /// Checks that a listener can bind to this URL: a TCP host must be an IP address or
    /// `localhost`.
    pub fn check_bindable(&self) -> Result<(), UrlError> {
        let host = self.host();
        if self.scheme.is_unix() || host == "localhost" || host.parse::<IpAddr>().is_ok() {
            return Ok(());
        }
        Err(UrlError::NotAnIp(self.clone()))
    }

    /// Checks that other machines could connect to this URL: a TCP URL must have a host.
    pub fn check_dialable(&self) -> Result<(), UrlError> {
        if !self.scheme.is_unix() && self.host().is_empty() {
            return Err(UrlError::EmptyHost(self.clone()));
        }
        Ok(())
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Splits `host:port` or `[ipv6]:port` into host and port.
pub fn split_host_port(text: &str) -> Option<(&str, &str)> {
    let (host, port) = match text.strip_prefix('[') {
        Some(rest) => {
            let (host, port) = rest.split_once(']')?;
            (host, port.strip_prefix(':')?)
        }
        None => text.rsplit_once(':').filter(|(host, _)| !host.contains([':', ']']))?,
    };
    (!host.contains('[') && !port.contains([':', '[', ']'])).then_some((host, port))
}

#[cfg(test)]
mod tests;
