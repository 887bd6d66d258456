//! Flow control for replication: the window of append messages that a follower has not acknowledged
//! yet.
//!
//! *Invariants.*
//! 1. Indexes ascend from the oldest message to the newest.
//! 2. The window holds at most `messages_max` messages.
//!
//! *Contract.* `tracker/inflights.go` of go.etcd.io/raft v3.7.0.

use std::collections::VecDeque;

use base::LogIndex;

/// The unacknowledged append messages of one follower.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inflights {
    /// The index of the last entry of each message.
    messages: VecDeque<LogIndex>,
    messages_max: usize,
}

impl Inflights {
    /// Creates an empty window.
    pub(crate) fn new(messages_max: usize) -> Self {
        Self { messages: VecDeque::new(), messages_max }
    }

    /// Whether the window is full, so that no more entries may be sent.
    pub fn is_full(&self) -> bool {
        self.messages.len() >= self.messages_max
    }

    /// The number of unacknowledged messages.
    pub fn count(&self) -> usize {
        self.messages.len()
    }

    /// Records a sent message whose last entry is `last`. The window must not be full.
    pub(crate) fn add(&mut self, last: LogIndex) {
        assert!(!self.is_full(), "a message was sent although the window is full");
        let is_in_order = self.messages.back().is_none_or(|newest| *newest < last);
        assert!(is_in_order, "messages must be sent in log order");
        self.messages.push_back(last);
    }

    /// Removes the messages that an acknowledgement of `index` covers.
    pub(crate) fn free_to(&mut self, index: LogIndex) {
        while self.messages.pop_front_if(|oldest| *oldest <= index).is_some() {}
    }

    /// Empties the window.
    pub(crate) fn clear(&mut self) {
        self.messages.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_is_bounded_in_messages() {
        let mut window = Inflights::new(2);
        window.add(LogIndex(3));
        assert!(!window.is_full());
        window.add(LogIndex(7));
        assert!(window.is_full());
        window.free_to(LogIndex(2));
        assert_eq!(window.count(), 2, "an earlier index frees no message");
        window.free_to(LogIndex(6));
        assert_eq!(window.count(), 1);
        window.free_to(LogIndex(100));
        assert_eq!(window.count(), 0);
        window.add(LogIndex(101));
        window.clear();
        assert_eq!(window.count(), 0);
    }
}
