//! Reads the command line and the environment into a [`Config`].
//!
//! *Contract.* Go's package `flag`; `pkg/flags/flag.go` of etcd v3.7.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::go::format_duration;
use logging::Level;
use thiserror::Error;

use super::backup::ENCRYPT_TO;
use super::flags::{Effect, FLAGS, Flag, find, similar, variable};
use super::overridden::review_beside;
use super::removed::{Applied, REMOVED, RemovedFlag, find_removed};
use super::secret::{HIDDEN, redact};
use super::value::{Form, parse_bool};
use super::{Config, ProxyMode};

/// The lowest timeout of a connection to another member, as in etcd.
const RAFT_TIMEOUT: Duration = Duration::from_secs(5);

/// The action that the command line requests.
#[derive(Debug)]
pub enum Outcome {
    /// Run a member with this configuration, after logging the notices.
    Serve(Box<Config>, Vec<Notice>),
    /// Print the version.
    Version,
    /// Print the help.
    Help,
}

/// A message about the source of a setting, to be logged once logging is set up.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "named as the lines that are logged")]
pub enum Notice {
    /// An environment variable was applied. A secret value is hidden.
    Used {
        name: String,
        value: String,
    },
    /// An unknown `ETCD_*` variable, as `NAME=***`, or as `NAME=` if it is empty. Its value may be
    /// the password of a wrapper script.
    Unrecognized(String),
    Special {
        name: String,
        value: String,
    },
    Loaded {
        path: String,
    },
    IgnoredKeys {
        path: String,
        keys: Vec<String>,
    },
    Info(String),
    /// A setting is probably a mistake.
    Warning(String),
    /// A guess at what the unknown variable `name` means.
    Misspelled {
        name: String,
        line: String,
    },
    /// A setting has a name that etcd 3.7 has removed.
    Outdated {
        flag: &'static str,
        line: String,
        /// Whether Quorate applies a variable or a key that etcd 3.7 ignores.
        is_revived: bool,
    },
}

/// Why a configuration is rejected. Each variant is reported as etcd reports it.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Refusal {
    /// The flag with this name is unknown. Reported like [`Self::Syntax`].
    #[error("flag provided but not defined: -{0}{hint}", hint = suggestion(.0))]
    UnknownFlag(String),
    /// A flag has an invalid value. Printed to stderr; exit code 2. The first line is etcd's, and a
    /// second line may give a hint.
    #[error("{0}")]
    Syntax(String),
    /// The configuration file contains an invalid URL. Printed to stderr; exit code 1.
    #[error("{0}")]
    Plain(String),
    /// The settings are invalid or contradict each other. Logged; exit code 1.
    #[error("{0}")]
    Config(String),
    /// Client URLs are set for listening, but none is advertised. Logged; exit code 1.
    #[error("--advertise-client-urls is required when --listen-client-urls is set explicitly")]
    AdvertiseMissing,
    /// An argument is neither a flag nor the value of a flag. Logged; exit code 1.
    #[error("{0}")]
    NotAFlag(String),
    /// The configuration file is invalid. Logged; exit code 1.
    #[error("{}: {reason}", super::file::location(.path, *.line))]
    File {
        /// The path of the file.
        path: String,
        /// The line of the invalid key, counted from 1, if the error concerns one key.
        line: Option<usize>,
        /// What is wrong, and the expected form of the value.
        reason: String,
    },
    /// This environment variable and its flag are both set. Logged; exit code 1.
    #[error(
        "conflicting environment variable is shadowed by corresponding command-line flag (either unset environment variable or disable flag))"
    )]
    Shadowed(String),
}

