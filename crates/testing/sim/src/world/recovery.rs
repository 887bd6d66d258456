//! The recovery phase of a run: a healed majority must make progress, and then all members are
//! healed and must converge to the same state.

use std::collections::BTreeSet;
use std::time::Duration;

use base::{LogIndex, MemberId, Moment};
use proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};
use proto::raftpb::{Entry, EntryType};

use super::{Absence, Failure, Slot, World};
use crate::checkers::{access, leases, linearizable, locks, model, revisions, state, watch};
use crate::coverage::Mark;
use crate::history::{Call, Outcome};
use crate::member::Task;
use crate::plan::{Faults, Network};

/// The time within which a healed majority must serve a write and a read, elections included.
const PROGRESS_TIME_MAX: Duration = Duration::from_secs(60);

/// How long a healed cluster has to become idle.
const REST_TIME_MAX: Duration = Duration::from_secs(180);

/// The maximum number of events while waiting for an idle cluster. More indicates a livelock.
const EVENTS_MAX: u64 = 3_000_000;

/// A time after which every short lease must have expired.
const LEASES_TIME: Duration = Duration::from_secs(12);

/// A time after which members have purged their old files.
const PURGE_TIME: Duration = Duration::from_secs(31);

/// The interval between two checks of the cluster's state.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

impl World {
    /// Stops injecting random faults. Existing faults are not repaired.
    pub fn stop_faults(&mut self) {
        self.fault_free_since = self.time.now();
        self.trace(|| "random faults stop".to_owned());
        self.faults = Faults::default();
        self.network = Network::QUIET;
    }

    /// Repairs everything: links, disks, paused processes; members that are down start.
    pub fn heal(&mut self) {
        self.stop_faults();
        self.restore_links();
        for id in self.ids() {
            self.heal_one(id);
        }
    }

    pub(super) fn heal_one(&mut self, id: MemberId) {
        let (never, now) = (Moment::default(), self.now());
        let Some(slot) = self.slots.get_mut(&id) else { return };
        // Work that waits for the end of a stall goes on now.
        if slot.stalled_until > now {
            for task in [Task::Log, Task::Commit, Task::Purge] {
                slot.planned[task as usize] = false;
                slot.plan_at(&mut self.agenda, task, now);
            }
        }
        slot.heal_corruption();
        slot.disk.set_capacity(None);
        slot.disk.crash_at(u64::MAX);
        (slot.paused_until, slot.stalled_until) = (never, never);
        (slot.slow_until, slot.held_until) = (never, never);
        if slot.member.is_none() && slot.absence == Absence::Down {
            self.plan_start(id, Duration::from_millis(1));
        }
    }

    /// Ends a run: checks progress with a majority, heals all members, and runs the checkers.
    pub fn finish(&mut self) -> Result<(), Failure> {
        self.stop_faults();
        self.clients.calls_left = 0;
        if self.rng.one_in(2) && self.check_quorum_alone()? {
            self.coverage.add(Mark::MajorityAlone);
        }
        self.heal();
        self.replace_lost()?;
        self.await_quorum_of_databases()?;
        self.progress("the healed cluster")?;
        if self.plan.cases.has_quotas {
            self.recover_space()?;
        }
        self.check_partial_partition()?;
        self.await_locks()?;
        self.clients.is_over = true;
        self.run_for(LEASES_TIME)?;
        // A member that restarted meanwhile may have found its disk damaged.
        self.replace_lost()?;
        self.settle()?;
        if self.plan.cases.empties_store {
            self.empty_store()?;
            self.settle()?;
            self.restart_after_power_loss()?;
        } else if self.rng.one_in(4) {
            self.run_for(PURGE_TIME)?;
            self.restart_after_power_loss()?;
        }
        self.complete_watches()?;
        self.check()
    }

    /// Cuts the power of all members, and checks that the cluster recovers.
    fn restart_after_power_loss(&mut self) -> Result<(), Failure> {
        self.lose_all_power()?;
        self.progress("the cluster after a power loss")?;
        self.settle()
    }

    /// Whether a member of the cluster is down, or has a change that it has not applied.
    fn has_pending_change(&self) -> bool {
        let is_settled = |id: &MemberId| {
            self.member_ref(*id).is_some_and(|member| {
                let log = member.node().raft().log();
                let mut unapplied = (log.applied().0 + 1..=log.last().index.0).map(LogIndex);
                let is_change = |entry: &Entry| entry.r#type() == EntryType::EntryConfChange;
                !unapplied.any(|index| log.entry(index).is_some_and(is_change))
            })
        };
        !self.cluster_members().is_some_and(|members| members.iter().all(is_settled))
    }

