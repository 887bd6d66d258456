//! Queues for proposals that cannot go to raft yet: there is no leader, the leader seems to be
//! gone, leadership is being transferred, or this follower's disk has stalled. A proposal waits
//! until its caller gives up, and at most for the request timeout. Proposals forwarded by other
//! members also wait for a leader.
//!
//! *Invariants.* `count <= HELD_MAX` and `bytes <= HELD_BYTES_MAX`. A proposal that outlasts the
//! request timeout fails with the same error as in etcd.
//!
//! *Contract.* `raft.Node.Propose` of go.etcd.io/raft v3.7.0, which blocks its caller until there
//! is a leader.

use std::collections::VecDeque;

use base::mutant;
use base::{Moment, RequestId};
use bytes::Bytes;
use proto::raftpb::{ConfChange, Entry, Message};

use crate::effect::Completion;
use crate::requests::Rejected;

/// The maximum number of proposals that wait for a leader.
pub(crate) const HELD_MAX: usize = 16_384;

/// The maximum total size of the proposals that wait for a leader.
pub(crate) const HELD_BYTES_MAX: usize = 256 << 20;

/// The content of a proposal.
#[derive(Debug, Clone)]
#[cfg_attr(feature = "search", derive(Hash))]
pub(crate) enum Proposal {
    /// An encoded request.
    Request(Bytes),
    /// A membership change.
    Change(Box<ConfChange>),
}

impl Proposal {
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Request(data) => data.len(),
            Self::Change(change) => change.context().len(),
        }
    }

    pub(crate) fn entry(&self) -> Entry {
        match self {
            Self::Request(data) => raft::normal_entry(data.clone()),
            Self::Change(change) => raft::conf_change_entry(change),
        }
    }
}

#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(crate) struct Waiting {
    id: RequestId,
    pub(crate) proposal: Proposal,
    pub(crate) until: Moment,
}

/// Messages with the proposals of other members, in order of arrival.
#[derive(Default)]
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(crate) struct Forwarded {
    /// The messages, each with its expiry time.
    pub(crate) waiting: Vec<(Moment, Message)>,
    pub(crate) bytes: usize,
}

impl Forwarded {
    /// Queues a message. If the queue is full, the message is dropped as if the network had lost
    /// it.
    pub(crate) fn push(&mut self, message: Message, until: Moment) {
        let bytes = message.entries.iter().map(|entry| entry.data().len()).sum::<usize>();
        if self.waiting.len() < HELD_MAX && self.bytes + bytes <= HELD_BYTES_MAX {
            self.bytes += bytes;
            self.waiting.push((until, message));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Empties the queue, and returns the messages that have not expired.
    pub(crate) fn take(&mut self, now: Moment) -> impl Iterator<Item = Message> + use<> {
        let waiting = std::mem::take(self).waiting.into_iter();
        waiting.filter(move |(until, _)| now < *until).map(|(_, message)| message)
    }
}

/// The proposals of this member's clients, in order of arrival.
#[derive(Default)]
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(crate) struct Held {
    pub(crate) waiting: VecDeque<Waiting>,
    pub(crate) bytes: usize,
}

impl Held {
    /// Queues a proposal. Returns false if the queue is full.
    pub(crate) fn push(&mut self, id: RequestId, proposal: Proposal, until: Moment) -> bool {
        let bytes = self.bytes + proposal.bytes();
        let fits = self.waiting.len() < HELD_MAX && bytes <= HELD_BYTES_MAX;
        if fits {
            self.bytes = bytes;
            self.waiting.push_back(Waiting { id, proposal, until });
        }
        fits
    }

    /// Removes and returns the oldest proposal.
    pub(crate) fn pop(&mut self) -> Option<(RequestId, Proposal)> {
        let first = self.waiting.pop_front()?;
        self.bytes -= first.proposal.bytes();
        Some((first.id, first.proposal))
    }

    /// Drops the proposal with this ID, if it is queued.
    pub(crate) fn remove(&mut self, id: RequestId) {
        let position = self.waiting.iter().position(|waiting| waiting.id == id);
        if let Some(removed) = position.and_then(|position| self.waiting.remove(position)) {
            self.bytes -= removed.proposal.bytes();
        }
    }

    /// When the oldest proposal expires.
    pub(crate) fn deadline(&self) -> Option<Moment> {
        self.waiting.front().map(|first| first.until)
    }

    /// Rejects the proposals that have expired.
    pub(crate) fn expire(&mut self, now: Moment, completions: &mut Vec<Completion>) {
        while self.deadline().is_some_and(|until| until <= now)
            && let Some((id, proposal)) = self.pop()
        {
            self.forget(id, proposal, now);
            completions.push(Completion::Refused { id, reason: Rejected::DeadlineExceeded });
        }
    }

    /// Drops an expired proposal. The mutant keeps it, so that it takes effect after its rejection.
    fn forget(&mut self, id: RequestId, proposal: Proposal, now: Moment) {
        mutant!(
            RefuseAndPropose,
            self.push(id, proposal, now + std::time::Duration::from_secs(3_600))
        );
    }

    /// Rejects all queued proposals.
    pub(crate) fn refuse(&mut self, reason: &Rejected, completions: &mut Vec<Completion>) {
        while let Some((id, _)) = self.pop() {
            completions.push(Completion::Refused { id, reason: reason.clone() });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_queues_take_proposals_again_after_their_timeout() {
        for (bytes, count) in [(1, HELD_MAX), (HELD_BYTES_MAX / 256, 256)] {
            let proposal = Proposal::Request(vec![0; bytes].into());
            let message = Message { entries: vec![proposal.entry()], ..Message::default() };
            let (mut held, mut forwarded) = (Held::default(), Forwarded::default());
            for until in [1, 2].map(Moment::from_nanos) {
                for number in 0..=count {
                    let is_held = held.push(RequestId(number as u64), proposal.clone(), until);
                    assert_eq!(is_held, number < count);
                    forwarded.push(message.clone(), until);
                }
                let mut refused = Vec::new();
                held.expire(until, &mut refused);
                assert_eq!(refused.len(), count);
                assert_eq!(forwarded.take(Moment::default()).count(), count);
            }
        }
    }
}
