//! A log line that is being built.

use std::backtrace::Backtrace;
use std::fmt;
use std::io::Write;
use std::panic::Location;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base::go;
use bytes::Bytes;
use serde::Serialize;

use super::output::{self, Entry};
use super::{Format, Level, encode, is_enabled, sample, zone};

/// Frames of a panic's stack that are logged.
const FRAMES_MAX: usize = 64;

/// The crates whose panics always stop the process, also when a request has called them.
const CORE_CRATES: [&str; 6] = ["raft", "storage", "store", "node", "worker", "member"];

/// The exit code after a panic, as of Go's programs.
const PANIC_CODE: i32 = 2;

/// A line that is being made. Nothing is written until [`Line::emit`].
#[must_use]
pub struct Line {
    level: Level,
    format: Format,
    /// Empty when the line is not written.
    bytes: Vec<u8>,
    has_fields: bool,
    /// The directory in `caller`.
    package: String,
    stack: String,
}

/// A line of some level.
#[track_caller]
pub fn line(level: Level, msg: &str) -> Line {
    Line::new(level, msg, Location::caller())
}

/// A line of a part that has a name in etcd's logs.
#[track_caller]
pub fn named(logger: &str, level: Level, msg: &str) -> Line {
    Line::new_named(logger, level, msg, Location::caller())
}

/// A line of level debug.
#[track_caller]
pub fn debug(msg: &str) -> Line {
    Line::new(Level::Debug, msg, Location::caller())
}

/// A line of level info.
#[track_caller]
pub fn info(msg: &str) -> Line {
    Line::new(Level::Info, msg, Location::caller())
}

/// A line of level warn.
#[track_caller]
pub fn warn(msg: &str) -> Line {
    Line::new(Level::Warn, msg, Location::caller())
}

/// A line of level error.
#[track_caller]
pub fn error(msg: &str) -> Line {
    Line::new(Level::Error, msg, Location::caller())
}

/// The last line of a process that cannot go on; the caller ends it.
#[track_caller]
pub fn fatal(msg: &str) -> Line {
    Line::new(Level::Fatal, msg, Location::caller())
}

/// Installs the panic hook. A panic in code that serves one connection is logged, and unwinds to
/// [`net::contain`]. Any other panic exits the process after one line, because the state that it
/// left behind cannot be trusted.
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
    let name = file.rsplit_once("crates/").and_then(|(_, rest)| rest.split_once('/'));
    name.is_some_and(|(name, _)| CORE_CRATES.contains(&name))
}

/// The line of a panic, with its location and its stack.
fn with_stack(level: Level, msg: &str, at: &Location<'_>) -> Line {
    let mut line = Line::new(level, msg, at);
    if !line.bytes.is_empty() {
        let frames = frames(&Backtrace::force_capture().to_string());
        if !frames.is_empty() {
            line.stack = frames;
        }
    }
    line
}

impl Line {
    /// A line of this moment; nothing where its level is not written.
    pub fn new(level: Level, msg: &str, at: &Location<'_>) -> Self {
        Self::new_named("", level, msg, at)
    }

    fn new_named(logger: &str, level: Level, msg: &str, at: &Location<'_>) -> Self {
        if !is_enabled(level) || !sample::admits(level, msg) {
            return Self::begin(Format::Json, level, None, msg, at);
        }
        Self::begin_named(logger, Format::now(), level, Some(SystemTime::now()), msg, at)
    }

    /// A line of that time; without one, nothing.
    pub(super) fn begin(
        format: Format,
        level: Level,
        now: Option<SystemTime>,
        msg: &str,
        at: &Location<'_>,
    ) -> Self {
        Self::begin_named("", format, level, now, msg, at)
    }

    fn begin_named(
        logger: &str,
        format: Format,
        level: Level,
        now: Option<SystemTime>,
        msg: &str,
        at: &Location<'_>,
    ) -> Self {
        let (bytes, package, stack) = Default::default();
        let mut line = Self { level, format, bytes, has_fields: false, package, stack };
        let Some(now) = now else { return line };
        line.bytes.reserve(256);
        let location = go::short_file(at.file());
        let (time, level, number) = (Timestamp(now), level.text(), at.line());
        let to = &mut line.bytes;
        let logger = match (logger, format) {
            ("", _) => String::new(),
            (_, Format::Json) => format!(",\"logger\":\"{logger}\""),
            (_, Format::Console) => format!("{logger}\t"),
        };
        // Writing to memory cannot fail.
        drop(match format {
            Format::Json => {
                write!(
                    to,
                    "{{\"level\":\"{level}\",\"ts\":\"{time}\"{logger},\"caller\":\"{location}:{number}\""
                )
            }
            Format::Console => write!(to, "{time}\t{level}\t{logger}{location}:{number}\t{msg}"),
        });
        if format == Format::Json {
            to.extend_from_slice(b",\"msg\":");
            encode::put(to, msg, false);
        }
        if line.level >= Level::Error {
            let module = location.trim_end_matches(".rs").replace('/', "::");
            line.stack = format!("{module}\n\t{}:{number}", at.file());
        }
        line.package = location.rsplit_once('/').map_or("", |(directory, _)| directory).to_owned();
        line
    }

