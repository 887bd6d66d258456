//! Proposals that came without a leader, during a leadership transfer, or at a follower whose disk
//! does not respond. They wait as long as their caller does, and at most for the request timeout.
//! Those that other members have forwarded wait for a leader too.
//!
//! *Invariants.* `count <= HELD_MAX` and `bytes <= HELD_BYTES_MAX`; what is older than the request
//! timeout is refused with etcd's error for that.
//!
//! *Contract.* `raft.Node.Propose` of go.etcd.io/raft v3.7.0, which blocks its caller until there
//! is a leader.

use std::collections::VecDeque;

use base::mutant::{Mutant, is_on};
use base::{Moment, RequestId};
use bytes::Bytes;
use proto::raftpb::{ConfChange, Message};

use crate::effect::Completion;
use crate::requests::Rejected;

/// Proposals that may wait for a leader.
const HELD_MAX: usize = 16_384;

/// Their data.
const HELD_BYTES_MAX: usize = 256 << 20;

/// What is to be proposed.
#[derive(Debug, Clone)]
pub(crate) enum Proposal {
    /// An encoded request.
    Request(Bytes),
    /// A change of the members.
    Change(Box<ConfChange>),
}

impl Proposal {
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Request(data) => data.len(),
            Self::Change(change) => change.context().len(),
        }
    }
}

struct Waiting {
    id: RequestId,
    proposal: Proposal,
    until: Moment,
}

/// Messages with the proposals of other members, in order of arrival.
#[derive(Default)]
pub(crate) struct Forwarded {
    /// Each with the moment from which it is dropped.
    waiting: Vec<(Moment, Message)>,
    bytes: usize,
}

impl Forwarded {
    /// Takes a message in. If there are too many, it is lost as on the network.
    pub(crate) fn push(&mut self, message: Message, until: Moment) {
        let bytes = message.entries.iter().map(|entry| entry.data().len()).sum::<usize>();
        if self.waiting.len() < HELD_MAX && self.bytes + bytes <= HELD_BYTES_MAX {
            self.bytes += bytes;
            self.waiting.push((until, message));
        }
    }

    /// Takes out all messages that have not waited for too long.
    pub(crate) fn take(&mut self, now: Moment) -> impl Iterator<Item = Message> + use<> {
        let waiting = std::mem::take(self).waiting.into_iter();
        waiting.filter(move |(until, _)| now < *until).map(|(_, message)| message)
    }
}

/// The proposals of this member's clients, in order of arrival.
#[derive(Default)]
pub(crate) struct Held {
    waiting: VecDeque<Waiting>,
    bytes: usize,
}

impl Held {
    /// Takes a proposal in; false when there are too many.
    pub(crate) fn push(&mut self, id: RequestId, proposal: Proposal, until: Moment) -> bool {
        let bytes = self.bytes + proposal.bytes();
        let fits = self.waiting.len() < HELD_MAX && bytes <= HELD_BYTES_MAX;
        if fits {
            self.bytes = bytes;
            self.waiting.push_back(Waiting { id, proposal, until });
        }
        fits
    }

    /// Takes the oldest one out.
    pub(crate) fn pop(&mut self) -> Option<(RequestId, Proposal)> {
        let first = self.waiting.pop_front()?;
        self.bytes -= first.proposal.bytes();
        Some((first.id, first.proposal))
    }

    /// Drops a proposal if it waits here.
    pub(crate) fn remove(&mut self, id: RequestId) {
        let position = self.waiting.iter().position(|waiting| waiting.id == id);
        if let Some(removed) = position.and_then(|position| self.waiting.remove(position)) {
            self.bytes -= removed.proposal.bytes();
        }
    }

    /// When the oldest one will have waited for too long.
    pub(crate) fn deadline(&self) -> Option<Moment> {
        self.waiting.front().map(|first| first.until)
    }

    /// Refuses what has waited for too long.
    pub(crate) fn expire(&mut self, now: Moment, completions: &mut Vec<Completion>) {
        while self.deadline().is_some_and(|until| until <= now)
            && let Some((id, proposal)) = self.pop()
        {
            self.forget(id, proposal, now);
            completions.push(Completion::Refused { id, reason: Rejected::DeadlineExceeded });
        }
    }

    /// The caller has gone: drops its proposal.
    fn forget(&mut self, id: RequestId, proposal: Proposal, now: Moment) {
        if is_on(Mutant::RefuseAndPropose) {
            self.push(id, proposal, now + std::time::Duration::from_secs(3_600));
        }
    }

    /// Refuses everything.
    pub(crate) fn refuse(&mut self, reason: &Rejected, completions: &mut Vec<Completion>) {
        while let Some((id, _)) = self.pop() {
            completions.push(Completion::Refused { id, reason: reason.clone() });
        }
    }
}
