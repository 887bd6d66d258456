//! Starts, stops, crashes and restarts members.

use std::sync::Arc;
use std::time::Duration;

use base::{MemberId, Moment, Rng};
use node::Input;
use storage::datadir::DataDir;
use storage::disk::{Disk, SimDisk};
use store::Shared;
use store::lease::Checkpoints;
use worker::bootstrap::{self, Identity, InitialMember, StartError};

use super::{Absence, Event, Failure, Slot, World, within};
use crate::checkers::promises::Promises;
use crate::checkers::state;
use crate::clock::Skewed;
use crate::coverage::Mark;
use crate::member::{Found, Member, ROOT, Setup};
use crate::plan::HEARTBEAT;

pub(super) const TOKEN: &str = "cluster";

/// The maximum downtime of a member before it restarts.
const DOWN_MAX: Duration = Duration::from_secs(3);

/// How far a member's clock may be ahead when the run begins.
const SKEW_MAX: Duration = Duration::from_secs(100);

/// The initial members of a cluster of `count`.
pub(super) fn found(count: u64) -> (Vec<InitialMember>, Vec<MemberId>, Identity) {
    let founders: Vec<InitialMember> = (0..count)
        .map(|at| InitialMember {
            name: format!("m{at}"),
            peer_urls: vec![format!("http://m{at}:2380")],
        })
        .collect();
    let ids: Vec<MemberId> =
        founders.iter().map(|one| bootstrap::member_id(&one.peer_urls, TOKEN)).collect();
    let identity = Identity { member: MemberId::NONE, cluster: bootstrap::cluster_id(&ids) };
    (founders, ids, identity)
}

/// Returns a random state that a power loss could leave on `disk`.
pub(super) fn after_power_loss(disk: &SimDisk, rng: &mut Rng) -> Result<SimDisk, Failure> {
    let image = disk.image(rng);
    let disk = SimDisk::from_image(&image, rng.next_u64());
    disk.map_err(|error| Failure::Crash(format!("invalid disk image: {error}")))
}

impl World {
    /// Makes a slot for a member, with an empty disk.
    pub(super) fn add_slot(&mut self, id: MemberId) {
        let number = self.slots.len();
        let pick = |count: usize| number % count.max(1);
        let drift = self.plan.drift_ppm;
        let drift_ppm = i64::try_from(self.rng.below(2 * drift + 1)).unwrap_or(0)
            - i64::try_from(drift).unwrap_or(0);
        let ahead = within(&mut self.rng, SKEW_MAX);
        let setup = Setup {
            settings: self.plan.settings[pick(self.plan.settings.len())].clone(),
            pace: self.plan.paces[pick(self.plan.paces.len())],
            clock: Arc::new(Skewed::new(&self.time, ahead, drift_ppm)),
            heartbeat: HEARTBEAT,
            election_ticks: self.plan.election_ticks,
            pre_vote: self.plan.pre_vote,
            auto_move_leader: true,
            // Two of three members that an operator adds.
            is_replica: self.number_of_added(id).is_some_and(|number| !number.is_multiple_of(3)),
            checkpoints: Checkpoints::Persisted,
            priority: self.plan.priorities[pick(self.plan.priorities.len())],
        };
        let disk = SimDisk::new(self.rng.next_u64());
        self.slots.insert(id, Slot::new(disk, setup));
    }

    /// Whether a member is a running learner with `--replica`.
    pub(crate) fn is_replica(&self, id: MemberId) -> bool {
        self.member_ref(id).is_some_and(|it| it.status().is_learner)
            && self.slots[&id].setup.is_replica
    }

    /// A number that changes whenever a member's process starts or ends.
    pub(crate) fn life(&self, id: MemberId) -> u32 {
        self.slots.get(&id).map_or(0, |slot| slot.life)
    }

    /// Schedules the start of a member that is down.
    pub(super) fn plan_start(&mut self, id: MemberId, after: Duration) {
        let Some(slot) = self.slots.get(&id) else { return };
        let event = Event::Start { member: id, life: slot.life };
        self.agenda.plan(self.time.now() + after, event);
    }

    pub(super) fn start(&mut self, id: MemberId, life: u32) -> Result<(), Failure> {
        let Some(slot) = self.slots.get_mut(&id) else { return Ok(()) };
        if slot.life != life || slot.member.is_some() || slot.absence != Absence::Down {
            return Ok(());
        }
        slot.begin_life();
        if self.plan.changes_settings {
            slot.setup.change(&self.plan, &mut self.rng);
        }
        let made = self.prepare_joined(id).unwrap_or_else(|| self.prepare(id));
        let Some(slot) = self.slots.get_mut(&id) else { return Ok(()) };
        let found = made.and_then(|()| Found::open(&slot.disk, &slot.setup));
        if slot.disk.crashed() {
            drop(found);
            self.coverage.add(Mark::CrashWhileStarting);
            return self.crashed(id);
        }
        let found = match found {
            Ok(found) => found,
            Err(error) => return self.refused_to_start(id, &error),
        };
        if !found.is_damaged() {
            slot.corruption = None;
        }
        slot.connects_until = self.time.now() + node::peers::CONNECTED_WAIT_MAX;
        slot.promises.keeps(id, found.restored())?;
        self.observer.begins(id);
        let seed = self.rng.next_u64();
        match Member::start(found, &slot.setup, seed) {
            Ok(member) => slot.member = Some(member),
            Err(error) => return self.refused_to_start(id, &error),
        }
        self.with_token_file(id, |file| file.load());
        self.start_backup(id);
        self.coverage.add(Mark::Started);
        let is_emptied = |store: &Shared| store.revision().get() > 1 && state::is_empty(store);
        let is_emptied = self.plan.cases.empties_store
            && self.member_ref(id).is_some_and(|member| is_emptied(&member.shared()));
        self.coverage.add_if(is_emptied, Mark::StartedEmpty);
        self.trace(|| format!("{id} starts"));
        self.follow(id)
    }

