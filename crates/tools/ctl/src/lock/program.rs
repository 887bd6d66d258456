//! Runs a program under a lock, and acts when the lock is lost.
//!
//! ```text
//!  the last confirmed          1/3                     3/4       9/10    TTL
//!  renewal was sent ────────────┼───────────────────────┼─────────┼───────┤
//!                         next renewal               SIGTERM   SIGKILL   the lease can expire
//! ```
//!
//! *Invariants.* A guarded program succeeds only if its guard has exited before SIGTERM was
//! due. No signal waits for a message to be written.

use std::cell::Cell;
use std::convert::Infallible;
use std::ffi::OsStr;
use std::future::pending;
use std::os::unix::ffi::OsStrExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};

use cli::child::{self, exit_reason, start_reason};
use cli::command::Arg;
use cli::failure::{self, Failure, Outcome, fail};
use cli::output::report;
use cli::signals::{forward_termination, kill_orphans};
use rpc::Validity;
use rustix::process::Pid;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, sleep_until};

use super::Held;
use super::guard::{self, Guard, Leftovers, Notice};
use crate::session::{Interrupts, Session};

/// The exit code when a signal killed the program that ran under the lock.
const KILLED: u8 = 255;

const RUNS_ON: &str = "Warning: the lock is lost, and another holder may run now. The program \
                       keeps running, because of --stop-on-loss=false.";
const STOPPING: &str = "Warning: the lock is lost or about to expire. Stopping the program.";
const STOPPED: &str = "the program was stopped, because its lock was lost or about to expire";

/// When a guarded program gets SIGTERM. The renewal has had time for an election by then.
fn terminate_at(validity: Validity) -> Instant {
    validity.end() - validity.ttl / 4
}

/// When a guarded program gets SIGKILL. The rest of the TTL allows for a busy machine.
fn kill_at(validity: Validity) -> Instant {
    validity.end() - validity.ttl / 10
}

/// Runs the program to its end, as etcdctl does, and warns if the lock is lost.
pub(super) async fn run(
    words: &[Arg],
    session: &Session,
    held: Held,
    interrupts: &mut Interrupts,
) -> Outcome {
    let mut command = child::command(words);
    describe_lock(&mut command, session, held);
    let child = command.stdin(Stdio::null()).spawn();
    let child = child.map_err(|error| fail(start_reason(&words[0], &error)))?;
    let id = Pid::from_child(&child);
    let warn = async {
        tokio::select! {
            () = session.lost() => {}
            () = session.key_deleted(held.created) => {}
        }
        report(RUNS_ON);
        pending().await
    };
    outcome(interrupts.leave_to(|| forward_termination(id), wait(child, warn)).await?)
}

/// Runs the program under a [`Guard`], and stops it before the lock can pass to another holder.
pub(super) async fn run_guarded(
    words: &[Arg],
    leftovers: Leftovers,
    session: &Session,
    held: Held,
    interrupts: &mut Interrupts,
) -> Outcome {
    let mut command = guard::command(words, leftovers);
    describe_lock(&mut command, session, held);
    let (guard, child) = Guard::start(command)?;
    let warning: Cell<Option<JoinHandle<()>>> = Cell::new(None);
    // A full pipe or a paused terminal blocks the write, so another thread makes it.
    let warn = || Some(spawn_blocking(|| report(STOPPING)));
    let overdue = async {
        let Some(validity) = session.reaches(terminate_at).await else { return };
        guard.notify(Notice::LockEnding);
        warning.set(warn());
        tokio::select! {
            () = sleep_until(kill_at(validity)) => {}
            () = session.lost() => {}
        }
    };
    let end = async {
        // Once the key is gone, the next holder may be running, so there is no time to clean up.
        tokio::select! {
            () = overdue => {}
            () = session.key_deleted(held.created) => {}
        }
        guard.kill();
        warning.set(warning.take().or_else(warn));
        pending().await
    };
    let ended = async { guard::outcome(wait(child, end).await?).await };
    let ended = interrupts.leave_to(|| guard.notify(Notice::CtlTerminated), ended).await;
    let Some(warning) = warning.take() else { return ended };
    warning.await.map_err(fail)?;
    Err(Failure::new(failure::INTERRUPTED, STOPPED))
}

/// Sets the variables that tell the program about its lock. As in etcdctl, those of an enclosing
/// `lock` command take precedence.
fn describe_lock(command: &mut Command, session: &Session, held: Held) {
    if std::env::var_os("ETCD_LOCK_KEY").is_none() {
        command.env("ETCD_LOCK_KEY", OsStr::from_bytes(&session.key));
        command.env("ETCD_LOCK_CREATE_REV", held.created.to_string());
    }
    if std::env::var_os("ETCD_LOCK_REV").is_none() {
        command.env("ETCD_LOCK_REV", held.confirmed.to_string());
    }
}

/// Waits for `child`, and runs `meanwhile`.
async fn wait(
    mut child: Child,
    meanwhile: impl Future<Output = Infallible>,
) -> Outcome<ExitStatus> {
    // Wait on a blocking thread, so that this thread can keep renewing the lease.
    let ended = spawn_blocking(move || child.wait());
    let ended = tokio::select! {
        // If this process was frozen, the child may have ended after the lease.
        biased;
        never = meanwhile => match never {},
        ended = ended => ended,
    };
    // A shell that ends on SIGTERM leaves its children running. They must not outlast the lock.
    kill_orphans();
    ended.map_err(fail)?.map_err(fail)
}

/// Passes on the exit status of a program.
pub(super) fn outcome(status: ExitStatus) -> Outcome {
    let code = status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(KILLED);
    if status.success() { Ok(()) } else { Err(Failure::new(code, exit_reason(status))) }
}
