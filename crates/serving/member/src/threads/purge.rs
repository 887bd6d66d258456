//! The thread that removes old log segments and snapshot files.

use worker::{Fatal, PurgeWorker};

use super::Context;

/// Removes files until the queue is closed. The next start finds those that are left.
pub(super) fn run(worker: &PurgeWorker, context: &Context) -> Result<(), Fatal> {
    let Context { queues, observer, .. } = context;
    while queues.purge.take(None).is_some() {
        worker.remove_next()?;
        observer.obsolete_files(worker.obsolete());
        queues.purged.offer((), 1);
        if worker.has_work() {
            queues.purge.offer((), 1);
        }
    }
    Ok(())
}
