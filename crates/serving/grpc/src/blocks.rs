//! A queue for the blocks of a long message, from which the sender can take unsent blocks back.
//!
//! A response that can be read again does not have to occupy memory while its client is not
//! reading. The sender fills the queue only when the receiver asks for more, and empties it again
//! when the memory is needed elsewhere.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use base::grpc::Code;
use bytes::Bytes;
use parking_lot::Mutex;

use crate::item::Item;
use crate::status::Status;

/// The size of the blocks of a long message, which is the usual size of an HTTP/2 frame.
pub const BLOCK_BYTES: usize = 16 * 1024;
const _: () = assert!(BLOCK_BYTES > http2::SHORT_BYTES_MAX, "short responses must overtake blocks");

#[derive(Debug, Default)]
struct State {
    blocks: VecDeque<Bytes>,
    /// The status of the call, which is set together with the last blocks.
    end: Option<Result<(), Status>>,
    /// The receiver's waker, which is set while the receiver waits for blocks.
    receiver: Option<Waker>,
    sender: Option<Waker>,
    /// Whether the sender or the receiver was dropped.
    is_closed: bool,
}

/// The sending end of a block queue.
#[derive(Debug)]
pub struct BlockSender(Arc<Mutex<State>>);

/// The receiving end of a block queue, which the connection reads.
#[derive(Debug)]
pub struct BlockReceiver {
    state: Arc<Mutex<State>>,
    has_begun: bool,
}

/// Creates an empty block queue.
pub fn channel() -> (BlockSender, BlockReceiver) {
    let state = Arc::new(Mutex::new(State::default()));
    (BlockSender(Arc::clone(&state)), BlockReceiver { state, has_begun: false })
}

impl BlockSender {
    /// Waits until the receiver has taken all blocks and asks for more, or is dropped.
    pub async fn wanted(&self) {
        self.wait(|state| state.receiver.is_some() || state.is_closed).await;
    }

    /// Waits until the receiver is dropped.
    pub async fn closed(&self) {
        self.wait(|state| state.is_closed).await;
    }

    /// Whether the receiver was dropped.
    pub fn is_closed(&self) -> bool {
        self.0.lock().is_closed
    }

    async fn wait(&self, is_ready: impl Fn(&State) -> bool) {
        poll_fn(|context| {
            let mut state = self.0.lock();
            if is_ready(&state) {
                return Poll::Ready(());
            }
            state.sender = Some(context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Queues blocks. `end` is the status of the call if these are the last blocks.
    pub fn push(&self, mut blocks: VecDeque<Bytes>, end: Option<Result<(), Status>>) {
        let mut state = self.0.lock();
        state.blocks.append(&mut blocks);
        state.end = end;
        wake(state.receiver.take());
    }

    /// How many blocks the receiver has not taken yet.
    pub fn queued_blocks(&self) -> usize {
        self.0.lock().blocks.len()
    }

    /// Drops the blocks that the receiver has not taken, and returns their total length. If there
    /// were any such blocks, the queued status is dropped too.
    pub fn take_back(&self) -> usize {
        let mut state = self.0.lock();
        let blocks = std::mem::take(&mut state.blocks);
        if !blocks.is_empty() {
            state.end = None;
        }
        drop(state);
        blocks.iter().map(Bytes::len).sum()
    }
}

impl BlockReceiver {
    /// Waits for the next block or for the final status.
    pub async fn next(&mut self) -> Item {
        poll_fn(|context| self.poll_next(context)).await
    }

    pub(crate) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Item> {
        let mut state = self.state.lock();
        if let Some(block) = state.blocks.pop_front() {
            self.has_begun = true;
            return Poll::Ready(Item::Message(block));
        }
        let abandoned = || Err(Status::new(Code::Internal, "etcdserver: the response was cut off"));
        match state.end.take().or_else(|| state.is_closed.then(abandoned)) {
            Some(Err(status)) if self.has_begun => return Poll::Ready(Item::Cut(status)),
            Some(end) => return Poll::Ready(Item::End(end)),
            None => {}
        }
        state.receiver = Some(context.waker().clone());
        wake(state.sender.take());
        Poll::Pending
    }
}

impl Drop for BlockSender {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.is_closed = true;
        wake(state.receiver.take());
    }
}

impl Drop for BlockReceiver {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        wake(state.sender.take());
    }
}

fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn blocks_that_were_taken_back_are_not_followed_by_success() {
        let (sender, mut receiver) = channel();
        sender.push(["a", "bc", "def"].map(Bytes::from).into(), Some(Ok(())));
        assert!(matches!(receiver.next().await, Item::Message(block) if block == "a"));
        assert_eq!(sender.take_back(), 5);
        let refill = async {
            sender.wanted().await;
            drop(sender);
        };
        let (item, ()) = tokio::join!(receiver.next(), refill);
        assert!(matches!(item, Item::Cut(status) if status.code == Code::Internal));
    }
}
