//! The inputs of a node.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Generation, LeaseId, LogIndex, MemberId, Moment, RequestId};
use bytes::Bytes;
use proto::raftpb::{ConfChange, Entry, Message, MessageType, Snapshot};

use crate::leadership::Priority;

/// The context that marks a `MsgSnap` as part of a repair rather than of raft's replication.
pub(crate) const LENT: &[u8] = b"lent";

/// Whether a `MsgSnap` carries a database for a repair, rather than a raft snapshot.
pub fn is_lent(message: &Message) -> bool {
    message.context() == LENT
}

/// The message type of a proposal that only the leader of the message's term may append. The type
/// is internal in etcd, so a member that does not know this use drops the message.
pub const BOUND_PROPOSAL: MessageType = MessageType::MsgBeat;

/// What a member reports about itself as a possible leader.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub struct HealthReport {
    /// The member that reports.
    pub from: MemberId,
    /// The member's `--leader-priority`; the default for an etcd member.
    pub priority: Priority,
    /// The member's [`crate::Status::can_lead`]; true for an etcd member.
    pub can_lead: bool,
    /// The round-trip time to each member that it can connect to. Empty if that is unknown, as for
    /// an etcd member.
    pub round_trips: BTreeMap<MemberId, Duration>,
}

/// A request about a lease that only the leader can answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub enum LeaseRequest {
    /// Restart the TTL.
    Renew,
    /// Report the remaining time.
    TimeToLive,
    /// Report the remaining time once the lease's keys are up to date, so that they can be read.
    Keys,
}

/// Identifies a request that the node answers itself, without an entry in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// The component that found damaged data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub enum Finder {
    /// A reader of this file, which may have been replaced since.
    Reader(Generation),
    /// The apply worker. It holds back its receipts until another database is installed.
    Apply,
    /// The commit worker. The report takes the place of the receipt for its commit.
    Commit,
}

/// Everything that can happen to a node.
#[derive(Debug)]
pub enum Input {
    /// Advances the clock. It must be sent by [`crate::Node::deadline`], and may be sent earlier.
    Tick {
        /// The current time.
        now: Moment,
    },
    /// Proposes an encoded request. The node may reject it with [`crate::Completion::Refused`];
    /// otherwise the apply worker responds.
    Propose {
        /// The ID in the request's header.
        id: RequestId,
        /// The encoded request.
        data: Bytes,
    },
    /// Proposes a membership change. It is answered like [`Input::Propose`].
    ProposeConfChange {
        /// The request ID of the membership change.
        id: RequestId,
        /// The membership change to propose.
        change: ConfChange,
    },
    /// The caller has given up on a proposal. It is dropped if it is still queued here, and is not
    /// repeated if it is lost.
    Withdraw {
        /// The ID of the proposal.
        id: RequestId,
    },
    /// The caller of a [lost](crate::Completion::Lost) proposal has shown that it still waits.
    Repeat(RequestId),
    /// Requests a linearizable read; answered by [`crate::Completion::ReadReady`].
    ReadIndex {
        /// Identifies the request in its completion.
        ticket: Ticket,
    },
    /// Renews a lease or asks for its TTL; answered by [`crate::Completion::Lease`].
    Lease {
        /// The ID of the lease.
        id: LeaseId,
        /// What the client asks for.
        request: LeaseRequest,
        /// Identifies the request in its completion.
        ticket: Ticket,
    },
    /// Requests a database commit of everything applied so far; answered by
    /// [`crate::Completion::DatabaseCommitted`].
    CommitDatabase {
        /// Identifies the request in its completion.
        ticket: Ticket,
    },
    /// Requests a leadership transfer; answered by [`crate::Completion::TransferStarted`].
    TransferLeader {
        /// The member that is to become leader.
        to: MemberId,
        /// Identifies the request in its completion.
        ticket: Ticket,
    },
    /// Announces a shutdown, and requests a leadership transfer to the most suitable member;
    /// answered by [`crate::Completion::Transferred`].
    HandOver {
        /// Identifies the request in its completion.
        ticket: Ticket,
    },
    /// Requests the replication progress of all members; answered by
    /// [`crate::Completion::Progress`].
    Progress {
        /// Identifies the request in its completion.
        ticket: Ticket,
    },
    /// A raft message from another member. Snapshots arrive as [`Input::SnapshotReceived`].
    Message(Box<Message>),
    /// A message to another member could not be delivered.
    Unreachable {
        /// The member that was unreachable.
        member: MemberId,
    },
    /// The process of another member seems to be gone: all connections with it are closed, and it
    /// refuses new ones.
    Refused {
        /// The member that refuses connections.
        member: MemberId,
    },
    /// Reports the result of a [`crate::SendSnapshot`], exactly once for each.
    SnapshotSent {
        /// The member that the snapshot was sent to.
        member: MemberId,
        /// Whether the member received the complete snapshot.
        ok: bool,
    },
    /// A snapshot has arrived. Its database has been written, synced, verified (see
    /// `worker::verify_received`), and renamed to `%016x.snap.db`.
    SnapshotReceived {
        /// The `MsgSnap` message that came with the database.
        message: Box<Message>,
    },
    /// The database is damaged.
    Damaged {
        /// The component that found the damage.
        by: Finder,
        /// The error that the member exits with if the database cannot be repaired.
        what: String,
    },
    /// A database for a repair (see [`crate::is_lent`]) has begun to arrive (`true`), or its
    /// transfer has failed (`false`).
    LentComing(bool),
    /// The server versions of the members. A leader needs them right after its election, and then
    /// every [`crate::VERSIONS_INTERVAL`].
    MemberVersions {
        /// Each member's `major.minor.patch`, or `None` if it did not respond. This member may be
        /// omitted.
        versions: Vec<(MemberId, Option<String>)>,
    },
    /// A member's report. A leader needs its own and those of the others about once a second.
    Health(HealthReport),
    /// Enough members are connected for an election, so a member that has just started need not
    /// wait a full election timeout.
    Connected,
    /// A receipt from the log worker.
    Logged(LogReceipt),
    /// The result of [`crate::LogEffect::Read`].
    Read {
        /// The member that needs the entries.
        to: MemberId,
        /// The index that was asked for.
        first: LogIndex,
        /// The entries from there on, or the reason why they cannot be read.
        entries: Result<Vec<Entry>, String>,
    },
    /// The log worker has finished one of several syncs in a batch, so its disk responds.
    LogProgress,
    /// A receipt from the apply worker.
    Applied(ApplyReceipt),
    /// A receipt from the commit worker.
    Committed(CommitReceipt),
    /// Stops the member. It transfers leadership if it can, rejects new requests, applies the
    /// committed entries and commits the database. Then it reports [`crate::Completion::Stopped`].
    Stop,
}

