//! Accesses the standard streams, and defines the formats of `--write-out`.
//!
//! *Invariants.* Except through [`print_raw`], a terminal gets no control sequence, so a command
//! may print stored text as it is. A pipe or a file gets the exact bytes.

use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::sync::LazyLock;

use base::go;
use platform::text::for_terminal;

use crate::failure::{self, Failure, Outcome, bad_args};
use crate::flag::{Flag, Values};

/// More white space than this after the input of a command counts as further input.
const BLANK_BYTES_MAX: usize = 64 << 10;

/// A value of `--write-out`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Human-readable lines.
    Simple,
    /// One JSON object.
    Json,
    /// One `"Name" : value` line for each field.
    Fields,
    /// A table with borders.
    Table,
    /// The binary protobuf message, as the member sent it.
    Protobuf,
}

/// The names of all formats.
pub const FORMATS: [&str; 5] = ["fields", "json", "protobuf", "simple", "table"];

impl Format {
    /// The format that `--write-out` names.
    pub fn of(values: &Values) -> Outcome<Format> {
        Ok(match values.text("write-out") {
            "simple" => Format::Simple,
            "json" => Format::Json,
            "fields" => Format::Fields,
            "table" => Format::Table,
            "protobuf" => Format::Protobuf,
            _ => return Err(Failure::new(failure::BAD_FEATURE, "unsupported output format")),
        })
    }
}

/// `--write-out` for a command that prints only text or JSON.
pub const SIMPLE_OR_JSON: Flag = Flag::text("write-out", "simple", "Output format: simple or json")
    .short('w')
    .one_of(&["json", "simple"]);

/// Whether [`SIMPLE_OR_JSON`] selects JSON. Turns progress off for JSON.
pub fn wants_json(values: &Values) -> Outcome<bool> {
    match values.text(SIMPLE_OR_JSON.name) {
        "simple" => Ok(false),
        "json" => {
            crate::bar::disable();
            Ok(true)
        }
        other => Err(bad_args(format!("{other:?} is not an output format; use simple or json"))),
    }
}

/// Writes to stdout, with escapes if that is a terminal.
pub fn print(bytes: &[u8]) -> Outcome {
    static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());
    if *IS_TERMINAL { print_raw(for_terminal(bytes).as_bytes()) } else { print_raw(bytes) }
}

/// Writes to stdout without escapes, even if that is a terminal.
pub fn print_raw(bytes: &[u8]) -> Outcome {
    let mut stdout = io::stdout().lock();
    stdout.write_all(bytes).and_then(|()| stdout.flush()).map_err(|error| not_written(&error))
}

/// Collects many short texts for [`print()`], which costs a system call.
#[derive(Default)]
pub struct Buffered(Vec<u8>);

impl Buffered {
    const PIECE_BYTES: usize = 64 << 10;

    /// Prints `text` now or later.
    pub fn print(&mut self, text: impl AsRef<[u8]>) -> Outcome {
        self.0.extend_from_slice(text.as_ref());
        if self.0.len() >= Self::PIECE_BYTES {
            print(&self.0)?;
            self.0.clear();
        }
        Ok(())
    }

    /// Prints the rest.
    pub fn finish(self) -> Outcome {
        print(&self.0)
    }
}

/// Writes `line` and a newline to stdout.
pub fn print_line(line: impl std::fmt::Display) -> Outcome {
    print(format!("{line}\n").as_bytes())
}

/// Writes `line` and a newline to stderr.
pub fn report(line: impl std::fmt::Display) {
    report_text(&format!("{line}\n"));
}

/// Writes to stderr, with escapes if that is a terminal. A write error is ignored, because it
/// cannot be reported.
pub fn report_text(text: &str) {
    let escaped = io::stderr().is_terminal().then(|| for_terminal(text.as_bytes()));
    let _ = io::stderr().write_all(escaped.as_deref().unwrap_or(text).as_bytes());
}

/// Warns if other users may access a file with secrets that the command has written.
pub fn warn_unless_private(path: &std::path::Path) {
    if let Some(exposure) = platform::file::exposure(path, path) {
        report(format!("Warning: {exposure}"));
    }
}

/// Reads all of stdin.
pub fn read_stdin() -> Outcome<Vec<u8>> {
    let mut bytes = Vec::new();
    io::stdin().read_to_end(&mut bytes).map_err(|error| not_read(&error))?;
    Ok(bytes)
}

/// Whether stdin has more than white space left. A terminal is not read, because its input has no
/// end.
pub fn has_more_input() -> Outcome<bool> {
    if io::stdin().is_terminal() {
        return Ok(false);
    }
    for (count, byte) in io::stdin().lock().bytes().enumerate() {
        let byte = byte.map_err(|error| not_read(&error))?;
        // In UTF-16, a null byte accompanies each character of white space.
        if count >= BLANK_BYTES_MAX || !(byte.is_ascii_whitespace() || byte == 0) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn not_read(error: &io::Error) -> Failure {
    Failure::new(failure::ERROR, format!("read /dev/stdin: {}", go::error_text(error)))
}

/// Prints the version in the format of etcd's tool with the name `tool`.
pub fn print_version(tool: &str) -> Outcome {
    use base::etcd::{API_VERSION, VERSION};
    print(format!("{tool} version: {VERSION}\nAPI version: {API_VERSION}\n").as_bytes())
}

/// Converts a write error. A closed pipe fails silently; other errors, such as a full disk, are
/// reported.
fn not_written(error: &io::Error) -> Failure {
    if error.kind() == io::ErrorKind::BrokenPipe {
        return Failure::silent(failure::ERROR);
    }
    Failure::new(failure::ERROR, format!("write /dev/stdout: {}", go::error_text(error)))
}

/// The failure for a command that does not support the output format `format`.
pub fn unsupported(format: &str) -> Failure {
    Failure::new(failure::BAD_FEATURE, format!("{format} not supported as output format"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_reported_and_a_closed_pipe_is_not() {
        let text = |code| not_written(&io::Error::from_raw_os_error(code)).text;
        let (closed, full) = (rustix::io::Errno::PIPE, rustix::io::Errno::NOSPC);
        assert_eq!(text(closed.raw_os_error()), "");
        let expected = "Error: write /dev/stdout: no space left on device\n";
        assert_eq!(text(full.raw_os_error()), expected);
    }
}
