//! Calls the `check_invariants` functions of a member's parts after its steps.
//!
//! *Invariants.* The checks draw no random number and use no disk operation, so a seed has the same
//! run with and without them.

use base::invariant::{Checked, Depth};
use storage::disk::SimDisk;

use super::{Member, Task};
use crate::checkers::Violation;

/// One in this many checks visits the contents too.
const FULL_EVERY: u64 = 32;

/// Decides which checks are due.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// The task that has run since the last check.
    ran: Option<Task>,
    turns: u64,
}

impl Schedule {
    /// Notes that a task runs.
    pub(super) fn note(&mut self, task: Task) {
        self.ran = Some(task);
    }
}

fn blame(checker: &'static str, member: &Member, checked: Checked) -> Result<(), Violation> {
    checked.map_err(|broken| Violation::new(checker, format!("member {}: {broken}", member.id)))
}

impl Member {
    /// Checks the parts that the last step may have changed. `is_corrupt` says that the world has
    /// damaged the database on `disk`.
    pub(crate) fn check_invariants(
        &mut self,
        _disk: &SimDisk,
        _is_corrupt: bool,
    ) -> Result<(), Violation> {
        if self.checks.ran.take() != Some(Task::Pump) {
            return Ok(());
        }
        self.checks.turns += 1;
        let is_full = self.checks.turns.is_multiple_of(FULL_EVERY);
        let depth = if is_full { Depth::Full } else { Depth::Quick };
        blame("raft invariants", self, self.node().raft().check_invariants(depth))
    }
}
