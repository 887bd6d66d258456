//! Runs the pump once for a burst of requests or messages from one thread, not once for each.
//!
//! Handlers run one after another on their executor's thread. The first handler that queues an
//! input spawns a task to run the pump. That task runs after all handlers that are ready now.
//!
//! *Invariants.* For each queued input, either the `pump` thread has been woken or a task on the
//! same thread is about to run the pump.

use std::cell::Cell;
use std::sync::Arc;

use super::Links;
use super::threads::pump;

/// After this many inputs the `pump` thread is woken, so that it works in parallel with the
/// remaining handlers.
const REQUESTS_MAX: u32 = 32;

thread_local! {
    /// The member whose pump this thread is about to run, identified by the address of its `Links`
    /// (0: none), and the number of inputs queued for it so far.
    static PENDING: Cell<(usize, u32)> = const { Cell::new((0, 0)) };
}

/// Has the pump run, either now or after the other handlers that are ready on this thread have run.
pub(super) fn notify(links: &Arc<Links>) {
    let member = Arc::as_ptr(links).addr();
    match PENDING.get() {
        // Outside of an executor, tasks can move between threads, which breaks the thread-local
        // state.
        _ if !net::is_on_executor() => links.inbox.notify(),
        (0, _) => {
            PENDING.set((member, 1));
            let links = Arc::clone(links);
            drop(tokio::spawn(async move {
                PENDING.set((0, 0));
                pump::run_here(&links);
            }));
        }
        (pending, count) if pending == member && count < REQUESTS_MAX => {
            PENDING.set((member, count + 1));
        }
        _ => links.inbox.notify(),
    }
}
