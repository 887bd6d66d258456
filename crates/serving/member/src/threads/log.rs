//! The thread that writes the log, with one sync for all queued entries.

use node::{Input, LogEffect};
use worker::{Fatal, LogWorker};

use super::Context;

/// Writes the log until the queue is closed and empty, and then closes the log.
pub(super) fn run(mut worker: LogWorker, context: &Context) -> Result<(), Fatal> {
    let Context { links, queues, clock, observer, .. } = context;
    *links.needed_segments.lock() = Some(worker.needed_segments());
    while let Some(effects) = queues.log.take(None) {
        if effects.is_empty() {
            continue;
        }
        if effects.iter().any(|effect| matches!(effect, LogEffect::Release(_))) {
            *links.needed_segments.lock() = None;
        }
        let begun = clock.now();
        links.logging.begin(begun);
        while worker.purge().is_behind() && queues.purged.take(None).is_some() {
            links.inbox.push(Input::LogProgress);
        }
        let logged = worker.run(effects, &|| links.inbox.push(Input::LogProgress))?;
        links.logging.end();
        *links.needed_segments.lock() = Some(worker.needed_segments());
        links.timeline.note_logged(begun, clock.now());
        for took in logged.syncs {
            observer.wal_synced(took);
        }
        for saved in logged.saved {
            observer.snapshot_saved(saved);
        }
        if logged.has_chosen {
            queues.purge.offer((), 1);
        }
        for index in logged.recorded {
            observer.snapshot_recorded(index);
        }
        links.inbox.push_all(logged.receipts.into_iter().map(Input::Logged).chain(logged.read));
    }
    worker.close()?;
    links.stopped.send_replace(true);
    Ok(())
}
