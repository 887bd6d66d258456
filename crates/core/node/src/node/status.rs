//! What a node reports: its status, the members' replication progress, and events for the log and
//! the metrics.
//!
//! *Absent.* Any decision.

use std::time::Duration;

use base::{MemberId, mutant};
use raft::{Raft, Role};

use super::Node;
use crate::leadership::Cause;
use crate::report::{DroppedChange, Progress, Sent, Status};

impl Node {
    /// The status of the node.
    pub fn status(&self) -> Status {
        let raft = self.raft.status();
        let own = self.raft.tracker().progress(self.config.member);
        Status {
            leader: raft.leader,
            term: raft.term,
            vote: raft.vote,
            role: raft.role,
            transferee: raft.transferee.unwrap_or(MemberId::NONE),
            committed: raft.committed,
            applied: raft.applied,
            database: self.commits.database(),
            is_learner: own.is_some_and(|own| own.is_learner),
            is_damaged: self.is_damaged(),
            is_alone: self.is_alone() && self.leads() && self.is_caught_up() && !self.is_stopping(),
            is_electing: self.electing_until.is_some_and(|until| self.now < until),
            is_about_to_stop: self.leadership.is_stopping,
        }
    }

    pub(super) fn is_alone(&self) -> bool {
        self.raft.is_sole_voter() && self.raft.tracker().members().count() == 1
    }

    /// Whether all writes that removed members could have acknowledged are applied here.
    pub(super) fn is_caught_up(&self) -> bool {
        mutant!(AloneBeforeApplied, return true);
        self.raft.log().applied() >= self.changed_at
    }

    /// Whether this member leads and has applied an entry of its own term.
    pub(super) fn leads(&self) -> bool {
        let raft = self.raft.status();
        raft.role == Role::Leader && self.raft.log().term(raft.applied) == Some(raft.term)
    }

    /// The progress of each member, as the leader knows it.
    pub(super) fn progress(&self) -> Option<Progress> {
        let status = self.raft.status();
        let members = self.raft.tracker().members();
        let sent = |progress: &raft::Progress| Sent {
            matched: progress.matched,
            next: progress.next,
            state: progress.state,
            is_active: progress.recent_active,
        };
        (status.role == Role::Leader).then(|| Progress {
            leader: self.config.member,
            members: members.map(|(id, progress)| (id, sent(progress))).collect(),
        })
    }

    /// Takes the member's own finished requests, each with its duration.
    pub fn take_own_done(&mut self) -> Vec<(store::Operation, Duration)> {
        self.own_proposals.take_done()
    }

    /// Takes the expired leases whose revocation this member has proposed.
    pub fn take_ended_leases(&mut self) -> Vec<base::LeaseId> {
        self.own_proposals.take_ended_leases()
    }

    /// Takes the last forwarded membership change that was dropped as invalid.
    pub fn take_dropped_change(&mut self) -> Option<DroppedChange> {
        self.proposals.dropped_change.take()
    }

    /// Takes the report about a leader whose process seems to be gone.
    pub fn take_suspected_leader(&mut self) -> Option<MemberId> {
        self.suspected_leader.take()
    }

    /// Takes the log lines of raft.
    pub fn take_log_lines(&mut self) -> Vec<raft::LogLine> {
        self.raft.take_log_lines()
    }

    /// Takes the report about a member whose log lacks acknowledged entries. If the report names
    /// this member, the process must exit.
    pub fn take_lost(&mut self) -> Option<raft::Lost> {
        self.raft.take_lost()
    }

    /// Takes the target and the cause of the leadership transfer that this member has started.
    pub fn take_transfer(&mut self) -> Option<(MemberId, Cause)> {
        self.leadership.started.take()
    }

    /// The raft core, read-only.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }
}
