//! `kubernetes`: simulates the requests that Kubernetes API servers send for a cluster of a given
//! size.
//!
//! ```text
//!  fill       create all node leases and pods
//!  load       renewals, pod changes, gets, paged lists      latency is measured for each kind
//!  meanwhile  each API server watches leases and pods       the delay of events is measured
//! ```
//!
//! *Invariants.* Only keys under [`PREFIX`] are touched. They are deleted before and after the run.
//!
//! *Contract.* `k8s.io/apiserver` v0.37 and v0.38: `pkg/storage/etcd3` and `pkg/storage/cacher`.

mod cache;
mod objects;
mod watchers;
mod work;

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Instant;

use base::key::prefix_end;
use cli::command::{Call, Command};
use cli::failure::{Outcome, fail};
use cli::flag::Flag;
use cli::output::print;
use proto::etcdserverpb as pb;
use tonic::Status;

use crate::commands::{count, int};
use crate::endpoint::Endpoint;
use crate::global::{Settings, rpc_failure};
use crate::load::{Load, run};
use crate::pace::Limits;
use crate::report::{Section, show};
use cache::Caches;
use objects::{Objects, PREFIX};
use work::{Fill, Mix, RENEWAL, turns_per_renewal};

pub(crate) static KUBERNETES: Command = Command {
    name: "kubernetes",
    short: "Simulate the API servers of a Kubernetes cluster",
    long: "\
Simulate the API servers of a Kubernetes cluster.

Renews node leases, creates, updates and deletes pods, and sends gets and paged lists, while
each API server watches all changes. --clients defaults to 128 here, and --conns to 16. All keys
are under /quorate-bench/kubernetes/ and are deleted at the end. Quorate only.

With --kubernetes-version 1.38, a get or a list reads only the current revision, and then waits
until the API server's watch has reached it. Transactions do not read after a conflict, and
watches do not ask for previous values.",
    example: "\
# Latency at the normal load of 5000 nodes
{tool} kubernetes --nodes 5000 --rate 500",
    flags: &[
        int("nodes", "1000", "Number of nodes, each with a lease object"),
        int("pods-per-node", "10", "Number of pods on each node"),
        int("pod-size", "4096", "Size of each pod object in bytes"),
        int("api-servers", "2", "Number of API servers, each of which watches every resource"),
        Flag::text("kubernetes-version", "1.37", "Release whose requests to send: 1.37 or 1.38")
            .one_of(&["1.37", "1.38"]),
        Flag::bool("only-renewals", "Send only node lease renewals"),
        Flag::duration("duration", "30s", "How long to send requests"),
        Flag::int(
            "rate",
            "Lease renewals a second, with latency measured from when each request is due; a real \
             cluster sends a tenth of --nodes; 0 is unlimited",
        ),
    ],
    run: Some(|call| Box::pin(kubernetes(call))),
    ..Command::EMPTY
};

/// The default of `--clients` for this command. `CONNECTIONS` is the default of `--conns`.
const CLIENTS: usize = 128;
const CONNECTIONS: usize = 16;
/// The seconds between two lease renewals of a node.
const RENEWAL_INTERVAL: f64 = 10.0;
/// The percentiles that the table shows.
const PERCENTS: [f64; 5] = [50.0, 90.0, 99.0, 99.9, 99.99];

/// Where the API servers read objects.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Store,
    Cache,
}

async fn kubernetes(call: &mut Call) -> Outcome {
    let values = &call.values;
    let nodes = count(values, "nodes")?;
    let pods = count(values, "pods-per-node")?.saturating_mul(nodes);
    if !(1..=OBJECTS_MAX).contains(&nodes) || !(1..=OBJECTS_MAX).contains(&pods) {
        return Err(fail(format!("expected from 1 to {OBJECTS_MAX} nodes and pods")));
    }
    let pod_size = count(values, "pod-size")?.min(POD_BYTES_MAX) as usize;
    let api_servers = count(values, "api-servers")? as usize;
    let source = match values.text("kubernetes-version") {
        "1.37" => Source::Store,
        "1.38" if api_servers > 0 => Source::Cache,
        "1.38" => return Err(fail("--kubernetes-version 1.38 needs --api-servers of at least 1")),
        other => {
            let text = format!("unknown --kubernetes-version {other:?}; expected 1.37 or 1.38");
            return Err(fail(text));
        }
    };
    let only_renewals = values.bool("only-renewals");
    let rate = count(values, "rate")?.saturating_mul(turns_per_renewal(only_renewals));
    let length = Some(values.duration("duration"));
    let mut settings = Settings::of(call).await?;
    if !values.changed("clients") {
        settings.clients = CLIENTS;
    }
    if !values.changed("conns") {
        settings.connections = CONNECTIONS;
    }
    // Each client needs at least one node and one pod of its own.
    settings.clients = settings.clients.min(nodes.min(pods) as usize);

    let endpoint = settings.endpoints[0].clone();
    delete_all(&endpoint).await.map_err(rpc_failure)?;
    let objects = Arc::new(Objects::new(nodes as usize, pods as usize, pod_size, source));
    fill(&settings, &objects).await?;
    let caches: Caches = (0..api_servers).map(|_| Default::default()).collect();
    let mut watchers = watchers::start(&settings, Arc::clone(&objects), Arc::clone(&caches))?;
    watchers.all().await?;

    let began = Instant::now();
    let limits = Limits { rate, length, ..Limits::default() };
    let load = Load { methods: work::METHODS.into(), kinds: work::KINDS.len(), limits };
    let clients = settings.clients;
    let measured = run(&settings, load, |share| {
        let (objects, caches) = (Arc::clone(&objects), Arc::clone(&caches));
        Box::new(Mix::new(objects, caches, share.clients.clone(), clients, only_renewals))
    })
    .await?;
    watchers::end(&endpoint).await.map_err(rpc_failure)?;
    let mut sections = Section::each(&work::KINDS, measured);
    let events = watchers.all().await?;
    let (start, total) = (sections[0].began, began.elapsed());
    sections.push(Section::new("watch event", events, start, total));
    delete_all(&endpoint).await.map_err(rpc_failure)?;
    if values.bool("json") {
        return show(call, &sections);
    }
    print(table(&sections).as_bytes())
}

