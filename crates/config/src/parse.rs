//! Reads the command line and the environment into a [`Config`].
//!
//! *Contract.* Go's package `flag`; `pkg/flags/flag.go` of etcd v3.7.

use std::collections::{BTreeMap, BTreeSet};

use base::go::format_duration;
use telemetry::log::Level;
use thiserror::Error;

use super::flags::{Effect, FLAGS, Flag, find};
use super::removed::{self, Applied, find_removed};
use super::secret::shown;
use super::value::parse_bool;
use super::{Config, RAFT_TIMEOUT};

/// What the command line asks for.
#[derive(Debug)]
pub enum Outcome {
    /// Run a member. The notices are to be logged.
    Serve(Box<Config>, Vec<Notice>),
    /// Print the version.
    Version,
    /// Print the help.
    Help,
}

/// A line for the log about where the configuration comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "named as the lines that are logged")]
pub enum Notice {
    /// Passwords are not shown.
    Used {
        name: String,
        value: String,
    },
    /// The same.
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
    Warning(String),
}

/// Why nothing is run.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Refusal {
    /// A flag that cannot be read: printed on stderr with the usage; exit code 2.
    #[error("{0}")]
    Syntax(String),
    /// An invalid URL in the configuration file: printed on stderr; exit code 1.
    #[error("{0}")]
    Plain(String),
    /// An invalid configuration: logged; exit code 1.
    #[error("{0}")]
    Config(String),
    /// A flag was also given by its variable: logged; exit code 1.
    #[error(
        "conflicting environment variable is shadowed by corresponding command-line flag (either unset environment variable or disable flag))"
    )]
    Shadowed(String),
}

/// Reads `arguments` (without the program's name), then `environment`, or instead of both the
/// configuration file that one of them names.
pub fn from_command_line(
    arguments: &[String],
    environment: &[(String, String)],
) -> Result<Outcome, (Refusal, Vec<Notice>)> {
    let mut config = Config::default();
    let mut notices = Vec::new();
    let stray = match read_arguments(&mut config, arguments, &mut notices) {
        Ok(Request::Serve { stray }) => stray,
        Ok(Request::Help) => return Ok(Outcome::Help),
        Ok(Request::Version) => return Ok(Outcome::Version),
        Err(reason) => return Err((Refusal::Syntax(reason), notices)),
    };
    if let Some(word) = stray {
        return Err((Refusal::Config(format!("{word:?} is not a valid flag")), notices));
    }
    if config.config_file.is_empty()
        && let Some((_, path)) = environment.iter().find(|(name, _)| name == "ETCD_CONFIG_FILE")
    {
        config.config_file.clone_from(path);
    }
    let read = if config.config_file.is_empty() {
        let has_discovery_flag = !config.discovery_url.is_empty();
        read_environment(&mut config, environment, &mut notices)
            .map(|()| {
                finish_flags(&mut config, &mut notices);
                if !has_discovery_flag {
                    drop_leftover_discovery(&mut config, &mut notices);
                }
            })
            .and_then(|()| check(&config))
            .map(|()| config)
    } else {
        notices.clear();
        from_file(&config, &mut notices)
    };
    match read {
        Ok(config) => Ok(Outcome::Serve(Box::new(config), notices)),
        Err(refusal) => Err((refusal, notices)),
    }
}

/// Reads the configuration file instead of what was given beside it.
fn from_file(given: &Config, notices: &mut Vec<Notice>) -> Result<Config, Refusal> {
    let mut config = Config::from_file(&given.config_file, notices)?;
    // They have no key, and etcd takes them from the command line all the same.
    config.raft_read_timeout = given.raft_read_timeout.max(RAFT_TIMEOUT);
    config.raft_write_timeout = given.raft_write_timeout.max(RAFT_TIMEOUT);
    drop_leftover_discovery(&mut config, notices);
    check(&config)?;
    notices.insert(0, Notice::Loaded { path: given.config_file.clone() });
    Ok(config)
}

/// Ignores a discovery URL from a variable or a file if the members are named in another way too.
/// etcd 3.7 does not read it there, so such a configuration starts.
fn drop_leftover_discovery(config: &mut Config, notices: &mut Vec<Notice>) {
    let has_other_way = !config.initial_cluster.is_empty()
        || !config.discovery_srv.is_empty()
        || !config.discovery.endpoints.is_empty();
    if has_other_way && !std::mem::take(&mut config.discovery_url).is_empty() {
        let line = "ignored the setting `discovery`, because another setting names the members: \
                    remove it";
        notices.push(Notice::Warning(line.to_owned()));
    }
}

/// What follows from which flags were given.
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

/// The checks of a configuration that has been read.
pub(crate) fn check(config: &Config) -> Result<(), Refusal> {
    // etcd panics here, with the exit code of a flag that cannot be read.
    if config.log.logger == "zap" && Level::parse(&config.log.level).is_none() {
        let message = format!("unrecognized level: {:?} (--log-level)", config.log.level);
        return Err(Refusal::Syntax(message));
    }
    config.check().map_err(Refusal::Config)
}

enum Request {
    Serve { stray: Option<String> },
    Help,
    Version,
}

