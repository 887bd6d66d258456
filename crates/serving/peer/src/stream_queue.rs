//! The queue of messages for one outgoing stream, and the connection that currently drains it.
//!
//! *Invariants.*
//! 1. `queue.len() <= STREAM_MESSAGES_MAX`, and the queue's size in `bytes` exceeds
//!    `STREAM_BYTES_MAX` by at most one message.
//! 2. The queue is empty while no connection is attached.
//! 3. Each connection has a generation number. Only the newest connection takes messages, and
//!    events from older connections are ignored.
//!
//! *Absent.* Sockets, tasks, locks, time.
//!
//! *Contract.* `streamWriter` in `server/etcdserver/api/rafthttp/stream.go` of etcd v3.7.

use std::collections::VecDeque;

use proto::raftpb::Message;

use crate::limits;

/// The sequence number of one connection of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Generation(u64);

/// The result of queuing a message.
#[derive(Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "it lives for a moment, on the stack")]
pub(crate) enum Pushed {
    /// The message was queued.
    Queued,
    /// The queue is full, so the message was dropped.
    Full,
    /// No connection is attached, so the message is returned to be sent another way.
    Detached(Message),
}

/// Describes a connection that was detached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lost {
    /// Whether queued messages were dropped with the connection.
    pub(crate) had_messages: bool,
}

/// The state of one stream's writing end.
#[derive(Debug, Default)]
pub(crate) struct StreamQueue {
    queue: VecDeque<Message>,
    bytes: usize,
    attached: Option<u64>,
    /// The number of connections attached so far.
    count: u64,
}

impl StreamQueue {
    /// Whether a connection is attached.
    pub(crate) fn is_attached(&self) -> bool {
        self.attached.is_some()
    }

    /// Queues a message for the attached connection.
    pub(crate) fn push(&mut self, message: Message) -> Pushed {
        if self.attached.is_none() {
            return Pushed::Detached(message);
        }
        let is_full = self.queue.len() >= limits::STREAM_MESSAGES_MAX
            || self.bytes >= limits::STREAM_BYTES_MAX;
        if is_full {
            return Pushed::Full;
        }
        self.bytes += memory_size(&message);
        self.queue.push_back(message);
        Pushed::Queued
    }

    /// Attaches a new connection. Also describes the previous connection, if one is replaced.
    pub(crate) fn attach(&mut self) -> (Generation, Option<Lost>) {
        let lost = self.close();
        self.count += 1;
        self.attached = Some(self.count);
        (Generation(self.count), lost)
    }

    /// Detaches a connection that has closed. Returns `None` if it was already replaced.
    pub(crate) fn detach(&mut self, generation: Generation) -> Option<Lost> {
        if self.is_current(generation) { self.close() } else { None }
    }

    /// Detaches the current connection, if there is one, and drops the queued messages.
    pub(crate) fn close(&mut self) -> Option<Lost> {
        self.attached.take()?;
        let had_messages = !self.queue.is_empty();
        self.queue = VecDeque::new();
        self.bytes = 0;
        Some(Lost { had_messages })
    }

    /// Whether `generation` is the connection that is attached now.
    pub(crate) fn is_current(&self, generation: Generation) -> bool {
        self.attached == Some(generation.0)
    }

    /// Moves the next messages to `batch`, as many as fit into one chunk of the stream.
    pub(crate) fn take(&mut self, generation: Generation, batch: &mut Vec<Message>) {
        if !self.is_current(generation) {
            return;
        }
        let mut bytes = 0;
        while batch.len() < limits::BATCH_MESSAGES_MAX && bytes < limits::BATCH_BYTES {
            let Some(message) = self.queue.pop_front() else { break };
            bytes += memory_size(&message);
            batch.push(message);
        }
        self.bytes -= bytes;
    }
}

/// About how much memory a message takes.
pub(crate) fn memory_size(message: &Message) -> usize {
    let bytes = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
    let entries =
        message.entries.iter().map(|entry| size_of_val(entry) + bytes(&entry.data)).sum::<usize>();
    size_of_val(message) + bytes(&message.context) + entries
}

#[cfg(test)]
mod tests {
    use proto::raftpb::Entry;

    use super::*;

    fn message(index: u64, bytes: usize) -> Message {
        let entry = Entry { data: Some(vec![0; bytes].into()), ..Entry::default() };
        Message { index: Some(index), entries: vec![entry], ..Message::default() }
    }

    fn take(stream_queue: &mut StreamQueue, generation: Generation) -> Vec<u64> {
        let mut batch = Vec::new();
        stream_queue.take(generation, &mut batch);
        batch.iter().map(Message::index).collect()
    }

    #[test]
    fn without_a_connection_nothing_waits() {
        let mut stream_queue = StreamQueue::default();
        assert_eq!(stream_queue.push(message(1, 0)), Pushed::Detached(message(1, 0)));
        assert_eq!(stream_queue.close(), None);
        let (generation, lost) = stream_queue.attach();
        assert_eq!(lost, None);
        assert_eq!(stream_queue.push(message(2, 0)), Pushed::Queued);
        assert_eq!(take(&mut stream_queue, generation), [2]);
        assert_eq!(stream_queue.detach(generation), Some(Lost { had_messages: false }));
        assert!(!stream_queue.is_attached());
    }

    #[test]
    fn the_newest_connection_is_the_only_one() {
        let mut stream_queue = StreamQueue::default();
        let (old, _) = stream_queue.attach();
        assert_eq!(stream_queue.push(message(1, 0)), Pushed::Queued);
        let (new, lost) = stream_queue.attach();
        assert_eq!(lost, Some(Lost { had_messages: true }));
        assert_eq!(stream_queue.push(message(2, 0)), Pushed::Queued);
        assert!(take(&mut stream_queue, old).is_empty());
        assert_eq!(stream_queue.detach(old), None);
        assert!(stream_queue.is_attached());
        assert_eq!(take(&mut stream_queue, new), [2]);
    }

    #[test]
    fn a_queue_is_bounded_by_messages() {
        let mut stream_queue = StreamQueue::default();
        let (generation, _) = stream_queue.attach();
        for index in 0..limits::STREAM_MESSAGES_MAX as u64 {
            assert_eq!(stream_queue.push(message(index, 0)), Pushed::Queued);
        }
        assert_eq!(stream_queue.push(message(0, 0)), Pushed::Full);
        let taken = take(&mut stream_queue, generation);
        assert_eq!(taken, (0..limits::BATCH_MESSAGES_MAX as u64).collect::<Vec<_>>());
        assert_eq!(stream_queue.push(message(0, 0)), Pushed::Queued);
    }

    #[test]
    fn a_queue_is_bounded_by_bytes() {
        const MIB: usize = 1 << 20;
        let mut stream_queue = StreamQueue::default();
        let (generation, _) = stream_queue.attach();
        let mut count = 0;
        while stream_queue.push(message(count, MIB)) == Pushed::Queued {
            count += 1;
        }
        assert!((limits::STREAM_BYTES_MAX / MIB).abs_diff(count as usize) <= 1, "{count}");
        // A message that is larger than the batch size is sent alone.
        assert_eq!(take(&mut stream_queue, generation), [0]);
        assert_eq!(stream_queue.push(message(count, MIB)), Pushed::Queued);
        while !take(&mut stream_queue, generation).is_empty() {}
        assert_eq!(stream_queue.bytes, 0);
    }
}