/// Builds the configuration from `arguments` (without the program name) and `environment`. If
/// either names a configuration file, only that file is used.
pub fn from_command_line(
    arguments: &[String],
    environment: &[(String, String)],
) -> Result<Outcome, (Refusal, Vec<Notice>)> {
    let mut config = Config::default();
    let (mut notices, mut values) = (Vec::new(), Vec::new());
    match read_arguments(&mut config, arguments, &mut values, &mut notices) {
        Ok(None) => {}
        Ok(Some(outcome)) => return Ok(outcome),
        Err(refusal) => return Err((refusal, notices)),
    }
    if config.config_file.is_empty()
        && let Some((_, path)) = environment.iter().find(|(name, _)| name == "ETCD_CONFIG_FILE")
    {
        config.config_file.clone_from(path);
    }
    let read = if config.config_file.is_empty() {
        let flags = config.given.clone();
        read_environment(&mut config, environment, &mut notices).and_then(|()| {
            finish_flags(&mut config, &mut notices);
            let source = |flag: &str| (!flags.contains(flag)).then(|| variable(flag));
            review_v2_settings(&mut config, source, &mut notices);
            check_log_level(&config).map_err(Refusal::Syntax)?;
            let is_unset = config.advertise_client_urls.is_empty();
            config.validate().map(|()| config).map_err(|invalid| match invalid.keys[..] {
                ["advertise-client-urls"] if is_unset => Refusal::AdvertiseMissing,
                _ => Refusal::Config(invalid.reason),
            })
        })
    } else {
        notices.clear();
        from_file(&config, environment, &mut notices).and_then(|read| {
            notices.extend(review_beside(&read, &config, &values, environment)?);
            Ok(read)
        })
    };
    match super::restore::check_spelling(environment).and(read) {
        Ok(config) => Ok(Outcome::Serve(Box::new(config), notices)),
        Err(refusal) => Err((refusal, notices)),
    }
}

/// Reads the configuration file that `given` names.
fn from_file(
    given: &Config,
    environment: &[(String, String)],
    notices: &mut Vec<Notice>,
) -> Result<Config, Refusal> {
    given.check_restore_beside_file(environment)?;
    let mut config = Config::from_file(&given.config_file, notices)?;
    // The raft timeouts have no key in the file, so etcd takes them from the command line.
    config.raft_read_timeout = given.raft_read_timeout.max(RAFT_TIMEOUT);
    config.raft_write_timeout = given.raft_write_timeout.max(RAFT_TIMEOUT);
    // The backup's public keys apply unless the file names some.
    let inherited = environment.iter().find(|(name, _)| *name == variable(ENCRYPT_TO));
    let inherited = inherited.map(|(_, value)| value.clone());
    let keys = [config.backup.encrypt_to.take(), given.backup.encrypt_to.clone(), inherited];
    config.backup.encrypt_to = keys.into_iter().flatten().min_by_key(String::is_empty);
    notices.insert(0, Notice::Loaded { path: given.config_file.clone() });
    Ok(config)
}

/// Handles `discovery` and `proxy` where they come from a variable or a file. etcd 3.7 ignores them
/// there, so they may be leftovers of an older installation. `source` names the variable or key
/// that set a flag, and returns `None` for the command line.
pub(crate) fn review_v2_settings(
    config: &mut Config,
    source: impl Fn(&str) -> Option<String>,
    notices: &mut Vec<Notice>,
) {
    let has_other_way = !config.initial_cluster.is_empty()
        || !config.discovery_srv.is_empty()
        || !config.discovery.endpoints.is_empty();
    if let Some(source) = source("discovery").filter(|_| !config.discovery_url.is_empty()) {
        let warning = if has_other_way {
            config.discovery_url.clear();
            format!("{source} is ignored, because another setting lists the members; remove it")
        } else {
            format!(
                "{source} makes a new member look for its cluster at a v2 discovery URL, whereas \
                 etcd 3.7 ignores this setting; remove it if it is a leftover"
            )
        };
        notices.push(Notice::Warning(warning));
    }
    if let Some(source) = source("proxy").filter(|_| config.proxy.mode != ProxyMode::Off) {
        notices.push(Notice::Warning(format!(
            "{source} starts an HTTP proxy instead of a new member, whereas etcd 3.7 ignores this \
             setting; to run a member, remove it and the `proxy` directory in the data directory"
        )));
    }
}

