//! Measures how many Kubernetes nodes one member supports, and extrapolates to a million.
//!
//! A node renews its lease every ten seconds. Renewals are measured alone and within the request
//! mix of API servers, each time with two API servers that watch everything. The CPU time per
//! renewal gives the cores that one member would need for a million nodes.
//!
//! *Absent.* The objects of a million nodes, which would take longer to create than to measure.

use std::fmt::Write as _;

use anyhow::{Context, Result};

use super::{Contestant, Server, Tools, benchmark, median_of, number_after};

/// How often each load is measured.
const ROUNDS: usize = 3;
/// The loads to measure. Creating the objects accounts for about one request in thirty.
const LOADS: [(&str, &str); 2] = [
    ("renewals alone", "kubernetes --nodes=2000 --pods-per-node=1 --duration=8s --only-renewals"),
    ("all that API servers send", "kubernetes --nodes=1000 --pods-per-node=10 --duration=8s"),
];
/// The lease renewals per second of a million nodes.
const RENEWALS_WANTED: f64 = 100_000.0;

/// The results of one round: renewals per second, their 99th percentile in ms, and the total server
/// CPU time per renewal in microseconds.
type Round = [f64; 3];

/// Measures each contestant in turn, and returns a table of medians.
pub(super) fn run(tools: &Tools, contestants: &[Contestant]) -> Result<String> {
    let mut report = String::from(
        "| load | server | renewals a second | p99 ms | CPU us a renewal | cores for a million nodes \
         |\n|---|---|---|---|---|---|\n",
    );
    for (title, arguments) in LOADS {
        let mut rounds = vec![Vec::new(); contestants.len()];
        for _ in 0..ROUNDS {
            for (contestant, rounds) in contestants.iter().zip(&mut rounds) {
                rounds.push(measure(tools, contestant, arguments)?);
            }
        }
        for (Contestant { name, .. }, rounds) in contestants.iter().zip(rounds) {
            let median = |figure: usize| median_of(rounds.iter().map(|r| r[figure]).collect());
            let (rate, p99, cpu) = (median(0), median(1), median(2));
            let cores = RENEWALS_WANTED * cpu / 1e6;
            let line =
                format!("| {title} | {name} | {rate:.0} | {p99:.1} | {cpu:.1} | {cores:.1} |");
            eprintln!("{line}");
            writeln!(report, "{line}")?;
        }
    }
    Ok(report)
}

fn measure(tools: &Tools, contestant: &Contestant, arguments: &str) -> Result<Round> {
    let server = Server::start(&contestant.binary, 1)?;
    let before = server.cpu_seconds()?;
    let output = benchmark(tools, &server.endpoint, arguments)?;
    let cpu = server.cpu_seconds()? - before;
    server.stop()?;
    let rate = number_after(&output, "Renewals/sec:");
    let rate = rate.with_context(|| format!("the load generator printed: {output}"))?;
    // The columns are requests, requests per second, p50, p90 and p99.
    let row = output
        .lines()
        .find_map(|line| line.strip_prefix("renewal "))
        .context("the output has no renewal row")?;
    let row: Vec<f64> = row.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    let [count, _, _, _, p99, ..] = row[..] else {
        anyhow::bail!("the renewal row is incomplete: {output}")
    };
    Ok([rate, p99, cpu * 1e6 / count])
}
