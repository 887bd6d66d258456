//! Machines whose members start with `--auto-join`, and whose disks can be lost for good.
//!
//! ```text
//!  an empty disk ─► `process` runs node::join ─► a WAL ─► a slot of the world ─► promotion
//!        ▲                  │ ▲                                  │
//!        │          `exchange`: surveys and requests             │
//!        └────────────────────────── `losses` ◄──────────────────┘
//! ```
//!
//! *Invariants.* 1. A disk belongs to its machine until its WAL is complete, and then to the slot
//! of its member ID. 2. No operator changes the membership.
//!
//! *Absent.* Authentication, TLS, and the detection of raft traffic by an empty member. Safety must
//! not depend on that detection as long as the lists of members are complete.

mod exchange;
mod histories;
mod hosts;
mod losses;
mod other_clusters;
mod process;
mod promotion;
mod quorum;
mod restoring;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{MemberId, RequestId};
use node::Ticket;
use node::join::{Answer, Joiner, Outcome, Status, Survey};
use storage::disk::SimDisk;
use worker::bootstrap::Identity;

use super::{Absence, Failure, World, within};
use crate::checkers::identities::Identities;
use crate::coverage::Mark;
use crate::member::Member;
use crate::plan::{HEARTBEAT, Joining};
use exchange::{Caller, Operation};
use other_clusters::OtherClusters;
use promotion::Probing;

/// The time within which a healed cluster must be back at full strength.
const FULL_STRENGTH_TIME_MAX: Duration = Duration::from_secs(180);

/// How long a cluster that may have lost its quorum keeps running, so that it can do harm.
const WITHOUT_QUORUM_TIME: Duration = Duration::from_secs(12);

/// The interval between two checks for full strength.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// The events of machines.
pub(super) enum Event {
    /// The process of an empty machine starts.
    Boot(Caller),
    /// A step ends with this outcome, unless it has ended before.
    Ends(Caller, Outcome),
    /// The question of a survey reaches a machine.
    Question(Caller, usize),
    /// The answer of a machine reaches the surveyor.
    Answer(Caller, usize, Answer),
    /// A survey stops waiting for answers.
    SurveyEnds(Caller),
    /// A membership request reaches a machine.
    Request(Caller, usize, Operation),
    /// Learners probe whether they have caught up.
    Probe,
    /// A random machine loses its disk.
    RandomLoss,
    /// This machine loses its disk.
    Loss(usize),
    /// A machine starts on its volume of an earlier founding.
    OldVolume(usize),
    /// A random empty machine crashes, or the links for surveys and requests change.
    Upset,
}

/// A machine with a fixed name and peer URL.
struct Machine {
    /// The disk, as long as the machine has no member.
    disk: SimDisk,
    /// The number of machines in its `--initial-cluster`.
    listed: usize,
    /// Counts steps and process starts. Events for an earlier turn are ignored.
    turn: u64,
    /// The state of the running process, until it starts a member.
    joiner: Option<Joiner>,
    /// The status that the process reports to its peers, once it has stored its record.
    status: Option<Status>,
    /// The answers to the current survey.
    survey: Survey,
    /// The identity for which the machine last began to create a WAL.
    identity: Option<Identity>,
    /// The slot that owns the disk.
    member: Option<MemberId>,
    probing: Option<Probing>,
    /// The answer of a member that runs on an old volume, until the machine gets an empty disk.
    old_answer: Option<Answer>,
}

/// All machines of a run with `--auto-join`. In other runs it is empty.
#[derive(Default)]
pub(super) struct Fleet {
    machines: Vec<Machine>,
    /// The current fault frequencies.
    faults: Joining,
    /// The machine on which each member ID has run.
    homes: BTreeMap<MemberId, usize>,
    /// The pairs of machines for which the first cannot open a connection to the second.
    cut: BTreeSet<(usize, usize)>,
    /// The extra delay of questions and requests from one machine to another.
    slow: BTreeMap<(usize, usize), Duration>,
    /// The requests that wait for a membership change to be applied.
    proposals: BTreeMap<(MemberId, RequestId), (Caller, Operation, MemberId)>,
    /// The requests that wait for a read index, by member, process generation and ticket.
    reads: BTreeMap<(MemberId, u32, Ticket), Caller>,
    /// The learners that have asked for their promotion.
    candidates: BTreeSet<MemberId>,
    /// The founders that lost a disk before the first election.
    lost_early: BTreeSet<usize>,
    /// Whether a disk was lost that the quorum may have needed.
    is_quorum_at_risk: bool,
    identities: Identities,
    /// The token of the machines, unless it is the usual one.
    token: Option<&'static str>,
    others: OtherClusters,
    /// The `--restore-from` of each machine, in a run with `--restore`.
    sources: Vec<Option<restoring::Snapshot>>,
}

fn peer_url(machine: usize) -> String {
    format!("http://m{machine}:2380")
}

