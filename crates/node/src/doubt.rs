//! Restricts a leader that hears no quorum, and keeps its role only because its disk is slow.
//!
//! *Invariants.*
//! 1. Such a leader neither renews nor expires leases, because it may have been replaced.
//! 2. It sends no entries or heartbeats while it waits for its disk. They would keep the other
//!    members from replacing it.
//!
//! *Contract.* An etcd leader is just as silent during a log write; see decision 007.

use base::LogIndex;
use proto::raftpb::{Message, MessageType};
use raft::Raft;

/// What a leader holds back while [`Raft::is_quorum_in_doubt`].
#[derive(Default)]
pub(crate) struct Doubt {
    /// The end of the log when the doubt began, until that entry is applied.
    last_index: Option<LogIndex>,
    /// Unsent entries. Raft's limit on messages in flight bounds them.
    appends: Vec<Message>,
}

impl Doubt {
    /// Whether this member may renew and expire leases. After a doubt it first applies its earlier
    /// entries, as a new leader does, because they may revoke a lease.
    pub(crate) fn may_manage_leases(&mut self, raft: &Raft, leads: bool) -> bool {
        if raft.is_quorum_in_doubt() {
            self.last_index.get_or_insert(raft.log().last().index);
            return false;
        }
        self.last_index.take_if(|index| !leads || *index <= raft.log().applied());
        leads && self.last_index.is_none()
    }

    /// Drops the heartbeats among `messages`, and holds back the entries.
    pub(crate) fn withhold(&mut self, messages: &mut Vec<Message>) {
        messages.retain(|message| message.r#type() != MessageType::MsgHeartbeat);
        let appends = messages.extract_if(.., |message| message.r#type() == MessageType::MsgApp);
        self.appends.extend(appends);
    }

    /// Returns the entries that were held back.
    pub(crate) fn release(&mut self) -> Vec<Message> {
        std::mem::take(&mut self.appends)
    }
}
