//! Parses and formats durations in Go's syntax, such as `1h2m3.5s`.
//!
//! *Invariants.* `parse_duration(format_duration(d)) == d` for every duration that Go can
//! represent.
//!
//! *Contract.* `time.ParseDuration` and `time.Duration.String`.

use std::fmt::Write as _;
use std::time::Duration;

/// The magnitude of Go's most negative duration. Go stores nanoseconds in a signed 64-bit integer.
const NANOS_MAX: u64 = 1 << 63;

/// Parses a duration. A negative duration is an error, because [`Duration`] cannot represent it.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    match nanos(text)? {
        (true, 1..) => Err(invalid(text)),
        (_, nanos) => Ok(Duration::from_nanos(nanos)),
    }
}

/// Parses a duration, and treats a negative one as zero, as command-line flags do.
pub fn parse_duration_clamped(text: &str) -> Result<Duration, String> {
    let (is_negative, nanos) = nanos(text)?;
    Ok(if is_negative { Duration::ZERO } else { Duration::from_nanos(nanos) })
}

/// Parses a duration into its sign (true if negative) and its magnitude in nanoseconds.
fn nanos(text: &str) -> Result<(bool, u64), String> {
    let invalid = || invalid(text);
    let (is_negative, mut rest) = match text.as_bytes() {
        [b'-', ..] => (true, &text[1..]),
        [b'+', ..] => (false, &text[1..]),
        _ => (false, text),
    };
    if rest == "0" {
        return Ok((is_negative, 0));
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut sum = 0_u64;
    while !rest.is_empty() {
        let (integral, after) = digits(rest);
        let (fraction, after) = after.strip_prefix('.').map_or(("", after), digits);
        if integral.is_empty() && fraction.is_empty() {
            return Err(invalid());
        }
        let integral = if integral.is_empty() { Ok(0) } else { integral.parse::<u64>() };
        let integral =
            integral.ok().filter(|integral| *integral <= NANOS_MAX).ok_or_else(invalid)?;
        let end = after.find(|letter: char| letter == '.' || letter.is_ascii_digit());
        let (unit, next) = after.split_at(end.unwrap_or(after.len()));
        let scale = match unit {
            "" => return Err(format!("time: missing unit in duration {}", quote(text))),
            "ns" => 1,
            "us" | "µs" | "μs" => 1_000,
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "m" => 60 * 1_000_000_000,
            "h" => 3_600 * 1_000_000_000,
            _ => {
                let (unit, text) = (quote(unit), quote(text));
                return Err(format!("time: unknown unit {unit} in duration {text}"));
            }
        };
        let part = integral.checked_mul(scale).filter(|part| *part <= NANOS_MAX);
        let part = part.and_then(|part| part.checked_add(fraction_nanos(fraction, scale)));
        sum = part.and_then(|part| sum.checked_add(part)).ok_or_else(invalid)?;
        if sum > NANOS_MAX {
            return Err(invalid());
        }
        rest = next;
    }
    if !is_negative && sum == NANOS_MAX { Err(invalid()) } else { Ok((is_negative, sum)) }
}

/// Splits `text` into its leading digits and the remainder.
fn digits(text: &str) -> (&str, &str) {
    text.split_at(text.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(text.len()))
}

/// Returns `0.<fraction>` times `unit`, rounded as Go rounds it.
fn fraction_nanos(fraction: &str, unit: u64) -> u64 {
    let (mut value, mut scale) = (0_u64, 1.0_f64);
    for digit in fraction.bytes() {
        // Digits beyond the range of the integer are worth far less than a nanosecond, so ignore
        // them.
        let longer = value.checked_mul(10).and_then(|v| v.checked_add(u64::from(digit - b'0')));
        let Some(longer) = longer.filter(|longer| *longer <= NANOS_MAX) else { break };
        value = longer;
        scale *= 10.0;
    }
    (value as f64 * (unit as f64 / scale)) as u64
}

fn invalid(text: &str) -> String {
    format!("time: invalid duration {}", quote(text))
}

/// Quotes `text` as Go's `time` package does, which escapes every non-ASCII byte.
fn quote(text: &str) -> String {
    let mut out = String::from("\"");
    for byte in text.bytes() {
        match byte {
            b'"' | b'\\' => out.extend(['\\', char::from(byte)]),
            b' '..0x80 => out.push(char::from(byte)),
            _ => {
                let _ = write!(out, "\\x{byte:02x}");
            }
        }
    }
    out + "\""
}

/// Formats a duration as Go does, for example `1m0s`, `1.5ms` or `0s`.
pub fn format_duration(duration: Duration) -> String {
    let nanos = duration.as_nanos();
    match nanos {
        0 => "0s".to_owned(),
        1..1_000 => format!("{nanos}ns"),
        1_000..1_000_000 => format!("{}µs", decimal(nanos, 1_000)),
        1_000_000..1_000_000_000 => format!("{}ms", decimal(nanos, 1_000_000)),
        _ => {
            let (minutes, rest) = (nanos / 60_000_000_000, nanos % 60_000_000_000);
            let seconds = decimal(rest, 1_000_000_000);
            match (minutes / 60, minutes % 60) {
                (0, 0) => format!("{seconds}s"),
                (0, minutes) => format!("{minutes}m{seconds}s"),
                (hours, minutes) => format!("{hours}h{minutes}m{seconds}s"),
            }
        }
    }
}

/// Formats `value / unit` as a decimal without trailing zeros. `unit` must be a power of ten.
fn decimal(value: u128, unit: u128) -> String {
    let width = unit.ilog10() as usize;
    let text = format!("{}.{:0width$}", value / unit, value % unit);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_and_printed() {
        for (text, nanos, printed) in [
            ("0", 0, "0s"),
            ("+0", 0, "0s"),
            ("7ns", 7, "7ns"),
            ("1.5us", 1_500, "1.5µs"),
            ("2047.156µs", 2_047_156, "2.047156ms"),
            (".5s", 500_000_000, "500ms"),
            ("100ms", 100_000_000, "100ms"),
            ("5.s", 5_000_000_000, "5s"),
            ("90s", 90_000_000_000, "1m30s"),
            ("1h2m3.5s", 3_723_500_000_000, "1h2m3.5s"),
            ("2h", 7_200_000_000_000, "2h0m0s"),
            ("1.1h", 3_960_000_000_000, "1h6m0s"),
            ("0.1234567891234567891234567890ms", 123_456, "123.456µs"),
            ("9223372036854775807ns", i64::MAX.unsigned_abs(), "2562047h47m16.854775807s"),
        ] {
            let expected = Duration::from_nanos(nanos);
            assert_eq!(parse_duration(text), Ok(expected), "{text}");
            assert_eq!(parse_duration_clamped(text), Ok(expected), "{text}");
            assert_eq!(format_duration(expected), printed);
            assert_eq!(parse_duration(printed), Ok(expected));
        }
    }

    #[test]
    fn errors_match_gos_texts() {
        for (text, reason) in [
            ("", "invalid duration \"\""),
            ("-", "invalid duration \"-\""),
            ("abc", "invalid duration \"abc\""),
            (".s", "invalid duration \".s\""),
            ("-+1s", "invalid duration \"-+1s\""),
            ("9999999999h", "invalid duration \"9999999999h\""),
            ("9223372036854775808ns", "invalid duration \"9223372036854775808ns\""),
            ("5", "missing unit in duration \"5\""),
            ("1..5s", "missing unit in duration \"1..5s\""),
            ("5x", "unknown unit \"x\" in duration \"5x\""),
            ("5é\"", r#"unknown unit "\xc3\xa9\"" in duration "5\xc3\xa9\"""#),
        ] {
            assert_eq!(parse_duration(text), Err(format!("time: {reason}")));
            assert_eq!(parse_duration_clamped(text), Err(format!("time: {reason}")));
        }
    }

    #[test]
    fn negative_durations_are_rejected_or_clamped() {
        assert_eq!(parse_duration("-5s"), Err("time: invalid duration \"-5s\"".to_owned()));
        assert_eq!(parse_duration_clamped("-5s"), Ok(Duration::ZERO));
        assert_eq!(parse_duration("-0s"), Ok(Duration::ZERO));
    }
}
