//! Tests the limits of the rules. compat/monitoring injects each fault into real clusters.

use std::time::Duration;

use proto::etcdserverpb as pb;
use proto::quorate::v1::{Diagnosis, MemberState, OverviewResponse, Readings};

use crate::metrics::{self, Page};
use crate::{Inspection, Observed, Observer, Summary, clock_offset, diagnose};

const NOW: Duration = Duration::from_secs(1_000_000);

/// A healthy member of three. `samples` override its metrics in both readings.
fn member(id: u64, samples: &str) -> Observed {
    let link = |to| format!("etcd_network_active_peers{{Local=\"{id}\",Remote=\"{to}\"}} 1\n");
    let page = metrics::select(&format!(
        "etcd_server_id{{server_id=\"{id}\"}} 1\n{samples}\netcd_server_has_leader 1\n\
         etcd_server_version{{server_version=\"3.7.1\"}} 1\nprocess_start_time_seconds 1000\n\
         etcd_server_quota_backend_bytes 100\netcd_debugging_mvcc_compact_revision 0\n{}",
        [1, 2, 3].map(link).concat()
    ));
    let (name, client_ur_ls) = (format!("m{id}"), vec![format!("http://m{id}:2379")]);
    Observed {
        member: pb::Member { id, name, client_ur_ls, ..pb::Member::default() },
        status: metrics::status(&page),
        is_quorate: metrics::is_quorate(&page),
        metrics: page.clone(),
        earlier: page,
        ..Observed::default()
    }
}

fn with_third(third: Observed, inspection: Inspection) -> Diagnosis {
    diagnose(&Summary::of(vec![member(1, ""), member(2, ""), third], inspection), NOW)
}

fn kinds(third: Observed) -> String {
    let findings = with_third(third, Inspection::default()).findings;
    findings.iter().map(|it| format!("{} {}", it.severity, it.kind)).collect::<Vec<_>>().join(", ")
}

fn commands(diagnosis: &Diagnosis) -> Vec<String> {
    let steps = diagnosis.findings.iter().flat_map(|it| &it.remedy);
    steps.flat_map(|it| &it.commands).map(|it| it.arguments.clone()).collect()
}

#[test]
fn findings_begin_at_their_limits() {
    let revisions = "etcd_debugging_mvcc_current_revision 20000";
    let compacted = format!("{revisions}\netcd_debugging_mvcc_compact_revision 5");
    let expiry = "quorate_certificate_expiry_timestamp_seconds{kind=\"ca\"}";
    let other_file = expiry.replace('{', "{file=\"b\",");
    let backup = "quorate_backup_is_uploading 1\nquorate_backup_verify_interval_seconds 3600\n\
                  quorate_backup_lag_seconds 0\nquorate_backup_verified_timestamp_seconds";
    for (samples, expected) in [
        ("etcd_mvcc_db_total_size_in_bytes 80", ""),
        ("etcd_mvcc_db_total_size_in_bytes 81", "warning quota"),
        ("etcd_mvcc_db_total_size_in_bytes 96", "critical quota"),
        ("etcd_mvcc_db_total_size_in_bytes 96\nquorate_disk_stalled_seconds 0", ""),
        ("quorate_disk_stalled_seconds 3", "critical disk-stalled, warning lag"),
        (revisions, "advice compaction"),
        (&format!("{revisions}\netcd_debugging_mvcc_keys_total 15000"), ""),
        (&format!("{revisions}\nprocess_start_time_seconds 999000"), ""),
        (&compacted, "advice compaction"),
        (&format!("{compacted}\netcd_debugging_mvcc_db_compaction_last 999000"), ""),
        ("etcd_debugging_mvcc_slow_watcher_total 1", ""),
        ("etcd_server_version{server_version=\"3.7.9\"} 1", ""),
        (&format!("{expiry} 4e+06"), ""),
        (&format!("{expiry} 3e+06"), "warning certificate-expiry"),
        (&format!("{expiry} 1.1e+06"), "critical certificate-expiry"),
        (&format!("{expiry} 999999"), "critical certificate-expired"),
        (&format!("{expiry} 999999\n{expiry} 4e+06"), "warning old-ca"),
        (&format!("{expiry} 999999\n{other_file} 4e+06"), "critical certificate-expired"),
        (&format!("{backup} 992000"), ""),
        (&format!("{backup} 990000"), "warning backup-unverified"),
    ] {
        assert_eq!(kinds(member(3, samples)), expected, "{samples}");
    }
}

#[test]
fn a_backup_is_unchecked_until_it_is_verified() {
    for (verified, is_unchecked) in [(0, true), (999_000, false)] {
        let samples = format!(
            "quorate_backup_is_uploading 1\nquorate_backup_lag_seconds 0\n\
             quorate_backup_verified_timestamp_seconds {verified}"
        );
        let found = with_third(member(3, &samples), Inspection::default());
        assert!(found.findings.is_empty());
        assert_eq!(found.unchecked.concat().contains("backup verify"), is_unchecked);
    }
}

#[test]
fn a_removal_needs_a_majority_that_agrees() {
    let removes = |hashes: &[&str]| {
        let hashes = Some((1..).zip(hashes.iter().map(|it| (*it).to_owned())).collect());
        let found = with_third(member(3, ""), Inspection { hashes, ..Inspection::default() });
        found.findings.first().map(|it| format!("{it:?}").contains("member remove"))
    };
    assert_eq!(removes(&["a", "a", "b"]), Some(true));
    assert_eq!(removes(&["a", "b", "c"]), Some(false));
    assert_eq!(removes(&["a", "b"]), Some(false));
    assert_eq!(removes(&["a"]), None);
}

