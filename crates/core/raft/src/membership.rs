//! Applies committed configuration changes, and keeps them in force after crashes.
//!
//! A member uses the configuration that it has applied, so the configuration depends on the commit
//! index. Unlike the entries, that index is not normally synced, and not known to a quorum.
//!
//! *Invariants.*
//! 1. A member's log has at most one change beyond its commit index ([`proven_commit`]). A
//!    candidate's configuration is thus at most one change behind, and its quorum overlaps with
//!    every quorum that can commit.
//! 2. A member that has applied a change still knows after a crash that it is committed (`log.rs`).
//! 3. A change is acknowledged only when every quorum of the new voters contains a member that has
//!    applied it ([`ChangeQuorum`]).
//! 4. That member's vote messages tell the others, so that the one with the newest log can win.
//!
//! *Contract.* `raft.go` of go.etcd.io/raft v3.7.0, which lacks these rules; see decision 109.

use std::collections::BTreeSet;

use base::mutant;
use base::{LogIndex, MemberId, Term};
use proto::raftpb::{ConfChange, ConfChangeV2, ConfState, Entry, Message, MessageType};

use crate::confchange::{self, ConfChangeError};
use crate::core::{Raft, Role};
use crate::log::Position;
use crate::message;

/// The commit index that a log proves, which a torn write can leave above the `logged` one.
///
/// A leader appends a change only after it has applied the previous one, so every change but the
/// last is committed. The entries that found a cluster do not follow that rule. Without a commit
/// index they are not used, and the member cannot campaign.
pub fn proven_commit(logged: LogIndex, entries: &[Entry]) -> LogIndex {
    mutant!(TrustTornCommit, return logged);
    if logged == LogIndex(0) {
        return logged;
    }
    let newest_first = entries.iter().rev().take_while(|entry| message::index(entry) > logged);
    let mut changes = newest_first.filter(|entry| message::is_conf_change(entry));
    changes.nth(1).map_or(logged, message::index)
}

/// Decides when a configuration change may be acknowledged: when the voters that have not applied
/// it are no quorum. The voters that committed the change are always enough for that.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ChangeQuorum {
    index: LogIndex,
    voter_count: usize,
    missing: BTreeSet<MemberId>,
}

impl ChangeQuorum {
    /// Begins to count for the change at `index`, which has left these `voters`.
    pub fn new(index: LogIndex, voters: impl IntoIterator<Item = MemberId>) -> Self {
        let missing = BTreeSet::from_iter(voters);
        Self { index, voter_count: missing.len(), missing }
    }

    /// Notes that `member` has applied the entries up to `applied`.
    pub fn record(&mut self, member: MemberId, applied: LogIndex) {
        if applied >= self.index {
            self.missing.remove(&member);
        }
    }

    /// The voters that are not known to have applied the change.
    pub fn missing(&self) -> &BTreeSet<MemberId> {
        &self.missing
    }

    /// Whether the change may be acknowledged.
    pub fn is_reached(&self) -> bool {
        mutant!(AnswerChangeAtOnce, return true);
        self.missing.len() <= self.voter_count / 2
    }
}

/// Whether a vote request says that no entry was committed without its sender: the sender and the
/// receiver are the only voters, and no change of members is pending in the sender's log.
pub fn is_from_only_partner(request: &Message) -> bool {
    request.reject_hint == Some(request.to())
}

impl Raft {
    /// Adds the claim of [`is_from_only_partner`], in a field that etcd neither sets nor reads.
    pub(crate) fn attach_partner(&self, request: &mut Message) {
        if matches!(request.r#type(), MessageType::MsgPreVote | MessageType::MsgVote)
            && self.is_only_partner(MemberId(request.to()))
        {
            request.reject_hint = request.to;
        }
    }

    /// Whether `other` and this member are the only voters, and no change of members is pending.
    pub(crate) fn is_only_partner(&self, other: MemberId) -> bool {
        let voters = &self.tracker.configuration().voters;
        self.config.durable_changes
            && voters.outgoing.0.is_empty()
            && voters.incoming.0.len() == 2
            && voters.incoming.0.contains(&other)
            && !self
                .log
                .slice(self.log.committed(), self.log.last().index)
                .any(message::is_conf_change)
    }

    /// Adds the commit position to a vote message, in fields that etcd neither sets nor reads.
    pub(crate) fn attach_commit(&self, message: &mut Message) {
        mutant!(VoteWithoutCommit, return);
        if self.config.durable_changes {
            let commit = self.log.committed();
            message.commit = Some(commit.0);
            message.vote = self.log.term(commit).map(|term| term.0);
        }
    }

    /// Raises the commit index to the position in a vote message, if the log has that entry. A
    /// committed entry stays committed, so the message's term does not matter.
    pub(crate) fn adopt_commit(&mut self, message: &Message) {
        let at = Position { index: LogIndex(message.commit()), term: Term(message.vote()) };
        if self.role == Role::Leader || at.index <= self.log.committed() || !self.log.has(at) {
            return;
        }
        self.log.commit_to(at.index);
        // The election was begun among voters that are about to change.
        if self.role != Role::Follower && !self.can_campaign() {
            self.become_follower(self.term, MemberId::NONE);
        }
    }

    /// Applies a committed configuration change. The caller passes a rejected change with member ID
    /// 0, and it has no effect.
    pub fn apply_conf_change(&mut self, change: &ConfChange) -> Result<ConfState, ConfChangeError> {
        self.apply_conf_change_v2(&confchange::to_v2(change))
    }

    /// Applies a committed change of any number of members.
    pub fn apply_conf_change_v2(
        &mut self,
        change: &ConfChangeV2,
    ) -> Result<ConfState, ConfChangeError> {
        self.tracker.change(change, self.log.last().index)?;
        self.log_configuration();
        let state = self.tracker.configuration().conf_state();
        self.configuration_changed();
        Ok(state)
    }

    /// Updates a leader after a configuration change. The leader may have been removed, and the new
    /// quorum may commit more entries.
    fn configuration_changed(&mut self) {
        if self.role != Role::Leader {
            return;
        }
        if self.tracker.progress(self.config.id).is_none_or(|own| own.is_learner) {
            if self.config.step_down_on_removal {
                self.become_follower(self.term, MemberId::NONE);
            }
            return;
        }
        if self.maybe_commit() {
            self.release_reads();
            self.broadcast_append();
        } else {
            // Probe new members now instead of at the next heartbeat.
            self.for_each_peer(|raft, id| {
                raft.maybe_send_append(id, false);
            });
        }
        if let Some(to) = self.transferee
            && !self.tracker.configuration().voters.contains(to)
        {
            self.transferee = None;
        }
    }
}
