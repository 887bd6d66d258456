//! The limits after which `lock` gives up: `--wait` for another holder, and then also
//! `--command-timeout` for the cluster.

use std::time::Duration;

use base::go;
use cli::command::Call;
use cli::failure::{self, Failure, Outcome, bad_args};
use cli::flag::Flag;
use tokio::time::timeout;

pub(super) const WAIT: Flag = Flag::duration(
    "wait",
    "0",
    "Give up after this time behind another holder; 0 gives up at once",
);
/// The default is `EX_TEMPFAIL`, which no other failure of `ctl` has.
pub(super) const CONFLICT_EXIT_CODE: Flag =
    Flag::int("conflict-exit-code", "Exit code when --wait gives up").or("75");

/// How long the command waits.
pub(super) struct Patience {
    /// The longest wait behind another holder. Without it, nothing is limited.
    pub(super) wait: Option<Duration>,
    command_timeout: Duration,
    code: u8,
}

impl Patience {
    pub(super) fn new(call: &Call, command_timeout: Duration) -> Outcome<Patience> {
        let wait = call.values.changed(WAIT.name).then(|| call.values.duration(WAIT.name));
        if wait.is_none() && call.values.changed(CONFLICT_EXIT_CODE.name) {
            return Err(bad_args("--conflict-exit-code needs --wait; add --wait 0 not to wait"));
        }
        let code = u8::try_from(call.values.int(CONFLICT_EXIT_CODE.name))
            .map_err(|_| bad_args("--conflict-exit-code is no exit code; choose 0 to 255"))?;
        Ok(Patience { wait, command_timeout, code })
    }

    /// Runs a step that waits only for the cluster.
    pub(super) async fn bound<T>(&self, step: impl Future<Output = Outcome<T>>) -> Outcome<T> {
        if self.wait.is_none() {
            return step.await;
        }
        timeout(self.command_timeout, step).await.unwrap_or_else(|_| {
            let limit = go::format_duration(self.command_timeout);
            let reason = format!(
                "the cluster has not answered in {limit}; check --endpoints, or raise \
                 --command-timeout"
            );
            Err(Failure::new(failure::BAD_CONNECTION, reason))
        })
    }

    /// The result of giving up. With code 0 it is silent, because cron mails all output.
    pub(super) fn conflict(&self) -> Outcome {
        match self.code {
            0 => Ok(()),
            code => Err(Failure::new(code, "the lock is taken; try again later, or raise --wait")),
        }
    }
}