    /// Sometimes breaks links between the voters, except those of one. Every voter must then serve
    /// again. The guarantee assumes pre-votes, and that every voter still reaches a quorum.
    fn check_partial_partition(&mut self) -> Result<(), Failure> {
        // The guarantee assumes that disks keep their data.
        let is_intact = |slot: &Slot| !slot.is_damaged && slot.corruption.is_none();
        if self.plan.faults.cut.is_none()
            || !self.plan.pre_vote
            || !self.slots.values().all(is_intact)
        {
            return Ok(());
        }
        // The links are chosen for the final voters, so let requested changes take effect first.
        self.until("a leader without pending changes", |world| {
            world.leader().is_some() && !world.has_pending_change()
        })?;
        let applied = |world: &Self| world.memberships_in_force().0.pop();
        let (voters, before) = (self.voters(), applied(self));
        if voters.len() < 3 {
            return Ok(());
        }
        let bridge = *self.rng.pick(&voters);
        let others: Vec<_> = voters.iter().copied().filter(|id| *id != bridge).collect();
        for (at, one) in others.iter().enumerate() {
            for other in &others[..at] {
                let reached = |id| voters.iter().filter(|to| self.can_talk(id, **to)).count();
                let keeps_quorum = reached(*one).min(reached(*other)) - 1 > voters.len() / 2;
                if keeps_quorum && (at == 1 || self.rng.one_in(2)) {
                    self.cut_both_ways(*one, *other);
                }
            }
        }
        self.trace(|| format!("only the links of {bridge} are sure to work"));
        for id in &voters {
            let who = format!("{id} in a partial partition");
            let asked = |world: &mut Self| (applied(world) == before).then(|| vec![*id]);
            if !self.progress_at(&who, asked)? {
                // A change that was in no log yet has taken effect. Check the new voters instead.
                self.heal();
                return self.check_partial_partition();
            }
        }
        self.coverage.add(Mark::PartitionBridged);
        self.heal();
        Ok(())
    }

    /// Checks that a write and a linearizable read succeed in time.
    pub fn progress(&mut self, who: &str) -> Result<(), Failure> {
        self.progress_at(who, |world| Some(world.voters())).map(drop)
    }

    /// Checks that a write and a read succeed in time at one of the voters that `choose` names
    /// before each call. Returns false, without a verdict, as soon as it returns `None`.
    pub(super) fn progress_at(
        &mut self,
        who: &str,
        mut choose: impl FnMut(&mut Self) -> Option<Vec<MemberId>>,
    ) -> Result<bool, Failure> {
        let until = self.now() + PROGRESS_TIME_MAX;
        let put =
            PutRequest { key: "progress".into(), value: "is made".into(), ..Default::default() };
        let range = RangeRequest { key: "progress".into(), ..Default::default() };
        // Promise 11 covers puts only while no member has raised the alarm of its quota.
        let delete = DeleteRangeRequest { key: "progress".into(), ..Default::default() };
        let write =
            if self.plan.cases.has_quotas { Call::DeleteRange(delete) } else { Call::Put(put) };
        let mut calls = vec![Call::Range(range), write];
        while let Some(call) = calls.last() {
            if self.now() >= until {
                return Err(Failure::Liveness(format!(
                    "{who} makes no progress: {}",
                    self.describe()
                )));
            }
            let Some(mut up) = choose(self) else { return Ok(false) };
            up.retain(|id| self.member_ref(*id).is_some_and(|it| !it.status().is_learner));
            if up.is_empty() {
                self.run_for(LOOK_INTERVAL)?;
                continue;
            }
            let member = *self.rng.pick(&up);
            let call = call.clone();
            if matches!(self.ask(member, call)?, Outcome::Answered(_)) {
                calls.pop();
            } else {
                self.run_for(LOOK_INTERVAL)?;
            }
        }
        Ok(true)
    }

    pub(super) fn describe(&self) -> String {
        let all = self.slots.iter().filter(|(_, slot)| slot.absence != Absence::Gone);
        let all: Vec<String> = all.map(|(id, slot)| format!("{id}: {slot:?}")).collect();
        let idle = if self.clients.is_idle() { "idle" } else { "busy" };
        format!("{}; clients {idle}", all.join("; "))
    }

