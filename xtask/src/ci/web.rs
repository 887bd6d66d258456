//! Checks the console's source and its committed build, and runs its tests in a browser.
//!
//! *Invariants.* The browser gets the page from the release binary, which contains `web/dist`. That
//! directory must equal a fresh build, so the tests cover the source as well.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::background::Background;
use super::{Outcome, need};
use crate::job::{Counts, Job};

/// The contents of a build by file name.
type Files = BTreeMap<String, Vec<u8>>;

/// The directory for the build that is compared with the committed one.
const FRESH_BUILD: &str = "target/web-dist";

/// The programs that the browser tests look for.
const BROWSERS: [&str; 2] = ["chromium-headless-shell", "chromium"];

/// Installs the dependencies, and starts to lint and build the source.
pub(super) fn prepare(root: &Path, builds: &Background) -> Result<Outcome> {
    need!(["npm"]);
    let fresh = root.join(FRESH_BUILD);
    if fresh.exists() {
        std::fs::remove_dir_all(&fresh)?;
    }
    // At the lowest priority, the downloads could time out.
    Job::new("npm", &["ci", "--ignore-scripts"]).run(&root.join("web"))?;
    let jobs = vec![
        Job::new("npm", &["run", "lint"]),
        Job::new("npm", &["run", "build", "--", "--out", &fresh.to_string_lossy()]),
    ];
    builds.start(root.join("web"), jobs)?;
    Ok(Outcome::Done(Counts::default()))
}

/// Runs the step after [`prepare`]. The comparison step has built etcd before.
pub(super) fn run(root: &Path, builds: &Background) -> Result<Outcome> {
    let web = root.join("web");
    need!(["npm", "openssl"]);
    builds.wait()?;
    let mut counts = test(Job::new("npm", &["test"]), &web)?;
    check_build(root)?;

    let is_installed = |browser| Job::new(browser, &["--version"]).is_possible(root);
    if std::env::var_os("CHROMIUM_BIN").is_none() && !BROWSERS.into_iter().any(is_installed) {
        need!(["chromium"]);
    }
    let etcd = root.join("compat/bin/etcd");
    if !etcd.exists() {
        return Ok(Outcome::Skipped("the comparison step has not built etcd".into()));
    }
    let browser = Job::new("npm", &["run", "test:browser"])
        .env("QUORATE_BIN", &root.join("target/release/quorate").to_string_lossy())
        .env("ETCD_BIN", &etcd.to_string_lossy())
        .env("CONSOLE_DIST", "");
    counts.add(&test(browser, &web)?);
    Ok(Outcome::Done(counts))
}

/// Runs tests. Node's runner also succeeds if it finds no test, which is a failure here.
fn test(job: Job, web: &Path) -> Result<Counts> {
    let counts = job.env("NO_COLOR", "1").run(web)?;
    ensure!(counts.passed > 0, "a test command in web/ ran no test");
    Ok(counts)
}

fn check_build(root: &Path) -> Result<()> {
    let fresh = root.join(FRESH_BUILD);
    let (committed, fresh) = (read_files(&root.join("web/dist"))?, read_files(&fresh)?);
    let stale = differences(&committed, &fresh);
    ensure!(
        stale.is_empty(),
        "web/dist is out of date ({}): run `npm run build` in web/, and commit the result",
        stale.join(", ")
    );
    Ok(())
}

/// Reads a build, which has no subdirectories.
fn read_files(directory: &Path) -> Result<Files> {
    let mut files = Files::new();
    for entry in std::fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let entry = entry?;
        let path = entry.path();
        let bytes = std::fs::read(&path).with_context(|| path.display().to_string())?;
        files.insert(entry.file_name().to_string_lossy().into_owned(), bytes);
    }
    Ok(files)
}

/// The names of the files that differ, or that only one of the builds has.
fn differences<'a>(committed: &'a Files, fresh: &'a Files) -> Vec<&'a str> {
    let changed = committed.iter().filter(|(name, bytes)| fresh.get(*name) != Some(bytes));
    let added = fresh.iter().filter(|(name, _)| !committed.contains_key(*name));
    changed.chain(added).map(|(name, _)| name.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_removed_and_added_files_make_a_build_stale() {
        let files = |all: [(&str, u8); 3]| all.map(|(name, byte)| (name.to_owned(), vec![byte]));
        let committed = Files::from(files([("same", 1), ("changed", 1), ("removed", 1)]));
        let fresh = Files::from(files([("same", 1), ("changed", 2), ("added", 1)]));
        assert_eq!(differences(&committed, &fresh), ["changed", "removed", "added"]);
        assert!(differences(&fresh, &fresh).is_empty());
    }
}
