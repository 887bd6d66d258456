//! Leadership transfer. The leader stops accepting proposals, brings the transferee up to date, and
//! tells it to start an election at once. The leader aborts the transfer after an election timeout.
//!
//! *Contract.* `raft.go` of go.etcd.io/raft v3.7.0, section 3.10 of the raft thesis.

use base::MemberId;
use proto::raftpb::{Message, MessageType};

use crate::core::{Raft, Role};
use crate::message;

impl Raft {
    /// Transfers leadership to `to`, which must be a voter. A follower forwards the request to the
    /// leader. Without a leader nothing happens.
    pub fn transfer_leader(&mut self, to: MemberId) {
        match self.role {
            Role::Leader => self.start_transfer(to),
            Role::Follower => self.forward_transfer(to),
            Role::Candidate | Role::PreCandidate => {}
        }
    }

    /// The target of the leadership transfer in progress, if any.
    pub fn transferee(&self) -> Option<MemberId> {
        self.transferee
    }

    /// Like [`Self::transfer_leader`] on the leader, but without a timeout. The caller cancels the
    /// transfer by naming the leader as the target.
    pub fn transfer_leader_until_cancelled(&mut self, to: MemberId) {
        self.transfer_leader(to);
        self.transfer_ticks_left = u32::MAX;
    }

    /// Counts a tick, and aborts the transfer in progress if it has timed out.
    pub(crate) fn tick_transfer(&mut self) {
        self.transfer_ticks_left = self.transfer_ticks_left.saturating_sub(1);
        if self.transfer_ticks_left == 0 {
            self.transferee = None;
        }
    }

    /// Forwards a transfer request to the leader. The message's `from` field names the transferee.
    fn forward_transfer(&mut self, to: MemberId) {
        if self.leader != MemberId::NONE {
            let kind = MessageType::MsgTransferLeader;
            self.send(Message { from: Some(to.0), ..message::to(self.leader, kind) });
        }
    }

    fn start_transfer(&mut self, to: MemberId) {
        let eligible = self.tracker.progress(to).is_some_and(|progress| !progress.is_learner);
        if !eligible || self.transferee == Some(to) {
            return;
        }
        // Abort any transfer in progress, even if the new target is the leader itself.
        self.transferee = None;
        if to == self.config.id {
            return;
        }
        (self.election_elapsed, self.check_elapsed) = (0, 0);
        (self.transferee, self.transfer_ticks_left) = (Some(to), self.config.election_ticks);
        if !self.try_hand_over(to) {
            self.maybe_send_append(to, true);
        }
    }

    /// Whether `member` has acknowledged every entry of this leader's log.
    pub fn has_complete_log(&self, member: MemberId) -> bool {
        let last = self.log.last().index;
        self.tracker.progress(member).is_some_and(|progress| progress.matched == last)
    }

    /// Sends `MsgTimeoutNow` to the transferee, as soon as it has the complete log.
    pub(crate) fn try_hand_over(&mut self, to: MemberId) -> bool {
        // A transferee that lacks entries would end this leader's term, and could then lose the
        // election.
        let is_ready = self.has_complete_log(to);
        if is_ready {
            // Send the batched commit index first, because `MsgTimeoutNow` ends this term.
            self.send_gathered();
            self.send(message::to(to, MessageType::MsgTimeoutNow));
        }
        is_ready
    }
}
