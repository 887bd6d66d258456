//! `cargo xtask prove NAME [SEED] [--small] [--built]`: runs a full-size check that is too slow for
//! CI, and writes a page with its results.
//!
//! *Invariants.* `docs/evidence/NAME.md` is written only after a full-size run in which every
//! command had its expected result. (Some commands must fail, to show that a check can fail.) The
//! proofs in [`ALWAYS_RECORDED`] also write it when their tests fail, and the page then says so.
//! The page names the commit, the seed and the commands, so that the run can be repeated. The
//! results are the lines that the commands print with `evidence: `, condensed by [`results`].

use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};

use crate::job::{Counts, Job};
use crate::{bench, go_tests};

mod curves;
mod proofs;
mod results;

use proofs::{PROOFS, Proof};

const SEED: &str = "1";

/// Settings that the caller's environment overrides. The page shows the value that was used.
const ADJUSTABLE: [&str; 2] = ["COMPAT_SOAK_MINUTES", "COMPAT_STRESS_EPISODES"];

/// Statistical comparisons, for which a record of only the passing runs would mislead.
const ALWAYS_RECORDED: [&str; 1] = ["stress"];

/// The directory in which the commands of a proof may leave plots for its page.
const PLOTS: &str = "target/plots";

/// Runs the proof of that name and writes its page; without a name, lists the proofs.
pub(crate) fn run(root: &Path, words: &[&str]) -> Result<()> {
    let (small, is_built) = (words.contains(&"--small"), words.contains(&"--built"));
    let words: Vec<&str> =
        words.iter().copied().filter(|word| !["--small", "--built"].contains(word)).collect();
    let (name, seed) = match words.as_slice() {
        [] => {
            for proof in PROOFS {
                println!("{:16} {}", proof.name, proof.claim);
            }
            return Ok(());
        }
        [name] => (*name, SEED),
        [name, seed] => (*name, *seed),
        _ => bail!("usage: cargo xtask prove [NAME [SEED]] [--small] [--built]"),
    };
    let proof = PROOFS
        .iter()
        .find(|proof| proof.name == name)
        .with_context(|| format!("unknown proof `{name}`; `cargo xtask prove` lists them"))?;
    let start = Instant::now();
    let plot = root.join(bench::PLOT);
    if plot.exists() {
        std::fs::remove_file(&plot)?;
    }
    if root.join(PLOTS).exists() {
        std::fs::remove_dir_all(root.join(PLOTS))?;
    }
    let mut counts = Counts::default();
    let mut shown = Vec::new();
    for line in proof.commands {
        if is_built && line.builds_the_binary() {
            shown.push(format!("# skipped by --built: {}", line.words.join(" ")));
            continue;
        }
        let sized = line.words.iter().map(|word| size(word, small));
        let mut sized =
            Vec::from_iter(sized.map(|word| seeds(word, seed).unwrap_or(word.to_owned())));
        if let Some(pattern) = line.go_pattern() {
            // Run one package at a time, so that no other test disturbs a measurement.
            sized.push("-p=1".to_owned());
            sized.extend(go_tests::packages(root, pattern)?);
        }
        let sized = Vec::from_iter(sized.iter().map(String::as_str));
        let mut job = match sized.as_slice() {
            ["cargo", words @ ..] => Job::cargo(words),
            [program, words @ ..] => Job::new(program, words),
            [] => bail!("a command of the proof is empty"),
        };
        for (variable, value) in line.environment {
            let chosen = std::env::var(variable).ok().filter(|_| ADJUSTABLE.contains(variable));
            job = job.env(variable, chosen.as_deref().unwrap_or(setting(value, seed, small)));
        }
        if line.folder == "compat" && !small {
            job = job.env("COMPAT_FULL", "1");
        }
        let not = if line.fails { "! " } else { "" };
        shown.push(match line.folder {
            "." => format!("{not}{}", job.shown()),
            folder => format!("(cd {folder} && {not}{})", job.shown()),
        });
        println!("$ {}", shown[shown.len() - 1]);
        let folder = root.join(line.folder);
        counts.add(&if line.fails {
            job.run_to_failure(&folder)?
        } else if ALWAYS_RECORDED.contains(&name) && !small {
            run_for_evidence(&job, &folder)?
        } else {
            job.run(&folder)?
        });
    }
    ensure!(counts.skipped.is_empty(), "skipped: {}", counts.skipped.join(", "));
    if small {
        println!("{}", counts.evidence.join("\n"));
        println!("the trial passed; a trial writes no page");
        return Ok(());
    }
    let took = start.elapsed().as_secs();
    std::fs::create_dir_all(root.join("docs/evidence"))?;
    if plot.exists() {
        std::fs::copy(&plot, root.join("docs/evidence").join(format!("{name}.svg")))?;
        counts.evidence.push(format!("![ratios]({name}.svg)"));
    }
    if let Some(picture) = curves::draw(&counts.evidence) {
        let name = format!("{name}-sizes.svg");
        std::fs::write(root.join("docs/evidence").join(&name), picture)?;
        counts.evidence.push(format!("![cost by size]({name})"));
    }
    counts.evidence.extend(publish_plots(root, name)?);
    let page = page(proof, seed, &commit(root)?, &shown, &counts, took);
    let path = root.join("docs/evidence").join(format!("{name}.md"));
    std::fs::write(&path, page).with_context(|| path.display().to_string())?;
    ensure!(counts.failed == 0, "the check failed; wrote docs/evidence/{name}.md");
    println!("the check passed; wrote docs/evidence/{name}.md");
    Ok(())
}

