//! Builds and encodes a log line.

use std::backtrace::Backtrace;
use std::fmt;
use std::io::Write;
use std::panic::Location;
use std::time::{Duration, SystemTime};

use base::go;
use base::time::Timestamp;
use bytes::Bytes;
use serde::Serialize;

use super::output::{self, Entry};
use super::trouble::Draft;
use super::{Format, Level, encode, is_enabled, sample, zone};

/// The maximum number of stack frames that are logged for a panic.
const FRAMES_MAX: usize = 64;

/// The crates in which a panic always stops the process, even while serving a request.
const CORE_CRATES: [&str; 6] = ["raft", "storage", "store", "node", "worker", "member"];

/// The exit code after a panic, the same as for Go programs.
const PANIC_CODE: i32 = 2;

/// A log line under construction. Nothing is written until [`Line::emit`] is called.
#[must_use]
pub struct Line {
    level: Level,
    format: Format,
    /// The encoded line so far. It is empty if the line was filtered out by level or sampling.
    bytes: Vec<u8>,
    has_fields: bool,
    /// The directory part of `caller`, which the journal receives as `PACKAGE`.
    package: String,
    stack: String,
    /// The copy for the record of recent trouble, if the line is a warning or an error.
    draft: Option<Draft>,
}

/// Starts a log line at the given level.
#[track_caller]
pub fn line(level: Level, msg: &str) -> Line {
    named("", level, msg)
}

/// Starts a log line with a `logger` name, which etcd sets for components such as raft.
#[track_caller]
pub fn named(logger: &str, level: Level, msg: &str) -> Line {
    Line::new(logger, level, msg, Location::caller())
}

/// Starts a log line at level debug.
#[track_caller]
pub fn debug(msg: &str) -> Line {
    line(Level::Debug, msg)
}

/// Starts a log line at level info.
#[track_caller]
pub fn info(msg: &str) -> Line {
    line(Level::Info, msg)
}

/// Starts a log line at level warn.
#[track_caller]
pub fn warn(msg: &str) -> Line {
    line(Level::Warn, msg)
}

/// Starts a log line at level error.
#[track_caller]
pub fn error(msg: &str) -> Line {
    line(Level::Error, msg)
}

/// Starts the final log line of a process that cannot continue. The caller must exit afterwards.
#[track_caller]
pub fn fatal(msg: &str) -> Line {
    line(Level::Fatal, msg)
}

/// Starts a log line of a command-line tool, in the console format of etcdutl. The line is never
/// filtered or sampled. Unless [`super::start`] was called, emitting it writes directly to stderr.
#[track_caller]
pub fn tool(level: Level, msg: &str) -> Line {
    Line::begin("", Format::Tool, level, Timestamp::now(), msg, Location::caller())
}

/// Installs the panic hook. A panic in code that serves a single connection is logged, and unwinds
/// to [`net::contain`]. Any other panic is logged and exits the process, because shared state may
/// be inconsistent.
pub(super) fn install_panic_hook() {
    std::panic::set_hook(Box::new(|info| {
        let text = info.payload_as_str().unwrap_or("panic");
        let thread = std::thread::current();
        let thread = thread.name().unwrap_or("unnamed");
        let at = info.location().unwrap_or(Location::caller());
        if net::contain::is_contained() && !is_in_core(at.file()) {
            let line = with_stack(Level::Error, "panic while serving a request", at);
            line.field("error", text).field("thread", thread).emit();
            return;
        }
        with_stack(Level::Panic, text, at).field("thread", thread).emit();
        std::process::exit(PANIC_CODE);
    }));
}

/// Whether a source file belongs to the member's core, which all requests share.
fn is_in_core(file: &str) -> bool {
    let name = file.rsplit_once("crates/").and_then(|(_, rest)| rest.split('/').nth(1));
    name.is_some_and(|name| CORE_CRATES.contains(&name))
}

/// Starts the log line for a panic, with its source location and stack trace.
fn with_stack(level: Level, msg: &str, at: &Location<'_>) -> Line {
    let mut line = Line::new("", level, msg, at);
    if !line.bytes.is_empty() {
        let frames = frames(&Backtrace::force_capture().to_string());
        if !frames.is_empty() {
            line.stack = frames;
        }
    }
    line
}

