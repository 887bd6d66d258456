//! `cargo xtask ci`: runs all CI checks in order, and stops at the first step that fails.
//!
//! *Invariants.* A step whose tool is missing is reported as skipped. With `CI=true` it fails
//! instead. No failed test is run again; see [`comparison`] for expectations about timing.
//!
//! *Absent.* Parallel steps, which would disturb each other's timing on two cores. Only work at the
//! lowest priority runs beside a step: the builds in [`background`], and [`lint`] from the
//! comparison with etcd onwards.

mod background;
mod chart;
mod comparison;
mod examples;
mod lint;
mod packaging;
mod web;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};

use self::background::Background;
pub(crate) use self::comparison::run_chosen as run_go_tests;
use crate::job::{Counts, Job, cargo};
use crate::{count, test_build};

/// The result of a step that did not fail.
enum Outcome {
    /// The step passed, with these test counts.
    Done(Counts),
    /// The step could not run on this machine, for this reason.
    Skipped(String),
}

/// Ends a step as skipped if one of the programs is missing.
macro_rules! need {
    ($programs:expr) => {
        if let Some(reason) = $crate::tools::missing(&$programs) {
            return Ok(Outcome::Skipped(reason));
        }
    };
}
use need;

type Step<'a> = (&'static str, &'a dyn Fn(&Path) -> Result<Outcome>);

/// How long each decoder is fuzzed.
const FUZZ_SECONDS: &str = "1";

/// How long the cluster simulation runs.
const SIM_TIME: &str = "25s";

/// Builds `target/release/sim` and `search` with their deliberate bugs, which are off by default.
/// In one call, they share the optimized core. With the package `quorate`, cargo reuses the
/// dependencies of the release build.
pub(crate) const BUILD_CHECKERS: &[&str] = &[
    "cargo",
    "build",
    "--release",
    "--bin=sim",
    "--bin=search",
    "-p=quorate",
    "-p=sim",
    "-p=search",
    "--features=sim/mutants,search/mutants",
];

/// The cargo arguments for the store build in which tests control the order of locks.
const INTERLEAVE: [&str; 4] = ["--features", "store/interleave", "--test", "interleave"];

/// The groups of steps that can run alone, for example on separate machines. Together with
/// `cargo xtask lint` they cover all steps.
const PARTS: [(&str, &[&str]); 5] = [
    ("source", &["source"]),
    ("rust", &["build", "test", "sockets", "sim", "search", "count"]),
    ("compat", &["build", "compat"]),
    ("clients", &["npm", "install", "build", "suites", "examples", "web"]),
    ("packages", &["build", "package", "chart"]),
];

/// Runs the steps of one of the [`PARTS`], or all steps.
pub(crate) fn run(root: &Path, part: Option<&str>) -> Result<()> {
    let chosen = PARTS.iter().find(|(name, _)| Some(*name) == part);
    ensure!(
        chosen.is_some() == part.is_some(),
        "unknown part; expected source, rust, compat, clients, packages or lint"
    );
    let includes = |step: &str| chosen.is_none_or(|(_, steps)| steps.contains(&step));
    let go_builds = Background::new(root.join("target/go-builds.log"));
    let release_builds = Background::new(root.join("target/release-builds.log"));
    let web_builds = Background::new(root.join("target/web-builds.log"));
    let lint = Background::new(root.join("target/lint.log"));
    if (includes("compat") || includes("suites")) && crate::tools::missing(&["go"]).is_none() {
        go_builds.start(root.join("compat"), comparison::preparation(root))?;
    }
    let steps: [Step<'_>; 16] = [
        ("source", &lint::check_source),
        ("npm", &|root| web::prepare(root, &web_builds)),
        ("install", &examples::install),
        ("build", &build),
        ("test", &|root| test(root, &release_builds)),
        ("sockets", &fuzz_sockets),
        ("sim", &|root| sim(root, &release_builds)),
        ("search", &search),
        ("count", &count_instructions),
        ("compat", &|root| compat(root, &go_builds, includes("lint").then_some(&lint))),
        ("suites", &|root| etcd_suites(root, (!includes("compat")).then_some(&go_builds))),
        ("examples", &examples::test),
        ("web", &|root| web::run(root, &web_builds)),
        ("package", &packaging::run),
        ("chart", &chart::run),
        ("lint", &|_| lint.wait().map(|()| Outcome::Done(Counts::default()))),
    ];
    run_steps(root, &Vec::from_iter(steps.into_iter().filter(|(name, _)| includes(name))))
}

