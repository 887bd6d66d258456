//! The simulator's command line.
//!
//! Exit codes: 0 if every run passed, 2 for invalid arguments, 3 if a member crashed, 4 if a
//! property was violated, 5 if a healthy cluster made no progress, 6 if coverage was too low.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "it is a command")]

use std::process::ExitCode;
use std::time::{Duration, Instant};

use base::mutant::Mutant;
use sim::coverage::Coverage;
use sim::run::{Mode, Report};
use sim::runner::{self, Seeds};
use sim::scenarios;
use sim::tally::Tally;
use sim::world::Failure;

const USAGE: &str = "usage: sim SEED [--story]          run one seed; --story prints a trace
       sim --seeds A..B [-j N]     run a range of seeds, N at a time
       sim --for 60s [-j N]        run fresh seeds for the given time
       sim --auto-join ...         as above, with members that join by themselves and lose disks
       sim --backup ...            as above, with a continuous backup that is then restored
       sim --backlog ...           as above, with slow links, small bounds and continuing writes
       sim --restore ...           as above, with members that found the cluster from a snapshot
       sim scenario NAME|ISSUE|all run scripted scenarios
       sim scenarios               list the scenarios
       sim mutants [--sample]      check that deliberate bugs are found (needs --features mutants)
       sim mutants NAME...         the same for the named bugs";

/// The command to run.
enum Command {
    One { mode: Mode, seed: u64, with_trace: bool },
    Many { seeds: Seeds, demands_coverage: bool },
    Scenario(String),
    Scenarios,
    Mutants { is_sample: bool, named: Vec<Mutant>, jobs: usize },
}

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let command = match parse(&words) {
        Ok(command) => command,
        Err(what) => {
            eprintln!("sim: {what}\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    // Suppress the default panic output, because the report includes a member's panic.
    std::panic::set_hook(Box::new(|_| {}));
    match command {
        Command::One { mode, seed, with_trace } => one(mode, seed, with_trace),
        Command::Many { seeds, demands_coverage } => many(seeds, demands_coverage),
        Command::Scenario(name) => scenario(&name),
        Command::Scenarios => {
            for scenario in scenarios::all() {
                println!("{:32} {}", scenario.name, scenario.about);
            }
            ExitCode::SUCCESS
        }
        Command::Mutants { is_sample, named, jobs } => mutants(is_sample, &named, jobs),
    }
}

fn parse(words: &[String]) -> Result<Command, String> {
    let mut words = words.iter().map(String::as_str);
    let (mut seed, mut range, mut within, mut with_trace) = (None, None, None, false);
    let (mut jobs, mut is_hunt, mut is_sample) = (1, false, false);
    let (mut mode, mut named) = (Mode::Ordinary, Vec::new());
    while let Some(word) = words.next() {
        let mut value = |what: &str| words.next().ok_or(format!("{word} needs {what}"));
        match word {
            "scenarios" => return Ok(Command::Scenarios),
            "scenario" => return Ok(Command::Scenario(value("a name")?.to_owned())),
            "mutants" => is_hunt = true,
            "--sample" => is_sample = true,
            "--seeds" => range = Some(range_of(value("A..B")?)?),
            "--for" => within = Some(seconds_of(value("a time, as in 60s")?)?),
            "-j" => jobs = number_of(value("a number")?)?,
            "--auto-join" => mode = Mode::AutoJoin,
            "--backup" => mode = Mode::Backup,
            "--backlog" => mode = Mode::Backlog,
            "--restore" => mode = Mode::Restore,
            "--story" => with_trace = true,
            name if is_hunt => {
                let mutant = Mutant::ALL.iter().find(|mutant| mutant.name() == name);
                named.push(*mutant.ok_or(format!("unknown mutant {name:?}"))?);
            }
            number => seed = Some(number_of(number)?),
        }
    }
    let jobs = usize::try_from(jobs).map_err(|_| "-j is too large".to_owned())?;
    if is_hunt {
        return Ok(Command::Mutants { is_sample, named, jobs });
    }
    if let Some(seed) = seed {
        return Ok(Command::One { mode, seed, with_trace });
    }
    let (first, end) = match (range, within) {
        (Some(range), _) => range,
        (None, Some(_)) => (fresh_seed(), u64::MAX),
        (None, None) => return Err("give a seed, --seeds or --for".to_owned()),
    };
    let seeds = Seeds { mode, first, end, within, jobs, stops_at_failure: within.is_some() };
    Ok(Command::Many { seeds, demands_coverage: true })
}

fn number_of(word: &str) -> Result<u64, String> {
    word.parse().map_err(|_| format!("{word:?} is not a number"))
}

fn range_of(word: &str) -> Result<(u64, u64), String> {
    let (first, end) = word.split_once("..").ok_or(format!("{word:?} is not A..B"))?;
    let (first, end) = (number_of(first)?, number_of(end)?);
    if first < end { Ok((first, end)) } else { Err(format!("{word:?} is empty")) }
}

fn seconds_of(word: &str) -> Result<Duration, String> {
    let (number, unit) = match word.split_at_checked(word.len().saturating_sub(1)) {
        Some((number, "s")) => (number, 1),
        Some((number, "m")) => (number, 60),
        Some((number, "h")) => (number, 3600),
        _ => (word, 1),
    };
    Ok(Duration::from_secs(number_of(number)? * unit))
}

/// Derives a seed from the clock. It is printed, so that the runs can be repeated.
fn fresh_seed() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(1, |since| since.as_secs() * 1_000_000)
}

fn code_of(failure: &Failure) -> ExitCode {
    ExitCode::from(match failure {
        Failure::Crash(_) => 3,
        Failure::Safety(_) => 4,
        Failure::Liveness(_) => 5,
    })
}

/// The beginning of the command that repeats runs of this kind.
fn command_of(mode: Mode) -> &'static str {
    match mode {
        Mode::Ordinary => "cargo run --release -p sim --",
        Mode::AutoJoin => "cargo run --release -p sim -- --auto-join",
        Mode::Backlog => "cargo run --release -p sim -- --backlog",
        Mode::Restore => "cargo run --release -p sim -- --restore",
        Mode::Backup => "cargo run --release -p sim -- --backup",
    }
}

