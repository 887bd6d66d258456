//! Finds the security settings that a configuration file leaves without effect: flags and variables
//! beside it, and keys in the wrong place in it.
//!
//! *Invariants.* 1. As in etcd, the file wins. If that loses a protection, the start fails.
//! 2. No message shows a value.

use serde_json::Value;

use super::Config;
use super::flags::{FLAGS, Flag, Group, variable};
use super::keys::key_of;
use super::parse::{Notice, Refusal};
use super::removed::REMOVED;

/// Whether a flag demands certificates, restricts them, or turns on another protection.
fn is_protection(flag: &Flag) -> bool {
    let parts = ["client-cert-auth", "trusted-ca-file", "-allowed-", "-crl-", "audit-", "backup-"];
    parts.iter().any(|part| flag.name.contains(part))
        || matches!(flag.name, "auth-init-password-file" | "limits")
}

/// Whether `config` has another value for `flag` than `asked`.
fn differs(config: &Config, asked: &Config, flag: &Flag) -> bool {
    config.changed_flags(asked).contains(&flag.name)
}

/// Whether `config` lacks a protection that `flag` turns on in `asked`.
fn is_lost(config: &Config, asked: &Config, flag: &Flag) -> bool {
    let port = config.port(flag.name.starts_with("peer-"));
    let is_needless = flag.name.ends_with("trusted-ca-file") && !port.has_tls
        || flag.name.ends_with("client-cert-auth") && port.has_tls && port.has_ca();
    is_protection(flag)
        && !is_needless
        && differs(&Config::default(), asked, flag)
        && differs(config, asked, flag)
}

/// The default settings with one flag set. `None` if the value is invalid.
fn with_value(flag: &Flag, value: &str) -> Option<Config> {
    let mut asked = Config::default();
    flag.set(&mut asked, value).ok().map(|()| asked)
}

/// Compares `config`, which is from the file, with the security settings beside it. Fails if a
/// protection is lost, and warns of the other differences. `given` is the parsed command line, and
/// `arguments` has the names and values of its flags.
pub(crate) fn review_beside(
    config: &Config,
    given: &Config,
    arguments: &[(&str, &str)],
    environment: &[(String, String)],
) -> Result<Vec<Notice>, Refusal> {
    let current = FLAGS.iter().map(|flag| (flag.name, flag));
    let old = REMOVED.iter().filter_map(|old| Some((old.name, old.replacement()?)));
    let mut warnings = Vec::new();
    for (name, flag) in current.chain(old) {
        let is_reviewed = matches!(flag.group, Group::Security | Group::Auth | Group::Backup);
        let Some(key) = key_of(flag).filter(|_| is_reviewed) else { continue };
        let (variable, path) = (variable(name), &config.config_file);
        let argument = arguments.iter().rfind(|(given, _)| *given == name);
        let inherited = environment.iter().find(|(given, _)| *given == variable);
        let (source, asked) = match (argument, inherited) {
            (Some((_, value)), _) if !value.is_empty() => {
                (format!("--{name}"), Some(given.clone()))
            }
            (_, Some((_, value))) if !value.is_empty() => (variable, with_value(flag, value)),
            _ => continue,
        };
        let cause = format!("because there is a configuration file; set the key `{key}` in {path}");
        if asked.as_ref().map_or(is_protection(flag), |asked| is_lost(config, asked, flag)) {
            let reason = format!("{source} has no effect, {cause}, or remove {source}");
            return Err(Refusal::Config(reason));
        }
        if asked.is_none_or(|asked| differs(config, &asked, flag)) {
            warnings.push(Notice::Warning(format!("{source} is ignored, {cause}")));
        }
    }
    Ok(warnings)
}

/// Looks in an unread key for a protection that `config` lacks. Returns the key that holds it, and
/// the error.
pub(crate) fn misplaced(config: &Config, key: &str, value: &Value) -> Option<(String, String)> {
    let text = match value {
        Value::Object(entries) => {
            let inner = |name: &String| format!("{key}.{}", name.to_lowercase());
            return entries.iter().find_map(|(name, value)| misplaced(config, &inner(name), value));
        }
        Value::Array(items) => Vec::from_iter(items.iter().filter_map(Value::as_str)).join(","),
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    };
    let meant = meant_by(key);
    let lacks = |flag: &&Flag| with_value(flag, &text).is_none_or(|it| is_lost(config, &it, flag));
    let is_read = config.file_values.contains_key(key);
    if is_read || text.is_empty() || meant.is_empty() || !meant.iter().all(lacks) {
        return None;
    }
    let place = |key: &str| match key.split_once('.') {
        Some((section, name)) => format!("`{name}` in the section `{section}`"),
        None => format!("`{key}` without indentation"),
    };
    let places = Vec::from_iter(meant.into_iter().filter_map(key_of).map(place)).join(", or ");
    Some((key.to_owned(), format!("{key} has no effect in this place; write {places}")))
}

/// The protections that an unknown key may stand for, by the name of their flag or their key.
fn meant_by(key: &str) -> Vec<&'static Flag> {
    let key = key.replace('_', "-");
    let (section, name) = key.rsplit_once('.').unwrap_or(("", &key));
    let name = name.trim().trim_start_matches('-').trim_start_matches("etcd-");
    let is_named = |flag: &&Flag| {
        let short = key_of(flag).and_then(|key| key.rsplit('.').next());
        [name, &format!("{section}-{name}"), &format!("peer-{name}")].contains(&flag.name)
            || short == Some(name)
    };
    let mut meant = Vec::from_iter(FLAGS.iter().filter(|it| is_protection(it)).filter(is_named));
    // A section of another name, such as that of a YAML anchor, may be meant for either port.
    let is_peer = section.contains("peer");
    let is_of_port = |flag: &&Flag| flag.name.starts_with("peer-") == is_peer;
    let names_port = is_peer || section.is_empty() || section.contains("client");
    if names_port && meant.iter().any(is_of_port) {
        meant.retain(is_of_port);
    }
    meant
}
