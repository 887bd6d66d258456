//! Collects the member's flags and variables, and checks them with the server's parser.

mod env_file;
mod invocation;
mod manifest;

use std::fs;

use cli::failure::{Outcome, fail};
use cli::flag::Values;
use config::{Config, Notice, Refusal};

use crate::report::{Report, Topic};
use invocation::Invocation;

/// The prefix of the parser's error for an unknown flag, which is followed by the flag's name.
const UNKNOWN_FLAG: &str = "flag provided but not defined: -";

/// The flags that etcd 3.4 renamed, with their variables and their current names.
const RENAMED_IN_34: [(&str, &str, &str); 2] = [
    ("ca-file", "ETCD_CA_FILE", "trusted-ca-file"),
    ("peer-ca-file", "ETCD_PEER_CA_FILE", "peer-trusted-ca-file"),
];

/// Where the member's settings come from.
pub(crate) enum Source {
    Process(i64),
    Manifest(String),
    /// This process's variables, those of `env_file` unless it is empty, and the flags.
    Given {
        env_file: String,
        flags: Vec<String>,
    },
}

/// The member's settings, with paths as this process sees them.
pub(crate) struct Settings {
    pub(crate) config: Config,
    /// Whether this process can reach all certificates and keys.
    pub(crate) are_keys_visible: bool,
}

impl Source {
    /// The source that the command line names, if any. `flags` are the words after `--`.
    pub(crate) fn of(values: &Values, mut flags: Vec<String>) -> Outcome<Option<Self>> {
        // Accept a command line that was pasted together with the program's name.
        if flags.first().is_some_and(|word| !word.starts_with('-')) {
            flags.remove(0);
        }
        if values.changed("config-file") {
            flags.insert(0, format!("--config-file={}", values.text("config-file")));
        }
        let env_file = values.text("env-file").to_owned();
        let is_given = !env_file.is_empty() || !flags.is_empty();
        match (values.changed("pid"), values.changed("manifest"), is_given) {
            (true, false, false) => Ok(Some(Self::Process(values.int("pid")))),
            (false, true, false) => Ok(Some(Self::Manifest(values.text("manifest").to_owned()))),
            (false, false, _) => {
                let has_settings = is_given || !own_variables().is_empty();
                Ok(has_settings.then_some(Self::Given { env_file, flags }))
            }
            _ => Err(fail(
                "--pid and --manifest each supply all settings; do not combine them with each \
                 other, --env-file, --config-file or flags after --",
            )),
        }
    }

    fn read(self) -> Result<Invocation, String> {
        match self {
            Self::Process(pid) => Invocation::of_process(pid),
            Self::Manifest(path) => {
                manifest::parse(&read_text(&path)?).map_err(|why| format!("{path}: {why}"))
            }
            Self::Given { env_file, mut flags } => {
                let mut variables = own_variables();
                if !env_file.is_empty() {
                    let parsed = env_file::parse(&read_text(&env_file)?);
                    for (name, value) in parsed.map_err(|why| format!("{env_file}: {why}"))? {
                        variables.retain(|(earlier, _)| *earlier != name);
                        variables.push((name, value));
                    }
                }
                // Debian's unit passes this variable as the command line.
                if let Some((_, words)) = variables.iter().find(|(name, _)| name == "DAEMON_ARGS") {
                    flags.extend(words.split_whitespace().map(str::to_owned));
                }
                Ok(Invocation::local(flags, variables))
            }
        }
    }
}

/// The variables of this process that name a flag of the server. Others, such as `ETCD_VER` from
/// etcd's installation instructions, are unlikely to be meant as settings.
fn own_variables() -> Vec<(String, String)> {
    let is_setting = |name: &str| {
        let flag = name.strip_prefix("ETCD_").map(|flag| flag.to_lowercase().replace('_', "-"));
        flag.is_some_and(|flag| flag != "version" && config::is_flag(&flag))
    };
    let text = |word: std::ffi::OsString| word.to_string_lossy().into_owned();
    let mut all: Vec<_> =
        std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect();
    let has_settings = all.iter().any(|(name, _)| is_setting(name));
    all.retain(|(name, _)| has_settings && name.starts_with("ETCD_"));
    all
}

