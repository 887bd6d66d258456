//! The inputs of a node.

use base::{LogIndex, MemberId, Moment, RequestId};
use bytes::Bytes;
use proto::raftpb::{ConfChange, Message, Snapshot};

use crate::placement::RoundTrips;

/// Names a request that waits for an answer which is not an entry's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// Who found damaged data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Finder {
    /// A reader, who may have read a database that is replaced already.
    Reader,
    /// The apply worker. It holds back its receipts until another database is installed.
    Apply,
    /// The commit worker, during a commit: this is its receipt.
    Commit,
}

/// Everything that can happen to a node.
#[derive(Debug)]
pub enum Input {
    /// Time has passed. Due at [`crate::Node::deadline`], welcome at any time.
    Tick {
        /// The time now.
        now: Moment,
    },
    /// An encoded request is to go into the log. Refused by [`crate::Completion::Refused`];
    /// answered by the apply worker otherwise.
    Propose {
        /// The id in the request.
        id: RequestId,
        /// The request.
        data: Bytes,
    },
    /// A change of the members is to go into the log. Answered like a proposal.
    ProposeConfChange {
        /// The id in the change.
        id: RequestId,
        /// The change.
        change: ConfChange,
    },
    /// The caller of a proposal or a change has given up. If it still waits here, it is dropped.
    Withdraw {
        /// Its id.
        id: RequestId,
    },
    /// From when on may a read be answered? [`crate::Completion::ReadReady`].
    ReadIndex {
        /// The caller.
        ticket: Ticket,
    },
    /// All that is applied now is to be in the database: [`crate::Completion::DatabaseCommitted`].
    CommitDatabase {
        /// The caller.
        ticket: Ticket,
    },
    /// Leadership is to go to that member: [`crate::Completion::Transferred`].
    TransferLeader {
        /// The transferee.
        to: MemberId,
        /// The caller.
        ticket: Ticket,
    },
    /// How far has each member come? [`crate::Completion::Progress`].
    Progress {
        /// The caller.
        ticket: Ticket,
    },
    /// Another member sent something. Not a snapshot: see [`Input::SnapshotReceived`].
    Message(Box<Message>),
    /// Something for that member was lost on its way.
    Unreachable {
        /// The recipient.
        member: MemberId,
    },
    /// The end of a [`crate::SendSnapshot`]: one report for each.
    SnapshotSent {
        /// The recipient.
        member: MemberId,
        /// Whether it has the complete snapshot.
        ok: bool,
    },
    /// A leader sent a snapshot, and the database that belongs to it is on disk, synced, verified
    /// (see `worker::verify_received`), and then named `%016x.snap.db`.
    SnapshotReceived {
        /// The `MsgSnap`.
        message: Box<Message>,
    },
    /// The database is damaged.
    Damaged {
        /// Who found it.
        by: Finder,
        /// The line with which the member ends if it cannot be repaired.
        what: String,
    },
    /// A lent database (see [`crate::is_lent`]) begins to arrive, or did not arrive in the end.
    LentComing(bool),
    /// The versions of the members' servers, as far as they responded. Wanted while this member
    /// leads: at once, and every [`crate::VERSIONS_INTERVAL`].
    MemberVersions {
        /// `major.minor.patch` each; `None` for a member that did not respond. This member need not
        /// be there.
        versions: Vec<(MemberId, Option<String>)>,
    },
    /// Renewals wait for the log: [`store::lease::RenewError::Checkpointed`].
    LeasesRenewed,
    /// The round trips that this member and others have measured. Wanted while this member leads,
    /// as the versions are.
    RoundTrips(Vec<RoundTrips>),
    /// Enough other members are connected for an election: this member, when it has just started,
    /// need not wait a full election timeout for one.
    Connected,
    /// The log worker reports.
    Logged(LogReceipt),
    /// The apply worker reports.
    Applied(ApplyReceipt),
    /// The commit worker reports.
    Committed(CommitReceipt),
    /// The member is to end: it hands leadership over if it can, takes nothing new, applies what is
    /// committed and brings it into the database; then comes [`crate::Completion::Stopped`].
    Stop {
        /// The members that are connected, those that have been for the longest time first.
        connected: Vec<MemberId>,
    },
}

/// Reports of the log worker, one for each effect but those that remove files, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogReceipt {
    /// [`crate::LogEffect::Append`] is written.
    Appended {
        /// It, and all before it, is durable.
        synced: bool,
    },
    /// [`crate::LogEffect::Sync`] is done.
    Synced,
    /// [`crate::LogEffect::Snapshot`] is durable and recorded.
    Snapshotted,
}

/// What waits for a commit of the database.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Pending {
    /// Rows and other changes not frozen yet.
    pub changes: usize,
    /// Memory of the changes not committed yet, frozen ones included.
    pub bytes: usize,
}

/// Reports of the apply worker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApplyReceipt {
    /// [`crate::ApplyEffect::Entries`] are applied, and the view that readers see has them.
    Entries {
        /// The last one of them.
        index: LogIndex,
        /// The changes of the configuration for raft.
        conf_changes: Vec<ConfChange>,
        /// Requests that only a node proposes, and revoked leases: the node knows its own.
        finished: Vec<RequestId>,
        /// A snapshot is to be written whatever the count is.
        force_snapshot: bool,
        /// What waits for a commit now.
        pending: Pending,
    },
    /// [`crate::ApplyEffect::Freeze`] is done.
    Frozen {
        /// The last entry whose changes are handed over. `None` when nothing was pending: then
        /// the database has everything that was applied.
        upto: Option<LogIndex>,
        /// What waits for a commit now.
        pending: Pending,
    },
    /// [`crate::ApplyEffect::Install`] is done, and readers see the state that was received.
    Installed {
        /// The last entry that it has.
        index: LogIndex,
        /// What waits for a commit now.
        pending: Pending,
    },
    /// [`crate::ApplyEffect::Publish`] is done, or the sweeping after a compaction made changes.
    Changed {
        /// What waits for a commit now.
        pending: Pending,
    },
}

/// Reports of the commit worker.
#[derive(Debug, Clone, PartialEq)]
pub struct CommitReceipt {
    /// The last entry that the database has.
    pub upto: LogIndex,
    /// The snapshot that was asked for.
    pub snapshot: Option<Box<Snapshot>>,
}
