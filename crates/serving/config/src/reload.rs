//! Reloads the configuration file and finds the keys that have changed.
//!
//! *Invariants.* A file with invalid values changes nothing. Certificates, ports, log outputs and
//! the data directory are checked only at startup, not on reload.

use std::collections::BTreeSet;

use serde_json::Value;

use super::parse::Notice;
use super::removed::find_removed;
use super::{Config, keys};

/// The keys whose new values take effect without a restart.
const LIVE: [&str; 6] = [
    "auto-compaction-mode",
    "auto-compaction-retention",
    "log-level",
    "quota-backend-bytes",
    "warning-apply-duration",
    "warning-unary-request-duration",
];

/// A changed key with its old and new value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub key: String,
    pub from: String,
    pub to: String,
}

/// The result of reloading the configuration file.
#[derive(Debug)]
pub struct Reloaded {
    /// The configuration that the file describes now.
    pub config: Config,
    /// The changes that take effect immediately.
    pub live: Vec<Change>,
    /// The changed keys that take effect only after a restart.
    pub at_restart: Vec<String>,
    /// Warnings about keys that are deprecated or ignored.
    pub notices: Vec<Notice>,
}

impl Config {
    /// Reads the configuration file again. Fails if a member could not start with the file.
    pub fn reload(&self) -> Result<Reloaded, String> {
        let mut notices = Vec::new();
        let mut config =
            Self::from_file(&self.config_file, &mut notices).map_err(|error| error.to_string())?;
        config.retention()?;
        let (mut live, mut at_restart) = (Vec::new(), Vec::new());
        let keys: BTreeSet<_> = self.file_values.keys().chain(config.file_values.keys()).collect();
        for key in keys {
            let (from, to) = (self.file_values.get(key), config.file_values.get(key));
            if has_same_effect(key, from, to) {
                continue;
            }
            if is_live(key) {
                live.push(Change { key: key.clone(), from: show(from), to: show(to) });
            } else {
                at_restart.push(key.clone());
            }
        }
        // Keep the old values of keys that need a restart, so that the next reload reports them
        // again.
        for key in &at_restart {
            match self.file_values.get(key) {
                Some(value) => config.file_values.insert(key.clone(), value.clone()),
                None => config.file_values.remove(key),
            };
        }
        Ok(Reloaded { config, live, at_restart, notices })
    }

    /// Copies the settings that take effect without a restart from `reloaded`.
    pub fn adopt(&mut self, reloaded: &Self) {
        self.auto_compaction_mode.clone_from(&reloaded.auto_compaction_mode);
        self.auto_compaction_retention.clone_from(&reloaded.auto_compaction_retention);
        self.log.level.clone_from(&reloaded.log.level);
        self.quota_backend_bytes = reloaded.quota_backend_bytes;
        self.warning_apply_duration = reloaded.warning_apply_duration;
        self.warning_unary_request_duration = reloaded.warning_unary_request_duration;
        self.file_values.clone_from(&reloaded.file_values);
    }
}

/// Whether a key takes effect without a restart. A removed key behaves like its replacement.
fn is_live(key: &str) -> bool {
    let replacement = find_removed(key).and_then(|removed| removed.replacement());
    LIVE.contains(&replacement.map_or(key, |flag| flag.name))
}

/// Whether two values of a key give the same settings, as they do after an edit that only spells
/// out a default or changes a unit.
fn has_same_effect(key: &str, from: Option<&Value>, to: Option<&Value>) -> bool {
    let ((one, rest), (other, other_rest)) = (effect(key, from), effect(key, to));
    one.changed_flags(&other).is_empty() && rest == other_rest
}

/// The configuration that results from this key alone, and the rest of [`keys::apply`]'s result.
fn effect(key: &str, value: Option<&Value>) -> (Config, Option<(keys::Deferred, Vec<String>)>) {
    let mut config = Config::default();
    let values = value.map(|value| (key.to_owned(), value.clone())).into_iter().collect();
    if let (Some(removed), Some(value)) = (find_removed(key), value) {
        config.apply_removed(removed, value);
    }
    // `keys::apply` skips removed keys, which were applied above.
    let rest = keys::apply(&values, &mut config).ok();
    (config, rest)
}

fn show(value: Option<&Value>) -> String {
    match value {
        None => "default".to_owned(),
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_changes_are_reported_and_only_live_ones_take_effect() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("c.yml");
        fs::write(&path, "name: a\nquota-backend-bytes: 100\nmax-wals: 5\n").unwrap();
        let path_text = path.to_str().unwrap();
        let mut running = Config::from_file(path_text, &mut Vec::new()).unwrap();

        fs::write(&path, "name: b\nquota-backend-bytes: 200\nlog-level: warn\npre-vote: true\n")
            .unwrap();
        let reloaded = running.reload().unwrap();
        let live: Vec<_> =
            reloaded.live.iter().map(|c| format!("{} {} {}", c.key, c.from, c.to)).collect();
        assert_eq!(live, ["log-level default warn", "quota-backend-bytes 100 200"]);
        assert_eq!(reloaded.at_restart, ["name"]);
        running.adopt(&reloaded.config);
        assert_eq!((running.quota(), running.name.as_str()), (Some(200), "a"));

        let again = running.reload().unwrap();
        assert_eq!((again.live, again.at_restart), (vec![], vec!["name".to_owned()]));

        for bad in
            ["heartbeat-interval: x", "auto-compaction-retention: xx", "a: [", "log-level: x"]
        {
            fs::write(&path, format!("quota-backend-bytes: 300\n{bad}\n")).unwrap();
            assert!(running.reload().is_err(), "{bad}");
        }
        assert_eq!(running.quota(), Some(200));
    }

    #[test]
    fn old_keys_are_reported_as_current_ones() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("c.yml");
        fs::write(&path, "name: a\ndebug: false\n").unwrap();
        let mut running = Config::from_file(path.to_str().unwrap(), &mut Vec::new()).unwrap();
        let removed = "name: a\ndebug: true\nexperimental-warning-apply-duration: 5000000\n\
                   experimental-max-learners: 3\nproxy-failure-wait: 5\n";
        fs::write(&path, removed).unwrap();
        let reloaded = running.reload().unwrap();
        let live: Vec<_> =
            reloaded.live.iter().map(|c| format!("{} {} {}", c.key, c.from, c.to)).collect();
        let expected = ["debug false true", "experimental-warning-apply-duration default 5000000"];
        assert_eq!(live, expected);
        assert_eq!(reloaded.at_restart, ["experimental-max-learners", "proxy-failure-wait"]);
        running.adopt(&reloaded.config);
        assert_eq!((running.log.level.as_str(), running.max_learners), ("debug", 1));
        assert_eq!(running.warning_apply_duration.as_millis(), 5);
        assert!(running.reload().unwrap().live.is_empty());
    }
}
