//! The thread that commits the database, scans it for corruption, and saves snapshot files.
//!
//! The thread runs at normal priority, because writes have to wait when it falls behind.

use std::time::Duration;

use base::limits;
use worker::{CommitWorker, Committed, Fatal};

use super::{Context, pause};

/// The changes of a commit are freed after this delay or at the next commit, whichever is first. By
/// then the new view has been published.
const FREE_DELAY: Duration = Duration::from_millis(20);

/// Commits the database until the queue is closed and empty.
pub(super) fn run(mut worker: CommitWorker, context: &Context) -> Result<(), Fatal> {
    let Context { links, queues, clock, observer, .. } = context;
    let mut next_scrub = clock.now() + limits::SCRUB_PAUSE_MAX;
    loop {
        let now = clock.now();
        let wait = if worker.holds_committed() { FREE_DELAY } else { next_scrub - now };
        let Some(effects) = queues.commit.take(Some(wait)) else { return Ok(()) };
        if effects.is_empty() {
            worker.free_committed();
        }
        for effect in effects {
            pause::renew_budget();
            let begin_write = || links.committing.begin(clock.now());
            begin_write();
            let Committed { input, took, saved } = worker.run(effect, &begin_write)?;
            links.committing.end();
            *links.committed.lock() = worker.view();
            observer.database_committed(took);
            if let Some(saved) = saved {
                observer.snapshot_saved(saved);
            }
            links.inbox.push(input);
        }
        if clock.now() >= next_scrub {
            let (pause, damage) = worker.scrub()?;
            damage.into_iter().for_each(|damage| links.inbox.push(damage));
            next_scrub = clock.now() + pause;
        }
    }
}
