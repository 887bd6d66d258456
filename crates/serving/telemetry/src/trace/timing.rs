//! Records how long a request waited for raft. The functions that do the waiting report their times
//! here.
//!
//! *Invariants.* The record is local to the request's task, not to its thread. Outside a request,
//! nothing is recorded.

use std::cell::Cell;
use std::time::{Duration, Instant};

use member::Steps;
use tokio::task::futures::TaskLocalFuture;

tokio::task_local! {
    static TIMING: Cell<Timing>;
}

/// The times that a request spent waiting for raft.
#[derive(Debug, Clone, Copy, Default)]
pub struct Timing {
    /// The times of the request's most recent proposal, if it made one.
    pub proposal: Option<Proposal>,
    /// How long a linearizable read waited for its read index.
    pub confirmed: Option<Duration>,
}

/// The timestamps of a raft proposal.
#[derive(Debug, Clone, Copy)]
pub struct Proposal {
    /// When the proposal was submitted to the node.
    pub offered: Instant,
    /// When the result of the proposal arrived.
    pub answered: Instant,
    /// When the entry was committed and applied, or `None` if it was not applied.
    pub steps: Option<Steps>,
}

/// Runs `request` with a task-local [`Timing`]. Take the record from the returned future after it
/// completes.
pub fn follow<F: Future>(request: F) -> TaskLocalFuture<Cell<Timing>, F> {
    TIMING.scope(Cell::default(), request)
}

fn note(change: impl FnOnce(&mut Timing)) {
    // Outside a request there is no record, so ignore the error.
    let _outside = TIMING.try_with(|timing| {
        let mut changed = timing.get();
        change(&mut changed);
        timing.set(changed);
    });
}

/// Records that the proposal submitted at `offered` has just finished.
pub fn note_proposal(offered: Instant, steps: Option<Steps>) {
    note(|timing| {
        timing.proposal = Some(Proposal { offered, answered: Instant::now(), steps });
    });
}

/// Records that a read which started waiting at `since` has just received its read index.
pub fn note_confirmed(since: Instant) {
    note(|timing| timing.confirmed = Some(since.elapsed()));
}
