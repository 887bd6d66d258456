//! Scenarios: known issues of etcd's users, and bugs that were found in this project, reproduced
//! step by step, with the outcome that a user wants.
//!
//! *Invariants.* 1. A scenario forces its situation; the rest is decided by its seed. 2. It checks
//! the outcome that a user wants, and then everything that holds for every run ([`World::finish`]).
//!
//! *Absent*, of etcd's issues: 14571 (a member that joins an authenticated cluster refuses what
//! others apply) until there is authentication; 13527, of which no public text was found.

mod compaction;
mod crashes;
mod leaders;
mod leases;
mod links;
mod membership;
mod quota;
mod reads;
mod repair;
mod snapshots;
mod watch;
mod watch_late;

use std::fmt::Debug;
use std::time::Duration;

use base::Moment;
use base::cases::{few_or, quick_or};

use crate::checkers::Violation;
use crate::coverage::{Coverage, Mark};
use crate::digest::Digest;
use crate::plan::Plan;
use crate::run::{self, Report};
use crate::world::{Failure, World};

/// A scenario.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    /// The expected property, as a name.
    pub name: &'static str,
    /// The issue, in one sentence.
    pub about: &'static str,
    /// The number of etcd's issue, when it is one of etcd's.
    pub issue: Option<u32>,
    /// Runs it.
    pub run: fn(seed: u64) -> Report,
}

/// All of them, by topic.
pub const ALL: &[&[Scenario]] = &[
    crashes::ALL,
    compaction::ALL,
    watch::ALL,
    watch_late::ALL,
    reads::ALL,
    leases::ALL,
    membership::ALL,
    snapshots::ALL,
    repair::ALL,
    quota::ALL,
    leaders::ALL,
    links::ALL,
];

/// All of them, one after another.
pub fn all() -> impl Iterator<Item = &'static Scenario> {
    ALL.iter().copied().flatten()
}

/// Numbers up to `count`: all of them where there is time, and a few, other ones for each seed,
/// where there is not.
fn some_of(count: u64, seed: u64, quick: usize) -> Vec<u64> {
    let most = quick_or(quick, usize::MAX) as u64;
    let every = count.div_ceil(most).max(1);
    (seed % every..count).step_by(usize::try_from(every).unwrap_or(1)).collect()
}

/// The name of the checker in a scenario's failures.
const NAME: &str = "scenario";

/// Fails the scenario unless a condition holds.
fn ensure(is_so: bool, what: impl FnOnce() -> String) -> Result<(), Failure> {
    if is_so { Ok(()) } else { Err(Violation::new(NAME, what()).into()) }
}

/// A world without random faults, in which not even an answer is lost.
fn quiet(plan: Plan) -> World {
    let mut world = World::new(plan);
    world.clients.lose_nothing();
    world
}

/// Runs one scenario.
fn once(seed: u64, founders: u64, go: fn(&mut World) -> Result<(), Failure>) -> Report {
    each(seed, [founders], |founders| Plan::quiet(seed, *founders), |world, _| go(world))
}

/// Runs all variants of a scenario, or up to the first that fails; the report has the trace of that
/// one.
fn each<V: Debug>(
    seed: u64,
    variants: impl IntoIterator<Item = V>,
    plan: impl Fn(&V) -> Plan,
    go: impl Fn(&mut World, &V) -> Result<(), Failure>,
) -> Report {
    let mut all = Report {
        seed,
        failure: None,
        coverage: Coverage::default(),
        acknowledged: 0,
        simulated: Duration::ZERO,
        events: 0,
        digest: 0,
        trace: Vec::new(),
    };
    let mut digest = Digest::default();
    for variant in variants {
        let one = run::judge(seed, quiet(plan(&variant)), |world| go(world, &variant));
        all.coverage.merge(&one.coverage);
        all.simulated += one.simulated;
        all.events += one.events;
        digest.add(one.digest);
        if let Some(failure) = one.failure {
            let mut world = quiet(plan(&variant));
            world.trace = Some(Vec::new());
            all.trace = run::judge(seed, world, |world| go(world, &variant)).trace;
            all.failure = Some(named(failure, &format!("{variant:?}")));
            break;
        }
    }
    all.acknowledged = all.coverage.count(Mark::Acknowledged);
    all.digest = digest.value();
    all
}

fn named(failure: Failure, variant: &str) -> Failure {
    match failure {
        Failure::Crash(what) => Failure::Crash(format!("variant {variant}: {what}")),
        Failure::Liveness(what) => Failure::Liveness(format!("variant {variant}: {what}")),
        Failure::Safety(Violation { checker, what }) => {
            Violation::new(checker, format!("variant {variant}: {what}")).into()
        }
    }
}

/// How long a scenario waits for an end that may not come.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// How a life ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    /// The process is killed: what it wrote is there.
    Killed,
    /// The power goes: what was not synced may be lost.
    Power,
}

/// Both.
const ENDS: [End; 2] = [End::Killed, End::Power];

/// Every so many operations of a disk, both ends; where time is short, they alternate.
fn ends(operations: &[u64]) -> Vec<(u64, End)> {
    let both = |at: &u64| ENDS.map(|end| (*at, end));
    let all = operations.iter().flat_map(both);
    match quick_or(2, 1) {
        1 => all.collect(),
        _ => all.enumerate().filter(|(at, _)| at % 4 == 0 || at % 4 == 3).map(|(_, v)| v).collect(),
    }
}

impl World {
    /// Sets how the next lives end.
    fn ends_by(&mut self, end: End) {
        self.killed = Some(end == End::Killed);
    }

    /// Runs the world until one more life has ended than `before`; false when it does not end in
    /// any reasonable time.
    fn until_ended(&mut self, before: u64) -> Result<bool, Failure> {
        let until = self.now() + WAIT_MAX;
        while self.crashes() == before && self.now() < until && self.step()? {}
        Ok(self.crashes() > before)
    }

    /// Runs the world until one more life has ended than `before`, and there is a leader again.
    fn until_restarted(&mut self, before: u64) -> Result<(), Failure> {
        self.until("a crash", |world| world.crashes() > before)?;
        let all = self.ids().len();
        self.until("all members", |world| world.running().count() == all)?;
        self.until_led()?;
        Ok(())
    }

    /// Ends every process, and waits until all run and there is a leader again.
    fn restart_all(&mut self) -> Result<(), Failure> {
        let before = self.crashes();
        for id in self.ids() {
            self.kill(id)?;
        }
        self.until_restarted(before)
    }

    /// How long the run has gone on since a moment, in milliseconds.
    fn took(&self, since: Moment) -> u128 {
        (self.now() - since).as_millis()
    }
}
