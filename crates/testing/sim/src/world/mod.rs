//! The simulated world: members with their own disks, the network, the clients and the faults, all
//! in one thread.
//!
//! ```text
//!  agenda ─► the next event ─► a member works, a packet arrives, a client acts, a fault begins
//!                 │
//!                 └─► follow: the member's messages and notifications; when its tasks run next
//! ```
//!
//! *Invariants.* 1. The seed decides everything; there is no other source of randomness, time or
//! order. 2. Members share nothing but packets. 3. The checkers see exactly what happens.
//!
//! *Absent.* gRPC and HTTP, TLS, threads: see `docs/internals/testing.md`.

mod absence;
mod backlogs;
mod backups;
mod change;
mod confirm;
mod corruption;
mod endings;
mod faults;
mod housekeeping;
mod joining;
mod lifecycle;
mod network;
mod quorums;
mod recovery;
mod splits;
pub mod steps;
pub(crate) mod tokens;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use base::{Clock, LogIndex, MemberId, Moment, RequestId, Rng};
use node::{Cause, Input};
use storage::disk::SimDisk;
use store::{ApplyError, Response};
use worker::bootstrap::{Identity, InitialMember};

use crate::agenda::Agenda;
use crate::checkers::Violation;
use crate::checkers::bounds;
use crate::checkers::model::omits_ranges;
use crate::checkers::promises::Promises;
use crate::checkers::raft::Observer;
use crate::checkers::state::Fingerprints;
use crate::clients::{self, Clients};
use crate::clock::Time;
use crate::coverage::{Coverage, Mark};
use crate::digest::Digest;
use crate::history::History;
use crate::links::{Links, Packet};
use crate::member::{Member, Notification, Sent, Setup, Shown, Task};
use crate::plan::{Faults, Network, Plan};
use corruption::Corruption;
use faults::Fault;
use joining::Fleet;

/// The longest time between an input and the pump's next turn.
const PUMP_DELAY_MAX: Duration = Duration::from_micros(60);

/// The pause between two slices of a compaction.
const SWEEP_PAUSE: Duration = Duration::from_millis(10);

/// The maximum time to apply a batch during a slow-apply fault.
const SLOW_APPLY_MAX: Duration = Duration::from_millis(400);

/// The maximum number of events at one instant. More indicates a busy loop.
const AT_ONCE_MAX: u64 = 20_000;

/// Why a run failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// A member panicked, or stopped without a planned fault.
    Crash(String),
    /// A property was violated.
    Safety(Violation),
    /// A healthy cluster made no progress.
    Liveness(String),
}

impl From<Violation> for Failure {
    fn from(violation: Violation) -> Self {
        Self::Safety(violation)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Crash(what) => write!(f, "crash: {what}"),
            Self::Safety(violation) => write!(f, "safety: {violation}"),
            Self::Liveness(what) => write!(f, "liveness: {what}"),
        }
    }
}

/// An event on the world's agenda.
enum Event {
    Work { member: MemberId, life: u32, task: Task },
    Packet { from: MemberId, to: MemberId, packet: Packet },
    Snapshot(network::Transfer, Box<proto::raftpb::Message>, Vec<u8>),
    SnapshotSent { transfer: network::Transfer, ok: bool },
    Unreachable { at: MemberId, member: MemberId },
    Refused { at: MemberId, member: MemberId },
    Start { member: MemberId, life: u32 },
    Fault(Fault),
    Housekeeping,
    Confirm(Box<confirm::Waiting>),
    Client(clients::Event),
    Joining(Box<joining::Event>),
    Backup(backups::Event),
}

/// Why a slot has no running member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Absence {
    /// The member is down and will restart.
    Down,
    /// The member's disk is unusable, so the cluster must remove it.
    Lost,
    /// The machine of a member with `--auto-join` has no data under this ID.
    Empty,
    /// The member was removed and has exited.
    Gone,
}

