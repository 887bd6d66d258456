//! `cargo xtask upstream VERSION`: lists the differences between an etcd release and Quorate.
//!
//! ```text
//! VERSION ─► Go module in target/upstream/VERSION ─┬─► its messages, beside ours
//!                                                  └─► etcd, etcdctl, etcdutl ─► compat/
//! ```
//!
//! The tests of `compat/` that compare complete lists (flags, help, commands, requests, metrics,
//! paths) run against that release instead of the one in `compat/go.mod`. Each difference fails a
//! test and is reported. To move to a new release, put its number into `base::etcd` and
//! `compat/go.mod`; this command lists the remaining work.
//!
//! *Absent.* A verdict: differences are the command's output and do not make it fail.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};

use crate::job::Job;

/// Tests that compare complete lists.
pub(crate) const TESTS: &str = "\
    ^(TestResponsesMatchEtcd|TestCtlOutputMatchesEtcdctl|\
    TestCtlCorpusCoversAllCommandsAndFlags|TestUtlOutputMatchesEtcdutl|\
    TestFlagsAndDefaultsMatchEtcd|TestFlagsRefused|TestFlagsAccepted|\
    TestFlagsWithMalformedValues|TestMetricsCountersMatchEtcd|\
    TestMetricsFamiliesAndValuesMatchEtcd|TestHTTPPathsMatchEtcd|\
    TestLogFormatMatchesEtcd|TestGatewayResponsesMatchEtcd|TestKeysOnlyLeases)$";

/// The Go modules of an etcd release.
const MODULES: [&str; 5] = ["api", "client", "etcdctl", "etcdutl", "server"];

pub(crate) fn run(root: &Path, version: &str) -> Result<()> {
    let version = version.trim_start_matches('v');
    let is_version = |text: &str| {
        text.split(['.', '-']).take(3).filter(|part| part.parse::<u32>().is_ok()).count() == 3
    };
    ensure!(is_version(version), "{version} is not an etcd version such as 3.7.0");
    let (compat, folder) = (root.join("compat"), root.join("target/upstream").join(version));
    prepare(&compat, &folder)?;
    for module in MODULES {
        let wanted = format!("go.etcd.io/etcd/{module}/v3@v{version}");
        Job::new("go", &["get", &wanted]).run(&folder)?;
    }
    Job::new("go", &["mod", "tidy"]).run(&folder)?;
    let tools = ["./cmd/etcd", "./cmd/etcdctl", "go.etcd.io/etcd/etcdutl/v3"];
    let build = Job::new("go", &[&["build", "-o", "bin/"], &tools[..]].concat());
    build.env("GOTOOLCHAIN", &toolchain(&folder)?).run(&folder)?;

    println!("\nmessages that differ from the etcd release that Quorate targets:");
    let (ours, theirs) = (messages(&compat)?, messages(&folder)?);
    ours.difference(&theirs).for_each(|line| println!("  - {line}"));
    theirs.difference(&ours).for_each(|line| println!("  + {line}"));

    println!("\nresults of the tests in compat/ against etcd {version}:");
    let bin = folder.join("bin");
    let bin = bin.to_str().context("the directory name is not valid UTF-8")?;
    let log = folder.join("compat.log");
    let compared = Job::new("go", &["test", "-v", "-count=1", "-timeout=30m", "-run", TESTS])
        .args(crate::go_tests::packages(root, TESTS, false)?)
        .env("COMPAT_ETCD", bin)
        .quietly(&log)
        .run_to_any_end(&compat)?;
    let text = fs::read_to_string(&log)?;
    let is_failure = |line: &&str| line.trim_start().starts_with("--- FAIL");
    text.lines().filter(is_failure).for_each(|line| println!("{line}"));
    println!(
        "{} passed, {} failed; the differences: {}",
        compared.1.passed,
        compared.1.failed,
        log.display()
    );
    if compared.1.passed == 0 {
        bail!("nothing was compared");
    }
    Ok(())
}

/// Creates a Go module that builds the same tools as `compat/`, with no etcd release chosen yet.
fn prepare(compat: &Path, folder: &Path) -> Result<()> {
    for (module, name) in [("etcd37", "etcd"), ("etcd37", "etcdctl"), (".", "messages")] {
        let command = Path::new("cmd").join(name);
        let (from, to) = (compat.join(module).join(&command), folder.join(command));
        fs::create_dir_all(&to)?;
        for file in fs::read_dir(&from)? {
            let file = file?;
            fs::copy(file.path(), to.join(file.file_name()))?;
        }
    }
    let module = "module quorate/upstream\n\ngo 1.26\n\ntool go.etcd.io/etcd/etcdutl/v3\n";
    fs::write(folder.join("go.mod"), module)?;
    Ok(())
}

/// The Go of the chosen etcd release. Some of etcd's answers depend on it.
fn toolchain(module: &Path) -> Result<String> {
    let words = ["list", "-m", "-f", "{{.GoMod}}", "go.etcd.io/etcd/server/v3"];
    let text = fs::read_to_string(Job::new("go", &words).output(module)?.trim())?;
    let named = text.lines().find_map(|line| line.strip_prefix("toolchain "));
    Ok(named.map_or("auto".to_owned(), |name| format!("{name}+auto")))
}

fn messages(module: &Path) -> Result<BTreeSet<String>> {
    let mut command = Command::new("go");
    command.args(["run", "./cmd/messages"]).current_dir(module).stderr(Stdio::inherit());
    let output = command.output()?;
    ensure!(output.status.success(), "the messages of {} cannot be listed", module.display());
    let lines: BTreeSet<String> =
        String::from_utf8(output.stdout)?.lines().map(str::to_owned).collect();
    ensure!(!lines.is_empty(), "{} has no messages", module.display());
    Ok(lines)
}
