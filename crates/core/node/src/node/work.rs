//! The records that a node keeps of its work in progress.

use std::collections::VecDeque;

use base::{LogIndex, MemberId, Moment, RequestId};
use proto::raftpb::{ConfChange, Message, Snapshot};
use raft::AppendReceipt;

use crate::input::Ticket;

/// An effect whose receipt from the log worker is outstanding.
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(super) enum Logging {
    Append {
        /// The largest commit index in this write and the earlier ones.
        commit: LogIndex,
        must_sync: bool,
        after: Vec<Message>,
        done: AppendReceipt,
    },
    /// A sync, with the largest commit index in the earlier writes.
    Sync(LogIndex),
    /// A snapshot write: `Some(index)` for a database received for a repair, `None` for this
    /// member's own database.
    Snapshot(Option<LogIndex>),
}

impl Logging {
    /// Whether etcd's raft loop would wait for the disk here. etcd writes a new commit index
    /// without a sync, and does not sync its log before a database commit.
    pub(super) const fn blocks_raft(&self) -> bool {
        match self {
            Self::Append { must_sync, .. } => *must_sync,
            Self::Sync(_) => false,
            Self::Snapshot(_) => true,
        }
    }
}

/// A batch that the apply worker has not reported yet: its last index, and the size of its data.
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(super) struct Applying {
    pub(super) upto: LogIndex,
    pub(super) bytes: usize,
}

/// A membership change that waits for the previous change to be applied.
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(super) enum Postponed {
    /// A change requested by a client of this member.
    Own(RequestId, Box<ConfChange>),
    /// A change forwarded by another member.
    Forwarded(Box<Message>),
}

/// A received snapshot that waits to be installed.
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(super) struct Install {
    pub(super) snapshot: Box<Snapshot>,
    pub(super) index: LogIndex,
    /// Whether the log has recorded the snapshot. From then on even a restart installs it.
    pub(super) is_logged: bool,
}

/// A repair in progress.
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(super) struct Repair {
    /// The description of the damage, for the operator.
    pub(super) damage: String,
    /// The commit index when the damage was found. The replacement must reach at least this index.
    pub(super) least: LogIndex,
    /// The start of the current wait for a database, after which the repair times out.
    pub(super) since: Moment,
    pub(super) next_ask: Moment,
    /// The member that was asked last.
    pub(super) asked: MemberId,
    /// Whether a database is being received.
    pub(super) is_arriving: bool,
    pub(super) lent: Option<Snapshot>,
}

/// The stages of a shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub(super) enum Shutdown {
    /// The member serves clients.
    None,
    /// The member still serves clients. The ticket waits for the end of its leadership transfer.
    Announced(Ticket),
    /// The member rejects requests, and waits for the end of its leadership transfer.
    HandingOver,
    /// The member ignores its peers, applies the committed entries, and commits the database.
    Draining,
    /// The member has stopped.
    Stopped,
}

/// The writes that the log worker has not reported yet, and how long it has been silent. Time is
/// counted in the ticks that this member saw pass, so that a suspended process is not mistaken for
/// a stalled disk.
#[derive(Default)]
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(super) struct LogQueue {
    pub(super) writes: VecDeque<Logging>,
    /// The largest commit index in hard states that the log worker was given.
    pub(super) queued_commit: LogIndex,
    /// The largest commit index that a receipt has covered. `written_commit <= queued_commit`.
    pub(super) written_commit: LogIndex,
    /// The largest commit index that is durable. `synced_commit <= written_commit`.
    pub(super) synced_commit: LogIndex,
    /// Whether a sync, requested for a database commit or a repair, is in progress.
    pub(super) is_syncing: bool,
    /// The ticks that found a write outstanding since the log worker last responded.
    pub(super) silent_ticks: u32,
}

impl LogQueue {
    /// Creates the queue of a log whose durable commit index is `commit`.
    pub(super) fn new(commit: LogIndex) -> Self {
        Self {
            queued_commit: commit,
            written_commit: commit,
            synced_commit: commit,
            ..Self::default()
        }
    }

    pub(super) fn tick(&mut self) {
        self.silent_ticks = self.silent_ticks.saturating_add(u32::from(!self.writes.is_empty()));
    }

    /// The whole ticks for which the current write has been outstanding.
    pub(super) fn stalled_ticks(&self) -> u32 {
        self.silent_ticks.saturating_sub(1)
    }

    /// Whether etcd's raft loop would have waited for the log during the whole last tick.
    pub(super) fn blocks_raft(&self) -> bool {
        self.stalled_ticks() > 0 && self.writes.iter().any(Logging::blocks_raft)
    }
}
