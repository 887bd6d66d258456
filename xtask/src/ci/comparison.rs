//! Runs the comparisons with real etcd in `compat/`, and decides whether they have passed.
//!
//! *Invariants.* Every failure that Go reports is final: a failed check, a panic of a test or of a
//! member, or a hang. Only an expectation that a test has marked with `harness.Timing` gets another
//! chance. In the first run the harness logs such a miss instead of failing the test. The test must
//! then pass alone, with the same seed and with the marked expectations enforced.
//!
//! *Contract.* `compat/harness/timing.go`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};

use crate::go_tests::{self, Test};
use crate::job::{Counts, Job};

/// How long one run of `go test` may take.
const TIMEOUT: &str = "-timeout=20m";

/// How many packages, and how many tests of each, compete for the slots of `harness.Parallel`.
/// Those slots limit the load.
const PARALLEL: [&str; 2] = ["-p=4", "-parallel=12"];

/// All packages, beginning with those that have a test that waits for a minute.
const PACKAGES: [&str; 3] = ["./monitoring", "./transport", "./..."];

/// What only the proofs run, every night: the table of costs, and the slow tests that concern only
/// other releases of etcd. etcd's suites and the examples have their own steps, through
/// [`run_alone`].
const SKIP: &str = "-skip=^Test(NoRequestGrows|Cluster3[45]|PreflightCluster34|EtcdSuite|\
                    DataDirDowngradesTo35|DataDirOfEtcd38|StartsOnDataDirsOfOlderEtcd|CtlAPI2$|\
                    Examples(SurviveFaults|DoRealWork))";

/// The tests that these pages name never get another chance.
const GUARANTEES: &str = concat!(
    include_str!("../../../docs/guarantees.md"),
    include_str!("../../../docs/internals/checks.md")
);

/// The build tags of the tests that are not part of the comparison, but are vetted with it.
const ALL_TAGS: &str = "-tags=chart,emulated,full,kubelet,packaging,soak";

/// The build tags of the tests that later steps run.
const CI_TAGS: &str = "-tags=chart,packaging";

/// If more tests than this miss a timing expectation, the run fails without reruns.
const RERUN_TESTS_MAX: usize = 5;

/// How many times in a row a test that missed a timing expectation must pass alone.
const ALONE_TIMES: usize = 2;

/// The number of lines shown from the end of each failed test's output.
const OUTPUT_LINES_MAX: usize = 100;

/// The number of lines from the start of a failed test's output that end the report.
const SUMMARY_LINES_MAX: usize = 8;

/// The number of characters of a failed test's message that the step's error shows.
const MESSAGE_CHARS_MAX: usize = 300;

/// The text before the test's name in the line that `harness.Timing` logs.
const TIMING_MARK: &str = ": timing failure in ";

/// The text before the reason for which `harness.Need` skips a test.
const SKIP_MARK: &str = ": cannot run: ";

/// The prefix of the line that `harness.Main` prints for a panic in a member's log.
const PANIC_MARK: &str = "panic of a member: ";

/// Marks the message in which `corpus` logs a command and its output. A corpus logs hundreds of
/// them, which would push the failure message out of the report.
const TRANSCRIPT_MARK: &str = ": transcript of line ";

/// Go indents the continuation lines of a logged message by at least this much.
const CONTINUATION: &str = "        ";

/// The jobs that must succeed in `compat/` before [`run`]. They build the programs that the tests
/// use, compile the tests into Go's cache, and vet the module.
pub(super) fn preparation(root: &Path) -> Vec<Job> {
    let prepare = root.join("compat/bin/prepare");
    let prepare = prepare.to_string_lossy();
    vec![
        Job::new("go", &["build", "-o", &prepare, "./cmd/prepare"]),
        Job::new(&prepare, &[]),
        super::examples::script(root, &["build", "go"]),
        // This compiles the tests without linking them. The empty format prints nothing.
        Job::new("go", &["list", "-export", "-test", CI_TAGS, "-f", "{{/* */}}", "./..."]),
        Job::new("go", &["vet", ALL_TAGS, "./..."]),
    ]
}

/// Runs all comparisons.
pub(super) fn run(root: &Path) -> Result<Counts> {
    let examples = crate::test_build::examples(root);
    let prepared =
        [("COMPAT_RUST_EXAMPLES", &*examples.to_string_lossy()), ("COMPAT_PREPARED", "1")];
    compare(root, &root.join("target/release/quorate"), &prepared, &PACKAGES)
}

