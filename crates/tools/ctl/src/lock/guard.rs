//! The guard: a second process of this binary that stops a program with all its descendants.
//!
//! ```text
//!  ctl lock ── pipe ──► guard ──► program ──► its children
//!              a byte: send SIGTERM to all
//!              closed: send SIGKILL to all       (the kernel closes it if ctl dies)
//! ```
//!
//! *Invariants.* The guard adopts orphans, and exits only when it has no descendant left. The
//! program stays in the process group of `ctl`, so that it can use the terminal.
//!
//! *Absent.* A process group for the program, which `timeout` and daemons would leave. Other
//! systems than Linux list no descendants, so only the program itself is stopped there.

use std::cell::RefCell;
use std::ffi::OsStr;
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::time::Duration;

use cli::child::{self, exit_reason, start_reason};
use cli::command::Arg;
use cli::failure::{Failure, Outcome, fail};
use cli::flag::{Flag, HIDDEN};
use cli::signals::{SignalKind, signal};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, setsid, wait};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;

use super::program;

/// How often SIGKILL is repeated, for processes that were started after the last listing.
const KILL_INTERVAL: Duration = Duration::from_millis(20);

/// The hidden flag that makes `lock` act as the guard.
pub(super) const FLAG: Flag = Flag::bool("guard", HIDDEN);

/// The end of the pipe that `ctl` holds. Dropping it kills the program.
pub(super) struct Guard(RefCell<Option<ChildStdin>>);

impl Guard {
    /// Starts the result of [`command`].
    pub(super) fn start(mut command: Command) -> Outcome<(Guard, Child)> {
        // If the guard is killed, `outcome` finds the program among this process's descendants.
        platform::adopt_orphans().map_err(not_started)?;
        let mut child = command.stdin(Stdio::piped()).spawn().map_err(not_started)?;
        Ok((Guard(RefCell::new(child.stdin.take())), child))
    }

    /// Has SIGTERM sent to the program and its descendants.
    pub(super) fn terminate(&self) {
        if let Some(pipe) = self.0.borrow_mut().as_mut() {
            let _exited = pipe.write_all(&[0]);
        }
    }

    /// Has the program and its descendants killed.
    pub(super) fn kill(&self) {
        self.0.take();
    }
}

/// Prepares a guard for the program and arguments in `words`.
pub(super) fn command(words: &[Arg]) -> Outcome<Command> {
    let own = platform::own_executable().map_err(not_started)?;
    let mut command = Command::new(own);
    // This name selects `ctl`, whatever the file is called. The flag comes first, so that a search
    // for "ctl lock" among the processes does not find the guard.
    command.arg0("etcdctl").args(["--guard=true", "lock", "--"]);
    command.args(words.iter().map(|word| OsStr::from_bytes(word)));
    Ok(command)
}

fn not_started(error: io::Error) -> Failure {
    fail(format!("cannot guard the program: {error}; on Linux, --stop-on-loss needs /proc"))
}

/// Passes on the exit status of the guard, which has already reported a failure of the program.
pub(super) fn outcome(status: ExitStatus) -> Outcome {
    if status.code().is_some() {
        return program::outcome(status).map_err(|failure| Failure::silent(failure.code));
    }
    signal_all(None, Signal::KILL);
    Err(fail(format!("the program was killed, because its guard died ({})", exit_reason(status))))
}

/// The guard's own work: runs the program, and obeys the pipe on stdin.
pub(super) async fn run(words: &[Arg]) -> Outcome {
    let name = words.first().ok_or_else(|| fail("the guard needs a program"))?;
    let orders = io::stdin().as_fd().try_clone_to_owned().and_then(pipe::Receiver::from_owned_fd);
    let mut orders = orders.map_err(not_started)?;
    let mut exits = signal(SignalKind::child()).map_err(not_started)?;
    // A service manager sends SIGTERM to every process. The guard must outlast the program.
    let _ignored = signal(SignalKind::terminate()).map_err(not_started)?;
    platform::adopt_orphans().map_err(not_started)?;
    let child = child::command(words).stdin(Stdio::null()).spawn();
    let id = Pid::from_child(&child.map_err(|error| fail(start_reason(name, &error)))?);
    // Escape the signals for the terminal's job. This fails only for the leader of a group.
    let _ = setsid();
    let (mut status, mut is_terminating, mut is_killing) = (None, false, false);
    // The wait fails when no child is left.
    while let Ok(exited) = wait(WaitOptions::NOHANG) {
        if let Some((child, exit)) = exited {
            status = status.or((child == id).then(|| ExitStatus::from_raw(exit.as_raw())));
            continue;
        }
        let running = status.is_none().then_some(id);
        if is_killing {
            signal_all(running, Signal::KILL);
        } else if running.is_none() && !std::mem::replace(&mut is_terminating, true) {
            // The program has left processes behind, and the lock is held until they have ended.
            signal_all(running, Signal::TERM);
        }
        tokio::select! {
            _ = exits.recv() => {}
            () = tokio::time::sleep(KILL_INTERVAL), if is_killing => {}
            order = orders.read_u8(), if !is_killing => match order {
                Ok(_) => {
                    is_terminating = true;
                    signal_all(running, Signal::TERM);
                }
                Err(_) => is_killing = true,
            },
        }
    }
    program::outcome(status.ok_or_else(|| fail("the program's exit status is unknown"))?)
}

/// Signals all descendants, or only `program` if the system does not list them.
fn signal_all(program: Option<Pid>, signal: Signal) {
    for id in platform::descendants().unwrap_or_else(|_| Vec::from_iter(program)) {
        // The process may have exited, or belong to another user.
        let _ = kill_process(id, signal);
    }
}
