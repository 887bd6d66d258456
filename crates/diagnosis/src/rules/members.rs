//! Checks the quorum, and each member's presence, progress and version.

use std::collections::BTreeSet;
use std::time::Duration;

use super::network::is_connected;
use crate::metrics::STARTED;
use crate::remedy::{IN_THE_FILE, JOIN_SETTINGS, majority_without, on, replace};
use crate::report::Severity::{Advice, Critical, Warning};
use crate::report::{Report, names};
use crate::text::{age, safe};
use crate::{Condition, Observed, Summary};

/// This many changes in this time are too many. `etcdHighNumberOfLeaderChanges` agrees.
const LEADER_CHANGES: f64 = 4.0;
const LEADER_CHANGES_SECONDS: f64 = 900.0;

const SILENT_CAUSES: &str = "A member answers clients only after it has reached a quorum. Search \
    its log for errors of peer addresses and peer certificates, and check that it is not paused.";

const ASK_LOCALLY: &str = "If it runs Quorate, ask it on its own machine: \"quorate ctl --endpoints \
    unix:DATA-DIR/member/local.sock endpoint status\". \"snapshot save\" works there too.";

pub(super) fn split(cluster: &Summary, report: &mut Report) {
    if !cluster.inspection.other_clusters.is_empty() {
        let summary = "The endpoints belong to different clusters, which do not share data.";
        let draft = report.add(Critical, "several-clusters", summary.into());
        draft.finding.evidence.clone_from(&cluster.inspection.other_clusters);
        draft.step(
            "Correct --endpoints. If these should be one cluster, save a snapshot of each, choose \
             one, and add the other machines to it as new members with empty data directories.",
        );
    }
}

pub(super) fn quorum(cluster: &Summary, report: &mut Report) {
    let answering = cluster.select(&|it| it.status.is_some() && !it.member.is_learner).len();
    let summary = match answering {
        _ if cluster.has_quorum => return,
        1.. => "The cluster has no quorum, so writes and linearizable reads fail.",
        0 if cluster.members.iter().any(|it| it.is_silent) => "The cluster probably has no quorum.",
        // Closed ports may only mean wrong endpoints.
        0 => return,
    };
    let draft = report.add(Critical, "no-quorum", summary.into());
    if cluster.inspection.list_error.is_none() {
        let (quorum, voters) = (cluster.quorum(), cluster.voters);
        draft.evidence(format!("Writes need {quorum} of {voters} voters. Answering: {answering}."));
    }
    for member in &cluster.members {
        draft.evidence(format!("{}: {}", member.name(), cluster.condition(member).name()));
    }
    if cluster.inspection.list_error.is_some() || cluster.voters - answering >= cluster.quorum() {
        draft.step("Check from another member's machine too: only this side may be cut off.");
    }
    draft.step("Start or reconnect a majority of the voters.").step(
        "If a majority is lost for good, stop all members. \"quorate utl rescue\" then makes a \
         snapshot from the survivors' data directories. Restore that or a backup with \
         --restore-from (see docs/tasks/recovery.md).",
    );
}

pub(super) fn absent(cluster: &Summary, report: &mut Report) {
    for member in cluster.select(&|it| it.status.is_none()) {
        let (name, majority) = (member.name(), majority_without(cluster, &[member]));
        let error = safe(member.error.as_deref().unwrap_or("It did not answer."));
        if cluster.condition(member) == Condition::Unstarted {
            let summary = format!("Member {name} was added but has never started.");
            let urls = safe(&member.member.peer_ur_ls.join(", "));
            let draft = report.add(Warning, "unstarted", summary);
            draft.evidence(format!("It has the peer URL {urls}, and no client URL."));
            draft.step(&format!("Start it. {JOIN_SETTINGS}"));
            if let Some(majority) = majority {
                let remove = on(cluster, majority[0], &format!("member remove {name}"));
                draft.run("If it was added by mistake, remove it instead.", vec![remove]);
            }
            continue;
        }
        let connected = cluster.select(&|it| is_connected(&it.metrics, member));
        let problem = if member.is_reachable {
            "does not report its state"
        } else if member.is_silent && !cluster.has_quorum {
            "is probably waiting for a quorum"
        } else {
            "is unreachable"
        };
        let draft = report.add(Warning, "unreachable", format!("{name} {problem}."));
        draft.evidence(error);
        if !connected.is_empty() {
            draft.evidence(format!("It still has a peer connection to {}.", names(&connected)));
        }
        if member.is_silent {
            draft.evidence("Its client port accepts connections, but does not answer.".into());
            draft.step(SILENT_CAUSES).step(ASK_LOCALLY);
        } else {
            draft.step(
                "Start it. If it runs, check the route to its client URL, and the TLS flags.",
            );
        }
        // A member may be out of reach only from here, which is no reason to remove it.
        let is_gone = connected.is_empty() && !member.is_reachable;
        if let Some(majority) = majority.filter(|all| is_gone && all[0].has_metrics()) {
            let text = "Only if its data is lost, replace it.";
            replace(cluster, draft, text, member, &majority, false);
        }
    }
}

