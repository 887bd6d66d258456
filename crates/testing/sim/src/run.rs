//! One run: planned from its seed, executed, and checked.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use crate::coverage::{Coverage, Mark};
use crate::plan::Plan;
use crate::world::{Failure, World};

/// The maximum simulated duration of the phase with faults.
const FAULT_PHASE_TIME_MAX: Duration = Duration::from_secs(90);

/// The maximum number of events in the phase with faults.
const FAULT_PHASE_EVENTS_MAX: u64 = 1_500_000;

/// The simulated duration of the phase with faults in a run with `--auto-join`.
const JOINING_FAULT_PHASE_TIME: Duration = Duration::from_secs(25);

/// The simulated duration of the phase with faults in a run with `--backup`. It includes a purge of
/// the WAL.
const BACKUP_FAULT_PHASE_TIME: Duration = Duration::from_secs(35);

/// The kinds of random runs. A seed means a different run in each.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    /// The founders start together, and an operator changes the membership.
    #[default]
    Ordinary,
    /// Members start with `--auto-join`, and disks are lost for good.
    AutoJoin,
    /// Members back up the cluster to an object store with faults, and the backup is restored.
    Backup,
    /// Clients write without a pause, links are slow and bounds are small.
    Backlog,
    /// Members found the cluster with `--restore-from`.
    Restore,
}

impl Mode {
    /// Executes the run of a seed; records a trace on request.
    pub fn run(self, seed: u64, with_trace: bool) -> Report {
        match self {
            Self::Ordinary => run(seed, with_trace),
            Self::AutoJoin => run_joining(seed, with_trace),
            Self::Backlog => run_backlogs(seed, with_trace),
            Self::Restore => run_restore(seed, with_trace),
            Self::Backup => run_backups(seed, with_trace),
        }
    }
}

/// The result of a run.
#[derive(Debug, Clone)]
pub struct Report {
    /// The seed of the run.
    pub seed: u64,
    /// The failure, if there was one.
    pub failure: Option<Failure>,
    /// The faults and situations that the run exercised.
    pub coverage: Coverage,
    /// The number of calls that were answered.
    pub acknowledged: u64,
    /// Simulated time.
    pub simulated: Duration,
    /// The number of events that were processed.
    pub events: u64,
    /// The digest, which a repetition must reproduce.
    pub digest: u64,
    /// The trace, line by line, when it was requested.
    pub trace: Vec<String>,
}

/// Executes the ordinary run of a seed; records a trace on request.
pub fn run(seed: u64, with_trace: bool) -> Report {
    let mut world = World::new(Plan::draw_ordinary(seed));
    world.trace = with_trace.then(Vec::new);
    judge(seed, world, run_to_end)
}

fn run_joining(seed: u64, with_trace: bool) -> Report {
    let mut world = World::new(Plan::draw_joining(seed));
    world.trace = with_trace.then(Vec::new);
    judge(seed, world, |world| {
        world.add_other_clusters()?;
        world.run_for(JOINING_FAULT_PHASE_TIME)?;
        world.finish_joining()
    })
}

fn run_backups(seed: u64, with_trace: bool) -> Report {
    let mut world = World::new(Plan::draw_backups(seed));
    world.trace = with_trace.then(Vec::new);
    judge(seed, world, |world| {
        world.start_neighbour()?;
        world.run_for(BACKUP_FAULT_PHASE_TIME)?;
        world.finish_backups()
    })
}

fn run_backlogs(seed: u64, with_trace: bool) -> Report {
    let (plan, writes) = Plan::draw_backlogs(seed);
    let mut world = World::new(plan);
    world.trace = with_trace.then(Vec::new);
    judge(seed, world, |world| world.run_backlogs(writes))
}

fn run_restore(seed: u64, with_trace: bool) -> Report {
    let mut world = World::new(Plan::draw_restore(seed));
    world.trace = with_trace.then(Vec::new);
    judge(seed, world, World::run_restore)
}

fn run_to_end(world: &mut World) -> Result<(), Failure> {
    let begun = world.now();
    while !world.clients.is_idle()
        && world.now() - begun < FAULT_PHASE_TIME_MAX
        && world.events() < FAULT_PHASE_EVENTS_MAX
    {
        let acknowledged = world.acknowledged();
        if !world.step()? {
            break;
        }
        if world.acknowledged() > acknowledged && world.rng.one_in(3) {
            world.check_quorum_after_crash()?;
        }
    }
    if let Some(duration) = world.plan.cases.absence {
        world.run_absence(duration)?;
    }
    world.finish()
}

/// Executes a run, and reports a panic as the crash of a member.
pub fn judge(
    seed: u64,
    mut world: World,
    go: impl FnOnce(&mut World) -> Result<(), Failure>,
) -> Report {
    let ended = catch_unwind(AssertUnwindSafe(|| go(&mut world)));
    let failure = match ended {
        Ok(Ok(())) => None,
        Ok(Err(failure)) => Some(failure),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or(panic.downcast_ref::<&str>().copied());
            Some(Failure::Crash(text.unwrap_or("a panic").to_owned()))
        }
    };
    Report {
        seed,
        failure,
        acknowledged: world.coverage.count(Mark::Acknowledged),
        simulated: world.now().since(base::Moment::default()),
        events: world.events(),
        digest: world.digest(),
        coverage: world.coverage,
        trace: world.trace.unwrap_or_default(),
    }
}
