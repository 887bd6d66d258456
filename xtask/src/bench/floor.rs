//! Measures the machine's lower bounds, which no server can beat.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::time::Instant;

use anyhow::Result;

use super::Contestant;
use crate::job::Job;

/// The report's name for the baseline server, which responds immediately.
pub(super) const NAME: &str = "floor";

/// The number of timed syncs and copies.
const TIMES: usize = 200;
const SYNCED_BYTES: usize = 256;
/// The size of a list of 20,000 keys of 1 KiB.
const COPIED_BYTES: usize = 20 << 20;

/// Builds the baseline server, which uses our HTTP/2, responds immediately and stores nothing.
pub(super) fn build(root: &Path) -> Result<Contestant> {
    // Include the `quorate` package, so that cargo reuses the dependencies of the release build.
    let program = ["build", "--release", "-p", "quorate", "-p", "grpc", "--example", "at_once"];
    Job::cargo(&program).run(root)?;
    let binary = root.join("target/release/examples/at_once");
    Ok(Contestant { name: NAME.to_owned(), binary })
}

/// Times a sync on the servers' file system and a memory copy, and returns a table.
pub(super) fn disk_and_memory() -> Result<String> {
    let directory = tempfile::tempdir()?;
    let mut file = File::create(directory.path().join("log"))?;
    let sync = timed(|| {
        file.write_all(&[7; SYNCED_BYTES])?;
        file.sync_data()
    })?;
    let (from, mut to) = (vec![7_u8; COPIED_BYTES], vec![0_u8; COPIED_BYTES]);
    let copy = timed(|| {
        to.copy_from_slice(std::hint::black_box(&from));
        std::hint::black_box(&to);
        Ok(())
    })?;
    let row =
        |title: &str, [median, p99]: [f64; 2]| format!("| {title} | {median:.0} | {p99:.0} |\n");
    Ok(String::from("| floor | p50 us | p99 us |\n|---|---|---|\n")
        + &row("256 B appended to a file, and synced", sync)
        + &row("20 MiB copied in memory", copy))
}

/// Times `work`, and returns the median and the 99th percentile in microseconds.
fn timed(mut work: impl FnMut() -> std::io::Result<()>) -> Result<[f64; 2]> {
    let mut times = Vec::with_capacity(TIMES);
    for _ in 0..TIMES {
        let begun = Instant::now();
        work()?;
        times.push(begun.elapsed().as_secs_f64() * 1e6);
    }
    times.sort_by(f64::total_cmp);
    Ok([times[TIMES / 2], times[TIMES * 99 / 100]])
}
