//! Runs a program, shows what it prints, and counts the tests that it reports.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use anyhow::{Context, Result, anyhow, ensure};

/// The number of log lines that are shown when a quiet program fails.
const TAIL_LINES_MAX: usize = 300;

/// The number of failed tests that an error names.
const NAMED_FAILURES_MAX: usize = 5;

/// The text after this marker in an output line is a result, which a proof repeats at its end.
const EVIDENCE: &str = "evidence: ";

/// The test results that cargo, Go and Node.js report.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) passed: usize,
    pub(crate) failed: usize,
    /// The names of failed tests. Only Go reports them.
    pub(crate) failures: Vec<String>,
    /// The names of skipped tests. Only Go reports them.
    pub(crate) skipped: Vec<String>,
    /// The evidence lines that the program printed.
    pub(crate) evidence: Vec<String>,
}

impl Counts {
    pub(crate) fn add(&mut self, other: &Counts) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.failures.extend(other.failures.iter().cloned());
        self.skipped.extend(other.skipped.iter().cloned());
        self.evidence.extend(other.evidence.iter().cloned());
    }

    /// Parses one line of output. Returns whether the line is shown even in quiet mode.
    fn take(&mut self, line: &str) -> bool {
        if let Some((_, evidence)) = line.split_once(EVIDENCE) {
            self.evidence.push(evidence.trim().to_owned());
            return true;
        }
        let line = line.trim_start();
        // Go succeeds if a build tag or a filter for subtests leaves nothing to run.
        if line.starts_with("ok ") && line.ends_with("[no tests to run]") {
            self.failed += 1;
        }
        if let Some(rest) = line.strip_prefix("test result: ") {
            let number = |what: &str| {
                rest.split([';', '.'])
                    .filter_map(|part| part.trim().strip_suffix(what))
                    .find_map(|number| number.trim().parse::<usize>().ok())
                    .unwrap_or(0)
            };
            self.passed += number("passed");
            self.failed += number("failed");
            return true;
        }
        // Node.js ends its report with totals, in the format TAP or in its own.
        let total = line.strip_prefix("# ").or(line.strip_prefix("ℹ "));
        if let Some((kind, number)) = total.and_then(|total| total.split_once(' ')) {
            match (kind, number.parse::<usize>()) {
                ("pass", Ok(number)) => self.passed += number,
                ("fail" | "cancelled", Ok(number)) => self.failed += number,
                _ => return false,
            }
            return true;
        }
        let Some(rest) = line.strip_prefix("--- ") else {
            return line.starts_with("ok ")
                || line.starts_with("FAIL")
                || line.starts_with("panic");
        };
        let (verdict, name) = rest.split_once(": ").unwrap_or((rest, ""));
        let name = name.split(' ').next().unwrap_or_default().to_owned();
        match verdict {
            "PASS" => self.passed += 1,
            "FAIL" => {
                self.failed += 1;
                self.failures.push(name);
            }
            "SKIP" => self.skipped.push(name),
            _ => return false,
        }
        verdict != "PASS"
    }
}

/// The cargo binary that runs this program, or else the one in `PATH`.
pub(crate) fn cargo() -> String {
    std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned())
}

/// A program with its arguments.
pub(crate) struct Job {
    program: String,
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
    /// If set, this file gets all output.
    log: Option<PathBuf>,
    /// Whether only results and evidence are printed.
    is_quiet: bool,
}

impl Job {
    pub(crate) fn new(program: &str, arguments: &[&str]) -> Job {
        let arguments = arguments.iter().map(|word| (*word).to_owned()).collect();
        let program = program.to_owned();
        Job { program, arguments, environment: Vec::new(), log: None, is_quiet: false }
    }

    /// A job that runs cargo.
    pub(crate) fn cargo(arguments: &[&str]) -> Job {
        Job::new(&cargo(), arguments)
    }

    pub(crate) fn args(mut self, arguments: Vec<String>) -> Job {
        self.arguments.extend(arguments);
        self
    }

    pub(crate) fn env(mut self, name: &str, value: &str) -> Job {
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }

    pub(crate) fn logged(self, log: &Path) -> Job {
        Job { log: Some(log.to_owned()), ..self }
    }

    pub(crate) fn quietly(self, log: &Path) -> Job {
        Job { is_quiet: true, ..self.logged(log) }
    }

    /// Makes the program use only the CPU time that other programs leave idle.
    pub(crate) fn at_lowest_priority(mut self) -> Job {
        let program = std::mem::replace(&mut self.program, "nice".to_owned());
        self.arguments = [vec!["-n".to_owned(), "19".to_owned(), program], self.arguments].concat();
        self
    }

    fn command(&self, directory: &Path) -> Command {
        let mut command = Command::new(&self.program);
        command.args(&self.arguments).current_dir(directory).stdin(Stdio::null());
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command
    }

    /// The job as a shell command line.
    pub(crate) fn shown(&self) -> String {
        let program = if self.program.ends_with("cargo") { "cargo" } else { &self.program };
        let mut words: Vec<String> =
            self.environment.iter().map(|(name, value)| format!("{name}={value}")).collect();
        words.push(program.to_owned());
        let needs_quotes = |word: &str| word.contains([' ', '(', '|', '*', '$']);
        let quote =
            |word: &String| if needs_quotes(word) { format!("'{word}'") } else { word.clone() };
        words.extend(self.arguments.iter().map(quote));
        words.join(" ")
    }

    /// Whether the program exists and exits successfully.
    pub(crate) fn is_possible(&self, directory: &Path) -> bool {
        let mut command = self.command(directory);
        command.stdout(Stdio::null()).stderr(Stdio::null());
        command.status().is_ok_and(|status| status.success())
    }