/// Adjusts the settings that depend on which flags were set.
fn finish_flags(config: &mut Config, notices: &mut Vec<Notice>) {
    let given = |flag: &str| config.given.contains(flag);
    let is_missing = given("listen-client-urls") && !given("advertise-client-urls");
    if is_missing && !config.may_be_proxy() {
        config.advertise_client_urls.clear();
    }
    config.drop_default_cluster();
    for (name, timeout) in [
        ("raft-read-timeout", &mut config.raft_read_timeout),
        ("raft-write-timeout", &mut config.raft_write_timeout),
    ] {
        if *timeout < RAFT_TIMEOUT {
            *timeout = RAFT_TIMEOUT;
            let least = format_duration(RAFT_TIMEOUT);
            notices.push(Notice::Info(format!("{name} increased to minimum value: {least}")));
        }
    }
}

/// etcd panics on an unknown log level, so the exit code is 2, as for a syntax error.
pub(crate) fn check_log_level(config: &Config) -> Result<(), String> {
    if config.log.logger == "zap" && Level::parse(&config.log.level).is_none() {
        let message = format!(
            "unrecognized level: {:?} (--log-level)\nExpected debug, info, warn, error, panic or \
             fatal",
            config.log.level
        );
        return Err(message);
    }
    Ok(())
}

/// Applies the flags to `config`, and adds their names and values to `values`. Returns an outcome
/// only if they ask for the help or the version.
fn read_arguments<'a>(
    config: &mut Config,
    arguments: &'a [String],
    values: &mut Vec<(&'a str, &'a str)>,
    notices: &mut Vec<Notice>,
) -> Result<Option<Outcome>, Refusal> {
    use Refusal::Syntax;
    let mut rest = arguments.iter();
    let mut version = false;
    let mut switch = None;
    while let Some(argument) = rest.next() {
        if argument == "--" {
            match rest.next() {
                Some(word) => return Err(stray(word, None)),
                None => break,
            }
        }
        let Some(body) = argument.strip_prefix('-').filter(|body| !body.is_empty()) else {
            return Err(stray(argument, switch));
        };
        let body = body.strip_prefix('-').unwrap_or(body);
        if body.is_empty() || body.starts_with(['-', '=']) {
            return Err(Syntax(format!("bad flag syntax: {argument}")));
        }
        let (name, value) = match body.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (body, None),
        };
        let (current, removed) = (find(name), find_removed(name));
        let Some(form) = current.map(Flag::form).or(removed.map(RemovedFlag::form)) else {
            if matches!(name, "h" | "help") {
                return Ok(Some(Outcome::Help));
            }
            return Err(Refusal::UnknownFlag(name.to_owned()));
        };
        switch = (form == Form::Bool && value.is_none()).then_some(name);
        let value = match value {
            Some(value) => value,
            None if form == Form::Bool => "true",
            None => {
                rest.next().ok_or_else(|| Syntax(format!("flag needs an argument: -{name}")))?
            }
        };
        values.push((name, value));
        let invalid = |reason: String| {
            let hint = expectation("\nExpected", form);
            let (kind, noun) = if form == Form::Bool { ("boolean ", "") } else { ("", "flag ") };
            Syntax(format!("invalid {kind}value {value:?} for {noun}-{name}: {reason}{hint}"))
        };
        if let Some(flag) = current {
            flag.set(config, value).map_err(invalid)?;
            config.given.insert(flag.name);
            if matches!(flag.effect, Effect::Version) {
                version = parse_bool(value) == Ok(true);
            }
        } else if let Some(flag) = removed {
            match flag.set(config, value).map_err(invalid)? {
                Applied::Warning(line) => {
                    notices.push(Notice::Outdated { flag: flag.name, line, is_revived: false });
                }
                Applied::Unsupported(reason) => {
                    config.unsupported.get_or_insert(reason);
                }
                Applied::Silent => {}
            }
        }
    }
    Ok(version.then_some(Outcome::Version))
}

