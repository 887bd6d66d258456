//! Parses JSON integers, which may have a fraction or an exponent, or be quoted as strings.

/// The number of digits in `u64::MAX`. An exponent that would produce more digits is rejected
/// instead of expanded.
const DIGITS_MAX: usize = 20;

/// Parses a JSON number that has an integer value. `1.0` and `1e3` are integers, but `1.5` is not.
pub(super) fn integer(raw: &[u8]) -> Option<i128> {
    let (is_negative, rest) = match raw.strip_prefix(b"-") {
        Some(rest) => (true, rest),
        None => (false, raw),
    };
    let (integral, rest) = digits(rest);
    let integral = match integral {
        [] => return None,
        [b'0', ..] => &[],
        integral => integral,
    };
    let (fraction, rest) = match rest {
        [b'.', rest @ ..] => digits(rest),
        rest => (&[][..], rest),
    };
    let zeros = fraction.iter().rev().take_while(|digit| **digit == b'0').count();
    let fraction = &fraction[..fraction.len() - zeros];
    if integral.is_empty() && fraction.is_empty() {
        return Some(0);
    }
    let exponent = match rest {
        [b'e' | b'E'] | [] => 0,
        [b'e' | b'E', rest @ ..] => std::str::from_utf8(rest).ok()?.parse::<i32>().ok()?,
        _ => return None,
    };
    let shift = usize::try_from(exponent.unsigned_abs()).ok()?;
    let mut all = integral.to_vec();
    if exponent >= 0 {
        if fraction.len() > shift || integral.len() + shift > DIGITS_MAX {
            return None;
        }
        all.extend_from_slice(fraction);
        all.resize(integral.len() + shift, b'0');
    } else {
        let remaining = integral.len().checked_sub(shift)?;
        if !fraction.is_empty() || integral[remaining..].iter().any(|digit| *digit != b'0') {
            return None;
        }
        all.truncate(remaining);
    }
    let magnitude: i128 = std::str::from_utf8(&all).ok()?.parse().ok()?;
    Some(if is_negative { -magnitude } else { magnitude })
}

/// Parses the integer at the start of a JSON string, which must not have surrounding whitespace. As
/// in Go, text after the number is ignored, unless its first character could be part of a number.
pub(super) fn integer_in_string(text: &str) -> Option<i128> {
    if text.trim().len() != text.len() {
        return None;
    }
    integer(&text.as_bytes()[..length(text.as_bytes())?])
}

/// Returns the length in bytes of the JSON number at the start of `text`.
fn length(text: &[u8]) -> Option<usize> {
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    let (integral, mut rest) = match unsigned {
        [b'0', rest @ ..] => (&unsigned[..1], rest),
        _ => digits(unsigned),
    };
    if integral.is_empty() {
        return None;
    }
    if let [b'.', b'0'..=b'9', ..] = rest {
        rest = digits(&rest[1..]).1;
    }
    if let [b'e' | b'E', first, ..] = rest {
        let signed = matches!(first, b'+' | b'-');
        rest = &rest[if signed { 2 } else { 1 }..];
        if signed && rest.is_empty() {
            return None;
        }
        rest = digits(rest).1;
    }
    let could_belong = |byte: &u8| byte.is_ascii_alphanumeric() || b"-+._".contains(byte);
    if rest.first().is_some_and(could_belong) {
        return None;
    }
    Some(text.len() - rest.len())
}

/// Splits `text` into its leading digits and the remainder.
fn digits(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.iter().take_while(|byte| byte.is_ascii_digit()).count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_may_be_written_in_many_ways() {
        for (text, number) in [
            ("0", Some(0)),
            ("-0", Some(0)),
            ("0.00e7", Some(0)),
            ("12", Some(12)),
            ("-12", Some(-12)),
            ("1.0", Some(1)),
            ("1e3", Some(1000)),
            ("1.25E2", Some(125)),
            ("1200e-2", Some(12)),
            ("-9223372036854775808", Some(i64::MIN)),
            ("9223372036854775808", None),
            ("1.5", None),
            ("1.25e1", None),
            ("12e-1", None),
            ("1e20", None),
            ("1e2147483648", None),
            ("10e-3", None),
            ("1e-2147483648", None),
        ] {
            assert_eq!(
                integer(text.as_bytes()).and_then(|it| i64::try_from(it).ok()),
                number,
                "{text}"
            );
        }
        assert_eq!(
            integer(b"18446744073709551615").and_then(|it| u64::try_from(it).ok()),
            Some(u64::MAX)
        );
        assert_eq!(integer(b"-1").and_then(|it| u64::try_from(it).ok()), None);
    }

    #[test]
    fn a_string_is_parsed_up_to_the_end_of_its_number() {
        for (text, number) in [
            ("5", Some(5)),
            ("-5", Some(-5)),
            ("5,x", Some(5)),
            ("5 x", Some(5)),
            ("1e", None),
            ("1e3", Some(1000)),
            ("1e-", None),
            ("", None),
            ("-", None),
            (" 5", None),
            ("5\u{a0}", None),
            ("+5", None),
            ("05", None),
            ("5.", None),
            ("0x5", None),
            ("abc", None),
            ("null", None),
        ] {
            assert_eq!(
                integer_in_string(text).and_then(|it| i64::try_from(it).ok()),
                number,
                "{text:?}"
            );
        }
    }
}
