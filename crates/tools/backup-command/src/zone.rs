//! Finds the time zone in which the user types times.
//!
//! *Invariants.* Unlike in the log, a `TZ` that cannot be loaded is an error, because a restore to
//! the wrong hour would go unnoticed.

use std::path::Path;

use jiff::tz::TimeZone;
use logging::read_zone;

const SYSTEM_ZONE: &str = "/etc/localtime";

/// A time zone, and its name for messages.
pub(crate) type Zone = (TimeZone, String);

/// The zone that `TZ` names, or else the system's.
pub(crate) fn local() -> Result<Zone, String> {
    match std::env::var_os("TZ") {
        Some(value) => named(&value.to_string_lossy()),
        None => system(),
    }
}

/// Loads a value of `TZ`: a name from the database, the path of a zone file, or a POSIX rule.
pub(crate) fn named(value: &str) -> Result<Zone, String> {
    let name = value.strip_prefix(':').unwrap_or(value);
    if matches!(name, "" | "UTC" | "Etc/UTC") {
        return Ok((TimeZone::UTC, "UTC".to_owned()));
    }
    let zone = read_zone(name).or_else(|| TimeZone::posix(name).ok());
    zone.map(|zone| (zone, name.to_owned())).ok_or_else(|| {
        format!(
            "TZ={value:?} is not a time zone that this machine knows; correct TZ, or add Z or an \
             offset such as +01:00 to the time"
        )
    })
}

fn system() -> Result<Zone, String> {
    let path = Path::new(SYSTEM_ZONE);
    if path.symlink_metadata().is_err() {
        return named("UTC");
    }
    let zone = read_zone(SYSTEM_ZONE).ok_or_else(|| {
        format!("{SYSTEM_ZONE} cannot be read; set TZ, or add Z or an offset to the time")
    })?;
    let target = path.read_link().unwrap_or_default();
    let target = target.to_string_lossy();
    let name = target.split_once("zoneinfo/").map_or("of this machine", |(_, name)| name);
    Ok((zone, name.to_owned()))
}
