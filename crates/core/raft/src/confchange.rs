//! Configuration changes. A simple change affects at most one voter. A joint change may affect
//! many, and needs majorities of both the old and the new voters while it is in progress.
//!
//! ```text
//!   (1 2 3) ── simple ──► (1 2 3 4)
//!   (1 2 3) ── enter joint ──► (1 4 5)&&(1 2 3) ── leave joint ──► (1 4 5)
//! ```
//!
//! *Invariants.*
//! 1. A change is applied completely or not at all.
//! 2. A simple change adds or removes at most one voter. No change removes the last voter.
//! 3. A voter that is to become a learner waits in `learners_next` while it still votes in the
//!    outgoing set.
//!
//! *Contract.* `confchange/confchange.go`, `raftpb/confchange.go` of go.etcd.io/raft v3.7.0.

use std::collections::BTreeMap;

use base::mutant;
use base::{LogIndex, MemberId};
use proto::raftpb::{
    ConfChange, ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2,
};
use thiserror::Error;

use crate::progress::Progress;
use crate::tracker::{Configuration, Tracker};

/// The reasons why a configuration change is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ConfChangeError {
    /// No voter would be left.
    #[error("the last voter cannot be removed")]
    NoVoters,
    /// A member is both voter and learner.
    #[error("member {0} is both a voter and a learner")]
    Overlap(MemberId),
    /// A member in `learners_next` is not an outgoing voter.
    #[error("member {0} is in learners_next, but is not an outgoing voter")]
    Staged(MemberId),
    /// A joint change is already in progress.
    #[error("a joint configuration change is in progress")]
    Joint,
    /// The operation needs a joint configuration, and the current one is not joint.
    #[error("no joint configuration change is in progress")]
    NotJoint,
    /// A joint change needs at least one voter to start from.
    #[error("a configuration without voters cannot become joint")]
    Empty,
    /// A simple change would affect more than one voter.
    #[error("a simple configuration change may affect only one voter")]
    TooMany,
    /// The change has an unknown type number.
    #[error("configuration change of unknown type {0}")]
    UnknownType(i32),
    /// The change has an unknown transition number.
    #[error("configuration change with unknown transition {0}")]
    UnknownTransition(i32),
}

