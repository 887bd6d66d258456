//! Lets a request's handler find out whether its caller still waits. A partition can hide that a
//! client has given up, so only a new message from the client proves it.
//!
//! *Invariants.* Only a ping that was sent after the question answers it. A client cancels a
//! request before it acknowledges a later ping, and the connection then drops the handler.

use std::cell::{Cell, OnceCell};

use tokio::sync::watch;

tokio::task_local! {
    /// `None` on a connection without pings. A task that serves no client has no value.
    static PINGS: Option<Pings>;
}

/// The pings of one connection, numbered from 1.
#[derive(Default)]
struct Pings {
    sent: Cell<u32>,
    is_wanted: Cell<bool>,
    answered: OnceCell<watch::Sender<u32>>,
}

/// Runs a connection that polls its handlers itself, and then calls [`exchange_pings`].
pub fn with_pings<F: Future>(connection: F) -> impl Future<Output = F::Output> {
    PINGS.scope(Some(Pings::default()), connection)
}

/// Runs a handler whose caller cannot be asked.
pub fn without_pings<F: Future>(handler: F) -> impl Future<Output = F::Output> {
    PINGS.scope(None, handler)
}

/// Passes on the number of the last answered ping, and returns that of a ping to send.
pub fn exchange_pings(answered: u32) -> Option<u32> {
    PINGS.with(|pings| {
        let pings = pings.as_ref()?;
        pings.answered.get()?.send_if_modified(|last| std::mem::replace(last, answered) < answered);
        pings.is_wanted.take().then(|| {
            pings.sent.update(|sent| sent + 1);
            pings.sent.get()
        })
    })
}

/// Waits until the caller has shown that it still waits. Returns false if it cannot be asked. A
/// task that serves no client is its own caller.
pub async fn still_waits() -> bool {
    let ask = |pings: &Pings| {
        pings.is_wanted.set(true);
        (pings.answered.get_or_init(watch::Sender::default).subscribe(), pings.sent.get())
    };
    let Ok(asked) = PINGS.try_with(|pings| pings.as_ref().map(ask)) else { return true };
    let Some((mut answered, sent)) = asked else { return false };
    answered.wait_for(|number| *number > sent).await.is_ok()
}
