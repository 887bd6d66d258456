//! The bounded queue of messages that wait to be sent on one client's stream.
//!
//! ```text
//!  a producer ─► reserve, or try_reserve ─► MessageSender::put ─► Queue ─► hyper
//! ```
//!
//! *Invariants.* The queue holds at most [`QUEUE_BYTES_MAX`] bytes, or one larger message. Each
//! message is charged [`MESSAGE_COST`] extra. Up to [`SHORT_MESSAGES_MAX`] replies to the client's
//! own requests have a separate budget, so a backlog of events does not block the next request.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use grpc::Status;
use http_body::Frame;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// The maximum number of bytes that are queued for a slow client.
const QUEUE_BYTES_MAX: usize = 1 << 20;

/// The maximum number of replies to requests that are queued for a slow client.
const SHORT_MESSAGES_MAX: usize = 1_024;

/// The estimated memory overhead of a queued message.
const MESSAGE_COST: usize = 128;

/// Small queued messages are combined into one frame until it reaches this size.
const GATHERED_BYTES: usize = 64 * 1024;

/// One or more framed messages that must be sent with nothing in between. The buffers in `tail` may
/// be shared by many clients.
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

/// The error when the client has disconnected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Disconnected;

/// The reason why a message could not be queued.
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

/// The receiving half of a client's queue, which the client's connection reads.
pub(super) struct Queue {
    items: mpsc::UnboundedReceiver<Item>,
    /// An item that was taken from the channel but did not fit into the previous frame.
    next: Option<Item>,
    tail: VecDeque<Bytes>,
}

/// Creates an empty queue and its sender.
pub(super) fn queue() -> (MessageSender, Queue) {
    let (sender, items) = mpsc::unbounded_channel();
    let capacity = Arc::new(Semaphore::new(QUEUE_BYTES_MAX));
    let short_capacity = Arc::new(Semaphore::new(SHORT_MESSAGES_MAX));
    let sender = MessageSender { items: sender, capacity, short_capacity };
    (sender, Queue { items, next: None, tail: VecDeque::new() })
}

/// Reserved queue capacity for one message.
pub(super) struct QueuePermit(OwnedSemaphorePermit);

impl MessageSender {
    /// Reserves capacity for a message without waiting.
    pub(super) fn try_reserve(&self, message: &Framed) -> Result<QueuePermit, Refused> {
        match Arc::clone(&self.capacity).try_acquire_many_owned(message.cost()) {
            Ok(permit) => Ok(QueuePermit(permit)),
            Err(_) if self.items.is_closed() => Err(Refused::Disconnected),
            Err(_) => Err(Refused::Full),
        }
    }

    /// Waits for capacity for a message.
    pub(super) async fn reserve(&self, message: &Framed) -> Result<QueuePermit, Disconnected> {
        self.acquire(&self.capacity, message.cost()).await
    }

    /// Waits for capacity for a short response to a request. Events do not use this capacity.
    pub(super) async fn reserve_short(&self) -> Result<QueuePermit, Disconnected> {
        self.acquire(&self.short_capacity, 1).await
    }

    async fn acquire(
        &self,
        capacity: &Arc<Semaphore>,
        cost: u32,
    ) -> Result<QueuePermit, Disconnected> {
        tokio::select! {
            permit = Arc::clone(capacity).acquire_many_owned(cost) => {
                permit.map(QueuePermit).map_err(|_| Disconnected)
            }
            () = self.items.closed() => Err(Disconnected),
        }
    }

    /// Queues a message.
    pub(super) fn put(
        &self,
        message: Framed,
        QueuePermit(permit): QueuePermit,
    ) -> Result<(), Disconnected> {
        self.items.send(Item::Message(message, permit)).map_err(|_| Disconnected)
    }

    /// Queues a message as soon as there is capacity.
    pub(super) async fn send(&self, message: Framed) -> Result<(), Disconnected> {
        let permit = self.reserve(&message).await?;
        self.put(message, permit)
    }

    /// Ends the stream with a status. Messages that are queued afterwards are discarded.
    pub(super) fn end(&self, ended: Result<(), Status>) {
        // This fails only if the client has already disconnected.
        let _gone = self.items.send(Item::End(ended));
    }

    /// Whether the client has disconnected.
    pub(super) fn is_closed(&self) -> bool {
        self.items.is_closed()
    }

    /// Waits until the client has disconnected.
    pub(super) async fn closed(&self) {
        self.items.closed().await;
    }
}

impl Queue {
    /// Returns the next frame to send to the client.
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
                return Poll::Ready(Some(grpc::Item::End(ended).into_frame()));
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

    async fn frame(queue: &mut Queue) -> Option<Result<Bytes, http::HeaderMap>> {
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
        assert_eq!(frame(&mut queue).await.unwrap().unwrap_err(), grpc::ok_trailers());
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

    #[tokio::test]
    async fn replies_wait_until_the_client_reads() {
        let (sender, mut queue) = queue();
        for _ in 0..SHORT_MESSAGES_MAX {
            sender.put(message(1), sender.reserve_short().await.unwrap()).unwrap();
        }
        assert_eq!(sender.short_capacity.available_permits(), 0);
        let (permit, _) = tokio::join!(sender.reserve_short(), frame(&mut queue));
        assert!(permit.is_ok());
    }
}