/// One member's disk and fault state, which persist across restarts.
struct Slot {
    disk: SimDisk,
    setup: Setup,
    member: Option<Member>,
    absence: Absence,
    /// The process generation. Events for an earlier generation are ignored.
    life: u32,
    /// Whether each task's next run is scheduled. The pump uses `pump_at` instead.
    planned: [bool; 7],
    pump_at: Option<Moment>,
    paused_until: Moment,
    stalled_until: Moment,
    slow_until: Moment,
    /// The member applies nothing before this time.
    held_until: Moment,
    /// Until this time, the process waits for its peers to shorten its first election timeout.
    connects_until: Moment,
    /// When the member next collects health reports, if it leads.
    asks_health_at: Moment,
    /// The number of disk errors that have already caused an exit.
    errors: u64,
    /// Whether the log was corrupted, so that the member may refuse to start, now or later.
    is_damaged: bool,
    /// Whether a removal of the member was ever proposed. It may commit long after its timeout.
    is_removal_proposed: bool,
    /// The corruption of the member's database, if any.
    corruption: Option<Corruption>,
    /// When a snapshot last replaced a corrupt database.
    repaired_at: Option<Moment>,
    /// Whether this process knows that its member was removed, and is about to exit.
    is_leaving: bool,
    promises: Promises,
}

/// A cluster with its clients, network and faults.
pub struct World {
    /// The source of all randomness.
    pub rng: Rng,
    /// The run's time.
    pub time: Time,
    /// The plan of this run.
    pub plan: Plan,
    /// The current fault frequencies.
    pub faults: Faults,
    /// The current network faults.
    pub network: Network,
    /// The recorded history of the run.
    pub history: History,
    /// The faults and situations that the run has exercised.
    pub coverage: Coverage,
    agenda: Agenda<Event>,
    slots: BTreeMap<MemberId, Slot>,
    links: Links,
    cut: BTreeSet<(MemberId, MemberId)>,
    split: Option<splits::Split>,
    /// The members whose peer ports refuse new connections.
    closed_ports: BTreeSet<MemberId>,
    /// The extra delay of slow links, by sender and receiver.
    slow: BTreeMap<(MemberId, MemberId), Duration>,
    /// The additional time that a snapshot travels.
    snapshot_delay: Duration,
    identity: Identity,
    founders: Vec<InitialMember>,
    next_member: u64,
    /// The log index of the newest change of voters that was acknowledged.
    acknowledged: LogIndex,
    /// Whether random faults are suspended, while a quorum must serve alone.
    is_calm: bool,
    fleet: Fleet,
    /// The object store of a run with `--backup`.
    site: Option<backups::Site>,
    observer: Observer,
    fingerprints: Fingerprints,
    pub(crate) clients: Clients,
    digest: Digest,
    events: u64,
    /// The time at which random faults were turned off.
    fault_free_since: Moment,
    /// The number of events at the current instant.
    at_once: u64,
    /// The trace, line by line, when it was requested.
    pub trace: Option<Vec<String>>,
    /// Whether a crash only kills the process (`true`) or cuts the power. If `None`, it is random.
    pub killed: Option<bool>,
    /// Whether vote messages arrive without their commit index, as those of etcd members do.
    pub votes_like_etcd: bool,
}

/// Returns a random duration of at most `most`.
pub(crate) fn within(rng: &mut Rng, most: Duration) -> Duration {
    let nanos = u64::try_from(most.as_nanos()).unwrap_or(u64::MAX - 1);
    Duration::from_nanos(rng.below(nanos + 1))
}

impl World {
    /// Starts the cluster of a plan.
    pub fn new(plan: Plan) -> Self {
        let mut rng = Rng::new(plan.seed);
        let time = Time::default();
        time.advance_to(Moment::from_nanos(1_000_000_000));
        let (founders, ids, identity) = lifecycle::found(plan.founders);
        let history = History {
            clocks: crate::history::ClockBounds { drift_ppm: plan.drift_ppm, ..<_>::default() },
            ..History::default()
        };
        let mut world = Self {
            clients: Clients::new(&plan, &mut rng),
            rng,
            time,
            faults: plan.faults.clone(),
            network: plan.network,
            history,
            coverage: Coverage::default(),
            agenda: Agenda::default(),
            slots: BTreeMap::new(),
            links: Links::default(),
            cut: BTreeSet::new(),
            split: None,
            closed_ports: BTreeSet::new(),
            slow: BTreeMap::new(),
            snapshot_delay: Duration::ZERO,
            identity,
            founders,
            next_member: 1,
            acknowledged: LogIndex(0),
            is_calm: false,
            fleet: Fleet::default(),
            site: None,
            observer: Observer::default(),
            fingerprints: Fingerprints::default(),
            digest: Digest::default(),
            events: 0,
            fault_free_since: Moment::default(),
            at_once: 0,
            trace: None,
            killed: None,
            votes_like_etcd: false,
            plan,
        };
        if let Some(joining) = world.plan.joining {
            world.add_machines(joining, &ids);
        } else {
            for id in ids {
                world.add_slot(id);
                world.plan_start(id, Duration::from_millis(1));
            }
        }
        world.agenda.plan(world.time.now() + housekeeping::INTERVAL, Event::Housekeeping);
        world.plan_faults();
        world.plan_clients();
        if let Some(backups) = world.plan.backups {
            world.add_site(backups);
        }
        world
    }

