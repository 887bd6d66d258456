//! Maps the keys of a configuration file to flags, and applies their values.
//!
//! A top-level key has the name and the type of its flag. The tables here list the exceptions.
//!
//! *Invariants.* Keys are case-insensitive. If two keys differ only in case, the one that sorts
//! last wins.
//!
//! *Absent.* Parsing YAML, and settings that depend on several keys: see `file`.
//!
//! *Contract.* The JSON tags of `embed.Config` of etcd v3.7, and Go's `encoding/json`.

use std::collections::BTreeMap;

use serde_json::{Number, Value};

use super::Config;
use super::flags::{self, Effect, Flag};
use super::value::Form;

/// A key whose value has the wrong type or is out of range.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid value {found} for {key}: expected {expected}")]
pub(crate) struct ValueError {
    pub key: String,
    found: String,
    expected: &'static str,
}

impl ValueError {
    fn new(key: &str, value: &Value, expected: &'static str) -> Self {
        // Credentials, and containers that may hold them, must not reach the log.
        let is_secret =
            key.starts_with("discovery-config.client.auth") || key == "auto-join-password";
        let found = match value {
            Value::Object(_) => "{...}".to_owned(),
            Value::Array(_) => "[...]".to_owned(),
            _ if is_secret || key == ENTIRE_FILE => "***".to_owned(),
            _ => value.to_string(),
        };
        Self { key: key.to_owned(), found, expected }
    }
}

/// Stands for the top level of the file in an error message.
const ENTIRE_FILE: &str = "the file";

/// The expected form of a key that takes a string but was given a list.
pub(crate) const NOT_A_LIST: &str = "a string, not a list (separate several values with commas)";

/// Selects a list in the configuration.
type ListField = fn(&mut Config) -> &mut Vec<String>;

