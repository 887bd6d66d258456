//! Validates the logging flags and opens the log outputs.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use base::go::{error_text, quoted_list};

use super::journal::{self, Journal};
use super::rotation::{RotatedFile, Rules};
use super::sink::{self, ReopenedFile, Sink};
use super::{FORMAT, Format, Level, output, sample, set_level};

const DEFAULT: &str = "default";
const STDERR: &str = "stderr";
const STDOUT: &str = "stdout";
const JOURNAL: &str = "systemd/journal";
const DEV_NULL: &str = "/dev/null";

/// etcd's default for `--log-rotation-config-json`: rotate at 100 MB and keep all backups.
const ROTATION: &str = "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \
                        \"localtime\": false, \"compress\": false}";

/// etcd's error when rotation is enabled with no log file, or with more than one.
const ONE_FILE: &str =
    "--log-outputs requires a single file path when --log-rotate-config-json is defined";

/// The values of the logging flags, not yet validated.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The logger implementation. Only `zap` is accepted.
    pub logger: String,
    /// The minimum level of the lines that are logged.
    pub level: String,
    /// The log destinations: `default`, `stderr`, `stdout`, `systemd/journal`, file paths or
    /// `file:` URLs.
    pub outputs: Vec<String>,
    /// The log format: `json` or `console`.
    pub format: String,
    /// Whether log rotation is enabled.
    pub is_rotated: bool,
    /// The log rotation settings, as JSON.
    pub rotation: String,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            logger: "zap".to_owned(),
            level: "info".to_owned(),
            outputs: vec![DEFAULT.to_owned()],
            format: "json".to_owned(),
            is_rotated: false,
            rotation: ROTATION.to_owned(),
        }
    }
}

impl Settings {
    /// Replaces the path of each log file with the result of `locate`. `None` drops that output.
    pub fn relocate_files(&mut self, locate: impl Fn(&str) -> Option<String>) {
        let relocate = |name: &String| match (name.as_str(), file(name)) {
            (DEFAULT | STDERR | STDOUT | JOURNAL, _) | (_, Err(_)) => Some(name.clone()),
            (_, Ok(path)) => locate(&path.to_string_lossy()),
        };
        self.outputs = self.outputs.iter().filter_map(relocate).collect();
    }
}

/// Validates the logging settings. An error has the flag's name and etcd's text.
pub fn check(settings: &Settings) -> Result<(), (&'static str, String)> {
    match settings.logger.as_str() {
        "zap" => {}
        "capnslog" => return Err(("logger", "--logger=capnslog is removed in v3.5".to_owned())),
        other => return Err(("logger", format!("unknown logger option {other:?}"))),
    }
    check_outputs(settings).map_err(|reason| ("log-outputs", reason))?;
    let name = &settings.format;
    let refusal = || format!("unknown log format: {name}, supported values json, console");
    Format::parse(name).map(drop).ok_or_else(|| ("log-format", refusal()))
}

fn check_outputs(settings: &Settings) -> Result<(), String> {
    let outputs = &settings.outputs;
    let has = |wanted: &str| outputs.iter().any(|output| output == wanted);
    if outputs.len() > 1 && has(DEFAULT) {
        return Err(format!("multi logoutput for {DEFAULT:?} is not supported yet"));
    }
    if settings.is_rotated {
        rules(settings)?;
    }
    if has(JOURNAL) && outputs.len() > 1 {
        return Err(format!(
            "running with systemd/journal but other '--log-outputs' values ({}) are configured \
             with 'default'; override 'default' value with something else",
            quoted_list(outputs)
        ));
    }
    Ok(())
}

fn rules(settings: &Settings) -> Result<Rules, String> {
    let is_file = |output: &&String| ![DEFAULT, STDERR, STDOUT].contains(&output.as_str());
    let files = settings.outputs.iter().filter(is_file).count();
    if files > 1 || (files == 0 && settings.outputs.len() == 1) {
        return Err(ONE_FILE.to_owned());
    }
    Rules::parse(&settings.rotation)
}