    /// The present time.
    pub fn now(&self) -> Moment {
        self.time.now()
    }

    /// How many events have happened.
    pub const fn events(&self) -> u64 {
        self.events
    }

    /// The digest, which a repetition of this run must reproduce.
    pub fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Processes the next event. False when there is none.
    pub fn step(&mut self) -> Result<bool, Failure> {
        let Some((at, event)) = self.agenda.next() else { return Ok(false) };
        self.at_once = if at > self.time.now() { 0 } else { self.at_once + 1 };
        if self.at_once > AT_ONCE_MAX {
            let what = format!("a member is in a busy loop: {}", self.describe());
            return Err(Failure::Liveness(what));
        }
        self.time.advance_to(at);
        self.events += 1;
        self.digest.add(at.as_nanos());
        match event {
            Event::Work { member, life, task } => self.work(member, life, task)?,
            Event::Packet { from, to, packet } => self.arrive(from, to, &packet)?,
            Event::Snapshot(transfer, message, file) => self.receive(transfer, *message, &file)?,
            Event::SnapshotSent { transfer, ok } => self.report_transfer(transfer, ok)?,
            Event::Unreachable { at, member } => self.input(at, Input::Unreachable { member })?,
            Event::Refused { at, member } => self.input(at, Input::Refused { member })?,
            Event::Start { member, life } => self.start(member, life)?,
            Event::Fault(fault) => self.inject(fault)?,
            Event::Housekeeping => self.housekeeping()?,
            Event::Confirm(waiting) => self.ask_voters(*waiting)?,
            Event::Client(event) => self.client(event)?,
            Event::Joining(event) => self.joining(*event)?,
            Event::Backup(event) => self.backup_event(event)?,
        }
        Ok(true)
    }

