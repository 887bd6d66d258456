//! The work that the core asks its caller to do, and the receipts that report it done.

use base::{LogIndex, MemberId, Term};
use bytes::Bytes;
use proto::raftpb::{Entry, HardState, Message, Snapshot};

use crate::core::Role;
use crate::log::Position;

/// The leader as known to this member, and this member's role. Neither is persisted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub struct SoftState {
    /// The leader, or [`MemberId::NONE`].
    pub leader: MemberId,
    /// The role of this member.
    pub role: Role,
}

/// The answer to a read index request.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub struct ReadState {
    /// The leader's commit index. [`crate::Raft::is_readable`] tells when the read may be served.
    pub index: LogIndex,
    /// The term of the leader that answered.
    pub term: Term,
    /// The context that was passed with the request.
    pub context: Bytes,
}

/// A write to the member's own log. Writes are done in the order in which they were handed out.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Append {
    /// A snapshot that replaces the log. It is written first.
    pub snapshot: Option<Snapshot>,
    /// Entries that replace the log from the first entry's index on.
    pub entries: Vec<Entry>,
    /// Term, vote and commit index, when they changed.
    pub hard_state: Option<HardState>,
    /// Whether the write must be synced before its receipt. A new commit index alone need not be,
    /// unless it commits a configuration change.
    pub must_sync: bool,
    /// Messages to send only after the write. Those addressed to this member go to `Raft::step`.
    pub after: Vec<Message>,
    /// Pass this to [`crate::Raft::appended`] after the write and after handling `after`.
    pub receipt: AppendReceipt,
}

impl Append {
    /// The hard state, if only its commit index is new and nothing waits for the write. Such a
    /// write needs no receipt. One that commits a change of members must be synced, and has one.
    pub fn lone_commit_index(&self) -> Option<HardState> {
        let is_alone = !self.must_sync && self.entries.is_empty() && self.after.is_empty();
        self.hard_state.filter(|_| is_alone)
    }
}

/// Reports to the core that an [`Append`] was written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub struct AppendReceipt {
    /// The member's term when the write was handed out. A receipt from an earlier term says nothing
    /// about the entries, because a new leader may have replaced them.
    pub term: Term,
    /// The last log entry when the write was handed out. It is durable once this write is done.
    pub last: Option<Position>,
    /// The index of the snapshot that was written, if any.
    pub snapshot: Option<LogIndex>,
    /// The commit index that this write makes durable, if it commits a configuration change.
    pub commit: Option<LogIndex>,
}

/// The work produced since the last call of [`crate::Raft::ready`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Ready {
    /// The new leader and role, if either has changed.
    pub soft: Option<SoftState>,
    /// A write to this member's log.
    pub append: Option<Append>,
    /// Messages to send at once.
    pub messages: Vec<Message>,
    /// Read requests that can be answered.
    pub reads: Vec<ReadState>,
}
