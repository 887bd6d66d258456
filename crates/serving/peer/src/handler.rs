//! The traits through which the transport calls its member.

use std::io;

use base::{ClusterId, MemberId};
use bytes::Bytes;
use proto::raftpb::Message;
use thiserror::Error;

use crate::dial::BoxFuture;
use crate::event::{Event, Level};
use crate::snapshot::SnapshotBody;

/// The callbacks from a transport to its member. They must return at once and must not call the
/// transport, because they run on the socket tasks and while locks are held. Only
/// [`Self::check_history`] may wait for the disk, a few times in the life of a cluster.
pub trait Handler: Send + Sync + 'static {
    /// Delivers a message from another member. It may be dropped if a queue is full; raft retries.
    ///
    /// The transport has checked the recipient and the message type, and that the sender was not
    /// removed. A `MsgSnap` goes to [`Self::receive_snapshot`] instead.
    fn message(&self, message: Message);

    /// Reports that messages to `member` may have been lost.
    fn unreachable(&self, member: MemberId);

    /// Reports that all streams with `member` are closed, and that all its URLs refuse connections.
    /// The report is repeated for as long as that holds.
    fn refused(&self, member: MemberId);

    /// Reports whether a snapshot transfer to `member` succeeded.
    fn snapshot_sent(&self, member: MemberId, ok: bool);

    /// Whether a member was removed from the cluster.
    fn is_removed(&self, member: MemberId) -> bool;

    /// Describes this member's history, for each raft request and each stream to a member.
    fn history(&self, _to: MemberId) -> Option<String> {
        None
    }

    /// Checks the [`Self::history`] of another member, before any of its messages is read. An error
    /// refuses the connection. `true` has the effect of [`crate::Transport::renew_streams`].
    /// `is_addressed` says that the sender means this member, not an earlier one at its address.
    fn check_history(
        &self,
        _: MemberId,
        _shown: &[u8],
        _is_addressed: bool,
    ) -> Result<bool, String> {
        Ok(false)
    }

    /// Reports a request that was refused for its cluster ID or its history.
    fn refused_caller(&self, _caller: (ClusterId, MemberId), _urls: &str, _shown: Option<&[u8]>) {}

    /// Writes, syncs and renames the database of a snapshot, and then passes the message to raft.
    /// The sender gets its response when the future completes.
    fn receive_snapshot(
        &self,
        message: Message,
        body: SnapshotBody,
    ) -> BoxFuture<'static, Result<(), ReceiveError>>;

    /// Called when another member reports that this member was removed from the cluster. The
    /// process must exit. May be called repeatedly.
    fn removed(&self);

    /// Logs an event.
    fn event(&self, event: Event);

    /// Whether events of `level` are logged. The transport skips building other events.
    fn wants(&self, level: Level) -> bool {
        level > Level::Debug
    }
}

/// The reasons why a received snapshot was not accepted.
#[derive(Debug, Error)]
pub enum ReceiveError {
    /// The database could not be saved.
    #[error("failed to save KV snapshot ({0})")]
    Save(String),
    /// The database was saved, but the member did not accept the message.
    #[error("failed to process raft message ({0})")]
    Process(String),
}

/// The source from which the sender of a snapshot reads the database.
pub trait SnapshotReader: Send + 'static {
    /// The size of the database in bytes.
    fn size(&self) -> u64;

    /// Reads between 1 and `max` bytes at `offset`, which is below the size. May block.
    fn read_at(&mut self, offset: u64, max: usize) -> io::Result<Bytes>;
}
