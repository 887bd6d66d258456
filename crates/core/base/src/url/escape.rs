//! Percent-encodes and decodes URL components. Each component allows different characters without
//! escaping.

use percent_encoding::percent_encode_byte;

use crate::go::quote;
use crate::percent;

/// A component of a URL, other than the scheme.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    /// The user name or the password.
    User,
    /// The host and the port.
    Host,
    /// The zone of an IPv6 address, including the percent sign before it.
    Zone,
    Path,
    /// A parameter name or value in a query string or a form.
    Query,
    Fragment,
}

impl Part {
    /// Returns whether `byte` may appear unescaped in this component.
    fn is_plain(self, byte: u8) -> bool {
        let others: &[u8] = match self {
            Self::User => b"$&+,;=",
            Self::Host | Self::Zone => b"!$&'()*+,;=:[]<>\"",
            Self::Path => b"$&+,/:;=@",
            Self::Query => b"",
            Self::Fragment => b"$&+,/:;=?@!()*",
        };
        byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) || others.contains(&byte)
    }

    /// Returns whether this component may contain `byte` as `%XX`. A host may escape only non-ASCII
    /// bytes and the percent sign before an IPv6 zone.
    fn may_escape(self, byte: u8) -> bool {
        match self {
            Self::Host => byte >= 0x80 || byte == b'%',
            Self::Zone => byte == b'%' || byte == b' ' || Self::Host.is_plain(byte),
            Self::User | Self::Path | Self::Query | Self::Fragment => true,
        }
    }
}

/// Percent-decodes a component. Fails with Go's error text at the first escape or character that
/// the component does not allow.
pub(super) fn decode(text: &[u8], part: Part) -> Result<Vec<u8>, String> {
    let mut rest = text;
    while let Some(&byte) = rest.first() {
        let (unit, after) = rest.split_at(if byte == b'%' { rest.len().min(3) } else { 1 });
        if byte == b'%' {
            if percent::invalid_escape(unit).is_some() || !part.may_escape(percent::decode(unit)[0])
            {
                return Err(format!("invalid URL escape {}", quote(unit)));
            }
        } else if matches!(part, Part::Host | Part::Zone) && byte.is_ascii() && !part.is_plain(byte)
        {
            return Err(format!("invalid character {} in host name", quote(unit)));
        }
        rest = after;
    }
    Ok(percent::decode(text))
}

/// Percent-encodes the bytes that the component does not allow unescaped.
pub(super) fn encode(bytes: &[u8], part: Part) -> String {
    let mut text = String::with_capacity(bytes.len());
    for &byte in bytes {
        if part.is_plain(byte) {
            text.push(char::from(byte));
        } else {
            text.push_str(percent_encode_byte(byte));
        }
    }
    text
}

/// Percent-encodes the path of a URL.
pub fn encode_path(bytes: &[u8]) -> String {
    encode(bytes, Part::Path)
}

/// Percent-encodes a name or value for a query string or a form, where a space becomes `+`.
pub fn encode_query(bytes: &[u8]) -> String {
    encode(bytes, Part::Query).replace("%20", "+")
}

/// Normalizes a path or fragment as Go does: keeps the `given` text if it is validly escaped, and
/// otherwise re-encodes the decoded `bytes`.
pub(super) fn normalize(given: &str, bytes: &[u8], part: Part) -> String {
    let is_allowed = |byte| part.is_plain(byte) || b"!$&'()*+,;=:@[]%".contains(&byte);
    if given.bytes().all(is_allowed) { given.to_owned() } else { encode(bytes, part) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reserved_bytes_are_escaped() {
        assert_eq!(encode_path("/a b/\u{e4}%".as_bytes()), "/a%20b/%C3%A4%25");
        let value = "a=http://1:2,\u{e4} b";
        assert_eq!(encode_query(value.as_bytes()), "a%3Dhttp%3A%2F%2F1%3A2%2C%C3%A4+b");
        assert_eq!(encode_query(b"%20+"), "%2520%2B");
    }
}