/// Where the value of a key goes.
#[derive(Clone, Copy)]
enum Destination {
    Flag(&'static Flag),
    List(ListField),
    /// The value is a string that `file` parses after all keys have been applied.
    Deferred(&'static str),
    /// etcd reads a value of this form, but it has no effect in Quorate.
    Ignored(Form),
}

/// The values of the deferred keys, by key.
pub(crate) type Deferred = BTreeMap<&'static str, String>;

/// The keys that contain other keys.
const SECTIONS: [&str; 7] = [
    "client-transport-security",
    "peer-transport-security",
    "socket-options",
    "discovery-config",
    "discovery-config.client",
    "discovery-config.client.secure",
    "discovery-config.client.auth",
];

/// The flags that have no key, as in etcd.
const FLAGS_WITHOUT_KEY: [&str; 3] = ["raft-read-timeout", "raft-write-timeout", "config-file"];

/// The keys that etcd parses last, with other rules or error texts than their flags.
const DEFERRED: [&str; 10] = [
    "initial-cluster-state",
    "v2-deprecation",
    "listen-peer-urls",
    "listen-client-urls",
    "listen-client-http-urls",
    "listen-metrics-urls",
    "initial-advertise-peer-urls",
    "advertise-client-urls",
    "cors",
    "feature-gates",
];

/// The keys inside sections, and the flags that they set.
#[rustfmt::skip]
const NESTED: [(&str, &str); 37] = [
    ("client-transport-security.cert-file", "cert-file"),
    ("client-transport-security.key-file", "key-file"),
    ("client-transport-security.client-cert-file", "client-cert-file"),
    ("client-transport-security.client-key-file", "client-key-file"),
    ("client-transport-security.client-cert-auth", "client-cert-auth"),
    ("client-transport-security.trusted-ca-file", "trusted-ca-file"),
    ("client-transport-security.crl-file", "client-crl-file"),
    ("client-transport-security.auto-tls", "auto-tls"),
    ("client-transport-security.allowed-hostname", "client-cert-allowed-hostname"),
    ("client-transport-security.allowed-uri", "client-cert-allowed-uri"),
    ("peer-transport-security.cert-file", "peer-cert-file"),
    ("peer-transport-security.key-file", "peer-key-file"),
    ("peer-transport-security.client-cert-file", "peer-client-cert-file"),
    ("peer-transport-security.client-key-file", "peer-client-key-file"),
    ("peer-transport-security.client-cert-auth", "peer-client-cert-auth"),
    ("peer-transport-security.trusted-ca-file", "peer-trusted-ca-file"),
    ("peer-transport-security.crl-file", "peer-crl-file"),
    ("peer-transport-security.auto-tls", "peer-auto-tls"),
    ("peer-transport-security.allowed-cn", "peer-cert-allowed-cn"),
    ("peer-transport-security.allowed-hostname", "peer-cert-allowed-hostname"),
    ("peer-transport-security.allowed-uri", "peer-cert-allowed-uri"),
    ("peer-transport-security.skip-client-san-verification", "peer-skip-client-san-verification"),
    ("socket-options.reuse-port", "socket-reuse-port"),
    ("socket-options.reuse-address", "socket-reuse-address"),
    ("discovery-config.token", "discovery-token"),
    ("discovery-config.client.endpoints", "discovery-endpoints"),
    ("discovery-config.client.request-timeout", "discovery-request-timeout"),
    ("discovery-config.client.dial-timeout", "discovery-dial-timeout"),
    ("discovery-config.client.keepalive-time", "discovery-keepalive-time"),
    ("discovery-config.client.keepalive-timeout", "discovery-keepalive-timeout"),
    ("discovery-config.client.secure.cert", "discovery-cert"),
    ("discovery-config.client.secure.key", "discovery-key"),
    ("discovery-config.client.secure.cacert", "discovery-cacert"),
    ("discovery-config.client.secure.insecure-transport", "discovery-insecure-transport"),
    ("discovery-config.client.secure.insecure-skip-tls-verify", "discovery-insecure-skip-tls-verify"),
    ("discovery-config.client.auth.username", "discovery-user"),
    ("discovery-config.client.auth.password", "discovery-password"),
];

/// Finds the destination of a key. `None` if etcd 3.7 does not know the key.
fn destination(key: &str) -> Option<Destination> {
    use Destination::{Ignored, List};
    Some(match key {
        "cipher-suites" => List(|config| &mut config.cipher_suites),
        "log-outputs" => List(|config| &mut config.log.outputs),
        "client-transport-security.allowed-cn" => List(|config| &mut config.client_tls.allowed_cns),
        "client-transport-security.allowed-hostname" => {
            List(|config| &mut config.client_tls.allowed_hostnames)
        }
        "peer-transport-security.allowed-cn" => List(|config| &mut config.peer_tls.allowed_cns),
        "peer-transport-security.allowed-hostname" => {
            List(|config| &mut config.peer_tls.allowed_hostnames)
        }
        "client-transport-security.allowed-uri" => {
            List(|config| &mut config.client_tls.allowed_uris)
        }
        "peer-transport-security.allowed-uri" => List(|config| &mut config.peer_tls.allowed_uris),
        "discovery-config.client.endpoints" => List(|config| &mut config.discovery.endpoints),
        "client-transport-security.skip-client-san-verification" => Ignored(Form::Bool),
        "discovery-config.client.max-request-bytes" | "discovery-config.client.max-recv-bytes" => {
            Ignored(Form::Size)
        }
        "discovery-config.client.secure.server-name" | "discovery-config.client.auth.token" => {
            Ignored(Form::Text)
        }
        _ => {
            let name = NESTED.iter().find(|(path, _)| *path == key).map_or(key, |(_, flag)| flag);
            let flag = flags::find(name).filter(|flag| key_of(flag) == Some(key))?;
            if DEFERRED.contains(&key) {
                return Some(Destination::Deferred(flag.name));
            }
            Destination::Flag(flag)
        }
    })
}

/// The key that sets `flag`, with dots between the names of its sections.
pub(crate) fn key_of(flag: &Flag) -> Option<&'static str> {
    let has_key =
        matches!(flag.effect, Effect::Value { .. }) && !FLAGS_WITHOUT_KEY.contains(&flag.name);
    let nested = NESTED.iter().find(|(_, name)| *name == flag.name);
    has_key.then(|| nested.map_or(flag.name, |(path, _)| path))
}

/// The contents of a file, with dotted keys such as `socket-options.reuse-port`.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Flat {
    pub values: BTreeMap<String, Value>,
    pub unknown: Vec<(String, Value)>,
}

impl Flat {
    /// Adds the keys of the section `path`, which is empty for the top level of the file.
    pub(crate) fn add_section(&mut self, path: &str, section: &Value) -> Result<(), ValueError> {
        let entries = match section {
            Value::Null => return Ok(()),
            Value::Object(entries) => entries,
            other => {
                let key = if path.is_empty() { ENTIRE_FILE } else { path };
                return Err(ValueError::new(key, other, "entries of the form `key: value`"));
            }
        };
        for (name, value) in entries {
            let dot = if path.is_empty() { "" } else { "." };
            let key = format!("{path}{dot}{}", name.to_lowercase());
            if SECTIONS.contains(&key.as_str()) {
                self.add_section(&key, value)?;
            } else if destination(&key).is_some() {
                self.values.insert(key, value.clone());
            } else {
                self.unknown.push((key, value.clone()));
            }
        }
        Ok(())
    }
}