impl Line {
    /// Starts a line with the current time, or a line that reaches no output if the log level or
    /// the sampling filters it out.
    fn new(logger: &str, level: Level, msg: &str, at: &Location<'_>) -> Self {
        let (is_logged, draft) = (is_enabled(level), Draft::new(level, msg, at));
        if (!is_logged && draft.is_none()) || !sample::admits(level, msg) {
            return Self {
                draft: draft.map(Draft::count_only),
                ..Self::empty(Format::Json, level)
            };
        }
        let line = match is_logged {
            true => Self::begin(logger, Format::current(), level, Timestamp::now(), msg, at),
            false => Self::empty(Format::Json, level),
        };
        Self { draft, ..line }
    }

    fn empty(format: Format, level: Level) -> Self {
        let (bytes, package, stack) = Default::default();
        Self { level, format, bytes, has_fields: false, package, stack, draft: None }
    }

    /// Whether neither an output nor the record needs the fields.
    fn ignores_fields(&self) -> bool {
        self.bytes.is_empty() && !self.draft.as_ref().is_some_and(Draft::wants_fields)
    }

    /// Encodes the part of a line that precedes its fields. An empty `logger` is omitted.
    pub(super) fn begin(
        logger: &str,
        format: Format,
        level: Level,
        now: Timestamp,
        msg: &str,
        at: &Location<'_>,
    ) -> Self {
        let mut line = Self::empty(format, level);
        let (file, number, level) = (go::short_file(at.file()), at.line(), level.text());
        let time =
            if format == Format::Tool { format!("{now:.0}") } else { zone::format_local(now) };
        let to = &mut line.bytes;
        to.reserve(256);
        // Writing to a `Vec` cannot fail.
        if format == Format::Json {
            drop(write!(to, r#"{{"level":"{level}","ts":"{time}","#));
            if !logger.is_empty() {
                drop(write!(to, r#""logger":"{logger}","#));
            }
            drop(write!(to, r#""caller":"{file}:{number}","msg":"#));
            encode::put(to, msg, false);
        } else if format == Format::Message {
            to.extend_from_slice(msg.as_bytes());
        } else {
            let tab = if logger.is_empty() { "" } else { "\t" };
            drop(write!(to, "{time}\t{level}\t{logger}{tab}{file}:{number}\t{msg}"));
        }
        if line.level >= Level::Error && matches!(format, Format::Json | Format::Console) {
            let module = file.trim_end_matches(".rs").replace('/', "::");
            line.stack = format!("{module}\n\t{}:{number}", at.file());
        }
        line.package = file.rsplit_once('/').map_or("", |(directory, _)| directory).to_owned();
        line
    }

    /// Adds a field, with its value encoded as JSON.
    pub fn field<T: Serialize + ?Sized>(mut self, name: &str, value: &T) -> Self {
        if let Some(draft) = &mut self.draft {
            draft.add(name, value);
        }
        if self.bytes.is_empty() {
            return self;
        }
        let is_first = !std::mem::replace(&mut self.has_fields, true);
        let is_spaced = self.format != Format::Json;
        let separator: &[u8] = match (self.format, is_first) {
            (Format::Json, _) => b",",
            (_, true) => b"\t{",
            (_, false) => b", ",
        };
        self.bytes.extend_from_slice(separator);
        encode::put(&mut self.bytes, name, is_spaced);
        self.bytes.extend_from_slice(if is_spaced { b": " } else { b":" });
        encode::put(&mut self.bytes, value, is_spaced);
        self
    }

    /// Adds a string field from a value's `Display` output.
    pub fn text(self, name: &str, value: &dyn fmt::Display) -> Self {
        if self.ignores_fields() { self } else { self.field(name, &value.to_string()) }
    }

    /// Adds a duration field in Go's format, such as `1.5s`.
    pub fn duration(self, name: &str, value: Duration) -> Self {
        if self.ignores_fields() {
            return self;
        }
        self.field(name, &go::format_duration(value))
    }

    /// Adds a timestamp field in the format of the line's `ts`.
    pub fn time(self, name: &str, value: SystemTime) -> Self {
        self.field(name, &zone::format_local(Timestamp::try_from(value).unwrap_or_default()))
    }

    /// Adds a field with a list of strings, from each value's `Display` output.
    pub fn texts<T: fmt::Display>(self, name: &str, values: &[T]) -> Self {
        let texts: Vec<_> = values.iter().map(ToString::to_string).collect();
        self.field(name, &texts)
    }

    /// Returns the encoded line, or `None` if the line was filtered out.
    pub fn finish(mut self) -> Option<Entry> {
        if self.bytes.is_empty() {
            return None;
        }
        match self.format {
            Format::Json => {
                if !self.stack.is_empty() {
                    self.bytes.extend_from_slice(b",\"stacktrace\":");
                    encode::put(&mut self.bytes, &self.stack, false);
                }
                self.bytes.push(b'}');
            }
            Format::Console | Format::Tool | Format::Message => {
                if self.has_fields {
                    self.bytes.push(b'}');
                }
                if !self.stack.is_empty() {
                    self.bytes.push(b'\n');
                    self.bytes.extend_from_slice(self.stack.as_bytes());
                }
            }
        }
        self.bytes.push(b'\n');
        let (level, package) = (self.level, self.package);
        Some(Entry { level, package: package.into(), bytes: Bytes::from(self.bytes) })
    }

    /// Adds a warning or an error to the record of recent trouble.
    pub(super) fn record(&mut self) {
        if let Some(draft) = self.draft.take() {
            draft.record();
        }
    }

    /// Sends the line to all log outputs and, if it is a warning or an error, to the record.
    pub fn emit(mut self) {
        self.record();
        if let Some(entry) = self.finish() {
            output::emit(&entry);
        }
    }
}

/// Extracts the frames of Quorate's own code from a printed backtrace. Formats each frame as Go
/// does: the function name, and its location on the next line.
fn frames(printed: &str) -> String {
    let mut shown: Vec<String> = Vec::new();
    let mut function = "";
    for line in printed.lines().map(str::trim) {
        match line.strip_prefix("at ") {
            Some(at) if at.contains("crates/") && !at.contains("/logging/src/") => {
                let location = at.rsplit_once(':').map_or(at, |(location, _column)| location);
                shown.push(format!("{function}\n\t{location}"));
            }
            Some(_) => {}
            None => function = line.split_once(": ").map_or(line, |(_number, name)| name),
        }
    }
    shown.truncate(FRAMES_MAX);
    shown.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The test re-runs itself as a child process, because a panic hook applies to the entire
    /// process.
    #[test]
    fn only_a_panic_outside_a_request_exits_the_process() {
        const IS_CHILD: &str = "QUORATE_TEST_PANICS";
        if std::env::var_os(IS_CHILD).is_some() {
            crate::start();
            assert_eq!(net::contain::call(|| panic!("in a request")), None::<()>);
            panic!("elsewhere");
        }
        let name = std::thread::current().name().expect("the test's name").to_owned();
        let mut child = std::process::Command::new(std::env::current_exe().expect("a path"));
        let output = child.args(["--exact", &name]).env(IS_CHILD, "1").output().expect("it runs");
        let log = String::from_utf8_lossy(&output.stderr);
        let parse = |line| serde_json::from_str::<serde_json::Value>(line).expect("JSON");
        let lines: Vec<_> = log.lines().map(parse).collect();
        let shown: Vec<_> = lines.iter().map(|it| [&it["level"], &it["msg"]]).collect();
        assert_eq!(shown, [["error", "panic while serving a request"], ["panic", "elsewhere"]]);
        assert_eq!(lines[0]["error"], "in a request");
        assert_eq!(output.status.code(), Some(PANIC_CODE));
    }

    #[test]
    fn the_core_is_recognized_by_its_source_files() {
        assert!(is_in_core("crates/core/store/src/watch/hub.rs"));
        assert!(is_in_core("/src/crates/quorate/crates/core/raft/src/log.rs"));
        assert!(!is_in_core("crates/server/src/core.rs"));
        assert!(!is_in_core("http-1.5.0/src/header/map.rs"));
    }

    #[test]
    fn a_stack_has_our_own_frames() {
        let printed = "   0: logging::line::panic\n             at ./crates/serving/logging/src/line.rs:7:5\n   \
                       1: server::run::serve\n             at ./crates/server/src/run.rs:30:9\n   \
                       2: core::ops::call\n             at /rustc/x/core/ops.rs:2:1\n   3: _start\n";
        assert_eq!(frames(printed), "server::run::serve\n\t./crates/server/src/run.rs:30");
    }
}
