//! Repairs a damaged database with a copy that another member sends ("lends"). Meanwhile this
//! member still votes and appends to its log, which is intact, but applies nothing. It may even be
//! elected. A lagging member then gets the missing entries from it, takes over leadership, and can
//! send its database.
//!
//! ```text
//!  damaged member                                       another member
//!  1. transfers leadership, if it leads
//!  2. asks each member in turn ──── MsgSnapStatus ────► commits its database
//!  3. receives the database ◄────── MsgSnap, "lent" ─── sends that commit
//!  4. waits until its own log has synced that index
//!  5. logs the snapshot, installs it, resumes applying
//! ```
//!
//! *Invariants.*
//! 1. The received database includes every entry that was handed out to be applied, so readers
//!    never see the state go back.
//! 2. The snapshot is recorded only when the log has all entries of the received database and a
//!    commit index that covers them. The database is replaced after that.
//! 3. While the cluster has a leader, a repair always finishes: it succeeds, or it fails
//!    [`SEARCH_MAX`] after the last sign of an incoming database.
//!
//! *Absent.* Repair of the log. Copies from etcd members, whose raft ignores `MsgSnapStatus` from
//! the network.

use std::collections::BTreeSet;
use std::time::Duration;

use base::mutant;
use base::mutant::{Mutant, is_on};
use base::{LogIndex, MemberId};
use bytes::Bytes;
use proto::raftpb::{ConfChange, ConfChangeType, ConfState, Message, MessageType, Snapshot};
use raft::snapshot_position;

use super::Node;
use super::work::{Install, Logging, Repair};
use crate::effect::LogEffect;
use crate::input::{Finder, LENT};
use crate::report::RepairStep;

/// The time to wait before asking the next member for its database.
const ASK_INTERVAL: Duration = Duration::from_secs(3);

/// How long a damaged member asks for a database before it exits. This is several times longer than
/// it takes to ask all other members, or for one of them to restart.
const SEARCH_MAX: Duration = Duration::from_secs(60);

impl Node {
    /// Takes the next event of a repair.
    pub fn take_repair_step(&mut self) -> Option<RepairStep> {
        self.repair_steps.pop_front()
    }

    /// Whether the database is damaged, so that no entries are applied.
    pub(super) fn is_damaged(&self) -> bool {
        self.repair.is_some()
    }

    /// Handles a report of damage, and starts a repair unless one is in progress or the damaged
    /// file has been replaced.
    pub(super) fn damaged(&mut self, by: Finder, what: String) {
        if by == Finder::Commit {
            self.commits.failed();
        }
        let is_replaced = matches!(by, Finder::Reader(file) if file < self.generation);
        if self.is_damaged() || is_replaced {
            return;
        }
        if !self.is_alone() {
            self.repair_steps.push_back(RepairStep::Found(what.clone()));
        }
        let committed = self.raft.log().committed();
        self.repair = Some(Repair {
            damage: what,
            least: if is_on(Mutant::RepairWithOlderCopy) { LogIndex(0) } else { committed },
            since: self.now,
            next_ask: self.now,
            asked: self.config.member,
            is_arriving: false,
            lent: None,
        });
        // Begin the transfer before asking for a database, which can arrive before the next tick.
        self.review_leadership();
    }

    /// Records that a database for the repair has begun to arrive, or that its transfer has failed.
    pub(super) fn set_lent_arriving(&mut self, is_arriving: bool) {
        if let Some(repair) = &mut self.repair {
            (repair.is_arriving, repair.since) = (is_arriving, self.now);
        }
    }

    /// Accepts a completely received database for the repair, unless it is of no use.
    pub(super) fn lent(&mut self, message: Message) {
        let snapshot = message.snapshot.unwrap_or_default();
        let index = snapshot_position(&snapshot).index;
        let is_wanted = !self.is_replacing_state();
        let Some(repair) = &mut self.repair else { return };
        if is_wanted && repair.lent.is_none() && index >= repair.least {
            repair.lent = Some(snapshot);
            return;
        }
        repair.is_arriving = false;
        mutant!(DiscardWantedCopy if is_wanted, self.effects.log.push(LogEffect::Discard(index)));
    }

    /// Handles a damaged member's request: sends it this member's database after the next commit.
    pub(super) fn lend(&mut self, to: MemberId, least: LogIndex) {
        let is_behind = self.raft.log().applied() < least;
        let is_in_progress = self.snapshots.recipients.is_sending(to);
        if is_behind || self.is_damaged() || is_in_progress {
            // Ignore the request. The damaged member will ask again, or ask another member.
            return;
        }
        self.want_snapshot(Message {
            r#type: Some(MessageType::MsgSnap.into()),
            to: Some(to.get()),
            from: Some(self.config.member.get()),
            term: Some(self.raft.status().term.get()),
            context: Some(Bytes::from_static(LENT)),
            ..Message::default()
        });
    }

    /// Takes the next step of a repair, if it is due.
    pub(super) fn advance_repair(&mut self) {
        // A snapshot of the leader replaces the damaged database, too.
        if self.is_replacing_state() || self.is_stopping() {
            return;
        }
        let Some(mut repair) = self.repair.take() else { return };
        match repair.lent.take() {
            Some(snapshot) => repair.lent = self.record_lent(snapshot),
            None => self.search(&mut repair),
        }
        self.repair = Some(repair);
    }

