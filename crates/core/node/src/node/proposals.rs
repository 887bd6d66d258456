//! Admits proposals from clients and from the member itself, and limits how many may be pending.
//!
//! A membership change that reaches the leader before the previous change is applied waits its
//! turn. etcd instead replaces it with an empty entry, so that the request times out.

use std::collections::VecDeque;

use base::{LogIndex, MemberId, RequestId, Term, limits};
use proto::raftpb::{ConfChange, Entry, EntryType, Message, MessageType};
use raft::ProposeError;

use super::work::Postponed;
use super::{Node, request_timeout};
use crate::effect::Completion;
use crate::held::{Forwarded, Held, Proposal};
use crate::in_flight::InFlight;
use crate::input::BOUND_PROPOSAL;
use crate::report::DroppedChange;
use crate::requests::{Rejected, membership};

/// The size of unapplied entries above which new proposals are rejected, and forwarded ones wait.
const UNAPPLIED_BYTES_MAX: usize = 256 << 20;

/// The maximum number of membership changes that wait for the previous change to be applied.
/// Further changes are replaced with empty entries, as in etcd.
pub(super) const CHANGES_MAX: usize = 64;

/// The proposals that wait at this member, or for which it waits.
#[derive(Default)]
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(super) struct Proposals {
    /// Proposals of this member's clients that wait for a leader.
    pub(super) held: Held,
    /// Proposals of other members that wait for a leader.
    pub(super) forwarded: Forwarded,
    /// Proposals of other members that wait until the leader is confirmed after a pause, or has
    /// applied more entries.
    pub(super) delayed: Forwarded,
    /// The latest publication of each member that has acknowledged no entry yet.
    pub(super) publications: Vec<Message>,
    pub(super) in_flight: InFlight,
    /// The latest term whose leader has announced that it accepts bound proposals.
    pub(super) binding_term: Term,
    /// Membership changes that wait for an earlier change or for a leadership transfer.
    pub(super) changes: VecDeque<Postponed>,
    /// The last forwarded membership change that was dropped, until the caller takes it.
    pub(super) dropped_change: Option<DroppedChange>,
}

/// Whether this member leads, and the sender of `message` has acknowledged nothing to it.
fn may_need_snapshot(raft: &raft::Raft, message: &Message) -> bool {
    let sender = raft.tracker().progress(MemberId(message.from()));
    raft.is_leader() && sender.is_some_and(|it| it.matched.0 == 0)
}

impl Node {
    pub(super) fn propose(&mut self, id: RequestId, proposal: Proposal) {
        let crashes_members = match &proposal {
            Proposal::Request(_) => false,
            Proposal::Change(change) => membership::check(change).is_err(),
        };
        let refused = self.admission_error().or(crashes_members.then_some(Rejected::MemberBadUrls));
        if let Some(reason) = refused {
            self.completions.push(Completion::Refused { id, reason });
            return;
        }
        let proposal = match proposal {
            Proposal::Change(change) if !self.takes_changes() && self.may_postpone() => {
                self.proposals.changes.push_back(Postponed::Own(id, change));
                return;
            }
            now => now,
        };
        let until = self.now + request_timeout(self.election());
        if self.holds_proposals() && self.proposals.held.push(id, proposal.clone(), until) {
            return;
        }
        if self.forward_bound(id, &proposal, until) {
            return;
        }
        let bytes = proposal.bytes();
        let proposed = match &proposal {
            Proposal::Request(data) => self.raft.propose(data.clone()),
            Proposal::Change(change) => self.raft.propose_conf_change(change),
        };
        let reason = match proposed {
            Ok(Some(position)) => {
                self.proposed_bytes += bytes;
                // No other leader can replace the entries of a sole voter.
                if !self.raft.is_sole_voter() {
                    self.proposals.in_flight.insert(id, proposal, position.term, until);
                }
                return;
            }
            // The proposal was forwarded, and counts towards the leader's limit.
            Ok(None) => return,
            Err(ProposeError::NoLeader | ProposeError::Transferring) => {
                if self.proposals.held.push(id, proposal, until) {
                    return;
                }
                Rejected::TooManyRequests
            }
            Err(ProposeError::Removed) => Rejected::Stopped,
            Err(_) => Rejected::TooManyRequests,
        };
        self.completions.push(Completion::Refused { id, reason });
    }

