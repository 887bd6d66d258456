//! Calls the `check_invariants` functions of a member's parts after its steps (decision 113).
//!
//! Quick checks run after every step that can change their part. A check that visits contents runs
//! as often as its [`Allowance`] pays for it, so its share of the run does not grow with the part.
//!
//! *Invariants.* The checks draw no random number, use no disk operation and read nothing through
//! the page cache. So a seed has the same run with and without them.

use base::invariant::{Broken, Checked, Depth};
use base::mutant::allows_invariants;
use storage::disk::SimDisk;

use super::{Member, Task};
use crate::checkers::Violation;

// The names under which the checks report.
const RAFT: &str = "invariants of raft";
const NODE: &str = "invariants of the node";
const INDEX: &str = "invariants of the key index";
const LEASES: &str = "invariants of the lease table";
const HUB: &str = "invariants of the watch hub";
const PAGER: &str = "invariants of the pager";

// What a step adds to an allowance.
const ENTRIES_PER_TURN: usize = 16;
const REVISIONS_PER_APPLY: usize = 32;
const LEASES_PER_STEP: usize = 2;
const WATCHERS_PER_STEP: usize = 1;
const PAGES_PER_COMMIT: usize = 4;

/// The items that a check may visit.
#[derive(Debug, Default)]
struct Allowance(usize);

impl Allowance {
    /// Adds `income`, and spends everything if that is enough for `items`.
    fn covers(&mut self, income: usize, items: usize) -> bool {
        self.0 += income;
        let is_enough = self.0 >= items;
        if is_enough {
            self.0 = 0;
        }
        is_enough
    }
}

/// Decides which checks are due.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// The task that has run since the last check.
    ran: Option<Task>,
    entries: Allowance,
    revisions: Allowance,
    leases: Allowance,
    watchers: Allowance,
    pages: Allowance,
}

impl Schedule {
    /// Notes that a task runs.
    pub(super) fn note(&mut self, task: Task) {
        self.ran = Some(task);
    }
}

impl Member {
    /// Checks the parts that the last step may have changed. `is_corrupt` says that the world has
    /// damaged the database on `disk`.
    pub(crate) fn check_invariants(
        &mut self,
        disk: &SimDisk,
        is_corrupt: bool,
    ) -> Result<(), Violation> {
        match self.checks.ran.take().filter(|_| allows_invariants()) {
            Some(Task::Pump) => self.check_node(),
            // An entry that meets damage stops halfway, and the state waits to be replaced.
            Some(Task::Apply | Task::Sweep | Task::Watch) if self.apply.is_halted() => Ok(()),
            Some(Task::Apply | Task::Sweep) => self.check_store().and_then(|()| self.check_hub()),
            Some(Task::Watch) => self.check_hub(),
            Some(Task::Commit) => self.check_pager(disk, is_corrupt),
            Some(Task::Log | Task::Purge) | None => Ok(()),
        }
    }

    fn blame(&self, checker: &'static str, checked: Checked) -> Result<(), Violation> {
        checked.map_err(|broken| Violation::new(checker, format!("member {}: {broken}", self.id)))
    }

    fn check_node(&mut self) -> Result<(), Violation> {
        let log = self.node().raft().log();
        let entries = (log.last().index.0 - log.base().index.0) as usize;
        let is_full = self.checks.entries.covers(ENTRIES_PER_TURN, entries + 4 * ENTRIES_PER_TURN);
        let depth = if is_full { Depth::Full } else { Depth::Quick };
        self.blame(RAFT, self.node().raft().check_invariants(depth))?;
        self.blame(NODE, self.node().check_invariants(depth))
    }

    fn check_store(&mut self) -> Result<(), Violation> {
        let shared = self.shared();
        let (view, lessor) = (shared.view(), shared.lessor());
        if self.checks.revisions.covers(REVISIONS_PER_APPLY, shared.index_size().revisions) {
            self.blame(INDEX, view.check_invariants())?;
        }
        if self.checks.leases.covers(LEASES_PER_STEP, lessor.len()) {
            self.blame(LEASES, lessor.check_invariants())?;
            self.blame(LEASES, lessor.check_against_index(&view))?;
        }
        Ok(())
    }

    fn check_hub(&mut self) -> Result<(), Violation> {
        let shared = self.shared();
        let items = shared.hub().subscriptions() + shared.hub().events_waiting() as usize / 16;
        if self.checks.watchers.covers(WATCHERS_PER_STEP, items) {
            self.blame(HUB, shared.hub().check_invariants(shared.revision()))?;
        }
        Ok(())
    }

    fn check_pager(&mut self, disk: &SimDisk, is_corrupt: bool) -> Result<(), Violation> {
        let pages = (self.commit.view().size_bytes() >> 12) as usize;
        let is_full = self.checks.pages.covers(PAGES_PER_COMMIT, pages) && !is_corrupt;
        let database = self.commit.database();
        let checked = match is_full.then(|| disk.content(&self.files.dir.database())) {
            Some(Ok(file)) => database.check_against_file(&file, self.shared().view().database()),
            Some(Err(error)) => Err(Broken::of(error)),
            None => database.check_invariants(),
        };
        self.blame(PAGER, checked)
    }
}