    /// Adds a field.
    pub fn field<T: Serialize + ?Sized>(mut self, name: &str, value: &T) -> Self {
        if self.bytes.is_empty() {
            return self;
        }
        let is_first = !std::mem::replace(&mut self.has_fields, true);
        let is_spaced = self.format == Format::Console;
        let separator: &[u8] = match (self.format, is_first) {
            (Format::Json, _) => b",",
            (Format::Console, true) => b"\t{",
            (Format::Console, false) => b", ",
        };
        self.bytes.extend_from_slice(separator);
        encode::put(&mut self.bytes, name, is_spaced);
        self.bytes.extend_from_slice(if is_spaced { b": " } else { b":" });
        encode::put(&mut self.bytes, value, is_spaced);
        self
    }

    /// Adds a field that is shown by its text.
    pub fn text(self, name: &str, value: &dyn fmt::Display) -> Self {
        if self.bytes.is_empty() { self } else { self.field(name, &value.to_string()) }
    }

    /// Adds a duration, as Go prints it.
    pub fn duration(self, name: &str, value: Duration) -> Self {
        if self.bytes.is_empty() {
            return self;
        }
        self.field(name, &go::format_duration(value))
    }

    /// Adds a time.
    pub fn time(self, name: &str, value: SystemTime) -> Self {
        self.text(name, &Timestamp(value))
    }

    /// Adds a list of texts.
    pub fn texts<T: fmt::Display>(self, name: &str, values: &[T]) -> Self {
        let texts: Vec<_> = values.iter().map(ToString::to_string).collect();
        self.field(name, &texts)
    }

    /// The line as it is written; nothing when it is not.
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
            Format::Console => {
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

    /// Hands the line to the outputs.
    pub fn emit(self) {
        if let Some(entry) = self.finish() {
            output::emit(&entry);
        }
    }
}

/// `2006-01-02T15:04:05.999999Z`, or with `+0200` where the machine is not in UTC.
struct Timestamp(SystemTime);

impl fmt::Display for Timestamp {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let since = self.0.duration_since(UNIX_EPOCH).unwrap_or_default();
        to.write_str(&go::timestamp(since, zone::local(since.as_secs()).1))
    }
}

/// The frames of our own code in a printed stack, as Go prints them: a function, and on the next
/// line its location.
fn frames(printed: &str) -> String {
    let mut shown: Vec<String> = Vec::new();
    let mut function = "";
    for line in printed.lines().map(str::trim) {
        match line.strip_prefix("at ") {
            Some(at) if at.contains("crates/") && !at.contains("/src/log/") => {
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

    /// Runs again as a child process, because a panic hook is process-wide.
    #[test]
    fn only_a_panic_outside_a_request_exits_the_process() {
        const IS_CHILD: &str = "QUORATE_TEST_PANICS";
        if std::env::var_os(IS_CHILD).is_some() {
            crate::log::start();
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
        assert!(is_in_core("crates/store/src/watch/hub.rs"));
        assert!(is_in_core("/src/crates/quorate/crates/raft/src/log.rs"));
        assert!(!is_in_core("crates/server/src/core.rs"));
        assert!(!is_in_core("http-1.5.0/src/header/map.rs"));
    }

    #[test]
    fn a_stack_has_our_own_frames() {
        let printed = "   0: server::log::line::panic\n             at ./crates/server/src/log/line.rs:7:5\n   \
                       1: server::run::serve\n             at ./crates/server/src/run.rs:30:9\n   \
                       2: core::ops::call\n             at /rustc/x/core/ops.rs:2:1\n   3: _start\n";
        assert_eq!(frames(printed), "server::run::serve\n\t./crates/server/src/run.rs:30");
    }
}
