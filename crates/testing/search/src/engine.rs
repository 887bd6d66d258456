//! Breadth-first search, and the replay of a counterexample.
//!
//! Only the states that wait for their turn are stored. Every other state leaves its fingerprint
//! and a link to its parent, from which a counterexample is rebuilt.

use std::collections::VecDeque;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use crate::{Fingerprinted, Reached, Violation, World, fingerprint};

/// The number of expanded states between two looks at the clock and the memory.
const STATES_PER_LOOK: u32 = 1 << 14;

/// What a search may use. A search that needs more is not finished.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The number of distinct states.
    pub states: u32,
    /// The elapsed time.
    pub time: Duration,
    /// The resident memory of the entire process. It is known only on Linux.
    pub memory_bytes: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self { states: 100_000_000, time: Duration::from_secs(3600), memory_bytes: 8 << 30 }
    }
}

impl Limits {
    fn exceeded(&self, begun: Instant) -> Option<&'static str> {
        if begun.elapsed() >= self.time {
            return Some("time");
        }
        resident_bytes().is_some_and(|bytes| bytes > self.memory_bytes).then_some("memory")
    }
}

fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    Some(line.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}

/// The steps that lead from the start to a violation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counterexample {
    /// The text of each step.
    pub steps: Vec<String>,
    /// The check that the last step fails.
    pub violation: Violation,
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.steps.iter().try_for_each(|step| writeln!(f, "    {step}"))?;
        write!(f, "    # {}", self.violation)
    }
}

/// How a search has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// All states within the bounds pass all checks.
    Passed,
    /// A check fails.
    Violated(Counterexample),
    /// No check fails, but the bounds exclude a situation that a check is about.
    NotReached(&'static str),
    /// The search has stopped at the limit of that name.
    NotFinished(&'static str),
}

/// The result of a search.
#[derive(Debug, Clone)]
pub struct Report {
    /// How the search has ended.
    pub outcome: Outcome,
    /// See [`World::bounds`].
    pub bounds: String,
    /// The number of distinct states.
    pub states: usize,
    /// The number of steps taken, including those that led to a known state.
    pub steps: u64,
    /// The number of steps from the start to the farthest state.
    pub depth: usize,
    /// The situations that were reached.
    pub reached: Reached,
}

/// How a state was first reached: from which state, and by which of that state's steps.
#[derive(Clone, Copy)]
struct Link {
    parent: u32,
    step: u32,
}

/// Visits every state that can be reached from `start`, until a check fails or a limit is reached.
pub fn explore<W: World>(start: &W, limits: &Limits) -> Report {
    let begun = Instant::now();
    let mut seen = Fingerprinted::default();
    seen.insert(fingerprint(start), ());
    let mut links = vec![Link { parent: 0, step: 0 }];
    let mut waiting = VecDeque::from([start.clone()]);
    let (mut reached, mut steps, mut parent) = (Reached::default(), 0, 0);
    let outcome = 'search: loop {
        let Some(state) = waiting.pop_front() else {
            let missed = start.situations().into_iter().find(|it| !reached.has(it));
            break missed.map_or(Outcome::Passed, Outcome::NotReached);
        };
        if parent % STATES_PER_LOOK == 0
            && let Some(limit) = limits.exceeded(begun)
        {
            break Outcome::NotFinished(limit);
        }
        for (number, step) in (0..).zip(state.steps()) {
            let (mut next, link) = (state.clone(), Link { parent, step: number });
            steps += 1;
            if let Err(violation) = take(&mut next, &step, &mut reached) {
                links.push(link);
                let steps = describe(start, &path_to_last(&links));
                break 'search Outcome::Violated(Counterexample { steps, violation });
            }
            if seen.insert(fingerprint(&next), ()).is_none() {
                links.push(link);
                waiting.push_back(next);
            }
        }
        if links.len() > limits.states as usize {
            break Outcome::NotFinished("states");
        }
        parent += 1;
    };
    let depth = path_to_last(&links).len();
    Report { outcome, bounds: start.bounds(), states: links.len(), steps, depth, reached }
}

fn take<W: World>(state: &mut W, step: &W::Step, reached: &mut Reached) -> Result<(), Violation> {
    catching(|| state.take(step, reached))
}

