//! The process of a machine without a member: executes the steps of `node::join` on its disk.
//!
//! *Contract.* Mirrors the steps that `server` takes around `node::join`, in the same order.

use std::sync::Arc;
use std::time::Duration;

use base::{ClusterId, MemberId};
use node::join::{Founders, Outcome, Settings, Step};
use storage::datadir::DataDir;
use storage::disk::{Disk, SimDisk};
use worker::bootstrap::{self, FileOptions, Identity, StartError};
use worker::join_record;

use super::{Event, peer_url};
use crate::coverage::Mark;
use crate::member::ROOT;
use crate::world::lifecycle::{self, TOKEN};
use crate::world::{Absence, Failure, World, within};

/// The longest time that storing the record takes.
const STORE_TIME_MAX: Duration = Duration::from_millis(20);

/// The longest time between a crash and the next start.
const DOWN_MAX: Duration = Duration::from_secs(1);

/// Completes the directory of a machine that has a WAL or has decided to found a cluster.
fn complete(disk: &SimDisk, settings: &Settings, files: &FileOptions) -> Result<(), StartError> {
    let (disk, dir) = (Arc::new(disk.clone()) as Arc<dyn Disk>, DataDir::new(ROOT));
    let record = join_record::read(&*disk, &dir)?;
    if record.is_founding() && record.restore.is_none() {
        let Settings { name, members, token, .. } = settings;
        let (founders, ..) = lifecycle::found(members.len() as u64);
        let cluster = record.founders.as_ref().map(Founders::cluster_id);
        bootstrap::create_with_id(&disk, &dir, name, &founders, token, cluster, files)?;
    }
    join_record::erase_nonce(&*disk, &dir).map(drop)
}

impl World {
    /// Schedules the start of the process of a machine without a member.
    pub fn start_machine(&mut self, machine: usize, after: Duration) {
        let caller = self.next_turn(machine);
        self.plan_joining(after, Event::Boot(caller));
    }

    pub(super) fn join_settings(&self, machine: usize) -> Settings {
        let listed = 0..self.fleet.machines[machine].listed;
        Settings {
            name: format!("m{machine}"),
            members: listed.map(|other| (format!("m{other}"), vec![peer_url(other)])).collect(),
            token: self.fleet.token.unwrap_or(TOKEN).to_owned(),
            election_timeout: self.election_timeout(),
            is_replica: false,
            mode: node::start::Mode::AutoJoin,
            nesting: None,
        }
    }

    pub(super) fn files_of(&self, machine: usize) -> FileOptions {
        self.plan.settings[machine % self.plan.settings.len()].files()
    }

    pub(super) fn boot(&mut self, machine: usize) -> Result<(), Failure> {
        self.trace(|| format!("m{machine} boots"));
        self.fleet.machines[machine].old_answer = None;
        self.arm_crash(machine);
        let (disk, dir) = (&self.fleet.machines[machine].disk, DataDir::new(ROOT));
        if dir.is_initialized(disk).is_ok_and(|has_wal| has_wal) {
            return self.start_member(machine);
        }
        let (joiner, step) = match self.new_joiner(machine) {
            Ok(started) => started,
            Err(error) => return self.disk_failed(machine, &error),
        };
        self.fleet.machines[machine].joiner = Some(joiner);
        self.execute(machine, step)
    }

    /// Passes the outcome of a step to the joiner, and executes the next step.
    pub(super) fn advance(&mut self, machine: usize, outcome: Outcome) -> Result<(), Failure> {
        let Some(joiner) = &mut self.fleet.machines[machine].joiner else { return Ok(()) };
        let step = joiner.next(outcome);
        self.execute(machine, step)
    }

    fn execute(&mut self, machine: usize, step: Step) -> Result<(), Failure> {
        self.trace(|| format!("m{machine}: {step:?}"));
        let caller = self.next_turn(machine);
        let (disk, dir) = (self.fleet.machines[machine].disk.clone(), DataDir::new(ROOT));
        match step {
            Step::Store(record) => {
                if let Err(error) = join_record::write(&disk, &dir, &record) {
                    return self.disk_failed(machine, &error);
                }
                let status = record.status(&self.join_settings(machine), None);
                self.fleet.machines[machine].status = Some(status);
                if let Some(founders) = &record.founders {
                    let member = self.join_settings(machine).founder_id(founders, &record);
                    self.fleet.machines[machine].identity =
                        Some(Identity { member, cluster: founders.cluster_id() });
                }
                let took = within(&mut self.rng, STORE_TIME_MAX);
                self.plan_joining(took, Event::Ends(caller, Outcome::Done));
            }
            Step::Survey => self.begin_survey(caller),
            Step::Send(url, request) => {
                self.fleet.others.check_request(machine, &url)?;
                self.send_request(caller, &url, request);
            }
            Step::Pause(pause, _) => self.plan_joining(pause, Event::Ends(caller, Outcome::Done)),
            Step::Found => {
                self.coverage.add(Mark::Founded);
                if let Some(staging) = self.staging(machine, &disk) {
                    self.arm_crash(machine);
                    if let Err(error) = staging.publish() {
                        return self.disk_failed(machine, &error);
                    }
                }
                return self.start_member(machine);
            }
            Step::Join(id, membership) => return self.join(machine, id, membership.cluster),
            Step::Stage | Step::Refuse(_) | Step::FoundAsListed { .. } | Step::JoinAsAdded => {
                return Err(Failure::Crash(format!("m{machine} takes a step of another mode")));
            }
        }
        Ok(())
    }

