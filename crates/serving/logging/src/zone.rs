//! Converts timestamps to the machine's time zone.
//!
//! *Invariants.* The zone is loaded once. As in Go, `TZ` must name a zone file, and a zone that
//! cannot be loaded is treated as UTC.

use std::path::Path;
use std::sync::LazyLock;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

static ZONE: LazyLock<TimeZone> = LazyLock::new(|| load(std::env::var("TZ").ok().as_deref()));

/// Loads the zone that the value of `TZ` names, or the system's zone if `TZ` is not set.
fn load(tz: Option<&str>) -> TimeZone {
    let name = tz.map_or("/etc/localtime", |name| name.strip_prefix(':').unwrap_or(name));
    read_zone(name).unwrap_or(TimeZone::UTC)
}

/// Reads a zone file, by its name in the system's database or by its absolute path.
pub fn read_zone(name: &str) -> Option<TimeZone> {
    // Joining an absolute path replaces the directory.
    let path = Path::new("/usr/share/zoneinfo").join(name);
    let file = path.is_file().then(|| std::fs::read(path).ok())??;
    TimeZone::tzif(name, &file).ok()
}

/// Returns the date and time that the machine's clock shows at `at`.
pub fn local_time(at: Timestamp) -> DateTime {
    ZONE.to_datetime(at)
}

/// Formats the `ts` of a log line in the machine's time zone.
pub(super) fn format_local(at: Timestamp) -> String {
    format_in(&ZONE, at)
}

/// Formats a time as etcd's log does: `2026-11-21T06:52:56.924320Z` in UTC, and
/// `2026-11-21T08:52:56.924320+0200` in other zones.
fn format_in(zone: &TimeZone, at: Timestamp) -> String {
    if zone.to_offset(at).is_zero() {
        return format!("{at:.6}");
    }
    at.to_zoned_datetime(zone.clone()).strftime("%Y-%m-%dT%H:%M:%S%.6f%z").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a TZif file with one transition in 1970, after which the POSIX `rule` applies.
    fn zone_file(rule: &str, offset: i32) -> Vec<u8> {
        let mut file = Vec::new();
        for transition in [&[0, 0, 0, 9][..], &[0, 0, 0, 0, 0, 0, 0, 9]] {
            file.extend_from_slice(b"TZif2");
            file.extend_from_slice(&[0; 15]);
            file.extend([0_u32, 0, 0, 1, 1, 4].into_iter().flat_map(u32::to_be_bytes));
            file.extend([transition, &[0], &offset.to_be_bytes(), &[0, 0], b"ABC\0"].concat());
        }
        [file, format!("\n{rule}\n").into_bytes()].concat()
    }

    #[test]
    fn times_have_the_offset_of_the_zone_file() {
        let directory = tempfile::tempdir().expect("directory");
        let path = directory.path().join("zone");
        let summer = "ABC-1DEF,M3.5.0,M10.5.0/3";
        for (rule, offset, at, expected) in [
            ("ABC0", 0, "2000-02-29T00:00:00.000007Z", "2000-02-29T00:00:00.000007Z"),
            ("ABC-5:30", 19_800, "2000-02-29T00:00:00.000007Z", "2000-02-29T05:30:00.000007+0530"),
            ("ABC1", -3_600, "2000-02-29T00:00:00.000007Z", "2000-02-28T23:00:00.000007-0100"),
            (summer, 3_600, "2026-03-29T00:00:00Z", "2026-03-29T01:00:00.000000+0100"),
            (summer, 3_600, "2026-03-29T01:00:00Z", "2026-03-29T03:00:00.000000+0200"),
        ] {
            std::fs::write(&path, zone_file(rule, offset)).expect("written");
            let zone = load(Some(&format!(":{}", path.display())));
            assert_eq!(format_in(&zone, at.parse().expect("a time")), expected, "{rule}");
        }
    }

    #[test]
    fn a_zone_that_cannot_be_loaded_is_utc() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let complete = zone_file("ABC-1", 3_600);
        for length in 0..complete.len() - 8 {
            std::fs::write(file.path(), &complete[..length]).expect("written");
            assert_eq!(load(file.path().to_str()), TimeZone::UTC, "{length} bytes");
        }
        for name in ["", "No/Such_Zone", "ABC-1"] {
            assert_eq!(load(Some(name)), TimeZone::UTC, "{name}");
        }
    }
}