/// Runs a job, and counts its failure instead of returning an error, unless it printed no evidence.
fn run_for_evidence(job: &Job, folder: &Path) -> Result<Counts> {
    let (status, mut counts) = job.run_to_any_end(folder)?;
    if !status.success() {
        ensure!(!counts.evidence.is_empty(), "`{}`: {status}", job.shown());
        // A panic in a member's log fails the program without failing a test.
        counts.failed = counts.failed.max(1);
    }
    Ok(counts)
}

/// Copies the files in [`PLOTS`] next to a proof's page, and returns their Markdown image links.
fn publish_plots(root: &Path, proof: &str) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    if !root.join(PLOTS).exists() {
        return Ok(lines);
    }
    for entry in std::fs::read_dir(root.join(PLOTS))? {
        let path = entry?.path();
        let subject = path.file_stem().unwrap_or_default().to_string_lossy();
        let name = format!("{proof}-{subject}.svg");
        std::fs::copy(&path, root.join("docs/evidence").join(&name))?;
        lines.push(format!("![{subject}]({name})"));
    }
    lines.sort();
    Ok(lines)
}

/// Picks the full or the trial size from an argument such as `200/4`.
fn size(word: &str, small: bool) -> &str {
    let is_sized = word.starts_with(|first: char| first.is_ascii_digit());
    if is_sized { setting(word, "", small) } else { word }
}

/// Moves a range of seeds such as `1..201`, so that it begins at `seed`.
fn seeds(word: &str, seed: &str) -> Option<String> {
    let count = word.strip_prefix("1..")?.parse::<u64>().ok()?.checked_sub(1)?;
    Some(format!("{seed}..{}", seed.parse::<u64>().ok()?.checked_add(count)?))
}

/// Resolves a setting: `SEED` becomes the seed, and `FULL/TRIAL` becomes one of the two sizes.
fn setting<'a>(value: &'a str, seed: &'a str, small: bool) -> &'a str {
    match value.split_once('/') {
        // The slash belongs to a path and does not separate two sizes.
        Some(("" | "." | "..", _)) => value,
        Some((_, trial)) if small => trial,
        Some((full, _)) => full,
        None if value == "SEED" => seed,
        None => value,
    }
}

