//! Collects the member's flags and variables, and checks them with the server's parser.

mod env_file;
mod invocation;
mod manifest;
mod unit;

use cli::failure::{Outcome, fail};
use cli::flag::Values;
use config::{Config, Notice, Refusal};

use crate::release::Line;
use crate::report::{Report, Topic};
use invocation::Invocation;

/// The flags that etcd 3.4 renamed, with their variables and their current names.
const RENAMED_IN_34: [(&str, &str, &str); 2] = [
    ("ca-file", "ETCD_CA_FILE", "trusted-ca-file"),
    ("peer-ca-file", "ETCD_PEER_CA_FILE", "peer-trusted-ca-file"),
];

/// The first release that ignores the old names of the trusted CA.
const FIRST_WITHOUT_OLD_CA: Line = (3, 4);

/// The size limit of a unit, a manifest or a file of variables.
const FILE_BYTES_MAX: u64 = 4 << 20;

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
    pub(crate) directories: Paths,
    /// Whether these are the settings of a running process.
    pub(crate) is_running: bool,
    /// Whether `--enable-v2` is on the command line, where etcd 3.6 and later would reject it.
    pub(crate) has_v2_flag: bool,
    old_cas: Vec<OldCa>,
    /// The variables and file keys that etcd 3.7 has removed, by flag name, with their warnings.
    removed: Vec<(&'static str, String)>,
}

/// A variable or file key that sets a trusted CA by its old name, which Quorate ignores.
struct OldCa {
    setting: String,
    /// The flag that has replaced it.
    current: &'static str,
}

impl Settings {
    /// Reports the settings whose effect has changed since Quorate 1.3. Only the operator knows
    /// whether a client depends on the old effect.
    pub(crate) fn check_changed(&self, report: &mut Report) {
        let (config, hosts) = (&self.config, &self.config.host_whitelist);
        let mut warn = |message, remedy| report.warning(Topic::Settings, message, remedy);
        if config.cors.is_empty() {
            let remedy = "If such a page calls the HTTP API, add its origin.";
            warn("--cors is empty, so web pages of other origins are refused", remedy);
        }
        let mut urls = config.listen_client_urls.iter().chain(&config.listen_client_http_urls);
        if hosts.iter().all(|it| it == "*") && !urls.all(|it| it.scheme().is_tls()) {
            let remedy = "If they use another name without TLS, set --host-whitelist='*,NAME'.";
            warn("--host-whitelist lets browsers use only addresses and advertised names", remedy);
        }
        if config.auto_compaction_when_full {
            warn("--auto-compaction-when-full discards history", "Remove it if you need history.");
        } else {
            let remedy = "Run `ctl compact` after deleting keys, or set the flag.";
            warn("without --auto-compaction-when-full, a full member keeps deleted keys", remedy);
        }
        if config.enable_pprof {
            let remedy = "Provide one, and add ?debug=1 to /debug/pprof/goroutine to get text.";
            warn("--enable-pprof needs a writable temporary directory for heap profiles", remedy);
        }
    }

    /// Reports the variables and file keys that etcd 3.7 ignores, but Quorate applies. Call this if
    /// the member runs that release.
    pub(crate) fn check_removed(&self, report: &mut Report) {
        for (flag, line) in &self.removed {
            let message = format!("etcd 3.7 ignores this setting, but Quorate applies it: {line}");
            if flag.ends_with("skip-client-san-verification") {
                let remedy = "It turns a certificate check off. Remove it, and restart etcd.";
                report.blocked(Topic::Tls, message, remedy);
            } else {
                report.warning(Topic::Settings, message, "Remove it, unless you intend that.");
            }
        }
    }

    /// Reports the old names of the trusted CA. They block only if a port would stop checking
    /// certificates, which depends on `version`, that of the cluster.
    pub(crate) fn check_old_cas(&self, version: Option<Line>, report: &mut Report) {
        for OldCa { setting, current } in &self.old_cas {
            let is_peer = current.starts_with("peer");
            let tls = if is_peer { &self.config.peer_tls } else { &self.config.client_tls };
            let message = format!("Quorate ignores {setting}");
            if !tls.trusted_ca_file.is_empty() {
                let remedy = format!("Remove it; --{current} is set.");
                report.warning(Topic::Settings, message, &remedy);
            } else if tls.cert_file.is_empty() || version >= Some(FIRST_WITHOUT_OLD_CA) {
                let remedy = format!("It has no effect on this etcd either; see --{current}.");
                report.warning(Topic::Settings, message, &remedy);
            } else {
                let message =
                    format!("{message}, so certificates would not be checked against that CA");
                report.blocked(Topic::Tls, message, &format!("Set --{current} instead."));
            }
        }
    }
}

/// What is known about the member's data directory and `--wal-dir`.
#[derive(Clone, Copy)]
pub(crate) enum Paths {
    Known,
    /// The settings name no data directory, and the member's working directory is unknown.
    Guessed,
    /// The data directory is out of this process's reach.
    DataHidden,
    /// `--wal-dir` is out of this process's reach.
    LogHidden,
}