    /// Records the received database as a snapshot in the log, so that it gets installed. Gives the
    /// snapshot back if the log does not have all of its entries yet, or while the commit worker
    /// saves a snapshot file, which may have the same name.
    fn record_lent(&mut self, snapshot: Snapshot) -> Option<Snapshot> {
        let (log, index) = (self.raft.log(), snapshot_position(&snapshot).index);
        let awaits_log = !is_on(Mutant::RepairAheadOfLog);
        // The lender may be ahead of this member. If its database were installed now, a restart
        // could find entries in the database that the log lacks.
        let is_ahead = index > log.committed() || index > log.stable();
        if is_ahead && awaits_log || self.commits.is_saving_snapshot() {
            return Some(snapshot);
        }
        if index > self.log.synced_commit && awaits_log {
            self.sync_log();
            return Some(snapshot);
        }
        let metadata = snapshot.metadata.clone().unwrap_or_default();
        let now = self.raft.tracker().configuration().conf_state();
        let changes = conf_changes_between(&now, &metadata.conf_state.unwrap_or_default());
        // This member skips the entries that the database covers, so raft would otherwise miss
        // their membership changes.
        if !is_on(Mutant::RepairKeepsMembers) {
            self.change_configuration(&changes);
        }
        // The configuration now includes all changes up to the snapshot's index.
        self.snapshots.restored = index;
        self.unapplied.0 = self.recount_unapplied();
        let snapshot = Box::new(snapshot);
        self.effects.log.push(LogEffect::Snapshot(snapshot.clone()));
        self.log.writes.push_back(Logging::Snapshot(Some(index)));
        self.snapshots.install = Some(Install { snapshot, index, is_logged: false });
        None
    }

    /// Asks the next member for its database, if that is due.
    fn search(&mut self, repair: &mut Repair) {
        if repair.is_arriving || self.now < repair.next_ask {
            return;
        }
        let own = self.config.member;
        mutant!(RepairAsksOnce if repair.asked != own, return);
        let leader = self.raft.status().leader;
        let known = self.raft.tracker().members().map(|(id, _)| id);
        let others: BTreeSet<MemberId> =
            known.chain([leader]).filter(|id| *id != own && *id != MemberId::NONE).collect();
        let next = others.iter().find(|id| **id > repair.asked).or(others.first()).copied();
        repair.next_ask = self.now + ASK_INTERVAL;
        if leader == MemberId::NONE && self.raft.can_campaign() {
            // Without a leader no member can catch up and send a database, and the cluster needs
            // this member's vote or log. So wait for a quorum without a timeout.
            repair.since = self.now;
        }
        if self.is_alone() || self.now >= repair.since + SEARCH_MAX {
            self.repair_steps.push_back(RepairStep::Failed(repair.damage.clone()));
            return;
        }
        let Some(next) = next else { return };
        repair.asked = next;
        self.effects.send.push(Message {
            r#type: Some(MessageType::MsgSnapStatus.into()),
            to: Some(next.get()),
            from: Some(own.get()),
            term: Some(self.raft.status().term.get()),
            index: Some(repair.least.get()),
            reject: Some(true),
            ..Message::default()
        });
    }

    /// Finishes the repair, if there is one, after a database was installed.
    pub(super) fn repaired(&mut self, index: LogIndex) {
        if self.repair.take().is_some() {
            self.repair_steps.push_back(RepairStep::Done(index));
        }
    }
}

/// The changes that lead from one configuration to another. Members are added first, so that there
/// is always a voter.
fn conf_changes_between(from: &ConfState, to: &ConfState) -> Vec<ConfChange> {
    let change = |kind: ConfChangeType, id: u64| ConfChange {
        r#type: Some(kind.into()),
        node_id: Some(id),
        ..ConfChange::default()
    };
    let voters = to.voters.iter().filter(|id| !from.voters.contains(id));
    let learners = to.learners.iter().filter(|id| !from.learners.contains(id));
    let gone = from.voters.iter().chain(&from.learners);
    let gone = gone.filter(|id| !to.voters.contains(id) && !to.learners.contains(id));
    let voters = voters.map(|id| change(ConfChangeType::ConfChangeAddNode, *id));
    let learners = learners.map(|id| change(ConfChangeType::ConfChangeAddLearnerNode, *id));
    let gone = gone.map(|id| change(ConfChangeType::ConfChangeRemoveNode, *id));
    voters.chain(learners).chain(gone).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_lead_from_one_configuration_to_another() {
        let state = |voters: &[u64], learners: &[u64]| ConfState {
            voters: voters.to_vec(),
            learners: learners.to_vec(),
            ..ConfState::default()
        };
        let found = conf_changes_between(&state(&[1, 2, 3], &[4, 5]), &state(&[2, 3, 4], &[6]));
        let found: Vec<_> =
            found.iter().map(|change| (change.r#type(), change.node_id())).collect();
        let expected = [
            (ConfChangeType::ConfChangeAddNode, 4),
            (ConfChangeType::ConfChangeAddLearnerNode, 6),
            (ConfChangeType::ConfChangeRemoveNode, 1),
            (ConfChangeType::ConfChangeRemoveNode, 5),
        ];
        assert_eq!(found, expected);
        assert!(conf_changes_between(&state(&[1], &[2]), &state(&[1], &[2])).is_empty());
    }
}
