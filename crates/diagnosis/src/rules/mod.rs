//! The checks, and their order.
//!
//! *Invariants.* Commands assume one known cluster with equal data. While that is in doubt, only
//! the finding about the doubt has any: others could compact, remove or unblock the wrong copy.

mod certificates;
mod data;
mod disks;
mod members;
mod network;
mod restore;
mod space;

use std::time::Duration;

use proto::quorate::v1::{Diagnosis, Finding, RemedyStep};

use crate::report::Report;
use crate::text::safe;
use crate::{Summary, backup, needs_action};

pub(crate) use space::QUOTA_WARNING;

/// Why a check lacks its measurement, with the remedy.
const NO_METRICS: &str = "/metrics cannot be read; give \"quorate ctl doctor --metrics-endpoints\" \
                          each member's --listen-client-http-urls or --listen-metrics-urls";

/// Findings of equal severity keep this order, in which a cause precedes its effects.
const RULES: &[fn(&Summary, &mut Report)] = &[
    certificates::expired,
    members::split,
    data::equal,
    disks::stalled,
    network::cut,
    members::quorum,
    disks::space,
    space::quota,
    members::absent,
    disks::slow,
    network::slow,
    members::behind,
    backup::check,
    restore::flag_set,
    certificates::expiring,
    certificates::old_authorities,
    network::clocks,
    space::compaction,
    members::leader_changes,
    data::watchers,
    members::versions,
    members::count,
    members::coverage,
];

/// The kinds of findings after which it is unknown which copy of the data is right.
const DOUBTS: [&str; 3] = ["several-clusters", "corrupt", "diverged"];

/// Runs all checks. `now` is the time since the Unix epoch.
pub fn diagnose(cluster: &Summary, now: Duration) -> Diagnosis {
    let unchecked = cluster.inspection.unchecked.clone();
    let mut report = Report { now, unchecked, ..Report::default() };
    for rule in RULES {
        rule(cluster, &mut report);
    }
    let mut findings: Vec<_> = report.drafts.into_iter().map(|draft| draft.finding).collect();
    if let Some(error) = &cluster.inspection.list_error {
        let text = format!("First correct this, and check again: {}.", safe(error));
        findings.iter_mut().for_each(|it| withhold_commands(it, &text));
    } else if let Some(doubt) =
        DOUBTS.into_iter().find(|kind| findings.iter().any(|it| it.kind == *kind))
    {
        let text = "Resolve the findings above first, and then check again.";
        findings
            .iter_mut()
            .filter(|it| it.kind != doubt)
            .for_each(|it| withhold_commands(it, text));
    }
    Diagnosis {
        title: title(cluster, &findings).to_owned(),
        findings,
        unchecked: report.unchecked,
        voters: cluster.voters as i64,
        healthy_voters: cluster.healthy_voters as i64,
        quorum: cluster.quorum() as i64,
        may_fail: cluster.may_fail() as i64,
    }
}

/// Replaces a remedy with `text`, from its first command on.
fn withhold_commands(finding: &mut Finding, text: &str) {
    if let Some(first) = finding.remedy.iter().position(|step| !step.commands.is_empty()) {
        finding.remedy.truncate(first);
        finding.remedy.push(RemedyStep { text: text.to_owned(), commands: Vec::new() });
    }
}

fn title(cluster: &Summary, findings: &[Finding]) -> &'static str {
    let titles = [
        (cluster.members.iter().all(|it| it.status.is_none()), "Unknown"),
        (cluster.members.iter().any(|it| cluster.is_diverged(it)), "Data differs"),
        (!cluster.has_quorum, "No quorum"),
        (!cluster.alarms.is_empty(), "Alarm"),
        (cluster.healthy_voters < cluster.quorum(), "Quorum unconfirmed"),
        (cluster.healthy_voters < cluster.voters, "Degraded"),
        (findings.iter().any(needs_action), "Needs action"),
    ];
    titles.into_iter().find(|(applies, _)| *applies).map_or("Healthy", |(_, title)| title)
}
