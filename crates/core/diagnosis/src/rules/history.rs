//! Shows what the members' witnesses know of other histories.
//!
//! *Absent.* Any comparison. The members make it, because two histories may have the same IDs.
//! etcd reports nothing, which is no gap in the check.

use proto::quorate::v1::HistoryReport;

use crate::backup::Backup;
use crate::check::Severity::{Advice, Warning};
use crate::check::{Outcome, fail, group, pass_if_all};
use crate::metrics::HISTORY_REPORTS;
use crate::remedy::Remedy;
use crate::text::{names, printable, safe, sentence};
use crate::{Observed, Summary};

/// The kind of a finding about a running member of another history.
pub(super) const OTHER_HISTORY: &str = "other-history";

/// Whether a member has made the comparison.
pub(super) fn is_reported(cluster: &Summary) -> bool {
    let has_gauge = |it: &Observed| !it.metrics().samples(HISTORY_REPORTS).is_empty();
    cluster.members.iter().any(|it| has_gauge(it) || !it.readings().reports.is_empty())
}

/// One outcome for each witness, however many members report it.
pub(super) fn witnesses(cluster: &Summary) -> Vec<Outcome> {
    let all = cluster.members.iter().flat_map(|member| {
        let key = |it: &HistoryReport| (it.witness.clone(), it.subject.clone(), it.is_advice);
        reports(member).into_iter().map(move |it| (key(&it), (it, member)))
    });
    let mut outcomes = Vec::from_iter(group(all).iter().map(|(_, reports)| describe(reports)));
    if Backup::of(&cluster.members, cluster.now).is_some() && !is_backup_compared(cluster) {
        outcomes.push(Err("no member has compared the backup location with its data yet".into()));
    } else if outcomes.is_empty() {
        outcomes.push(pass_if_all(cluster, Observed::answer));
    }
    outcomes
}

/// Whether a member counts the reports about the backup, which it does only after a comparison.
fn is_backup_compared(cluster: &Summary) -> bool {
    let mut counts = cluster.members.iter().flat_map(|it| it.metrics().samples(HISTORY_REPORTS));
    counts.any(|it| it.label("witness") == "backup")
}

/// A member's reports. Their texts need a login, so the metrics may count further ones.
fn reports(member: &Observed) -> Vec<HistoryReport> {
    let mut all = member.readings().reports.clone();
    all.retain(|it| it.witness != super::REHEARSAL);
    for sample in member.metrics().samples(HISTORY_REPORTS).iter().filter(|it| it.value > 0.0) {
        let (witness, is_advice) = (sample.label("witness"), sample.label("level") == "advice");
        if !all.iter().any(|it| it.witness == witness && it.is_advice == is_advice) {
            all.push(HistoryReport {
                witness: witness.to_owned(),
                subject: String::new(),
                is_advice,
                finding: "the metrics count this finding, but its text could not be read".into(),
                remedy: "keep every data directory and the backup, and read the member's log; or \
                         run doctor with a login or, without a quorum, with --endpoints \
                         unix:DATA-DIR/member/local.sock"
                    .into(),
            });
        }
    }
    all
}

/// `reports` is not empty, and is about one witness. Its texts may differ, as in a revision.
fn describe(reports: &[(HistoryReport, &Observed)]) -> Outcome {
    let HistoryReport { witness, subject, is_advice, .. } = &reports[0].0;
    let mut members = Vec::from_iter(reports.iter().map(|(_, member)| *member));
    members.dedup_by_key(|it| it.id());
    let who = names(&members);
    let (kind, summary) = match witness.as_str() {
        "backup" => (
            "backup-history",
            format!("The backup of {who} has another history, or writes that the members lack."),
        ),
        "caller" => (OTHER_HISTORY, format!("A member of another cluster contacts {who}.")),
        "listed-peer" => {
            (OTHER_HISTORY, format!("A listed peer of {who} belongs to another cluster."))
        }
        _ => (OTHER_HISTORY, format!("A witness of {who} knows another cluster.")),
    };
    let (mut evidence, remedy) = evidence_and_remedy(reports);
    if !reports[0].0.finding.contains(subject) {
        evidence.push(format!("This concerns {}.", safe(subject)));
    }
    fail(if *is_advice { Advice } else { Warning }, kind, summary, evidence, remedy)
}

/// A line for each distinct finding in `reports`, and a step for each distinct remedy.
pub(super) fn evidence_and_remedy(reports: &[(HistoryReport, &Observed)]) -> (Vec<String>, Remedy) {
    let texts = group(reports.iter().map(|(it, member)| (&it.finding, *member)));
    let evidence = texts.iter().map(|(text, all)| format!("{}: {}.", names(all), printable(text)));
    let steps = group(reports.iter().map(|(it, _)| (&it.remedy, ())));
    let steps = steps.iter().map(|(text, _)| sentence(text));
    (evidence.collect(), steps.fold(Remedy::default(), |remedy, step| remedy.step(&step)))
}

#[cfg(test)]
mod tests;
