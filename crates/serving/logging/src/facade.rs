//! Passes log lines to the `log` crate, for a program that embeds the server.

use std::io;
use std::sync::atomic::Ordering;

use crate::{Entry, FORMAT, Format, Level, Sink, output};

/// Sends all further lines to the program's logger of the `log` crate instead of standard error.
/// A subscriber of `tracing` receives them through `tracing-log`, which its `init` installs.
///
/// The target is `quorate`. The text is the message, followed by its fields as JSON. The logger
/// runs on a thread of its own, so that it cannot delay a member.
pub fn forward_log() {
    FORMAT.store(Format::Message as u8, Ordering::Relaxed);
    output::replace(vec![Box::new(Facade)]);
}

struct Facade;

impl Sink for Facade {
    fn write(&mut self, entry: &Entry) -> io::Result<()> {
        let level = match entry.level {
            Level::Debug => log::Level::Debug,
            Level::Info => log::Level::Info,
            Level::Warn => log::Level::Warn,
            Level::Error | Level::Dpanic | Level::Panic | Level::Fatal => log::Level::Error,
        };
        log::log!(target: "quorate", level, "{}", String::from_utf8_lossy(&entry.bytes).trim_end());
        Ok(())
    }
}
