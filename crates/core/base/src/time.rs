//! Formats and parses RFC 3339 timestamps, using `jiff`.
//!
//! A [`Timestamp`] prints in UTC, and the precision selects the digits of the fraction:
//!
//! | format | output | Go's layout |
//! |---|---|---|
//! | `{}` | `2000-02-29T12:00:00.5Z` | `RFC3339Nano` |
//! | `{:.0}` | `2000-02-29T12:00:00Z` | `RFC3339` |
//! | `{:.3}` | `2000-02-29T12:00:00.500Z` | |

use std::time::Duration;

pub use jiff::Timestamp;

/// Converts a time since the Unix epoch. Times after the year 9999 become [`Timestamp::MAX`].
pub fn from_unix(since_epoch: Duration) -> Timestamp {
    let duration = since_epoch.try_into().ok();
    duration.and_then(|duration| Timestamp::from_duration(duration).ok()).unwrap_or(Timestamp::MAX)
}

/// Parses a timestamp as Go writes it, such as `2026-12-23T22:37:16.25+01:00`.
pub fn parse(text: &str) -> Option<Timestamp> {
    // jiff also accepts the other forms of ISO 8601, so check the separators first.
    let bytes = text.as_bytes();
    let has_date = matches!(bytes, [_, _, _, _, b'-', _, _, b'-', _, _, b'T', ..]);
    let has_time = matches!(bytes.get(11..), Some([_, _, b':', _, _, b':', ..]));
    let has_zone = matches!(bytes, [.., b'Z'] | [.., b'+' | b'-', _, _, b':', _, _]);
    if has_date && has_time && has_zone { text.parse().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_precision_selects_the_digits_of_the_fraction() {
        let at = from_unix(Duration::from_millis(951_868_799_500));
        assert_eq!(format!("{at}"), "2000-02-29T23:59:59.5Z");
        assert_eq!(format!("{at:.0}"), "2000-02-29T23:59:59Z");
        assert_eq!(format!("{at:.3}"), "2000-02-29T23:59:59.500Z");
        assert_eq!(from_unix(Duration::ZERO).to_string(), "1970-01-01T00:00:00Z");
        assert_eq!(from_unix(Duration::MAX), Timestamp::MAX);
    }

    #[test]
    fn only_rfc_3339_is_parsed() {
        for (text, nanos) in [
            ("1970-01-01T00:00:00Z", 0),
            ("2000-02-29T12:00:00.5Z", 951_825_600_500_000_000),
            ("2026-12-23T22:37:16.250442694Z", 1_798_065_436_250_442_694),
            ("2026-12-23T23:37:16.250442694+01:00", 1_798_065_436_250_442_694),
            ("2026-12-23T17:07:16.250442694-05:30", 1_798_065_436_250_442_694),
        ] {
            assert_eq!(parse(text).map(Timestamp::as_nanosecond), Some(nanos), "{text}");
        }
        for invalid in [
            "",
            "2026-12-23",
            "2026-12-23T22:37Z",
            "2026-12-23T22:37:16",
            "2026-13-23T22:37:16Z",
            "2026-12-23T22:37:16.Z",
            "2026-12-23T22:37:16.1234567890Z",
            "2026-12-23T22:37:16+0100",
            "2026-12-23T22:37:16+-1:00",
            "2026-12-23T22:37:16Z[UTC]",
            "2026-12-23 22:37:16Z",
            "ää26-12-23T22:37:16Z",
        ] {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }
}