    /// Adds a line to the trace, when it was requested.
    pub(crate) fn trace(&mut self, line: impl FnOnce() -> String) {
        let now = self.time.now();
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{:>12.6} {}", now.since(Moment::default()).as_secs_f64(), line()));
        }
    }

    /// Runs the world for a while.
    pub fn run_for(&mut self, duration: Duration) -> Result<(), Failure> {
        let until = self.now() + duration;
        while self.now() < until && self.step()? {}
        Ok(())
    }

    /// Gives an input to a running member.
    pub(crate) fn input(&mut self, id: MemberId, input: Input) -> Result<(), Failure> {
        let Some(member) = self.member(id) else { return Ok(()) };
        member.inbox.push_back(input);
        self.follow(id)
    }

    fn work(&mut self, id: MemberId, life: u32, task: Task) -> Result<(), Failure> {
        let now = self.now();
        let Some(slot) = self.slots.get_mut(&id).filter(|slot| slot.life == life) else {
            return Ok(());
        };
        let Some(member) = &mut slot.member else { return Ok(()) };
        if task == Task::Pump {
            if slot.pump_at != Some(now) {
                // The pump was rescheduled, so this event is obsolete.
                return Ok(());
            }
            slot.pump_at = None;
        } else {
            slot.planned[task as usize] = false;
        }
        let late = match task {
            Task::Log | Task::Commit | Task::Purge => slot.stalled_until.max(slot.paused_until),
            Task::Apply => slot.held_until.max(slot.paused_until),
            _ => slot.paused_until,
        };
        if late > now {
            slot.plan_at(&mut self.agenda, task, late);
            return Ok(());
        }
        self.digest.add(id.get() << 3 | task as u64);
        let worked = member.work(task, &mut self.rng);
        if let Err(error) = worked
            && !slot.disk.crashed()
        {
            return self.stopped_by(id, &error.to_string());
        }
        self.follow(id)
    }

    /// Handles a member's outputs and schedules its tasks. Called after every step of the member.
    fn follow(&mut self, id: MemberId) -> Result<(), Failure> {
        let Some(slot) = self.slots.get_mut(&id) else { return Ok(()) };
        if slot.disk.crashed() {
            return self.crashed(id);
        }
        let Some(member) = &mut slot.member else { return Ok(()) };
        bounds::check(member)?;
        member.check_invariants(&slot.disk, slot.corruption.is_some())?;
        let shown = std::mem::take(&mut member.outside.shown);
        let sent = std::mem::take(&mut member.outside.sent);
        let cancelled = std::mem::take(&mut member.outside.cancelled);
        let notifications = std::mem::take(&mut member.outside.notifications);
        slot.plan_tasks(id, self.time.now(), &mut self.agenda, &mut self.rng);
        for shown in shown {
            self.show(id, shown)?;
        }
        if let Some(member) = self.slots.get(&id).and_then(|slot| slot.member.as_ref()) {
            self.observer.check_member(member, &self.history.log, &mut self.coverage)?;
        }
        for one in sent {
            if let (Sent::Message(message), Some(slot)) = (&one, self.slots.get_mut(&id)) {
                slot.promises.sent(message);
            }
            self.send(id, one);
        }
        for to in cancelled {
            self.cancel_snapshot(id, to);
        }
        for notification in notifications {
            self.notified(id, notification)?;
        }
        Ok(())
    }

    /// Passes a member's internal event to the checkers.
    fn show(&mut self, id: MemberId, shown: Shown) -> Result<(), Failure> {
        let now = self.now();
        if let Shown::Installed(index) = &shown {
            self.trace(|| format!("{id} installs the snapshot of entry {index}"));
        }
        let Some(slot) = self.slots.get_mut(&id) else { return Ok(()) };
        match shown {
            Shown::Logging(entries) => self.observer.logs(id, &entries)?,
            Shown::Logged(effect, synced) => slot.promises.logged(effect, synced),
            Shown::Applied(entries) => {
                let Some(last) = entries.last().map(|last| LogIndex(last.index())) else {
                    return Ok(());
                };
                for entry in &entries {
                    self.digest.add(entry.index() ^ entry.term() << 40);
                    let at = (LogIndex(entry.index()), id);
                    self.history.log.applied.entry(at).or_insert(now);
                }
                let Some(member) = &slot.member else { return Ok(()) };
                let whose = (id, member.node().raft().status().term);
                if member.node().raft().is_leader() {
                    self.history
                        .clocks
                        .leader_gain_ppm
                        .insert(whose.1, slot.setup.clock.gain_ppm());
                }
                self.observer.applies(whose, entries, &mut self.history.log)?;
                // Skip a corrupt database, because the fingerprint would read all of it.
                if slot.corruption.is_none() {
                    self.fingerprints.compare(id, last, &member.shared(), &mut self.coverage)?;
                }
            }
            Shown::FoundDamage => slot.note_corruption_found(),
            Shown::Transferring(to, cause) => {
                self.coverage.add_if(cause == Cause::Stall, Mark::HandedOver);
                self.coverage.add_if(matches!(cause, Cause::Reach(..)), Mark::Relocated);
                self.trace(|| format!("{id} transfers leadership to {to}: {cause:?}"));
            }
            Shown::Installed(index) => {
                self.coverage.add(Mark::SnapshotInstalled);
                if slot.corruption.take().is_some() {
                    slot.repaired_at = Some(now);
                }
                self.observer.begins(id);
                if let Some(member) = &slot.member {
                    self.fingerprints.compare(id, index, &member.shared(), &mut self.coverage)?;
                }
            }
        }
        Ok(())
    }

    /// Shows the outcome of a request to the observer.
    pub(crate) fn observe(
        &mut self,
        request: RequestId,
        result: &Result<Response, ApplyError>,
    ) -> Result<(), Failure> {
        self.coverage.add_if(result.as_ref().is_ok_and(omits_ranges), Mark::RangesOmitted);
        Ok(self.observer.answers(request, result, &mut self.history.log)?)
    }

    fn notified(&mut self, id: MemberId, notification: Notification) -> Result<(), Failure> {
        let notification = match notification {
            Notification::Changed(request, Ok(count)) if !count.is_complete() => {
                self.await_confirmation(id, Some(request), count);
                return Ok(());
            }
            other => other,
        };
        self.notify_machines(id, &notification);
        match notification {
            Notification::Exceeded => {
                if self.member(id).is_some_and(|it| it.shared().quota().is_none()) {
                    let what = format!("member {id} has no quota, but says that it has no space");
                    return Err(Violation::new("quotas", what).into());
                }
                self.coverage.add(Mark::AppliedBeyondQuota);
            }
            Notification::Applied(request, Ok(Response::Deferred(deferred))) => {
                self.deferred(id, request, deferred)?;
            }
            Notification::Applied(request, result) => {
                self.observe(request, &result)?;
                self.client_applied(id, request, result);
            }
            Notification::Decided(request, result) => self.observe(request, &result)?,
            Notification::Changed(request, result) => {
                if let Ok(count) = &result {
                    self.note_acknowledged(count.index());
                }
                self.client_changed(id, request, result.is_ok());
            }
            Notification::Refused(request, reason) => {
                self.observer.refuses(request, &self.history.log)?;
                self.client_refused(id, request, &reason);
            }
            // Every caller counts as waiting, so that as many proposals as possible are repeated.
            Notification::Lost(request) => self.input(id, Input::Repeat(request))?,
            Notification::Ready(ticket) => self.client_ready(id, ticket, true)?,
            Notification::NotReady(ticket) => self.client_ready(id, ticket, false)?,
            Notification::Lease(ticket, answer) => self.lease_answered(id, ticket, answer),
            Notification::Removed => self.begin_departure(id),
            Notification::Stopped => self.stopped(id)?,
        }
        Ok(())
    }

    // ---- members ----

    pub(crate) fn ids(&self) -> Vec<MemberId> {
        let here = self.slots.iter().filter(|(_, slot)| slot.absence != Absence::Gone);
        here.map(|(id, _)| *id).collect()
    }

    /// The running members.
    pub fn running(&self) -> impl Iterator<Item = &Member> {
        self.slots.values().filter_map(|slot| slot.member.as_ref())
    }

    /// Returns the member if it is running.
    pub fn member(&mut self, id: MemberId) -> Option<&mut Member> {
        self.slots.get_mut(&id)?.member.as_mut()
    }

    fn member_ref(&self, id: MemberId) -> Option<&Member> {
        self.slots.get(&id)?.member.as_ref()
    }

    /// The leader with the highest term.
    pub fn leader(&self) -> Option<MemberId> {
        let leaders = self.running().filter(|member| member.leads());
        leaders.max_by_key(|member| member.node().status().term).map(|member| member.id)
    }

    /// The running members that this one can exchange messages with, in both directions.
    fn reachable(&self, id: MemberId) -> Vec<MemberId> {
        let others = self.running().map(|member| member.id).filter(|other| *other != id);
        let is_open = |other: &MemberId| {
            !self.cut.contains(&(id, *other)) && !self.cut.contains(&(*other, id))
        };
        others.filter(is_open).collect()
    }
}

