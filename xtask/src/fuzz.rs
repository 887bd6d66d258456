//! `cargo xtask fuzz SECONDS [TARGET...]`: coverage-guided fuzzing of a member's sockets.
//!
//! The targets run side by side, each in a network namespace of its own. The corpus, the log and
//! any finding of a target stay in `target/fuzz/TARGET/`, and the next run continues from them.
//!
//! *Contract.* `crates/testing/fuzz-sockets/README.md`.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::job::{Counts, Job};
use crate::test_build;

const TARGETS: [&str; 4] = ["grpc", "gateway", "v2", "peer"];

const CARGO_FUZZ: &str = "cargo-fuzz@0.13.2";

const LIBFUZZER_FLAGS: [&str; 6] = [
    // Templates expand to megabytes, so the inputs themselves can stay shorter.
    "-max_len=65536",
    // Longer than the target's own response timeout, which has a more useful message.
    "-timeout=120",
    "-rss_limit_mb=4096",
    // Otherwise the largest inputs would take nearly all of the time.
    "-entropic_scale_per_exec_time=1",
    "-report_slow_units=120",
    "-print_final_stats=1",
];

/// Builds the targets, and runs the named targets (or all) for `seconds`.
pub(crate) fn run(root: &Path, seconds: &str, names: &[&str]) -> Result<()> {
    let seconds: std::num::NonZeroU32 =
        seconds.parse().context("SECONDS must be a positive number")?;
    let names = if names.is_empty() { &TARGETS } else { names };
    ensure!(
        names.iter().all(|name| TARGETS.contains(name)),
        "unknown target; expected one of {TARGETS:?}"
    );
    build(root)?;
    let mut children = Vec::new();
    for name in names {
        children.push(start(root, name, seconds.get()));
    }
    let mut passed = 0;
    println!("evidence: | target | seconds | executions | edges, seeds | edges, end | corpus |");
    println!("evidence: |---|---|---|---|---|---|");
    for (name, child) in names.iter().zip(children) {
        match child.and_then(|child| finish(root, name, child)) {
            Ok(row) => {
                println!("evidence: | {name} | {row} |");
                passed += 1;
            }
            Err(error) => println!("{name}: {error:#}"),
        }
    }
    println!("test result: {passed} passed; {} failed", names.len() - passed);
    ensure!(passed == names.len(), "a fuzz target has failed");
    Ok(())
}

/// Runs the short CI version: replays the seeds and mutations of them on the test build.
pub(crate) fn replay(root: &Path) -> Result<Counts> {
    test_build::cargo(root, "build", &["--example", "replay"])?.run(root)?;
    let isolated = root.join("crates/testing/fuzz-sockets/isolated");
    Job::new(
        &isolated.to_string_lossy(),
        &[&test_build::examples(root).join("replay").to_string_lossy()],
    )
    .run(root)?;
    Ok(Counts { passed: TARGETS.len(), ..Counts::default() })
}

/// Whether this user may create a network namespace here.
pub(crate) fn can_isolate(root: &Path) -> bool {
    Job::new(&root.join("crates/testing/fuzz-sockets/isolated").to_string_lossy(), &["true"])
        .is_possible(root)
}

fn build(root: &Path) -> Result<()> {
    Job::cargo(&["install", "--locked", "--debug", "--root", "target/tools", CARGO_FUZZ])
        .run(root)?;
    // Sanitizers need a nightly compiler, and have little to find in code without `unsafe`.
    let words = "fuzz build --fuzz-dir crates/testing/fuzz-sockets \
                 --target-dir target/fuzz --sanitizer none \
                 --features libfuzzer --codegen-units 4";
    let program = root.join("target/tools/bin/cargo-fuzz");
    Job::new(&program.to_string_lossy(), &Vec::from_iter(words.split(' ')))
        // libFuzzer aborts on any panic, so landing pads would only slow down the build.
        .env("CARGO_PROFILE_RELEASE_PANIC", "abort")
        .run(root)?;
    Ok(())
}

fn start(root: &Path, name: &str, seconds: u32) -> Result<Child> {
    let read = |path: String| {
        fs::read_to_string(root.join("crates/testing/fuzz-sockets").join(&path)).context(path)
    };
    let directory = root.join("target/fuzz").join(name);
    fs::create_dir_all(directory.join("corpus"))?;
    let seeds = read(format!("seeds/{name}.txt"))?;
    for (index, seed) in seeds.lines().enumerate() {
        if !seed.is_empty() && !seed.starts_with('#') {
            fs::write(directory.join(format!("corpus/line-{}", index + 1)), seed)?;
        }
    }
    let words = ["common", name].map(|name| read(format!("dictionaries/{name}.dict")));
    fs::write(directory.join("words.dict"), words.into_iter().collect::<Result<String>>()?)?;
    let host = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    let log = File::create(directory.join("log"))?;
    let child = Command::new(root.join("crates/testing/fuzz-sockets/isolated"))
        .arg("nice")
        .arg(root.join(format!("target/fuzz/{host}/release/fuzz-{name}")))
        .args(LIBFUZZER_FLAGS)
        .arg(format!("-max_total_time={seconds}"))
        .arg(format!("-seed={}", std::env::var("FUZZ_SEED").as_deref().unwrap_or("0")))
        .args(["-dict=words.dict", "corpus"])
        .env("RUST_BACKTRACE", "1")
        .current_dir(directory)
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()?;
    Ok(child)
}

/// Waits for a target, and returns its figures.
fn finish(root: &Path, name: &str, mut child: Child) -> Result<String> {
    let status = child.wait()?;
    let path = root.join("target/fuzz").join(name).join("log");
    ensure!(status.success(), "{status}; see {}", path.display());
    figures(&String::from_utf8_lossy(&fs::read(path)?)).context("libFuzzer printed no figures")
}

/// Parses the seconds, executions, initial and final edge coverage, and corpus size from a log.
fn figures(log: &str) -> Option<String> {
    let word_after = |line_mark: &str, label: &str| {
        let line = log.lines().find(|line| line.contains(line_mark))?;
        line.split_once(label)?.1.split([' ', '/']).find(|word| !word.is_empty())
    };
    let figures = [
        word_after(" runs in ", " runs in ")?,
        word_after(" runs in ", "Done ")?,
        word_after("\tINITED ", "cov:")?,
        word_after("\tDONE ", "cov:")?,
        word_after("\tDONE ", "corp:")?,
    ];
    Some(figures.join(" | "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_come_from_a_complete_log() {
        let start = "#41\tINITED cov: 900 ft: 2000 corp: 40/9Kb exec/s: 41 rss: 90Mb\n";
        let end = "#5000\tDONE   cov: 1200 ft: 4000 corp: 310/80Kb lim: 600 exec/s: 5 rss: 99Mb\n\
                   Done 5000 runs in 901 second(s)\n";
        let row = figures(&format!("{start}{end}"));
        assert_eq!(row.as_deref(), Some("901 | 5000 | 900 | 1200 | 310"));
        assert_eq!(figures(start), None);
    }
}
