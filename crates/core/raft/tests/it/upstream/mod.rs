//! Runs the test scripts of go.etcd.io/raft, read from its Go module, against this crate. The
//! output must match every expected line, except for that library's log messages.
//!
//! There is no exception list: every command of every script applies.

mod describe;
mod env;
mod file;
mod majorities;
mod ready;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use file::Directive;

/// The directory of the Go module: `RAFT_SCRIPTS`, or where the Go tool has downloaded it. `None`
/// if Go is not installed.
fn module() -> Option<PathBuf> {
    if let Some(dir) = std::env::var_os("RAFT_SCRIPTS") {
        return Some(dir.into());
    }
    let compat = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../compat");
    let mut go = Command::new("go");
    go.args(["mod", "download", "-json", "go.etcd.io/raft/v3"]).current_dir(compat);
    let output = match go.output() {
        Ok(output) => output,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return None,
        Err(error) => panic!("go mod download: {error}"),
    };
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "go mod download: {error}");
    let output = String::from_utf8(output.stdout).unwrap();
    let dir = output.lines().find_map(|line| line.trim().strip_prefix("\"Dir\": \""));
    let dir = dir.unwrap_or_else(|| panic!("go mod download names no folder: {output}"));
    Some(dir.trim_end_matches([',', '"']).into())
}

/// The scripts in `folder` of the module, which must be at least `count`. `None` without Go.
fn scripts(folder: &str, count: usize) -> Option<Vec<PathBuf>> {
    let Some(module) = module() else {
        println!("skipped: the scripts of go.etcd.io/raft/v3 need the Go tool or RAFT_SCRIPTS");
        return None;
    };
    let dir = module.join(folder);
    let entries = std::fs::read_dir(&dir).unwrap_or_else(|e| panic!("{}: {e}", dir.display()));
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "txt"));
    paths.sort();
    assert!(paths.len() >= count, "{}: only {} scripts", dir.display(), paths.len());
    Some(paths)
}

/// Whether the line is a log message of go.etcd.io/raft.
fn is_log(line: &str) -> bool {
    let levels = ["DEBUG ", "INFO ", "WARN ", "ERROR ", "FATAL "];
    levels.iter().any(|level| line.trim_start().starts_with(level))
}

/// The lines to compare, which excludes log messages. A command without output prints `ok`.
fn significant(text: &str) -> Vec<&str> {
    let mut lines: Vec<&str> =
        text.lines().map(str::trim_end).filter(|line| !line.is_empty() && !is_log(line)).collect();
    if lines.is_empty() {
        lines.push("ok");
    }
    lines
}

/// The results of running one script.
#[derive(Default)]
struct Seen {
    /// Each command's expected and actual output.
    outputs: Vec<(String, String)>,
    /// A report of every command whose output differs from the expected output.
    differences: String,
}

fn run(path: &Path, execute: impl FnMut(&Directive) -> String) -> Seen {
    run_changed(path, |_| {}, execute)
}

fn run_changed(
    path: &Path,
    change: impl Fn(&mut Directive),
    mut execute: impl FnMut(&Directive) -> String,
) -> Seen {
    let mut seen = Seen::default();
    for mut directive in file::read(path) {
        change(&mut directive);
        let actual = execute(&directive);
        if significant(&directive.expected) != significant(&actual) {
            let (at, line) = (&directive.position, &directive.line);
            let (expected, actual) =
                (significant(&directive.expected).join("\n"), significant(&actual).join("\n"));
            let _ = write!(
                seen.differences,
                "{at}: {line}\n--- expected\n{expected}\n--- actual\n{actual}\n\n"
            );
        }
        seen.outputs.push((directive.expected, actual));
    }
    seen
}

/// Runs every script of `folder`; fails with all differences of the first script that has any.
fn check<E: FnMut(&Directive) -> String>(
    folder: &str,
    count: usize,
    executor: impl Fn() -> E,
) -> Option<Vec<Seen>> {
    let runs = scripts(folder, count)?.into_iter().map(|path| {
        let seen = run(&path, executor());
        assert!(seen.differences.is_empty(), "{}", seen.differences);
        println!("{}: {} commands", path.display(), seen.outputs.len());
        seen
    });
    Some(runs.collect())
}

#[test]
fn interactions() {
    let runs = check("testdata", 28, || {
        let mut env = env::Env::default();
        move |directive: &Directive| env.handle(directive)
    });
    let Some(runs) = runs else { return };
    // Check that the comparison can fail: changing or removing any line must be noticed.
    let mut lines = 0;
    for (expected, actual) in runs.iter().flat_map(|seen| &seen.outputs) {
        let expected: Vec<&str> = expected.lines().collect();
        for at in (0..expected.len()).filter(|&at| !is_log(expected[at])) {
            let altered = format!("{}!", expected[at]);
            let with = |line: &str| {
                let mut changed = expected.clone();
                changed[at] = line;
                changed.join("\n")
            };
            assert_ne!(significant(&with(&altered)), significant(actual), "{}", expected[at]);
            if expected[at] != "ok" {
                assert_ne!(significant(&with("")), significant(actual), "{}", expected[at]);
            }
            lines += 1;
        }
    }
    assert!(lines > 1_500, "only {lines} lines were compared");
}

/// Runs one script with `change` applied to each command, and expects the given difference.
fn check_fails(name: &str, change: impl Fn(&mut Directive), difference: &str) {
    let Some(paths) = scripts("testdata", 28) else { return };
    let path = paths.iter().find(|path| path.ends_with(name)).unwrap();
    let mut env = env::Env::default();
    let seen = run_changed(path, change, |directive| env.handle(directive));
    assert!(seen.differences.contains(difference), "{}", seen.differences);
}

#[test]
fn an_altered_expectation_is_noticed() {
    let change = |directive: &mut Directive| {
        directive.expected = directive.expected.replace("(Hint: 18)", "(Hint: 17)");
    };
    check_fails(
        "probe_and_replicate.txt",
        change,
        "5->1 MsgAppResp Term:8 Log:6/20 Rejected (Hint: 17)",
    );
}

#[test]
fn another_behaviour_is_noticed() {
    let change = |directive: &mut Directive| {
        for argument in &mut directive.arguments {
            if argument.key == "inflight" {
                argument.values = vec!["2".to_owned()];
            }
        }
    };
    check_fails("replicate_pause.txt", change, "paused inflight=2[full]");
}

#[test]
fn quorums() {
    check("quorum/testdata", 4, || majorities::handle);
}

#[test]
fn configuration_changes() {
    check("confchange/testdata", 9, || {
        let mut changer = majorities::Changer::default();
        move |directive: &Directive| changer.handle(directive)
    });
}