/// Converts a single-member change to the general `ConfChangeV2` form.
pub(crate) fn to_v2(change: &ConfChange) -> ConfChangeV2 {
    ConfChangeV2 {
        transition: None,
        changes: vec![ConfChangeSingle { r#type: change.r#type, node_id: change.node_id }],
        context: change.context.clone(),
    }
}

/// Whether `change` asks to leave the joint configuration.
pub(crate) fn leaves_joint(change: &ConfChangeV2) -> bool {
    change.transition.unwrap_or_default() == i32::from(ConfChangeTransition::Auto)
        && change.changes.is_empty()
}

/// A working copy of the configuration, which replaces the tracker's only if all changes succeed.
struct Changer<'a> {
    tracker: &'a Tracker,
    last: LogIndex,
    configuration: Configuration,
    progress: BTreeMap<MemberId, Progress>,
}

impl Tracker {
    /// Applies a committed change, as a simple or a joint change according to its transition.
    /// Replication to new members starts with the entry at `last`.
    pub(crate) fn change(
        &mut self,
        change: &ConfChangeV2,
        last: LogIndex,
    ) -> Result<(), ConfChangeError> {
        let number = change.transition.unwrap_or_default();
        let transition = ConfChangeTransition::try_from(number)
            .map_err(|_| ConfChangeError::UnknownTransition(number))?;
        if leaves_joint(change) {
            return self.leave_joint();
        }
        match transition {
            ConfChangeTransition::Auto if change.changes.len() == 1 => {
                self.change_simply(&change.changes, last)
            }
            ConfChangeTransition::Auto | ConfChangeTransition::JointImplicit => {
                self.enter_joint(true, &change.changes, last)
            }
            ConfChangeTransition::JointExplicit => self.enter_joint(false, &change.changes, last),
        }
    }

    /// Applies changes that together affect at most one voter.
    pub fn change_simply(
        &mut self,
        changes: &[ConfChangeSingle],
        last: LogIndex,
    ) -> Result<(), ConfChangeError> {
        if self.configuration.is_joint() {
            return Err(ConfChangeError::Joint);
        }
        let mut changer = Changer::of(self, last);
        changer.make(changes)?;
        let (before, after) =
            (&self.configuration.voters.incoming.0, &changer.configuration.voters.incoming.0);
        if before.symmetric_difference(after).count() > 1 {
            return Err(ConfChangeError::TooMany);
        }
        (self.configuration, self.progress) = changer.done();
        Ok(())
    }

    /// Enters a joint configuration that changes any number of members. With `auto_leave`, the
    /// leader later proposes to leave the joint configuration without being asked.
    pub fn enter_joint(
        &mut self,
        auto_leave: bool,
        changes: &[ConfChangeSingle],
        last: LogIndex,
    ) -> Result<(), ConfChangeError> {
        if self.configuration.is_joint() {
            return Err(ConfChangeError::Joint);
        }
        if self.configuration.voters.incoming.0.is_empty() {
            return Err(ConfChangeError::Empty);
        }
        let mut changer = Changer::of(self, last);
        changer.configuration.voters.outgoing = changer.configuration.voters.incoming.clone();
        changer.make(changes)?;
        changer.configuration.auto_leave = auto_leave;
        (self.configuration, self.progress) = changer.done();
        Ok(())
    }

    /// Leaves the joint configuration: from now on only the incoming voters count.
    pub fn leave_joint(&mut self) -> Result<(), ConfChangeError> {
        if !self.configuration.is_joint() {
            return Err(ConfChangeError::NotJoint);
        }
        let Self { configuration, progress, .. } = self;
        for id in std::mem::take(&mut configuration.learners_next) {
            configuration.learners.insert(id);
            if let Some(progress) = progress.get_mut(&id) {
                progress.is_learner = true;
            }
        }
        configuration.voters.outgoing.0.clear();
        configuration.auto_leave = false;
        let Configuration { voters, learners, .. } = configuration;
        progress.retain(|&id, _| voters.contains(id) || learners.contains(&id));
        Ok(())
    }
}

impl<'a> Changer<'a> {
    fn of(tracker: &'a Tracker, last: LogIndex) -> Self {
        let configuration = tracker.configuration.clone();
        Self { tracker, last, configuration, progress: tracker.progress.clone() }
    }

    fn done(self) -> (Configuration, BTreeMap<MemberId, Progress>) {
        (self.configuration, self.progress)
    }

    /// Applies the changes in order. Address updates have no effect here, nor do changes with
    /// member ID 0, which is how etcd marks a rejected change.
    fn make(&mut self, changes: &[ConfChangeSingle]) -> Result<(), ConfChangeError> {
        for change in changes {
            let id = MemberId(change.node_id());
            if id == MemberId::NONE {
                continue;
            }
            let number = change.r#type.unwrap_or_default();
            match ConfChangeType::try_from(number) {
                Ok(ConfChangeType::ConfChangeAddNode) => self.make_voter(id),
                Ok(ConfChangeType::ConfChangeAddLearnerNode) => self.make_learner(id),
                Ok(ConfChangeType::ConfChangeRemoveNode) => self.remove(id),
                Ok(ConfChangeType::ConfChangeUpdateNode) => {}
                Err(_) => return Err(ConfChangeError::UnknownType(number)),
            }
        }
        if self.configuration.voters.incoming.0.is_empty() {
            return Err(ConfChangeError::NoVoters);
        }
        Ok(())
    }

    fn make_voter(&mut self, id: MemberId) {
        let progress =
            self.progress.entry(id).or_insert_with(|| self.tracker.new_progress(self.last, false));
        progress.is_learner = false;
        self.configuration.learners.remove(&id);
        self.configuration.learners_next.remove(&id);
        self.configuration.voters.incoming.0.insert(id);
    }

    fn make_learner(&mut self, id: MemberId) {
        let Some(progress) = self.progress.get_mut(&id) else {
            self.progress.insert(id, self.tracker.new_progress(self.last, true));
            self.configuration.learners.insert(id);
            return;
        };
        if progress.is_learner {
            return;
        }
        self.configuration.voters.incoming.0.remove(&id);
        if self.configuration.voters.outgoing.0.contains(&id) {
            self.configuration.learners_next.insert(id);
        } else {
            progress.is_learner = true;
            self.configuration.learners.insert(id);
        }
    }

    fn remove_voter(&mut self, id: MemberId) {
        mutant!(RemovedKeepsVote, return);
        self.configuration.voters.incoming.0.remove(&id);
    }

    fn remove(&mut self, id: MemberId) {
        self.remove_voter(id);
        self.configuration.learners.remove(&id);
        self.configuration.learners_next.remove(&id);
        if !self.configuration.voters.outgoing.0.contains(&id) {
            self.progress.remove(&id);
        }
    }
}
