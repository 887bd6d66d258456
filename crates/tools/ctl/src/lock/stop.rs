//! Finds out which processes a SIGTERM has missed, so that each gets it once.
//!
//! ```text
//!  it has reached                       so it was sent to     the guard sends it to
//!  ctl                                  ctl alone             all
//!  ctl and the witness                  the process group     those outside the group
//!  ctl, the witness and the guard       every process         nobody
//! ```
//!
//! The witness is an idle `cat` in the process group of `ctl`. It is not this binary, because a
//! signal to all processes of that name does not reach the program.
//!
//! *Invariants.* Without evidence from the witness, the signal is passed on.

use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// The signals within this time are one stop. `timeout` and systemd signal `ctl` before the rest.
pub(super) const DURATION: Duration = Duration::from_millis(500);

/// The processes that one stop has reached.
#[derive(Default)]
pub(super) struct Reached {
    pub(super) ctl: bool,
    pub(super) witness: bool,
    pub(super) guard: bool,
}

/// Keeps a witness running, and calls `terminated` whenever SIGTERM has ended it. Returns if there
/// can be none, as in an image without `cat`.
pub(super) async fn keep_witness(terminated: impl Fn()) {
    let mut command = Command::new("cat");
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    while let Ok(mut witness) = command.spawn() {
        // The witness exits when this is dropped.
        let _input = witness.stdin.take();
        let Ok(Ok(status)) = spawn_blocking(move || witness.wait()).await else { return };
        match status.signal().and_then(Signal::from_named_raw) {
            Some(Signal::TERM) => terminated(),
            Some(Signal::INT) => {}
            _ => return,
        }
        // systemd signals processes until it finds no new one.
        sleep(DURATION).await;
    }
}
