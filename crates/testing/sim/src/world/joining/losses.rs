//! The faults of machines: lost disks, crashes before a member starts, and blocked requests.

use std::time::Duration;

use storage::disk::SimDisk;

use super::{Event, Machine};
use crate::coverage::Mark;
use crate::world::{Absence, Failure, World, within};

/// The longest times until a machine starts with its new disk. One is chosen for each loss.
const REPLACEMENT_TIMES: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(3)];

/// One in this many new members is followed by a loss, while the cluster is most vulnerable.
const LOSS_SOON_ONE_IN: u64 = 4;

/// The longest time between the first start of a member and the loss that follows it.
const LOSS_SOON_MAX: Duration = Duration::from_millis(1_500);

/// One in this many boots and joins is followed by a crash between two disk operations.
const CRASH_ONE_IN: u64 = 4;

/// The maximum number of disk operations before that crash. It covers a complete founding.
const CRASH_OPERATIONS_MAX: u64 = 50;

impl World {
    pub(super) fn random_machine(&mut self) -> usize {
        usize::try_from(self.rng.below(self.fleet.machines.len() as u64)).unwrap_or(0)
    }

    pub(super) fn random_loss(&mut self) {
        self.plan_random(self.fleet.faults.loss, Event::RandomLoss);
        let machine = self.random_machine();
        self.lose_disk_if_allowed(machine);
    }

    /// Sometimes schedules a loss of the disk of the new member on `machine`, or of another disk.
    pub(super) fn plan_loss_soon(&mut self, machine: usize) {
        if self.fleet.faults.loss.is_some() && self.rng.one_in(LOSS_SOON_ONE_IN) {
            let victim = if self.rng.one_in(2) { machine } else { self.random_machine() };
            let after = within(&mut self.rng, LOSS_SOON_MAX);
            self.plan_joining(after, Event::Loss(victim));
        }
    }

    pub(super) fn lose_disk_if_allowed(&mut self, machine: usize) {
        let mut machines = self.fleet.machines.iter().enumerate();
        let has_copy = machines.any(|(at, other)| at != machine && other.member.is_some());
        // Without any data, the machines rightly found a new cluster with a new history.
        if self.fleet.faults.loss.is_none() || (self.has_had_leader() && !has_copy) {
            return;
        }
        if !self.can_spare(machine) {
            if !self.fleet.faults.may_lose_quorum {
                return;
            }
            self.fleet.is_quorum_at_risk = true;
            self.coverage.add(Mark::DiskLostBeyondQuorum);
        }
        let most = *self.rng.pick(&REPLACEMENT_TIMES);
        let down = within(&mut self.rng, most);
        self.lose_disk(machine, down);
        if self.rng.one_in(2) {
            self.plan_joining(Duration::ZERO, Event::OldVolume(machine));
        }
    }

    /// Stops a machine, and starts it with an empty disk after the time `down`.
    pub fn lose_disk(&mut self, machine: usize, down: Duration) {
        self.trace(|| format!("m{machine} loses its disk"));
        let (count, has_had_leader) = (self.fleet.machines.len(), self.has_had_leader());
        let is_joining = |at: usize| at != machine && self.is_joining(at);
        let overlaps = has_had_leader && (0..count).any(is_joining);
        let is_learner = self.member_on(machine).is_some() && !self.votes_on(machine);
        self.coverage.add(Mark::DiskLost);
        self.coverage.add_if(overlaps, Mark::DiskLostWhileAnotherJoins);
        self.coverage.add_if(has_had_leader && is_learner, Mark::DiskLostByLearner);
        self.coverage.add_if(!has_had_leader, Mark::DiskLostWhileFounding);
        let old = &self.fleet.machines[machine];
        // Once the cluster exists, a machine that is set up again lists all machines.
        let listed = if has_had_leader { count } else { old.listed };
        let (member, new) = (old.member, Machine::new(self.rng.next_u64(), listed, old.turn));
        if let Some(id) = member {
            if let Some(slot) = self.slots.get_mut(&id) {
                slot.replace_disk(SimDisk::new(0), Absence::Empty);
            }
            self.links.reset_all(id);
            self.disconnect_clients(id);
        }
        if !has_had_leader {
            self.fleet.lost_early.insert(machine);
        }
        self.fleet.machines[machine] = new;
        self.fleet.identities.loses(machine);
        self.start_machine(machine, down);
    }

    /// Whether the process of a machine is running, but does not vote yet.
    fn is_joining(&self, machine: usize) -> bool {
        self.fleet.machines[machine].joiner.is_some()
            || (self.member_on(machine).is_some() && !self.votes_on(machine))
    }

    /// Sometimes makes a machine crash during one of its next disk operations.
    pub(super) fn arm_crash(&mut self, machine: usize) {
        if self.fleet.faults.upset.is_some() && self.rng.one_in(CRASH_ONE_IN) {
            let disk = &self.fleet.machines[machine].disk;
            disk.crash_at(disk.operations() + self.rng.below(CRASH_OPERATIONS_MAX));
        }
    }

    /// Crashes a machine that is still joining, or changes which requests are blocked.
    pub(super) fn upset(&mut self) -> Result<(), Failure> {
        if self.fleet.faults.upset.is_none() {
            return Ok(());
        }
        self.plan_random(self.fleet.faults.upset, Event::Upset);
        let machine = self.random_machine();
        if self.fleet.machines[machine].joiner.is_some() && self.rng.one_in(2) {
            return self.crash_machine(machine);
        }
        self.fleet.cut.clear();
        let kind = self.rng.below(5);
        for other in (0..self.fleet.machines.len()).filter(|other| *other != machine) {
            let half = self.rng.one_in(2);
            self.block_requests(machine, other, kind == 0 || (kind == 1 && half));
            self.block_requests(other, machine, kind == 2);
        }
        self.coverage.add_if(!self.fleet.cut.is_empty(), Mark::RequestsBlocked);
        Ok(())
    }
}
