//! `cargo xtask prove NAME`: runs a check that is too slow for CI, and records its result.
//!
//! *Invariants.* Every run except a trial replaces the proof's row in the [`table`], whether it
//! passed or failed. A run passes if each command has its expected result and skips no test. (Some
//! commands must fail, to show that a check can fail.) No run overwrites the logs of another.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::SystemTime;

use anyhow::{Context, Result, ensure};

use crate::go_tests;
use crate::job::{Counts, Job};

mod options;
mod proofs;
pub(crate) mod qualify;
mod table;

use options::Options;
use proofs::{DIST, Line, PROOFS};
use table::PAGE;

/// The folder with the output of every command.
const LOGS: &str = "target/proofs";

/// The text after this marker is a size that `harness.Scaled` has chosen, such as `kills: 100`.
const SIZE: &str = "scaled size: ";

/// The folder into which `compat/cmd/kubernetes` builds Kubernetes' servers.
const KUBERNETES: &str = "compat/bin/kubernetes/bin";

/// The variables in which the tests, the scripts and envtest expect the binary.
const BINARY_VARIABLES: [&str; 3] = ["QUORATE_BIN", "QUORATE", "TEST_ASSET_ETCD"];

/// Runs the proof that the words name; without a name, lists the proofs.
pub(crate) fn run(root: &Path, words: &[&str]) -> Result<()> {
    let [name, flags @ ..] = words else {
        for proof in PROOFS {
            println!("{:18} {}", proof.name, proof.claim);
        }
        return Ok(());
    };
    let proof = PROOFS
        .iter()
        .find(|proof| proof.name == *name)
        .with_context(|| format!("unknown proof `{name}`; `cargo xtask prove` lists them"))?;
    let options = Options::parse(flags)?;
    let commit = commit(root)?;
    let logs =
        root.join(format!("{LOGS}/{name}-{}", SystemTime::UNIX_EPOCH.elapsed()?.as_millis()));
    let outcome = run_commands(root, proof.commands, &options, &logs);
    println!("the output is in {}", logs.display());
    if !options.is_trial() {
        let mut sizes = sizes(proof.commands, &options);
        sizes.extend(logged_sizes(&logs)?);
        let row = table::Row {
            name,
            flags,
            sizes,
            passed_tests: (outcome.as_ref().map(|counts| counts.passed))
                .map_err(|error| error.root_cause().to_string()),
            commit,
        };
        row.write(root)?;
        println!("recorded the result in {PAGE}");
    }
    println!("\n{}\nthe check passed", outcome?.evidence.join("\n"));
    Ok(())
}

fn run_commands(root: &Path, commands: &[Line], options: &Options, logs: &Path) -> Result<Counts> {
    std::fs::create_dir_all(logs)?;
    let mut counts = Counts::default();
    let dist = (options.is_dist && commands.iter().any(Line::builds_release)).then_some(&DIST);
    let lines = dist
        .into_iter()
        .chain(commands)
        .filter(|line| !(options.is_built && line.builds_the_binary()));
    for (number, line) in (1..).zip(lines) {
        let job = job(root, line, options)?.logged(&logs.join(format!("{number}.log")));
        let folder = root.join(line.folder);
        println!("{}$ {}", line.folder, job.shown());
        counts.add(&if line.fails { job.run_to_failure(&folder)? } else { job.run(&folder)? });
    }
    ensure!(counts.skipped.is_empty(), "skipped: {}", counts.skipped.join(", "));
    Ok(counts)
}

fn job(root: &Path, line: &Line, options: &Options) -> Result<Job> {
    let (program, words) = line.words.split_first().context("a command of the proof is empty")?;
    let mut job = if *program == "cargo" { Job::cargo(&[]) } else { Job::new(program, &[]) };
    job = job.args(words.iter().map(|word| options.argument(word)).collect());
    if let Some(pattern) = line.go_pattern() {
        // Run one package at a time, so that no other test disturbs a measurement.
        job = job.args(vec!["-p=1".to_owned()]).args(go_tests::packages(
            root,
            pattern,
            line.has_tags(),
        )?);
    }
    if line.folder == "compat" && !options.is_trial() {
        job = job.env("COMPAT_FULL", "1");
    }
    for (variable, value) in line.environment {
        job = job.env(variable, &options.setting(value));
    }
    if options.is_dist {
        let binary = root.join("target/dist/quorate");
        for variable in BINARY_VARIABLES {
            job = job.env(variable, &binary.to_string_lossy());
        }
    }
    if line.needs_kubernetes {
        let path = format!("{}:{}", root.join(KUBERNETES).display(), std::env::var("PATH")?);
        job = job.env("PATH", &path);
    }
    if line.needs_last_release {
        job = job.env("COMPAT_BEFORE", &qualify::last_release(root)?.to_string_lossy());
    }
    Ok(job)
}