fn commit(root: &Path) -> Result<String> {
    let git = |words: &[&str]| -> Result<String> {
        let output = Command::new("git").args(words).current_dir(root).output()?;
        ensure!(output.status.success(), "git {}", words.join(" "));
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    // Changes to other evidence pages do not affect the tested code.
    let changed =
        !git(&["status", "--porcelain", "--untracked-files=no", "--", ".", ":!docs/evidence"])?
            .is_empty();
    let note = if changed { " with uncommitted changes" } else { "" };
    Ok(git(&["rev-parse", "HEAD"])? + note)
}

fn page(
    proof: &Proof,
    seed: &str,
    commit: &str,
    commands: &[String],
    counts: &Counts,
    took_seconds: u64,
) -> String {
    let mut page = format!("# {}\n\n{}\n\n", proof.name, proof.claim);
    let _ = writeln!(page, "| | |\n|---|---|");
    let _ = writeln!(page, "| commit | `{commit}` |");
    if counts.failed > 0 {
        let _ = writeln!(page, "| result | **failed** |");
    }
    // Benchmarks run no tests.
    if counts.passed > 0 {
        let _ = writeln!(page, "| tests passed | {} |", counts.passed);
    }
    let _ = writeln!(page, "| duration | {took_seconds} s |");
    let _ = writeln!(page, "| to repeat | `cargo xtask prove {} {seed}` |", proof.name);
    if !counts.evidence.is_empty() {
        let _ = write!(page, "\n## Results\n\n{}", results::markdown(&counts.evidence));
    }
    let _ = writeln!(page, "\n## Commands\n\n```sh\n{}\n```", commands.join("\n"));
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_go_tests_of_all_proofs_exist() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let lines = PROOFS.iter().flat_map(|proof| proof.commands);
        for pattern in lines.filter_map(proofs::Line::go_pattern).chain([crate::upstream::TESTS]) {
            go_tests::packages(&root, pattern).unwrap();
        }
    }

    #[test]
    fn a_range_of_seeds_begins_at_the_given_seed() {
        assert_eq!(seeds("1..201", "5000").as_deref(), Some("5000..5200"));
        assert_eq!(seeds("200", "5000"), None);
    }

    #[test]
    fn a_page_has_the_commands_to_repeat_it() {
        let evidence = ["50 kills", "| a |", "", "![ratios](a.svg)"].map(str::to_owned).to_vec();
        let counts = Counts { passed: 3, evidence, ..Default::default() };
        let page = page(&PROOFS[0], "7", "abc", &["go test .".to_owned()], &counts, 9);
        for part in [
            "# compat\n",
            "`abc`",
            "| tests passed | 3 |",
            "prove compat 7",
            "go test .",
            "- 50 kills\n\n| a |\n\n![ratios](a.svg)\n",
        ] {
            assert!(page.contains(part), "{page}");
        }
    }

    #[test]
    fn a_page_without_tests_has_no_test_count() {
        let page = page(&PROOFS[0], "7", "abc", &[], &Counts::default(), 9);
        assert!(!page.contains("passed") && !page.contains("Results"), "{page}");
    }

    #[test]
    fn a_failed_run_is_recorded_with_its_evidence() {
        let run = |script: &str| run_for_evidence(&Job::new("sh", &["-c", script]), Path::new("."));
        let counts = run("echo 'evidence: | a |'; exit 1").unwrap();
        let page = page(&PROOFS[0], "7", "abc", &[], &counts, 9);
        assert!(page.contains("**failed**") && page.contains("| a |"), "{page}");
        assert!(run("exit 1").is_err());
    }

    #[test]
    fn settings_know_seed_and_size() {
        let of = |value, small| setting(value, "7", small);
        assert_eq!((of("SEED", false), of("off", true)), ("7", "off"));
        assert_eq!((of("200/4", false), of("200/4", true)), ("200", "4"));
        assert_eq!((of("../a/b", false), of("/a/b", true)), ("../a/b", "/a/b"));
    }

    #[test]
    fn names_are_unique() {
        let names: std::collections::BTreeSet<_> = PROOFS.iter().map(|proof| proof.name).collect();
        assert_eq!(names.len(), PROOFS.len());
    }
}