impl Source {
    /// The source that the command line names, if any. `flags` are the words after `--`.
    pub(crate) fn of(values: &Values, mut flags: Vec<String>) -> Outcome<Option<Self>> {
        // Accept a command line that was pasted together with the program's name.
        if flags.first().is_some_and(|word| !word.starts_with('-') && !word.contains('=')) {
            flags.remove(0);
        }
        let is_empty = |name: &&str| values.changed(name) && values.text(name).is_empty();
        if let Some(name) = ["config-file", "env-file"].into_iter().find(is_empty) {
            return Err(fail(format!("--{name} is empty; name the member's file")));
        }
        if values.changed("config-file") {
            flags.insert(0, format!("--config-file={}", values.text("config-file")));
        }
        let env_file = values.text("env-file").to_owned();
        let is_given = !env_file.is_empty() || !flags.is_empty();
        match (values.changed("pid"), values.changed("manifest"), is_given) {
            (true, false, false) => Ok(Some(Self::Process(process_id(values.text("pid"))?))),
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

    fn read(self, report: &mut Report) -> Result<Invocation, String> {
        match self {
            Self::Process(pid) => Invocation::of_process(pid),
            Self::Manifest(path) => {
                manifest::parse(read_text(&path)?.trim_start_matches('\u{feff}'))
                    .map_err(|why| format!("{path}: {why}"))
            }
            Self::Given { env_file, mut flags } => {
                let mut variables = own_variables();
                if !env_file.is_empty() {
                    let parsed = env_file::parse(&read_text(&env_file)?);
                    let parsed = parsed.map_err(|why| format!("{env_file}: {why}"))?;
                    report_ignored_lines(&env_file, &parsed, report);
                    let unseen = parsed.unseen_settings(!flags.is_empty(), !variables.is_empty());
                    if let Some(why) = unseen {
                        return Err(format!("{env_file}: {why}; add the member's flags after --"));
                    }
                    for (name, value) in parsed.variables {
                        variables.retain(|(earlier, _)| *earlier != name);
                        variables.push((name, value));
                    }
                }
                // Debian's unit passes this variable as the command line.
                if let Some((_, words)) = variables.iter().find(|(name, _)| name == "DAEMON_ARGS") {
                    flags.extend(env_file::words(words));
                }
                Ok(Invocation::local(flags, variables))
            }
        }
    }
}

/// Reads the value of `--pid`, which is often the output of `pidof`.
fn process_id(text: &str) -> Outcome<i64> {
    text.trim().parse().map_err(|_| {
        fail(match text.split_whitespace().count() {
            0 => "--pid is empty; if etcd is not running, name its settings with --env-file, \
                  --config-file or --manifest"
                .to_owned(),
            1 => format!("--pid needs the ID of a running etcd process, but got {text:?}"),
            _ => format!("--pid names several processes ({text}); choose that of the member"),
        })
    })
}

fn report_ignored_lines(path: &str, parsed: &env_file::Parsed, report: &mut Report) {
    for line in &parsed.exports {
        let message =
            format!("{path}: line {line} was not checked, because systemd ignores `export`");
        let remedy = "Remove the line. If an init script reads the file, remove only `export`.";
        report.unchecked(Topic::Settings, message, remedy);
    }
    for line in &parsed.malformed {
        let message = format!("{path}: systemd ignores line {line}, which is not NAME=value");
        let remedy = "Remove or correct it. It may begin with an invisible character.";
        report.warning(Topic::Settings, message, remedy);
    }
}

/// The variables of this process that name a flag of the server. Others, such as `ETCD_VER` from
/// etcd's installation instructions, are unlikely to be meant as settings.
fn own_variables() -> Vec<(String, String)> {
    let is_setting = |name: &str| {
        let flag = name.strip_prefix("ETCD_").map(|flag| flag.to_lowercase().replace('_', "-"));
        flag.is_some_and(|flag| flag != "version" && config::is_flag(&flag))
            || RENAMED_IN_34.iter().any(|(_, old, _)| *old == name)
    };
    let text = |word: std::ffi::OsString| word.to_string_lossy().into_owned();
    let mut all: Vec<_> =
        std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect();
    let has_settings = all.iter().any(|(name, _)| is_setting(name));
    all.retain(|(name, _)| has_settings && name.starts_with("ETCD_"));
    all
}

fn read_text(path: &str) -> Result<String, String> {
    let bytes = platform::file::read(path, FILE_BYTES_MAX)
        .map_err(|error| format!("{path}: {}", base::go::error_text(&error)))?;
    if bytes.contains(&0) {
        return Err(format!("{path}: the file is not UTF-8 text"));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Checks the settings, and returns them unless they are absent or cannot be parsed.
pub(crate) fn check(source: Option<Source>, report: &mut Report) -> Option<Settings> {
    let Some(source) = source else {
        let remedy = "Add --pid, --manifest, --env-file, --config-file, or the flags after --.";
        report.unchecked(Topic::Settings, "flags and certificates were not checked", remedy);
        return None;
    };
    let pid = if let Source::Process(pid) = source { Some(pid) } else { None };
    let mut invocation = match source.read(report).and_then(Invocation::without_placeholders) {
        Ok(invocation) => invocation,
        Err(why) => {
            let remedy = "Correct this, or name the settings in another way (see --help).";
            report.unchecked(Topic::Settings, why, remedy);
            return None;
        }
    };
    let findings_before = report.findings.len();
    let mut old_cas = Vec::new();
    let (mut config, notices) = parse(&mut invocation, report)?;
    let removed = notices.iter().filter_map(|notice| match notice {
        Notice::Outdated { flag, line, is_revived: true } => Some((*flag, line.clone())),
        _ => None,
    });
    let removed = removed.collect();
    notices.into_iter().for_each(|notice| add_notice(notice, &mut old_cas, report));
    if let Err(why) = config.retention() {
        report.blocked(Topic::Settings, why, "Correct the setting.");
    }
    invocation.translate_files(&mut config);
    if report.findings.len() == findings_before && old_cas.is_empty() && !config.force_new_cluster {
        report.info(Topic::Settings, "Quorate accepts all flags and variables");
    }
    let are_keys_visible = invocation.translate_keys(&mut config);
    let directories = invocation.translate_directories(&mut config);
    if let Some(pid) = pid {
        unit::check(pid, &invocation, &config, report);
    }
    let is_v2_flag = |word: &String| word.trim_start_matches('-').starts_with("enable-v2");
    let has_v2_flag = config.config_file.is_empty() && invocation.flags.iter().any(is_v2_flag);
    Some(Settings {
        config,
        are_keys_visible,
        directories,
        is_running: pid.is_some(),
        has_v2_flag,
        old_cas,
        removed,
    })
}

/// Runs the server's parser. An unknown flag is reported and dropped, so that one run lists all.
fn parse(invocation: &mut Invocation, report: &mut Report) -> Option<(Config, Vec<Notice>)> {
    if let Err(why) = invocation.translate_config_file() {
        report.unchecked(Topic::Settings, why, "Name the file with --config-file instead.");
        return None;
    }
    loop {
        let refusal = match config::from_command_line(&invocation.flags, &invocation.variables) {
            Ok(config::Outcome::Serve(config, notices)) => return Some((*config, notices)),
            Ok(_) => {
                let message = "the flags ask for the help or the version, not for a member";
                report.unchecked(Topic::Settings, message, "Name the flags that start the member.");
                return None;
            }
            Err((Refusal::Shadowed(name), _)) => {
                Refusal::Config(format!("{name} and its flag are both set; remove one"))
            }
            Err((refusal, _)) => refusal,
        };
        let Refusal::UnknownFlag(name) = &refusal else {
            report.refused(Topic::Settings, refusal, "Correct or remove it, and check again.");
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

/// Reports a notice of the parser, or adds it to `old_cas`.
fn add_notice(notice: Notice, old_cas: &mut Vec<OldCa>, report: &mut Report) {
    let remedy = "Remove or correct it.";
    match notice {
        // The parser's guess at what was meant is wrong for these variables.
        Notice::Misspelled { name, .. } if RENAMED_IN_34.iter().any(|(_, old, _)| *old == name) => {
        }
        Notice::Warning(line) | Notice::Misspelled { line, .. } => {
            let remedy = "Remove or correct the setting, unless you intend this.";
            report.warning(Topic::Settings, line, remedy);
        }
        Notice::Outdated { line, .. } => {
            let remedy = "Quorate accepts this setting. Change it only after the migration, \
                          because an older etcd may not start with the new name.";
            report.warning(Topic::Settings, line, remedy);
        }
        Notice::IgnoredKeys { path, keys } if keys.iter().any(|key| key == "apiVersion") => {
            let message = format!("{path} is a manifest, not a configuration file");
            report.unchecked(Topic::Settings, message, "Name it with --manifest.");
        }
        Notice::IgnoredKeys { path, keys } => {
            let message = format!("{path}: Quorate ignores the keys {}", keys.join(", "));
            report.warning(Topic::Settings, message, "Remove or correct them.");
            for (side, current) in [("client", "trusted-ca-file"), ("peer", "peer-trusted-ca-file")]
            {
                let key = format!("{side}-transport-security.ca-file");
                if keys.contains(&key) {
                    old_cas.push(OldCa { setting: format!("the key {key}"), current });
                }
            }
        }
        Notice::Unrecognized(variable) => {
            let (name, value) = variable.split_once('=').unwrap_or((&variable, ""));
            let message = format!("Quorate ignores the variable {name}");
            match RENAMED_IN_34.iter().find(|(_, old, _)| *old == name) {
                _ if value.is_empty() => {}
                Some((.., current)) => {
                    old_cas.push(OldCa { setting: format!("the variable {name}"), current });
                }
                None => report.warning(Topic::Settings, message, remedy),
            }
        }
        Notice::Used { .. } | Notice::Special { .. } | Notice::Loaded { .. } | Notice::Info(_) => {}
    }
}
