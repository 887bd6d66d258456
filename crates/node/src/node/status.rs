//! What others are told of a node: its status, the progress of the members, and what is to be
//! logged or counted.
//!
//! *Absent.* Any decision.

use std::time::Duration;

use base::mutant::{Mutant, is_on};
use base::{LogIndex, MemberId, Moment, Term};
use raft::{ProgressState, Raft, Role};

use super::{DroppedChange, Node};
use crate::placement::Relocation;

/// The status of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Status {
    /// The leader, or [`MemberId::NONE`].
    pub leader: MemberId,
    /// The term.
    pub term: Term,
    /// Whom this member voted for in it.
    pub vote: MemberId,
    /// This member's part.
    pub role: Role,
    /// The transferee, or [`MemberId::NONE`].
    pub transferee: MemberId,
    /// Up to where a quorum agreed.
    pub committed: LogIndex,
    /// Up to where the state has taken the entries in.
    pub applied: LogIndex,
    /// Up to where the database has.
    pub database: LogIndex,
    /// Whether this member only learns.
    pub is_learner: bool,
    /// The database is damaged: nothing is applied until another member has lent its own.
    pub is_damaged: bool,
    /// This member leads, has applied an entry of its term, and there is no other: whatever was
    /// acknowledged to any client is in the view that it publishes, so that a read needs no index.
    pub is_alone: bool,
}

/// The progress of each member's log, as the leader knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    /// The leader.
    pub leader: MemberId,
    /// Every member, the leader included.
    pub members: Vec<(MemberId, Sent)>,
}

/// What the leader knows of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sent {
    /// Up to where its log is known to be the leader's.
    pub matched: LogIndex,
    /// The entry that is sent next.
    pub next: LogIndex,
    /// Its replication state.
    pub state: ProgressState,
}

impl Progress {
    /// The progress of one member; `None` when it is unknown.
    pub fn of(&self, id: MemberId) -> Option<LogIndex> {
        self.members.iter().find(|(member, _)| *member == id).map(|(_, sent)| sent.matched)
    }
}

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
            is_alone: self.is_alone() && self.leads() && self.has_all() && !self.is_stopping(),
        }
    }

    pub(super) fn is_alone(&self) -> bool {
        self.raft.is_sole_voter() && self.raft.tracker().members().count() == 1
    }

    /// Whether everything is applied that removed members could have acknowledged.
    pub(super) fn has_all(&self) -> bool {
        self.raft.log().applied() >= self.changed_at || is_on(Mutant::AloneBeforeApplied)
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
        };
        (status.role == Role::Leader).then(|| Progress {
            leader: self.config.member,
            members: members.map(|(id, progress)| (id, sent(progress))).collect(),
        })
    }

    /// When this member became leader last; `None` when it never did.
    pub fn elected(&self) -> Option<Moment> {
        self.elected
    }

    /// Takes the own requests that are done, and how long each took.
    pub fn take_own_done(&mut self) -> Vec<(store::Operation, Duration)> {
        self.own_proposals.take_done()
    }

    /// Takes the expired leases whose revocation this member has proposed.
    pub fn take_ended_leases(&mut self) -> Vec<base::LeaseId> {
        self.own_proposals.take_ended_leases()
    }

    /// Takes the change of the members that was dropped last.
    pub fn take_dropped_change(&mut self) -> Option<DroppedChange> {
        self.dropped_change.take()
    }

    /// Takes the log lines of raft.
    pub fn take_log_lines(&mut self) -> Vec<raft::LogLine> {
        self.raft.take_log_lines()
    }

    /// Takes the member whose log was found to lack acknowledged entries. A member must end when it
    /// is its own.
    pub fn take_lost(&mut self) -> Option<raft::Lost> {
        self.raft.take_lost()
    }

    /// How often this member handed leadership over because its disk did not answer.
    pub fn disk_stalls(&self) -> u64 {
        self.stall.handed_over
    }

    /// Takes the handover to a better placed member, once it has begun.
    pub fn take_relocation(&mut self) -> Option<Relocation> {
        self.placement.relocated.take()
    }

    /// The raft core, read-only.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }
}