    /// Creates the directory of a founder or of a member that was added, unless it exists.
    fn prepare(&self, id: MemberId) -> Result<(), StartError> {
        let slot = &self.slots[&id];
        let disk = Arc::new(slot.disk.clone()) as Arc<dyn Disk>;
        let (dir, files) = (DataDir::new(ROOT), slot.setup.settings.files());
        let own =
            self.founders.iter().find(|one| bootstrap::member_id(&one.peer_urls, TOKEN) == id);
        match own {
            Some(own) => bootstrap::create(&disk, &dir, &own.name, &self.founders, TOKEN, &files),
            None => bootstrap::join(&disk, &dir, Identity { member: id, ..self.identity }, &files),
        }
    }

    /// Handles a failed start, which is legitimate only if the member's disk failed or is damaged.
    fn refused_to_start(&mut self, id: MemberId, error: &StartError) -> Result<(), Failure> {
        let Some(slot) = self.slots.get_mut(&id) else { return Ok(()) };
        if !slot.has_failed() && !slot.is_damaged {
            return Err(Failure::Crash(format!("member {id} cannot start: {error}")));
        }
        let is_in_trouble = slot.has_failed();
        slot.errors = slot.disk.errors();
        slot.end_machine_after_failed_sync(&mut self.rng)?;
        if is_in_trouble {
            // Like a supervisor, keep restarting the member until its disk works.
            slot.end_life();
            self.plan_start(id, Duration::from_millis(700));
            return Ok(());
        }
        self.coverage.add(Mark::DamageRefused);
        let line = error.to_string();
        slot.end_life();
        slot.absence = Absence::Lost;
        self.trace(|| format!("{id} refuses to start: {line}"));
        Ok(())
    }

    /// Handles a crash: the process was killed, or the machine lost power.
    pub(super) fn crashed(&mut self, id: MemberId) -> Result<(), Failure> {
        let killed = self.killed.unwrap_or_else(|| self.rng.one_in(3));
        let Some(slot) = self.slots.get_mut(&id) else { return Ok(()) };
        slot.end_life();
        let how = if killed { "is killed" } else { "loses its power" };
        if killed {
            self.coverage.add(Mark::Killed);
            slot.disk.restart();
        } else {
            self.coverage.add(Mark::PowerLost);
            slot.lose_power(&mut self.rng)?;
        }
        self.trace(|| format!("{id} {how}"));
        if killed {
            self.refuse_all(id);
        }
        self.links.reset_all(id);
        self.disconnect_clients(id);
        let down = within(&mut self.rng, DOWN_MAX);
        self.plan_start(id, down);
        Ok(())
    }

    /// Handles a member's exit after a worker failed with the error `line`.
    pub(super) fn stopped_by(&mut self, id: MemberId, line: &str) -> Result<(), Failure> {
        let Some(slot) = self.slots.get_mut(&id) else { return Ok(()) };
        if !slot.has_failed() && !slot.is_damaged && slot.corruption.is_none() {
            return Err(Failure::Crash(format!("member {id} stops: {line}")));
        }
        self.coverage.add(Mark::StoppedByDisk);
        let line = line.to_owned();
        self.trace(|| format!("{id} stops: {line}"));
        let Some(slot) = self.slots.get_mut(&id) else { return Ok(()) };
        slot.member = None;
        slot.end_life();
        slot.end_machine_after_failed_sync(&mut self.rng)?;
        slot.errors = slot.disk.errors();
        self.refuse_all(id);
        self.links.reset_all(id);
        self.disconnect_clients(id);
        let down = within(&mut self.rng, DOWN_MAX);
        self.plan_start(id, down);
        Ok(())
    }

