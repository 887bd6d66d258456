//! Applies committed configuration changes.
//!
//! *Contract.* `raft.go` of go.etcd.io/raft v3.7.0.

use base::MemberId;
use proto::raftpb::{ConfChange, ConfChangeV2, ConfState};

use crate::confchange::{self, ConfChangeError};
use crate::core::{Raft, Role};

impl Raft {
    /// Applies a committed configuration change. The caller passes a rejected change with member ID
    /// 0, and it has no effect.
    pub fn apply_conf_change(&mut self, change: &ConfChange) -> Result<ConfState, ConfChangeError> {
        self.apply_conf_change_v2(&confchange::to_v2(change))
    }

    /// Applies a committed change of any number of members.
    pub fn apply_conf_change_v2(
        &mut self,
        change: &ConfChangeV2,
    ) -> Result<ConfState, ConfChangeError> {
        self.tracker.change(change, self.log.last().index)?;
        self.log_configuration();
        let state = self.tracker.configuration().conf_state();
        self.configuration_changed();
        Ok(state)
    }

    /// Updates a leader after a configuration change. The leader may have been removed, and the new
    /// quorum may commit more entries.
    fn configuration_changed(&mut self) {
        if self.role != Role::Leader {
            return;
        }
        if self.tracker.progress(self.config.id).is_none_or(|own| own.is_learner) {
            if self.config.step_down_on_removal {
                self.become_follower(self.term, MemberId::NONE);
            }
            return;
        }
        if self.maybe_commit() {
            self.release_reads();
            self.broadcast_append();
        } else {
            // Probe new members now instead of at the next heartbeat.
            self.for_each_peer(|raft, id| {
                raft.maybe_send_append(id, false);
            });
        }
        if let Some(to) = self.transferee
            && !self.tracker.configuration().voters.contains(to)
        {
            self.transferee = None;
        }
    }
}
