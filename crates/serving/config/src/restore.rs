//! The settings of `--restore-from`.
//!
//! *Invariants.* No such setting is ever ignored, because the member would then start empty.
//!
//! *Absent.* Checking the source, which a restored member no longer needs.

use super::check::{Invalid, invalid};
use super::flags::{FLAGS, variable};
use super::{Config, ProxyMode, Refusal};

/// What to restore.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Restore {
    /// The path or URL of a snapshot or a continuous backup. Empty if there is no restore.
    pub from: String,
    /// The moment of the backup, in milliseconds since the Unix epoch.
    pub at_ms: Option<u64>,
    /// The revision of the backup.
    pub revision: Option<u64>,
    /// The ID of the backup's timeline, or its first digits.
    pub timeline: String,
    /// The distance between the highest revision in the source and the new revision.
    pub bump: Option<u64>,
}

/// Parses a time that means the same on every member and at every start.
pub(crate) fn parse_time(text: &str) -> Result<Option<u64>, String> {
    match base::time::parse(text).and_then(|at| u64::try_from(at.as_millisecond()).ok()) {
        None if !text.is_empty() => Err("parse error".to_owned()),
        at_ms => Ok(at_ms),
    }
}

/// The restore flag that `name` is, apart from its case, its separators and one typing error. A
/// looser match would reject the variables of users' own scripts.
pub(crate) fn meant_by(name: &str) -> Option<&'static str> {
    let letters = |name: &str| name.to_lowercase().replace(['-', '_'], "");
    names().find(|flag| strsim::osa_distance(&letters(name), &letters(flag)) <= 1)
}

fn names() -> impl Iterator<Item = &'static str> {
    FLAGS.iter().map(|flag| flag.name).filter(|name| name.starts_with("restore-"))
}

/// Fails if a variable is a misspelled setting of a restore.
pub(crate) fn check_spelling(environment: &[(String, String)]) -> Result<(), Refusal> {
    for (name, _) in environment.iter().filter(|(_, value)| !value.is_empty()) {
        let flag = name.strip_prefix("ETCD_").or(name.strip_prefix("QUORATE_"));
        if let Some(meant) = flag.and_then(meant_by).map(variable).filter(|it| it != name) {
            return Err(Refusal::Config(format!("{name} is unknown; did you mean {meant}?")));
        }
    }
    Ok(())
}

impl Config {
    pub(crate) fn check_restore(&self) -> Result<(), Invalid> {
        let restore = &self.restore;
        let reason = if restore.from.is_empty() && self.given.contains("restore-from") {
            "--restore-from is empty; name the source, or remove the setting"
        } else if restore.at_ms.is_none() && self.given.contains("restore-at") {
            "--restore-at is empty; name a time, or remove the setting"
        } else if *restore == Restore::default() {
            return Ok(());
        } else if restore.from.is_empty() {
            "the --restore flags need --restore-from; name the source, or remove them all"
        } else if restore.at_ms.is_some() && restore.revision.is_some() {
            "--restore-at and --restore-revision both name a moment; choose one"
        } else if restore.revision == Some(0) || restore.bump == Some(0) {
            "--restore-revision and --restore-bump-revision must be at least 1"
        } else if self.discovers() || !self.discovery_srv.is_empty() {
            "--restore-from cannot be combined with discovery; list all members in \
             --initial-cluster"
        } else if self.force_new_cluster || self.proxy.mode != ProxyMode::Off {
            "--restore-from cannot be combined with --force-new-cluster or --proxy; remove one"
        } else {
            return Ok(());
        };
        Err(invalid(&["restore-from", "restore-at", "restore-revision"], reason))
    }

    /// Fails if this command line, which names a configuration file, also asks for a restore.
    pub(crate) fn check_restore_beside_file(
        &self,
        environment: &[(String, String)],
    ) -> Result<(), Refusal> {
        let is_set = |name: &&str| {
            self.given.contains(name)
                || environment.iter().any(|(it, value)| *it == variable(name) && !value.is_empty())
        };
        let Some(name) = names().find(is_set) else { return Ok(()) };
        let (variable, path) = (variable(name), &self.config_file);
        Err(Refusal::Config(format!(
            "--{name} and {variable} do not apply beside a configuration file; set the key \
             `{name}` in {path} instead"
        )))
    }
}

#[cfg(test)]
mod tests {
    use crate::from_command_line;

    #[test]
    fn a_restore_that_could_differ_or_be_ignored_is_refused() {
        for (words, expected) in [
            ("--restore-from=", "is empty"),
            ("--restore-from=f --restore-at=", "is empty"),
            ("--restore-revision=5", "need --restore-from"),
            ("--restore-from=f --restore-at=14:03", "a zone"),
            ("--restore-from=f --restore-at=2026-12-18T14:03:00Z --restore-revision=5", "both"),
            ("--restore-from=f --restore-revision=0", "at least 1"),
            ("--restore-from=f --discovery-srv=x.org", "discovery"),
            ("--restore-from=f --force-new-cluster", "remove one"),
            ("--restore-from=f --config-file=c", "set the key"),
        ] {
            let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
            let Err((refusal, _)) = from_command_line(&words, &[]) else { panic!("{words:?}") };
            assert!(refusal.to_string().contains(expected), "{refusal}");
        }
    }

    #[test]
    fn only_a_near_miss_of_a_variable_is_refused() {
        let names =
            ["ETCD_RESTORE_FORM", "QUORATE_RESTORE_FROM", "ETCD_RESTORE_PORT", "ETCD_RESTORE"];
        let refused = names.map(|it| from_command_line(&[], &[(it.into(), "x".into())]).is_err());
        assert_eq!(refused, [true, true, false, false]);
    }
}