/// Calls `run`, and turns a failed assertion of the product into a violation.
pub(crate) fn catching<T>(run: impl FnOnce() -> Result<T, Violation>) -> Result<T, Violation> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        Err(Violation(format!("panic: {}", text.unwrap_or("without a message"))))
    })
}

/// The numbers of the steps that lead to the state that was found last.
fn path_to_last(links: &[Link]) -> Vec<u32> {
    let (mut at, mut path) = (links.len() - 1, Vec::new());
    while at > 0 {
        path.push(links[at].step);
        at = links[at].parent as usize;
    }
    path.reverse();
    path
}

fn describe<W: World>(start: &W, path: &[u32]) -> Vec<String> {
    let mut state = start.clone();
    let text = |number: &u32| {
        let step = state.steps().swap_remove(*number as usize);
        // Only the last step fails, and the caller knows how.
        let _known = take(&mut state, &step, &mut Reached::default());
        step.to_string()
    };
    path.iter().map(text).collect()
}

/// Takes the steps of `script`, one in each line, and returns the last state or the first
/// violation. Empty lines and lines that begin with `#` are skipped.
///
/// # Panics
///
/// If a step is not possible. The message lists the steps that are.
pub fn replay<W: World>(start: &W, script: &str) -> Result<W, Violation> {
    let mut state = start.clone();
    let lines = script.lines().map(str::trim);
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let steps = state.steps();
        let Some(step) = steps.iter().find(|step| step.to_string() == line) else {
            let possible: Vec<_> = steps.iter().map(ToString::to_string).collect();
            panic!("the step `{line}` is not possible; these are:\n{}", possible.join("\n"));
        };
        take(&mut state, step, &mut Reached::default())?;
    }
    Ok(state)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::require;

    /// A number that grows by 1 or 3, up to 10.
    #[derive(Debug, Clone, Hash)]
    struct Counter {
        value: u8,
        forbidden: u8,
        panics_at: u8,
        situation: &'static str,
    }

    const START: Counter = Counter { value: 0, forbidden: 0, panics_at: 0, situation: "even" };

    impl World for Counter {
        type Step = u8;

        fn bounds(&self) -> String {
            "up to 10".to_owned()
        }

        fn situations(&self) -> Vec<&'static str> {
            vec![self.situation]
        }

        fn steps(&self) -> Vec<u8> {
            [1, 3].into_iter().filter(|step| self.value + step <= 10).collect()
        }

        fn take(&mut self, step: &u8, reached: &mut Reached) -> Result<(), Violation> {
            self.value += step;
            if self.value.is_multiple_of(2) {
                reached.note("even");
            }
            assert!(self.value != self.panics_at, "overflow");
            require!(self.value != self.forbidden, "reached {}", self.value);
            Ok(())
        }
    }

    #[test]
    fn every_state_is_visited_once() {
        let report = explore(&START, &Limits::default());
        assert_eq!((report.outcome, report.states, report.steps), (Outcome::Passed, 11, 18));
    }

    #[test]
    fn a_counterexample_is_shortest_and_can_be_replayed() {
        let cases = [
            (Counter { forbidden: 7, ..START }, "reached 7"),
            (Counter { panics_at: 7, ..START }, "panic: overflow"),
        ];
        for (start, text) in cases {
            let Outcome::Violated(found) = explore(&start, &Limits::default()).outcome else {
                panic!("not found: {text}");
            };
            assert_eq!(found.steps, ["1", "3", "3"]);
            assert_eq!(replay(&start, &found.to_string()).unwrap_err().0, text);
            assert_eq!(replay(&START, &found.to_string()).unwrap().value, 7);
        }
    }

    #[test]
    fn a_search_that_stops_early_or_misses_a_situation_does_not_pass() {
        let outcome = |limits| explore(&START, &limits).outcome;
        let all = Limits::default();
        assert_eq!(outcome(Limits { states: 10, ..all }), Outcome::NotFinished("states"));
        assert_eq!(outcome(Limits { time: Duration::ZERO, ..all }), Outcome::NotFinished("time"));
        if resident_bytes().is_some() {
            assert_eq!(outcome(Limits { memory_bytes: 1, ..all }), Outcome::NotFinished("memory"));
        }
        let start = Counter { situation: "negative", ..START };
        assert_eq!(explore(&start, &all).outcome, Outcome::NotReached("negative"));
    }
}