/// Applies the values of a file to `config`. Returns the deferred values and the keys that have no
/// effect.
pub(crate) fn apply(
    values: &BTreeMap<String, Value>,
    config: &mut Config,
) -> Result<(Deferred, Vec<String>), ValueError> {
    let (mut deferred, mut without_effect) = (Deferred::new(), Vec::new());
    for (key, value) in values {
        let invalid = |form: Form| match form {
            Form::Text if value.is_array() => ValueError::new(key, value, NOT_A_LIST),
            _ => ValueError::new(key, value, form.expected()),
        };
        let text = |form: Form| flag_text(key, form, value).ok_or_else(|| invalid(form));
        match destination(key) {
            Some(Destination::List(field)) => {
                *field(config) = strings(value).ok_or_else(|| invalid(Form::List))?;
            }
            None => {}
            // A key without a value keeps its default.
            Some(_) if value.is_null() => {}
            Some(Destination::Ignored(form)) => {
                text(form)?;
                without_effect.push(key.clone());
            }
            Some(Destination::Deferred(key)) => {
                deferred.insert(key, text(Form::Text)?);
            }
            Some(Destination::Flag(flag)) => {
                flag.set(config, &text(flag.form())?).map_err(|_| invalid(flag.form()))?;
            }
        }
    }
    Ok((deferred, without_effect))
}

/// The strings of a list. As in Go, null is an empty list or an empty string.
fn strings(list: &Value) -> Option<Vec<String>> {
    let string = |item: &Value| item.as_str().or(item.as_null().map(|()| "")).map(str::to_owned);
    if list.is_null() { Some(Vec::new()) } else { list.as_array()?.iter().map(string).collect() }
}

/// Converts a value to the text that its flag would get. `None` if the value has the wrong type.
fn flag_text(key: &str, form: Form, value: &Value) -> Option<String> {
    match (form, value) {
        (Form::Bool, Value::Bool(on)) => Some(on.to_string()),
        // YAML reads `on` and `off` without quotes as booleans.
        (_, Value::Bool(on)) if key == "proxy" => Some(if *on { "on" } else { "off" }.to_owned()),
        (Form::Bool | Form::List, _) | (Form::Text | Form::Choice(_), Value::Number(_)) => None,
        (Form::Unsigned | Form::Unsigned32 | Form::Signed, Value::String(_)) => None,
        (_, Value::String(text)) => Some(text.clone()),
        (Form::Duration, Value::Number(number)) => Some(format!("{}ns", integer(number)?)),
        (_, Value::Number(number)) => Some(integer(number)?.to_string()),
        _ => None,
    }
}

/// The value of a number that has no fraction. YAML reads `1e3` as a float.
fn integer(number: &Number) -> Option<i128> {
    number.as_i128().or_else(|| number.as_f64()?.to_string().parse().ok())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_flag_with_a_value_can_be_set_by_its_key() {
        let mut config = Config::default();
        for flag in flags::FLAGS {
            let sets = matches!(flag.effect, Effect::Value { .. });
            assert_eq!(key_of(flag).is_some(), sets && !FLAGS_WITHOUT_KEY.contains(&flag.name));
            let Some(key) = key_of(flag) else { continue };
            let value = match (destination(key).expect(key), flag.form()) {
                (Destination::List(_), _) => json!(["x"]),
                (_, Form::Bool) => json!(true),
                (_, Form::Text) => json!("x"),
                (_, Form::Choice(_)) => json!(flag.default),
                (_, Form::Time) => json!("2026-12-18T14:03:00Z"),
                _ => json!(1),
            };
            let values = [(key.to_owned(), value)].into();
            assert_eq!(apply(&values, &mut config).err(), None);
        }
        assert!(config.peer_tls.skip_client_san_verification);
        assert_eq!(config.discovery.dial_timeout.as_nanos(), 1);
    }

    #[test]
    fn nested_keys_name_existing_flags_and_are_unknown_at_the_top_level() {
        for (key, flag) in NESTED {
            assert_eq!(flags::find(flag).and_then(key_of), Some(key));
            assert!(destination(flag).is_none(), "{flag}");
        }
    }
}