fn one(mode: Mode, seed: u64, with_trace: bool) -> ExitCode {
    println!("{} {seed}", command_of(mode));
    let report = mode.run(seed, with_trace);
    for line in &report.trace {
        println!("{line}");
    }
    print_summary(&report);
    print!("{}", report.coverage);
    report.failure.as_ref().map_or(ExitCode::SUCCESS, code_of)
}

fn print_summary(report: &Report) {
    println!(
        "seed {}: {} calls acknowledged, {:.1} s simulated, {} events, digest {:016x}",
        report.seed,
        report.acknowledged,
        report.simulated.as_secs_f64(),
        report.events,
        report.digest,
    );
    if let Some(failure) = &report.failure {
        println!("seed {} fails: {failure}", report.seed);
    }
}

fn many(seeds: Seeds, demands_coverage: bool) -> ExitCode {
    let Seeds { mode, first, end, within, jobs, .. } = seeds;
    let command = command_of(mode);
    match within {
        None => println!("{command} --seeds {first}..{end} -j {jobs}"),
        Some(_) => println!("first seed {first}; repeat with: {command} SEED"),
    }
    let begun = Instant::now();
    let mut tally = Tally::new(mode);
    let mut code = None;
    runner::go(seeds, |report| {
        if let Some(failure) = &report.failure {
            code.get_or_insert(code_of(failure));
            print_summary(&report);
        }
        tally.add(&report);
    });
    print!("{}", tally.table());
    println!("{}", tally.sentence(begun.elapsed(), jobs));
    if let Some(code) = code {
        return code;
    }
    let missing = if demands_coverage { tally.missing() } else { Vec::new() };
    for line in &missing {
        println!("coverage is too low: {line}");
    }
    if missing.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(6) }
}

fn scenario(name: &str) -> ExitCode {
    let is_meant = |one: &&scenarios::Scenario| {
        let is_issue = one.issue.is_some_and(|issue| issue.to_string() == name);
        name == "all" || one.name == name || is_issue
    };
    let chosen: Vec<_> = scenarios::all().filter(is_meant).collect();
    if chosen.is_empty() {
        eprintln!("sim: unknown scenario {name:?}; `sim scenarios` lists them");
        return ExitCode::from(2);
    }
    let mut code = ExitCode::SUCCESS;
    let mut coverage = Coverage::default();
    for scenario in chosen {
        println!("cargo run --release -p sim -- scenario {}", scenario.name);
        let report = (scenario.run)(1);
        coverage.merge(&report.coverage);
        if let Some(failure) = &report.failure {
            report.trace.iter().for_each(|line| println!("{line}"));
            println!("{} fails: {failure}", scenario.name);
            code = code_of(failure);
        }
    }
    code
}

/// `--sample` leaves out the bugs that may need more runs than this.
#[cfg(feature = "mutants")]
const SAMPLE_SEEDS: u64 = 100;

#[cfg(feature = "mutants")]
fn mutants(is_sample: bool, named: &[Mutant], jobs: usize) -> ExitCode {
    let seeds_max = if is_sample { SAMPLE_SEEDS } else { u64::MAX };
    let is_chosen =
        |mutant, seeds| seeds <= seeds_max && (named.is_empty() || named.contains(&mutant));
    let hunted = sim::mutants::hunt_all(is_chosen, jobs);
    println!("evidence: | deliberate bug | found by run | runs allowed | detected as |");
    println!("evidence: |---|---|---|---|");
    for one in &hunted {
        let name = one.mutant.name();
        match &one.found {
            Some((seed, failure)) => {
                let tried = seed - sim::mutants::FIRST_SEED + 1;
                let how: String = failure.to_string().chars().take(160).collect();
                println!("{name}: {how}");
                let kind = match failure {
                    Failure::Crash(_) => "crash".to_owned(),
                    Failure::Safety(violation) => format!("safety ({})", violation.checker),
                    Failure::Liveness(_) => "no progress".to_owned(),
                };
                println!("evidence: | {name} | {tried} | {} | {kind} |", one.seeds_max);
            }
            None => println!("{name}: NOT FOUND by {} runs", one.seeds_max),
        }
    }
    let found = hunted.iter().filter(|one| one.found.is_some()).count();
    println!("evidence: {found} of {} deliberate bugs found", hunted.len());
    if found < hunted.len().max(named.len()) { ExitCode::from(4) } else { ExitCode::SUCCESS }
}

#[cfg(not(feature = "mutants"))]
fn mutants(_: bool, _: &[Mutant], _: usize) -> ExitCode {
    eprintln!("sim: this build has no mutants; build with --features mutants");
    ExitCode::from(2)
}
