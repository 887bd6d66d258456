//! Reads the counters of the members whose record cannot be seen, such as those of etcd.
//!
//! *Absent.* Times, clients and error texts, which counters do not have.

use std::time::Duration;

use super::links::LOSSES_MAX;
use super::{Item, Rank};
use crate::check::Problem;
use crate::check::Severity::Advice;
use crate::metrics::{FAILED_CALLS, FAILURES, HANDLED, STARTED};
use crate::remedy::Remedy;
use crate::text::{age, names, safe};
use crate::{Observed, Summary};

/// One finding for all such members, if a counter shows more than restarts would.
pub(super) fn describe(cluster: &Summary) -> Option<Item> {
    let unseen = cluster.select(&|it| super::record(it).is_err() && it.page().is_ok());
    let (mut members, mut evidence, mut rank) = (Vec::new(), Vec::new(), Rank::Effect);
    for member in unseen {
        let (calls, failures) = (failed_calls(member), failures(cluster, member));
        if !calls.is_empty() {
            rank = Rank::Rejection;
        } else if failures.is_empty() {
            continue;
        }
        let uptime = member.number(STARTED).ok().map(|it| cluster.now.as_secs_f64() - it);
        let uptime = uptime.and_then(|it| Duration::try_from_secs_f64(it).ok());
        let period = uptime.map_or("since its start".to_owned(), |it| format!("in {}", age(it)));
        let counts = [calls, failures].concat().join("; ");
        evidence.push(format!("{}, {period}: {counts}.", member.name()));
        members.push(member);
    }
    let step = "Counters have neither times nor causes. Run doctor again to see whether they grow, \
                and search the member's log for warnings.";
    let kind = "recent-counters";
    let topic = if rank == Rank::Rejection { "failed-calls" } else { kind };
    let summary = format!("The counters of {} show failures or delays.", names(&members));
    let problem = Problem::new(Advice, kind, summary, evidence, Remedy::new(step)).about(&members);
    (!members.is_empty()).then_some(Item { rank, problem: Problem { topic, ..problem } })
}

fn failed_calls(member: &Observed) -> Vec<String> {
    let all = member.metrics().samples(HANDLED);
    let describe = all.iter().filter_map(|it| {
        let (code, meaning) =
            FAILED_CALLS.iter().find(|(code, _)| *code == it.label("grpc_code"))?;
        let (method, count) = (safe(it.label("grpc_method")), it.value);
        Some(format!("calls of {method} that failed with {code} ({meaning}): {count}"))
    });
    describe.collect()
}

fn failures(cluster: &Summary, member: &Observed) -> Vec<String> {
    let describe = |(name, meaning, is_election): &(&str, &str, bool)| {
        let all = member.metrics().samples(name);
        let count: f64 = all.iter().map(|it| it.value).sum();
        let peers = cluster.select(&|peer| {
            let id = format!("{:x}", peer.id());
            all.iter().any(|it| it.value > 0.0 && it.label("Remote") == id)
        });
        let peers = if peers.is_empty() { String::new() } else { format!(" ({})", names(&peers)) };
        // One restart of each member raises any counter a little, and that of an election a lot.
        let is_high = !is_election && all.iter().any(|it| it.value >= LOSSES_MAX as f64);
        let is_growing = member.increase(name).is_ok_and(|it| it > 0.0);
        (is_high || is_growing).then(|| format!("{meaning}{peers}: {count}"))
    };
    FAILURES.iter().filter_map(describe).collect()
}