    /// Handles the end of a graceful stop.
    pub(super) fn stopped(&mut self, id: MemberId) -> Result<(), Failure> {
        let Some(slot) = self.slots.get_mut(&id) else { return Ok(()) };
        let Some(member) = slot.member.take() else { return Ok(()) };
        let closed = member.close();
        let may_fail = slot.has_failed() || slot.disk.crashed();
        slot.end_life();
        if let Err(error) = closed
            && !may_fail
        {
            return Err(Failure::Crash(format!("member {id} cannot close its log: {error}")));
        }
        if slot.disk.crashed() {
            return self.crashed(id);
        }
        self.coverage.add(Mark::StoppedGracefully);
        slot.end_machine_after_failed_sync(&mut self.rng)?;
        self.trace(|| format!("{id} has stopped"));
        self.refuse_all(id);
        self.links.reset_all(id);
        self.disconnect_clients(id);
        let down = within(&mut self.rng, DOWN_MAX);
        self.plan_start(id, down);
        Ok(())
    }

    /// Ends the process of a removed member. If it could not confirm its removal, the others may
    /// still need it: guarantee 11 counts it in the quorum, so an operator starts it again.
    pub(super) fn exit_removed(&mut self, id: MemberId, is_confirmed: bool) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        slot.end_life();
        if is_confirmed {
            slot.absence = Absence::Gone;
        }
        self.coverage.add(if is_confirmed { Mark::Removed } else { Mark::RemovedUnconfirmed });
        self.trace(|| format!("{id} was removed, and exits; confirmed: {is_confirmed}"));
        self.refuse_all(id);
        self.links.reset_all(id);
        self.disconnect_clients(id);
        let down = within(&mut self.rng, DOWN_MAX);
        self.plan_start(id, down);
    }

    /// Crashes a member after `operations` more disk operations.
    pub fn crash(&mut self, id: MemberId, operations: u64) {
        if let Some(slot) = self.slots.get(&id) {
            slot.disk.crash_at(slot.disk.operations() + operations);
        }
    }

    /// Crashes a member now. [`World::killed`] decides whether the machine also loses power.
    pub fn kill(&mut self, id: MemberId) -> Result<(), Failure> {
        if let Some(slot) = self.slots.get_mut(&id) {
            slot.disk.crash_at(slot.disk.operations());
            slot.disk.stop_now();
        }
        self.crashed(id)
    }

    /// Cuts the power of all members at once.
    pub fn lose_all_power(&mut self) -> Result<(), Failure> {
        self.coverage.add(Mark::Blackout);
        let before = self.killed.replace(false);
        for id in self.running().map(|member| member.id).collect::<Vec<_>>() {
            self.kill(id)?;
        }
        self.killed = before;
        Ok(())
    }

    /// Begins a stop as the server does: the member hands over while it still serves clients.
    pub fn announce_stop(&mut self, id: MemberId) -> Result<(), Failure> {
        let Some(ticket) = self.member(id).map(|member| member.ticket()) else { return Ok(()) };
        self.input(id, Input::HandOver { ticket })
    }

    /// Asks a member to stop gracefully.
    pub fn stop(&mut self, id: MemberId) -> Result<(), Failure> {
        let Some(member) = self.member(id).filter(|member| !member.stopping) else {
            return Ok(());
        };
        member.stopping = true;
        self.input(id, Input::Stop)
    }
}

impl Slot {
    fn new(disk: SimDisk, setup: Setup) -> Self {
        let never = Moment::default();
        Self {
            disk,
            setup,
            member: None,
            absence: Absence::Down,
            life: 0,
            planned: [false; 7],
            pump_at: None,
            paused_until: never,
            stalled_until: never,
            slow_until: never,
            held_until: never,
            connects_until: never,
            asks_health_at: never,
            errors: 0,
            is_damaged: false,
            is_removal_proposed: false,
            corruption: None,
            repaired_at: None,
            is_leaving: false,
            promises: Promises::default(),
        }
    }

    /// Ends the process, and forgets everything about the previous disk.
    pub(super) fn replace_disk(&mut self, disk: SimDisk, absence: Absence) {
        *self = Self { life: self.life + 1, absence, ..Self::new(disk, self.setup.clone()) };
    }

    fn begin_life(&mut self) {
        self.life += 1;
        self.planned = [false; 7];
        (self.pump_at, self.is_leaving) = (None, false);
        let never = Moment::default();
        (self.paused_until, self.stalled_until) = (never, never);
        (self.slow_until, self.held_until) = (never, never);
    }

    /// Ends the current process, which invalidates all events that were scheduled for it.
    fn end_life(&mut self) {
        self.end_corruption();
        self.member = None;
        self.life += 1;
        self.absence = Absence::Down;
    }

    /// Whether the disk has had an error since the last exit that a disk error caused.
    fn has_failed(&self) -> bool {
        self.disk.errors() > self.errors
    }

    /// After a failed sync, cuts the power in half of the cases. Otherwise the next process still
    /// sees the data that never reached the disk.
    fn end_machine_after_failed_sync(&mut self, rng: &mut Rng) -> Result<(), Failure> {
        if self.disk.sync_failed() && rng.one_in(2) { self.lose_power(rng) } else { Ok(()) }
    }

    /// Replaces the disk with a random state that a power loss could leave.
    fn lose_power(&mut self, rng: &mut Rng) -> Result<(), Failure> {
        self.disk = after_power_loss(&self.disk, rng)?;
        self.errors = 0;
        Ok(())
    }
}