    /// Whether proposals from this member's clients must be held even if a leader is known.
    ///
    /// After a pause, a leader may have been replaced and a follower's connections may be closed.
    /// Proposals would be lost then, as they would with a leader that refuses connections. A
    /// follower with a stalled disk could not respond: a lock could be granted without its client
    /// finding out.
    fn holds_proposals(&self) -> bool {
        self.pause.holds_proposals()
            || self.raft.suspects_leader()
            || !self.leads() && self.log.stalled_ticks() > 0
    }

    /// Drops a proposal that has not left this member, and never repeats one that has.
    pub(super) fn withdraw(&mut self, id: RequestId) {
        self.proposals.held.remove(id);
        self.proposals.in_flight.remove(id);
        self.proposals
            .changes
            .retain(|change| !matches!(change, Postponed::Own(own, _) if *own == id));
    }

    pub(super) fn admission_error(&self) -> Option<Rejected> {
        let status = self.raft.status();
        let backlog = status.committed.0.saturating_sub(status.applied.0);
        if self.is_stopping() {
            Some(Rejected::Stopped)
        } else if self.is_damaged() {
            // A damaged member applies nothing, so it cannot respond. This error makes clients
            // switch to another member.
            Some(Rejected::NotSupportedForLearner)
        } else if backlog > limits::APPLY_BACKLOG_MAX || self.is_log_full() {
            Some(Rejected::TooManyRequests)
        } else {
            None
        }
    }

    fn is_log_full(&self) -> bool {
        self.unapplied.0 + self.proposed_bytes > UNAPPLIED_BYTES_MAX
    }

    /// Whether forwarded proposals must wait for this leader to apply entries. Their senders
    /// respond to clients without waiting for that, so nothing else slows those clients down.
    fn delays_forwarded(&self) -> bool {
        self.is_log_full() && self.leads()
    }

    /// Whether raft would drop proposals now: there is no leader, or a transfer is in progress.
    fn is_between_leaders(&self) -> bool {
        self.raft.status().leader == MemberId::NONE || self.raft.transferee().is_some()
    }

    /// Handles proposals that another member has forwarded.
    pub(super) fn step_proposals(&mut self, message: Message) {
        if self.drops_change(&message) {
            return;
        }
        let changes = message.entries.iter().filter(|it| it.r#type() == EntryType::EntryConfChange);
        for change in changes.filter_map(|entry| proto::decode(entry.data()).ok()) {
            self.leave_before(&change);
        }
        // The sender of a bound proposal repeats it if it is lost.
        let is_unbound = message.r#type() == MessageType::MsgProp;
        let is_paused = self.pause.holds_proposals() || !self.proposals.delayed.is_empty();
        if is_unbound
            && may_need_snapshot(&self.raft, &message)
            && message.entries.iter().all(store::is_publication)
        {
            // etcd does not notice its entry inside a snapshot, and would wait for a timeout.
            self.proposals.publications.retain(|it| it.from != message.from);
            self.proposals.publications.push(message);
        } else if self.delays_forwarded() || is_unbound && is_paused {
            self.proposals.delayed.push(message, self.now + 2 * self.election());
        } else if self.must_wait(&message) {
            self.proposals.changes.push_back(Postponed::Forwarded(Box::new(message)));
        } else if is_unbound && self.is_between_leaders() {
            self.hold_forwarded(message);
        } else {
            self.submit_forwarded(message);
        }
    }

    fn submit_forwarded(&mut self, message: Message) {
        if message.r#type() == BOUND_PROPOSAL {
            self.append_bound(message);
        } else {
            // Without a leader the proposal is dropped, as if the network had lost it.
            let _dropped = self.raft.step(message);
        }
    }

    /// Holds another member's proposals for as long as a leadership transfer may take. Otherwise
    /// their clients would wait for the request timeout and then fail.
    fn hold_forwarded(&mut self, message: Message) {
        self.proposals.forwarded.push(message, self.now + 2 * self.election());
    }

    /// Submits the proposals that were waiting for a leader.
    pub(super) fn release_held(&mut self) {
        while let Some(at) =
            self.proposals.publications.iter().position(|it| !may_need_snapshot(&self.raft, it))
        {
            let publication = self.proposals.publications.remove(at);
            self.step(publication);
        }
        if !self.pause.holds_proposals() && !self.delays_forwarded() {
            self.proposals.delayed.take(self.now).for_each(|message| self.step(message));
        }
        if self.is_between_leaders() {
            return;
        }
        // If this member still leads, the transfer failed. Drop the forwarded proposals, as etcd
        // does: an election timeout has passed, and their clients may have given up.
        let forwarded = self.proposals.forwarded.take(self.now);
        if !self.leads() {
            forwarded.for_each(|message| self.step(message));
        }
        if self.holds_proposals() {
            return;
        }
        for (id, proposal) in std::iter::from_fn(|| self.proposals.held.pop()).collect::<Vec<_>>() {
            self.propose(id, proposal);
        }
    }