/// Opens the configured outputs, and sends all further log lines to them.
pub fn configure(settings: &Settings) -> Result<(), String> {
    let sinks = open(settings, Path::new(journal::SOCKET))?;
    if let Some(level) = Level::parse(&settings.level) {
        set_level(level);
    }
    output::flush();
    FORMAT.store(Format::parse(&settings.format).unwrap_or(Format::Json) as u8, Ordering::Relaxed);
    sample::enable(!settings.outputs.iter().any(|output| output == JOURNAL));
    output::replace(sinks);
    Ok(())
}

/// Opens an output for a separate log, such as the audit log. The name `-` means stdout; any other
/// name is a file that uses the main log's rotation settings.
pub fn rotated(settings: &Settings, name: &str) -> Result<Box<dyn Sink>, String> {
    if name == "-" {
        return sink::stdout().map_err(|error| error_text(&error));
    }
    let path = file(name)?;
    let refused = |error| format!("open {}: {}", path.display(), error_text(&error));
    let mut rotated = RotatedFile::new(&path, Rules::parse(&settings.rotation)?);
    rotated.ready(0).map_err(refused)?;
    Ok(Box::new(rotated))
}

/// Fails if the directory of a log file is missing. It creates nothing, unlike [`configure`].
pub fn check_directories(settings: &Settings) -> Result<(), String> {
    // Rotation creates the directory, and the other two replace all files.
    if settings.is_rotated || settings.outputs.iter().any(|it| it == DEV_NULL || it == JOURNAL) {
        return Ok(());
    }
    for name in &settings.outputs {
        let path = file(name)?;
        if path.parent().is_some_and(|it| it != Path::new("") && !it.is_dir()) {
            return Err(format!("open {}: no such directory", path.display()));
        }
    }
    Ok(())
}

/// Opens all configured outputs. `journal` is the path of the journal's socket.
pub(super) fn open(settings: &Settings, journal: &Path) -> Result<Vec<Box<dyn Sink>>, String> {
    let mut names: Vec<&str> = settings.outputs.iter().map(String::as_str).collect();
    if names.contains(&DEV_NULL) && !names.contains(&JOURNAL) {
        names = vec![DEV_NULL];
    }
    names.into_iter().map(|name| open_one(settings, name, journal)).collect()
}

fn open_one(settings: &Settings, name: &str, journal: &Path) -> Result<Box<dyn Sink>, String> {
    let reason = |error: io::Error| error_text(&error);
    Ok(match name {
        DEFAULT | STDERR => sink::stderr().map_err(reason)?,
        STDOUT => sink::stdout().map_err(reason)?,
        JOURNAL => Box::new(Journal::open(journal).map_err(|error| {
            let path = journal.display();
            format!("can't find journal (dial unixgram {path}: connect: {})", error_text(&error))
        })?),
        _ if settings.is_rotated => Box::new(RotatedFile::new(Path::new(name), rules(settings)?)),
        _ => {
            let refused = |reason: String| format!("open sink {name:?}: {reason}");
            let path = file(name).map_err(refused)?;
            let open_error = |error| format!("open {}: {}", path.display(), error_text(&error));
            Box::new(ReopenedFile::open(&path).map_err(|error| refused(open_error(error)))?)
        }
    })
}

/// Converts an output name, either a path or a `file:` URL, to a file path.
fn file(name: &str) -> Result<PathBuf, String> {
    if name.starts_with('/') {
        return Ok(name.into());
    }
    let scheme = name.split_once(':').filter(|(scheme, _)| {
        scheme.starts_with(|letter: char| letter.is_ascii_alphabetic())
            && scheme.chars().all(|letter| letter.is_ascii_alphanumeric() || "+-.".contains(letter))
    });
    match scheme {
        None => Ok(name.into()),
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("file") => {
            let rest = rest.strip_prefix("//").unwrap_or(rest);
            Ok(rest.strip_prefix("localhost").unwrap_or(rest).into())
        }
        Some((scheme, _)) => {
            Err(format!("no sink found for scheme {:?}", scheme.to_ascii_lowercase()))
        }
    }
}