/// Receipts from the log worker, in the order of the effects. Effects that delete files have none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogReceipt {
    /// [`crate::LogEffect::Append`] is written.
    Appended {
        /// Whether this write and all earlier writes are durable.
        synced: bool,
    },
    /// [`crate::LogEffect::Sync`] is done.
    Synced,
    /// [`crate::LogEffect::Snapshot`] or [`crate::LogEffect::RecordSnapshot`] is durable.
    Snapshotted,
}

/// The changes that wait for a database commit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub struct Pending {
    /// The number of rows and other changes that are not frozen yet.
    pub changes: usize,
    /// The memory used by uncommitted changes, including frozen changes.
    pub bytes: usize,
    /// Whether a compaction waits for the commit of these changes, so that it must begin now.
    pub is_awaited: bool,
}

/// Receipts from the apply worker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApplyReceipt {
    /// [`crate::ApplyEffect::Entries`] are applied and visible to readers.
    Entries {
        /// The index of the last applied entry.
        index: LogIndex,
        /// The configuration changes among the entries, to be passed to raft.
        conf_changes: Vec<ConfChange>,
        /// The IDs of all applied requests. The node picks out those that it proposed.
        finished: Vec<RequestId>,
        /// Whether a snapshot must be written regardless of the snapshot count.
        force_snapshot: bool,
        /// The changes that now wait for a database commit.
        pending: Pending,
    },
    /// [`crate::ApplyEffect::Freeze`] is done.
    Frozen {
        /// The last entry among the frozen changes. `None` if nothing was pending, so that the
        /// database already has everything that was applied.
        upto: Option<LogIndex>,
        /// The changes that now wait for a database commit.
        pending: Pending,
    },
    /// [`crate::ApplyEffect::Install`] is done, and readers see the state that was received.
    Installed {
        /// The index of the last entry in the installed database.
        index: LogIndex,
        /// The changes that now wait for a database commit.
        pending: Pending,
    },
    /// [`crate::ApplyEffect::Publish`] is done, or rows were removed after a compaction.
    Changed {
        /// The changes that now wait for a database commit.
        pending: Pending,
    },
}

/// The receipt from the commit worker.
#[derive(Debug, Clone, PartialEq)]
pub struct CommitReceipt {
    /// The index of the last entry in the database.
    pub upto: LogIndex,
    /// The snapshot, if [`crate::CommitEffect::needs_snapshot`] is true.
    pub snapshot: Option<Box<Snapshot>>,
    /// Whether the file needs further commits to shrink, even if nothing changes.
    pub is_shrinking: bool,
}