/// Runs those of the `tests` that [`run`] would run, on this binary.
pub(crate) fn run_chosen(root: &Path, binary: &Path, tests: &[Test]) -> Result<Counts> {
    let names = Vec::from_iter(tests.iter().map(|test| test.name.as_str())).join("|");
    let mut words = Vec::from_iter(BTreeSet::from_iter(tests.iter().map(Test::package)));
    // That folder is a Go module of its own.
    words.retain(|package| package != "./envtest");
    words.insert(0, format!("-run=^({names})$"));
    compare(root, binary, &[], &Vec::from_iter(words.iter().map(String::as_str)))
}

fn compare(
    root: &Path,
    binary: &Path,
    variables: &[(&str, &str)],
    selection: &[&str],
) -> Result<Counts> {
    let module = root.join("compat");
    let seed = seed()?;
    println!("COMPAT_SEED={seed} reproduces the random choices");
    let go_test = |words: &[&str]| {
        let job =
            Job::new("go", &[&["test", "-v", "-vet=off", "-count=1", TIMEOUT], words].concat())
                .env("QUORATE_BIN", &binary.to_string_lossy())
                .env("COMPAT_SEED", &seed);
        variables.iter().fold(job, |job, (name, value)| job.env(name, value))
    };
    let path = root.join("target/compat.log");
    let first = go_test(&[&PARALLEL[..], &[SKIP], selection].concat())
        .env("COMPAT_DEFER_TIMING", "1")
        .quietly(&path);
    let (status, mut counts) = first.run_to_any_end(&module)?;
    let log = String::from_utf8_lossy(&std::fs::read(&path)?).into_owned();
    print!("{}", report(&log));
    for (reason, names) in skips(&log, super::is_ci(std::env::var("CI").ok().as_deref()))? {
        println!("skipped {}: {reason}", names.join(", "));
        counts.skipped.retain(|skipped| !names.contains(&skipped.as_str()));
    }
    let rerun = verdict(status.success(), &log)?;
    counts.failed -= log.lines().filter(|line| is_without_tests(line, selection)).count();
    ensure!(counts.failed == 0, "a package has run no test; see {}", path.display());
    for name in rerun {
        for _ in 0..ALONE_TIMES {
            let alone = go_test(&["-run", &format!("^{name}$")])
                .args(go_tests::packages(root, name, false)?)
                .env("COMPAT_DEFER_TIMING", "")
                .quietly(&root.join("target/compat-alone.log"))
                .run(&module)?;
            ensure!(alone.passed > 0 && alone.skipped.is_empty(), "{name} did not run alone");
        }
        println!("missed a timing expectation in parallel, but passed twice alone: {name}");
    }
    // The tests that a missed expectation ended early have passed now.
    counts.passed += std::mem::take(&mut counts.skipped).len();
    Ok(counts)
}

/// Whether the line reports a package whose tests all have another step. Without a `-run` in the
/// `selection`, only one package may be such.
fn is_without_tests(line: &str, selection: &[&str]) -> bool {
    let may_be_empty = selection != PACKAGES || line.starts_with("ok  \tquorate/compat/examples\t");
    may_be_empty && line.ends_with("[no tests to run]")
}

/// Runs a test that needs the machine for itself. Every failure is final.
pub(super) fn run_alone(root: &Path, pattern: &str) -> Result<Counts> {
    Job::new("go", &["test", "-v", "-vet=off", "-count=1", TIMEOUT, "-parallel=4", "-run", pattern])
        .args(go_tests::packages(root, pattern, false)?)
        .env("QUORATE_BIN", &root.join("target/release/quorate").to_string_lossy())
        .env("COMPAT_PREPARED", "1")
        .run(&root.join("compat"))
}

/// Returns the value of `COMPAT_SEED`, or else a seed derived from the clock.
pub(super) fn seed() -> Result<String> {
    if let Ok(seed) = std::env::var("COMPAT_SEED") {
        return Ok(seed);
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
    Ok((now.as_micros() % 1_000_000).to_string())
}

/// Judges the first run by its exit status and its log. Returns the tests that must still pass
/// alone; an error is final.
fn verdict(is_success: bool, log: &str) -> Result<BTreeSet<&str>> {
    let failed = Vec::from_iter(with_result(log, "FAIL").iter().map(|name| failure(log, name)));
    ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
    ensure!(!log.contains(PANIC_MARK), "a member has panicked");
    ensure!(is_success, "the tests did not run to their end");
    let rerun: BTreeSet<&str> = missed_timing(log).into_iter().map(top_level).collect();
    for name in &rerun {
        ensure!(!GUARANTEES.contains(&format!("`{name}`")), "{name} tests a guarantee, and failed");
    }
    ensure!(
        rerun.len() <= RERUN_TESTS_MAX,
        "more than {RERUN_TESTS_MAX} tests missed a timing expectation: {rerun:?}"
    );
    Ok(rerun)
}

/// Describes a failed test in one line, by its name and its first and last message. Go prints
/// errors and other messages alike, but a fatal error is the last one.
fn failure(log: &str, name: &str) -> String {
    let mut messages = output_of(log, name).into_iter().filter(|it| !it.starts_with(CONTINUATION));
    let ends = [messages.next(), messages.next_back()].into_iter().flatten();
    ends.fold(name.to_owned(), |text, line| format!("{text} [{:.MESSAGE_CHARS_MAX$}]", line.trim()))
}

/// The tests and subtests for which Go reports `result`.
fn with_result<'a>(log: &'a str, result: &str) -> BTreeSet<&'a str> {
    let prefix = format!("--- {result}: ");
    let rests = log.lines().filter_map(|line| line.trim_start().strip_prefix(&prefix));
    rests.filter_map(|rest| rest.split(' ').next()).collect()
}

