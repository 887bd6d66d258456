//! Validates the bracketed host of a URL, which must be an IPv6 address.
//!
//! *Contract.* `netip.ParseAddr` of Go 1.26, including its error texts.

use crate::go::quote;

/// The number of colon-separated groups in an IPv6 address.
const GROUPS: usize = 8;

/// The maximum number of hex digits in one group of an IPv6 address.
const DIGITS_MAX: usize = 4;

/// An error message, and the remaining input at the error. The input is empty if the error concerns
/// the entire address.
type AddressError<'a> = (&'static str, &'a [u8]);

/// Checks that `host` is an IPv6 address, with an optional zone.
pub(super) fn check(host: &[u8]) -> Result<(), String> {
    let kind = host.iter().find(|byte| b".:%".contains(byte));
    let checked = match kind {
        Some(b'.') => v4(host),
        Some(b':') => v6(host),
        Some(_) => Err(("missing IPv6 address", &b""[..])),
        None => Err(("unable to parse IP", &b""[..])),
    };
    match checked {
        Ok(()) if kind == Some(&b'.') => Err("invalid IP-literal".to_owned()),
        Ok(()) => Ok(()),
        Err((what, at)) => {
            let at = if at.is_empty() { String::new() } else { format!(" (at {})", quote(at)) };
            Err(format!("invalid host: ParseAddr({}): {what}{at}", quote(host)))
        }
    }
}

fn v4(text: &[u8]) -> Result<(), AddressError<'_>> {
    let (mut fields, mut field) = (1, None::<u16>);
    for (at, &byte) in text.iter().enumerate() {
        let rest = &text[at..];
        match byte {
            b'0'..=b'9' if field == Some(0) => {
                return Err(("IPv4 field has octet with leading zero", b""));
            }
            b'0'..=b'9' => {
                let value = field.unwrap_or_default() * 10 + u16::from(byte - b'0');
                if value > 255 {
                    return Err(("IPv4 field has value >255", b""));
                }
                field = Some(value);
            }
            b'.' if field.is_none() || rest.len() == 1 => {
                return Err(("IPv4 field must have at least one digit", rest));
            }
            b'.' if fields == 4 => return Err(("IPv4 address too long", b"")),
            b'.' => (fields, field) = (fields + 1, None),
            _ => return Err(("unexpected character", rest)),
        }
    }
    if fields < 4 { Err(("IPv4 address too short", b"")) } else { Ok(()) }
}

fn v6(text: &[u8]) -> Result<(), AddressError<'_>> {
    let mut rest = text;
    if let Some(at) = text.iter().position(|byte| *byte == b'%') {
        rest = &text[..at];
        if at + 1 == text.len() {
            return Err(("zone must be a non-empty string", b""));
        }
    }
    let (mut groups, mut has_gap) = (0, false);
    if let Some(after) = rest.strip_prefix(b"::") {
        (rest, has_gap) = (after, true);
        if rest.is_empty() {
            return Ok(());
        }
    }
    while groups < GROUPS {
        let digits = group(rest)?;
        if rest.get(digits) == Some(&b'.') {
            if !has_gap && groups != GROUPS - 2 {
                let what = "embedded IPv4 address must replace the final 2 fields of the address";
                return Err((what, rest));
            }
            if groups > GROUPS - 2 {
                let what = "too many hex fields to fit an embedded IPv4 at the end of the address";
                return Err((what, rest));
            }
            v4(rest)?;
            (groups, rest) = (groups + 2, b"");
            break;
        }
        groups += 1;
        rest = match &rest[digits..] {
            [] => &[],
            [b':'] => return Err(("colon must be followed by more characters", b":")),
            [b':', b':', ..] if has_gap => {
                return Err(("multiple :: in address", &rest[digits + 1..]));
            }
            [b':', b':', after @ ..] => {
                has_gap = true;
                after
            }
            [b':', after @ ..] => after,
            other => return Err(("unexpected character, want colon", other)),
        };
        if rest.is_empty() {
            break;
        }
    }
    match (groups < GROUPS, has_gap) {
        _ if !rest.is_empty() => Err(("trailing garbage after address", rest)),
        (true, false) => Err(("address string too short", b"")),
        (false, true) => Err(("the :: must expand to at least one field of zeros", b"")),
        _ => Ok(()),
    }
}

/// Returns the number of hex digits in the IPv6 group at the start of `text`.
fn group(text: &[u8]) -> Result<usize, AddressError<'_>> {
    match text.iter().take_while(|byte| byte.is_ascii_hexdigit()).count() {
        0 => Err(("each colon-separated field must have at least one digit", text)),
        digits @ 1..=DIGITS_MAX => Ok(digits),
        _ => Err(("each group must have 4 or less digits", text)),
    }
}