fn suggestion(unknown: &str) -> String {
    similar(unknown).map(|flag| format!("\nDid you mean --{flag}?")).unwrap_or_default()
}

/// The error for a `word` that is not a flag. `switch` is the flag directly before the word, if
/// that flag takes no separate value.
fn stray(word: &str, switch: Option<&str>) -> Refusal {
    let hint = match switch {
        Some("config") => "; expected --config-file instead of --config".to_owned(),
        Some(name) if parse_bool(word).is_ok() => format!("; expected --{name}={word}"),
        _ => String::new(),
    };
    Refusal::NotAFlag(format!("{word:?} is not a valid flag{hint}"))
}

/// Describes the valid values of `form` after `prefix`. Empty for free text, such as URLs, whose
/// parsers give a precise reason themselves.
fn expectation(prefix: &str, form: Form) -> String {
    if form == Form::Text { String::new() } else { format!("{prefix} {}", form.expected()) }
}

fn read_environment(
    config: &mut Config,
    environment: &[(String, String)],
    notices: &mut Vec<Notice>,
) -> Result<(), Refusal> {
    let values: BTreeMap<&str, &str> =
        environment.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    if let Some(value) = values.get("ETCD_VERSION").filter(|value| !value.is_empty()) {
        let (name, value) = ("ETCD_VERSION".to_owned(), (*value).to_owned());
        notices.push(Notice::Special { name, value });
    }
    let on_command_line: BTreeSet<String> =
        config.given.iter().map(|flag| variable(flag)).collect();
    let mut flags: Vec<_> = FLAGS.iter().filter(|f| !matches!(f.effect, Effect::Version)).collect();
    flags.sort_by_key(|flag| flag.name);
    let mut used = BTreeSet::from(["ETCD_VERSION".to_owned()]);
    let mut refused = None;
    for flag in flags {
        let name = variable(flag.name);
        let counts = |value: &&&str| !value.is_empty() || flag.name == ENCRYPT_TO;
        let Some(value) = values.get(name.as_str()).filter(counts) else { continue };
        if on_command_line.contains(&name) {
            continue;
        }
        match flag.set(config, value) {
            Ok(()) => {
                config.given.insert(flag.name);
                let value = redact(&name, value).to_owned();
                notices.push(Notice::Used { name: name.clone(), value });
            }
            // Like etcd, report only the last invalid variable.
            Err(reason) => {
                let hint = expectation("; expected", flag.form());
                refused = Some(format!("invalid value {value:?} for {name}: {reason}{hint}"));
            }
        }
        used.insert(name);
    }
    read_old_environment(config, &values, &mut used, notices);
    for (name, value) in environment {
        if used.contains(name) {
            continue;
        }
        if on_command_line.contains(name) {
            return Err(Refusal::Shadowed(name.clone()));
        }
        let Some(flag) = name.strip_prefix("ETCD_") else { continue };
        let shown = if value.is_empty() { "" } else { HIDDEN };
        notices.push(Notice::Unrecognized(format!("{name}={shown}")));
        if let Some(meant) = similar(flag).map(variable).filter(|meant| meant != name) {
            let line = format!("{name} is unknown; did you mean {meant}?");
            notices.push(Notice::Misspelled { name: name.clone(), line });
        }
    }
    refused.map_or(Ok(()), |reason| Err(Refusal::Config(reason)))
}

/// Applies the variables of removed flags. etcd 3.7 ignores them, so an invalid or unsupported
/// value only causes a warning.
fn read_old_environment(
    config: &mut Config,
    values: &BTreeMap<&str, &str>,
    used: &mut BTreeSet<String>,
    notices: &mut Vec<Notice>,
) {
    for flag in REMOVED {
        let name = variable(flag.name);
        let Some(value) = values.get(name.as_str()).filter(|value| !value.is_empty()) else {
            continue;
        };
        if let Some(warning) = flag.set_leniently(config, value, &format!("{name}={value}")) {
            notices.push(warning);
            used.insert(name);
        }
    }
}
