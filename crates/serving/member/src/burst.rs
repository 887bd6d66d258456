//! Wakes the pump once for a burst of requests from one thread, instead of once per request.
//!
//! Handlers run one after another on their executor's thread. The first handler that queues a
//! request spawns a task to wake the pump. That task runs after all handlers that are ready now.
//!
//! *Invariants.* For each queued request, either the pump has been woken or a task on the same
//! thread is about to wake it.

use std::cell::Cell;
use std::sync::Arc;

use super::Links;

/// After this many requests the pump is woken immediately, so that it works in parallel with the
/// remaining handlers.
const REQUESTS_MAX: u32 = 32;

thread_local! {
    /// The member whose pump this thread is about to wake, identified by the address of its `Links`
    /// (0: none), and the number of requests queued for it so far.
    static PENDING: Cell<(usize, u32)> = const { Cell::new((0, 0)) };
}

/// Wakes the pump, either now or after the other handlers that are ready on this thread have run.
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
                links.inbox.notify();
            }));
        }
        (pending, count) if pending == member && count < REQUESTS_MAX => {
            PENDING.set((member, count + 1));
        }
        _ => links.inbox.notify(),
    }
}
