//! `kubernetes`: simulates the requests that Kubernetes API servers send for a cluster of a given
//! size.
//!
//! ```text
//!  fill       create all node leases and pods
//!  load       renewals, pod changes, gets, paged lists      latency is measured for each kind
//!  meanwhile  each API server watches leases and pods       the delay of events is measured
//!             leases for events, compactions                only with their flags
//! ```
//!
//! *Invariants.* Only keys under [`PREFIX`] are touched. They are deleted before and after the run.
//! Only a compaction affects other keys, whose history it also discards.
//!
//! *Contract.* `k8s.io/apiserver` v0.37 and v0.38: `pkg/storage/etcd3` and `pkg/storage/cacher`.

mod cache;
mod compactor;
mod events;
mod objects;
mod shares;
mod watchers;
mod work;

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Instant;

use base::key::prefix_end;
use cli::command::{Args, Call, Command};
use cli::failure::{Outcome, fail};
use cli::flag::{Flag, Values};
use cli::output::{print, report};
use proto::etcdserverpb as pb;
use tonic::Status;

use crate::commands::{count, int};
use crate::global::{Settings, rpc_failure, text_of};
use crate::load::{Load, Measured, run};
use crate::pace::Limits;
use crate::report::{Section, outcome, print_sections};
use crate::tally::Tally;
use objects::{Objects, PREFIX};
use shares::Shares;
use work::{Cluster, EVENT, Fill, KINDS, Mix, RENEWAL, WRITES};

