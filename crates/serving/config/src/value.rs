//! Parses the values of flags. The syntax is Go's, extended by units for sizes and times.
//!
//! *Invariants.* A value that etcd accepts has the same meaning here. A value that both reject
//! gives the same reason: `parse error` or `value out of range`.
//!
//! *Contract.* Package `flag` of Go 1.26.

use std::time::Duration;

use base::go::{self, ParseError};

/// The type of a setting's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Text,
    /// One of the words that this phrase lists.
    Choice(&'static str),
    Bool,
    Unsigned,
    Unsigned32,
    Signed,
    Size,
    /// A Go duration. In a file, a number means nanoseconds.
    Duration,
    Milliseconds,
    Seconds,
    /// A date and a time with a zone, as in RFC 3339.
    Time,
    /// An integer, or the word `never`.
    Priority,
    /// A YAML list of strings; only files have this form.
    List,
}

impl Form {
    /// Describes the valid values, for error messages.
    pub(crate) const fn expected(self) -> &'static str {
        match self {
            Self::Text => "a string (quote a value that looks like a number or a boolean)",
            Self::Choice(words) => words,
            Self::Bool => "true or false",
            Self::Unsigned => "a non-negative 64-bit integer",
            Self::Unsigned32 => "an integer from 0 to 4294967295",
            Self::Signed => "a 64-bit integer",
            Self::Size => "an integer with an optional unit, such as 512MB or 8GiB",
            Self::Duration => "a duration with a unit, such as 500ms, 30s or 10m",
            Self::Milliseconds => "whole milliseconds, such as 500, 500ms or 2s",
            Self::Seconds => "whole seconds, such as 300, 300s or 5m",
            Self::Time => "a date, a time and a zone, such as 2026-12-18T14:03:00Z",
            Self::Priority => "a 32-bit integer, or never",
            Self::List => "a list of strings, such as [a, b]",
        }
    }
}

fn reason(error: ParseError) -> String {
    error.flag_reason().to_owned()
}

/// Parses a boolean in any of Go's spellings, such as `true`, `T` or `1`.
pub(crate) fn parse_bool(text: &str) -> Result<bool, String> {
    go::parse_bool(text).map_err(reason)
}

/// Parses an unsigned integer, which may have a base prefix and underscores.
pub(crate) fn parse_u64(text: &str) -> Result<u64, String> {
    go::parse_uint(text, 0).map_err(reason)
}

pub(crate) fn parse_i64(text: &str) -> Result<i64, String> {
    go::parse_int(text, 0).map_err(reason)
}

/// Parses a count. Like etcd, treats a negative count as 0.
pub(crate) fn parse_count(text: &str) -> Result<u64, String> {
    parse_i64(text).map(|number| u64::try_from(number).unwrap_or(0))
}

/// Parses a number of bytes with an optional, case-insensitive unit. `KB` and `K` mean 1000 bytes,
/// `KiB` and `Ki` mean 1024 bytes, and so on up to terabytes.
pub(crate) fn parse_size(text: &str) -> Result<u64, String> {
    let trimmed = text.trim();
    let digits = trimmed.find(|c: char| !c.is_ascii_digit()).unwrap_or(trimmed.len());
    let (number, unit) = trimmed.split_at(digits);
    let unit = unit.trim_start().to_ascii_lowercase();
    let unit = unit.strip_suffix('b').unwrap_or(&unit);
    let (base, letter) = unit.strip_suffix('i').map_or((1000_u64, unit), |letter| (1024, letter));
    let power = match letter {
        "" if base == 1000 => 0,
        "k" => 1,
        "m" => 2,
        "g" => 3,
        "t" => 4,
        _ => return Err("parse error".to_owned()),
    };
    let number = go::parse_uint(number, 10).map_err(reason)?;
    number.checked_mul(base.pow(power)).ok_or_else(|| "value out of range".to_owned())
}

/// Parses an integer as etcd does, or else a size with a unit, which is converted to a multiple of
/// `unit_bytes`.
pub(crate) fn parse_bytes(text: &str, unit_bytes: u64) -> Result<u64, String> {
    parse_u64(text).or_else(|reason| match parse_size(text) {
        // Without this guard `08`, which is invalid octal, would pass as decimal.
        Ok(bytes) if text.ends_with(char::is_alphabetic) => Ok(bytes.div_ceil(unit_bytes)),
        _ => Err(reason),
    })
}

