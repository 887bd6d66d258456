//! Buffers the body of a request whose handler starts before the whole body has arrived.
//!
//! *Invariants.* The buffered data fits in the stream's flow-control window. The window is
//! replenished only as the handler reads.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http2::Received;
use parking_lot::{Mutex, MutexGuard};

use crate::source::Reset;

#[derive(Default)]
struct State {
    data: VecDeque<Bytes>,
    is_complete: bool,
    /// Whether the stream was reset or released.
    is_reset: bool,
    consumed: usize,
    reader: Option<Waker>,
}

/// The handler's end of a request body.
pub struct Inbox {
    state: Arc<Mutex<State>>,
    connection: Waker,
    /// The connection is woken to replenish the window each time this many bytes have been read.
    step: usize,
}

/// The connection's end of a request body.
pub(super) struct Feed(Arc<Mutex<State>>);

/// Creates both ends of a request body for a stream with this flow-control window.
pub(super) fn inbox(connection: Waker, window: u32) -> (Feed, Inbox) {
    let state = Arc::new(Mutex::new(State::default()));
    (Feed(Arc::clone(&state)), Inbox { state, connection, step: (window as usize / 4).max(1) })
}

impl Inbox {
    /// Polls for the next bytes of the body. Returns `None` at the end of the body.
    pub(crate) fn poll_next(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Reset>>> {
        let mut state = self.state.lock();
        if let Some(data) = state.data.pop_front() {
            let before = state.consumed / self.step;
            state.consumed += data.len();
            let is_due = state.consumed / self.step > before;
            drop(state);
            if is_due {
                self.connection.wake_by_ref();
            }
            return Poll::Ready(Some(Ok(data)));
        }
        if state.is_complete {
            return Poll::Ready(None);
        }
        if state.is_reset {
            return Poll::Ready(Some(Err(Reset)));
        }
        state.reader = Some(context.waker().clone());
        Poll::Pending
    }
}

impl Feed {
    /// Passes received data to the handler.
    pub(super) fn push(&self, received: Received) {
        let mut state = self.0.lock();
        if !received.data.is_empty() {
            state.data.push_back(received.data);
        }
        state.is_complete |= received.is_last;
        wake_reader(state);
    }

    /// Returns the number of bytes that the handler has read since the last call.
    pub(super) fn take_consumed(&self) -> usize {
        std::mem::take(&mut self.0.lock().consumed)
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.is_reset = true;
        wake_reader(state);
    }
}

/// Releases the lock and then wakes the handler, if it is waiting.
fn wake_reader(mut state: MutexGuard<'_, State>) {
    let reader = state.reader.take();
    drop(state);
    reader.into_iter().for_each(Waker::wake);
}