/// The tests and subtests that missed a timing expectation.
fn missed_timing(log: &str) -> BTreeSet<&str> {
    log.lines()
        .filter_map(|line| Some(line.split_once(TIMING_MARK)?.1.split_once(": ")?.0))
        .collect()
}

/// The tests and subtests that could not run on this machine, by their reason. In CI, such a test
/// is an error.
fn skips(log: &str, is_ci: bool) -> Result<BTreeMap<&str, Vec<&str>>> {
    let skipped = &with_result(log, "SKIP") - &missed_timing(log);
    ensure!(skipped.is_empty() || !is_ci, "CI does not skip tests, but skipped {skipped:?}");
    let mut by_reason = BTreeMap::<_, Vec<_>>::new();
    for name in skipped {
        // A test's cleanups can log after the skip.
        let output = output_of(log, name);
        let marked = output.iter().find_map(|line| Some(line.split_once(SKIP_MARK)?.1));
        let reason = marked.or(output.last().map(|line| line.trim()));
        by_reason.entry(reason.unwrap_or_default()).or_default().push(name);
    }
    Ok(by_reason)
}

fn top_level(name: &str) -> &str {
    name.split('/').next().unwrap_or(name)
}

/// Formats the output of the tests that failed or missed a timing expectation, and the start of the
/// panic if the run was aborted. The messages of failed tests are repeated at the end, because the
/// last lines would otherwise show only the logs of their members.
fn report(log: &str) -> String {
    let mut report = String::new();
    for name in with_result(log, "FAIL").union(&missed_timing(log)) {
        let output = output_of(log, name);
        let tail = &output[output.len().saturating_sub(OUTPUT_LINES_MAX)..];
        report += &format!("-- output of {name}\n{}\n", tail.join("\n"));
    }
    let crash = log.lines().skip_while(|line| !line.starts_with("panic: "));
    report.extend(crash.take(OUTPUT_LINES_MAX).flat_map(|line| [line, "\n"]));
    for name in with_result(log, "FAIL") {
        let mut head = output_of(log, name);
        head.truncate(SUMMARY_LINES_MAX);
        report += &format!("-- {name} failed; its output begins:\n{}\n", head.join("\n"));
    }
    report
}

