//! Splits any URL into its components, and reassembles them in normalized form.
//!
//! ```text
//!  scheme ://  name:password @ host:port  /path  ?query  #fragment
//!  scheme :    opaque                            ?query  #fragment
//! ```
//!
//! *Contract.* `Parse` and `URL.String` of `net/url` in Go 1.26, including the error texts except
//! those about an IPv6 address. Go's parser only becomes stricter over time, so every older etcd
//! build accepts the URLs that are accepted here.

use core::net::Ipv6Addr;

use super::escape::{Part, decode, encode, normalize};
use crate::go::quote;

/// The components of a URL or a relative reference. Like Go, the parser accepts almost any text as
/// one of the two.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Parts {
    /// The scheme in lowercase, or empty if there is none.
    pub scheme: String,
    /// The text after `scheme:`, if that text is neither a host nor an absolute path.
    pub opaque: String,
    /// The percent-decoded host and port.
    pub host: String,
    /// The percent-decoded `name:password` before the host.
    pub user: Option<String>,
    /// The percent-decoded path.
    pub path: String,
    /// The normalized form of the complete URL. It is only meaningful if the URL has a scheme.
    pub text: String,
}

impl Parts {
    /// Parses `text` into its components. The error is Go's error text.
    pub fn read(text: &str) -> Result<Self, String> {
        let parse_error =
            |text: &str, reason| format!("parse {}: {reason}", quote(text.as_bytes()));
        let (before, fragment) = text.split_once('#').unwrap_or((text, ""));
        let mut parts =
            Self::without_fragment(before).map_err(|reason| parse_error(before, reason))?;
        if !fragment.is_empty() {
            let bytes = decode(fragment.as_bytes(), Part::Fragment);
            let bytes = bytes.map_err(|reason| parse_error(text, reason))?;
            parts.text.push('#');
            parts.text.push_str(&normalize(fragment, &bytes, Part::Fragment));
        }
        Ok(parts)
    }

    fn without_fragment(text: &str) -> Result<Self, String> {
        if text.bytes().any(|byte| byte.is_ascii_control()) {
            return Err("net/url: invalid control character in URL".to_owned());
        }
        let (given, rest) = split_scheme(text)?;
        let scheme = given.to_ascii_lowercase();
        let (rest, query) = rest.split_at(rest.find('?').unwrap_or(rest.len()));
        if !rest.starts_with('/') {
            if !scheme.is_empty() {
                let text = format!("{scheme}:{rest}{query}");
                return Ok(Self { scheme, opaque: rest.to_owned(), text, ..Self::default() });
            }
            if rest.split('/').next().is_some_and(|first| first.contains(':')) {
                return Err("first path segment in URL cannot contain colon".to_owned());
            }
        }
        let has_host = !scheme.is_empty() || !rest.starts_with("///");
        let (mut host, mut user_info) = (Vec::new(), None);
        let (mut prefix, mut path) = (String::new(), rest);
        if let Some(rest) = rest.strip_prefix("//").filter(|_| has_host) {
            let authority;
            (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            let user;
            (user, host) = read_authority(&scheme, authority)?;
            user_info = decoded_user(authority);
            prefix = user + &encode(&host, Part::Host);
            if !prefix.is_empty() || !path.is_empty() {
                prefix.insert_str(0, "//");
            }
        }
        let decoded_path = decode(path.as_bytes(), Part::Path)?;
        let text =
            format!("{scheme}:{prefix}{}{query}", normalize(path, &decoded_path, Part::Path));
        let (host, path) = (lossy(&host), lossy(&decoded_path));
        Ok(Self { scheme, opaque: String::new(), host, user: user_info, path, text })
    }
}

/// Converts a host or path to a string. The loss is harmless, because usable hosts and paths are
/// valid UTF-8.
fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Splits `text` into the scheme and the text after the colon. The scheme is empty if there is
/// none.
fn split_scheme(text: &str) -> Result<(&str, &str), String> {
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' => {}
            b'0'..=b'9' | b'+' | b'-' | b'.' if at > 0 => {}
            b':' if at == 0 => return Err("missing protocol scheme".to_owned()),
            b':' => return Ok((&text[..at], &text[at + 1..])),
            _ => break,
        }
    }
    Ok(("", text))
}

/// Parses an authority into the normalized user info, including its trailing `@`, and the decoded
/// host.
fn read_authority(scheme: &str, authority: &str) -> Result<(String, Vec<u8>), String> {
    let Some((user, host)) = authority.rsplit_once('@') else {
        return Ok((String::new(), read_host(scheme, authority)?));
    };
    let host = read_host(scheme, host)?;
    let is_allowed =
        |byte: u8| byte.is_ascii_alphanumeric() || b"-._:~!$&'()*+,;=%@".contains(&byte);
    if !user.bytes().all(is_allowed) {
        return Err("net/url: invalid userinfo".to_owned());
    }
    let normalized =
        |text: &str| decode(text.as_bytes(), Part::User).map(|bytes| encode(&bytes, Part::User));
    let user = match user.split_once(':') {
        Some((name, password)) => format!("{}:{}@", normalized(name)?, normalized(password)?),
        None => format!("{}@", normalized(user)?),
    };
    Ok((user, host))
}

/// Returns the percent-decoded `name:password` of a valid authority.
fn decoded_user(authority: &str) -> Option<String> {
    let (user, _) = authority.rsplit_once('@')?;
    decode(user.as_bytes(), Part::User).ok().map(|user| lossy(&user))
}

/// Validates and percent-decodes `host:port`.
fn read_host(scheme: &str, text: &str) -> Result<Vec<u8>, String> {
    let check_port = |port: &str| {
        let digits = if port.is_empty() { Some("") } else { port.strip_prefix(':') };
        match digits {
            Some(digits) if digits.bytes().all(|byte| byte.is_ascii_digit()) => Ok(()),
            _ => Err(format!("invalid port {} after host", quote(port.as_bytes()))),
        }
    };
    match text.rfind('[') {
        None => {}
        Some(0) => {
            let end = text.rfind(']').ok_or("missing ']' in host")?;
            let (name, port) = (&text[1..end], &text[end + 1..]);
            check_port(port)?;
            let (address, zone) = name.split_at(name.find("%25").unwrap_or(name.len()));
            let mut address = decode(address.as_bytes(), Part::Host)?;
            address.extend(decode(zone.as_bytes(), Part::Zone)?);
            if !is_ipv6(&lossy(&address)) {
                return Err(format!("invalid host: {} is not an IPv6 address", quote(&address)));
            }
            return Ok([b"[", &address[..], b"]", port.as_bytes()].concat());
        }
        Some(_) => return Err("invalid IP-literal".to_owned()),
    }
    // Go rejects a host with several colons only for http and https.
    let port = match scheme {
        "http" | "https" => text.find(':'),
        _ => text.rfind(':'),
    };
    check_port(&text[port.unwrap_or(text.len())..])?;
    decode(text.as_bytes(), Part::Host)
}

/// Whether `host` is an IPv6 address, with an optional zone.
fn is_ipv6(host: &str) -> bool {
    let zoned = host.split_once('%').filter(|(_, zone)| !zone.is_empty());
    zoned.map_or(host, |(address, _)| address).parse::<Ipv6Addr>().is_ok()
}
