//! Flow control for replication: the window of append messages that a follower has not acknowledged
//! yet.
//!
//! *Invariants.*
//! 1. Indexes ascend from the oldest message to the newest.
//! 2. The window holds at most `messages_max` messages, and is full at [`BYTES_MAX`].
//!
//! *Contract.* `tracker/inflights.go` of go.etcd.io/raft v3.7.0.

use std::collections::VecDeque;

use base::LogIndex;
use proto::raftpb::Entry;

/// The size of the window. It must be well below that of the transport's queue, because an overflow
/// there makes the leader repeat entries that are still queued.
pub(crate) const BYTES_MAX: usize = 16 << 20;

/// The memory that an entry takes in a queue.
pub fn queued_bytes(entry: &Entry) -> usize {
    size_of::<Entry>() + entry.data().len()
}

/// The unacknowledged append messages of one follower.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub struct Inflights {
    /// The index of the last entry of each message, and the size of the message.
    pub(crate) messages: VecDeque<(LogIndex, usize)>,
    pub(crate) bytes: usize,
    pub(crate) messages_max: usize,
}

impl Inflights {
    /// Creates an empty window.
    pub(crate) fn new(messages_max: usize) -> Self {
        Self { messages: VecDeque::new(), bytes: 0, messages_max }
    }

    /// Whether the window is full, so that no more entries may be sent.
    pub fn is_full(&self) -> bool {
        self.messages.len() >= self.messages_max || self.free_bytes() == 0
    }

    pub(crate) fn free_bytes(&self) -> usize {
        BYTES_MAX.saturating_sub(self.bytes)
    }

    /// The number of unacknowledged messages.
    pub fn count(&self) -> usize {
        self.messages.len()
    }

    /// Records a sent message whose last entry is `last`. The window must not be full.
    pub(crate) fn add(&mut self, last: LogIndex, bytes: usize) {
        assert!(!self.is_full(), "a message was sent although the window is full");
        let is_in_order = self.messages.back().is_none_or(|(newest, _)| *newest < last);
        assert!(is_in_order, "messages must be sent in log order");
        self.messages.push_back((last, bytes));
        self.bytes += bytes;
    }

    /// Removes the messages that an acknowledgement of `index` covers.
    pub(crate) fn free_to(&mut self, index: LogIndex) {
        while let Some((_, bytes)) = self.messages.pop_front_if(|(last, _)| *last <= index) {
            self.bytes -= bytes;
        }
    }

    /// Empties the window.
    pub(crate) fn clear(&mut self) {
        self.messages.clear();
        self.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_is_bounded_in_bytes() {
        let mut window = Inflights::new(9);
        window.add(LogIndex(1), BYTES_MAX - 1);
        window.add(LogIndex(2), 5);
        assert!(window.is_full());
        window.free_to(LogIndex(1));
        assert_eq!(window.free_bytes(), BYTES_MAX - 5);
    }

    #[test]
    fn the_window_is_bounded_in_messages() {
        let mut window = Inflights::new(2);
        window.add(LogIndex(3), 1);
        assert!(!window.is_full());
        window.add(LogIndex(7), 1);
        assert!(window.is_full());
        window.free_to(LogIndex(2));
        assert_eq!(window.count(), 2, "an earlier index frees no message");
        window.free_to(LogIndex(6));
        assert_eq!(window.count(), 1);
        window.free_to(LogIndex(100));
        assert_eq!(window.count(), 0);
        window.add(LogIndex(101), 1);
        window.clear();
        assert_eq!(window.count(), 0);
    }
}