/// Runs the steps that only read the source.
pub(crate) fn run_lint(root: &Path) -> Result<()> {
    run_steps(root, &lint::STEPS)
}

fn run_steps(root: &Path, steps: &[Step<'_>]) -> Result<()> {
    let start = Instant::now();
    let mut total = Counts::default();
    let mut times = Vec::new();
    let (mut failure, mut readme) = (None, Duration::ZERO);
    let ci = std::env::var("CI").ok();
    for (name, step) in steps {
        println!("== {name}");
        let begun = Instant::now();
        let outcome = step(root).and_then(|outcome| forbid_skip(outcome, ci.as_deref()));
        let took = seconds(begun.elapsed());
        if ["build", "test"].contains(name) {
            readme += begun.elapsed();
        }
        let summary = match &outcome {
            Ok(Outcome::Done(counts)) => {
                total.add(counts);
                format!("ok, {took}")
            }
            Ok(Outcome::Skipped(why)) => format!("skipped: {why}"),
            Err(error) => {
                // A step without tests of its own counts as one failure.
                total.failed += 1;
                format!("FAILED, {took}: {error:#}")
            }
        };
        println!("-- {name}: {summary}");
        times.push(format!("{name:8} {summary}"));
        if outcome.is_err() {
            failure = Some(name);
            break;
        }
    }
    println!("\n{}\nall in {}", times.join("\n"), seconds(start.elapsed()));
    if !readme.is_zero() {
        println!(
            "x{:.2} of the time of the README's commands",
            start.elapsed().div_duration_f64(readme)
        );
    }
    println!("{} passed, {} failed", total.passed, total.failed);
    match failure {
        Some(name) => bail!("step {name} failed"),
        None => Ok(()),
    }
}

/// Whether this value of the variable `CI` is true.
pub(crate) fn is_ci(ci: Option<&str>) -> bool {
    !matches!(ci, None | Some("" | "false" | "0"))
}

/// Turns a skipped step into a failure if `ci`, the value of the variable `CI`, is true.
fn forbid_skip(outcome: Outcome, ci: Option<&str>) -> Result<Outcome> {
    match outcome {
        Outcome::Skipped(why) if is_ci(ci) => {
            bail!("{why}, and CI does not skip steps")
        }
        outcome => Ok(outcome),
    }
}

fn seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}

/// Builds the server, and prints the build time and the number of packages.
fn build(root: &Path) -> Result<Outcome> {
    let is_cold = !root.join("target/release").exists();
    let begun = Instant::now();
    Job::cargo(&["build", "--release"]).run(root)?;
    let took = seconds(begun.elapsed());
    println!("{} build of the member: {took}", if is_cold { "cold" } else { "repeated" });
    let member = tree(root, &["normal"])?;
    println!("packages in it: {}", member.len());
    // Building the tests after the server must not rebuild dependencies with other features.
    let all = tree(root, &["all", "--workspace"])?;
    let others: Vec<&String> = member.difference(&all).collect();
    ensure!(
        others.is_empty(),
        "the tests rebuild these packages with different features: {others:?}"
    );
    Ok(Outcome::Done(Counts::default()))
}

/// Lists the packages and their features that `cargo tree` reports for these arguments.
fn tree(root: &Path, words: &[&str]) -> Result<BTreeSet<String>> {
    let words = [&["tree", "--prefix", "none", "--format", "{p} [{f}]", "--edges"], words].concat();
    let output = Command::new(cargo()).args(words).current_dir(root).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect())
}

/// Runs the Rust tests, and starts the release builds of later steps beside them.
fn test(root: &Path, release_builds: &Background) -> Result<Outcome> {
    // Cargo runs one build at a time. The first job makes sure that the tests are built first.
    let mut jobs =
        vec![test_build::cargo(root, "test", &["--no-run"])?, Job::cargo(&BUILD_CHECKERS[1..])];
    if count::obstacle(root)?.is_none() {
        jobs.push(count::build());
    }
    release_builds.start(root.to_owned(), jobs)?;
    let tests = test_build::cargo(root, "test", &[])?.env("FUZZ_SECONDS", FUZZ_SECONDS);
    Ok(Outcome::Done(tests.run(root)?))
}

