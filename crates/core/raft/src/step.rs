//! Dispatches incoming messages, first by term and then by role. They come from other members, or
//! from this member itself after a write to its disk.
//!
//! *Contract.* `raft.go`, `rawnode.go` of go.etcd.io/raft v3.7.0. Where that library panics on an
//! inconsistent message, this crate rejects the message.

use base::mutant;
use base::{LogIndex, MemberId, Term};
use bytes::Bytes;
use proto::raftpb::{Entry, Message, MessageType};
use thiserror::Error;

use crate::core::{Raft, Role};
use crate::log::Position;
use crate::message;
use crate::propose::ProposeError;
use crate::ready::ReadState;

/// The largest term or index accepted from another member. No real cluster reaches it, and it
/// leaves headroom so that incrementing cannot overflow.
pub(crate) const NUMBER_MAX: u64 = u64::MAX / 2;

/// The reasons why a message is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum StepError {
    /// The message type is internal to a member.
    #[error("message type {0:?} is internal and cannot come from another member")]
    Local(MessageType),
    /// The message is a response from a sender that is not a member.
    #[error("response from {0}, which is not a member")]
    UnknownMember(MemberId),
    /// A proposal that was forwarded to this member was dropped.
    #[error("proposal dropped: {0}")]
    Dropped(#[from] ProposeError),
    /// The message is inconsistent.
    #[error("malformed message: {0}")]
    Malformed(&'static str),
}

impl Raft {
    /// Handles an incoming message.
    pub fn step(&mut self, message: Message) -> Result<(), StepError> {
        let kind = message.r#type();
        let (term, from) = (Term(message.term()), MemberId(message.from()));
        if message::is_local(kind) {
            return Err(StepError::Local(kind));
        }
        self.check_origin(&message, kind, from)?;
        // Do this before the checks below can drop the message. A member that does not learn of a
        // committed change keeps the old voters, and may wait for a removed member's vote for ever.
        if message::is_about_votes(kind) {
            self.adopt_commit(&message);
        }
        if message::is_response(kind) && self.tracker.progress(from).is_none() {
            return Err(StepError::UnknownMember(from));
        }
        match kind {
            // Proposals and read requests carry no term.
            MessageType::MsgProp => return self.step_proposals(message.entries, from),
            MessageType::MsgReadIndex => {
                self.step_read_request(from, read_context(&message)?);
                return Ok(());
            }
            _ => {}
        }
        if term > self.term {
            if !self.step_newer_term(&message, kind, term, from) {
                return Ok(());
            }
        } else if term < self.term {
            self.step_older_term(kind, from);
            return Ok(());
        }
        self.step_current_term(message, kind, from)
    }

    /// Rejects terms and senders that no correct member would ever use.
    fn check_origin(
        &self,
        message: &Message,
        kind: MessageType,
        from: MemberId,
    ) -> Result<(), StepError> {
        if message.term() > NUMBER_MAX {
            return Err(StepError::Malformed("the term is too large"));
        }
        let from_self = match kind {
            // A member sends these to itself after a disk write, or gets them forwarded back.
            MessageType::MsgAppResp => !message.reject(),
            MessageType::MsgVoteResp
            | MessageType::MsgPreVoteResp
            | MessageType::MsgProp
            | MessageType::MsgReadIndex
            | MessageType::MsgTransferLeader => true,
            _ => false,
        };
        if from == self.config.id && !from_self {
            return Err(StepError::Malformed("a member never sends this message type to itself"));
        }
        // Only proposals and read requests may have no sender, which stands for this member.
        let is_anonymous = matches!(kind, MessageType::MsgProp | MessageType::MsgReadIndex);
        if from == MemberId::NONE && !is_anonymous {
            return Err(StepError::Malformed("the message has no sender"));
        }
        Ok(())
    }

    fn step_current_term(
        &mut self,
        message: Message,
        kind: MessageType,
        from: MemberId,
    ) -> Result<(), StepError> {
        match kind {
            MessageType::MsgVote | MessageType::MsgPreVote => self.step_vote(&message, kind),
            MessageType::MsgApp | MessageType::MsgHeartbeat | MessageType::MsgSnap => {
                return self.step_from_leader(message, kind, from);
            }
            // The sender is the transferee, whichever member forwarded the request.
            MessageType::MsgTransferLeader => self.transfer_leader(from),
            _ => {}
        }
        match (self.role, kind) {
            (Role::Leader, MessageType::MsgAppResp) => self.step_append_response(&message, from),
            (Role::Leader, MessageType::MsgHeartbeatResp) => {
                self.step_heartbeat_response(&message, from);
            }
            (Role::Candidate, MessageType::MsgVoteResp)
            | (Role::PreCandidate, MessageType::MsgPreVoteResp) => {
                self.count_vote(from, !message.reject());
            }
            (Role::Follower, MessageType::MsgPreVoteResp)
                if !message.reject() && message.term() == self.term.next().0 =>
            {
                self.count_witness(from);
            }
            (Role::Follower, MessageType::MsgTimeoutNow) if self.can_campaign() => {
                let term = self.term;
                self.log_info(format_args!(
                    "[term {term}] received MsgTimeoutNow from {:x} and starts an election to get \
                     leadership.",
                    from.0
                ));
                // The leader asked for this election, so skip the pre-vote.
                self.run_for_leader(MessageType::MsgVote, true);
            }
            (Role::Follower, MessageType::MsgReadIndexResp) => {
                let (index, context) = (LogIndex(message.index()), read_context(&message)?);
                self.reads.push_ready(ReadState { index, term: self.term, context });
            }
            _ => {}
        }
        Ok(())
    }

    /// Handles a message from a later term. Returns false if the message must be ignored.
    fn step_newer_term(
        &mut self,
        message: &Message,
        kind: MessageType,
        term: Term,
        from: MemberId,
    ) -> bool {
        let asks_for_vote = matches!(kind, MessageType::MsgVote | MessageType::MsgPreVote);
        if asks_for_vote {
            let forced = message.context() == message::TRANSFER;
            let has_leader = self.config.check_quorum
                && self.leader != MemberId::NONE
                && !self.suspects_leader()
                && self.election_elapsed < self.config.election_ticks;
            // Ignore the request and its term. Otherwise a member that was removed, or that has
            // lost only its own link to the leader, could depose a working leader.
            if has_leader && !forced {
                let left = self.config.election_ticks - self.election_elapsed;
                let reason = format!(": lease is not expired (remaining ticks: {left})");
                self.log_vote_request("ignored", message, &reason);
                return false;
            }
        }
        match kind {
            // A pre-vote changes no term, and a granted pre-vote carries the proposed future term.
            MessageType::MsgPreVote => return true,
            MessageType::MsgPreVoteResp if !message.reject() => return true,
            _ => {}
        }
        let now = self.term;
        self.log_info(format_args!(
            "[term: {now}] received a {kind:?} message with higher term from {:x} [term: {term}]",
            from.0
        ));
        let is_from_leader =
            matches!(kind, MessageType::MsgApp | MessageType::MsgHeartbeat | MessageType::MsgSnap);
        let elapsed = self.election_elapsed;
        self.become_follower(term, if is_from_leader { from } else { MemberId::NONE });
        if asks_for_vote {
            // Only granting the vote restarts the timeout. Otherwise a candidate with an old log
            // and a shorter timeout would keep this member from ever campaigning, as in etcd.
            self.election_elapsed = elapsed;
        }
        true
    }

    /// Handles a message from an earlier term, and tells its sender the current term if needed.
    fn step_older_term(&mut self, kind: MessageType, from: MemberId) {
        match kind {
            // The response carries this member's term, which makes the sender step down. Otherwise
            // a member whose term has run ahead could not rejoin: it ignores the leader, and its
            // own requests for votes do not raise the others' terms.
            MessageType::MsgHeartbeat | MessageType::MsgApp => {
                self.send(message::to(from, MessageType::MsgAppResp));
            }
            // etcd rejects only stale pre-votes. Stale votes are rejected here too: otherwise a
            // candidate could stay behind the term of a rival that cannot win, and keep failing for
            // as long as both time out at the same rate.
            MessageType::MsgPreVote | MessageType::MsgVote => {
                self.send(message::rejection(from, message::vote_response(kind), self.term));
            }
            _ => {}
        }
    }

    fn step_vote(&mut self, message: &Message, kind: MessageType) {
        let from = MemberId(message.from());
        let is_pre_vote = kind == MessageType::MsgPreVote;
        let answer = message::vote_response(kind);
        // Without the comparison of logs, a candidate that lacks a committed entry could win, and
        // then overwrite that entry.
        let is_granted = self.can_vote_for(message, is_pre_vote)
            && self.is_candidate_up_to_date(message)
            && !self.wins_tie(message);
        self.log_vote_request(if is_granted { "cast" } else { "rejected" }, message, "");
        if is_granted {
            // Respond with the requested term, because a pre-vote is for a future term.
            self.send(Message { term: message.term, ..message::to(from, answer) });
            // Recording a pre-vote would overwrite the vote of this term, and allow a second one.
            if !is_pre_vote {
                self.election_elapsed = 0;
                self.vote = from;
            }
        } else {
            self.send(message::rejection(from, answer, self.term));
        }
        if is_pre_vote && message.term() > self.term.0 {
            self.note_rival(from, is_granted);
        }
    }

    /// Whether this member is still free to vote for the sender in the requested term.
    fn can_vote_for(&self, message: &Message, is_pre_vote: bool) -> bool {
        mutant!(VoteTwice, return true);
        // If a member voted for two candidates in one term, both could reach a quorum.
        self.vote.0 == message.from()
            || (self.vote == MemberId::NONE && self.leader == MemberId::NONE)
            || (is_pre_vote && message.term() > self.term.0)
    }

    /// Whether the candidate's log is at least as up to date as this member's.
    fn is_candidate_up_to_date(&self, message: &Message) -> bool {
        mutant!(VoteForOlderLog, return true);
        let theirs = Position { index: LogIndex(message.index()), term: Term(message.log_term()) };
        theirs.is_up_to_date_with(self.log.last())
    }

    fn step_proposals(&mut self, entries: Vec<Entry>, from: MemberId) -> Result<(), StepError> {
        if entries.is_empty() {
            return Err(StepError::Malformed("the proposal has no entries"));
        }
        self.propose_entries(entries, from)?;
        Ok(())
    }

    /// Handles an append, heartbeat or snapshot, which only the leader of the term sends.
    fn step_from_leader(
        &mut self,
        message: Message,
        kind: MessageType,
        from: MemberId,
    ) -> Result<(), StepError> {
        if self.role != Role::Leader {
            self.check_history(&message)?;
        }
        match self.role {
            // A term never has two leaders, so the message is forged or misrouted.
            Role::Leader => {
                return Err(StepError::Malformed(
                    "the sender claims to lead the term that this member leads",
                ));
            }
            Role::Follower => {
                self.election_elapsed = 0;
                self.leader = from;
                self.suspicion = None;
            }
            Role::Candidate | Role::PreCandidate => self.become_follower(self.term, from),
        }
        self.leaderless_elapsed = 0;
        match kind {
            MessageType::MsgApp => self.step_append(message, from),
            MessageType::MsgHeartbeat => self.step_heartbeat(&message, from),
            _ => self.step_snapshot(message, from),
        }
    }
}

/// The context of a read request or response, which is the data of its only entry.
fn read_context(message: &Message) -> Result<Bytes, StepError> {
    match message.entries.as_slice() {
        [request] => Ok(request.data.clone().unwrap_or_default()),
        _ => Err(StepError::Malformed("a read request must have exactly one entry")),
    }
}
