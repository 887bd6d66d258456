//! Defines the benchmark loads as arguments of etcd's `benchmark` tool, and measures one load.

use std::fmt::Write as _;
use std::io::Write as _;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};

use super::report::Figures;
use super::server::Server;
use super::{Contestant, Tools, benchmark, floor, number_after};

/// A benchmark load: the data to prepare, and the requests to measure.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Load {
    /// The name that `--loads` accepts.
    pub(super) name: &'static str,
    /// The title in the report.
    pub(super) title: &'static str,
    setup: Setup,
    operations: u32,
    arguments: &'static str,
    /// Whether the baseline server, which responds immediately, is measured too.
    pub(super) has_floor: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Setup {
    Nothing,
    OneKey,
    /// 20,000 keys of 1 KiB.
    List,
}

const fn load(
    name: &'static str,
    title: &'static str,
    operations: u32,
    arguments: &'static str,
) -> Load {
    Load { name, title, setup: Setup::Nothing, operations, arguments, has_floor: false }
}

pub(super) const LOADS: [Load; 14] = [
    Load {
        has_floor: true,
        ..load(
            "put1",
            "put, 1 client",
            3_000,
            "put --total=3000 --clients=1 --conns=1 --key-size=8 --val-size=256 \
             --sequential-keys --key-space-size=100000",
        )
    },
    Load {
        has_floor: true,
        ..load(
            "put",
            "put, 256 clients",
            60_000,
            "put --total=60000 --clients=256 --conns=16 --key-size=8 --val-size=256 \
             --sequential-keys --key-space-size=100000",
        )
    },
    load(
        "put1k",
        "put, 1,000 clients",
        60_000,
        "put --total=60000 --clients=1000 --conns=100 --key-size=8 --val-size=256 \
         --sequential-keys --key-space-size=100000",
    ),
    load(
        "put5k",
        "put, 5,000 clients",
        100_000,
        "put --total=100000 --clients=5000 --conns=100 --key-size=8 --val-size=256 \
         --sequential-keys --key-space-size=100000",
    ),
    load(
        "put4KiB",
        "put of 4 KiB, 256 clients",
        20_000,
        "put --total=20000 --clients=256 --conns=16 --key-size=8 --val-size=4096 \
         --sequential-keys --key-space-size=100000",
    ),
    Load {
        setup: Setup::OneKey,
        has_floor: true,
        ..load(
            "get",
            "linearizable get, 256 clients",
            100_000,
            "range k --total=100000 --clients=256 --conns=16 --consistency=l",
        )
    },
    Load {
        setup: Setup::OneKey,
        ..load(
            "get_s",
            "serializable get, 256 clients",
            100_000,
            "range k --total=100000 --clients=256 --conns=16 --consistency=s",
        )
    },
    Load {
        setup: Setup::List,
        ..load(
            "list",
            "list of 20k keys of 1 KiB",
            100,
            "range a b --total=100 --clients=4 --conns=4 --consistency=l",
        )
    },
    load(
        "mixed",
        "mixed txn, 128 clients",
        4_000,
        "txn-mixed k --total=4000 --clients=128 --conns=16 --key-space-size=10000 --rw-ratio=2 \
         --val-size=256",
    ),
    load(
        "watch",
        "put to 1,000 watchers",
        2_000,
        "watch --streams=10 --watch-per-stream=100 --watched-key-total=100 --put-rate=100000 \
         --put-total=2000",
    ),
    load(
        "watch10k",
        "10,000 watchers, 100,000 events a second",
        100,
        "watch --streams=100 --watch-per-stream=100 --watched-key-total=100 --put-rate=10 \
         --put-total=100",
    ),
    load(
        "watchlat",
        "event to 16 watchers, 2,000 a second",
        20_000,
        "watch-latency --put-total=20000 --put-rate=2000 --streams=4 --watchers-per-stream=4",
    ),
    load(
        "lease",
        "lease keepalive, 128 clients",
        60_000,
        "lease-keepalive --total=60000 --clients=128 --conns=16",
    ),
    load(
        "stm",
        "STM, 64 clients",
        10_000,
        "stm --total=10000 --clients=64 --conns=16 --keys=100 --keys-per-txn=2 --val-size=64",
    ),
];

/// The load that `--loads` names.
pub(super) fn named(name: &str) -> Result<&'static Load> {
    LOADS.iter().find(|load| load.name == name).with_context(|| {
        let known: Vec<&str> = LOADS.iter().map(|load| load.name).collect();
        format!("unknown load {name}; expected one of {}", known.join(","))
    })
}

/// Writes `rows` in one `etcdctl` transaction.
fn put_all(tools: &Tools, endpoint: &str, rows: &[(String, String)]) -> Result<()> {
    let mut child = Command::new(&tools.etcdctl)
        .args(["--endpoints", endpoint, "txn"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()?;
    let mut script = String::from("\n");
    for (key, value) in rows {
        writeln!(script, "put {key} {value}")?;
    }
    script.push_str("\n\n");
    child.stdin.take().context("etcdctl has no stdin pipe")?.write_all(script.as_bytes())?;
    ensure!(child.wait()?.success(), "filling the store failed");
    Ok(())
}

fn prepare(tools: &Tools, endpoint: &str, setup: Setup) -> Result<()> {
    match setup {
        Setup::Nothing => Ok(()),
        Setup::OneKey => put_all(tools, endpoint, &[("k".to_owned(), "v".repeat(256))]),
        Setup::List => {
            let rows: Vec<_> =
                (0..20_000).map(|row| (format!("a{row:06}"), "v".repeat(1024))).collect();
            rows.chunks(100).try_for_each(|rows| put_all(tools, endpoint, rows))
        }
    }
}

/// Starts a server, measures it under the load, and stops it.
pub(super) fn measure(
    tools: &Tools,
    contestant: &Contestant,
    members: usize,
    load: &Load,
) -> Result<Figures> {
    let server = Server::start(&contestant.binary, members)?;
    if contestant.name != floor::NAME {
        prepare(tools, &server.endpoint, load.setup)?;
    }
    let (cpu, written) = (server.cpu_seconds()?, server.written_bytes()?);
    // Without `--precise`, latencies are rounded to a tenth of a millisecond.
    let arguments = format!("--precise {}", load.arguments);
    let output = benchmark(tools, &server.endpoint, &arguments)?;
    // Use the last of several reports. The tool omits percentiles that are zero.
    let output = &output[output.rfind("Summary:").unwrap_or(0)..];
    let cpu = server.cpu_seconds()? - cpu;
    let written = server.written_bytes()? - written;
    let memory_mib = server.peak_mib()?;
    server.discard()?;
    let figure = |name: &str| number_after(output, name);
    let Some(operations_per_second) = figure("Requests/sec:") else {
        bail!("{} on {}: the load generator printed: {output}", load.title, contestant.name);
    };
    let milliseconds = |percent: &str| figure(percent).map_or(f64::NAN, |seconds| seconds * 1e3);
    let operations = f64::from(load.operations);
    Ok([
        operations_per_second,
        milliseconds(" 50% in "),
        milliseconds(" 99% in "),
        milliseconds(" 99.9% in "),
        cpu * 1e6 / operations,
        memory_mib,
        written / operations,
    ])
}
