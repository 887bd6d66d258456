//! The requests that start a leadership transfer: `move-leader`, and the removal of the leader.

use base::MemberId;
use proto::raftpb::{ConfChange, ConfChangeType};

use super::Node;
use crate::leadership::Cause;
use crate::requests::Rejected;

impl Node {
    /// Starts the transfer that an operator has requested. The caller waits for the result itself.
    pub(super) fn transfer_leader(&mut self, to: MemberId) -> Result<(), Rejected> {
        if self.is_stopping() {
            return Err(Rejected::Stopped);
        }
        if !self.raft.is_leader() {
            return Err(Rejected::NotLeader);
        }
        if !self.raft.tracker().configuration().voters.contains(to) {
            return Err(Rejected::BadLeaderTransferee);
        }
        self.leadership.begin(&mut self.raft, to, Cause::Operator, self.now);
        Ok(())
    }

    /// Starts a transfer if `change` removes this leader. If that fails, the leader removes itself.
    pub(super) fn leave_before(&mut self, change: &ConfChange) {
        let is_own_removal = change.r#type() == ConfChangeType::ConfChangeRemoveNode
            && change.node_id() == self.config.member.0;
        if is_own_removal {
            self.leadership.leave(&mut self.raft, Cause::Removal, self.now);
        }
    }
}
