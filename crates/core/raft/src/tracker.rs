//! Tracks the configuration, each member's replication progress, and the votes of an election.
//!
//! *Invariants.*
//! 1. Voters (of either set) and learners are disjoint.
//! 2. There is a progress for every voter and learner, and for no other member.
//! 3. A member in `learners_next` is an outgoing voter until the joint change ends.
//!
//! *Contract.* `tracker/tracker.go`, `confchange/restore.go` of go.etcd.io/raft v3.7.0.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use base::mutant;
use base::{LogIndex, MemberId};
use proto::raftpb::ConfState;

use crate::confchange::ConfChangeError;
use crate::inflights::Inflights;
use crate::progress::Progress;
use crate::quorum::{Joint, Majority, VoteResult};

/// The voters and learners of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub struct Configuration {
    /// The members whose votes count.
    pub voters: Joint,
    /// The members that receive the log but do not vote.
    pub learners: BTreeSet<MemberId>,
    /// Voters that become learners when the joint change ends.
    pub learners_next: BTreeSet<MemberId>,
    /// Whether the leader leaves the joint configuration automatically.
    pub auto_leave: bool,
}

fn ids(numbers: &[u64]) -> BTreeSet<MemberId> {
    numbers.iter().copied().map(MemberId).collect()
}

fn numbers(ids: &BTreeSet<MemberId>) -> Vec<u64> {
    ids.iter().map(|id| id.0).collect()
}

impl Configuration {
    /// Validates and converts the `ConfState` of a snapshot or a database.
    pub fn from_conf_state(state: &ConfState) -> Result<Self, ConfChangeError> {
        let voters = Joint {
            incoming: Majority(ids(&state.voters)),
            outgoing: Majority(ids(&state.voters_outgoing)),
        };
        let learners = ids(&state.learners);
        if let Some(&both) = learners.iter().find(|&&id| voters.contains(id)) {
            return Err(ConfChangeError::Overlap(both));
        }
        let learners_next = ids(&state.learners_next);
        if let Some(&stray) = learners_next.iter().find(|id| !voters.outgoing.0.contains(id)) {
            return Err(ConfChangeError::Staged(stray));
        }
        let configuration =
            Self { voters, learners, learners_next, auto_leave: state.auto_leave() };
        if configuration.is_joint() {
            if configuration.voters.incoming.0.is_empty() {
                return Err(ConfChangeError::NoVoters);
            }
        } else if configuration.auto_leave {
            return Err(ConfChangeError::NotJoint);
        }
        Ok(configuration)
    }

    /// The configuration in the form that snapshots and the database store.
    pub fn conf_state(&self) -> ConfState {
        ConfState {
            voters: numbers(&self.voters.incoming.0),
            learners: numbers(&self.learners),
            voters_outgoing: numbers(&self.voters.outgoing.0),
            learners_next: numbers(&self.learners_next),
            auto_leave: Some(self.auto_leave),
        }
    }

    /// Whether a joint change is in progress.
    pub fn is_joint(&self) -> bool {
        !self.voters.outgoing.0.is_empty()
    }
}

/// The configuration with the progress and the votes of its members.
#[derive(Debug, Clone)]
#[cfg_attr(feature = "search", derive(Hash))]
pub struct Tracker {
    pub(crate) configuration: Configuration,
    pub(crate) progress: BTreeMap<MemberId, Progress>,
    inflight_messages_max: usize,
    votes: BTreeMap<MemberId, bool>,
}

impl Tracker {
    /// Creates a tracker without members. Each member may have at most `inflight_messages_max`
    /// unacknowledged appends.
    pub fn new(inflight_messages_max: usize) -> Self {
        Self {
            configuration: Configuration::default(),
            progress: BTreeMap::new(),
            inflight_messages_max,
            votes: BTreeMap::new(),
        }
    }

    /// Replaces all members with those of `state`. Their logs are unknown, so probing starts at
    /// `last`.
    pub(crate) fn restore(
        &mut self,
        state: &ConfState,
        last: LogIndex,
    ) -> Result<(), ConfChangeError> {
        let configuration = Configuration::from_conf_state(state)?;
        self.progress.clear();
        for id in configuration.voters.ids() {
            self.progress.insert(id, self.new_progress(last, false));
        }
        for &id in &configuration.learners {
            self.progress.insert(id, self.new_progress(last, true));
        }
        self.configuration = configuration;
        self.votes.clear();
        Ok(())
    }

    pub(crate) fn new_progress(&self, last: LogIndex, is_learner: bool) -> Progress {
        // Until its first response, assume that the member has all entries but the last.
        let next = LogIndex(last.0.max(1));
        let mut progress =
            Progress::new(next, is_learner, Inflights::new(self.inflight_messages_max));
        // Otherwise a quorum check could fail before the new member had a chance to respond.
        progress.mark_active();
        progress
    }

    /// The voters and learners.
    pub fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    /// The replication progress of the member `id`.
    pub fn progress(&self, id: MemberId) -> Option<&Progress> {
        self.progress.get(&id)
    }

    pub(crate) fn progress_mut(&mut self, id: MemberId) -> Option<&mut Progress> {
        self.progress.get_mut(&id)
    }

    /// Every member with its progress, in ascending order of ID.
    pub fn members(&self) -> impl Iterator<Item = (MemberId, &Progress)> {
        self.progress.iter().map(|(&id, progress)| (id, progress))
    }

    pub(crate) fn members_mut(&mut self) -> impl Iterator<Item = (MemberId, &mut Progress)> {
        self.progress.iter_mut().map(|(&id, progress)| (id, progress))
    }

    /// The member with the smallest ID above `id`. Allows iterating without borrowing the tracker.
    pub(crate) fn member_after(&self, id: MemberId) -> Option<MemberId> {
        let above = (Bound::Excluded(id), Bound::Unbounded);
        self.progress.range(above).next().map(|(&id, _)| id)
    }

    /// Whether there is any other member, voter or learner.
    pub(crate) fn has_other_than(&self, id: MemberId) -> bool {
        self.progress.len() > usize::from(self.progress.contains_key(&id))
    }

    /// Whether `id` is the only voter.
    pub fn is_sole_voter(&self, id: MemberId) -> bool {
        let voters = &self.configuration.voters;
        voters.outgoing.0.is_empty()
            && voters.incoming.0.len() == 1
            && voters.incoming.0.contains(&id)
    }

    /// The largest index that a quorum holds.
    pub(crate) fn committed(&self) -> LogIndex {
        self.configuration.voters.committed(|id| self.progress.get(&id).map(|p| p.matched))
    }

    /// Whether the members that satisfy `is_active` form a quorum.
    pub(crate) fn quorum_active(&self, is_active: fn(&Progress) -> bool) -> bool {
        let active = |id: MemberId| self.progress.get(&id).map(is_active);
        self.configuration.voters.vote(active) == VoteResult::Won
    }

    pub(crate) fn forget_votes(&mut self) {
        mutant!(CountOldVotes, return);
        self.votes.clear();
    }

    /// How many voters have voted yes, and how many no.
    pub(crate) fn votes(&self) -> (usize, usize) {
        let granted = self.votes.values().filter(|granted| **granted).count();
        (granted, self.votes.len() - granted)
    }

    /// Records the first vote of `id`, and returns the result so far.
    pub(crate) fn record_vote(&mut self, id: MemberId, granted: bool) -> VoteResult {
        self.votes.entry(id).or_insert(granted);
        self.configuration.voters.vote(|id| self.votes.get(&id).copied())
    }
}
