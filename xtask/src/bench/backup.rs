//! Measures the cost of a backup: a client downloads the complete database while others write.
//!
//! `etcdctl snapshot save` downloads a database of about 1 GiB from one member, first while the
//! member is idle and then under a steady write load. The report has the download speed, the
//! member's additional memory, and the write latency with and without a download. The client
//! competes with the member and the load generator for CPU, so the latency is also measured with a
//! client at idle priority.
//!
//! The downloaded file would compete with the member's log for the disk, so `prove` keeps both in
//! memory.
//!
//! *Absent.* Saturating load, which would measure the machine instead of the cost of a backup.

use std::fmt::Write as _;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use super::snapshot::latencies;
use super::{Contestant, Server, Tools, benchmark, median_of};

/// The number of measurement rounds.
const ROUNDS: usize = 5;
/// The load that fills the database: 125,000 keys with values of 8 KiB.
const FILL: &str = "put --total=125000 --clients=64 --conns=16 --key-size=8 --val-size=8192 \
                    --sequential-keys --key-space-size=125000";
/// A steady load of eight seconds of writes.
const STEADY: &str = "put --total=8000 --rate=1000 --clients=64 --conns=16 --key-size=8 \
                      --val-size=256 --sequential-keys --key-space-size=1000";
/// The delay between the start of the writes and the first download.
const START_AFTER: Duration = Duration::from_millis(300);
const MIB: f64 = 1024.0 * 1024.0;

/// The CPU priority of the downloading client.
#[derive(Clone, Copy)]
enum Client {
    /// Normal priority.
    Plain,
    /// Idle priority: the client runs only when no other process needs the CPU.
    Yielding,
}

/// Write latencies in milliseconds.
#[derive(Clone, Copy)]
struct Latencies {
    p50: f64,
    p99: f64,
}

impl Latencies {
    fn of(output: &str) -> Result<Latencies> {
        let (p50, p99) = latencies(output)?;
        Ok(Latencies { p50, p99 })
    }
}

/// The results of one round.
struct Round {
    /// The download speed from an idle member, in MiB/s.
    alone: f64,
    /// The peak growth of the member's resident memory during the download, in MiB.
    grew: f64,
    /// The download speed under the write load, in MiB/s.
    meanwhile: f64,
    quiet: Latencies,
    busy: Latencies,
    /// The write latencies while an idle-priority client downloads.
    yielded: Latencies,
}

/// Measures each contestant, and returns a table of medians.
pub(super) fn run(tools: &Tools, contestants: &[Contestant]) -> Result<String> {
    let mut report = String::from(
        "| server | database MiB | download MB/s | memory grew MiB | quiet p50 ms | p99 ms | \
         meanwhile MB/s | p50 ms | p99 ms | p99, meanwhile / quiet | client yields: p50 ms | \
         p99 ms | / quiet |\n\
         |---|---|---|---|---|---|---|---|---|---|---|---|---|\n",
    );
    for contestant in contestants {
        let server = Server::start(&contestant.binary, 1)?;
        benchmark(tools, &server.endpoint, FILL)?;
        let measured: Result<Vec<Round>> = (0..ROUNDS).map(|_| round(tools, &server)).collect();
        let database = server.directory.path().join("data0/member/snap/db");
        let size = std::fs::metadata(database)?.len() / (1024 * 1024);
        server.stop()?;
        let measured = measured?;
        let of = |figure: fn(&Round) -> f64| median_of(measured.iter().map(figure).collect());
        let megabytes = |figure: fn(&Round) -> f64| of(figure) * MIB / 1e6;
        let line = format!(
            "| {} | {size} | {:.0} | {:.0} | {:.2} | {:.2} | {:.0} | {:.2} | {:.2} | x{:.2} | \
             {:.2} | {:.2} | x{:.2} |",
            contestant.name,
            megabytes(|r| r.alone),
            of(|r| r.grew),
            of(|r| r.quiet.p50),
            of(|r| r.quiet.p99),
            megabytes(|r| r.meanwhile),
            of(|r| r.busy.p50),
            of(|r| r.busy.p99),
            of(|r| r.busy.p99 / r.quiet.p99),
            of(|r| r.yielded.p50),
            of(|r| r.yielded.p99),
            of(|r| r.yielded.p99 / r.quiet.p99),
        );
        eprintln!("{line}");
        writeln!(report, "{line}")?;
    }
    Ok(report)
}

fn round(tools: &Tools, server: &Server) -> Result<Round> {
    // Flush earlier writes, so that they do not disturb the latency measurement.
    ensure!(Command::new("sync").status()?.success(), "`sync` failed");
    let quiet = Latencies::of(&benchmark(tools, &server.endpoint, STEADY)?)?;
    let before = server.memory_mib("VmRSS:")?;
    server.forget_peak()?;
    let alone = download(tools, server, Client::Plain)?;
    let grew = server.peak_mib()? - before;
    let (busy, rates) = during_downloads(tools, server, Client::Plain)?;
    let (yielded, _) = during_downloads(tools, server, Client::Yielding)?;
    Ok(Round { alone, grew, meanwhile: median_of(rates), quiet, busy, yielded })
}

/// Downloads repeatedly under the write load. Returns the write latencies and download speeds.
fn during_downloads(
    tools: &Tools,
    server: &Server,
    client: Client,
) -> Result<(Latencies, Vec<f64>)> {
    let done = Arc::new(AtomicBool::new(false));
    let load = {
        let (tools, endpoint, done) = (tools.clone(), server.endpoint.clone(), Arc::clone(&done));
        spawn(move || {
            let output = benchmark(&tools, &endpoint, STEADY);
            done.store(true, Ordering::Release);
            output
        })
    };
    sleep(START_AFTER);
    let mut rates = Vec::new();
    // The loop ends because the load has a fixed number of writes.
    while !done.load(Ordering::Acquire) {
        rates.push(download(tools, server, client)?);
    }
    let Ok(output) = load.join() else { bail!("the load generator's thread panicked") };
    ensure!(!rates.is_empty(), "the writes finished before the first download started");
    Ok((Latencies::of(&output?)?, rates))
}

/// Saves a snapshot and deletes the file. Returns the speed in MiB/s.
fn download(tools: &Tools, server: &Server, client: Client) -> Result<f64> {
    let file = server.directory.path().join("backup.db");
    let began = Instant::now();
    let mut command = match client {
        Client::Plain => Command::new(&tools.etcdctl),
        Client::Yielding => {
            let mut command = Command::new("chrt");
            command.args(["--idle", "0"]).arg(&tools.etcdctl);
            command
        }
    };
    let status = command
        .args(["--endpoints", &server.endpoint, "--command-timeout=120s", "snapshot", "save"])
        .arg(&file)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .context("saving a snapshot")?;
    let took = began.elapsed().as_secs_f64();
    ensure!(status.success(), "saving a snapshot failed");
    let mib = std::fs::metadata(&file)?.len() as f64 / MIB;
    std::fs::remove_file(&file)?;
    Ok(mib / took)
}
