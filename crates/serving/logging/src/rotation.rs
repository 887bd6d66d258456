//! A log file that is rotated when it reaches its maximum size.
//!
//! ```text
//!  etcd.log ─ full ─► etcd-2006-01-02T15-04-05.000.log ─ compress ─► ….log.gz ─ too old ─► removed
//! ```
//!
//! *Invariants.*
//! 1. No line is split between two files.
//! 2. A backup is replaced by its compressed copy only after that copy is complete and synced.
//! 3. A separate thread compresses and removes backups one at a time, so logging does not wait for
//!    it. A pass of that thread begins after every rotation.
//! 4. A pipe, a device or a standard stream is never renamed.
//!
//! *Contract.* The file names, defaults and retention rules of Go's lumberjack v2.2.

use std::cmp::Reverse;
use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use super::output::Entry;
use super::sink::{CHECK_INTERVAL, Lines, Sink, is_moved, leading};
use super::zone;

const MEGABYTE: u64 = 1 << 20;
const SIZE_DEFAULT: i64 = 100;
const SECONDS_PER_DAY: i64 = 86_400;
/// The number of consecutive millisecond timestamps to try when a backup's name is already taken.
const NAMES_MAX: i64 = 10_000;
/// The format of the time in the name of a backup: `2006-01-02T15-04-05.000`.
const TIME_FORMAT: &str = "%Y-%m-%dT%H-%M-%S%.3f";

/// The rotation settings from `--log-rotation-config-json`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Rules {
    /// The maximum file size in megabytes. 0 selects the default.
    size: i64,
    /// The maximum age of a backup in days. 0 means unlimited.
    age: i64,
    /// The maximum number of backups. 0 means unlimited.
    backups: i64,
    is_local_time: bool,
    is_compressed: bool,
}

impl Rules {
    /// Parses the JSON settings. The errors have the same text as etcd's.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        proto::json::check_syntax(text.as_bytes())
            .map_err(|reason| format!("improperly formatted log rotation config: {reason}"))?;
        let invalid = |reason: String| format!("invalid log rotation config: json: {reason}");
        // If Go accepts the text but serde_json does not (a lone surrogate, for example), use the
        // defaults.
        let value: Value = serde_json::from_str(text).unwrap_or_default();
        let object = match value {
            Value::Object(object) => object,
            Value::Null => return Ok(Self::default()),
            other => {
                let kind = kind(&other);
                return Err(invalid(format!(
                    "cannot unmarshal {kind} into Go value of type embed.logRotationConfig"
                )));
            }
        };
        let mut rules = Self::default();
        for (name, value) in object {
            let name = name.to_ascii_lowercase();
            let type_error = |kind: &str, wanted: &str| {
                invalid(format!(
                    "cannot unmarshal {kind} into Go struct field logRotationConfig.Logger.{name} \
                     of type {wanted}"
                ))
            };
            let int = || match &value {
                Value::Number(number) => number.as_i64().ok_or_else(|| {
                    type_error(&format!("number {}", spelling(text, number)), "int")
                }),
                other => Err(type_error(kind(other), "int")),
            };
            let flag = || value.as_bool().ok_or_else(|| type_error(kind(&value), "bool"));
            match name.as_str() {
                _ if value.is_null() => {}
                "maxsize" => rules.size = int()?,
                "maxage" => rules.age = int()?,
                "maxbackups" => rules.backups = int()?,
                "localtime" => rules.is_local_time = flag()?,
                "compress" => rules.is_compressed = flag()?,
                "filename" if !value.is_string() => return Err(type_error(kind(&value), "string")),
                _ => {}
            }
        }
        Ok(rules)
    }

    /// Converts `at` to the time zone that the names of backups use.
    fn civil_time(&self, at: Timestamp) -> DateTime {
        if self.is_local_time { zone::local_time(at) } else { Offset::UTC.to_datetime(at) }
    }

    fn bytes_max(&self) -> u64 {
        let size = if self.size <= 0 { SIZE_DEFAULT } else { self.size };
        size.unsigned_abs().saturating_mul(MEGABYTE)
    }
}

/// Finds the original spelling of a number that is not an `i64`, because Go's error quotes it
/// verbatim.
fn spelling(text: &str, number: &serde_json::Number) -> String {
    let is_part = |letter: char| letter.is_ascii_digit() || "+-.eE".contains(letter);
    let is_match =
        |token: &&str| token.parse::<i64>().is_err() && token.parse().ok() == number.as_f64();
    let found = text.split(|letter| !is_part(letter)).find(is_match);
    found.map_or_else(|| number.to_string(), str::to_owned)
}

/// A log file with size-based rotation.
pub(super) struct RotatedFile {
    path: PathBuf,
    rules: Rules,
    bytes_max: u64,
    open: Option<OpenFile>,
    /// The requests for a cleanup that no pass has served yet. The thread runs while there are any.
    cleanups: Arc<AtomicUsize>,
}

pub(super) struct OpenFile {
    file: File,
    lines: Lines<File>,
    bytes: u64,
    checked: Instant,
    /// Whether this is a regular file, which can be rotated and synced.
    is_file: bool,
}

