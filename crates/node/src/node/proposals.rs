//! Proposals of clients and of the member itself, and how many of them may wait.
//!
//! A change of the members that reaches the leader before the one before it is applied waits for
//! that. In etcd an empty entry replaces it, and its caller waits until the request times out.

use base::{LogIndex, MemberId, RequestId, limits};
use proto::raftpb::{ConfChange, Entry, EntryType, Message, MessageType};
use raft::ProposeError;

use super::{Node, request_timeout};
use crate::effect::Completion;
use crate::held::Proposal;
use crate::leader::Leadership;
use crate::requests::{Rejected, membership};

/// Data of entries not applied yet, beyond which proposals are refused.
const UNAPPLIED_BYTES_MAX: usize = 256 << 20;

/// Changes of the members that may wait for the one before them to be applied; what comes beyond
/// is treated as etcd treats all of them.
const CHANGES_MAX: usize = 64;

/// A change of the members that another member asked for and that does not get into the log:
/// members of etcd would crash on it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DroppedChange {
    /// The member that forwarded it.
    pub asked_by: MemberId,
    /// The reason.
    pub reason: String,
}

/// A change of the members that waits.
pub(super) enum Postponed {
    /// From a client of this member.
    Own(RequestId, Box<ConfChange>),
    /// Forwarded by another member.
    Forwarded(Box<Message>),
}

impl Node {
    pub(super) fn propose(&mut self, id: RequestId, proposal: Proposal) {
        let crashes_members = match &proposal {
            Proposal::Request(_) => false,
            Proposal::Change(change) => membership::check(change).is_err(),
        };
        let refused = self.cannot_take_in().or(crashes_members.then_some(Rejected::MemberBadUrls));
        if let Some(reason) = refused {
            self.completions.push(Completion::Refused { id, reason });
            return;
        }
        let proposal = match proposal {
            Proposal::Change(change) if !self.raft.takes_changes() && self.may_postpone() => {
                self.postpone(Postponed::Own(id, change));
                return;
            }
            now => now,
        };
        let until = self.now + request_timeout(self.election());
        if self.holds_proposals() && self.held.push(id, proposal.clone(), until) {
            return;
        }
        let bytes = proposal.bytes();
        let proposed = match &proposal {
            Proposal::Request(data) => self.raft.propose(data.clone()),
            Proposal::Change(change) => self.raft.propose_conf_change(change),
        };
        let reason = match proposed {
            Ok(Some(_)) => {
                self.proposed_bytes += bytes;
                return;
            }
            // On its way to the leader, who counts it.
            Ok(None) => return,
            Err(ProposeError::NoLeader | ProposeError::Transferring) => {
                if self.held.push(id, proposal, until) {
                    return;
                }
                Rejected::TooManyRequests
            }
            Err(ProposeError::Removed) => Rejected::Stopped,
            Err(_) => Rejected::TooManyRequests,
        };
        self.completions.push(Completion::Refused { id, reason });
    }

    /// Whether proposals of this member's clients wait although a leader is known.
    ///
    /// After a pause, a leader may have been replaced, and a follower's connections may have been
    /// closed: proposals would be lost, and their clients would wait for the timeout. A follower
    /// whose disk is busy could not respond: a lock would be granted, and its client not told.
    fn holds_proposals(&self) -> bool {
        self.doubts_leader_until.is_some() || !self.leads() && self.stall.is_waiting(self.logged)
    }

    /// Drops a proposal that has not left this member, so that it has no effect later.
    pub(super) fn withdraw(&mut self, id: RequestId) {
        self.held.remove(id);
        self.changes.retain(|change| !matches!(change, Postponed::Own(own, _) if *own == id));
    }

    pub(super) fn cannot_take_in(&self) -> Option<Rejected> {
        let status = self.raft.status();
        let backlog = status.committed.0.saturating_sub(status.applied.0);
        if self.is_stopping() {
            Some(Rejected::Stopped)
        } else if self.is_damaged() {
            // It could not answer. This refusal sends clients to another member.
            Some(Rejected::NotSupportedForLearner)
        } else if backlog > limits::APPLY_BACKLOG_MAX
            || self.unapplied.0 + self.proposed_bytes > UNAPPLIED_BYTES_MAX
        {
            Some(Rejected::TooManyRequests)
        } else {
            None
        }
    }

    /// Whether raft drops proposals now.
    pub(super) fn is_between_leaders(&self) -> bool {
        self.raft.status().leader == MemberId::NONE || self.raft.transferee().is_some()
    }

    /// Keeps another member's proposals for as long as a leadership transfer may take. Their
    /// clients would otherwise wait for the request timeout, and then fail.
    pub(super) fn hold_forwarded(&mut self, message: Message) {
        self.forwarded.push(message, self.now + 2 * self.election());
    }

