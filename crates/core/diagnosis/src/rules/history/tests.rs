//! Tests how the members' reports become findings.

use proto::quorate::v1::{Diagnosis, HistoryReport, OverviewResponse};

use crate::tests::{NOW, commands, member};
use crate::{Contents, Inspection, Observed, Observer, Summary, diagnose, needs_action};

fn report(witness: &str, subject: &str, is_advice: bool) -> HistoryReport {
    HistoryReport {
        witness: witness.into(),
        subject: subject.into(),
        is_advice,
        finding: format!("{subject} has revision 7"),
        remedy: "read it with `quorate backup get`".into(),
    }
}

fn with_reports(reports: [Vec<HistoryReport>; 3]) -> Vec<Observed> {
    (1..)
        .zip(reports)
        .map(|(id, reports)| member(id, "").reading(|it| it.reports = reports))
        .collect()
}

fn judge(members: Vec<Observed>) -> Diagnosis {
    diagnose(&Summary::of(members, Inspection::default(), NOW))
}

#[test]
fn each_witness_is_one_finding() {
    let (caller, backup) = (report("caller", "http://x", false), report("backup", "t1", true));
    let later = HistoryReport { finding: "http://x has revision 8".into(), ..caller.clone() };
    let peer = report("listed-peer", "http://y", false);
    let found =
        judge(with_reports([vec![backup, caller.clone()], vec![caller], vec![later, peer]]));
    let mut text = String::new();
    for it in &found.findings {
        text += &format!("{} {}: {}\n", it.severity, it.kind, it.summary);
        let lines = it.evidence.iter().chain(it.remedy.iter().map(|step| &step.text));
        text.extend(lines.map(|line| format!("  {line}\n")));
    }
    expect_test::expect![[r#"
        warning other-history: A member of another cluster contacts m1, m2, m3.
          m1, m2: http://x has revision 7.
          m3: http://x has revision 8.
          Read it with "quorate backup get".
        warning other-history: A listed peer of m3 belongs to another cluster.
          m3: http://y has revision 7.
          Read it with "quorate backup get".
        advice backup-history: The backup of m1 has another history, or writes that the members lack.
          m1: t1 has revision 7.
          Read it with "quorate backup get".
    "#]]
    .assert_eq(&text);
    assert_eq!(found.title, "Needs action");
}

#[test]
fn no_copy_is_discarded_while_another_history_is_in_contact() {
    for (witness, is_advice, has_commands) in [
        ("caller", false, false),
        ("listed-peer", false, false),
        ("listed-peer", true, true),
        ("backup", false, true),
    ] {
        // The third member has the same IDs as before, and differs from the majority.
        let mut members = with_reports([vec![report(witness, "x", is_advice)], vec![], vec![]]);
        for (member, hash) in members.iter_mut().zip([1, 1, 2]) {
            member.contents = Some(Ok(Contents { hash, ..Contents::default() }));
        }
        let found = judge(members);
        assert_eq!(!commands(&found).is_empty(), has_commands, "{witness}");
        assert_eq!(format!("{:?}", found.findings[0]).contains("other-history"), !has_commands);
    }
}

#[test]
fn a_report_without_its_text_is_still_shown() {
    let gauge = "quorate_history_reports{level=\"warning\",witness=\"caller\"} 1";
    for (reports, words) in
        [(vec![], "could not be read"), (vec![report("caller", "x", false)], "7")]
    {
        let third = member(3, gauge).reading(|it| it.reports = reports);
        let found = judge(vec![member(1, ""), member(2, ""), third]).findings;
        assert!(found.len() == 1 && needs_action(&found[0]), "{found:?}");
        assert!(found[0].evidence[0].contains(words), "{found:?}");
    }
}

#[test]
fn members_that_cannot_report_leave_no_gap() {
    let gauge = "quorate_history_reports{level=\"warning\",witness=\"caller\"} 0";
    for (samples, expected) in [("", None), (gauge, Some("passed"))] {
        let checks = judge(vec![member(1, ""), member(2, ""), member(3, samples)]).checks;
        assert_eq!(checks.iter().find(|it| it.name == "history").map(|it| &*it.result), expected);
    }
}

#[test]
fn a_backup_that_no_member_has_compared_is_not_checked() {
    let gauge = |witness| {
        format!(
            "quorate_backup_is_uploading 1\nquorate_backup_lag_seconds 0\n\
             quorate_history_reports{{level=\"warning\",witness=\"{witness}\"}} 0"
        )
    };
    for (witness, expected) in [("caller", "not-checked"), ("backup", "passed")] {
        let members = vec![member(1, ""), member(2, &gauge("caller")), member(3, &gauge(witness))];
        let checks = judge(members).checks;
        assert_eq!(checks.iter().find(|it| it.name == "history").unwrap().result, expected);
    }
}

#[test]
fn the_console_shows_the_text_of_a_witness_only_escaped() {
    let text = || "a\n\u{1b}[2J\u{202e}".to_owned();
    let (witness, subject, finding, remedy) = (text(), text() + "b", text(), text());
    let reports = vec![HistoryReport { witness, subject, is_advice: false, finding, remedy }];
    let state = member(1, "").reading(|it| it.reports = reports).state;
    let mut overview = OverviewResponse { members: vec![state], ..OverviewResponse::default() };
    Observer::default().complete(&mut overview, NOW);
    let found = overview.diagnosis.unwrap().findings.remove(0);
    let all = format!("{} {} {}", found.summary, found.evidence.concat(), found.remedy[0].text);
    assert_eq!((&*found.kind, found.evidence.len()), ("other-history", 2));
    assert!(all.bytes().all(|it| it == b' ' || it.is_ascii_graphic()), "{all}");
}

#[test]
fn a_refused_survivor_is_neither_unstarted_nor_unreachable() {
    for has_started in [false, true] {
        let mut members = with_reports([vec![report("caller", "x,y", false)], vec![], vec![]]);
        let mut listed = members[2].member().clone();
        listed.peer_ur_ls = vec!["y".into()];
        listed.client_ur_ls.retain(|_| has_started);
        members[2] = Observed::of(listed);
        let found = judge(members).findings;
        let kinds = Vec::from_iter(found.iter().map(|it| &*it.kind));
        assert!(!kinds.contains(&"unstarted") && !kinds.contains(&"unreachable"), "{kinds:?}");
        assert!(found.iter().any(|it| it.summary.starts_with("m3 is missing")), "{found:?}");
    }
}