impl RotatedFile {
    /// Creates the sink. The file is not opened until the first line is written.
    pub(super) fn new(path: &Path, rules: Rules) -> Self {
        let bytes_max = rules.bytes_max();
        let (path, cleanups) = (path.to_owned(), Arc::default());
        Self { path, rules, bytes_max, open: None, cleanups }
    }

    /// Returns the file for the next `more` bytes, opening or rotating it first if necessary.
    pub(super) fn ready(&mut self, more: u64) -> io::Result<&mut OpenFile> {
        if let Some(open) = &mut self.open
            && open.checked.elapsed() >= CHECK_INTERVAL
        {
            open.checked = Instant::now();
            if is_moved(&open.file, &self.path) {
                self.open = None;
            }
        }
        let mut open = self.open.take().map_or_else(|| self.append(), Ok)?;
        // An empty file is never rotated, so an oversized line gets a file to itself.
        let is_full = open.is_file && open.bytes > 0 && open.bytes + more > self.bytes_max;
        if is_full {
            // Sync before the rename, because `Sink::sync` only covers the current file.
            open.file.sync_data()?;
            drop(open);
            fs::rename(&self.path, self.backup_path(Timestamp::now())?)?;
            open = self.append()?;
        }
        Ok(self.open.insert(open))
    }

    fn append(&self) -> io::Result<OpenFile> {
        if let Some(directory) = self.path.parent() {
            platform::owner::create_dir_all(directory, 0o755)?;
        }
        let file = OpenOptions::new().create(true).append(true).mode(0o600).open(&self.path)?;
        platform::owner::inherit(&self.path);
        let metadata = file.metadata()?;
        let (bytes, is_file) = (metadata.len(), metadata.is_file() && !is_stream(&self.path));
        let mut lines = Lines::new(file.try_clone()?);
        if is_file && last_byte(&self.path, bytes).is_some_and(|byte| byte != b'\n') {
            lines.mark_torn();
        }
        self.clean_up();
        Ok(OpenFile { file, lines, bytes, checked: Instant::now(), is_file })
    }

    /// Returns an unused backup path, named after the current time.
    fn backup_path(&self, now: Timestamp) -> io::Result<PathBuf> {
        let (stem, extension) = split(&self.path);
        for millis in 0..NAMES_MAX {
            let time = self.rules.civil_time(now + SignedDuration::from_millis(millis));
            let name = format!("{stem}-{}{extension}", time.strftime(TIME_FORMAT));
            let path = self.path.with_file_name(&name);
            if !path.exists() && !path.with_file_name(format!("{name}.gz")).exists() {
                return Ok(path);
            }
        }
        Err(io::ErrorKind::AlreadyExists.into())
    }

    /// Starts a thread that compresses and removes backups. If one is running, it repeats its work.
    fn clean_up(&self) {
        let is_needed = self.rules.is_compressed || self.rules.age > 0 || self.rules.backups > 0;
        if !is_needed || self.cleanups.fetch_add(1, Ordering::AcqRel) > 0 {
            return;
        }
        let (path, rules) = (self.path.clone(), self.rules.clone());
        let cleanups = Arc::clone(&self.cleanups);
        let thread = std::thread::Builder::new().name("log-tidy".to_owned());
        let spawned = thread.spawn(move || {
            let mut requests = 1;
            while requests > 0 {
                // Ignore errors: the cleanup runs again after the next rotation.
                drop(clean_up(&path, &rules));
                requests = cleanups.fetch_sub(requests, Ordering::AcqRel) - requests;
            }
        });
        if spawned.is_err() {
            self.cleanups.store(0, Ordering::Release);
        }
    }
}

impl Sink for RotatedFile {
    fn write(&mut self, entry: &Entry) -> io::Result<()> {
        self.write_some(std::slice::from_ref(entry)).map(drop)
    }

    fn write_some(&mut self, entries: &[Entry]) -> io::Result<usize> {
        let size = |entry: &Entry| entry.bytes.len() as u64;
        let bytes_max = self.bytes_max;
        let open = self.ready(size(&entries[0]))?;
        // Only single lines reach a pipe in one piece, beside those of other writers.
        let room = if open.is_file { bytes_max.saturating_sub(open.bytes) } else { 0 };
        let entries = leading(entries, room);
        let written = open.lines.write_some(entries);
        // A failed write may have written part of a line, so read the size from the file.
        open.bytes = match written {
            Ok(count) if count == entries.len() => {
                open.bytes + entries.iter().map(size).sum::<u64>()
            }
            _ => open.file.metadata().map_or(open.bytes, |metadata| metadata.size()),
        };
        written
    }

    fn sync(&mut self) -> io::Result<()> {
        self.open.as_ref().filter(|open| open.is_file).map_or(Ok(()), |open| open.file.sync_data())
    }
}

fn last_byte(path: &Path, length: u64) -> Option<u8> {
    let mut byte = [0];
    File::open(path).ok()?.read_exact_at(&mut byte, length.checked_sub(1)?).ok()?;
    Some(byte[0])
}

