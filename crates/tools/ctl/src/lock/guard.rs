//! The guard: a second process of this binary that stops a program with all its descendants.
//!
//! ```text
//!  ctl lock ── pipe ──► guard ──► program ──► its children
//!              a byte: a notice, which can cause SIGTERM
//!              closed: send SIGKILL to all       (the kernel closes it if ctl dies)
//! ```
//!
//! *Invariants.* The guard adopts orphans, and exits only when it has no descendant left, or when
//! [`Leftovers::Spare`] applies. The program stays in the process group of `ctl`, so that it can
//! use the terminal.
//!
//! *Absent.* A process group for the program, which `timeout` and daemons would leave. Only
//! Linux's `/proc` lists descendants. Without it, only the program itself is stopped.

use std::cell::RefCell;
use std::ffi::OsStr;
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::time::Duration;

use cli::child::{self, exit_reason, start_reason};
use cli::command::{Arg, Call};
use cli::failure::{Failure, Outcome, fail};
use cli::flag::{Flag, HIDDEN};
use cli::signals::{SignalKind, signal};
use rustix::process::{Pid, Signal, getpid, setsid};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tokio::time::{Instant, sleep_until};

use super::family::{Family, adopt_orphans, signal_each};
use super::{STOP_ON_LOSS, program};

/// How long the processes that the program leaves behind may run before they get SIGTERM.
const LEFTOVER_GRACE: Duration = Duration::from_secs(10);
/// The same after Ctrl-C, which the background jobs of a script ignore.
const INTERRUPTED_GRACE: Duration = Duration::from_secs(1);
/// How much later they get SIGKILL.
const LEFTOVER_CLEANUP: Duration = Duration::from_secs(60);
/// The signals within this time are one stop. `timeout` and systemd signal `ctl` before the rest.
const STOP_DURATION: Duration = Duration::from_millis(500);

const TERMINATING: &str = "Warning: the program has left processes behind. Stopping them; \
                           let the program wait for those that must finish.";
const KILLING: &str = "Warning: processes of the program have not ended in time. Killing them.";

/// What `ctl` tells the guard.
pub(super) enum Notice {
    /// The lock is about to end.
    LockEnding,
    /// `ctl` has got SIGTERM.
    CtlTerminated,
}

/// What happens to the processes that a program leaves behind when it succeeds under its lock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Leftovers {
    /// They keep running, as with etcdctl, so that the program can start a daemon.
    Spare,
    /// They are stopped before the lock is released, as after a failure.
    Stop,
}

impl Leftovers {
    /// Only an explicit `--stop-on-loss` stops them.
    pub(super) fn of(call: &Call) -> Leftovers {
        let name = STOP_ON_LOSS.name;
        if call.values.changed(name) && call.values.bool(name) { Self::Stop } else { Self::Spare }
    }
}

/// The hidden flag that makes `lock` act as the guard.
pub(super) const FLAG: Flag = Flag::bool("guard", HIDDEN);

/// The end of the pipe that `ctl` holds. Dropping it kills the program.
pub(super) struct Guard(RefCell<Option<ChildStdin>>);

impl Guard {
    /// Starts the result of [`command`].
    pub(super) fn start(mut command: Command) -> Outcome<(Guard, Child)> {
        // If the guard is killed, `outcome` finds the program among this process's descendants.
        adopt_orphans();
        let mut child = command.stdin(Stdio::piped()).spawn().map_err(not_started)?;
        Ok((Guard(RefCell::new(child.stdin.take())), child))
    }

    /// Sends a notice, unless the guard has exited.
    pub(super) fn notify(&self, notice: Notice) {
        if let Some(pipe) = self.0.borrow_mut().as_mut() {
            let _exited = pipe.write_all(&[notice as u8]);
        }
    }

    /// Has the program and its descendants killed.
    pub(super) fn kill(&self) {
        self.0.take();
    }
}

/// Prepares a guard for the program and arguments in `words`.
pub(super) fn command(words: &[Arg], leftovers: Leftovers) -> Command {
    // A chroot may have no `/proc`. The name by which the shell found this program still works.
    let called = |_| std::env::args_os().next().unwrap_or_default().into();
    let mut command = Command::new(platform::own_executable().unwrap_or_else(called));
    // This name selects `ctl`, whatever the file is called. The flag comes first, so that a search
    // for "ctl lock" among the processes does not find the guard.
    command.arg0("etcdctl").args(["--guard=true", "lock"]);
    command.args((leftovers == Leftovers::Stop).then_some("--stop-on-loss"));
    command.arg("--").args(words.iter().map(|word| OsStr::from_bytes(word)));
    command
}

fn not_started(error: io::Error) -> Failure {
    fail(format!("cannot guard the program: {error}; --stop-on-loss=false needs no guard"))
}

/// Passes on the exit status of the guard, which has already reported a failure of the program.
pub(super) async fn outcome(status: ExitStatus) -> Outcome {
    if status.code().is_some() {
        return program::outcome(status).map_err(|failure| Failure::silent(failure.code));
    }
    Family::new(None, None).kill().await;
    Err(fail(format!("the program was killed, because its guard died ({})", exit_reason(status))))
}

