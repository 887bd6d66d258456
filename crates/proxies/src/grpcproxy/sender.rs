//! The messages that wait for one client's connection, bounded in bytes.
//!
//! ```text
//!  a producer ─► reserve, or try_reserve ─► MessageSender::put ─► Queue ─► hyper
//! ```
//!
//! *Invariants.* At most [`QUEUE_BYTES_MAX`] wait, or one longer message; every message counts for
//! [`MESSAGE_COST`] more than it has. Beside them, up to [`SHORT_MESSAGES_MAX`] responses to the
//! client's own requests wait, so that a backlog of events does not delay the next request.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use grpc::{Status, ok_trailers};
use http::HeaderMap;
use http_body::Frame;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// Bytes that may wait for a client that reads slowly.
const QUEUE_BYTES_MAX: usize = 1 << 20;

/// Responses to requests that may wait for a client that reads slowly.
const SHORT_MESSAGES_MAX: usize = 1_024;

/// The memory that a message takes beside its bytes, about.
const MESSAGE_COST: usize = 128;

/// Messages that wait already are sent together up to this many bytes.
const GATHERED_BYTES: usize = 64 * 1024;

/// One or more framed messages that are sent without any other in between. The pieces after the
/// first may be shared by many clients.
#[derive(Debug, Clone)]
pub(super) struct Framed {
    pub head: Bytes,
    pub tail: Vec<Bytes>,
}

impl Framed {
    fn cost(&self) -> u32 {
        let bytes =
            self.head.len() + self.tail.iter().map(Bytes::len).sum::<usize>() + MESSAGE_COST;
        u32::try_from(bytes.min(QUEUE_BYTES_MAX)).unwrap_or(u32::MAX)
    }
}

impl From<Bytes> for Framed {
    fn from(head: Bytes) -> Self {
        Self { head, tail: Vec::new() }
    }
}

enum Item {
    Message(Framed, OwnedSemaphorePermit),
    End(Result<(), Status>),
}

/// The client is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Disconnected;

/// Why a message was not taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refused {
    Full,
    Disconnected,
}

/// The sending half of a client's queue.
#[derive(Clone)]
pub(super) struct MessageSender {
    items: mpsc::UnboundedSender<Item>,
    capacity: Arc<Semaphore>,
    short_capacity: Arc<Semaphore>,
}

/// The receiving half, which its connection reads.
pub(super) struct Queue {
    items: mpsc::UnboundedReceiver<Item>,
    /// Received, and not yet sent.
    next: Option<Item>,
    tail: VecDeque<Bytes>,
}

/// An empty queue.
pub(super) fn queue() -> (MessageSender, Queue) {
    let (sender, items) = mpsc::unbounded_channel();
    let capacity = Arc::new(Semaphore::new(QUEUE_BYTES_MAX));
    let short_capacity = Arc::new(Semaphore::new(SHORT_MESSAGES_MAX));
    let sender = MessageSender { items: sender, capacity, short_capacity };
    (sender, Queue { items, next: None, tail: VecDeque::new() })
}

/// The right to queue one message.
pub(super) struct Permit(OwnedSemaphorePermit);

impl MessageSender {
    /// Reserves capacity for a message, if there is some now.
    pub(super) fn try_reserve(&self, message: &Framed) -> Result<Permit, Refused> {
        match Arc::clone(&self.capacity).try_acquire_many_owned(message.cost()) {
            Ok(permit) => Ok(Permit(permit)),
            Err(_) if self.items.is_closed() => Err(Refused::Disconnected),
            Err(_) => Err(Refused::Full),
        }
    }

    /// Waits for capacity for a message.
    pub(super) async fn reserve(&self, message: &Framed) -> Result<Permit, Disconnected> {
        self.acquire(&self.capacity, message.cost()).await
    }

    /// Waits for capacity for a short response to a request. Events do not use this capacity.
    pub(super) async fn reserve_short(&self) -> Result<Permit, Disconnected> {
        self.acquire(&self.short_capacity, 1).await
    }

    async fn acquire(&self, capacity: &Arc<Semaphore>, cost: u32) -> Result<Permit, Disconnected> {
        tokio::select! {
            permit = Arc::clone(capacity).acquire_many_owned(cost) => {
                permit.map(Permit).map_err(|_| Disconnected)
            }
            () = self.items.closed() => Err(Disconnected),
        }
    }

    /// Queues a message.
    pub(super) fn put(&self, message: Framed, Permit(permit): Permit) -> Result<(), Disconnected> {
        self.items.send(Item::Message(message, permit)).map_err(|_| Disconnected)
    }

    /// Queues a message as soon as there is capacity.
    pub(super) async fn send(&self, message: Framed) -> Result<(), Disconnected> {
        let permit = self.reserve(&message).await?;
        self.put(message, permit)
    }