    /// Removes members that lost their disks.
    pub(super) fn replace_lost(&mut self) -> Result<(), Failure> {
        let until = self.now() + REST_TIME_MAX;
        loop {
            let lost = self.slots.iter().find(|(_, slot)| slot.absence == Absence::Lost);
            let Some(lost) = lost.map(|(id, _)| *id) else { return Ok(()) };
            if self.now() >= until {
                return Err(Failure::Liveness(format!(
                    "{lost} cannot be removed: {}",
                    self.describe()
                )));
            }
            if let Some(leader) = self.leader() {
                let is_member = self.member_ref(leader).is_some_and(|leader| {
                    leader.shared().members().iter().any(|one| one.id == lost)
                });
                if is_member {
                    self.ask_change(leader, node::requests::membership::remove(lost))?;
                } else if let Some(slot) = self.slots.get_mut(&lost) {
                    slot.absence = Absence::Gone;
                }
            }
            self.run_for(Duration::from_millis(500))?;
        }
    }

    /// Waits until the cluster is idle: all members have applied and stored the same entries.
    pub fn settle(&mut self) -> Result<(), Failure> {
        let (until, most) = (self.now() + REST_TIME_MAX, self.events() + EVENTS_MAX);
        while !self.is_settled() {
            if self.now() >= until || self.events() >= most {
                let what = format!("the cluster never becomes idle: {}", self.describe());
                return Err(Failure::Liveness(what));
            }
            self.run_for(LOOK_INTERVAL)?;
        }
        Ok(())
    }

    /// The members of the cluster, in its leader's view.
    pub fn cluster_members(&self) -> Option<BTreeSet<MemberId>> {
        let leader = self.member_ref(self.leader()?)?;
        Some(leader.shared().members().into_iter().map(|member| member.id).collect())
    }

    fn is_settled(&self) -> bool {
        let Some(cluster_members) = self.cluster_members() else { return false };
        let committed = self.running().map(|member| member.node().status().committed).max();
        self.clients.is_idle()
            && self.running().any(|member| member.leads())
            && cluster_members.iter().all(|id| {
                self.member_ref(*id).is_some_and(|member| {
                    let status = member.node().status();
                    Some(status.applied) == committed
                        && member.is_quiet()
                        && status.leader != MemberId::NONE
                        && status.database == status.applied
                })
            })
    }

    /// Gives every watcher the time to receive everything.
    fn complete_watches(&mut self) -> Result<(), Failure> {
        self.run_for(Duration::from_secs(6))?;
        self.settle()?;
        self.complete_streams()
    }

    /// Runs all checkers.
    pub fn check(&mut self) -> Result<(), Failure> {
        let cluster_members = self.cluster_members().unwrap_or_default();
        let members: Vec<_> = cluster_members
            .iter()
            .filter_map(|id| self.member_ref(*id))
            .map(|one| one.shared())
            .collect();
        for pair in members.windows(2) {
            state::compare_all(&pair[0], &pair[1])?;
        }
        let truth = self.check_history()?;
        let history = &self.history;
        if let Some(shared) = members.first() {
            state::compare_with_truth(shared, &truth)?;
        }
        let remaining = members.first().map(|shared| shared.lessor().leases()).unwrap_or_default();
        leases::check_expired(history, self.time.now(), self.fault_free_since, &remaining)?;
        self.count_expired();
        Ok(())
    }

    /// Runs the checkers that need only the history, and returns the model of the log.
    pub(super) fn check_history(&mut self) -> Result<model::Truth, Failure> {
        let truth = model::Truth::of(&self.history.log)?;
        self.history.log.outcomes.extend(truth.completed().map(|(id, it)| (id, Ok(it.clone()))));
        let history = &self.history;
        access::check(&history.accesses, &truth)?;
        revisions::check_with(history, &truth)?;
        linearizable::check(history)?;
        watch::check_with(history, &truth)?;
        leases::check(history)?;
        locks::check(history, &truth)?;
        Ok(truth)
    }

    fn count_expired(&mut self) {
        let asked: BTreeSet<_> =
            self.history.operations.iter().filter_map(|operation| operation.request).collect();
        let ended = self.history.log.outcomes.iter().filter(|(id, outcome)| {
            !asked.contains(id) && matches!(outcome, Ok(store::Response::LeaseRevoke(_)))
        });
        for _ in 0..ended.count() {
            self.coverage.add(Mark::LeaseExpired);
        }
    }
}