#[test]
fn an_alarm_alone_removes_no_member() {
    let alarm =
        |name| format!("etcd_debugging_server_alarms{{alarm_type=\"{name}\",server_id=\"3\"}} 1\n");
    let remedy = |hashes: &[&str]| {
        let hashes = (1..).zip(hashes.iter().map(|it| (*it).to_owned()));
        let hashes = Some(hashes.filter(|(_, hash)| hash != "?").collect());
        let third = member(3, &["CORRUPT", "NOSPACE"].map(alarm).concat());
        commands(&with_third(third, Inspection { hashes, ..Inspection::default() }))
    };
    assert_eq!(remedy(&[]), ["doctor"]);
    assert_eq!(remedy(&["?", "a", "a"]), ["doctor"]);
    assert_eq!(remedy(&["a", "a", "a"]), ["alarm disarm"]);
    assert_eq!(remedy(&["a", "a", "?"])[0], "member remove 3");
    assert!(!remedy(&["a", "b", "?"]).concat().contains("remove"));
    let overruled = remedy(&["b", "a", "a"]);
    assert_eq!([&overruled[0], &overruled[2]], ["member remove 1", "alarm disarm"]);
}

#[test]
fn the_history_is_given_up_only_after_other_remedies() {
    let compaction = "compaction --physical --if-needed 7";
    for (in_use, first) in [(10, &["defrag"][..]), (80, &["du", compaction])] {
        let samples = format!(
            "etcd_mvcc_db_total_size_in_bytes 90\netcd_debugging_mvcc_current_revision 7\n\
             etcd_mvcc_db_total_size_in_use_in_bytes {in_use}"
        );
        let all = commands(&with_third(member(3, &samples), Inspection::default()));
        assert_eq!(all[..first.len()], *first);
    }
}

#[test]
fn endpoints_of_several_clusters_get_no_commands() {
    let full = || member(3, "etcd_mvcc_db_total_size_in_bytes 90");
    assert!(!commands(&with_third(full(), Inspection::default())).is_empty());
    let inspection = Inspection { other_clusters: vec!["b".into()], ..Inspection::default() };
    assert!(commands(&with_third(full(), inspection)).is_empty());
}

#[test]
fn freeing_space_begins_with_the_member_list() {
    let inspection = Inspection { list_error: Some("set --user".into()), ..Inspection::default() };
    let found = with_third(member(3, "etcd_mvcc_db_total_size_in_bytes 90"), inspection);
    assert!(found.findings[0].remedy[0].text.contains("set --user"));
    assert!(commands(&found).is_empty());
}

#[test]
fn commands_go_only_to_an_examined_endpoint() {
    let samples = "etcd_mvcc_db_total_size_in_bytes 90\netcd_mvcc_db_total_size_in_use_in_bytes 80";
    let full = member(1, samples);
    let members = vec![Observed { endpoint: Some("tunnel".into()), ..full }];
    let found = diagnose(&Summary::of(members, Inspection::default()), NOW);
    let commands = found.findings[0].remedy.iter().flat_map(|it| &it.commands);
    assert_eq!(Vec::from_iter(commands.map(|it| &*it.endpoint)), ["tunnel"; 3]);
}

#[test]
fn a_member_that_its_peers_reach_is_not_replaced() {
    let hidden = Observed { status: None, metrics: Page::default(), ..member(3, "") };
    let found = with_third(hidden, Inspection::default());
    assert_eq!((&*found.title, &*found.findings[0].kind), ("Degraded", "unreachable"));
    assert!(found.findings[0].remedy.iter().all(|step| step.commands.is_empty()));
}

#[test]
fn a_slow_response_widens_the_bounds_of_a_clock() {
    let date = Some("Thu, 01 Jan 1970 00:01:40 GMT");
    let offset = clock_offset(date, Duration::from_secs(97), Duration::from_secs(102)).unwrap();
    assert_eq!((offset.min_ms, offset.max_ms), (-2000, 4000));
}

#[test]
fn the_console_reports_a_lag_only_if_it_lasts() {
    let state = |(id, applied)| {
        let samples = format!(
            "etcd_server_proposals_committed_total 9\netcd_server_proposals_applied_total {applied}"
        );
        let Observed { member, mut status, metrics, .. } = member(id, &samples);
        status.as_mut().unwrap().db_size_quota = 0;
        let readings = Some(Readings { metrics: metrics.0, ..Readings::default() });
        MemberState { member: Some(member), status, readings, ..MemberState::default() }
    };
    let members = [(1, 9), (2, 9), (3, 8)].map(state).to_vec();
    let mut overview = OverviewResponse { members, ..OverviewResponse::default() };
    let mut observer = Observer::default();
    for (seconds, expected) in [(0, "healthy"), (4, "healthy"), (5, "not serving"), (99, "healthy")]
    {
        observer.complete(&mut overview, NOW + Duration::from_secs(seconds));
        assert_eq!(overview.members[2].condition, expected, "after {seconds} s");
    }
    assert_eq!(overview.members[0].status.as_ref().unwrap().db_size_quota, 100);
}

#[test]
fn most_members_must_have_seen_frequent_leader_changes() {
    for (starts, findings) in [([999_200, 999_200, 1000], 1), ([999_200, 1000, 1000], 0)] {
        let seen = "etcd_server_leader_changes_seen_total 5\nprocess_start_time_seconds";
        let members = (1..).zip(starts).map(|(id, start)| member(id, &format!("{seen} {start}")));
        let summary = Summary::of(members.collect(), Inspection::default());
        assert_eq!(diagnose(&summary, NOW).findings.len(), findings);
    }
}
