//! Measures CPU and memory under etcd's own load generator. It uses etcd's Go client, which sends
//! far smaller batches than `quorate bench`.

use std::fmt::Write as _;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::report::Spread;
use super::{Contestant, Report, Server, Tools, loads};

/// The number of members and the name of each load.
const LOADS: [(usize, &str); 5] =
    [(3, "get"), (3, "put"), (1, "put"), (1, "put4KiB"), (1, "mixed")];

const KEYS: usize = 200_000;
const VALUE_BYTES: usize = 385;
const KEYS_PER_TRANSACTION: usize = 500;
const WRITERS: usize = 4;
/// How long a transaction may take.
const RESPONSE_MAX: Duration = Duration::from_secs(30);
/// The time between the last write and the measurement of memory.
const REST: Duration = Duration::from_secs(1);

/// Measures the contestants in alternating rounds, and returns the tables.
pub(super) fn run(tools: &Tools, contestants: &[Contestant; 2], rounds: usize) -> Result<String> {
    ensure!(rounds > 0, "the number of rounds must be at least 1");
    let mut report = Report::default();
    for (members, name) in LOADS {
        let load = loads::named(name)?;
        let figures =
            alternate(contestants, rounds, |it| loads::measure(tools, it, members, load))?;
        let names = contestants.iter().map(|contestant| contestant.name.as_str());
        let title = format!("{}, members: {members}", load.title);
        report.add(&title, names.zip(figures).collect(), contestants.len());
    }
    let [base, ours] = alternate(contestants, rounds, memory_after_loading)?;
    let ratios = ours.iter().zip(&base).map(|(ours, base)| ours / base).collect();
    let mut tables = report.tables();
    writeln!(
        tables,
        "\n| after loading {KEYS} values of {VALUE_BYTES} B | median | minimum | maximum |\n\
         |---|---|---|---|"
    )?;
    let [base_name, our_name] = contestants.each_ref().map(|contestant| &contestant.name);
    for (title, values, digits) in [
        (format!("{base_name}, resident MiB"), base, 0),
        (format!("{our_name}, resident MiB"), ours, 0),
        (format!("{our_name} / {base_name}"), ratios, 2),
    ] {
        let Spread { median, least, greatest } =
            Spread::of(values).context("a member has no resident memory")?;
        writeln!(
            tables,
            "| {title} | {median:.digits$} | {least:.digits$} | {greatest:.digits$} |"
        )?;
    }
    Ok(tables)
}

/// Returns the results of all rounds for each contestant.
fn alternate<T>(
    contestants: &[Contestant; 2],
    rounds: usize,
    measure: impl Fn(&Contestant) -> Result<T>,
) -> Result<[Vec<T>; 2]> {
    let mut results = [Vec::new(), Vec::new()];
    for _ in 0..rounds {
        for (contestant, results) in contestants.iter().zip(&mut results) {
            results.push(measure(contestant)?);
        }
    }
    Ok(results)
}

/// Returns the resident memory of one member, in MiB, after it has stored [`KEYS`] keys.
fn memory_after_loading(contestant: &Contestant) -> Result<f64> {
    let flag = format!("--max-txn-ops={KEYS_PER_TRANSACTION}");
    let server = Server::start_on(&contestant.binary, 1, tempfile::tempdir()?, &[&flag])?;
    let memory = write_keys(&server.endpoint).and_then(|()| {
        std::thread::sleep(REST);
        server.memory_mib("VmRSS:")
    });
    server.discard()?;
    memory
}

fn write_keys(endpoint: &str) -> Result<()> {
    let write_share = |writer: usize| {
        (KEYS * writer / WRITERS..KEYS * (writer + 1) / WRITERS)
            .step_by(KEYS_PER_TRANSACTION)
            .try_for_each(|first| put_keys(endpoint, first..first + KEYS_PER_TRANSACTION))
    };
    std::thread::scope(|scope| {
        let writers: [_; WRITERS] =
            std::array::from_fn(|writer| scope.spawn(move || write_share(writer)));
        writers
            .into_iter()
            .try_for_each(|it| it.join().map_err(|_| anyhow!("a writer panicked"))?)
    })
}

/// Writes the keys in one transaction, through the JSON gateway.
fn put_keys(endpoint: &str, keys: Range<usize>) -> Result<()> {
    let value = STANDARD.encode([b'v'; VALUE_BYTES]);
    let put = |key: usize| {
        let key = STANDARD.encode(format!("/k/{key:08}"));
        json!({ "requestPut": { "key": key, "value": value } })
    };
    let body = json!({ "success": Vec::from_iter(keys.map(put)) }).to_string();
    let mut stream = TcpStream::connect(endpoint)?;
    stream.set_read_timeout(Some(RESPONSE_MAX))?;
    let head = "POST /v3/kv/txn HTTP/1.1\r\nHost: m0\r\nConnection: close";
    stream
        .write_all(format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    ensure!(response.starts_with("HTTP/1.1 200"), "a transaction failed: {response:.400}");
    Ok(())
}
