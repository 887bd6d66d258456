//! `check datascale`: measures how much memory a member needs for a number of keys.

use std::time::Duration;

use base::go;
use cli::command::{Args, Call, Command};
use cli::failure::{Failure, Outcome};
use cli::flag::Flag;
use net::Url;
use net::http1::{self, Connection, reason};
use tokio::sync::mpsc;

use super::{
    AUTO_COMPACT, AUTO_DEFRAG, CLEANUP_TIME_MAX, INTERRUPTED, Puts, begin, bounded,
    compact_and_defragment, connect_all, fail, failed, plan, print_line, remove, report_errors,
    wait_for_load, work,
};
use crate::global;
use crate::session::Interrupts;
use cli::bar::{Bar, Unit};
use rpc::TlsOptions;

const KEY_BYTES: usize = 512;
const VALUE_BYTES: usize = 512;
/// The metric that reports the member's resident memory.
const RESIDENT: &str = "process_resident_memory_bytes";
/// The size limit and the timeout for fetching `/metrics`.
const METRICS_BYTES_MAX: u64 = 64 << 20;
const METRICS_TIME_MAX: Duration = Duration::from_secs(60);

pub(super) static DATASCALE: Command = Command {
    name: "datascale",
    usage: "[options]",
    short: "Write many keys, and report how much memory they take",
    long: "Write many keys of 1 KiB each, report how much the memory of the first endpoint\n\
           grew, and delete the keys again.",
    example: "{tool} check datascale --load m --auto-compact --auto-defrag",
    flags: &[
        Flag::text(
            "load",
            "s",
            "Number of keys: s (10,000), m (100,000), l (1 million) or xl (3 million)",
        ),
        Flag::text(
            "prefix",
            "/etcdctl-check-datascale/",
            "Write the test keys under this unused prefix",
        ),
        AUTO_COMPACT,
        AUTO_DEFRAG,
    ],
    args: Args::AtMost(0),
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

/// The number of keys and the number of clients for each load size.
const PLANS: [(u64, usize); 4] =
    [(10_000, 50), (100_000, 200), (1_000_000, 500), (3_000_000, 1000)];

async fn run(call: &mut Call) -> Outcome {
    let (keys, clients) = plan(call, PLANS)?;
    let prefix = call.values.text("prefix").to_owned();
    let settings = global::settings(call)?;
    let first = begin(&settings, &prefix, None, "").await?;
    let endpoint = settings.endpoints.first().cloned().unwrap_or_default();
    let before = resident_bytes(&endpoint, &settings.tls, "before").await?;
    let connected = connect_all(&settings, clients, None).await?;
    print_line(format!(
        "Start data scale check for work load [{keys} key-value pairs, {} bytes per key-value, \
         {clients} concurrent clients].",
        KEY_BYTES + VALUE_BYTES
    ))?;
    let bar = Bar::start(keys, Unit::Pieces);
    let (sender, queue) = mpsc::channel(clients);
    let mut puts = Puts::new(&prefix, KEY_BYTES, VALUE_BYTES);
    let producer = tokio::task::spawn_local(async move {
        for _ in 0..keys {
            if sender.send(puts.next()).await.is_err() {
                return;
            }
        }
    });
    let mut interrupts = Interrupts::new()?;
    let work = work(connected, queue, Some(&bar));
    let (report, is_interrupted) = wait_for_load(work, producer, &mut interrupts).await?;
    bar.finish();
    let rest = async {
        if is_interrupted {
            // A partial load says nothing about the memory for all keys, so print no verdict.
            bounded(CLEANUP_TIME_MAX, remove(&first, &prefix)).await.map_err(fail)?;
            return Err(Failure::silent(INTERRUPTED));
        }
        let after = resident_bytes(&endpoint, &settings.tls, "after").await;
        let removed = bounded(CLEANUP_TIME_MAX, remove(&first, &prefix)).await;
        let bytes = after? - before;
        compact_and_defragment(call, &settings, &first, Some(removed.map_err(fail)?)).await?;
        judge(&report, bytes)
    };
    tokio::select! {
        judged = rest => judged,
        () = interrupts.next() => Err(Failure::silent(INTERRUPTED)),
    }
}

/// Prints the verdict for a load that increased the member's memory by `bytes`.
fn judge(report: &super::Report, bytes: f64) -> Outcome {
    if report_errors(report)? {
        return Err(failed());
    }
    let megabytes = bytes / f64::from(1 << 20);
    print_line(format!("PASS: Approximate system memory used : {megabytes:.2} MB."))
}

/// Reads the member's resident memory from its metrics, and fails the check if that is not
/// possible.
async fn resident_bytes(endpoint: &str, tls: &TlsOptions, when: &str) -> Outcome<f64> {
    let found = fetch(endpoint, tls).await.and_then(|page| find_resident(&page));
    match found {
        Ok(bytes) if bytes != 0.0 => return Ok(bytes),
        Ok(_) => {}
        Err(error) => print_line(error)?,
    }
    print_line(format!("FAIL: Could not read {RESIDENT} {when} the put operations."))?;
    Err(failed())
}

/// Fetches `/metrics` from an endpoint. Errors have the same text as in etcdctl.
async fn fetch(endpoint: &str, tls: &TlsOptions) -> Result<String, String> {
    let base = match endpoint.starts_with("http://") || endpoint.starts_with("https://") {
        true => endpoint.to_owned(),
        false => format!("http://{endpoint}"),
    };
    let page = format!("{base}/metrics");
    let failed =
        |reason: String| format!("fetch error: Get {}: {reason}", go::quote(page.as_bytes()));
    let url = Url::parse(&base).map_err(|error| failed(error.to_string()))?;
    let dialer =
        tls.http1_dialer().map_err(|error| format!("client certificate error: {error}"))?;
    let host = url.authority();
    let fetch = async {
        let dialled = dialer.dial(&url, METRICS_TIME_MAX).await.map_err(|error| {
            let connecting = if error.raw_os_error().is_some() { "connect: " } else { "" };
            failed(format!("dial tcp {host}: {connecting}{}", go::error_text(&error)))
        })?;
        let mut connection =
            Connection::open(dialled, &url).await.map_err(|e| failed(reason(&e)))?;
        let page = connection.request(http1::get("/metrics"), METRICS_BYTES_MAX).await;
        Ok(page.map_err(|error| failed(reason(&error)))?.text())
    };
    tokio::time::timeout(METRICS_TIME_MAX, fetch)
        .await
        .unwrap_or_else(|_| Err(failed("context deadline exceeded".to_owned())))
}

fn find_resident(page: &str) -> Result<f64, String> {
    let value = page.lines().find_map(|line| line.strip_prefix(RESIDENT));
    let value = value.map(str::trim).filter(|value| !value.is_empty());
    let value = value.ok_or_else(|| format!("could not find: {RESIDENT}"))?;
    value.parse().map_err(|_| {
        let value = go::quote(value.as_bytes());
        format!("parse error: strconv.ParseFloat: parsing {value}: invalid syntax")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_found_among_metrics() {
        let page = "HTTP/1.0 200 OK\r\n\r\n# HELP process_resident_memory_bytes Resident\n\
                    a 1\nprocess_resident_memory_bytes 3.5794944e+07\nb 2\n";
        assert_eq!(find_resident(page), Ok(35_794_944.0));
        assert_eq!(
            find_resident("404 page not found"),
            Err("could not find: process_resident_memory_bytes".to_owned())
        );
        assert_eq!(
            find_resident("process_resident_memory_bytes x"),
            Err("parse error: strconv.ParseFloat: parsing \"x\": invalid syntax".to_owned())
        );
    }
}