/// The targets of `cargo xtask fuzz`, without its instrumented build.
fn fuzz_sockets(root: &Path) -> Result<Outcome> {
    need!(["ip"]);
    if !crate::fuzz::can_isolate(root) {
        return Ok(Outcome::Skipped(
            "crates/testing/fuzz-sockets/isolated cannot create a network namespace".into(),
        ));
    }
    Ok(Outcome::Done(crate::fuzz::replay(root)?))
}

/// Tests thread interleavings, which the single-threaded simulator cannot. Then runs random
/// simulations from fresh seeds, and checks that the quick deliberate bugs are all found. The
/// scenarios run as ordinary tests.
fn sim(root: &Path, release_builds: &Background) -> Result<Outcome> {
    let mut counts = test_build::cargo(root, "test", &INTERLEAVE)?.run(root)?;
    release_builds.wait()?;
    let simulator = root.join("target/release/sim");
    // These runs are too few to judge the coverage of rare events, which the nightly proofs do.
    let first = 1000 * u64::from(comparison::seed()?.parse::<u32>()?);
    let seeds = |count: u64| format!("{first}..{}", first + count);
    let commands: [&[&str]; 6] = [
        &["--for", SIM_TIME, "-j", "2"],
        &["--auto-join", "--seeds", &seeds(180), "-j", "2"],
        &["--backup", "--seeds", &seeds(40), "-j", "2"],
        &["--restore", "--seeds", &seeds(100), "-j", "2"],
        &["--backlog", "--seeds", &seeds(10), "-j", "2"],
        &["mutants", "--sample", "-j", "2"],
    ];
    for words in commands {
        counts.add(&Job::new(&simulator.to_string_lossy(), words).run(root)?);
    }
    Ok(Outcome::Done(counts))
}

/// Replays the recorded counterexamples, searches every small world with the quick bounds, and
/// checks that each world finds its deliberate bugs.
fn search(root: &Path) -> Result<Outcome> {
    let tests =
        ["test", "--release", "--lib", "-p=quorate", "-p=search", "--features=search/mutants"];
    let mut counts = Job::cargo(&tests).run(root)?;
    let program = root.join("target/release/search");
    for command in ["quick", "mutants"] {
        counts.add(&Job::new(&program.to_string_lossy(), &[command]).run(root)?);
    }
    Ok(Outcome::Done(counts))
}

/// Fails if the instruction count of a hot path has risen well above the recorded count.
fn count_instructions(root: &Path) -> Result<Outcome> {
    need!(["valgrind"]);
    if let Some(obstacle) = count::obstacle(root)? {
        return Ok(Outcome::Skipped(obstacle.to_owned()));
    }
    count::run(root)?;
    Ok(Outcome::Done(Counts::default()))
}

/// Starts the lint steps at the lowest priority, and runs the comparison with etcd.
fn compat(root: &Path, go_builds: &Background, lint: Option<&Background>) -> Result<Outcome> {
    // Build the examples now: the comparison needs them, and lint will hold cargo's lock.
    test_build::cargo(root, "build", &["--examples"])?.run(root)?;
    if let Some(lint) = lint {
        let program = std::env::current_exe()?;
        lint.start(root.to_owned(), vec![Job::new(&program.to_string_lossy(), &["lint"])])?;
    }
    need!(["go"]);
    go_builds.wait()?;
    Ok(Outcome::Done(comparison::run(root)?))
}

/// Runs the quick tests of etcd's own suites. They have timeouts of a few seconds that we cannot
/// change, so they do not run beside the comparisons. `go_builds` is given unless an earlier step
/// has waited for them.
fn etcd_suites(root: &Path, go_builds: Option<&Background>) -> Result<Outcome> {
    need!(["go", "ip"]);
    go_builds.map_or(Ok(()), Background::wait)?;
    if !crate::fuzz::can_isolate(root) {
        return Ok(Outcome::Skipped("no network namespace can be created".into()));
    }
    Ok(Outcome::Done(comparison::run_alone(root, "^(TestEtcdSuiteCommon|TestEtcdSuiteE2E)$")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_may_be_skipped_only_outside_ci() {
        let skipped = |ci| forbid_skip(Outcome::Skipped("Go is not installed".into()), ci).is_ok();
        assert_eq!(
            [None, Some(""), Some("false"), Some("0"), Some("true"), Some("1")].map(skipped),
            [true, true, true, true, false, false]
        );
        assert!(forbid_skip(Outcome::Done(Counts::default()), Some("true")).is_ok());
    }
}