    /// Proposes what waited for a leader.
    pub(super) fn release_held(&mut self) {
        if self.is_between_leaders() {
            return;
        }
        // After a transfer that has failed they are dropped, as in etcd: it has taken an election
        // timeout, and this member cannot know whether their clients still wait.
        let forwarded = self.forwarded.take(self.now);
        if !self.leads() {
            forwarded.for_each(|message| self.step(message));
        }
        if self.holds_proposals() {
            return;
        }
        for (id, proposal) in std::iter::from_fn(|| self.held.pop()).collect::<Vec<_>>() {
            self.propose(id, proposal);
        }
    }

    fn may_postpone(&self) -> bool {
        self.changes.len() < CHANGES_MAX
    }

    /// Whether a message carries a change of the members that has to wait.
    pub(super) fn must_wait(&self, message: &Message) -> bool {
        let is_change = |entry: &Entry| entry.r#type() != EntryType::EntryNormal;
        message.r#type() == MessageType::MsgProp
            && message.entries.iter().any(is_change)
            && !self.raft.takes_changes()
            && self.may_postpone()
    }

    /// Whether another member forwards a change that members of etcd would crash on. It is dropped
    /// and noted: its caller there waits until the request times out.
    pub(super) fn drops_change(&mut self, message: &Message) -> bool {
        if message.r#type() != MessageType::MsgProp {
            return false;
        }
        let refused = message.entries.iter().find_map(|entry| check_change(entry).err());
        let asked_by = MemberId(message.from());
        let dropped = refused.map(|reason| DroppedChange { asked_by, reason });
        let is_dropped = dropped.is_some();
        self.dropped_change = dropped.or(self.dropped_change.take());
        is_dropped
    }

    pub(super) fn postpone(&mut self, change: Postponed) {
        self.changes.push_back(change);
    }

    /// Proposes changes of the members that waited, as far as that is possible now: a leader takes
    /// one, and a former leader forwards all.
    pub(super) fn release_changes(&mut self) {
        while self.raft.takes_changes()
            && let Some(next) = self.changes.pop_front()
        {
            match next {
                Postponed::Own(id, change) => self.propose(id, Proposal::Change(change)),
                Postponed::Forwarded(message) => {
                    // Without a leader to forward it to, it is lost as on the network.
                    let _dropped = self.raft.step(*message);
                }
            }
        }
    }

    /// Refuses the changes that wait: this member stops.
    pub(super) fn refuse_changes(&mut self) {
        for change in std::mem::take(&mut self.changes) {
            if let Postponed::Own(id, _) = change {
                self.completions.push(Completion::Refused { id, reason: Rejected::Stopped });
            }
        }
    }

    pub(super) fn propose_own(&mut self) {
        if self.is_stopping() || self.is_damaged() {
            return;
        }
        let leadership = Leadership {
            has_leader: self.raft.status().leader != MemberId::NONE,
            leads: self.leads(),
        };
        let tracker = self.raft.tracker();
        let members = || tracker.members().map(|(id, _)| id).collect();
        let mut proposals = Vec::new();
        let beside_others = self.proposed_bytes > 0;
        let (own, state) = (&mut self.own_proposals, &*self.state);
        own.due(self.now, leadership, beside_others, &members, state, &mut proposals);
        for (id, data) in proposals {
            // A dropped proposal is repeated, most of them after their timeout.
            let bytes = data.len();
            match self.raft.propose(data) {
                Ok(Some(_)) => self.proposed_bytes += bytes,
                Ok(None) | Err(_) => self.own_proposals.dropped(id),
            }
        }
    }

    /// Keeps count of the data that the state has not taken in.
    pub(super) fn count_appended(&mut self, entries: &[Entry]) {
        self.proposed_bytes = 0;
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return };
        let (bytes, upto) = &mut self.unapplied;
        if first.index() > upto.0 {
            *bytes += entries.iter().map(|entry| entry.data().len()).sum::<usize>();
        } else {
            // They replace others.
            let log = self.raft.log();
            let all = (log.applied().0 + 1..=log.last().index.0).map(LogIndex);
            *bytes = all.filter_map(|at| log.entry(at)).map(|entry| entry.data().len()).sum();
        }
        *upto = LogIndex(last.index());
    }
}

/// Fails when an entry is a change that members of etcd cannot carry out.
fn check_change(entry: &Entry) -> Result<(), String> {
    match EntryType::try_from(entry.r#type.unwrap_or_default()) {
        Ok(EntryType::EntryNormal) => Ok(()),
        Ok(EntryType::EntryConfChange) => {
            let change = proto::decode::<ConfChange>(entry.data());
            membership::check(&change.map_err(|error| error.to_string())?)
        }
        Ok(kind @ EntryType::EntryConfChangeV2) => Err(format!("{kind:?} is not used by etcd")),
        Err(error) => Err(error.to_string()),
    }
}