impl Slot {
    /// Schedules the next run of a task. An earlier time for the pump replaces its schedule.
    fn plan_at(&mut self, agenda: &mut Agenda<Event>, task: Task, at: Moment) {
        let Some(member) = &self.member else { return };
        let event = Event::Work { member: member.id, life: self.life, task };
        if task == Task::Pump {
            if self.pump_at.is_none_or(|planned| at < planned) {
                self.pump_at = Some(at);
                agenda.plan(at, event);
            }
        } else if !self.planned[task as usize] {
            self.planned[task as usize] = true;
            agenda.plan(at, event);
        }
    }

    fn plan_tasks(&mut self, id: MemberId, now: Moment, agenda: &mut Agenda<Event>, rng: &mut Rng) {
        let Some(member) = &self.member else { return };
        debug_assert_eq!(member.id, id);
        let pump = match member.has_work(Task::Pump) {
            true => now + within(rng, PUMP_DELAY_MAX),
            false => member.deadline(),
        };
        let pace = self.setup.pace;
        let apply = if self.slow_until > now { SLOW_APPLY_MAX } else { pace.apply };
        let tasks = [
            (Task::Log, pace.log),
            (Task::Apply, apply),
            (Task::Commit, pace.commit),
            (Task::Sweep, SWEEP_PAUSE),
            (Task::Watch, pace.apply),
            (Task::Purge, pace.commit),
        ];
        let due: Vec<(Task, Moment)> = tasks
            .into_iter()
            .filter(|(task, _)| member.has_work(*task) && !self.planned[*task as usize])
            .map(|(task, most)| (task, now + within(rng, most)))
            .collect();
        self.plan_at(agenda, Task::Pump, pump.max(self.paused_until));
        for (task, at) in due {
            self.plan_at(agenda, task, at);
        }
    }
}

impl fmt::Debug for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let status = self.member.as_ref().map(|member| member.node().status());
        let now = self.setup.clock.now();
        let waiting = self.member.as_ref().map(|member| {
            (
                member.waiting(),
                member.has_work(Task::Sweep),
                member.deadline() - self.setup.clock.now(),
            )
        });
        write!(f, "life {} {:?} {status:?} at {now:?}, {waiting:?}", self.life, self.absence)
    }
}