/// Returns the lines that one test or subtest printed, without its command transcripts. Go
/// interleaves the output of parallel tests.
fn output_of<'a>(log: &'a str, name: &str) -> Vec<&'a str> {
    let (mut is_current, mut in_transcript) = (false, false);
    let mut lines = Vec::new();
    for line in log.lines() {
        if let Some(rest) = line.strip_prefix("=== ") {
            is_current = rest.split_whitespace().nth(1) == Some(name);
        } else if line.starts_with("--- ") {
            is_current = false;
        } else if is_current {
            if !line.starts_with(CONTINUATION) {
                in_transcript = line.contains(TRANSCRIPT_MARK);
            }
            if !in_transcript {
                lines.push(line);
            }
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    const LATE: &str = "\
=== RUN   TestA/sub
    a_test.go:3: timing failure in TestA/sub: stopped after 6s
=== RUN   TestB
    b_test.go:4: b
--- PASS: TestB (0.07s)
=== NAME  TestA/sub
    a_test.go:5: more
        and more
";

    fn judge(is_success: bool, log: &str) -> String {
        verdict(is_success, log).map_or_else(|error| error.to_string(), |it| format!("{it:?}"))
    }

    #[test]
    fn only_tests_that_missed_a_timing_expectation_run_again() {
        assert_eq!(judge(true, "--- PASS: TestB (0.07s)\n"), "{}");
        for result in ["PASS", "SKIP"] {
            let log = format!("{LATE}--- PASS: TestA (1s)\n    --- {result}: TestA/sub (1s)\n");
            assert_eq!(judge(true, &log), r#"{"TestA"}"#);
        }
    }

    #[test]
    fn a_failure_is_final_even_in_a_test_that_was_also_late() {
        let log = format!("{LATE}--- FAIL: TestA (1s)\n    --- FAIL: TestA/sub (1s)\nFAIL\n");
        let expected = "failed: TestA, TestA/sub [a_test.go:3: timing failure in TestA/sub: \
                        stopped after 6s] [a_test.go:5: more]";
        assert_eq!(judge(false, &log), expected);
    }

    #[test]
    fn a_single_message_is_shown_once_and_shortened() {
        let message = "é".repeat(MESSAGE_CHARS_MAX);
        let log = format!("=== RUN   TestA\n    {message}rest\n--- FAIL: TestA (1s)\n");
        assert_eq!(judge(false, &log), format!("failed: TestA [{message}]"));
    }

    #[test]
    fn panics_and_hangs_are_final() {
        let log = format!("{LATE}PASS\npanic of a member: log: x\n");
        assert_eq!(judge(false, &log), "a member has panicked");
        for end in ["panic: x", "panic: test timed out after 15m0s", "signal: killed"] {
            assert_eq!(
                judge(false, &format!("{LATE}{end}\n")),
                "the tests did not run to their end"
            );
        }
    }

    #[test]
    fn any_other_skip_is_named_and_fails_ci() {
        let skip = |name| {
            let output = "    b_test.go:1: cannot run: no tmux\n    parallel.go:4: a cleanup";
            format!("=== RUN   {name}\n{output}\n--- SKIP: {name} (0s)\n")
        };
        let log = [LATE, &skip("TestB"), &skip("TestC")].concat();
        assert_eq!(skips(&log, false).unwrap(), [("no tmux", vec!["TestB", "TestC"])].into());
        assert!(skips(&log, true).is_err());
    }

    #[test]
    fn a_test_of_a_guarantee_never_runs_again() {
        let log = LATE.replace("TestA", "TestStress");
        assert_eq!(judge(true, &log), "TestStress tests a guarantee, and failed");
    }

    #[test]
    fn reruns_are_bounded() {
        let log = |count| -> String {
            (0..count).map(|n| format!("    a.go:1: timing failure in Test{n}: late\n")).collect()
        };
        assert!(verdict(true, &log(RERUN_TESTS_MAX)).is_ok());
        assert!(verdict(true, &log(RERUN_TESTS_MAX + 1)).is_err());
    }

    #[test]
    fn the_report_has_the_output_of_late_tests_and_the_crash() {
        let expected = "-- output of TestA/sub\n    a_test.go:3: timing failure in TestA/sub: \
                        stopped after 6s\n    a_test.go:5: more\n        and more\npanic: x\n";
        assert_eq!(report(&format!("{LATE}--- PASS: TestA (1s)\npanic: x\n")), expected);
    }

    #[test]
    fn the_report_ends_with_the_message_of_a_failed_test() {
        let logs = "        a line of a member's log\n".repeat(OUTPUT_LINES_MAX);
        let log = format!("=== RUN   TestA\n    a_test.go:3: wrong\n{logs}--- FAIL: TestA (1s)\n");
        let report = report(&log);
        assert!(report.lines().rev().take(SUMMARY_LINES_MAX).any(|line| line.ends_with(": wrong")));
    }

    #[test]
    fn a_failure_in_the_middle_of_a_long_corpus_is_shown() {
        let passing = "    s_test.go:9: transcript of line 1: get a (2ms)\n        a\n        \n";
        let passing = passing.repeat(OUTPUT_LINES_MAX);
        let failure = "    s_test.go:7: ctl.txt:80: del a\n        etcd: 1\n        ours: 0\n";
        let log = format!("=== RUN   TestA\n{passing}{failure}{passing}--- FAIL: TestA (1s)\n");
        let expected =
            format!("-- output of TestA\n{failure}-- TestA failed; its output begins:\n{failure}");
        assert_eq!(report(&log), expected);
    }

    #[test]
    fn the_harness_prints_these_marks() {
        let corpus = include_str!("../../../compat/ctl/etcdctl_test.go");
        assert!(corpus.contains(TRANSCRIPT_MARK.trim_start_matches([':', ' '])));
        let timing = include_str!("../../../compat/harness/timing.go");
        assert!(timing.contains(&format!("\"{}\"", TIMING_MARK.trim_start_matches([':', ' ']))));
        assert!(include_str!("../../../compat/harness/main.go").contains(PANIC_MARK));
        let need = include_str!("../../../compat/harness/need.go");
        assert_eq!(need.matches(&SKIP_MARK[2..]).count(), need.matches("t.Skip").count());
    }
}
