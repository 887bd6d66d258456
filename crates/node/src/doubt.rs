//! Restricts a leader that hears no quorum, and keeps its role only because its disk is slow.
//!
//! *Invariants.*
//! 1. Such a leader neither renews nor expires leases, because it may have been replaced.
//! 2. It sends no entries or heartbeats while it waits for its disk. They would keep the other
//!    members from replacing it.
//! 3. Lease requests need a read index once a log write has been outstanding for
//!    [`UNCONFIRMED_TICKS`] and no quorum has responded in that time.
//!
//! *Contract.* An etcd leader is just as silent during a log write; see decision 007.

use std::collections::BTreeMap;

use base::{LogIndex, MemberId};
use proto::raftpb::{Message, MessageType};
use raft::{Raft, Role};

use crate::stall::is_quorum;

/// The ticks of a log write or a pause after which a leader confirms its leadership before it
/// renews a lease, as in etcd.
pub(crate) const UNCONFIRMED_TICKS: u32 = 3;

/// The state of these restrictions; see also [`Raft::is_quorum_in_doubt`].
#[derive(Default)]
pub(crate) struct Doubt {
    /// The end of the log when a doubt or a long pause began, until that entry is applied.
    last_index: Option<LogIndex>,
    /// Unsent entries. Raft's limit on messages in flight bounds them.
    appends: Vec<Message>,
    /// The members that have recently answered a heartbeat, with the ticks since then.
    responses: BTreeMap<MemberId, u32>,
    /// Whether the leader waits for its disk and has not heard a quorum recently.
    is_stalled_alone: bool,
}

impl Doubt {
    /// Whether lease requests must confirm the leadership first.
    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.is_stalled_alone
    }

    /// Notes a response to a heartbeat.
    pub(crate) fn note_response(&mut self, member: MemberId) {
        self.responses.insert(member, 0);
    }

    /// Whether a member has responded to one of the last few heartbeats.
    pub(crate) fn has_responded(&self, member: MemberId) -> bool {
        self.responses.contains_key(&member)
    }

    /// Counts a tick. `stalled_ticks` is the age of the outstanding log write.
    pub(crate) fn tick(&mut self, raft: &Raft, stalled_ticks: u32) {
        self.responses.retain(|_, ticks| {
            *ticks += 1;
            *ticks <= UNCONFIRMED_TICKS
        });
        let has_quorum = || {
            let members: Vec<_> = self.responses.keys().copied().chain([raft.id()]).collect();
            is_quorum(raft, &members)
        };
        let is_stalled = raft.status().role == Role::Leader && stalled_ticks >= UNCONFIRMED_TICKS;
        self.is_stalled_alone = is_stalled && !has_quorum();
    }

    /// Whether this member may renew and expire leases. After a doubt it first applies its earlier
    /// entries, as a new leader does, because they may revoke a lease.
    pub(crate) fn may_manage_leases(&mut self, raft: &Raft, leads: bool) -> bool {
        if raft.is_quorum_in_doubt() {
            self.await_earlier_entries(raft);
            return false;
        }
        self.last_index.take_if(|index| !leads || *index <= raft.log().applied());
        leads && self.last_index.is_none()
    }

    /// Suspends the renewal and expiry of leases until the entries now in the log are applied.
    pub(crate) fn await_earlier_entries(&mut self, raft: &Raft) {
        self.last_index.get_or_insert(raft.log().last().index);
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