pub(crate) static KUBERNETES: Command = Command {
    name: "kubernetes",
    short: "Simulate the API servers of a Kubernetes cluster",
    long: "\
Simulate the API servers of a Kubernetes cluster.

Renews node leases, creates, updates and deletes pods, and sends gets and paged lists, while
each API server watches all changes. --clients defaults to 128 here, and --conns to 16. All keys
are under /quorate-bench/kubernetes/, and are deleted before and after the load. Quorate only.

With --kubernetes-version 1.38, a get or a list reads only the current revision, and then waits
until the API server's watch has reached it. Transactions do not read after a conflict, and
watches do not ask for previous values.

Use a test cluster: the load can fill the quota, and --compaction-interval discards the history
of all keys. With that flag, the table also shows the writes during and between compactions.",
    example: "\
# Latency at the normal load of 5000 nodes
{tool} kubernetes --nodes 5000 --rate 500
# 1000 nodes with large pods, events and compactions
{tool} kubernetes --nodes 1000 --rate 100 --pod-size 10000 --pod-size-max 70000 \\
  --events --compaction-interval 5m --duration 20m",
    flags: &[
        int("nodes", "1000", "Number of nodes, each with a lease object"),
        int("pods-per-node", "10", "Number of pods on each node"),
        int("pod-size", "4096", "Size of each pod object in bytes"),
        Flag::int(
            "pod-size-max",
            "Draw each pod's size between --pod-size and this; most are small",
        ),
        Flag::int("pod-rate", "Changes of pods a second; needs --rate; 0 is 30% of --rate"),
        Flag::bool(
            "events",
            "Create an event, which expires after an hour, for each change of a pod",
        ),
        Flag::duration(
            "compaction-interval",
            "0",
            "Time between compactions; an API server uses 5m; 0 is never",
        ),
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
    args: Args::AtMost(0),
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

/// Reads the flags that describe the cluster.
fn read_cluster(values: &Values) -> Outcome<Cluster> {
    let nodes = count(values, "nodes")?;
    let pods = count(values, "pods-per-node")?.saturating_mul(nodes);
    if !(1..=OBJECTS_MAX).contains(&nodes) || !(1..=OBJECTS_MAX).contains(&pods) {
        return Err(fail(format!("expected from 1 to {OBJECTS_MAX} nodes and pods")));
    }
    let size = |name| count(values, name).map(|bytes| bytes.min(POD_BYTES_MAX) as usize);
    let pod_sizes = match (size("pod-size")?, size("pod-size-max")?) {
        (size, 0) => size..=size,
        (least, most) if least <= most => least..=most,
        _ => return Err(fail("expected a --pod-size-max of at least --pod-size")),
    };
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
    Ok(Cluster::new(Objects::new(nodes as usize, pods as usize, pod_sizes, source), api_servers))
}

/// Reads the flags that say which requests are sent, and how often.
fn read_shares(values: &Values) -> Outcome<Shares> {
    let (rate, pod_rate) = (count(values, "rate")?, count(values, "pod-rate")?);
    if rate == 0 && pod_rate > 0 {
        return Err(fail("--pod-rate needs --rate, such as a tenth of --nodes"));
    }
    let shares = Shares::new(rate, pod_rate, values.bool("events"));
    Ok(if values.bool("only-renewals") { shares.only_renewals() } else { shares })
}

async fn kubernetes(call: &mut Call) -> Outcome {
    let values = &call.values;
    let (cluster, shares) = (read_cluster(values)?, read_shares(values)?);
    let Cluster { objects, caches, events, compactor } = cluster.clone();
    let (has_events, period) = (values.bool("events"), values.duration("compaction-interval"));
    let length = values.duration("duration");
    let mut settings = Settings::of(call).await?;
    if !values.changed("clients") {
        settings.clients = CLIENTS;
    }
    if !values.changed("conns") {
        settings.connections = CONNECTIONS;
    }
    // Each client needs at least one node and one pod of its own.
    settings.clients = settings.clients.min(objects.nodes()).min(objects.count() - objects.nodes());

    let endpoint = settings.endpoints[0].clone();
    let client = endpoint.client().map_err(rpc_failure)?;
    delete_all(&client).await.map_err(rpc_failure)?;
    fill(&settings, &objects).await?;
    let mut watchers = watchers::start(&settings, objects, caches)?;
    watchers.all().await?;
    let (mut leases, mut compactions) = (Vec::new(), Tally::default());
    if has_events {
        events.grant(&client, &mut leases).await.map_err(rpc_failure)?;
    }

    let began = Instant::now();
    let limits = Limits { rate: shares.rate(), length: Some(length), ..Limits::default() };
    let load = Load { methods: work::METHODS.into(), kinds: 2 * KINDS.len(), limits };
    let load = run(&settings, load, |share| {
        Box::new(Mix::new(cluster.clone(), share.clients.clone(), settings.clients, shares))
    });
    let compacting = compactor.run(&client, period, length, shares.rate(), &mut compactions);
    let measured = tokio::select! {
        measured = load => measured?,
        never = events.replace_leases(&client, &mut leases), if has_events => match never {},
        never = compacting, if !period.is_zero() => match never {},
    };
    let sent = measured.tallies.iter().map(|tally| tally.latencies.count() + tally.failed()).sum();
    let unsent = ((shares.rate() as f64 * length.as_secs_f64()) as u64).saturating_sub(sent);
    if unsent > 0 {
        report(format!("Warning: the load fell behind --rate; {unsent} requests were not sent"));
    }
    if compactor.is_running() {
        report("Warning: the last compaction has not ended, so the results lack its duration");
    }
    // The results of a long run are shown also if a watch has failed, or the keys remain.
    let ended = async {
        watchers::end(&endpoint).await.map_err(rpc_failure)?;
        watchers.all().await
    };
    let ended = ended.await;
    let mut watched = ended.as_ref().cloned().unwrap_or_default();
    if let Err(failure) = &ended {
        watched.fail(failure.reason());
    }
    let watched = Section::new("watch event", watched, measured.began, began.elapsed());
    let compactions = (!period.is_zero()).then_some(compactions);
    let sections = sections(&measured, watched, has_events, compactions);

    // The events go first, lease by lease: one deletion of millions of keys would time out.
    let deleted = events::revoke(&client, &leases).await.and(delete_all(&client).await);
    if values.bool("json") {
        print_sections(call, &sections)
    } else {
        print(table(&sections).as_bytes())
    }?;
    let remains = |status| format!("cannot delete the keys under {PREFIX}: {}", text_of(&status));
    deleted.map_err(remains).map_err(fail).and(ended.map(drop)).and(outcome(&sections))
}

/// Orders the measurements. Those that only a flag asks for come last.
fn sections(
    measured: &Measured,
    watched: Section,
    has_events: bool,
    compactions: Option<Tally>,
) -> Vec<Section> {
    let (between, during) = measured.tallies.split_at(KINDS.len());
    let section = |name: &str, tally| Section::new(name, tally, measured.began, measured.total);
    let of_kind = |at: usize| section(KINDS[at], [&between[at], &during[at]].into_iter().sum());
    let mut sections: Vec<_> = (0..EVENT).map(of_kind).chain([watched]).collect();
    sections.extend(has_events.then(|| of_kind(EVENT)));
    if let Some(compactions) = compactions {
        sections.push(section("compaction", compactions));
        for (name, tallies) in [("write during", during), ("write between", between)] {
            sections.push(section(name, WRITES.iter().map(|kind| &tallies[*kind]).sum()));
        }
    }
    sections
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

async fn delete_all(client: &rpc::Client) -> Result<(), Status> {
    let (key, range_end) = (PREFIX.into(), prefix_end(PREFIX.as_bytes()).into());
    let request = pb::DeleteRangeRequest { key, range_end, prev_kv: false };
    client.unary(&rpc::kv::DELETE_RANGE, &request).await.map(drop)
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