/// The upper limit for the number of nodes, and for the number of pods.
const OBJECTS_MAX: u64 = 10_000_000;
/// The largest pod size. It stays below etcd's default request limit of 1.5 MiB.
const POD_BYTES_MAX: u64 = 1 << 20;

/// Creates all leases and pods.
async fn fill(settings: &Settings, objects: &Arc<Objects>) -> Outcome {
    let load = Load::of(rpc::kv::TXN.path(), Limits::of(objects.count() as u64, 0));
    let measured = run(settings, load, |share| {
        Box::new(Fill { objects: Arc::clone(objects), current: vec![0; share.clients.len()] })
    });
    measured.await?.check("create an object")
}

async fn delete_all(endpoint: &Endpoint) -> Result<(), Status> {
    let (key, range_end) = (PREFIX.into(), prefix_end(PREFIX.as_bytes()).into());
    let request = pb::DeleteRangeRequest { key, range_end, prev_kv: false };
    endpoint.client()?.unary(&rpc::kv::DELETE_RANGE, &request).await.map(drop)
}

/// Formats the results as a table with one row for each kind of request.
fn table(sections: &[Section]) -> String {
    let renewals = sections[RENEWAL].rate();
    let nodes = renewals * RENEWAL_INTERVAL;
    let mut out = format!("Renewals/sec:\t{renewals:.4}\nNodes at one in 10 s:\t{nodes:.0}\n\n");
    let _ = write!(out, "{:<14}{:>10}{:>11}", "milliseconds", "requests", "per sec");
    for percent in PERCENTS {
        let _ = write!(out, "{:>10}", format!("{percent}%"));
    }
    let _ = writeln!(out, "{:>10}{:>8}", "slowest", "errors");
    let millis = |seconds: f64| seconds * 1000.0;
    for section in sections {
        let latencies = &section.tally.latencies;
        let (count, rate) = (latencies.count(), section.rate());
        let _ = write!(out, "{:<14}{count:>10}{rate:>11.1}", section.name);
        for percent in PERCENTS {
            let _ = match latencies.percentile(percent) {
                Some(latency) => write!(out, "{:>10.3}", millis(latency)),
                None => write!(out, "{:>10}", "-"),
            };
        }
        let (slowest, failed) = (millis(latencies.slowest()), section.tally.failed());
        let _ = writeln!(out, "{slowest:>10.3}{failed:>8}");
    }
    for section in sections {
        for (error, count) in &section.tally.errors {
            let _ = writeln!(out, "  [{count}]\t{}: {error}", section.name);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tally::Tally;
    use std::time::{Duration, SystemTime};

    #[test]
    fn every_kind_has_a_line() {
        let mut renewals = Tally::default();
        (0..100).for_each(|_| renewals.add(Duration::ZERO, Duration::from_millis(2)));
        let mut lists = Tally::default();
        lists.fail("etcdserver: request timed out");
        let section =
            |name, tally| Section::new(name, tally, SystemTime::UNIX_EPOCH, Duration::from_secs(4));
        let text = table(&[section("renewal", renewals), section("list", lists)]);
        for line in [
            "Renewals/sec:\t25.0000\nNodes at one in 10 s:\t250\n\n",
            "renewal              100       25.0     2.000     2.000     2.000         -",
            "list                   0        0.0         -",
            "0.000       1\n  [1]\tlist: etcdserver: request timed out\n",
        ] {
            assert!(text.contains(line), "{line} in {text}");
        }
    }
}
