//! The checks, their order, and the sum of their outcomes.
//!
//! *Invariants.*
//! 1. The cluster is called healthy only if every check was made, and it had no recent trouble.
//! 2. Commands assume one known cluster with equal data. While that is in doubt, only the finding
//!    about the doubt has any: others could compact, remove or unblock the wrong copy.

mod backup;
mod certificates;
mod data;
mod differences;
mod disks;
mod history;
mod load;
mod members;
mod network;
mod rehearsal;
mod replicas;
mod restart;
mod space;
mod trouble;

use proto::quorate::v1::{Check, Diagnosis, Finding};

use self::Rule::{Cluster, Each, Many};
use crate::backup::Backup;
use crate::check::Severity::Advice;
use crate::check::{NotChecked, Outcome, Problem, Verdict, explain, group};
use crate::metrics::has_replica_flag;
use crate::{Observed, Summary, incident, needs_action, record};

pub use rehearsal::REHEARSAL;
pub(crate) use space::QUOTA_WARNING;
pub use trouble::THROTTLED;

enum Rule {
    /// It has one outcome.
    Cluster(fn(&Summary) -> Outcome),
    /// It has an outcome for each member.
    Each(fn(&Summary, &Observed) -> Outcome),
    /// It has at least one outcome.
    Many(fn(&Summary) -> Vec<Outcome>),
}

/// Whether the cluster has, or may have, the subject of a check.
type Applies = fn(&Summary) -> bool;

const ALWAYS: Applies = |_| true;
const SEVERAL: Applies = |it| it.members.len() > 1 || it.require_list().is_err();
const ETCD_TLS: Applies =
    |it| it.members.iter().any(|it| !it.is_quorate() && it.has_client_purpose.is_some());
const REPLICAS: Applies = |it| it.members.iter().any(|it| has_replica_flag(it.metrics()));
const BACKUP: Applies =
    |it| Backup::of(&it.members, it.now).is_some() || !it.members.iter().any(Observed::has_metrics);

/// Findings of equal severity keep this order, in which a cause precedes its effects.
const CHECKS: &[(&str, Applies, Rule)] = &[
    ("certificate-validity", ALWAYS, Cluster(certificates::expired)),
    ("identity", ALWAYS, Cluster(differences::identity)),
    ("history", history::is_reported, Many(history::witnesses)),
    ("data", ALWAYS, Cluster(data::equal)),
    ("member-lists", SEVERAL, Cluster(differences::member_lists)),
    ("next-start", ALWAYS, Cluster(restart::files)),
    ("disk-progress", ALWAYS, Each(disks::stalled)),
    ("peer-urls", ALWAYS, Each(differences::peer_urls)),
    ("links", SEVERAL, Cluster(network::cut)),
    ("quorum", ALWAYS, Cluster(members::quorum)),
    ("disk-space", ALWAYS, Each(disks::space)),
    ("quota", ALWAYS, Cluster(space::quota)),
    ("new-peer-connections", SEVERAL, Cluster(restart::connections)),
    ("client-urls", ALWAYS, Cluster(differences::client_urls)),
    ("answers", ALWAYS, Each(members::absent)),
    ("endpoints", |it| !it.inspection.unidentified.is_empty(), Cluster(members::unlisted)),
    ("file-descriptors", ALWAYS, Each(load::descriptors)),
    ("disk-latency", ALWAYS, Each(disks::slow)),
    ("round-trips", SEVERAL, Cluster(network::slow)),
    ("progress", ALWAYS, Each(members::behind)),
    ("backup-uploads", BACKUP, Cluster(backup::uploads)),
    ("backup-lag", BACKUP, Cluster(backup::lag)),
    ("backup-verification", BACKUP, Cluster(backup::verified)),
    ("rehearsal", rehearsal::is_reported, Many(rehearsal::obstacles)),
    ("restore-flag", ALWAYS, Cluster(restart::restore_flag)),
    ("force-flag", SEVERAL, Each(restart::force_flag)),
    ("replica-flag", REPLICAS, Cluster(replicas::flag_on_voters)),
    ("learner-limit", REPLICAS, Cluster(replicas::learner_limit)),
    ("certificate-expiry", ALWAYS, Cluster(certificates::expiring)),
    ("old-cas", ALWAYS, Cluster(certificates::old_authorities)),
    ("clocks", SEVERAL, Cluster(network::clocks)),
    ("compaction", ALWAYS, Cluster(space::compaction)),
    ("versions", ALWAYS, Cluster(differences::versions)),
    ("settings", SEVERAL, Cluster(differences::settings)),
    ("leader-changes", ALWAYS, Cluster(members::leader_changes)),
    ("watchers", ALWAYS, Each(load::watchers)),
    ("json-gateway", ETCD_TLS, Each(members::gateway)),
    ("recent-trouble", ALWAYS, Many(trouble::recent)),
    ("voters", ALWAYS, Cluster(members::count)),
    ("fragmentation", ALWAYS, Cluster(space::fragmentation)),
];

/// The kinds of findings after which it is unknown which copy of the data is right.
const DOUBTS: [&str; 5] =
    ["several-clusters", history::OTHER_HISTORY, "corrupt", "diverged", "member-lists"];

