//! The settings of the continuous backup.
//!
//! *Absent.* Checking the location and the keys. A member serves even if those are wrong.

use std::time::Duration;

use super::check::{Invalid, invalid};
use super::groups::group;
use super::value;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// The shortest time between two uploads, bases or verifications.
const INTERVAL_MIN: Duration = Duration::from_millis(10);

/// The flag with the public keys. Ignoring it would upload a backup unencrypted, so it is exempt
/// from etcd's rules that ignore a setting.
pub(crate) const ENCRYPT_TO: &str = "backup-encrypt-to";

group! {
    backup:
    /// The settings of `--backup-to`.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct Backup {
        /// The URL of the location. Empty if the member makes no backup.
        pub to: String,
        /// The time between two uploads of the log.
        pub interval: Duration,
        /// The time between two bases.
        pub base_interval: Duration,
        /// How far back a restore must be able to go. Zero keeps everything.
        pub retention: Duration,
        /// The public keys to encrypt to, and files with such keys, separated by commas. `None`
        /// turns encryption off. A value without a key, such as an unset variable, stops uploads.
        pub encrypt_to: Option<String>,
        /// The time between two verifications. Zero turns them off.
        pub verify_interval: Duration,
        /// The file with the secret key that a verification needs.
        pub identity_file: String,
    }
}

impl Backup {
    /// Rejects times that are too short. A bare number in a configuration file means nanoseconds,
    /// so `backup-retention: 7` would otherwise delete nearly everything.
    pub(crate) fn check(&self) -> Result<(), Invalid> {
        let times = [
            ("backup-interval", self.interval, false),
            ("backup-base-interval", self.base_interval, false),
            ("backup-retention", self.retention, true),
            ("backup-verify-interval", self.verify_interval, true),
        ];
        for (name, time, may_be_zero) in times {
            if time < INTERVAL_MIN && !(may_be_zero && time.is_zero()) {
                let rule = "must be at least 10ms; write it with a unit, such as 1s or 7d";
                return Err(invalid(&[name], format!("--{name} {rule}")));
            }
        }
        Ok(())
    }
}

/// Parses a Go duration, or a whole number of days such as `7d`.
pub(crate) fn parse_time(text: &str) -> Result<Duration, String> {
    match text.strip_suffix('d').and_then(|days| days.parse::<u16>().ok()) {
        Some(days) => Ok(DAY * days.into()),
        None => value::parse_duration(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_are_accepted_and_nanoseconds_are_not() {
        assert_eq!(parse_time("7d"), parse_time("168h"));
        assert!(parse_time("7").is_err() && parse_time("d").is_err());
        let with = |retention| Backup { retention, ..Backup::default() }.check();
        assert!(with(Duration::ZERO).is_ok());
        assert_eq!(with(Duration::from_nanos(7)).unwrap_err().keys, ["backup-retention"]);
    }
}
