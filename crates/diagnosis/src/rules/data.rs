//! Checks that the members have the same data, and that watchers receive it.
//!
//! *Invariants.* Only a comparison shows which data is right, because a corrupt leader raises the
//! alarm for an intact follower. A replacement needs a compared quorum, and disarming needs all
//! remaining voters compared.

use crate::remedy::{anywhere, as_called, long, majority_without, on, replace};
use crate::report::Severity::{Critical, Warning};
use crate::report::{Draft, Report, names};
use crate::text::safe;
use crate::{Observed, Summary};

pub(super) fn equal(cluster: &Summary, report: &mut Report) {
    let hashes = cluster.inspection.hashes.as_ref();
    if hashes.is_none() && cluster.members.len() > 1 {
        let text = "Equal hashes: \"quorate ctl doctor\" compares them, which reads all data";
        report.unchecked.push(text.into());
    }
    let alarmed = cluster.alarmed("CORRUPT");
    let diverged = cluster.select(&|it| cluster.is_diverged(it));
    let draft = if !alarmed.is_empty() {
        let summary = "The cluster has found corrupt data, and rejects reads and writes.";
        report.add(Critical, "corrupt", summary.into())
    } else if !diverged.is_empty() {
        let summary =
            format!("The data of {} differs from that of other members.", names(&diverged));
        report.add(Critical, "diverged", summary)
    } else {
        return;
    };
    for id in &alarmed {
        draft.evidence(format!("Alarm CORRUPT was raised by member {id:x}."));
    }
    for member in &cluster.members {
        if let Some(hash) = hashes.and_then(|all| all.get(&member.member.id)) {
            draft.evidence(format!("{} has {hash}.", member.name()));
        }
        if !member.diverged.is_empty() {
            let ids = safe(&member.diverged.join(", "));
            draft.evidence(format!("{} reports different data on {ids}.", member.name()));
        }
    }
    repair(cluster, draft, &alarmed, &diverged);
}

/// Whether doctor or the members themselves have compared this member's data.
fn is_compared(cluster: &Summary, member: &Observed) -> bool {
    let is_reported = cluster.members.iter().any(|it| !it.diverged.is_empty());
    let hashes = cluster.inspection.hashes.as_ref();
    hashes.is_some_and(|all| all.contains_key(&member.member.id))
        || (is_reported && member.status.is_some())
}

fn repair(cluster: &Summary, draft: &mut Draft, alarmed: &[u64], diverged: &[&Observed]) {
    // A single voter cannot be compared.
    let is_alone = cluster.voters == 1;
    let unknown =
        cluster.select(&|it| !is_alone && !it.member.is_learner && !is_compared(cluster, it));
    let mut faulty = cluster.select(&|it| {
        cluster.is_diverged(it) || (alarmed.contains(&it.member.id) && !is_compared(cluster, it))
    });
    faulty.sort_by_key(|it| !cluster.is_diverged(it));
    let doubtful = [faulty.as_slice(), &unknown].concat();
    if doubtful.is_empty() {
        let text = "No voter's data differs now, so clear the alarm.";
        draft.run(text, vec![anywhere(cluster, "alarm disarm")]);
        return;
    }
    if let Some((member, majority)) = faulty.first().zip(majority_without(cluster, &doubtful)) {
        let text = format!("Replace {}, and then check again.", member.name());
        // "alarm disarm" clears all alarms, so it waits for the last doubtful member.
        let is_last = doubtful.iter().all(|it| it.member.id == member.member.id);
        return replace(cluster, draft, &text, member, &majority, is_last && !alarmed.is_empty());
    }
    if !unknown.is_empty() {
        let text = format!(
            "First compare the hashes of {}. That needs the role root, and a higher \
             --command-timeout for a large database. Start any stopped voter, or remove it if it \
             is lost for good.",
            names(&unknown)
        );
        draft.run(&text, vec![as_called("doctor")]);
    }
    if unknown.is_empty() || !diverged.is_empty() {
        let voters = cluster.select(&|it| it.status.is_some() && !it.member.is_learner);
        let save = voters.iter().map(|it| {
            long(on(cluster, it, &format!("snapshot save member-{:x}.db", it.member.id)))
        });
        let text = "No healthy majority agrees, so remove no member that has data. Save snapshots.";
        draft.run(text, save.collect()).step(
            "Find out which data is right, and restore all members from that snapshot or from \
             a backup, with --restore-from (see docs/tasks/recovery.md).",
        );
    }
}

pub(super) fn watchers(cluster: &Summary, report: &mut Report) {
    for member in &cluster.members {
        let slow = member.sustained("etcd_debugging_mvcc_slow_watcher_total");
        // etcd also counts each new watcher of an earlier revision, for up to 100 ms.
        let is_backlog =
            member.is_quorate || member.sustained("etcd_debugging_mvcc_pending_events_total") > 0.0;
        if slow > 0.0 && is_backlog {
            let summary = format!("Watchers of {} do not keep up.", member.name());
            let all = member.metrics.counters().watchers;
            let draft = report.add(Warning, "slow-watchers", summary);
            draft.evidence(format!("Behind in both readings: {slow} of {all} watchers.")).step(
                "Restart the client that has stopped reading, or let it watch fewer keys. \
                 \"quorate ctl top\" shows the prefixes that change most.",
            );
        }
    }
}