/// Runs all checks.
pub fn diagnose(cluster: &Summary) -> Diagnosis {
    let (mut problems, mut checks) = (Vec::new(), Vec::new());
    for (name, _, rule) in CHECKS.iter().filter(|(_, applies, _)| applies(cluster)) {
        let (found, gap) = run(cluster, rule);
        let result = match (&found[..], &gap) {
            ([], None) => "passed",
            ([], Some(_)) => "not-checked",
            _ => "failed",
        };
        let reason = gap.map(|it| it.0).unwrap_or_default();
        checks.push(Check { name: (*name).to_owned(), result: result.to_owned(), reason });
        problems.extend(found);
    }
    problems.sort_by_key(|it| it.severity);
    withhold_commands(cluster, &mut problems);
    let roots = incident::roots(&problems);
    let mut findings = Vec::from_iter(problems.into_iter().zip(roots).map(finding));
    quote_recorded_cause(&mut findings);
    let gaps = checks.iter().filter(|it| !it.reason.is_empty()).map(|it| (&it.reason, &*it.name));
    let line = |(reason, names): (_, Vec<_>)| format!("{} ({reason})", names.join(", "));
    let unchecked = Vec::from_iter(group(gaps).into_iter().map(line));
    Diagnosis {
        title: title(cluster, &findings, &unchecked).to_owned(),
        findings,
        unchecked,
        checks,
        also_logged: trouble::also_logged(cluster),
        differences: record::harmless_differences(cluster),
        voters: cluster.voters as i64,
        healthy_voters: cluster.healthy_voters as i64,
        quorum: cluster.quorum() as i64,
        may_fail: cluster.may_fail() as i64,
    }
}

/// A rule for each member can fail for some members, and lack the measurements of others.
fn run(cluster: &Summary, rule: &Rule) -> (Vec<Problem>, Option<NotChecked>) {
    let mut problems = Vec::new();
    let mut note = |outcome| match outcome {
        Ok(Verdict::Passed) => None,
        Ok(Verdict::Failed(problem)) => {
            problems.push(problem);
            None
        }
        Err(reason) => Some(reason),
    };
    let gap = match rule {
        Cluster(check) => note(check(cluster)),
        Many(check) => check(cluster).into_iter().filter_map(note).reduce(|first, _| first),
        Each(check) => {
            let outcome = |member| match check(cluster, member)? {
                Verdict::Failed(problem) => problem.about(&[member]).into(),
                Verdict::Passed => Ok(Verdict::Passed),
            };
            let gaps = cluster.members.iter().filter_map(|it| Some((note(outcome(it))?, it)));
            let gap = explain(gaps);
            cluster.require_list().err().or(gap)
        }
    };
    (problems, gap)
}

fn withhold_commands(cluster: &Summary, problems: &mut [Problem]) {
    // Advice concerns no member's address, so no command could reach that other history.
    let is_found = |kind| problems.iter().any(|it| it.kind == kind && it.severity != Advice);
    let doubt = DOUBTS.into_iter().find(|kind| is_found(*kind));
    for Problem { kind, remedy, .. } in problems {
        if let Err(NotChecked(error)) = cluster.require_list() {
            remedy.withhold_commands(&format!("First correct this, and check again: {error}."));
        } else if let Some(doubt) = doubt.filter(|doubt| doubt != kind) {
            remedy.withhold_commands(&format!("First resolve {doubt}, and then check again."));
        }
    }
}

fn finding((problem, root): (Problem, usize)) -> Finding {
    let Problem { severity, kind, summary, evidence, remedy, cause, .. } = problem;
    let (kind, severity, root) = (kind.to_owned(), severity.name().to_owned(), root as i64);
    Finding { kind, severity, summary, evidence, remedy: remedy.into_steps(), root, cause }
}

/// A script may read only the first finding, so its evidence has a cause from the records too.
fn quote_recorded_cause(findings: &mut [Finding]) {
    let Some(first) = findings.first().filter(|it| needs_action(it)) else { return };
    let root = findings[first.root as usize].clone();
    if crate::is_recent_trouble(&root) {
        let lead = format!("Possible cause, from the records below: {}", root.summary);
        findings[0].evidence.extend([lead].into_iter().chain(root.evidence.into_iter().take(1)));
    }
}

fn title(cluster: &Summary, findings: &[Finding], unchecked: &[String]) -> &'static str {
    let titles = [
        (cluster.answering().is_empty(), "Unknown"),
        (cluster.members.iter().any(|it| cluster.is_diverged(it)), "Data differs"),
        (!cluster.has_quorum, "No quorum"),
        (!cluster.alarms.is_empty(), "Alarm"),
        (cluster.healthy_voters < cluster.quorum(), "Quorum unconfirmed"),
        (cluster.healthy_voters < cluster.voters, "Degraded"),
        (findings.iter().any(needs_action), "Needs action"),
        (!unchecked.is_empty(), "Partly checked"),
        (findings.iter().any(crate::is_recent_trouble), "Recent trouble"),
    ];
    titles.into_iter().find(|(applies, _)| *applies).map_or("Healthy", |(_, title)| title)
}
