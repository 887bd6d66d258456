//! Lists, collects and kills the descendants of this process.

use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::time::Duration;

use cli::output::report;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait, waitpid};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, sleep};

/// How long a process may survive SIGKILL without a warning, and the interval from then on.
const KILL_PATIENCE: Duration = Duration::from_secs(2);
/// How often SIGKILL is repeated, for processes that were started after the last listing.
const KILL_INTERVAL: Duration = Duration::from_millis(20);

/// The descendants of this process.
pub(super) struct Family {
    /// The program, while it runs.
    program: Option<Pid>,
    /// How and when the program has exited.
    pub(super) exit: Option<(ExitStatus, Instant)>,
    /// The witness, while it runs. It does not count as a member.
    witness: Option<Pid>,
    /// The signal that has ended the witness.
    pub(super) witnessed: Option<Signal>,
    /// The warnings that are being written, at most one of each kind.
    warnings: Vec<JoinHandle<()>>,
}

impl Family {
    pub(super) fn new(program: Option<Pid>, witness: Option<Pid>) -> Family {
        Family { program, exit: None, witness, witnessed: None, warnings: Vec::new() }
    }

    /// Collects the children that have exited, and returns whether any is left. Ends the witness
    /// when it is the last one.
    pub(super) fn reap(&mut self) -> bool {
        // The wait fails when no child is left.
        while let Ok(exited) = wait(WaitOptions::NOHANG) {
            let Some((child, status)) = exited else {
                if let Some(witness) = self.witness
                    && self.program.is_none()
                    && self.members().is_empty()
                {
                    signal_each(vec![witness], Signal::KILL);
                }
                return true;
            };
            if self.program.take_if(|id| *id == child).is_some() {
                self.exit = Some((ExitStatus::from_raw(status.as_raw()), Instant::now()));
            } else if self.witness.take_if(|id| *id == child).is_some() {
                self.witnessed = status.terminating_signal().and_then(Signal::from_named_raw);
            }
        }
        false
    }

    /// Whether the program has exited with code 0.
    pub(super) fn has_succeeded(&self) -> bool {
        self.exit.is_some_and(|(status, _)| status.success())
    }

    /// Ends and collects the witness, and leaves all other descendants running.
    pub(super) fn release(self) {
        if let Some(witness) = self.witness {
            signal_each(vec![witness], Signal::KILL);
            let _collected = waitpid(Some(witness), WaitOptions::empty());
        }
    }

    /// Lists all descendants, or only the program if the system does not list them.
    pub(super) fn members(&self) -> Vec<Pid> {
        let mut all = platform::descendants().unwrap_or_else(|_| Vec::from_iter(self.program));
        all.retain(|id| Some(*id) != self.witness);
        all
    }

    /// Writes on another thread, because a full pipe or a paused terminal blocks the write.
    pub(super) fn warn(&mut self, text: String) {
        self.warnings.push(spawn_blocking(|| report(text)));
    }

    /// Sends SIGKILL until no descendant is left, and then waits for the warnings.
    pub(super) async fn kill(&mut self) {
        let (begun, mut interval) = (Instant::now(), KILL_INTERVAL);
        while self.reap() {
            let members = self.members();
            if let Some(id) = members.first()
                && interval < KILL_PATIENCE
                && begun.elapsed() > KILL_PATIENCE
            {
                interval = KILL_PATIENCE;
                self.warn(format!(
                    "Warning: process {id} survives SIGKILL. The lock is not released until it \
                     has ended; stop it as its user."
                ));
            }
            signal_each(members, Signal::KILL);
            sleep(interval).await;
        }
        for warning in self.warnings.drain(..) {
            let _unwritten = warning.await;
        }
    }
}

/// Makes this process the parent of its orphaned descendants, where the system allows that. It
/// would wait in vain for orphans that it cannot list, so it does not adopt those.
pub(super) fn adopt_orphans() {
    if platform::descendants().is_ok() {
        let _refused = platform::adopt_orphans();
    }
}

pub(super) fn signal_each(ids: Vec<Pid>, signal: Signal) {
    for id in ids {
        // The process may have exited, or belong to another user.
        let _ = kill_process(id, signal);
    }
}
