//! Flags that etcd 3.7 has removed, but that old unit files and configuration files still contain.
//!
//! *Invariants.* 1. A flag of etcd 3.4 to 3.6 that was renamed sets its replacement, unless the
//! replacement is set too. 2. An unsupported flag is rejected on the command line, as in etcd 3.7.
//! In the environment or a file it is ignored, as in etcd 3.7, but with a warning.
//!
//! *Contract.* `server/etcdmain/config.go` of etcd v3.4.23 and v3.6.16.

use Meaning::{Gate, Renamed, Stable};

use super::flags::{Flag, find};
use super::syntax::GATES;
use super::value::{Form, parse_bool};
use super::{Config, Notice};

/// A removed flag and its meaning in Quorate.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RemovedFlag {
    pub name: &'static str,
    meaning: Meaning,
}

#[derive(Debug, Clone, Copy)]
enum Meaning {
    /// The flag has lost its `experimental-` prefix.
    Stable,
    /// The flag has this name now.
    Renamed(&'static str),
    /// This feature gate has replaced the flag.
    Gate(&'static str),
    /// `--experimental-enable-v2v3`, which is not supported.
    V2OnV3,
    /// `--log-package-levels`, which has no effect.
    PackageLevels,
    /// `--debug`, which sets the log level.
    Debug,
}

/// The result of setting a removed flag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Applied {
    /// The flag is accepted, and this warning should be logged.
    Warning(String),
    /// The flag is not supported; this is the error message.
    Unsupported(String),
    /// The flag is accepted without a warning.
    Silent,
}

/// Every removed flag.
#[rustfmt::skip]
pub(crate) const REMOVED: &[RemovedFlag] = &[
    removed("experimental-enable-v2v3", Meaning::V2OnV3),
    removed("debug", Meaning::Debug),
    removed("log-package-levels", Meaning::PackageLevels),
    removed("log-output", Renamed("log-outputs")),
    removed("experimental-snapshot-catch-up-entries", Renamed("snapshot-catchup-entries")),
    removed("experimental-stop-grpc-service-on-defrag", Gate("StopGRPCServiceOnDefrag")),
    removed("experimental-initial-corrupt-check", Gate("InitialCorruptCheck")),
    removed("experimental-compact-hash-check-enabled", Gate("CompactHashCheck")),
    removed("experimental-txn-mode-write-with-shared-buffer", Gate("TxnModeWriteWithSharedBuffer")),
    removed("experimental-enable-lease-checkpoint", Gate("LeaseCheckpoint")),
    removed("experimental-enable-lease-checkpoint-persist", Gate("LeaseCheckpointPersist")),
    removed("experimental-backend-bbolt-freelist-type", Stable),
    removed("experimental-bootstrap-defrag-threshold-megabytes", Stable),
    removed("experimental-compact-hash-check-time", Stable),
    removed("experimental-compaction-batch-limit", Stable),
    removed("experimental-compaction-sleep-interval", Stable),
    removed("experimental-corrupt-check-time", Stable),
    removed("experimental-distributed-tracing-address", Stable),
    removed("experimental-distributed-tracing-instance-id", Stable),
    removed("experimental-distributed-tracing-sampling-rate", Stable),
    removed("experimental-distributed-tracing-service-name", Stable),
    removed("experimental-downgrade-check-time", Stable),
    removed("experimental-enable-distributed-tracing", Stable),
    removed("experimental-max-learners", Stable),
    removed("experimental-memory-mlock", Stable),
    removed("experimental-peer-skip-client-san-verification", Stable),
    removed("experimental-snapshot-catchup-entries", Stable),
    removed("experimental-warning-apply-duration", Stable),
    removed("experimental-warning-unary-request-duration", Stable),
    removed("experimental-watch-progress-notify-interval", Stable),
];

const fn removed(name: &'static str, meaning: Meaning) -> RemovedFlag {
    RemovedFlag { name, meaning }
}

pub(crate) fn find_removed(name: &str) -> Option<&'static RemovedFlag> {
    REMOVED.iter().find(|removed| removed.name == name)
}