fn read_text(path: &str) -> Result<String, String> {
    let bytes =
        fs::read(path).map_err(|error| format!("{path}: {}", base::go::error_text(&error)))?;
    if bytes.contains(&0) {
        return Err(format!("{path}: the file is not UTF-8 text"));
    }
    Ok(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').to_owned())
}

/// Checks the settings, and returns them unless they are absent or cannot be parsed.
pub(crate) fn check(source: Option<Source>, report: &mut Report) -> Option<Settings> {
    let Some(source) = source else {
        let remedy = "Add --pid, --manifest, --env-file, --config-file, or the flags after --.";
        report.skipped(Topic::Settings, "flags and certificates were not checked", remedy);
        return None;
    };
    let mut invocation = match source.read() {
        Ok(invocation) => invocation,
        Err(why) => {
            let remedy = "Correct this, or name the settings in another way (see --help).";
            report.unchecked(Topic::Settings, why, remedy);
            return None;
        }
    };
    let findings_before = report.findings.len();
    let mut config = parse(&mut invocation, report)?;
    if let Err(why) = config.retention() {
        report.blocked(Topic::Settings, why, "Correct the setting.");
    }
    if config.force_new_cluster {
        let message = "--force-new-cluster is set, so the next start removes all other members";
        report.warning(Topic::Settings, message, "Remove the flag unless you intend that.");
    }
    if report.findings.len() == findings_before {
        report.info(Topic::Settings, "Quorate accepts all flags and variables");
    }
    let are_keys_visible = invocation.translate(&mut config);
    Some(Settings { config, are_keys_visible })
}

/// Runs the server's parser. An unknown flag is reported and dropped, so that one run lists all.
fn parse(invocation: &mut Invocation, report: &mut Report) -> Option<Config> {
    if let Err(why) = invocation.translate_config_file() {
        report.unchecked(Topic::Settings, why, "Name the file with --config-file instead.");
        return None;
    }
    loop {
        let refusal = match config::from_command_line(&invocation.flags, &invocation.variables) {
            Ok(config::Outcome::Serve(config, notices)) => {
                notices.into_iter().for_each(|notice| add_notice(notice, report));
                return Some(*config);
            }
            Ok(_) => {
                let message = "the flags ask for the help or the version, not for a member";
                report.unchecked(Topic::Settings, message, "Name the flags that start the member.");
                return None;
            }
            Err((Refusal::Shadowed(name), _)) => {
                format!("{name} and its flag are both set; remove one")
            }
            Err((refusal, _)) => refusal.to_string(),
        };
        let unknown = refusal.strip_prefix(UNKNOWN_FLAG).and_then(|rest| rest.lines().next());
        let Some(name) = unknown else {
            report.refused(Topic::Settings, &refusal, "Correct the setting, and check again.");
            return None;
        };
        let remedy = match RENAMED_IN_34.iter().find(|(old, ..)| *old == name) {
            Some((.., current)) => format!("Use --{current} instead."),
            None => "Remove or correct the flag.".to_owned(),
        };
        report.blocked(Topic::Settings, &refusal, &remedy);
        if !invocation.remove_flag(name) {
            return None;
        }
    }
}

fn add_notice(notice: Notice, report: &mut Report) {
    let remedy = "Remove or correct it.";
    match notice {
        Notice::Warning(line) => report.warning(Topic::Settings, line, "Update the setting."),
        Notice::IgnoredKeys { path, keys } => {
            let message = format!("{path}: Quorate ignores the keys {}", keys.join(", "));
            report.warning(Topic::Settings, message, "Remove or correct them.");
        }
        Notice::Unrecognized(variable) => {
            let (name, value) = variable.split_once('=').unwrap_or((&variable, ""));
            let message = format!("Quorate ignores the variable {name}");
            match RENAMED_IN_34.iter().find(|(_, old, _)| *old == name) {
                _ if value.is_empty() => {}
                Some((.., current)) => {
                    let message = format!("{message}, and with it the CA that this variable names");
                    report.warning(Topic::Settings, message, &format!("Set --{current} instead."));
                }
                None => report.warning(Topic::Settings, message, remedy),
            }
        }
        Notice::Used { .. } | Notice::Special { .. } | Notice::Loaded { .. } | Notice::Info(_) => {}
    }
}
