//! Adds, promotes and removes members, as an operator would.
//!
//! *Contract.* The member that receives a request runs the checks of `node::requests::membership`,
//! in the same flow as `server::requests::cluster::members`.

use std::time::Duration;

use base::MemberId;
use node::Input;
use node::requests::Rejected;
use node::requests::membership::{self, Sight};
use proto::raftpb::{ConfChange, ConfChangeType};

use super::{Absence, Failure, World};
use crate::coverage::Mark;

/// The connection age that is reported for every reachable member.
const CONNECTED: Duration = Duration::from_secs(10);

impl World {
    /// The voters according to the leader; empty if there is no leader.
    pub(super) fn voters(&self) -> Vec<MemberId> {
        let leader = self.leader().and_then(|leader| self.member_ref(leader));
        let Some(leader) = leader else { return Vec::new() };
        let members = leader.shared().members();
        members.into_iter().filter(|one| !one.is_learner).map(|one| one.id).collect()
    }

    /// Asks `by` for one random membership change. Members that have lost their disks are removed
    /// first.
    pub(super) fn change_members(&mut self, by: MemberId) -> Result<(), Failure> {
        let Some(member) = self.member_ref(by) else { return Ok(()) };
        let members = member.shared().members();
        if members.is_empty() {
            // The member has not joined yet, and serves no client.
            return Ok(());
        }
        let lost = members
            .iter()
            .find(|one| self.slots.get(&one.id).is_some_and(|slot| slot.absence == Absence::Lost));
        let learner = members.iter().find(|one| one.is_learner).map(|one| one.id);
        let shrinks = members.len() >= self.plan.members_max || self.rng.one_in(3);
        let change = match (lost.map(|lost| lost.id), learner) {
            (Some(lost), _) => membership::remove(lost),
            (_, Some(learner)) if self.rng.one_in(2) => membership::promote(learner),
            _ if shrinks => {
                let id = self.rng.pick(&members).id;
                if !self.keeps_quorum_of_disks_without(id) {
                    return Ok(());
                }
                membership::remove(id)
            }
            _ => {
                let (id, is_learner) = (self.new_member_id(), !self.rng.one_in(3));
                membership::add(&newcomer(id, is_learner))
            }
        };
        self.ask_change(by, change)
    }

    /// The ID for the next member that an operator adds. Every second one ends in the same 16 bits
    /// as a founder's, so that their request IDs have the same prefix.
    fn new_member_id(&mut self) -> MemberId {
        let number = self.next_member;
        self.next_member += 1;
        let (_, founders, _) = super::lifecycle::found(self.plan.founders);
        let ending = if number % 2 == 1 { founders[0].0 & 0xffff } else { number };
        MemberId(number << 16 | ending)
    }

    /// For a member that an operator has added, its position among those members.
    pub(super) fn number_of_added(&self, id: MemberId) -> Option<u64> {
        Some(id.0 >> 16).filter(|number| *number < self.next_member)
    }

    /// Asks `by` for a change, with the strict checks.
    pub fn ask_change(&mut self, by: MemberId, change: ConfChange) -> Result<(), Failure> {
        let Some(member) = self.member_ref(by) else { return Ok(()) };
        let members = member.shared().members();
        let id = MemberId(change.node_id());
        let is_known = members.iter().any(|one| one.id == id);
        let context = change.context.as_deref().unwrap_or_default();
        let is_learner = store::Member::from_json(context).is_ok_and(|added| added.is_learner);
        let allowed = self.judge(by, |sight| match (change.r#type(), is_known) {
            (ConfChangeType::ConfChangeRemoveNode, _) => membership::may_remove(sight, id),
            (_, true) => membership::may_promote(sight).and_then(|()| self.is_ready(id)),
            (_, false) => membership::may_add(sight, is_learner),
        });
        self.coverage.add(if allowed.is_ok() { Mark::ChangeAsked } else { Mark::ChangeForbidden });
        if allowed.is_err() {
            return Ok(());
        }
        self.propose_change(by, change)
    }