/// Describes the numbers that set the size of a run, each by its variable or flag: `seeds: 100`.
fn sizes(commands: &[Line], options: &Options) -> Vec<String> {
    let mut sizes = Vec::new();
    for line in commands {
        let arguments = line.words.windows(2).map(|pair| (pair[0], pair[1]));
        let variables = line.environment.iter().copied().filter(|it| it.0 != "COMPAT_SCALE");
        for (name, value) in variables.chain(arguments) {
            let name = name.trim_start_matches("COMPAT_").trim_start_matches('-');
            let name = name.to_lowercase().replace('_', " ");
            let size = options.number(value).map(|number| format!("{name}: {number}"));
            sizes.extend(size.filter(|size| !sizes.contains(size)));
        }
    }
    sizes
}

/// The sizes that the Go tests have reported, also if they failed afterwards.
fn logged_sizes(logs: &Path) -> Result<BTreeSet<String>> {
    let mut sizes = BTreeSet::new();
    for log in std::fs::read_dir(logs)? {
        // `Job` writes these logs as valid UTF-8.
        let text = std::fs::read_to_string(log?.path())?;
        sizes.extend(text.lines().filter_map(|line| Some(line.split_once(SIZE)?.1.to_owned())));
    }
    Ok(sizes)
}

fn git(root: &Path, words: &[&str]) -> Result<String> {
    Job::new("git", words).output(root).context("run this in a clone with the whole history")
}

/// Whether any tracked file other than the evidence differs from the last commit.
pub(crate) fn has_changes(root: &Path) -> Result<bool> {
    let status = ["status", "--porcelain", "--untracked-files=no", &format!(":!{PAGE}")];
    Ok(!git(root, &status)?.is_empty())
}

fn commit(root: &Path) -> Result<String> {
    let note = if has_changes(root)? { " with changes" } else { "" };
    Ok(format!("`{}`{note}", git(root, &["rev-parse", "--short=8", "HEAD"])?.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_go_tests_of_all_proofs_exist() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let lines = PROOFS.iter().flat_map(|proof| proof.commands);
        let patterns = lines.filter_map(|line| Some((line.go_pattern()?, line.has_tags())));
        for (pattern, has_tags) in patterns.chain([(crate::upstream::TESTS, false)]) {
            go_tests::packages(&root, pattern, has_tags).unwrap();
        }
    }

    #[test]
    fn the_sizes_are_those_of_the_run() {
        let line = Line {
            folder: ".",
            environment: &[
                ("CRASH_SEEDS", "50/2"),
                ("COMPAT_SCALE", "100/0"),
                ("COMPAT_MIX", "QQE,6QQ/QQQ"),
            ],
            words: &["sim", "--seeds", "SEED+2000/40", "-j", "2"],
            fails: false,
            needs_kubernetes: false,
            needs_last_release: false,
        };
        let options = Options::parse(&["--percent", "10"]).unwrap();
        assert_eq!(sizes(&[line], &options), ["crash seeds: 5", "seeds: 200"]);
    }

    #[test]
    fn a_failed_run_keeps_the_sizes_of_its_go_tests() {
        let logs = std::env::temp_dir().join(format!("xtask-prove-{}", std::process::id()));
        let line = |words| Line {
            folder: ".",
            environment: &[],
            words,
            fails: false,
            needs_kubernetes: false,
            needs_last_release: false,
        };
        let commands = [
            line(&["echo", "    a_test.go:9: scaled size: kills: 100"]),
            line(&["sh", "-c", r"printf '\377 scaled size: keys: 5\n'; exit 1"]),
        ];
        let options = Options::parse(&[]).unwrap();
        assert!(run_commands(Path::new("."), &commands, &options, &logs).is_err());
        assert_eq!(Vec::from_iter(logged_sizes(&logs).unwrap()), ["keys: 5", "kills: 100"]);
        std::fs::remove_dir_all(logs).unwrap();
    }

    #[test]
    fn the_check_for_macos_names_the_locked_tls_library() {
        let lock = include_str!("../../Cargo.lock");
        let (_, rest) = lock.split_once("name = \"aws-lc-sys\"\nversion = \"").unwrap();
        let links = format!("aws_lc_{}]", rest.split_once('"').unwrap().0.replace('.', "_"));
        assert!(include_str!("../../.cargo/macos.toml").contains(&links), "it must name {links}");
    }

    #[test]
    fn names_are_unique() {
        let names: BTreeSet<_> = PROOFS.iter().map(|proof| proof.name).collect();
        assert_eq!(names.len(), PROOFS.len());
    }
}
