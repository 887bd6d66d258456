//! Checks that the members have the same data, and that watchers receive it.

use crate::Summary;
use crate::remedy::{anywhere, long, majority_without, on, replace};
use crate::report::Severity::{Critical, Warning};
use crate::report::{Report, names};
use crate::text::safe;

pub(super) fn equal(cluster: &Summary, report: &mut Report) {
    let hashes = cluster.inspection.hashes.as_ref();
    if hashes.is_none() && cluster.members.len() > 1 {
        let text = "Equal hashes: \"quorate ctl doctor\" compares them, which reads all data";
        report.unchecked.push(text.into());
    }
    let alarmed = cluster.alarmed("CORRUPT");
    // A corrupt leader raises the alarm for an intact follower, so a comparison overrules it.
    let mut faulty = cluster.select(&|it| cluster.is_diverged(it));
    // A single voter is its own majority.
    let is_compared =
        !faulty.is_empty() || hashes.map_or(1, |all| all.len().max(1)) >= cluster.quorum();
    if faulty.is_empty() {
        faulty = cluster.select(&|it| alarmed.contains(&it.member.id));
    }
    let draft = if !alarmed.is_empty() {
        let summary = "The cluster has found corrupt data, and rejects reads and writes.";
        report.add(Critical, "corrupt", summary.into())
    } else if !faulty.is_empty() {
        let summary = format!("The data of {} differs from that of other members.", names(&faulty));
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
    // An alarm for the ID 0 says that no majority agreed.
    let majority = majority_without(cluster, &faulty).filter(|_| !alarmed.contains(&0));
    match (majority, faulty.first()) {
        (Some(_), _) if !is_compared => {
            let text = "The alarm may name an intact member, so compare the hashes first. That \
                        needs the role root, and a higher --command-timeout for a large database.";
            draft.run(text, vec![anywhere(cluster, "doctor")]);
        }
        (Some(majority), Some(member)) => {
            let text = format!("Replace {}, and then check again.", member.name());
            // "alarm disarm" clears all alarms, so it waits for the last faulty member.
            let disarms = !alarmed.is_empty() && faulty.len() == 1;
            replace(cluster, draft, &text, member, &majority, disarms);
        }
        (Some(_), None) => {
            let disarm = anywhere(cluster, "alarm disarm");
            draft.run("That member has been removed, so clear its alarm.", vec![disarm]);
        }
        (None, _) => {
            let voters = cluster.select(&|it| it.status.is_some() && !it.member.is_learner);
            let save = voters.iter().map(|it| {
                long(on(cluster, it, &format!("snapshot save member-{:x}.db", it.member.id)))
            });
            if voters.len() < cluster.voters {
                draft.step(
                    "First start the missing voters and check again: they may form a majority.",
                );
            }
            let text = "No healthy majority agrees, so remove no member. Save the data of each.";
            draft.run(text, save.collect()).step(
                "Find out which data is right, and restore all members from that snapshot or from \
                 a backup, with \"quorate utl snapshot restore\".",
            );
        }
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