/// The guard's own work: runs the program, and obeys the pipe on stdin.
pub(super) async fn run(words: &[Arg], mut leftovers: Leftovers) -> Outcome {
    let name = words.first().ok_or_else(|| fail("the guard needs a program"))?;
    let orders = io::stdin().as_fd().try_clone_to_owned().and_then(pipe::Receiver::from_owned_fd);
    let mut orders = orders.map_err(not_started)?;
    let mut exits = signal(SignalKind::child()).map_err(not_started)?;
    let group = platform::process_group(getpid());
    // A service manager sends SIGTERM to every process. The guard must outlast the program.
    let mut terminations = signal(SignalKind::terminate()).map_err(not_started)?;
    adopt_orphans();
    let child = child::command(words).stdin(Stdio::null()).spawn();
    let id = Pid::from_child(&child.map_err(|error| fail(start_reason(name, &error)))?);
    // It starts after the program, so that it reports no signal that came too early for that.
    let witness = start_witness();
    // Escape the signals for the terminal's job. This fails only for the leader of a group.
    let _ = setsid();
    let mut family = Family::new(Some(id), witness.as_ref().map(Pid::from_child));
    // The current stop: when it ends, and who was outside the group before any cleanup began.
    let (mut stop, mut reached) = (None::<(Instant, Vec<Pid>)>, Reached::default());
    let (mut is_terminating, mut grace) = (false, LEFTOVER_GRACE);
    while family.reap() {
        if leftovers == Leftovers::Spare && family.has_succeeded() {
            family.release();
            return Ok(());
        }
        match family.witnessed.take() {
            Some(Signal::TERM) => reached.witness = true,
            Some(Signal::INT) => grace = INTERRUPTED_GRACE,
            _ => {}
        }
        if stop.is_none() && (reached.ctl || reached.witness || reached.guard) {
            let mut outsiders = family.members();
            outsiders.retain(|id| platform::process_group(*id) != group);
            stop = Some((Instant::now() + STOP_DURATION, outsiders));
        }
        let cleanup = if is_terminating { LEFTOVER_CLEANUP } else { Duration::ZERO };
        let stop_ends = stop.as_ref().map(|(end, _)| *end);
        let grace_ends = family.exit.map(|(_, exited)| exited + grace + cleanup);
        tokio::select! {
            // If this process was frozen, all evidence about a stop counts before its end.
            biased;
            order = orders.read_u8() => match order {
                Ok(byte) if byte == Notice::CtlTerminated as u8 => reached.ctl = true,
                Ok(_) => {
                    // A program may answer SIGTERM with code 0, while its children go on working.
                    leftovers = Leftovers::Stop;
                    (is_terminating, stop, reached) = (true, None, Reached::default());
                    signal_each(family.members(), Signal::TERM);
                }
                Err(_) => break,
            },
            _ = terminations.recv() => reached.guard = true,
            () = until(stop_ends.or(grace_ends)) => {
                if let Some((_, outsiders)) = stop.take() {
                    family.reap();
                    reached.witness |= family.witnessed.take_if(|s| *s == Signal::TERM).is_some();
                    is_terminating |= reached.ctl;
                    let mut missed = family.members();
                    let Reached { ctl, witness, guard } = std::mem::take(&mut reached);
                    missed.retain(|id| ctl && (!witness || (!guard && outsiders.contains(id))));
                    signal_each(missed, Signal::TERM);
                } else if std::mem::replace(&mut is_terminating, true) {
                    family.warn(KILLING.to_owned());
                    break;
                } else {
                    family.warn(TERMINATING.to_owned());
                    signal_each(family.members(), Signal::TERM);
                }
            }
            _ = exits.recv() => {}
        }
    }
    family.kill().await;
    program::outcome(family.exit.ok_or_else(|| fail("the program's exit status is unknown"))?.0)
}

/// Waits for a moment, or for ever if there is none.
async fn until(moment: Option<Instant>) {
    match moment {
        Some(moment) => sleep_until(moment).await,
        None => std::future::pending().await,
    }
}

/// The processes that one stop has reached. They show which a SIGTERM has missed, so that each gets
/// it once.
///
/// ```text
///  it has reached                       so it was sent to     the guard sends it to
///  ctl                                  ctl alone             all
///  ctl and the guard                    ctl and its children  all
///  ctl and the witness                  the process group     those outside the group
///  ctl, the witness and the guard       every process         nobody
/// ```
///
/// The witness is an idle `cat` with the same parent and process group as the program. It is not
/// this binary, because a signal to all processes of that name does not reach the program.
///
/// *Invariants.* Without evidence from the witness, the signal is passed on.
///
/// *Absent.* A new witness after the first signal. The guard has left the session by then, and
/// cannot start a process in the group. So a later stop is always passed on.
#[derive(Default)]
struct Reached {
    ctl: bool,
    witness: bool,
    guard: bool,
}

/// Starts the witness, which exits when the result is dropped. An image may have no `cat`.
fn start_witness() -> Option<Child> {
    let mut command = Command::new("cat");
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok()
}
