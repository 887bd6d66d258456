//! Parses times as people type them.
//!
//! *Invariants.* A text that could mean two instants, or none, is rejected. The local zone is
//! loaded only if the text needs it.

use jiff::civil::{self, Date, DateTime};
use jiff::fmt::strtime;
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use jiff::{SignedDuration, Span, SpanRelativeTo, Timestamp};

use crate::zone::Zone;

const FORMS: &str = "not a time; write it like 2026-12-18T14:03:05Z, \"2026-12-18 14:03\", 14:03, \
                     \"10m ago\" or @1797602585";
const TOO_EARLY: &str = "that is before 1970; choose a later time";

/// A parsed time.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Time {
    /// The milliseconds since the Unix epoch.
    pub(crate) unix_ms: u64,
    /// The zone in which a time of day was read.
    pub(crate) zone: Option<String>,
}

type LocalZone<'a> = &'a dyn Fn() -> Result<Zone, String>;

/// Parses a time that is not after `now`. An error is a cause with its remedy.
pub(crate) fn parse(text: &str, now: Timestamp, local: LocalZone<'_>) -> Result<Time, String> {
    let text = text.trim().to_ascii_lowercase();
    let (at, zone) = if text == "now" {
        (now, None)
    } else if let Some(seconds) = text.strip_prefix('@').filter(|it| starts_with_digit(it)) {
        let at = strtime::parse("%s%.f", seconds).and_then(|parsed| parsed.to_timestamp());
        (at.map_err(|_| "after @, write the seconds since 1970, such as @1797602585")?, None)
    } else if let Some(length) = text.strip_suffix("ago") {
        (now.checked_sub(duration(length).ok_or(FORMS)?).map_err(|_| TOO_EARLY)?, None)
    } else if duration(&text).is_some() {
        return Err(format!("that is a length of time; write \"{text} ago\""));
    } else {
        let (at, zone) = absolute(&text, now, local)?;
        (at, Some(zone))
    };
    if at > now {
        let zone = zone.map(|zone| format!(" in the time zone {zone}")).unwrap_or_default();
        return Err(format!(
            "that{zone} is {at:.3}, which is in the future (it is {now:.0} now); check the date \
             and the zone, or omit the flag for the latest state"
        ));
    }
    Ok(Time { unix_ms: u64::try_from(at.as_millisecond()).map_err(|_| TOO_EARLY)?, zone })
}

/// jiff would also take a sign before a number, and the ISO 8601 form of a length.
fn starts_with_digit(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_digit())
}

/// Parses `1h30m`, `1.5h` or `2 hours 5 minutes`. jiff would also take a time of day for a length.
fn duration(text: &str) -> Option<SignedDuration> {
    let span: Span =
        text.trim().parse().ok().filter(|_| starts_with_digit(text) && !text.contains(':'))?;
    span.to_duration(SpanRelativeTo::days_are_24_hours()).ok().filter(|it| !it.is_negative())
}

/// Parses a date, a time of day or both, with or without a zone.
fn absolute(
    text: &str,
    now: Timestamp,
    local: LocalZone<'_>,
) -> Result<(Timestamp, String), String> {
    let has_date = text.as_bytes().get(4) == Some(&b'-') && !text[..4].contains(':');
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '-').unwrap_or(text.len());
    let (day, rest) = text.split_at(if has_date { end } else { 0 });
    let rest = rest.strip_prefix('t').filter(|_| has_date).unwrap_or(rest).trim_start();
    let end = rest.find(|c: char| !c.is_ascii_digit() && !":.,".contains(c)).unwrap_or(rest.len());
    let (clock, suffix) = rest.split_at(end);
    let day = (has_date.then(|| Date::strptime("%F", day)).transpose())
        .map_err(|_| format!("{day} is not a date; write YEAR-MONTH-DAY"))?;
    let clock = match (day, clock) {
        (Some(_), "") => civil::Time::midnight(),
        _ => time_of_day(clock)?,
    };
    let (zone, name) = match suffix.trim() {
        "" => local()?,
        suffix => {
            let offset = offset(suffix).ok_or(
                "only Z, UTC or an offset such as +01:00 may follow the time, which has 24 hours",
            )?;
            (TimeZone::fixed(offset), offset_name(offset))
        }
    };
    let civil = day.unwrap_or_else(|| zone.to_datetime(now).date()).to_datetime(clock);
    let offset = only_offset(&zone, &name, civil)?;
    let at = offset.to_timestamp(civil).map_err(|_| FORMS)?;
    let shown = offset_name(offset);
    Ok((at, if name == shown { name } else { format!("{name} ({shown})") }))
}

fn time_of_day(text: &str) -> Result<civil::Time, String> {
    // jiff would take a bare number, such as a revision, for a time too.
    let (hour, rest) = text.split_once(':').ok_or(FORMS)?;
    // jiff would read a leap second as the second before it.
    let time = format!("{hour:0>2}:{rest}").parse().ok().filter(|_| !rest.contains(":60"));
    time.ok_or_else(|| format!("{text} is not a time of day; write 00:00 to 23:59:59"))
}

/// Parses `z`, `utc`, `+01`, `+0100`, `+01:00` or `utc+01:00`.
fn offset(text: &str) -> Option<Offset> {
    let text = ["z", "utc", "gmt"].iter().find_map(|name| text.strip_prefix(name)).unwrap_or(text);
    if !text.starts_with(['+', '-']) {
        return text.is_empty().then_some(Offset::UTC);
    }
    let offset = DateTimeParser::new().parse_time_zone(text).ok()?.to_fixed_offset().ok()?;
    (offset.seconds().abs() < 24 * 3600).then_some(offset)
}

/// Formats an offset as `+01:00`.
fn offset_digits(offset: Offset) -> String {
    let (sign, minutes) =
        (if offset.is_negative() { '-' } else { '+' }, offset.seconds().abs() / 60);
    format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60)
}

fn offset_name(offset: Offset) -> String {
    if offset.is_zero() { "UTC".to_owned() } else { format!("UTC{}", offset_digits(offset)) }
}

/// The offset that `zone` has at `civil`, unless the clocks are changed at that time.
fn only_offset(zone: &TimeZone, name: &str, civil: DateTime) -> Result<Offset, String> {
    let (what, before, after) = match zone.to_ambiguous_timestamp(civil).offset() {
        AmbiguousOffset::Unambiguous { offset } => return Ok(offset),
        AmbiguousOffset::Fold { before, after } => ("occurs twice", before, after),
        AmbiguousOffset::Gap { before, after } => ("does not occur", before, after),
    };
    Err(format!(
        "that time {what} in the time zone {name}, because the clocks are changed; write \
         {civil}{} for the offset before the change, or {civil}{} for the one after it",
        offset_digits(before),
        offset_digits(after)
    ))
}

#[cfg(test)]
mod tests;
