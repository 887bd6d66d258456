//! Runs searches on two threads, and prints their bounds and their numbers of states.

use std::fmt::Write as _;
use std::io::Write as _;
use std::num::NonZeroU32;
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use base::mutant::Mutant;
use search::{Limits, Outcome, Report, Search, Size, worlds};

const USAGE: &str = "\
usage: search quick|full|mutants [OPTION]... [WORLD]...

  quick          search with the bounds of CI
  full           search with the full bounds
  mutants        require that each world finds its mutants, with the bounds of CI

  WORLD          only the worlds whose names begin like this
  --mutant NAME  enable a mutant for `quick` or `full`, to print its counterexample
  --jobs N       the number of threads (2)
  --states N     the limit of states for each search
  --seconds N    the limit of time for each search";

/// One search to run.
struct Job {
    search: &'static Search,
    size: Size,
    mutant: Option<Mutant>,
    must_fail: bool,
}

struct Plan {
    jobs: Vec<Job>,
    threads: u32,
    limits: Limits,
}

fn main() -> ExitCode {
    let Plan { jobs, threads, limits } = match plan(std::env::args().skip(1)) {
        Ok(plan) => plan,
        Err(problem) => {
            let list = worlds::all().map(|search| {
                let mutants = Vec::from_iter(search.mutants.iter().map(|mutant| mutant.name()));
                format!("  {}: {}\n", search.name, mutants.join(" "))
            });
            let list = String::from_iter(list);
            print(&format!("{USAGE}\n\nworlds and their mutants:\n{list}\nsearch: {problem}"));
            return ExitCode::from(2);
        }
    };
    let (next, good) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let work = || {
        while let Some(job) = jobs.get(next.fetch_add(1, Ordering::Relaxed)) {
            let begun = Instant::now();
            let report = job.search.run(job.size, job.mutant, &limits);
            let (is_good, text) = judge(job, &report, begun.elapsed());
            print(&text);
            good.fetch_add(is_good.into(), Ordering::Relaxed);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(work);
        }
    });
    let good = good.into_inner();
    print(&format!("{good} of {} searches ended as required", jobs.len()));
    if good == jobs.len() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn plan(mut arguments: impl Iterator<Item = String>) -> Result<Plan, String> {
    let (size, must_fail) = match arguments.next().as_deref() {
        Some("quick") => (Size::Quick, false),
        Some("full") => (Size::Full, false),
        Some("mutants") => (Size::Quick, true),
        _ => return Err("begin with quick, full or mutants".to_owned()),
    };
    let mut plan = Plan { jobs: Vec::new(), threads: 2, limits: Limits::default() };
    let (mut mutant, mut prefixes) = (None, Vec::new());
    while let Some(argument) = arguments.next() {
        let mut number = || {
            let number = arguments.next().and_then(|it| it.parse::<NonZeroU32>().ok());
            number.map(NonZeroU32::get).ok_or(format!("{argument} needs a number above 0"))
        };
        match argument.as_str() {
            "--jobs" => plan.threads = number()?,
            "--states" => plan.limits.states = number()?,
            "--seconds" => plan.limits.time = Duration::from_secs(number()?.into()),
            "--mutant" if !must_fail => {
                let name = arguments.next().unwrap_or_default();
                let found = Mutant::ALL.iter().find(|mutant| mutant.name() == name);
                mutant = Some(*found.ok_or(format!("unknown mutant {name:?}"))?);
            }
            _ if worlds::all().any(|it| it.name.starts_with(&argument)) => prefixes.push(argument),
            _ => return Err(format!("unknown world or option {argument:?}")),
        }
    }
    let is_chosen = |search: &&Search| {
        prefixes.is_empty() || prefixes.iter().any(|prefix| search.name.starts_with(prefix))
    };
    for search in worlds::all().filter(is_chosen) {
        let job = |mutant| Job { search, size, mutant, must_fail };
        match must_fail {
            true => plan.jobs.extend(search.mutants.iter().copied().map(Some).map(job)),
            false => plan.jobs.push(job(mutant)),
        }
    }
    Ok(plan)
}

/// Returns whether the search has ended as required, and its lines of output.
fn judge(job: &Job, report: &Report, elapsed: Duration) -> (bool, String) {
    let (is_good, verdict) = match (&report.outcome, job.must_fail) {
        (Outcome::Passed, false) => (true, "passed".to_owned()),
        (Outcome::Violated(_), false) => (false, "FAILED".to_owned()),
        // A mutant that already breaks the first state shows nothing about the search.
        (Outcome::Violated(found), true) if found.steps.is_empty() => {
            (false, "FOUND BEFORE THE SEARCH".to_owned())
        }
        (Outcome::Violated(_), true) => (true, "found".to_owned()),
        (Outcome::Passed | Outcome::NotReached(_), true) => (false, "NOT FOUND".to_owned()),
        (Outcome::NotReached(situation), false) => (false, format!("NOT REACHED ({situation})")),
        (Outcome::NotFinished(limit), _) => (false, format!("NOT FINISHED (limit of {limit})")),
    };
    let mutant = job.mutant.map(|mutant| format!(" with {}", mutant.name())).unwrap_or_default();
    let Report { states, steps, depth, bounds, .. } = report;
    let mut text = format!(
        "{}{mutant}: {verdict}: {states} states, {steps} steps, depth {depth}, {:.1} s",
        job.search.name,
        elapsed.as_secs_f64()
    );
    let _infallible = match &report.outcome {
        Outcome::Violated(found) if job.must_fail => write!(text, "\n    {}", found.violation),
        Outcome::Violated(found) => write!(text, "\n  bounds: {bounds}\n{found}"),
        _ => {
            let reached = report.reached.iter().collect::<Vec<_>>().join("; ");
            write!(text, "\n  bounds: {bounds}\n  reached: {reached}")
        }
    };
    (is_good, text)
}

fn print(text: &str) {
    // The exit code has the verdict, even if the output is closed.
    let _closed = writeln!(std::io::stdout(), "{text}");
}
