//! The types in which a node reports its status and its events to the rest of the member.

use base::{LogIndex, MemberId, Term, limits};
use raft::{ProgressState, Role};

/// The status of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Status {
    /// The leader, or [`MemberId::NONE`].
    pub leader: MemberId,
    /// The current raft term.
    pub term: Term,
    /// The member that this member voted for in the current term.
    pub vote: MemberId,
    /// The role of this member.
    pub role: Role,
    /// The target of the leadership transfer in progress, or [`MemberId::NONE`].
    pub transferee: MemberId,
    /// The raft commit index.
    pub committed: LogIndex,
    /// The index of the last applied entry.
    pub applied: LogIndex,
    /// The index of the last entry in the database.
    pub database: LogIndex,
    /// Whether this member is a learner.
    pub is_learner: bool,
    /// Whether the database is damaged. Nothing is applied until another member has sent a copy.
    pub is_damaged: bool,
    /// Whether this member is the only member, leads, and has applied an entry of its term. Its
    /// published view then has every acknowledged write, so reads need no read index.
    pub is_alone: bool,
    /// Whether an election to replace a known leader has just begun. Requests that require a leader
    /// then wait for its result, instead of failing.
    pub is_electing: bool,
    /// Whether this member has announced its stop.
    pub is_about_to_stop: bool,
}

impl Status {
    /// Whether this member could serve clients at once if it became the leader.
    pub fn can_lead(&self) -> bool {
        let backlog = self.committed.0.saturating_sub(self.applied.0);
        !self.is_damaged && !self.is_about_to_stop && backlog <= limits::APPLY_BACKLOG_MAX
    }
}

/// The progress of each member's log, as the leader knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    /// The ID of the leader.
    pub leader: MemberId,
    /// Every member, the leader included.
    pub members: Vec<(MemberId, Sent)>,
}

/// The leader's replication state for one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sent {
    /// The last index at which the member's log is known to match the leader's.
    pub matched: LogIndex,
    /// The entry that is sent next.
    pub next: LogIndex,
    /// The replication mode: probing, streaming or sending a snapshot.
    pub state: ProgressState,
    /// Whether the member has responded since the last check of the quorum.
    pub is_active: bool,
}

impl Progress {
    /// The matched index of the member `id`; `None` if there is no such member.
    pub fn of(&self, id: MemberId) -> Option<LogIndex> {
        self.members.iter().find(|(member, _)| *member == id).map(|(_, sent)| sent.matched)
    }

    /// Whether the member `id` responds to the leader, and has synced the log up to `index`.
    pub fn has_reached(&self, id: MemberId, index: LogIndex) -> bool {
        self.members.iter().any(|(it, sent)| *it == id && sent.is_active && sent.matched >= index)
    }
}

/// A forwarded membership change that was kept out of the log, because it would crash etcd members.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub struct DroppedChange {
    /// The member that forwarded the change.
    pub asked_by: MemberId,
    /// Why the change is invalid.
    pub reason: String,
}

/// An event of a repair, to be logged for the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RepairStep {
    /// Damage was found; the text describes it.
    Found(String),
    /// Another member's database, complete up to this index, has replaced the damaged database.
    Done(LogIndex),
    /// No member sent a database, so this member must exit with this error.
    Failed(String),
}