impl World {
    /// Creates the machines of the plan, with empty disks. `founders` are the IDs of the first
    /// machines; their slots exist from the start, so that clients can try them.
    pub(super) fn add_machines(&mut self, plan: Joining, founders: &[MemberId]) {
        for id in founders {
            self.add_slot(*id);
            self.slots.entry(*id).and_modify(|slot| slot.absence = Absence::Empty);
        }
        self.fleet.faults = plan;
        for machine in 0..plan.machines {
            let listed = if machine < founders.len() { founders.len() } else { plan.machines };
            self.fleet.machines.push(Machine::new(self.rng.next_u64(), listed, 0));
            if let Some(most) = plan.starts_within {
                // Additional machines usually start after the founders, but not always.
                let most = if machine < founders.len() { most } else { most * 5 };
                let after = within(&mut self.rng, most);
                self.start_machine(machine, after);
            }
        }
        self.plan_joining(self.election_timeout(), Event::Probe);
        self.plan_random(plan.loss, Event::RandomLoss);
        self.plan_random(plan.upset, Event::Upset);
    }

    pub(super) fn joining(&mut self, event: Event) -> Result<(), Failure> {
        match event {
            Event::Boot(caller) if self.is_current(caller) => self.boot(caller.machine),
            Event::Ends(caller, outcome) if self.is_current(caller) => {
                self.advance(caller.machine, outcome)
            }
            Event::Question(caller, to) => {
                self.answer_question(caller, to);
                Ok(())
            }
            Event::Answer(caller, from, answer) if self.is_current(caller) => {
                self.take_answer(caller.machine, from, answer)
            }
            Event::SurveyEnds(caller) if self.is_current(caller) => self.end_survey(caller.machine),
            Event::Request(caller, to, operation) => self.serve_request(caller, to, operation),
            Event::Probe => self.probe_learners(),
            Event::RandomLoss => {
                self.random_loss();
                Ok(())
            }
            Event::Loss(machine) => {
                self.lose_disk_if_allowed(machine);
                Ok(())
            }
            Event::OldVolume(machine) => self.start_on_old_volume(machine),
            Event::Upset => self.upset(),
            Event::Boot(_) | Event::Ends(..) | Event::Answer(..) | Event::SurveyEnds(_) => Ok(()),
        }
    }

    fn plan_joining(&mut self, after: Duration, event: Event) {
        self.agenda.plan(self.time.now() + after, super::Event::Joining(Box::new(event)));
    }

    fn plan_random(&mut self, mean: Option<Duration>, event: Event) {
        if let Some(mean) = mean {
            let after = within(&mut self.rng, 2 * mean);
            self.plan_joining(after, event);
        }
    }

    fn election_timeout(&self) -> Duration {
        HEARTBEAT * self.plan.election_ticks
    }

    /// The running member of a machine.
    pub fn member_on(&self, machine: usize) -> Option<&Member> {
        self.member_ref(self.fleet.machines.get(machine)?.member?)
    }

    /// Whether the member of a machine is running and knows that it is a voter.
    pub fn votes_on(&self, machine: usize) -> bool {
        self.member_on(machine).is_some_and(|member| {
            member.shared().members().iter().any(|one| one.id == member.id && !one.is_learner)
        })
    }

    /// Whether an empty machine has found that all machines are empty.
    pub fn has_seen_founders(&self, machine: usize) -> bool {
        matches!(self.fleet.machines[machine].status, Some(Status::Empty { seen: Some(_), .. }))
    }

    /// Whether every machine runs a voter, and the cluster has no other members.
    pub fn is_at_full_strength(&self) -> bool {
        let count = self.fleet.machines.len();
        let voters = self.voters();
        let is_voter = |machine| {
            self.votes_on(machine)
                && self.member_on(machine).is_some_and(|member| voters.contains(&member.id))
        };
        self.cluster_members().is_some_and(|all| all.len() == count) && (0..count).all(is_voter)
    }

    fn heal_machines(&mut self) {
        self.fleet.faults = Joining::default();
        self.fleet.cut.clear();
        self.fleet.slow.clear();
        for machine in self.fleet.machines.iter().filter(|machine| machine.member.is_none()) {
            machine.disk.crash_at(u64::MAX);
        }
        self.heal();
    }

    /// Ends a run with `--auto-join`. If a quorum of disks has survived, the healed cluster must
    /// return to full strength by itself. In any case, no client may have seen a wrong answer.
    pub fn finish_joining(&mut self) -> Result<(), Failure> {
        self.heal_machines();
        let is_at_risk = self.fleet.is_quorum_at_risk;
        let until =
            self.now() + if is_at_risk { WITHOUT_QUORUM_TIME } else { FULL_STRENGTH_TIME_MAX };
        while !self.is_at_full_strength() {
            if self.now() < until {
                self.run_for(LOOK_INTERVAL)?;
            } else if is_at_risk {
                self.coverage.add(Mark::EndedWithoutQuorum);
                return self.check_history().map(drop);
            } else {
                let what = format!("the cluster is not at full strength: {}", self.describe());
                return Err(Failure::Liveness(what));
            }
        }
        self.coverage.add(Mark::FullStrength);
        self.finish()
    }
}

impl Machine {
    fn new(seed: u64, listed: usize, turn: u64) -> Self {
        Self {
            disk: SimDisk::new(seed),
            listed,
            turn,
            joiner: None,
            status: None,
            survey: Survey::default(),
            identity: None,
            member: None,
            probing: None,
            old_answer: None,
        }
    }
}