/// Returns whether `path` refers to an open descriptor of the process, such as `/dev/stdout`,
/// directly or through a symlink.
fn is_stream(path: &Path) -> bool {
    let is_descriptor = |path: &Path| {
        let directories = ["/dev/stdout", "/dev/stderr", "/dev/fd", "/proc"];
        directories.iter().any(|directory| path.starts_with(directory))
    };
    is_descriptor(path) || fs::read_link(path).is_ok_and(|target| is_descriptor(&target))
}

/// Splits the file name into stem and extension: `etcd.log` becomes `etcd` and `.log`.
fn split(path: &Path) -> (String, String) {
    let name =
        path.file_name().map_or_else(String::new, |name| name.to_string_lossy().into_owned());
    match name.rfind('.') {
        Some(dot) => (name[..dot].to_owned(), name[dot..].to_owned()),
        None => (name, String::new()),
    }
}

/// A rotated log file, with the time from its name.
struct Backup {
    path: PathBuf,
    time: DateTime,
    is_compressed: bool,
}

/// Lists the backups of the log file at `path`, newest first.
fn backups(path: &Path) -> io::Result<Vec<Backup>> {
    let (stem, extension) = split(path);
    let directory = match path.parent() {
        Some(parent) if parent != Path::new("") => parent,
        _ => Path::new("."),
    };
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let (plain, is_compressed) = match name.strip_suffix(".gz") {
            Some(plain) => (plain, true),
            None => (name.as_str(), false),
        };
        let time_text = plain
            .strip_prefix(&stem)
            .and_then(|rest| rest.strip_prefix('-'))
            .and_then(|rest| rest.strip_suffix(&extension));
        // The parser is lenient about the number of digits. Only exact names count as backups, so
        // that no other file is deleted.
        if let Some(time_text) = time_text
            && let Ok(time) = DateTime::strptime(TIME_FORMAT, time_text)
            && time.strftime(TIME_FORMAT).to_string() == time_text
        {
            found.push(Backup { path: entry.path(), time, is_compressed });
        }
    }
    found.sort_by_key(|backup| Reverse(backup.time));
    Ok(found)
}

/// Removes the backups that are too old or too many, and compresses the others if configured.
fn clean_up(path: &Path, rules: &Rules) -> io::Result<()> {
    let now = rules.civil_time(Timestamp::now());
    let age_max = (rules.age > 0).then(|| rules.age.saturating_mul(SECONDS_PER_DAY));
    let count = usize::try_from(rules.backups).ok().filter(|count| *count > 0);
    let (mut times, mut plain): (Vec<DateTime>, Vec<PathBuf>) = Default::default();
    // Keep the first error, but continue with the remaining backups.
    let mut done = Ok(());
    for backup in backups(path)? {
        // A backup and its compressed copy have the same time, and count as one.
        if times.last() != Some(&backup.time) {
            times.push(backup.time);
        }
        let is_too_many = count.is_some_and(|count| times.len() > count);
        let age = now.duration_since(backup.time).as_secs();
        if is_too_many || age_max.is_some_and(|max| age > max) {
            done = done.and(fs::remove_file(&backup.path));
        } else if rules.is_compressed && !backup.is_compressed {
            plain.push(backup.path);
        }
    }
    // Compress last, because the removals free the disk space that compression needs.
    for path in plain {
        done = done.and(compress(&path));
    }
    done
}

fn compress(path: &Path) -> io::Result<()> {
    let name = path.file_name().unwrap_or(OsStr::new("log")).to_string_lossy().into_owned();
    let (part, done) =
        (path.with_file_name(format!("{name}.gz.tmp")), path.with_file_name(format!("{name}.gz")));
    let mut from = File::open(path)?;
    let file =
        OpenOptions::new().create(true).write(true).truncate(true).mode(0o600).open(&part)?;
    let mut encoder = GzEncoder::new(BufWriter::new(file), Compression::default());
    let compressed = io::copy(&mut from, &mut encoder)
        .and_then(|_| encoder.finish())
        .and_then(|writer| writer.into_inner().map_err(io::IntoInnerError::into_error))
        .and_then(|file| file.sync_all())
        .and_then(|()| fs::rename(&part, &done));
    if let Err(error) = compressed {
        // Remove the incomplete compressed file.
        drop(fs::remove_file(&part));
        return Err(error);
    }
    fs::remove_file(path)
}

/// Returns the name that Go's `encoding/json` uses for the type of a JSON value in errors.
pub fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_rotation_without_a_free_name_succeeds_a_millisecond_later() {
        let directory = tempfile::tempdir().unwrap();
        let file = RotatedFile::new(&directory.path().join("a.log"), Rules::default());
        let name_at = |millis| file.backup_path(Timestamp::from_millisecond(millis).unwrap());
        File::create(&file.path).unwrap();
        for millis in 0..NAMES_MAX {
            fs::hard_link(&file.path, name_at(millis).unwrap()).unwrap();
        }
        assert_eq!(name_at(0).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert!(!name_at(1).unwrap().exists());
    }
}