pub(super) fn behind(cluster: &Summary, report: &mut Report) {
    // Without a quorum, no member can make progress.
    for member in cluster.members.iter().filter(|_| cluster.has_quorum) {
        let (kind, problem) = match cluster.condition(member) {
            Condition::NoLeader => ("no-leader", "has no leader"),
            Condition::NotServing => ("lag", "does not keep up with the leader"),
            _ => continue,
        };
        let draft = report.add(Warning, kind, format!("{} {problem}.", member.name()));
        let lag = cluster.lag(member).unwrap_or(0);
        draft.evidence(format!("Committed entries that it has not applied: {lag}."));
        draft.finding.evidence.extend(member.error.as_deref().map(safe));
        draft.step(
            "If it has just started, let it catch up. Otherwise give it more network bandwidth, \
             disk speed or CPU time, and read its log.",
        );
    }
}

pub(super) fn leader_changes(cluster: &Summary, report: &mut Report) {
    const SEEN: &str = "etcd_server_leader_changes_seen_total";
    // The counter has no times, so only its mean rate and its latest increase are known.
    let evidence = |member: &Observed| {
        let changes = member.metrics.number(SEEN)? - 1.0;
        let uptime = report.now.as_secs_f64() - member.metrics.number(STARTED)?;
        let is_frequent = changes * LEADER_CHANGES_SECONDS >= LEADER_CHANGES * uptime;
        let is_recent = member.increase(SEEN) > Some(0.0);
        let latest = if is_recent { ", the latest just now" } else { "" };
        let (name, uptime) = (member.name(), age(Duration::try_from_secs_f64(uptime).ok()?));
        (changes >= LEADER_CHANGES && (is_frequent || is_recent))
            .then(|| format!("{name} has seen {changes} changes in {uptime}{latest}."))
    };
    let evidence: Vec<_> = cluster.members.iter().filter_map(evidence).collect();
    // A member with a bad link also counts each time that it finds the same leader again.
    if evidence.len() > cluster.select(&Observed::has_metrics).len() / 2 {
        let draft = report.add(Warning, "leader-changes", "The leader changes often.".into());
        draft.finding.evidence = evidence;
        draft.step("If planned restarts or transfers were the cause, wait: the finding expires.");
        draft.step(&format!(
            "Otherwise look for slow disks, lost packets and a lack of CPU time. If you cannot \
             remove the cause, restart one member at a time with a higher --election-timeout. \
             {IN_THE_FILE}"
        ));
    }
}

pub(super) fn versions(cluster: &Summary, report: &mut Report) {
    let all = cluster.members.iter().filter_map(|it| Some((it, &*it.status.as_ref()?.version)));
    let minor = |version: &str| version.split('.').take(2).collect::<Vec<_>>().join(".");
    let (summary, step) = if all.clone().any(|(_, it)| ["3.5.0", "3.5.1", "3.5.2"].contains(&it)) {
        (
            "etcd 3.5.0 to 3.5.2 can lose committed changes in a crash.",
            "Restart one member at a time with the latest release of etcd 3.5.",
        )
    } else if all.clone().map(|(_, it)| minor(it)).collect::<BTreeSet<_>>().len() > 1 {
        (
            "The members run different minor versions.",
            "Finish the upgrade or the downgrade: restart the remaining members, one at a time, \
             with the intended version.",
        )
    } else {
        return;
    };
    let draft = report.add(Warning, "versions", summary.into()).step(step);
    for (member, version) in all {
        let product = if member.is_quorate { "Quorate, as etcd" } else { "etcd" };
        draft.evidence(format!("{} runs {product} {}.", member.name(), safe(version)));
    }
}

pub(super) fn count(cluster: &Summary, report: &mut Report) {
    let (voters, quorum) = (cluster.voters, cluster.quorum());
    let summary = match voters {
        _ if cluster.inspection.list_error.is_some() => return,
        1 => "The cluster has one voter only, so it stops when that member does.".to_owned(),
        2.. if voters.is_multiple_of(2) => {
            format!("{voters} voters tolerate no more failures than {}.", voters - 1)
        }
        _ => return,
    };
    let draft = report.add(Advice, "voters", summary);
    draft.evidence(format!("The quorum is {quorum} of {voters}."));
    draft.step("For production, run three or five voters on separate machines.");
}

/// Says which members could be checked only in part.
pub(super) fn coverage(cluster: &Summary, report: &mut Report) {
    if let Some(error) = &cluster.inspection.list_error {
        report.unchecked.push(format!("Members that --endpoints does not name: {}", safe(error)));
    }
    report.skip("The state", &cluster.select(&|it| it.status.is_none()), "no answer");
    report.skip(
        "Disks, links, clocks, leader changes, compaction, watchers and the backup",
        &cluster.select(&|it| it.status.is_some() && !it.has_metrics()),
        super::NO_METRICS,
    );
    report.skip(
        "Disk latency, links and watchers",
        &cluster.select(&|it| it.has_metrics() && it.earlier.0.is_empty()),
        "the metrics have been read only once",
    );
    for member in cluster.select(&|it| it.has_leader() && !it.is_tested) {
        if let Some(error) = &member.error {
            report.skip("The ability to commit", &[member], &safe(error));
        }
    }
}