/// Like [`parse_bytes`], but an integer without a unit may be negative.
pub(crate) fn parse_signed_bytes(text: &str) -> Result<i64, String> {
    let with_unit = || i64::try_from(parse_bytes(text, 1).ok()?).ok();
    parse_i64(text).or_else(|reason| with_unit().ok_or(reason))
}

/// Parses an integer as etcd does, or else a duration that is a whole multiple of `unit`.
pub(crate) fn parse_time(text: &str, unit: Duration) -> Result<u64, String> {
    let with_unit = || {
        let (nanos, unit) = (go::parse_duration(text).ok()?.as_nanos(), unit.as_nanos());
        u64::try_from(nanos / unit).ok().filter(|_| nanos.is_multiple_of(unit))
    };
    parse_u64(text).or_else(|reason| with_unit().ok_or(reason))
}

/// Parses a duration such as `1h2m3.5s` or `0`. A negative duration becomes zero.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    go::parse_duration_clamped(text).map_err(|_| "parse error".to_owned())
}

#[cfg(test)]
mod tests {
    use base::go::format_duration;

    use super::*;

    #[test]
    fn numbers_have_gos_syntax() {
        for (text, value) in [
            ("0", Ok(0)),
            ("42", Ok(42)),
            ("0x10", Ok(16)),
            ("0b11", Ok(3)),
            ("0o17", Ok(15)),
            ("017", Ok(15)),
            ("1_000", Ok(1000)),
            ("0x_ff", Ok(255)),
            ("18446744073709551616", Err("value out of range")),
            ("", Err("parse error")),
            ("-1", Err("parse error")),
            ("1__0", Err("parse error")),
            ("abc", Err("parse error")),
        ] {
            assert_eq!(parse_u64(text), value.map_err(str::to_owned), "{text}");
        }
        assert_eq!(parse_i64("-9223372036854775808"), Ok(i64::MIN));
        assert_eq!(parse_i64("9223372036854775808"), Err("value out of range".to_owned()));
    }

    #[test]
    fn sizes_have_units_in_any_case() {
        for (text, bytes) in [
            ("0", 0),
            ("1073741824", 1 << 30),
            ("1GiB", 1 << 30),
            ("1gib", 1 << 30),
            ("2Gi", 2 << 30),
            ("512MB", 512_000_000),
            ("512m", 512_000_000),
            (" 3 kB ", 3_000),
            ("5b", 5),
            ("4TIB", 4 << 40),
        ] {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
        }
        for text in
            ["", "GiB", "-1", "1.5GiB", "1x", "1 i", "1ib", "1iib", "1giib", "1bb", "99999999TB"]
        {
            assert!(parse_size(text).is_err(), "{text}: {:?}", parse_size(text));
        }
    }

    #[test]
    fn durations_are_parsed_and_formatted_as_in_go() {
        for (text, shown) in [
            ("1h2m3.5s", "1h2m3.5s"),
            ("100ms", "100ms"),
            ("0", "0s"),
            ("2h", "2h0m0s"),
            ("90s", "1m30s"),
            ("1.5us", "1.5µs"),
            (".5s", "500ms"),
            ("7ns", "7ns"),
        ] {
            assert_eq!(parse_duration(text).map(format_duration), Ok(shown.to_owned()), "{text}");
        }
        assert_eq!(parse_duration("-1s"), Ok(Duration::ZERO));
        for text in ["", "1", "s", "1x", "1..5s", "-", "-+1s", "--1s", "9999999999h"] {
            assert_eq!(parse_duration(text), Err("parse error".to_owned()), "{text}");
        }
        let reason_of = |text| go::parse_duration(text).expect_err(text);
        assert_eq!(reason_of("xx"), "time: invalid duration \"xx\"");
        assert_eq!(reason_of("10"), "time: missing unit in duration \"10\"");
        assert_eq!(reason_of("1y"), "time: unknown unit \"y\" in duration \"1y\"");
    }
}
