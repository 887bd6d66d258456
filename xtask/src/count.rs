//! `cargo xtask count`: compares the instruction counts of hot paths with the recorded counts.
//!
//! ```text
//!  crates/serving/member/examples/count ─► callgrind ─► counts per call ─► xtask/instructions.txt
//! ```
//!
//! Timings vary between runs, especially on a busy machine. Instruction counts are reproducible, so
//! a rise of a few percent means that the code has changed.
//!
//! *Absent.* Waiting, cache misses and system calls, which instruction counts do not show. The
//! tests in `compat/performance` measure those.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::job::Job;

/// The file with the recorded counts.
const FILE: &str = "xtask/instructions.txt";
/// Makes callgrind count only the function `counted` and its callees.
const COUNTED: &str = "--toggle-collect=count::counted*";
/// A rise of this many percent fails the check.
const RISE_MAX: u64 = 5;

/// The instructions per operation for each hot path.
type Counts = BTreeMap<String, u64>;

/// Returns the reason why the counts cannot be compared on this machine, if there is one.
pub(crate) fn obstacle(root: &Path) -> Result<Option<&'static str>> {
    if !Job::new("valgrind", &["--version"]).is_possible(root) {
        return Ok(Some("valgrind is missing"));
    }
    let is_of_here = stored(root)?.contains(std::env::consts::ARCH);
    Ok((!is_of_here).then_some("the recorded counts are for another CPU architecture"))
}

fn stored(root: &Path) -> Result<String> {
    std::fs::read_to_string(root.join(FILE)).context(FILE)
}

/// Counts the instructions, and compares them with the recorded counts.
pub(crate) fn run(root: &Path) -> Result<()> {
    if let Some(obstacle) = obstacle(root)? {
        bail!("{obstacle}");
    }
    let text = stored(root)?;
    let (lines, failures) = compare(&read(&text)?, &count(root)?);
    print!("{lines}");
    if !text.contains(&compiler(root)?) {
        println!("{FILE} was recorded with another compiler, which may explain differences");
    }
    ensure!(
        failures.is_empty(),
        "{}; if that is intended, `cargo xtask count --write` updates {FILE}",
        failures.join(", ")
    );
    Ok(())
}

/// Counts the instructions, and records the new counts.
pub(crate) fn renew(root: &Path) -> Result<()> {
    let counts = count(root)?;
    std::fs::write(root.join(FILE), written(&counts, &compiler(root)?)).context(FILE)?;
    counts.iter().for_each(|(name, count)| println!("{name:22} {count:>9}"));
    println!("{FILE} was updated");
    Ok(())
}

/// Returns the compiler version and the host target.
fn compiler(root: &Path) -> Result<String> {
    let output = Command::new("rustc").arg("-vV").current_dir(root).output()?;
    let text = String::from_utf8(output.stdout)?;
    let line = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
    let (release, host) = (line("release: "), line("host: "));
    Ok(format!(
        "rustc {}, {}",
        release.context("rustc printed no release")?,
        host.context("rustc printed no host")?
    ))
}

/// The job that builds the counted program.
pub(crate) fn build() -> Job {
    // Include the `quorate` package, so that cargo reuses the dependencies of the release build.
    Job::cargo(&["build", "--release", "-p", "quorate", "-p", "member", "--example", "count"])
}

fn count(root: &Path) -> Result<Counts> {
    build().run(root)?;
    let program = root.join("target/release/examples/count");
    let output = Command::new(&program).output().context("cannot run the count example")?;
    let names = String::from_utf8(output.stdout)?;
    names.lines().map(|name| Ok((name.to_owned(), count_path(&program, name)?))).collect()
}

fn count_path(program: &Path, name: &str) -> Result<u64> {
    let output = Command::new("valgrind")
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null", "--collect-atstart=no"])
        .arg(COUNTED)
        .arg(program)
        .arg(name)
        .output()?;
    let log = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{name}: {log}");
    let operations: u64 = String::from_utf8(output.stdout)?.trim().parse()?;
    let collected = log.lines().find_map(|line| line.split_once("Collected : "));
    let instructions: u64 = collected.context("valgrind printed no count")?.1.trim().parse()?;
    let each = instructions / operations;
    ensure!(each > 0, "{name}: nothing was counted; `{COUNTED}` must match the counted function");
    Ok(each)
}

fn written(counts: &Counts, compiler: &str) -> String {
    let mut text = format!(
        "# Instructions per operation for the hot paths in crates/serving/member/examples/count.\n\
         # `cargo xtask count` fails when one rises by {RISE_MAX} % or more. If that is intended,\n\
         # or the compiler has changed, `cargo xtask count --write` updates this file.\n\
         # Counted with {compiler}.\n"
    );
    for (name, count) in counts {
        let _ = writeln!(text, "{name} {count}");
    }
    text
}

fn read(text: &str) -> Result<Counts> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let counts: Counts = lines
        .map(|line| {
            let (name, count) = line.split_once(' ').with_context(|| format!("{FILE}: {line}"))?;
            Ok((name.to_owned(), count.parse()?))
        })
        .collect::<Result<_>>()?;
    if counts.is_empty() {
        bail!("{FILE} has no counts");
    }
    Ok(counts)
}

/// Returns a report with one line per hot path, and the list of failures.
fn compare(before: &Counts, now: &Counts) -> (String, Vec<String>) {
    let (mut lines, mut failures) = (String::new(), Vec::new());
    for (name, &count) in now {
        let Some(&old) = before.get(name) else {
            failures.push(format!("{name} is not in {FILE}"));
            continue;
        };
        let change = (count as f64 / old as f64 - 1.0) * 100.0;
        let _ = writeln!(lines, "{name:22} {count:>9} {change:>+7.1} %");
        if count * 100 >= old * (100 + RISE_MAX) {
            failures.push(format!("{name} takes {change:.1} % more instructions"));
        }
    }
    let gone = before.keys().filter(|name| !now.contains_key(*name));
    failures.extend(gone.map(|name| format!("{name} is no longer counted")));
    (lines, failures)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(of: &[(&str, u64)]) -> Counts {
        of.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect()
    }

    #[test]
    fn a_rise_fails_and_a_fall_does_not() {
        let before = counts(&[("a", 1_000), ("b", 1_000), ("c", 1_000), ("gone", 1)]);
        let now = counts(&[("a", 1_049), ("b", 1_050), ("c", 500), ("new", 1)]);
        let (lines, failures) = compare(&before, &now);
        let expected = [
            "b takes 5.0 % more instructions",
            "new is not in xtask/instructions.txt",
            "gone is no longer counted",
        ];
        assert_eq!(failures, expected);
        assert!(lines.contains("-50.0 %"), "{lines}");
        assert!(compare(&before, &before).1.is_empty());
    }

    #[test]
    fn the_file_is_read_as_it_was_written() {
        let counts = counts(&[("a", 7), ("b-1", 12_345)]);
        assert_eq!(read(&written(&counts, "rustc 1")).expect("readable"), counts);
        assert!(read("# nothing\n").is_err());
    }
}
