//! `check`: runs a write load against a cluster, and reports PASS or FAIL.
//!
//! ```text
//!  producer -> queue -> clients, each on its own connection -> report -> PASS or FAIL
//! ```
//!
//! *Invariants.* A check writes only under its prefix, requires that prefix to be empty, and
//! deletes its keys afterwards. The first signal only stops the load; a second signal exits at once
//! and may leave keys behind.
//!
//! *Contract.* `command/check.go` and `pkg/report` of etcd v3.7.

mod datascale;
mod perf;
mod report;

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use base::Rng;
use base::go;
use bytes::Bytes;
use cli::command::{Call, Command, Group};
use cli::failure::{self, Failure, Outcome};
use cli::flag::Flag;
use cli::output::print_line;
use futures_util::future::try_join_all;
use proto::etcdserverpb as pb;
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::client::{Client, RequestError, bounded};
use super::global::Settings;
use super::range::every_key;
use super::session::{Interrupts, fail};
use cli::bar::Bar;
use report::Report;

/// The timeout of each cleanup step: deleting the keys, compacting and defragmenting.
const CLEANUP_TIME_MAX: Duration = Duration::from_secs(30);
/// The conventional exit code of a process interrupted by Ctrl-C.
const INTERRUPTED: u8 = 130;

pub(crate) static CHECK: Command = Command {
    name: "check",
    usage: "<subcommand>",
    short: "Test a cluster's write performance or memory use",
    group: Group::Utility,
    commands: &[&perf::PERF, &datascale::DATASCALE],
    ..Command::EMPTY
};

// Flags that both checks accept.
const AUTO_COMPACT: Flag =
    Flag::bool("auto-compact", "Afterwards, compact the entire history up to the test's end");
const AUTO_DEFRAG: Flag = Flag::bool("auto-defrag", "Afterwards, defragment each endpoint");

/// Selects by `--load` among the plans for a small, a medium, a large and an extra large load.
fn plan(call: &Call, [small, medium, large, extra]: [(u64, usize); 4]) -> Outcome<(u64, usize)> {
    match call.values.text("load") {
        "s" | "small" => Ok(small),
        "m" | "medium" => Ok(medium),
        "l" | "large" => Ok(large),
        "xl" | "xLarge" => Ok(extra),
        other => Err(Failure::new(failure::BAD_FEATURE, format!("unknown load option {other}"))),
    }
}

/// The failure of a check whose FAIL lines have already been printed.
fn failed() -> Failure {
    Failure::silent(failure::ERROR)
}

/// Connects the client for setup and cleanup, and fails if `prefix` already has keys. `quotes`
/// surround the suggested command in the error, which differs between etcdctl's two checks.
async fn begin(
    settings: &Settings,
    prefix: &str,
    deadline: Option<Instant>,
    quotes: &str,
) -> Outcome<Client> {
    if prefix.is_empty() {
        return Err(failure::bad_args("--prefix is empty, so every key would be deleted; omit it"));
    }
    let client = Client::connect_to(settings, &settings.endpoints, deadline).await?;
    let (key, range_end) = every_key(prefix.as_bytes());
    let request = pb::RangeRequest { key, range_end, limit: 1, ..Default::default() };
    let response = client.send_repeatable(&rpc::kv::RANGE, &request).await.map_err(fail)?;
    if !response.kvs.is_empty() {
        let quoted = go::quote(prefix.as_bytes());
        let reason = format!(
            "prefix {quoted} has keys. Delete with {quotes}etcdctl del --prefix {prefix}{quotes} \
             first"
        );
        return Err(Failure::new(failure::INVALID_INPUT, reason));
    }
    Ok(client)
}

/// Connects `clients` clients concurrently. Each client starts with a different endpoint.
async fn connect_all(
    settings: &Settings,
    clients: usize,
    deadline: Option<Instant>,
) -> Outcome<Vec<Client>> {
    // Large loads need more than the usual 1024 descriptors. If the limit cannot be raised, the
    // connections report the lack of descriptors later.
    let _ = platform::raise_descriptor_limit();
    let connect = async |index: usize| {
        let mut endpoints = settings.endpoints.clone();
        let count = endpoints.len().max(1);
        endpoints.rotate_left(index % count);
        Client::connect_to(settings, &endpoints, deadline).await
    };
    try_join_all((0..clients).map(connect)).await
}

/// Generates put requests with random keys.
struct Puts {
    prefix: Vec<u8>,
    key_bytes: usize,
    value: Bytes,
    random: Rng,
}