    /// Runs the program, and returns its standard output. Its errors are shown.
    pub(crate) fn output(&self, directory: &Path) -> Result<String> {
        let mut command = self.command(directory);
        let output = command.stderr(Stdio::inherit()).output().with_context(|| self.shown())?;
        ensure!(output.status.success(), "`{}`: {}", self.shown(), output.status);
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Starts the program with all of its output going to `log`.
    pub(crate) fn spawn(&self, directory: &Path, log: &File) -> Result<Child> {
        let mut command = self.command(directory);
        command.stdout(log.try_clone()?).stderr(log.try_clone()?);
        command.spawn().with_context(|| self.shown())
    }

    /// Runs the program, and fails unless it succeeds with no failed tests.
    pub(crate) fn run(&self, directory: &Path) -> Result<Counts> {
        let (status, counts) = self.run_to_any_end(directory)?;
        if status.success() && counts.failed == 0 {
            return Ok(counts);
        }
        if let Some(path) = self.log.as_ref().filter(|_| self.is_quiet) {
            let text = std::fs::read(path)?;
            let text = String::from_utf8_lossy(&text);
            let lines: Vec<&str> = text.lines().collect();
            let tail = &lines[lines.len().saturating_sub(TAIL_LINES_MAX)..];
            println!("{}", tail.join("\n"));
        }
        let names = counts.failures.iter().take(NAMED_FAILURES_MAX).map(|name| format!(", {name}"));
        let cause = anyhow!("{status}, {} tests failed{}", counts.failed, String::from_iter(names));
        Err(cause.context(format!("`{}`", self.shown())))
    }

    /// Runs a program whose tests are expected to fail and to print the reason as evidence.
    pub(crate) fn run_to_failure(&self, directory: &Path) -> Result<Counts> {
        let (status, counts) = self.run_to_any_end(directory)?;
        ensure!(
            !status.success() && counts.failed > 0,
            "`{}` was expected to fail, but passed",
            self.shown()
        );
        ensure!(
            !counts.evidence.is_empty(),
            "`{}` printed no evidence of its failure",
            self.shown()
        );
        // The text after a colon describes one failed case; the page needs only the total.
        let totals = counts.evidence.iter().filter_map(|line| line.split(": ").next());
        let evidence = totals.map(|total| format!("fails as expected: {total}"));
        Ok(Counts { passed: 1, evidence: evidence.collect(), ..Counts::default() })
    }

    /// Runs the program, and returns its exit status even if it failed.
    pub(crate) fn run_to_any_end(&self, directory: &Path) -> Result<(ExitStatus, Counts)> {
        let shown = self.shown();
        let mut command = self.command(directory);
        let create = |path: &PathBuf| File::create(path).context(path.display().to_string());
        let mut log = self.log.as_ref().map(create).transpose()?;
        let (output, input) = std::io::pipe()?;
        match &log {
            Some(file) if self.is_quiet => command.stderr(file.try_clone()?),
            Some(_) => command.stderr(input.try_clone()?),
            None => &mut command,
        };
        let mut child = command.stdout(input).spawn().context(shown)?;
        // The output ends only after this process has closed its end of the pipe too.
        drop(command);
        let mut counts = Counts::default();
        for line in BufReader::new(output).split(b'\n') {
            let line = String::from_utf8_lossy(&line?).into_owned();
            let wanted = counts.take(&line);
            // Without a buffer, the log is complete also if this process is killed.
            if let Some(log) = &mut log {
                log.write_all(format!("{line}\n").as_bytes())?;
            }
            if wanted || !self.is_quiet {
                println!("{line}");
            }
        }
        Ok((child.wait()?, counts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shown_command_can_be_pasted_into_a_shell() {
        let job = Job::new("go", &["test", "-run", "^(TestA|TestB)$", "."]).env("SEED", "1");
        assert_eq!(job.shown(), "SEED=1 go test -run '^(TestA|TestB)$' .");
    }

    #[test]
    fn a_failure_names_its_tests_and_leaves_both_streams_in_the_log() {
        let log = std::env::temp_dir().join(format!("xtask-job-{}.log", std::process::id()));
        let script = "echo why >&2; echo ' --- FAIL: TestA/seed-7 (1s)'; exit 1";
        let error = Job::new("sh", &["-c", script]).logged(&log).run(Path::new(".")).unwrap_err();
        assert_eq!(error.root_cause().to_string(), "exit status: 1, 1 tests failed, TestA/seed-7");
        assert_eq!(std::fs::read_to_string(&log).unwrap(), "why\n --- FAIL: TestA/seed-7 (1s)\n");
        std::fs::remove_file(log).unwrap();
    }

    #[test]
    fn tests_are_counted() {
        let mut counts = Counts::default();
        for line in [
            "test result: ok. 27 passed; 0 failed; 1 ignored; 0 measured; finished in 0.00s",
            "test result: FAILED. 3 passed; 2 failed; 0 ignored; 0 measured; finished in 1s",
            "--- PASS: TestA (0.00s)",
            "    --- FAIL: TestA/b (0.10s)",
            "--- SKIP: TestC (0.00s)",
            "    state_test.go:9: evidence: 12 crashes, seed 7",
            "# pass 5",
            "ℹ fail 1",
            "ℹ tests 6",
            "some text",
        ] {
            counts.take(line);
        }
        let expected = Counts {
            passed: 36,
            failed: 4,
            failures: vec!["TestA/b".to_owned()],
            skipped: vec!["TestC".to_owned()],
            evidence: vec!["12 crashes, seed 7".to_owned()],
        };
        assert_eq!(counts, expected);
    }
}
