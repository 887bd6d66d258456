//! Shows the obstacles that members have found when they rehearsed their own return.
//!
//! *Absent.* The checks, which each member makes with the code of its start. etcd reports nothing.

use proto::quorate::v1::HistoryReport;

use super::history::evidence_and_remedy;
use crate::check::Severity::Warning;
use crate::check::{Outcome, fail, group};
use crate::text::names;
use crate::{Observed, Summary};

/// The `witness` of the reports that come from a member's rehearsal.
pub const REHEARSAL: &str = "rehearsal";

fn all(cluster: &Summary) -> impl Iterator<Item = (&HistoryReport, &Observed)> {
    let all = cluster
        .members
        .iter()
        .flat_map(|member| member.readings().reports.iter().map(move |it| (it, member)));
    all.filter(|(report, _)| report.witness == REHEARSAL)
}

pub(super) fn is_reported(cluster: &Summary) -> bool {
    all(cluster).next().is_some()
}

/// One outcome for each subject, however many members report it.
pub(super) fn obstacles(cluster: &Summary) -> Vec<Outcome> {
    let subjects = group(all(cluster).map(|(it, member)| (&it.subject, (it.clone(), member))));
    subjects.iter().map(|(subject, reports)| describe(subject, reports)).collect()
}

fn describe(subject: &str, reports: &[(HistoryReport, &Observed)]) -> Outcome {
    let who = names(&Vec::from_iter(reports.iter().map(|(_, member)| *member)));
    let (kind, summary) = match subject {
        "list" => ("rejoin", format!("After the loss of a disk, {who} could not rejoin.")),
        "login" => ("rejoin-login", format!("After the loss of a disk, {who} could not log in.")),
        "names" => ("equal-names", "Several members have the same name.".to_owned()),
        "backup" => ("backup-ended", "No member continues the continuous backup.".to_owned()),
        _ => ("next-settings", format!("The next start of {who} would fail.")),
    };
    let (evidence, remedy) = evidence_and_remedy(reports);
    fail(Warning, kind, summary, evidence, remedy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{NOW, member};
    use crate::{Inspection, diagnose};

    #[test]
    fn an_obstacle_is_one_finding_and_no_other_history() {
        let report = |subject: &str| HistoryReport {
            witness: REHEARSAL.into(),
            subject: subject.into(),
            is_advice: false,
            finding: "it is \u{1b}[2J wrong".into(),
            remedy: "correct it".into(),
        };
        let reports = [vec![report("names")], vec![report("names"), report("list")], vec![]];
        let members = (1..)
            .zip(reports)
            .map(|(id, reports)| member(id, "").reading(|it| it.reports = reports));
        let found = diagnose(&Summary::of(members.collect(), Inspection::default(), NOW)).findings;
        assert_eq!(Vec::from_iter(found.iter().map(|it| &*it.kind)), ["equal-names", "rejoin"]);
        assert_eq!(found[1].summary, "After the loss of a disk, m2 could not rejoin.");
        let [line] = &found[0].evidence[..] else { panic!("{found:?}") };
        assert!(
            line.starts_with("m1, m2: ") && line.contains("wrong") && !line.contains('\u{1b}'),
            "{line}"
        );
    }
}
