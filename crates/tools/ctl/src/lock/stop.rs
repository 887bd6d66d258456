//! Finds out which processes a SIGTERM has missed, so that each gets it once.
//!
//! ```text
//!  it has reached                       so it was sent to     the guard sends it to
//!  ctl                                  ctl alone             all
//!  ctl and the guard                    ctl and its children  all
//!  ctl and the witness                  the process group     those outside the group
//!  ctl, the witness and the guard       every process         nobody
//! ```
//!
//! The witness is an idle `cat` with the same parent and process group as the program. It is not
//! this binary, because a signal to all processes of that name does not reach the program.
//!
//! *Invariants.* Without evidence from the witness, the signal is passed on.
//!
//! *Absent.* A new witness after the first signal. The guard has left the session by then, and
//! cannot start a process in the group. So a later stop is always passed on.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The signals within this time are one stop. `timeout` and systemd signal `ctl` before the rest.
pub(super) const DURATION: Duration = Duration::from_millis(500);

/// The processes that one stop has reached.
#[derive(Default)]
pub(super) struct Reached {
    pub(super) ctl: bool,
    pub(super) witness: bool,
    pub(super) guard: bool,
}

/// Starts the witness, which exits when the result is dropped. An image may have no `cat`.
pub(super) fn start_witness() -> Option<Child> {
    let mut command = Command::new("cat");
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok()
}
