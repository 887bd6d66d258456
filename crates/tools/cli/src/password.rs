//! Prompts for a password, without echo if stdin is a terminal.
//!
//! *Invariants.* The terminal's settings are restored before anything else happens, even if the
//! user interrupts or one of `FATAL_SIGNALS` arrives. The handling of these signals before and
//! after the prompt is unchanged.
//!
//! *Contract.* `speakeasy` as etcdctl v3.7 uses it. The prompt and a newline go to stdout, one line
//! is read from stdin, and surrounding whitespace is removed. A signal has the same effect as
//! Ctrl-C. Without a terminal etcdctl also prints an error from `stty`; this module does not.

use std::io::{self, Read};
use std::os::fd::AsFd as _;

use base::go;
use nix::sys::signal::Signal;
use platform::BlockedSignals;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

use crate::command::utf8;
use crate::failure::{self, Failure, Outcome};

/// A longer password is truncated to this length.
const PASSWORD_BYTES_MAX: usize = 64 << 10;
/// The exit code when Ctrl-C or a signal interrupts the prompt.
const INTERRUPTED: u8 = 255;
/// The signals that would otherwise kill the process while terminal echo is off.
const FATAL_SIGNALS: [Signal; 4] =
    [Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT, Signal::SIGTERM];

/// The meaning of a byte typed at the prompt.
#[derive(Debug, PartialEq, Eq)]
enum Key {
    Text(u8),
    Erase,
    EraseAll,
    End,
    Interrupt,
    /// A control key that is dropped instead of becoming part of the password.
    Ignored,
}

impl Key {
    fn of(byte: u8) -> Key {
        match byte {
            b'\n' | b'\r' | 4 => Key::End,
            3 | 28 => Key::Interrupt,
            // Ctrl-Z is ignored, because suspending the process would leave echo turned off.
            26 => Key::Ignored,
            8 | 0x7f => Key::Erase,
            21 => Key::EraseAll,
            text => Key::Text(text),
        }
    }
}

/// Prompts for the password to log in with.
pub fn prompt(prompt: &str) -> Outcome<String> {
    let text = utf8(&read(prompt)?);
    let text = text.map_err(|failure| Failure { code: failure::BAD_CONNECTION, ..failure })?;
    Ok(text.trim().to_owned())
}

/// Shows the prompt and reads a line from stdin.
pub fn read(prompt: &str) -> Outcome<Vec<u8>> {
    let failed = |error: io::Error| {
        let error = go::error_text(&error);
        Failure::new(failure::ERROR, format!("failed during password entry: {error}"))
    };
    let read = match tcgetattr(io::stdin()) {
        Ok(before) => {
            // A signal handler is not used, because the previous action could not be restored.
            // Blocking the signals on this thread is enough: a command starts other threads only
            // when it connects, which is after all prompts.
            let signals =
                BlockedSignals::new(&FATAL_SIGNALS.into_iter().collect()).map_err(failed)?;
            // Turn echo off before showing the prompt, so that no typed character is echoed.
            disable_echo(&before).map_err(failed)?;
            let read = show(prompt).map(|()| line(Interruptible(&signals), Key::of));
            tcsetattr(io::stdin(), OptionalActions::Now, &before)
                .map_err(|error| failed(error.into()))?;
            read
        }
        Err(_) => show(prompt).map(|()| {
            line(Unbuffered, |byte| if byte == b'\n' { Key::End } else { Key::Text(byte) })
        }),
    };
    match read? {
        Ok(Some(password)) => show("\n").map(|()| password),
        Ok(None) => Err(Failure::silent(INTERRUPTED)),
        Err(error) => show("\n").and_then(|()| Err(failed(error))),
    }
}

fn show(text: &str) -> Outcome {
    crate::output::print(text.as_bytes()).map_err(|_| Failure::silent(failure::ERROR))
}

/// Turns off echo, line buffering and the keys that send signals.
fn disable_echo(before: &Termios) -> io::Result<()> {
    let mut silent = before.clone();
    silent.local_modes.remove(LocalModes::ECHO | LocalModes::ICANON | LocalModes::ISIG);
    Ok(tcsetattr(io::stdin(), OptionalActions::Flush, &silent)?)
}

/// Reads one line, or returns `None` if the user or a signal interrupts. Reads byte by byte,
/// because the command may need the rest of stdin.
fn line(mut stdin: impl Read, key: impl Fn(u8) -> Key) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    let mut byte = [0];
    while line.len() < PASSWORD_BYTES_MAX {
        match stdin.read(&mut byte) {
            Ok(0) => break,
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(None),
            Err(error) => return Err(error),
        }
        match key(byte[0]) {
            Key::End => break,
            Key::Interrupt => return Ok(None),
            Key::Ignored => {}
            Key::Text(byte) => line.push(byte),
            Key::EraseAll => line.clear(),
            Key::Erase => {
                // Remove all bytes of the last UTF-8 character.
                while line.pop().is_some_and(|byte| byte & 0xc0 == 0x80) {}
            }
        }
    }
    Ok(Some(line))
}

/// Reads stdin without buffering.
struct Unbuffered;

impl Read for Unbuffered {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(rustix::io::retry_on_intr(|| rustix::io::read(io::stdin(), &mut *buffer))?)
    }
}

/// Reads stdin without buffering, and fails with `Interrupted` when a signal arrives.
struct Interruptible<'a>(&'a BlockedSignals);

impl Read for Interruptible<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.0.arrives_before(io::stdin().as_fd())? {
            return Err(io::ErrorKind::Interrupted.into());
        }
        Unbuffered.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_edit_what_is_typed() {
        for (byte, key) in [
            (b'a', Key::Text(b'a')),
            (b'\r', Key::End),
            (b'\n', Key::End),
            (4, Key::End),
            (3, Key::Interrupt),
            (26, Key::Ignored),
            (0x7f, Key::Erase),
            (21, Key::EraseAll),
        ] {
            assert_eq!(Key::of(byte), key);
        }
    }
}
