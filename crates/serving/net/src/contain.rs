//! Limits the damage of a panic to the connection or request that caused it.
//!
//! The process's panic hook calls [`is_contained`]. For a contained panic, the hook logs the panic
//! and lets it unwind to this module; for any other panic, the process exits. Only code that serves
//! a single client is run this way, because a task that the whole member depends on must not
//! disappear silently.

use std::cell::Cell;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::task::Poll;

use crate::executors::Work;

thread_local! {
    static IS_CONTAINED: Cell<bool> = const { Cell::new(false) };
}

/// Whether a panic on this thread would be caught by [`call`] or [`future`].
pub fn is_contained() -> bool {
    IS_CONTAINED.get()
}

/// Runs `work`. Returns `None` if it panicked.
pub fn call<T>(work: impl FnOnce() -> T) -> Option<T> {
    let outer = IS_CONTAINED.replace(true);
    let result = catch_unwind(AssertUnwindSafe(work));
    IS_CONTAINED.set(outer);
    result.ok()
}

/// Runs `work`. If it panics, it is dropped, which closes the sockets and channels that it owns.
pub fn future(mut work: Work) -> impl Future<Output = ()> {
    poll_fn(move |context| call(|| work.as_mut().poll(context)).unwrap_or(Poll::Ready(())))
}

/// Starts a task that serves one client on the current runtime.
pub fn spawn(work: impl Future<Output = ()> + Send + 'static) -> tokio::task::JoinHandle<()> {
    tokio::spawn(future(Box::pin(work)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_drops_the_task_and_nothing_else() {
        let (sender, closed) = tokio::sync::oneshot::channel::<()>();
        let task = spawn(async move {
            let _sender = sender;
            tokio::task::yield_now().await;
            assert!(!is_contained(), "this panics, because the task is contained");
            std::future::pending::<()>().await;
        });
        task.await.expect("the panic was caught before it reached the runtime");
        assert!(closed.await.is_err());
        assert!(!is_contained());
    }
}
