//! Prompts for a password, without echo if stdin is a terminal.
//!
//! *Invariants.* The terminal's settings are restored before anything else happens, even if the
//! user interrupts or one of `FATAL_SIGNALS` arrives. The handling of these signals before and
//! after the prompt is unchanged.
//!
//! *Contract.* `speakeasy` as etcdctl v3.7 uses it. The prompt and a newline go to stdout, one line
//! is read from stdin, and a login removes the white space around it. A signal has the same effect
//! as Ctrl-C. Without a terminal etcdctl also prints an error from `stty`; this module does not.

use std::io::{self, Read};
use std::os::fd::AsFd as _;

use base::go;
use nix::sys::signal::Signal;
use platform::BlockedSignals;
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr,
};

use crate::command::utf8;
use crate::failure::{self, Failure, Outcome};

/// A longer line is rejected.
const PASSWORD_BYTES_MAX: usize = 64 << 10;
/// The exit code when Ctrl-C or a signal interrupts the prompt.
const INTERRUPTED: u8 = 255;
/// The signals that would otherwise kill the process while terminal echo is off.
const FATAL_SIGNALS: [Signal; 4] =
    [Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT, Signal::SIGTERM];
/// Ctrl-C and Ctrl-\, which interrupt the prompt.
const INTERRUPTS: [u8; 2] = [3, 28];
/// Ctrl-Z, which is ignored, because suspending the process would leave echo turned off.
const SUSPEND: u8 = 26;

/// Prompts for a password of the v2 API, which is taken literally.
pub fn prompt(prompt: &str) -> Outcome<String> {
    Ok(utf8(&read(prompt)?).map_err(as_login_failure)?.trim().to_owned())
}

/// Prompts for the password to log in with. If the line has white space around it or the byte order
/// mark of UTF-8, the second result is the entire line, which may be the password too.
pub fn prompt_for_login(prompt: &str) -> Outcome<(String, Option<String>)> {
    let line = read(prompt)?;
    let shown = decode(&line).map_err(as_login_failure)?.trim().to_owned();
    let literal = std::str::from_utf8(&line).ok().map(without_line_end).filter(|it| *it != shown);
    Ok((shown, literal.map(str::to_owned)))
}

fn as_login_failure(failure: Failure) -> Failure {
    Failure { code: failure::BAD_CONNECTION, ..failure }
}

/// Decodes the first line of stdin, which may come from a file that a Windows tool has saved.
pub fn decode(line: &[u8]) -> Outcome<String> {
    platform::text::decode(line)
        .map_err(|cause| failure::fail(format!("the password has {cause}; give it as UTF-8")))
}

/// The password that `line` sets. White space around it is rejected, because a prompt for the login
/// removes that.
pub fn to_set(line: &str) -> Outcome<String> {
    let password = without_line_end(line);
    if password != password.trim() {
        return Err(failure::bad_args("the password starts or ends with white space; remove that"));
    }
    Ok(password.to_owned())
}

fn without_line_end(line: &str) -> &str {
    line.trim_end_matches(['\r', '\n'])
}

/// Fails if stdin has more text after the line of a new password, which may be a part of it.
pub fn reject_more_lines() -> Outcome {
    if crate::output::has_more_input()? {
        return Err(failure::bad_args("stdin has several lines; put the password on one line"));
    }
    Ok(())
}

/// Reads the first line of stdin with its line feed, without a prompt.
pub fn first_line() -> Outcome<Vec<u8>> {
    raw_line(Unbuffered).map_err(failed)
}

fn failed(error: io::Error) -> Failure {
    failure::fail(format!("failed during password entry: {}", go::error_text(&error)))
}

