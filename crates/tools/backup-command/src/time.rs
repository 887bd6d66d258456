//! Parses times as people type them.
//!
//! *Invariants.* A text that could mean two instants, or none, is rejected. The local zone is
//! loaded only if the text needs it.

use jiff::civil::{self, Date, DateTime};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};

use crate::zone::Zone;

const FORMS: &str = "not a time; write it like 2026-12-18T14:03:05Z, \"2026-12-18 14:03\", 14:03, \
                     \"10m ago\" or @1797602585";
const TOO_EARLY: &str = "that is before 1970; choose a later time";

/// The names of the units of a relative time, with their seconds.
const UNITS: [(&[&str], f64); 6] = [
    (&["ms", "millisecond", "milliseconds"], 0.001),
    (&["s", "sec", "secs", "second", "seconds"], 1.0),
    (&["m", "min", "mins", "minute", "minutes"], 60.0),
    (&["h", "hr", "hrs", "hour", "hours"], 3600.0),
    (&["d", "day", "days"], 86_400.0),
    (&["w", "week", "weeks"], 604_800.0),
];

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
    } else if let Some(seconds) = text.strip_prefix('@') {
        (unix(seconds).ok_or("after @, write the seconds since 1970, such as @1797602585")?, None)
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

fn number<T: std::str::FromStr>(digits: &str) -> Option<T> {
    digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok())?
}

/// Splits `12.5` into `12` and 500,000,000 nanoseconds.
fn split_fraction(text: &str) -> Option<(&str, i32)> {
    match text.split_once(['.', ',']) {
        None => Some((text, 0)),
        Some((_, digits)) if digits.is_empty() || digits.len() > 9 => None,
        Some((integer, digits)) => Some((integer, number(&format!("{digits:0<9}"))?)),
    }
}

fn unix(text: &str) -> Option<Timestamp> {
    let (seconds, nanoseconds) = split_fraction(text)?;
    Timestamp::new(number(seconds)?, nanoseconds).ok()
}

/// Parses `1h30m`, `1.5h` or `2 hours 5 minutes`.
fn duration(text: &str) -> Option<SignedDuration> {
    let (mut rest, mut seconds) = (text.trim(), None);
    while !rest.is_empty() {
        let (count, tail) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let tail = tail.trim_start();
        let end = tail.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(tail.len());
        let (_, unit) = UNITS.iter().find(|(names, _)| names.contains(&&tail[..end]))?;
        *seconds.get_or_insert(0.0) += count.parse::<f64>().ok()? * unit;
        rest = tail[end..].trim_start();
    }
    SignedDuration::try_from_secs_f64(seconds?).ok()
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
    let day = has_date.then(|| date(day)).transpose()?;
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

fn date(text: &str) -> Result<Date, String> {
    let parts = || {
        let (year, rest) = text.split_once('-')?;
        let (month, day) = rest.split_once('-')?;
        Some((number(year)?, number(month)?, number(day)?))
    };
    let (year, month, day) = parts().ok_or(FORMS)?;
    Date::new(year, month, day).map_err(|_| format!("{text} is not a date; write YEAR-MONTH-DAY"))
}

fn time_of_day(text: &str) -> Result<civil::Time, String> {
    let parts = || {
        let (hour, rest) = text.split_once(':')?;
        let (minute, second) = rest.split_once(':').unwrap_or((rest, "00"));
        let (second, fraction) = split_fraction(second)?;
        (minute.len() == 2 && second.len() == 2).then_some(())?;
        Some((number(hour)?, number(minute)?, number(second)?, fraction))
    };
    let (hour, minute, second, fraction) = parts().ok_or(FORMS)?;
    civil::Time::new(hour, minute, second, fraction)
        .map_err(|_| format!("{text} is not a time of day; the last one is 23:59:59"))
}

/// Parses `z`, `utc`, `+01`, `+0100`, `+01:00` or `utc+1`.
fn offset(text: &str) -> Option<Offset> {
    let text = ["z", "utc", "gmt"].iter().find_map(|name| text.strip_prefix(name)).unwrap_or(text);
    let (sign, digits) = match text.split_at_checked(1) {
        None => return text.is_empty().then_some(Offset::UTC),
        Some(("+", digits)) => (1, digits),
        Some(("-", digits)) => (-1, digits),
        Some(_) => return None,
    };
    let (hours, minutes) = match digits.split_once(':') {
        Some(parts) => parts,
        None if digits.len() == 4 => digits.split_at_checked(2)?,
        None => (digits, "0"),
    };
    let (hours, minutes) = (number::<u8>(hours)?, number::<u8>(minutes)?);
    let seconds = i32::from(hours) * 3600 + i32::from(minutes) * 60;
    (hours < 24 && minutes < 60).then(|| Offset::from_seconds(sign * seconds).ok())?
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