    fn takes_changes(&self) -> bool {
        self.raft.takes_changes() && !self.leadership.is_transferring()
    }

    fn may_postpone(&self) -> bool {
        self.proposals.changes.len() < CHANGES_MAX
    }

    /// Whether `message` carries a membership change that must wait for the previous change.
    fn must_wait(&self, message: &Message) -> bool {
        let is_change = |entry: &Entry| entry.r#type() != EntryType::EntryNormal;
        message.entries.iter().any(is_change) && !self.takes_changes() && self.may_postpone()
    }

    /// Whether `message` forwards a membership change that would crash etcd members. Such a change
    /// is dropped and recorded for the log, and its request times out.
    fn drops_change(&mut self, message: &Message) -> bool {
        let refused = message.entries.iter().find_map(|entry| check_change(entry).err());
        let asked_by = MemberId(message.from());
        let dropped = refused.map(|reason| DroppedChange { asked_by, reason });
        let is_dropped = dropped.is_some();
        self.proposals.dropped_change = dropped.or(self.proposals.dropped_change.take());
        is_dropped
    }

    /// Submits postponed membership changes: a leader proposes one at a time, and a former leader
    /// forwards all of them.
    pub(super) fn release_changes(&mut self) {
        while self.takes_changes()
            && let Some(next) = self.proposals.changes.pop_front()
        {
            match next {
                Postponed::Own(id, change) => self.propose(id, Proposal::Change(change)),
                Postponed::Forwarded(message) => self.submit_forwarded(*message),
            }
        }
    }

    /// Rejects the postponed membership changes, because this member is stopping.
    pub(super) fn refuse_changes(&mut self) {
        for change in std::mem::take(&mut self.proposals.changes) {
            if let Postponed::Own(id, _) = change {
                self.completions.push(Completion::Refused { id, reason: Rejected::Stopped });
            }
        }
    }

    /// Whether this member makes its own proposals now. Raft would drop them during a transfer.
    pub(super) fn proposes_own(&self) -> bool {
        !self.is_stopping() && !self.is_damaged() && self.raft.transferee().is_none()
    }

    pub(super) fn propose_own(&mut self) {
        if !self.proposes_own() {
            return;
        }
        let mut proposals = Vec::new();
        let has_client_proposals = self.proposed_bytes > 0;
        let (own, state) = (&mut self.own_proposals, &*self.state);
        own.due(
            self.now,
            &self.raft,
            has_client_proposals,
            &mut self.leases,
            state,
            &mut proposals,
        );
        for (id, data) in proposals {
            // A dropped proposal is repeated later, in most cases after its timeout.
            let bytes = data.len();
            match self.raft.propose(data) {
                Ok(Some(_)) => self.proposed_bytes += bytes,
                Ok(None) | Err(_) => self.own_proposals.dropped(id),
            }
        }
    }

    /// Updates the size of the unapplied entries for an append to the log.
    pub(super) fn count_appended(&mut self, entries: &[Entry], has_snapshot: bool) {
        self.proposed_bytes = 0;
        let (bytes, upto) = self.unapplied;
        let replaces = has_snapshot || entries.first().is_some_and(|it| it.index() <= upto.0);
        let bytes = match replaces {
            true => self.recount_unapplied(),
            false => bytes + entries.iter().map(|entry| entry.data().len()).sum::<usize>(),
        };
        self.unapplied = (bytes, self.raft.log().taken());
    }

    /// The size of the apply worker's batches, which a snapshot may have taken out of the log, and
    /// of the later entries that no snapshot covers.
    pub(super) fn recount_unapplied(&self) -> usize {
        let log = self.raft.log();
        let later = log.applying().max(self.snapshots.restored).0 + 1..=log.taken().0;
        let later = later.filter_map(|at| log.entry(LogIndex(at))).map(|entry| entry.data().len());
        self.applying.iter().map(|batch| batch.bytes).chain(later).sum()
    }
}

/// Fails if `entry` is a membership change that etcd members cannot apply.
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