    fn join(&mut self, machine: usize, id: MemberId, cluster: ClusterId) -> Result<(), Failure> {
        self.arm_crash(machine);
        let identity = Identity { member: id, cluster };
        self.fleet.machines[machine].identity = Some(identity);
        let disk = Arc::new(self.fleet.machines[machine].disk.clone()) as Arc<dyn Disk>;
        match bootstrap::join(&disk, &DataDir::new(ROOT), identity, &self.files_of(machine)) {
            Ok(()) => {
                self.coverage.add(Mark::Joined);
                self.start_member(machine)
            }
            Err(error) => self.disk_failed(machine, &error),
        }
    }

    /// Completes the directory, and hands the disk to the slot of the machine's member.
    fn start_member(&mut self, machine: usize) -> Result<(), Failure> {
        let (own, files) = (&self.fleet.machines[machine], self.files_of(machine));
        if let Err(error) = complete(&own.disk, &self.join_settings(machine), &files) {
            return self.disk_failed(machine, &error);
        }
        let Some(identity) = own.identity else {
            return Err(Failure::Crash(format!("m{machine} has a WAL that it never created")));
        };
        self.fleet.identities.takes(machine, identity)?;
        let id = identity.member;
        self.retire_former_members(machine);
        if !self.slots.contains_key(&id) {
            self.add_slot(id);
        }
        self.fleet.homes.insert(id, machine);
        let own = &mut self.fleet.machines[machine];
        (own.member, own.joiner) = (Some(id), None);
        let Some(slot) = self.slots.get_mut(&id) else { return Ok(()) };
        slot.setup.settings = self.plan.settings[machine % self.plan.settings.len()].clone();
        slot.replace_disk(own.disk.clone(), Absence::Down);
        let life = slot.life;
        self.trace(|| format!("m{machine} is member {id}"));
        self.plan_loss_soon(machine);
        self.start(id, life)
    }

    /// Makes clients and faults forget the IDs that a machine used to have.
    fn retire_former_members(&mut self, machine: usize) {
        let founder = bootstrap::member_id(&[peer_url(machine)], TOKEN);
        for (id, slot) in &mut self.slots {
            if *id == founder || self.fleet.homes.get(id) == Some(&machine) {
                slot.absence = Absence::Gone;
            }
        }
    }

    /// Prepares the directory of a member for a start. Returns `None` if the member was not started
    /// with `--auto-join`.
    pub(in crate::world) fn prepare_joined(&self, id: MemberId) -> Option<Result<(), StartError>> {
        let (machine, slot) = (*self.fleet.homes.get(&id)?, self.slots.get(&id)?);
        Some(complete(&slot.disk, &self.join_settings(machine), &self.files_of(machine)))
    }

    /// Handles an error of the disk, which is legitimate only if the machine has crashed.
    fn disk_failed(&mut self, machine: usize, error: &StartError) -> Result<(), Failure> {
        if !self.fleet.machines[machine].disk.crashed() {
            return Err(Failure::Crash(format!("m{machine} cannot start: {error}")));
        }
        self.coverage.add(Mark::CrashWhileStoring);
        self.crash_machine(machine)
    }

    /// Kills the process of a machine without a member, or cuts its power. The process restarts.
    pub fn crash_machine(&mut self, machine: usize) -> Result<(), Failure> {
        self.trace(|| format!("m{machine} crashes"));
        self.coverage.add(Mark::CrashWhileJoining);
        let own = &mut self.fleet.machines[machine];
        (own.joiner, own.status) = (None, None);
        if self.rng.one_in(2) {
            own.disk.restart();
        } else {
            own.disk = lifecycle::after_power_loss(&own.disk, &mut self.rng)?;
        }
        let down = within(&mut self.rng, DOWN_MAX);
        self.start_machine(machine, down);
        Ok(())
    }
}
