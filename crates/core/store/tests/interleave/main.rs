//! Runs threads that share the store under many interleavings: a seeded scheduler picks the next
//! thread at each lock. Every test must pass, and must detect its deliberate bugs.
//!
//! ```sh
//! cargo test -p store --features interleave --test interleave
//! ```
//!
//! *Absent.* Weak memory orderings. Every thread sees all earlier writes of the other threads.

mod experiments;
#[path = "../it/member.rs"]
#[expect(dead_code, reason = "shared with the other tests, which do more with it")]
mod member;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base::mutant::{self, Mutant};
use shuttle::scheduler::{PctScheduler, RandomScheduler, Scheduler};
use shuttle::{Config, FailurePersistence, Runner};

/// The number of schedules that each scheduler tries for a test that must pass.
const TRIES: usize = 500;

/// The most schedules tried to detect a deliberate bug. Most bugs show in the first few.
const HUNT_TRIES: usize = 10_000;

/// The depth of the PCT scheduler, which bounds how often it changes thread priorities.
const MOMENTS: usize = 3;

/// The schedulers' seed, unless `INTERLEAVE_SEED` is set.
const SEED: u64 = 1;

/// The stack size of each thread. Applying an entry needs more than the scheduler's default.
const STACK_BYTES: usize = 1 << 20;

type Experiment = fn();

/// The experiment that finds each bug.
const HUNTS: &[(Mutant, Experiment)] = &[
    (Mutant::SubscribeMissesOne, experiments::watcher_receives_every_revision),
    (Mutant::SettleInTwoSteps, experiments::no_event_arrives_after_its_revision_is_settled),
    (Mutant::DrainInTwoSteps, experiments::watcher_receives_every_revision),
    (Mutant::CommitInTwoSteps, experiments::rows_are_there_while_they_are_committed),
    (Mutant::MarkBeforeView, experiments::compaction_that_refuses_a_read_is_in_the_next_view),
    (Mutant::VisitLooksOnce, experiments::compaction_takes_no_keys_out_of_a_count),
];

/// Runs a test under many schedules and returns the first failure. The PCT scheduler, which holds
/// threads back until a few chosen points, runs first because it finds rare bugs soonest. Then the
/// random scheduler picks any thread with equal probability at each lock.
fn attempt(experiment: Experiment, tries: usize) -> Result<(), String> {
    let seed = std::env::var("INTERLEAVE_SEED").ok();
    let seed = seed.map_or(SEED, |seed| seed.parse().expect("INTERLEAVE_SEED is a number"));
    run(PctScheduler::new_from_seed(seed, MOMENTS, tries), experiment)?;
    run(RandomScheduler::new_from_seed(seed, tries), experiment)
}

/// Runs a test under one scheduler. An error includes the number of the failing schedule.
fn run(scheduler: impl Scheduler + 'static, experiment: Experiment) -> Result<(), String> {
    let begun = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&begun);
    let experiment = move || {
        count.fetch_add(1, Ordering::Relaxed);
        experiment();
    };
    let mut config = Config::new();
    config.stack_size = STACK_BYTES;
    config.failure_persistence = FailurePersistence::None;
    let runner = Runner::new(scheduler, config);
    let ran = catch_unwind(AssertUnwindSafe(|| runner.run(experiment)));
    ran.map(drop).map_err(|panic| {
        let text = match panic.downcast::<String>() {
            Ok(text) => *text,
            Err(panic) => panic.downcast::<&str>().map_or("?".into(), |text| text.to_string()),
        };
        format!("order {}: {text}", begun.load(Ordering::Relaxed))
    })
}

#[test]
fn every_experiment_holds() {
    for (mutant, experiment) in HUNTS {
        assert_eq!(attempt(*experiment, TRIES), Ok(()), "the one for {}", mutant.name());
    }
}

#[test]
fn every_deliberate_bug_is_found() {
    let hunted: Vec<Mutant> = HUNTS.iter().map(|(mutant, _)| *mutant).collect();
    assert_eq!(hunted, Mutant::OF_THREADS);
    for (mutant, experiment) in HUNTS {
        let found = mutant::with(*mutant, || attempt(*experiment, HUNT_TRIES));
        let how = found.expect_err(mutant.name());
        println!("evidence: {}: {}", mutant.name(), how.lines().next().unwrap_or_default());
    }
}