impl Puts {
    fn new(prefix: &str, key_bytes: usize, value_bytes: usize) -> Puts {
        let now = platform::clock::since_epoch();
        let seed = now.as_nanos() as u64 ^ u64::from(std::process::id()) << 32;
        let (prefix, value) = (prefix.as_bytes().to_vec(), Bytes::from(vec![0; value_bytes]));
        Puts { prefix, key_bytes, value, random: Rng::new(seed) }
    }

    fn next(&mut self) -> pb::PutRequest {
        let mut key = self.prefix.clone();
        key.extend_from_slice(&self.random.next_u64().to_be_bytes());
        key.resize(self.prefix.len() + self.key_bytes, 0);
        pb::PutRequest { key: key.into(), value: self.value.clone(), ..Default::default() }
    }
}

/// Sends the queued puts over all clients until the queue is closed. Each response advances `bar`.
async fn work(
    clients: Vec<Client>,
    queue: mpsc::Receiver<pb::PutRequest>,
    bar: Option<&Bar>,
) -> Outcome<Report> {
    let start = Instant::now();
    let queue = Rc::new(Mutex::new(queue));
    let mut workers = Vec::with_capacity(clients.len());
    for client in clients {
        let (queue, bar) = (Rc::clone(&queue), bar.cloned());
        workers.push(tokio::task::spawn_local(async move {
            let mut report = Report::default();
            loop {
                let request = queue.lock().await.recv().await;
                let Some(request) = request else { return report };
                let start = Instant::now();
                let response = client.send(&rpc::kv::PUT, &request).await;
                report.add(response.map(|_| start.elapsed()).map_err(|error| error.to_string()));
                if let Some(bar) = &bar {
                    bar.add(1);
                }
            }
        }));
    }
    let mut report = Report::default();
    for worker in workers {
        report.merge(worker.await.map_err(fail)?);
    }
    report.total = start.elapsed();
    Ok(report)
}

/// Waits for `work`, and also returns whether a signal interrupted it. The first signal stops the
/// producer, so that the queue drains. A second signal aborts the command.
async fn wait_for_load(
    work: impl Future<Output = Outcome<Report>>,
    producer: JoinHandle<()>,
    interrupts: &mut Interrupts,
) -> Outcome<(Report, bool)> {
    let mut work = pin!(work);
    tokio::select! {
        report = &mut work => {
            producer.await.map_err(fail)?;
            return Ok((report?, false));
        }
        () = interrupts.next() => producer.abort(),
    }
    tokio::select! {
        report = &mut work => Ok((report?, true)),
        () = interrupts.next() => Err(Failure::silent(INTERRUPTED)),
    }
}

/// Deletes the check's keys, and returns the revision of the deletion.
async fn remove(client: &Client, prefix: &str) -> Result<i64, RequestError> {
    let (key, range_end) = every_key(prefix.as_bytes());
    let request = pb::DeleteRangeRequest { key, range_end, prev_kv: false };
    let response = client.send(&rpc::kv::DELETE_RANGE, &request).await?;
    Ok(response.header.map_or(0, |header| header.revision))
}

/// Applies `--auto-compact` and `--auto-defrag`. `revision` is the revision at which the keys were
/// deleted, or `None` if the deletion failed.
async fn compact_and_defragment(
    call: &Call,
    settings: &Settings,
    client: &Client,
    revision: Option<i64>,
) -> Outcome {
    if let Some(revision) = revision
        && call.values.bool("auto-compact")
    {
        print_line(format!("Compacting with revision {revision}"))?;
        let request = pb::CompactionRequest { revision, physical: true };
        bounded(CLEANUP_TIME_MAX, client.send(&rpc::kv::COMPACT, &request)).await?;
        print_line(format!("Compacted with revision {revision}"))?;
    }
    if call.values.bool("auto-defrag") {
        for endpoint in &settings.endpoints {
            let quoted = go::quote(endpoint.as_bytes());
            print_line(format!("Defragmenting {quoted}"))?;
            let deadline = Some(Instant::now() + CLEANUP_TIME_MAX);
            let client =
                Client::connect_to(settings, std::slice::from_ref(endpoint), deadline).await?;
            client.send(&rpc::maintenance::DEFRAGMENT, &pb::DefragmentRequest {}).await?;
            print_line(format!("Defragmented {quoted}"))?;
        }
    }
    Ok(())
}

/// Prints the errors of the puts, and returns whether there were any.
fn report_errors(report: &Report) -> Outcome<bool> {
    if report.errors.is_empty() {
        return Ok(false);
    }
    print_line("FAIL: too many errors")?;
    for (error, count) in &report.errors {
        print_line(format!("FAIL: ERROR({error}) -> {count}"))?;
    }
    Ok(true)
}