impl RemovedFlag {
    /// The current flag that this flag sets, if there is one.
    pub(crate) fn replacement(&self) -> Option<&'static Flag> {
        match self.meaning {
            Stable => find(self.name.strip_prefix("experimental-")?),
            Renamed(name) => find(name),
            Meaning::Debug => find("log-level"),
            Gate(_) | Meaning::V2OnV3 | Meaning::PackageLevels => None,
        }
    }

    pub(crate) fn form(&self) -> Form {
        match self.meaning {
            Gate(_) | Meaning::Debug => Form::Bool,
            _ => self.replacement().map_or(Form::Text, Flag::form),
        }
    }

    /// Applies the flag to `config`. The error is the reason after `invalid value …`.
    pub(crate) fn set(&self, config: &mut Config, value: &str) -> Result<Applied, String> {
        let name = self.name;
        let deprecated = |replacement: &str| {
            format!(
                "--{name} is deprecated in v3.6 and will be decommissioned in v3.7. Use \
                 '--{replacement}' instead."
            )
        };
        Ok(Applied::Warning(match self.meaning {
            Stable | Renamed(_) => deprecated(self.set_replacement(config, value)?),
            Gate(gate) => {
                let setting = format!("{gate}={}", parse_bool(value)?);
                if !config.feature_gates.contains_key(gate) {
                    GATES.set(&mut config.feature_gates, &setting)?;
                }
                deprecated(&format!("feature-gates={setting}"))
            }
            Meaning::V2OnV3 if value.is_empty() => {
                format!("--{name} has no effect: etcd 3.7 removed it")
            }
            Meaning::V2OnV3 => {
                return Ok(Applied::Unsupported(format!(
                    "--{name}={value}: storing v2 keys in the v3 key space is not supported; use \
                     --enable-v2 to serve the v2 API"
                )));
            }
            Meaning::PackageLevels => {
                format!("--{name} has no effect: --log-level applies to all packages")
            }
            Meaning::Debug if parse_bool(value)? => {
                self.set_replacement(config, "debug")?;
                "--debug was removed in etcd 3.5: use --log-level=debug".to_owned()
            }
            Meaning::Debug => return Ok(Applied::Silent),
        }))
    }

    /// Applies the flag from a variable or a file, which `source` names, and returns the warning to
    /// log. An invalid or unsupported value is ignored.
    pub(crate) fn set_leniently(
        &self,
        config: &mut Config,
        value: &str,
        source: &str,
    ) -> Option<Notice> {
        let reason = match self.set(config, value) {
            Ok(Applied::Silent) => return None,
            Ok(Applied::Warning(line)) => {
                let is_revived = matches!(self.meaning, Stable | Renamed(_) | Gate(_));
                let line = format!("{source}: {line}");
                return Some(Notice::Outdated { flag: self.name, line, is_revived });
            }
            Ok(Applied::Unsupported(reason)) => reason,
            Err(reason) => format!("invalid value {value:?}: {reason}"),
        };
        Some(Notice::Warning(format!("{source} is ignored, as in etcd 3.7: {reason}")))
    }

    /// Sets the current flag that replaces this flag, and returns its name.
    fn set_replacement(&self, config: &mut Config, value: &str) -> Result<&'static str, String> {
        let flag = self.replacement().expect("the table names current flags");
        // If both names are set, the new name wins in any order, but both values must be valid.
        let mut discarded = Config::default();
        flag.set(if config.given.contains(flag.name) { &mut discarded } else { config }, value)?;
        Ok(flag.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_removed_flag_that_was_renamed_has_a_current_one() {
        for removed in REMOVED {
            if let Stable | Renamed(_) | Meaning::Debug = removed.meaning {
                assert!(removed.replacement().is_some(), "{}", removed.name);
            }
            assert!(find(removed.name).is_none(), "{} is a current flag", removed.name);
        }
    }

    #[test]
    fn the_new_name_wins() {
        let mut config = Config::default();
        config.given.insert("max-learners");
        config.max_learners = 3;
        let removed = find_removed("experimental-max-learners").expect("known");
        assert!(matches!(removed.set(&mut config, "7"), Ok(Applied::Warning(_))));
        assert_eq!(config.max_learners, 3);
        assert_eq!(removed.set(&mut config, "x"), Err("parse error".to_owned()));
    }

    #[test]
    fn unsupported_flags_are_refused_and_their_defaults_pass() {
        let mut config = Config::default();
        let set = |config: &mut Config, name: &str, value: &str| {
            find_removed(name).expect("known").set(config, value)
        };
        let name = "experimental-enable-v2v3";
        assert!(matches!(set(&mut config, name, ""), Ok(Applied::Warning(_))));
        let Ok(Applied::Unsupported(reason)) = set(&mut config, name, "/v2") else {
            panic!("it must be refused");
        };
        assert!(reason.starts_with("--experimental-enable-v2v3=/v2: "), "{reason}");
        assert!(set(&mut config, "debug", "true").is_ok());
        assert_eq!(config.log.level, "debug");
    }
}
