//! The effects that a node produces, grouped by the worker that executes them.

use base::{LogIndex, MemberId, RequestId};
use proto::raftpb::{Entry, HardState, Message, Snapshot};
use store::lease::TimeToLive;

use crate::input::Ticket;
use crate::report::Progress;
use crate::requests::Rejected;

/// An effect for the log worker. It executes writes in order, and deletes files only when all
/// earlier effects are done and all earlier snapshot records are durable.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub enum LogEffect {
    /// Append to the log; the receipt is [`crate::LogReceipt::Appended`].
    Append {
        /// A snapshot that replaces all earlier entries. Its file is written before its log record.
        snapshot: Option<Box<Snapshot>>,
        /// Entries that replace the log from the first entry's index on.
        entries: Vec<Entry>,
        /// Term, vote and commit index, when they changed.
        hard_state: Option<HardState>,
        /// Whether the write must be synced before the receipt.
        must_sync: bool,
    },
    /// Append a hard state in which only the commit index is new. It has no receipt, and only a
    /// later sync writes it to the file, so it may stay queued until the next effect or the stop.
    CommitIndex(HardState),
    /// Make all earlier writes durable; the receipt is [`crate::LogReceipt::Synced`].
    Sync,
    /// Write the file of a snapshot that was received for a repair, then its record in the log, and
    /// make both durable; the receipt is [`crate::LogReceipt::Snapshotted`].
    Snapshot(Box<Snapshot>),
    /// Write and sync the record of a snapshot whose file the commit worker has saved; the receipt
    /// is [`crate::LogReceipt::Snapshotted`].
    RecordSnapshot(Box<Snapshot>),
    /// Release the log segments that have no entry after this index. Follows the snapshot.
    Release(LogIndex),
    /// Delete the received database with this index, if it exists. It will not be installed.
    Discard(LogIndex),
    /// Delete the oldest log and snapshot files that are no longer needed. The snapshot at this
    /// index is recorded. Newer snapshot files may not be, so they do not count as retained.
    ///
    /// The second field is the index after which other members need the entries, and the size up to
    /// which the log is kept for them.
    Purge(LogIndex, Option<(LogIndex, u64)>),
    /// Read some old entries; the result is [`crate::Input::Read`].
    Read(LogRead),
}

/// A request for entries that a member needs, and that are no longer in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub struct LogRead {
    /// The member.
    pub to: MemberId,
    /// The first entry that it needs.
    pub first: LogIndex,
    /// The last entry that may be read. It is applied.
    pub last: raft::Position,
    /// The size after which the read ends.
    pub bytes: usize,
}

/// An effect for the apply worker, which executes its effects in order.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub enum ApplyEffect {
    /// Apply entries and respond to their callers; the receipt is [`crate::ApplyReceipt::Entries`].
    Entries(Vec<Entry>),
    /// Hand the changes so far over to the commit worker; the receipt is
    /// [`crate::ApplyReceipt::Frozen`].
    Freeze,
    /// Replace all state with the received database of this snapshot; the receipt is
    /// [`crate::ApplyReceipt::Installed`]. The commit worker is idle meanwhile.
    Install(Box<Snapshot>),
    /// Publish the newly committed database to readers, and drop its changes from memory; the
    /// receipt is [`crate::ApplyReceipt::Changed`].
    Publish,
}

/// An effect for the commit worker: commit the frozen changes, if any; the receipt is
/// [`crate::CommitReceipt`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub struct CommitEffect {
    /// The last entry in the commit. The log has synced it, and a hard state that commits it.
    pub upto: LogIndex,
    /// Whether to save a snapshot file after the commit.
    pub saves_snapshot: bool,
    /// The number of views of the committed state to keep, one for each [`SendSnapshot`].
    pub views: usize,
}

impl CommitEffect {
    /// Whether the receipt must include a snapshot, with the members as of `upto`.
    pub const fn needs_snapshot(&self) -> bool {
        self.saves_snapshot || self.views > 0
    }
}

/// A snapshot to send to another member, together with the database pages of the view that the
/// commit worker kept for its index. The result is reported by [`crate::Input::SnapshotSent`].
#[derive(Debug, Clone, PartialEq)]
pub struct SendSnapshot {
    /// `MsgSnap` with index, term, configuration and members as of that view.
    pub message: Message,
}

/// The outcome of a request, for its caller.
#[derive(Debug, Clone, PartialEq)]
pub enum Completion {
    /// A proposal was rejected, and will never enter the log.
    Refused {
        /// The id of the request.
        id: RequestId,
        /// Why the proposal was rejected.
        reason: Rejected,
    },
    /// A change of leader has lost this proposal, which can never commit. If its caller still
    /// waits, it is proposed again with [`crate::Input::Repeat`].
    Lost(RequestId),
    /// A read may be answered from the view that is published now.
    ReadReady(Ticket),
    /// The TTL of a lease, or `None` if it does not exist. After [`Rejected::NotPrimaryLessor`] the
    /// caller asks the leader.
    Lease(Ticket, Result<Option<TimeToLive>, Rejected>),
    /// The request with this ticket, such as a read or a database commit, has failed.
    TicketRefused(Ticket, Rejected),
    /// Everything that was applied before the request is now in the database.
    DatabaseCommitted(Ticket),
    /// The requested transfer has started, or its target already leads.
    TransferStarted(Ticket),
    /// This stopping member has finished its attempt to transfer leadership, if it made one.
    Transferred(Ticket),
    /// The replication progress of all members; `None` if this member is not the leader.
    Progress(Ticket, Option<Progress>),
    /// This member's name and client URLs are published to the cluster, so it can serve clients.
    Published,
    /// This member was removed from the cluster, and the others have had time to receive the
    /// change. The process logs the removal and exits.
    Removed,
    /// The node has stopped, and the log may be closed.
    Stopped,
}

/// The effects produced since the last call of [`crate::Node::take_effects`].
#[derive(Debug, Default, PartialEq)]
#[cfg_attr(feature = "search", derive(Clone))]
pub struct Effects {
    /// Effects for the log worker.
    pub log: Vec<LogEffect>,
    /// Effects for the apply worker.
    pub apply: Vec<ApplyEffect>,
    /// Effects for the commit worker.
    pub commit: Vec<CommitEffect>,
    /// Messages for other members.
    pub send: Vec<Message>,
    /// Snapshots for other members, each sent with a database.
    pub snapshots: Vec<SendSnapshot>,
    /// The members whose snapshot transfers must end now, those in `snapshots` included.
    pub cancelled_snapshots: Vec<MemberId>,
    /// Results for the callers of requests.
    pub completions: Vec<Completion>,
}

impl Effects {
    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.log.is_empty()
            && self.apply.is_empty()
            && self.commit.is_empty()
            && self.send.is_empty()
            && self.snapshots.is_empty()
            && self.cancelled_snapshots.is_empty()
            && self.completions.is_empty()
    }
}