    /// Runs a strict check on the cluster as `by` sees it.
    pub(super) fn judge(
        &self,
        by: MemberId,
        check: impl FnOnce(&Sight<'_>) -> Result<(), Rejected>,
    ) -> Result<(), Rejected> {
        let (members, reachable) = (self.members_of(by), self.reachable(by));
        let connected = |id: MemberId| reachable.contains(&id).then_some(CONNECTED);
        check(&Sight { members: &members, own: by, connected: &connected })
    }

    /// Whether a learner has caught up and its promotion keeps the quorum, in its leader's view.
    pub(super) fn is_ready(&self, learner: MemberId) -> Result<(), Rejected> {
        let leader = self.leader().and_then(|leader| self.member_ref(leader));
        let leader = leader.ok_or(Rejected::NoLeader)?;
        let last = leader.node().raft().log().last().index;
        let progress = leader.node().raft().tracker().progress(learner);
        membership::is_learner_ready(last, progress.map(|progress| progress.matched))?;
        // The server also waits for responses, and so refuses some promotions that pass here.
        let reachable = self.reachable(leader.id);
        let keeps_up = |id| id == leader.id || reachable.contains(&id);
        membership::keeps_quorum(&leader.shared().members(), learner, keeps_up)
    }

    /// Proposes a change without the strict checks.
    pub fn propose_change(&mut self, by: MemberId, mut change: ConfChange) -> Result<(), Failure> {
        let Some(member) = self.member(by) else { return Ok(()) };
        if member.shared().prepare_change(&mut change).is_err() {
            self.coverage.add(Mark::ChangeRefused);
            return Ok(());
        }
        let request = member.ids.next();
        change.id = Some(request.get());
        let subject = member.shared().member(MemberId(change.node_id()));
        let is_learner = subject.is_some_and(|it| it.is_learner);
        self.clients.changes.insert((by, request), (change.clone(), is_learner));
        let (kind, id) = (change.r#type(), MemberId(change.node_id()));
        self.trace(|| format!("{by} proposes {kind:?} of {id}"));
        if let Some(slot) = self.slots.get_mut(&id) {
            slot.is_removal_proposed |= kind == ConfChangeType::ConfChangeRemoveNode;
        }
        let Some(member) = self.member(by) else { return Ok(()) };
        member.inbox.push_back(Input::ProposeConfChange { id: request, change });
        self.follow(by)
    }

    /// Handles the answer to a membership change, and starts the member if one was added.
    pub(super) fn client_changed(&mut self, by: MemberId, request: base::RequestId, is_ok: bool) {
        let Some((change, was_learner)) = self.clients.changes.remove(&(by, request)) else {
            return;
        };
        let id = MemberId(change.node_id());
        let kind = change.r#type();
        self.trace(|| format!("{by} answers {kind:?} of {id}: {is_ok}"));
        if !is_ok {
            self.coverage.add(Mark::ChangeRefused);
            return;
        }
        self.coverage.add(Mark::Changed);
        let is_removal = kind == ConfChangeType::ConfChangeRemoveNode;
        self.coverage.add_if(is_removal && was_learner, Mark::LearnerRemoved);
        if let Some(slot) = self.slots.get_mut(&id) {
            if is_removal && slot.absence == Absence::Lost {
                slot.absence = Absence::Gone;
            }
            return;
        }
        if self.plan.joining.is_none() {
            self.add_slot(id);
            self.plan_start(id, Duration::from_millis(20));
        }
    }

    /// Starts members that were added although the response was lost, as an operator would.
    pub(super) fn start_forgotten(&mut self) {
        let newest = self.running().max_by_key(|member| member.node().status().applied);
        let members = newest.map(|newest| newest.shared().members()).unwrap_or_default();
        for member in members {
            if !self.slots.contains_key(&member.id) {
                self.add_slot(member.id);
                self.plan_start(member.id, Duration::from_millis(20));
            }
        }
    }

    /// Adds a voter or a learner, which starts when the change is applied.
    pub fn add_member(&mut self, by: MemberId, is_learner: bool) -> Result<MemberId, Failure> {
        let id = self.new_member_id();
        self.propose_change(by, membership::add(&newcomer(id, is_learner)))?;
        Ok(id)
    }
}

fn newcomer(id: MemberId, is_learner: bool) -> store::Member {
    store::Member {
        id,
        peer_urls: vec![format!("http://n{id}:2380")],
        is_learner,
        ..store::Member::default()
    }
}