/// Shows the prompt and reads a line from stdin.
pub fn read(prompt: &str) -> Outcome<Vec<u8>> {
    let read = match tcgetattr(io::stdin()) {
        Ok(before) => {
            // A signal handler is not used, because the previous action could not be restored.
            // Blocking the signals on this thread is enough: a command starts other threads only
            // when it connects, which is after all prompts.
            let signals =
                BlockedSignals::new(&FATAL_SIGNALS.into_iter().collect()).map_err(failed)?;
            // Turn echo off before showing the prompt, so that no typed character is echoed.
            disable_echo(&before).map_err(failed)?;
            let read = show(prompt).map(|()| raw_line(Typed(&signals)));
            tcsetattr(io::stdin(), OptionalActions::Now, &before)
                .map_err(|error| failed(error.into()))?;
            read
        }
        Err(_) => show(prompt).map(|()| raw_line(Unbuffered)),
    };
    match read? {
        Ok(password) => show("\n").map(|()| password),
        Err(error) if error.kind() == io::ErrorKind::Interrupted => {
            Err(Failure::silent(INTERRUPTED))
        }
        Err(error) => show("\n").and_then(|()| Err(failed(error))),
    }
}

fn show(text: &str) -> Outcome {
    crate::output::print(text.as_bytes()).map_err(|_| Failure::silent(failure::ERROR))
}

/// Turns off echo. The terminal edits the line, and [`INTERRUPTS`] end it instead of sending
/// signals.
fn disable_echo(before: &Termios) -> io::Result<()> {
    let mut silent = before.clone();
    silent.local_modes.remove(LocalModes::ECHO | LocalModes::ECHONL | LocalModes::ISIG);
    silent.local_modes.insert(LocalModes::ICANON | LocalModes::IEXTEN);
    silent.special_codes[SpecialCodeIndex::VEOL] = INTERRUPTS[0];
    silent.special_codes[SpecialCodeIndex::VEOL2] = INTERRUPTS[1];
    Ok(tcsetattr(io::stdin(), OptionalActions::Flush, &silent)?)
}

/// Reads one line with its line feed. Reads byte by byte, because the command may need the rest of
/// stdin.
fn raw_line(mut stdin: impl Read) -> io::Result<Vec<u8>> {
    let (mut line, mut byte) = (Vec::new(), [0]);
    while !platform::text::ends_line(&line) && stdin.read(&mut byte)? > 0 {
        if line.len() >= PASSWORD_BYTES_MAX {
            let reason = format!("the line is longer than {PASSWORD_BYTES_MAX} bytes");
            return Err(io::Error::other(reason));
        }
        line.push(byte[0]);
    }
    Ok(line)
}

/// Reads stdin without buffering.
struct Unbuffered;

impl Read for Unbuffered {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(rustix::io::retry_on_intr(|| rustix::io::read(io::stdin(), &mut *buffer))?)
    }
}

/// Reads a terminal byte by byte, and fails with `Interrupted` when the user or a signal
/// interrupts.
struct Typed<'a>(&'a BlockedSignals);

impl Read for Typed<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while !self.0.arrives_before(io::stdin().as_fd())? {
            let count = Unbuffered.take(1).read(buffer)?;
            match buffer[..count] {
                [key] if INTERRUPTS.contains(&key) => break,
                [SUSPEND] => {}
                _ => return Ok(count),
            }
        }
        Err(io::ErrorKind::Interrupted.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_ends_at_the_line_feed_of_its_encoding() {
        // In UTF-16, each of these letters has a byte that is a line feed in UTF-8.
        let text = "\u{feff}\u{10a}\u{a05}\u{100}\r\nrest";
        let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
        let forms: [Vec<u8>; 3] = [text.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)];
        for bytes in forms {
            let line = raw_line(&bytes[..]).unwrap();
            assert_eq!(decode(&line), Ok("\u{10a}\u{a05}\u{100}\r\n".to_owned()));
        }
    }

    #[test]
    fn a_password_is_never_shortened() {
        let long = vec![b'x'; PASSWORD_BYTES_MAX + 1];
        assert!(raw_line(&long[..]).is_err());
        assert_eq!(to_set("two words\r\n"), Ok("two words".to_owned()));
        assert!(to_set(" before\n").is_err() && to_set("after\t\n").is_err());
    }
}
