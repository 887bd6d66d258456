//! Writes log lines in etcd's formats: the JSON and console encodings of Go's zap library.
//!
//! ```text
//!  line ─► level ─► sample ─► encoded once ─┬─► output: queue ─► thread ─► stderr
//!    │                                      ├─► output: queue ─► thread ─► a file, rotated
//!    │                                      └─► output: queue ─► thread ─► the journal
//!    └─► the record of recent trouble    if a queue is full, the line is dropped and counted
//! ```
//!
//! *Invariants.*
//! 1. A JSON line is an object with non-empty `level`, `ts`, `caller` and `msg` in this order,
//!    followed by the fields and, at level error and above, by `stacktrace`.
//! 2. Logging never blocks a server on a disk, a pipe or a terminal. The only exception is the
//!    final line of a process, which waits for at most `output::FLUSH_MAX`.
//! 3. An output that blocks or fails neither delays other outputs nor stops the member.
//!
//! *Absent.* Full stack traces below level panic, because capturing one costs more than the line
//! itself.
//!
//! *Contract.* The output of `client/pkg/logutil` and `server/embed/config_logging.go` of etcd
//! v3.7, with zap v1.27 and lumberjack v2.2.

mod encode;
mod facade;
mod journal;
mod line;
mod output;
mod rotation;
mod sample;
mod setup;
mod sink;
#[cfg(test)]
mod tests;
mod throttle;
mod trouble;
mod zone;

use std::sync::atomic::{AtomicU8, Ordering};

pub use facade::forward_log;
pub use line::{Line, debug, error, fatal, info, line, named, tool, warn};
pub use output::{Entry, Output, Overflow, flush, start};
pub use rotation::kind;
pub use setup::{Settings, check, check_directories, configure, rotated};
pub use sink::Sink;
pub use throttle::Throttle;
pub use trouble::{recent_trouble, truncate};
pub use zone::{local_time, read_zone};

/// The severity of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Details for debugging.
    Debug,
    /// Normal operation.
    Info,
    /// An unexpected event that the process can handle.
    Warn,
    /// A failure that needs an operator's attention.
    Error,
    /// zap's "panic in development" level. It is accepted as a value of `--log-level`.
    Dpanic,
    /// A panic. The process exits after this line.
    Panic,
    /// An unrecoverable error. The process exits after this line.
    Fatal,
}

impl Level {
    /// Parses the value of `--log-level`.
    pub fn parse(text: &str) -> Option<Self> {
        Some(match text.to_ascii_lowercase().as_str() {
            "debug" => Self::Debug,
            "info" | "" => Self::Info,
            "warn" | "warning" => Self::Warn,
            "error" => Self::Error,
            "dpanic" => Self::Dpanic,
            "panic" => Self::Panic,
            "fatal" => Self::Fatal,
            _ => return None,
        })
    }

    const fn text(self) -> &'static str {
        match self {
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Error => "error",
            Self::Dpanic => "dpanic",
            Self::Panic => "panic",
            Self::Fatal => "fatal",
        }
    }
}

/// The encoding of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    Json,
    Console,
    /// The console format of etcdutl, with times in whole seconds of UTC and no stack traces.
    Tool,
    /// Only the message and the fields, for a logger that adds the time and the level.
    Message,
}

impl Format {
    /// Parses the value of `--log-format`.
    fn parse(text: &str) -> Option<Self> {
        match text {
            "json" | "" => Some(Self::Json),
            "console" => Some(Self::Console),
            _ => None,
        }
    }

    fn current() -> Self {
        let current = FORMAT.load(Ordering::Relaxed);
        [Self::Console, Self::Message]
            .into_iter()
            .find(|it| *it as u8 == current)
            .unwrap_or(Self::Json)
    }
}

static LEVEL: AtomicU8 = AtomicU8::new(Level::Info as u8);
static FORMAT: AtomicU8 = AtomicU8::new(Format::Json as u8);

/// Sets the minimum level of the lines that are logged.
pub fn set_level(level: Level) {
    LEVEL.store(level as u8, Ordering::Relaxed);
}

/// Returns whether lines of this level are logged.
pub fn is_enabled(level: Level) -> bool {
    level as u8 >= LEVEL.load(Ordering::Relaxed)
}
