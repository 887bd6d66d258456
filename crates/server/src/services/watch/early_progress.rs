//! Drives the early progress notifications of a watch session with the member's clock and a timer.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use node::requests::watch::{Response, WatchStream};
use tokio::time::{Instant, Sleep, sleep_until};

use crate::core::Core;

/// The timer of one stream. Most streams never need it, so it is created on demand.
#[derive(Default)]
pub(super) struct EarlyProgress(Option<Pin<Box<Sleep>>>);

impl EarlyProgress {
    /// Returns the notifications that are due, after any events that they cover. The session must
    /// have just been polled with the same waker.
    pub(super) fn poll(
        &mut self,
        core: &Core,
        session: &mut WatchStream,
        context: &mut Context<'_>,
    ) -> Poll<Vec<Response>> {
        if !session.may_report_early() {
            return Poll::Pending;
        }
        let now = core.now();
        let next = session.report_early(&core.progress_pacer, now);
        if session.waiting_responses() == 0 && !session.is_behind() {
            let Some(next) = next else { return Poll::Pending };
            let deadline = Instant::now() + (next - now);
            let timer = self.0.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
            timer.as_mut().reset(deadline);
            ready!(timer.as_mut().poll(context));
        }
        Poll::Ready(session.take_responses())
    }
}
