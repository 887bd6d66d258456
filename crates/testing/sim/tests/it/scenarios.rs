//! Runs every scenario with one seed. `SCENARIO_SEED` sets the first seed, `SCENARIO_SEEDS` the
//! number of seeds, and `SCENARIO` filters the scenarios by a part of their name.

#![allow(clippy::print_stdout, reason = "the test harness captures the output")]

use std::time::{Duration, Instant};

use sim::scenarios::{self, Scenario};

fn number(name: &str, otherwise: u64) -> u64 {
    std::env::var(name).ok().and_then(|number| number.parse().ok()).unwrap_or(otherwise)
}

/// Runs one scenario, and returns its failure message if it fails.
fn judge(scenario: &Scenario, seed: u64) -> Option<String> {
    let begun = Instant::now();
    let report = (scenario.run)(seed);
    let Scenario { name, about, .. } = scenario;
    let took = begun.elapsed();
    println!("{took:>8.2?} {:>8} events {:>5.0?} {name}", report.events, report.simulated);
    if std::env::var_os("STORY").is_some() {
        println!("{}", report.trace.join("\n"));
    }
    let failure = report.failure?;
    Some(format!("SCENARIO_SEED={seed} SCENARIO=\"{name}\": {failure}\n  ({about})"))
}

#[test]
fn every_scenario_comes_to_what_users_want() {
    let (first, count) = (number("SCENARIO_SEED", 1), number("SCENARIO_SEEDS", 1));
    let part = std::env::var("SCENARIO").unwrap_or_default();
    let wanted = (first..first + count)
        .flat_map(|seed| scenarios::all().map(move |scenario| (scenario, seed)))
        .filter(|(scenario, _)| scenario.name.contains(&part));
    let judged = fuzz_decoders::on_all_cores(wanted, |(scenario, seed)| judge(scenario, seed));
    let failures: Vec<String> = judged.into_iter().flatten().collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn the_same_seed_is_the_same_run() {
    let run = || {
        let report = sim::run::run(1, false);
        (report.digest, report.events, report.simulated, report.failure)
    };
    assert_eq!(run(), run());
}

#[test]
fn the_same_seed_is_the_same_run_with_auto_join() {
    let run = || {
        let report = sim::run::Mode::AutoJoin.run(1, false);
        assert_eq!(report.failure, None);
        (report.digest, report.events, report.coverage)
    };
    assert_eq!(run(), run());
}

#[test]
fn scenarios_repeat_as_well() {
    // Use two short scenarios.
    for scenario in scenarios::all().filter(|scenario| scenario.name.contains("removed member")) {
        let run = |seed| {
            let report = (scenario.run)(seed);
            (report.digest, report.events, report.simulated)
        };
        let first = run(3);
        assert!(first.1 > 0 && first.2 > Duration::ZERO);
        assert_eq!(first, run(3), "{}", scenario.name);
        // A different seed must give a different run.
        assert_ne!(first.0, run(4).0, "{}", scenario.name);
    }
}

#[test]
fn names_and_sentences_are_distinct() {
    let mut names: Vec<&str> = scenarios::all().map(|scenario| scenario.name).collect();
    let count = names.len();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), count);
    assert!(scenarios::all().all(|scenario| scenario.about.ends_with('.')));
}
