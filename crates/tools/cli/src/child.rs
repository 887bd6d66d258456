//! Starts child processes, and describes their failures with Go's error texts.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitStatus};

use base::go;

use crate::command::Arg;

/// Go's names of the signals 1 to 15.
const SIGNALS: [&str; 15] = [
    "hangup",
    "interrupt",
    "quit",
    "illegal instruction",
    "trace/breakpoint trap",
    "aborted",
    "bus error",
    "floating point exception",
    "killed",
    "user defined signal 1",
    "segmentation fault",
    "user defined signal 2",
    "broken pipe",
    "alarm clock",
    "terminated",
];

/// Prepares a child process. `words` are the program and its arguments, and must not be empty.
pub fn command(words: &[Arg]) -> Command {
    let mut command = Command::new(OsStr::from_bytes(&words[0]));
    command.args(words[1..].iter().map(|word| OsStr::from_bytes(word)));
    command
}

/// Describes why the program `name` could not be started.
pub fn start_reason(name: &Arg, error: &std::io::Error) -> String {
    if name.contains(&b'/') || error.kind() != std::io::ErrorKind::NotFound {
        let name = String::from_utf8_lossy(name);
        format!("fork/exec {name}: {}", go::error_text(error))
    } else {
        format!("exec: {}: executable file not found in $PATH", go::quote(name))
    }
}

/// Describes the exit status of a program that failed.
pub fn exit_reason(status: ExitStatus) -> String {
    if let Some(code) = status.code() {
        return format!("exit status {code}");
    }
    let number = status.signal().unwrap_or_default();
    let name = usize::try_from(number - 1).ok().and_then(|at| SIGNALS.get(at));
    let name = name.map_or_else(|| format!("signal {number}"), |name| (*name).to_owned());
    let core = if status.core_dumped() { " (core dumped)" } else { "" };
    format!("signal: {name}{core}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_program_is_called_missing() {
        let reason = |errno: rustix::io::Errno| start_reason(&b"touch".to_vec(), &errno.into());
        assert!(reason(rustix::io::Errno::NOENT).ends_with("not found in $PATH"));
        assert_eq!(reason(rustix::io::Errno::TOOBIG), "fork/exec touch: argument list too long");
    }

    #[test]
    fn exit_statuses_have_the_text_of_go() {
        for (status, text) in [
            (7 << 8, "exit status 7"),
            (9, "signal: killed"),
            (13, "signal: broken pipe"),
            (11 | 0x80, "signal: segmentation fault (core dumped)"),
            (40, "signal: signal 40"),
        ] {
            assert_eq!(exit_reason(ExitStatus::from_raw(status)), text);
        }
    }
}