    /// Ends the stream with a status. What is queued later is not sent.
    pub(super) fn end(&self, ended: Result<(), Status>) {
        // Fails when the client is gone.
        let _gone = self.items.send(Item::End(ended));
    }

    /// Waits until the client is gone.
    pub(super) async fn closed(&self) {
        self.items.closed().await;
    }
}

impl Queue {
    /// The next frame for the connection.
    pub(super) fn poll_frame(&mut self, context: &mut Context<'_>) -> Poll<Option<Frame<Bytes>>> {
        if let Some(piece) = self.tail.pop_front() {
            return Poll::Ready(Some(Frame::data(piece)));
        }
        let item = match self.next.take() {
            Some(item) => item,
            None => match ready!(self.items.poll_recv(context)) {
                Some(item) => item,
                None => return Poll::Ready(None),
            },
        };
        let first = match item {
            Item::Message(first, _permit) => first,
            Item::End(ended) => {
                self.items.close();
                let trailers = ended.map_or_else(
                    |status| {
                        let mut trailers = HeaderMap::with_capacity(2);
                        status.put(&mut trailers);
                        trailers
                    },
                    |()| ok_trailers(),
                );
                return Poll::Ready(Some(Frame::trailers(trailers)));
            }
        };
        if !first.tail.is_empty() {
            self.tail = first.tail.into();
            return Poll::Ready(Some(Frame::data(first.head)));
        }
        Poll::Ready(Some(Frame::data(self.gather(first.head, context))))
    }

    /// Joins a short message with those that are queued behind it.
    fn gather(&mut self, first: Bytes, context: &mut Context<'_>) -> Bytes {
        let mut gathered = BytesMut::new();
        while first.len() + gathered.len() < GATHERED_BYTES {
            match self.items.poll_recv(context) {
                Poll::Ready(Some(Item::Message(message, _permit))) if message.tail.is_empty() => {
                    if gathered.is_empty() {
                        gathered.extend_from_slice(&first);
                    }
                    gathered.extend_from_slice(&message.head);
                }
                Poll::Ready(item) => {
                    self.next = item;
                    break;
                }
                Poll::Pending => break,
            }
        }
        if gathered.is_empty() { first } else { gathered.freeze() }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    fn message(length: usize) -> Framed {
        Bytes::from(vec![7; length]).into()
    }

    fn offer(sender: &MessageSender, message: Framed) -> Result<(), Refused> {
        let permit = sender.try_reserve(&message)?;
        sender.put(message, permit).map_err(|Disconnected| Refused::Disconnected)
    }

    async fn frame(queue: &mut Queue) -> Option<Result<Bytes, HeaderMap>> {
        let frame = poll_fn(|context| queue.poll_frame(context)).await?;
        Some(frame.into_data().map_err(|frame| frame.into_trailers().unwrap()))
    }

    #[tokio::test]
    async fn queued_messages_are_sent_together_and_in_order() {
        let (sender, mut queue) = queue();
        assert_eq!(offer(&sender, message(3)), Ok(()));
        assert_eq!(offer(&sender, message(4)), Ok(()));
        let shared =
            Framed { head: Bytes::from_static(b"head"), tail: vec![Bytes::from_static(b"tail")] };
        assert_eq!(offer(&sender, shared), Ok(()));
        sender.end(Ok(()));
        assert_eq!(frame(&mut queue).await.unwrap().unwrap().len(), 7);
        assert_eq!(frame(&mut queue).await.unwrap().unwrap(), "head");
        assert_eq!(frame(&mut queue).await.unwrap().unwrap(), "tail");
        assert_eq!(frame(&mut queue).await.unwrap().unwrap_err(), ok_trailers());
        assert_eq!(offer(&sender, message(1)), Err(Refused::Disconnected));
    }

    #[tokio::test]
    async fn the_queue_of_a_client_is_bounded() {
        let (sender, mut queue) = queue();
        let mut taken = 0;
        while offer(&sender, message(60_000)).is_ok() {
            taken += 60_000;
        }
        assert!(taken <= QUEUE_BYTES_MAX && taken > QUEUE_BYTES_MAX / 2, "{taken}");
        assert_eq!(offer(&sender, message(60_000)), Err(Refused::Full));
        let waiting = tokio::spawn({
            let sender = sender.clone();
            async move { sender.send(message(2 * QUEUE_BYTES_MAX)).await }
        });
        let mut received = 0;
        while received < taken + 2 * QUEUE_BYTES_MAX {
            received += frame(&mut queue).await.unwrap().unwrap().len();
        }
        assert_eq!(waiting.await.unwrap(), Ok(()));
        drop(queue);
        assert_eq!(offer(&sender, message(1)), Err(Refused::Disconnected));
        assert_eq!(sender.send(message(1)).await, Err(Disconnected));
    }
}
