//! Forwards proposals so that each can enter the log only in one term, and repeats those that a
//! change of leader has lost.
//!
//! Any member passes on a `MsgProp`, so nobody can tell that it will never commit. A *bound
//! proposal* names a term instead. The leader of that term appends it, and everybody else drops it.
//!
//! *Invariants.*
//! 1. A bound proposal goes only to a leader that has announced in this term that it accepts them.
//!    Other leaders, such as etcd, get a `MsgProp`, which is never repeated.
//! 2. A proposal is repeated only if this member has applied every entry of its term, one by one,
//!    and its caller has then shown that it still waits.
//!
//! *Contract.* None; see decision 074.

use base::mutant;
use base::{MemberId, Moment, RequestId, Term};
use proto::raftpb::{Message, MessageType};
use raft::Role;

use super::Node;
use crate::effect::Completion;
use crate::held::Proposal;
use crate::input::BOUND_PROPOSAL;

/// Marks a leader's heartbeats, and the first appends of its term, with the announcement that it
/// accepts bound proposals. etcd neither sets nor reads the field `vote` in these messages.
pub(super) fn announce(message: &mut Message) {
    let is_announced = match message.r#type() {
        MessageType::MsgHeartbeat => true,
        MessageType::MsgApp => message.log_term != message.term,
        _ => false,
    };
    if is_announced {
        message.vote = message.term;
    }
}

impl Node {
    /// Notes the announcement in a message from a leader; see [`announce`].
    pub(super) fn note_announcement(&mut self, message: &Message) {
        if message.vote() == message.term() {
            self.proposals.binding_term = self.proposals.binding_term.max(Term(message.term()));
        }
    }

    /// Sends a bound proposal to the leader. Returns false if that is not possible.
    pub(super) fn forward_bound(
        &mut self,
        id: RequestId,
        proposal: &Proposal,
        until: Moment,
    ) -> bool {
        let status = self.raft.status();
        let can_bind = status.role == Role::Follower
            && status.leader != MemberId::NONE
            && status.term == self.proposals.binding_term
            && self.proposals.in_flight.has_room(proposal.bytes());
        if !can_bind {
            return false;
        }
        let message = Message {
            r#type: Some(BOUND_PROPOSAL.into()),
            to: Some(status.leader.0),
            from: Some(self.config.member.0),
            term: Some(status.term.0),
            entries: vec![proposal.entry()],
            ..Message::default()
        };
        mutant!(ForwardTwice, self.effects.send.push(message.clone()));
        self.effects.send.push(message);
        self.proposals.in_flight.insert(id, proposal.clone(), status.term, until);
        true
    }

    /// Appends a bound proposal if this member leads its term, and otherwise drops it.
    pub(super) fn append_bound(&mut self, message: Message) {
        let status = self.raft.status();
        // The sender repeats the proposal if the named term ends without it. If a later leader
        // appended it too, it could be applied twice.
        let is_in_term = status.role == Role::Leader && message.term() == status.term.0;
        mutant!(BoundToAnyTerm, let is_in_term = true);
        if is_in_term {
            let r#type = Some(MessageType::MsgProp.into());
            // Raft drops it during a transfer. Its sender repeats it under the next leader.
            let _dropped = self.raft.step(Message { r#type, term: None, ..message });
        }
    }

    /// Reports what was submitted before `term` as lost, after an entry of `term` has been applied.
    pub(super) fn report_lost(&mut self, term: Term) {
        let lost = self.proposals.in_flight.mark_lost(term);
        self.completions.extend(lost.into_iter().map(Completion::Lost));
    }

    /// Proposes a lost proposal again, unless it has been forgotten.
    pub(super) fn repeat(&mut self, id: RequestId) {
        if let Some(proposal) = self.proposals.in_flight.take_lost(id) {
            self.propose(id, proposal);
        }
    }
}