fn read_arguments(
    config: &mut Config,
    arguments: &[String],
    notices: &mut Vec<Notice>,
) -> Result<Request, String> {
    let mut rest = arguments.iter();
    let mut version = false;
    while let Some(argument) = rest.next() {
        if argument == "--" {
            let stray = rest.next().cloned();
            return Ok(if version && stray.is_none() {
                Request::Version
            } else {
                Request::Serve { stray }
            });
        }
        let Some(body) = argument.strip_prefix('-').filter(|body| !body.is_empty()) else {
            return Ok(Request::Serve { stray: Some(argument.clone()) });
        };
        let body = body.strip_prefix('-').unwrap_or(body);
        if body.is_empty() || body.starts_with(['-', '=']) {
            return Err(format!("bad flag syntax: {argument}"));
        }
        let (name, value) = match body.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (body, None),
        };
        let Some(known) = AnyFlag::of(name) else {
            if matches!(name, "h" | "help") {
                return Ok(Request::Help);
            }
            return Err(format!("flag provided but not defined: -{name}"));
        };
        let is_switch = known.is_switch();
        let value = match value {
            Some(value) => value.to_owned(),
            None if is_switch => "true".to_owned(),
            None => rest.next().ok_or_else(|| format!("flag needs an argument: -{name}"))?.clone(),
        };
        let set = known.set(config, &value, notices).map_err(|reason| {
            if is_switch {
                format!("invalid boolean value {value:?} for -{name}: {reason}")
            } else {
                format!("invalid value {value:?} for flag -{name}: {reason}")
            }
        })?;
        version = set.unwrap_or(version);
    }
    Ok(if version { Request::Version } else { Request::Serve { stray: None } })
}

/// A current or a removed flag.
enum AnyFlag {
    Current(&'static Flag),
    Removed(&'static removed::RemovedFlag),
}

impl AnyFlag {
    fn of(name: &str) -> Option<Self> {
        find(name).map(Self::Current).or_else(|| find_removed(name).map(Self::Removed))
    }

    fn is_switch(&self) -> bool {
        match self {
            Self::Current(flag) => flag.is_switch(),
            Self::Removed(flag) => flag.is_switch(),
        }
    }

    /// Gives the flag its value. Returns whether the version was asked for, if this was about it.
    fn set(
        &self,
        config: &mut Config,
        value: &str,
        notices: &mut Vec<Notice>,
    ) -> Result<Option<bool>, String> {
        match self {
            Self::Current(flag) => {
                let set = set(config, flag, value)?;
                config.given.insert(flag.name);
                Ok(set)
            }
            Self::Removed(flag) => {
                match flag.set(config, value)? {
                    Applied::Warning(line) => notices.push(Notice::Warning(line)),
                    Applied::Unsupported(reason) => {
                        config.unsupported.get_or_insert(reason);
                    }
                    Applied::Silent => {}
                }
                Ok(None)
            }
        }
    }
}

/// Gives `flag` its value. Returns whether the version was asked for, if this was about it.
fn set(config: &mut Config, flag: &Flag, value: &str) -> Result<Option<bool>, String> {
    match flag.effect {
        Effect::Value(set) => set(config, value)?,
        Effect::Switch(set) => set(config, parse_bool(value)?),
        Effect::Ignored => {}
        Effect::Version => return parse_bool(value).map(Some),
    }
    Ok(None)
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
        FLAGS.iter().filter(|f| config.given.contains(f.name)).map(Flag::variable).collect();
    let mut flags: Vec<_> = FLAGS.iter().filter(|f| !matches!(f.effect, Effect::Version)).collect();
    flags.sort_by_key(|flag| flag.name);
    let mut used = BTreeSet::from(["ETCD_VERSION".to_owned()]);
    let mut refused = None;
    for flag in flags {
        let name = flag.variable();
        let Some(value) = values.get(name.as_str()).filter(|value| !value.is_empty()) else {
            continue;
        };
        if on_command_line.contains(&name) {
            continue;
        }
        match set(config, flag, value) {
            Ok(_) => {
                config.given.insert(flag.name);
                let value = shown(&name, value).to_owned();
                notices.push(Notice::Used { name: name.clone(), value });
            }
            // As in etcd, the last one is reported.
            Err(reason) => refused = Some(format!("invalid value {value:?} for {name}: {reason}")),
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
        if name.starts_with("ETCD_") {
            notices.push(Notice::Unrecognized(format!("{name}={}", shown(name, value))));
        }
    }
    refused.map_or(Ok(()), |reason| Err(Refusal::Config(reason)))
}

/// Old variables, which 3.7 does not recognize: one that is not supported is ignored.
fn read_old_environment(
    config: &mut Config,
    values: &BTreeMap<&str, &str>,
    used: &mut BTreeSet<String>,
    notices: &mut Vec<Notice>,
) {
    for flag in removed::all() {
        let name = flag.variable();
        let Some(value) = values.get(name.as_str()).filter(|value| !value.is_empty()) else {
            continue;
        };
        let warning = match flag.set(config, value) {
            Ok(Applied::Silent) => continue,
            Ok(Applied::Warning(line)) => format!("{name}={value}: {line}"),
            Ok(Applied::Unsupported(line)) => {
                format!("{name} is passed over, as by etcd 3.7: {line}")
            }
            Err(reason) => {
                format!("{name} is passed over, as by etcd 3.7: invalid value {value:?}: {reason}")
            }
        };
        notices.push(Notice::Warning(warning));
        used.insert(name);
    }
}
