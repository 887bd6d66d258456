//! Tests the forms of a time, and the errors.

use utl::backup_source::format_time;

use super::*;
use crate::zone;

const CENTRAL_EUROPE: &str = "CET-1CEST,M3.5.0,M10.5.0/3";

/// Parses `text` at a moment when it is already the next day in Central Europe.
fn read(text: &str, tz: &str) -> Result<Time, String> {
    parse(text, "2026-12-18T23:30:00Z".parse().unwrap(), &|| zone::named(tz))
}

#[test]
fn every_form_gives_its_instant() {
    for (text, expected) in [
        ("2026-12-18T14:03:05Z", "2026-12-18T14:03:05.000Z"),
        ("2026-12-18t14:03:05.123999999z", "2026-12-18T14:03:05.123Z"),
        ("2026-12-18T14:03:05-05:30", "2026-12-18T19:33:05.000Z"),
        ("2026-12-18 14:03:05 +0200", "2026-12-18T12:03:05.000Z"),
        ("2026-12-18 14:03 UTC", "2026-12-18T14:03:00.000Z"),
        ("2026-12-18 14:03 UTC+02", "2026-12-18T12:03:00.000Z"),
        (" 2026-12-18  14:03\r\n", "2026-12-18T13:03:00.000Z"),
        ("2026-07-01T9:03:05,5", "2026-07-01T07:03:05.500Z"),
        ("2026-12-18", "2026-12-17T23:00:00.000Z"),
        ("2026-12-18 UTC", "2026-12-18T00:00:00.000Z"),
        ("00:10", "2026-12-18T23:10:00.000Z"),
        ("00:10Z", "2026-12-18T00:10:00.000Z"),
        ("9:10-05:00", "2026-12-18T14:10:00.000Z"),
        ("00:10:05", "2026-12-18T23:10:05.000Z"),
        ("now", "2026-12-18T23:30:00.000Z"),
        ("10m ago", "2026-12-18T23:20:00.000Z"),
        ("1h30m ago", "2026-12-18T22:00:00.000Z"),
        ("1.5h ago", "2026-12-18T22:00:00.000Z"),
        ("2 Hours 1 second ago", "2026-12-18T21:29:59.000Z"),
        ("3d ago", "2026-12-15T23:30:00.000Z"),
        ("@1797602585.25", "2026-12-18T14:03:05.250Z"),
        ("2026-10-25T02:30:00+02:00", "2026-10-25T00:30:00.000Z"),
    ] {
        let time = read(text, CENTRAL_EUROPE).map(|time| format_time(time.unix_ms));
        assert_eq!(time.as_deref(), Ok(expected), "{text}");
    }
}

#[test]
fn a_bad_time_is_refused_with_the_remedy() {
    for (text, expected) in [
        ("", FORMS),
        ("ago", FORMS),
        ("-5m ago", FORMS),
        ("1 month ago", FORMS),
        ("1797602585", FORMS),
        ("18.12.2026", FORMS),
        ("日本語-日本語", FORMS),
        ("14:3", "is not a time of day"),
        ("1403", FORMS),
        ("+10m ago", FORMS),
        ("P1D ago", FORMS),
        ("@+5", FORMS),
        ("2026-12-18 14:03:60", "is not a time of day"),
        ("1:30:00 ago", FORMS),
        ("2026-12-18 14:03 UTC+2", "an offset such as +01:00"),
        ("10m", "write \"10m ago\""),
        ("2026-02-30", "is not a date"),
        ("24:00", "is not a time of day"),
        ("2026-12-18 2:03 pm", "only Z, UTC or an offset"),
        ("2026-12-18 14:03 CET", "only Z, UTC or an offset"),
        ("2026-12-18 14:03 +25:00", "only Z, UTC or an offset"),
        ("14:03", "is 2026-12-19T13:03:00.000Z, which is in the future"),
        ("@1797602585000", "the seconds since 1970"),
        ("1969-12-31", TOO_EARLY),
        ("99999 weeks ago", TOO_EARLY),
        ("2026-10-25 02:30", "occurs twice"),
        ("2026-10-25 02:30", "2026-10-25T02:30:00+02:00 for the offset before"),
        ("2026-03-29 02:30", "does not occur"),
    ] {
        let error = read(text, CENTRAL_EUROPE).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn an_unknown_zone_matters_only_to_a_local_time() {
    assert!(read("2026-12-18 14:03", "Europe/Nowhere").unwrap_err().contains("correct TZ"));
    assert_eq!(read("2026-12-18 14:03Z", "Europe/Nowhere").unwrap().zone.unwrap(), "UTC");
    assert_eq!(read("5m ago", "Europe/Nowhere").unwrap().zone, None);
    assert_eq!(read("2026-12-18", "ABC+3").unwrap().zone.unwrap(), "ABC+3 (UTC-03:00)");
}
