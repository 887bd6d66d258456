//! Tests the limits of the rules. compat/monitoring injects each fault into real clusters.

use std::time::Duration;

use proto::etcdserverpb as pb;
use proto::quorate::v1::{Diagnosis, OverviewResponse, Readings, UsageEntry};

use crate::{
    Contents, Inspection, Observed, Observer, PeerCertificate, PeerPort, Recheck, Silence, Summary,
    diagnose, state,
};

pub(crate) const NOW: Duration = Duration::from_secs(1_000_000);

/// A healthy member of three. `samples` override its metrics in both readings.
pub(crate) fn member(id: u64, samples: &str) -> Observed {
    let link = |to| format!("etcd_network_active_peers{{Local=\"{id}\",Remote=\"{to}\"}} 1\n");
    let metrics = format!(
        "etcd_server_id{{server_id=\"{id}\"}} 1\n{samples}\netcd_server_has_leader 1\n\
         etcd_server_version{{server_version=\"3.7.1\"}} 1\nprocess_start_time_seconds 1000\n\
         etcd_server_quota_backend_bytes 100\netcd_debugging_mvcc_compact_revision 0\n{}",
        [1, 2, 3].map(link).concat()
    );
    let (name, client_ur_ls) = (format!("m{id}"), vec![format!("http://m{id}:2379")]);
    let mut it = Observed::of(pb::Member { id, name, client_ur_ls, ..pb::Member::default() });
    state::merge(&mut it, state::of(Readings { metrics, ..Readings::default() }));
    Observed { earlier: it.metrics().0.to_owned(), ..it }
}

impl Observed {
    pub(crate) fn listed(mut self, change: impl FnOnce(&mut pb::Member)) -> Self {
        change(self.member.get_or_insert_default());
        self
    }

    pub(crate) fn reading(mut self, change: impl FnOnce(&mut Readings)) -> Self {
        change(self.readings.get_or_insert_default());
        self
    }

    /// The same member, of which only an error is known.
    pub(crate) fn failing(self, error: &str) -> Self {
        let mut it = Self::of(self.member().clone());
        it.error = error.to_owned();
        it
    }
}

fn with_third(third: Observed, inspection: Inspection) -> Diagnosis {
    diagnose(&Summary::of(vec![member(1, ""), member(2, ""), third], inspection, NOW))
}

fn kinds(third: Observed) -> String {
    let findings = with_third(third, Inspection::default()).findings;
    findings.iter().map(|it| format!("{} {}", it.severity, it.kind)).collect::<Vec<_>>().join(", ")
}

pub(crate) fn commands(diagnosis: &Diagnosis) -> Vec<String> {
    let steps = diagnosis.findings.iter().flat_map(|it| &it.remedy);
    steps.flat_map(|it| &it.commands).map(|it| it.arguments.clone()).collect()
}

#[test]
fn findings_begin_at_their_limits() {
    let revisions = "etcd_debugging_mvcc_current_revision 20000";
    let compacted = format!("{revisions}\netcd_debugging_mvcc_compact_revision 5");
    let expiry = "quorate_certificate_expiry_timestamp_seconds{kind=\"ca\"}";
    let other_file = expiry.replace('{', "{file=\"b\",");
    let hourly = format!("{} 360", expiry.replace("timestamp", "warning"));
    let backup = "quorate_backup_is_uploading 1\nquorate_backup_verify_interval_seconds 3600\n\
                  quorate_backup_lag_seconds 0\nquorate_backup_verified_timestamp_seconds";
    for (samples, expected) in [
        ("etcd_mvcc_db_total_size_in_bytes 80", "advice fragmented"),
        ("etcd_mvcc_db_total_size_in_bytes 50", ""),
        ("process_open_fds 800\nprocess_max_fds 1150", ""),
        ("process_open_fds 801\nprocess_max_fds 1150", "warning descriptors"),
        ("etcd_server_quota_backend_bytes 200", "warning settings"),
        ("quorate_restore_flag_set 1", "warning restore-flag"),
        ("etcd_mvcc_db_total_size_in_bytes 81", "warning quota"),
        ("etcd_mvcc_db_total_size_in_bytes 96", "critical quota"),
        ("etcd_mvcc_db_total_size_in_bytes 96\nquorate_disk_stalled_seconds 0", ""),
        ("quorate_disk_stalled_seconds 3", "critical disk-stalled, warning lag"),
        (revisions, "advice compaction"),
        (&format!("{revisions}\netcd_debugging_mvcc_keys_total 15000"), ""),
        (&format!("{revisions}\nprocess_start_time_seconds 999000"), ""),
        (&compacted, "advice compaction"),
        (&format!("{compacted}\netcd_debugging_mvcc_db_compaction_last 999000"), ""),
        (
            "etcd_debugging_mvcc_slow_watcher_total 1\netcd_debugging_mvcc_pending_events_total 0",
            "",
        ),
        ("etcd_server_version{server_version=\"3.7.9\"} 1", ""),
        (&format!("{expiry} 4e+06"), ""),
        (&format!("{expiry} 3e+06"), "warning certificate-expiry"),
        (&format!("{expiry} 1.1e+06"), "critical certificate-expiry"),
        (&format!("{expiry} 999999"), "critical certificate-expired"),
        (&format!("{expiry} 999999\n{expiry} 4e+06"), "warning old-ca"),
        (&format!("{expiry} 999999\n{other_file} 4e+06"), "critical certificate-expired"),
        (&format!("{hourly}\n{expiry} 1000360"), ""),
        (&format!("{hourly}\n{expiry} 1000359"), "critical certificate-expiry"),
        (&format!("{hourly}\n{other_file} 1000360"), "critical certificate-expiry"),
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

/// The first two words of each command.
fn verbs(diagnosis: &Diagnosis) -> Vec<String> {
    commands(diagnosis).iter().map(|it| Vec::from_iter(it.split(' ').take(2)).join(" ")).collect()
}

/// Members with these hashes, of which 0 is unknown. The third has `samples`.
fn hashed(hashes: [u32; 3], samples: &str) -> Diagnosis {
    let members = (1..).zip(hashes).map(|(id, hash)| Observed {
        contents: (hash != 0).then_some(Ok(Contents { hash, ..Contents::default() })),
        ..member(id, if id == 3 { samples } else { "" })
    });
    diagnose(&Summary::of(members.collect(), Inspection::default(), NOW))
}

fn silent(error: &str) -> Observed {
    member(3, "").failing(error)
}

#[test]
fn a_removal_needs_all_copies_saved_and_a_majority_that_has_as_much() {
    let saves = ["snapshot save"; 3];
    assert_eq!(
        verbs(&hashed([1, 1, 2], "")),
        [&saves[..], &saves, &["member remove", "member add"]].concat()
    );
    assert_eq!(verbs(&hashed([1, 1, 2], "etcd_debugging_mvcc_keys_total 1")), saves);
    assert_eq!(verbs(&hashed([1, 1, 2], "etcd_debugging_mvcc_current_revision 2")), saves);
    assert_eq!(verbs(&hashed([1, 2, 3], "")), saves);
    assert_eq!(verbs(&hashed([1, 2, 0], ""))[1..], saves);
    assert!(hashed([1, 0, 0], "").findings.is_empty());
}

#[test]
fn an_alarm_alone_removes_no_member() {
    let alarm =
        |name| format!("etcd_debugging_server_alarms{{alarm_type=\"{name}\",server_id=\"3\"}} 1\n");
    let remedy = |hashes| commands(&hashed(hashes, &["CORRUPT", "NOSPACE"].map(alarm).concat()));
    assert_eq!(remedy([0, 0, 0]), ["doctor"]);
    assert_eq!(remedy([0, 1, 1]), ["doctor"]);
    assert_eq!(remedy([1, 1, 1]), ["alarm disarm"]);
    assert_eq!(remedy([1, 1, 0])[6], "member remove 3");
    assert!(!remedy([1, 2, 0]).concat().contains("remove"));
    let overruled = remedy([2, 1, 1]);
    assert_eq!([&overruled[6], &overruled[8]], ["member remove 1", "alarm disarm"]);
}

#[test]
fn nothing_passes_without_measurements() {
    let inspection = Inspection { list_error: Some("refused".into()), ..Inspection::default() };
    let found = diagnose(&Summary::of(vec![silent("")], inspection, NOW));
    assert_eq!(found.checks.iter().find(|it| it.result == "passed" || it.reason.is_empty()), None);
    assert_eq!(hashed([1, 1, 0], "").title, "Partly checked");
}

#[test]
fn a_lower_revision_is_lag_unless_the_member_has_applied_the_log() {
    for metric in ["mvcc_current_revision", "mvcc_compact_revision", "auth_revision"] {
        let at = |id, index, value| {
            let log = ["applied", "committed"]
                .map(|it| format!("etcd_server_proposals_{it}_total {index}\n"));
            member(id, &format!("{}etcd_debugging_{metric} {value}", log.concat()))
        };
        let differs = |third| {
            let members = vec![at(1, 9, 5), at(2, 9, 5), third];
            diagnose(&Summary::of(members, Inspection::default(), NOW)).title == "Data differs"
        };
        let rechecked = |value| {
            let recheck = Recheck { metrics: at(3, 10, value).earlier, members: Vec::new() };
            Observed { recheck: Some(recheck), ..at(3, 8, 4) }
        };
        assert!(!differs(at(3, 8, 4)) && !differs(at(3, 10, 6)) && !differs(rechecked(6)));
        assert!(differs(at(3, 9, 4)) && differs(at(3, 8, 6)) && differs(rechecked(4)));
    }
}

#[test]
fn member_lists_differ_only_if_they_stay_different() {
    for (later, expected) in [(4, Some("member-lists")), (3, None)] {
        let list = |count| Vec::from_iter((1..=count).map(|id| member(id, "").member().clone()));
        let listing = |(id, first, second)| Observed {
            confirmed: Some(list(first)),
            recheck: Some(Recheck { members: list(second), ..Recheck::default() }),
            ..member(id, "")
        };
        let members = [(1, 3, 3), (2, 3, 3), (3, 4, later)].map(listing).into();
        let found = diagnose(&Summary::of(members, Inspection::default(), NOW));
        assert_eq!(found.findings.first().map(|it| &*it.kind), expected);
    }
}

#[test]
fn only_a_member_that_may_be_gone_is_replaced() {
    for (error, silence, is_replaced) in [
        ("https://lookup.example:1: connection refused", Silence::Refused, true),
        ("no route to host", Silence::NoRoute, true),
        ("no connection within 2s", Silence::NoRoute, true),
        ("lookup m3: no such host", Silence::NoAddress, true),
        ("x509: certificate signed by unknown authority", Silence::Tls, false),
        ("member 1 answers at this address", Silence::OtherServer, false),
    ] {
        assert_eq!(Silence::of_error(error), Some(silence));
        let mut members = vec![member(1, ""), member(2, ""), silent(error)];
        for member in &mut members {
            let metrics = &mut member.readings.get_or_insert_default().metrics;
            *metrics = metrics.replace("Remote=\"3\"} 1", "Remote=\"3\"} 0");
        }
        let found = diagnose(&Summary::of(members, Inspection::default(), NOW));
        assert_eq!(commands(&found).concat().contains("remove"), is_replaced, "{error}");
    }
}

#[test]
fn a_founder_that_has_never_joined_is_not_removed() {
    for (name, expected) in [("m3", ""), ("", "member remove 3")] {
        let member = pb::Member { id: 3, name: name.into(), ..pb::Member::default() };
        let found = with_third(Observed::of(member), Inspection::default());
        assert_eq!(commands(&found).concat(), expected);
    }
}

#[test]
fn a_shared_client_url_needs_action_only_if_it_is_local() {
    for (url, severity) in [("http://localhost:2379", "warning"), ("http://balancer:1", "advice")] {
        let members =
            [1, 2, 3].map(|id| member(id, "").listed(|it| it.client_ur_ls = vec![url.into()]));
        let found = diagnose(&Summary::of(members.into(), Inspection::default(), NOW)).findings;
        assert_eq!((&*found[0].kind, &*found[0].severity), ("client-url", severity));
    }
}

#[test]
fn a_step_for_all_members_names_those_that_were_not_examined() {
    let members = vec![member(1, "etcd_mvcc_db_total_size_in_bytes 99"), member(2, ""), silent("")];
    let found = diagnose(&Summary::of(members, Inspection::default(), NOW));
    assert!(found.findings[0].remedy[0].text.ends_with("Not examined: m3."));
}

#[test]
fn the_first_step_removes_what_fills_the_database() {
    const HISTORY: &str = "snapshot compaction";
    let (etcd, quorate) = ("", "quorate_disk_stalled_seconds 0");
    // The bytes of the keys and of the history, and the old rows, as far as they are measured.
    for (product, in_use, revisions, usage, expected) in [
        (etcd, 1_000, 700, None, "defrag alarm"),
        (etcd, 9_000, 700, None, HISTORY),
        (etcd, 9_000, 7, None, "du"),
        (etcd, 7_000, 7, None, "compaction defrag alarm"),
        (etcd, 9_000, 7, Some((10, 100, 0, 0)), HISTORY),
        (etcd, 9_000, 0, Some((10, 100, 0, 0)), "compaction defrag alarm"),
        (quorate, 9_000, 7, Some((10, 100, 8_000, 7)), HISTORY),
        (quorate, 9_000, 700, Some((10, 8_000, 100, 7)), "du"),
        (quorate, 9_000, 700, Some((10, 3_000, 100, 7)), "defrag alarm"),
        (quorate, 9_000, 7, Some((1, 100, 0, 0)), "du"),
    ] {
        let samples = format!(
            "etcd_mvcc_db_total_size_in_bytes 9900\netcd_server_quota_backend_bytes 10000\n\
             etcd_mvcc_db_total_size_in_use_in_bytes {in_use}\netcd_debugging_mvcc_keys_total 10\n\
             etcd_debugging_mvcc_current_revision {revisions}\n{product}\n\
             etcd_debugging_server_alarms{{alarm_type=\"NOSPACE\",server_id=\"1\"}} 1"
        );
        let usage = usage.map(|(keys, live_bytes, history_bytes, history_revisions)| UsageEntry {
            keys,
            live_bytes,
            history_bytes,
            history_revisions,
            ..UsageEntry::default()
        });
        let inspection = Inspection { usage, ..Inspection::default() };
        let found = diagnose(&Summary::of(vec![member(1, &samples)], inspection, NOW));
        let first = found.findings[0].remedy[0].commands.iter();
        let verbs = Vec::from_iter(first.filter_map(|it| it.arguments.split(' ').next()));
        assert_eq!(verbs.join(" "), expected, "{samples}");
    }
}

#[test]
fn endpoints_of_several_clusters_are_only_saved() {
    let full = || member(3, "etcd_mvcc_db_total_size_in_bytes 90");
    assert!(!commands(&with_third(full(), Inspection::default())).is_empty());
    let inspection = Inspection { strangers: vec![member(4, "")], ..Inspection::default() };
    assert_eq!(verbs(&with_third(full(), inspection)), ["snapshot save"; 4]);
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
    let samples = "etcd_mvcc_db_total_size_in_bytes 90\netcd_mvcc_db_total_size_in_use_in_bytes 85";
    let full = member(1, samples);
    let members = vec![Observed { endpoint: Some("tunnel".into()), ..full }];
    let found = diagnose(&Summary::of(members, Inspection::default(), NOW));
    let commands = found.findings[0].remedy.iter().flat_map(|it| &it.commands);
    assert_eq!(Vec::from_iter(commands.map(|it| &*it.endpoint)), ["tunnel"; 5]);
}

#[test]
fn a_member_that_its_peers_reach_is_not_replaced() {
    let hidden = silent("connection refused");
    let found = with_third(hidden, Inspection::default());
    assert_eq!((&*found.title, &*found.findings[0].kind), ("Degraded", "unreachable"));
    let [step] = &found.findings[0].remedy[..] else { panic!("{found:?}") };
    assert!(found.findings[0].summary.ends_with("its peers hear it."));
    assert!(step.commands.is_empty() && !step.text.contains("Start it"));
}

#[test]
fn a_slow_response_widens_the_bounds_of_a_clock() {
    let date = Some("Thu, 01 Jan 1970 00:01:40 GMT");
    let offset =
        state::clock_offset(date, Duration::from_secs(97), Duration::from_secs(102)).unwrap();
    assert_eq!((offset.min_ms, offset.max_ms), (-2000, 4000));
}

#[test]
fn the_console_reports_a_lag_only_if_it_lasts() {
    let state = |(id, applied)| {
        let samples = format!(
            "etcd_server_proposals_committed_total 9\netcd_server_proposals_applied_total {applied}"
        );
        let mut state = member(id, &samples).state;
        state.status.as_mut().unwrap().db_size_quota = 0;
        state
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
        let summary = Summary::of(members.collect(), Inspection::default(), NOW);
        assert_eq!(diagnose(&summary).findings.len(), findings);
    }
}

/// Everything that is said about these members.
fn report(members: [Observed; 3]) -> String {
    format!("{:?}", diagnose(&Summary::of(members.into(), Inspection::default(), NOW)))
}

#[test]
fn different_cas_are_only_advice() {
    let found = report([(1, "a"), (2, "a"), (3, "b")].map(|(id, authority)| {
        let certificate = Some(PeerCertificate {
            authority: authority.into(),
            is_for_clients: true,
            is_for_servers: true,
            names_host: None,
            not_before: 0,
        });
        Observed {
            peer_port: Some(PeerPort { certificate, ..PeerPort::default() }),
            ..member(id, "")
        }
    }));
    assert!(found.contains("a on m1, m2; b on m3") && !found.contains("warning"), "{found}");
}

#[test]
fn any_setting_is_compared_unless_it_is_the_members_own() {
    for (name, expected) in
        [("limits", "warning"), ("a-later-flag", "advice"), (crate::settings::CLIENT_URLS, "")]
    {
        let members = [1, 2, 3].map(|id| {
            member(id, "").reading(|it| it.settings = vec![crate::settings::setting(name, id / 3)])
        });
        let found = diagnose(&Summary::of(members.into(), Inspection::default(), NOW)).findings;
        assert_eq!(String::from_iter(found.iter().map(|it| &*it.severity)), expected, "{name}");
    }
}

#[test]
fn only_the_members_of_a_replaced_ca_are_named() {
    let issued =
        |(id, authority): (u64, &str)| Observed { authority: authority.into(), ..member(id, "") };
    let members = [(1, "CN=old (key 1)"), (2, "CN=older (key 2)"), (3, "CN=old")].map(issued);
    let found = |members: [Observed; 3]| {
        let changing_cas = vec!["CN=old".into(), "CN=new".into()];
        let inspection = Inspection { changing_cas, ..Inspection::default() };
        diagnose(&Summary::of(members.into(), inspection, NOW)).findings.remove(0)
    };
    assert!(found(members).summary.ends_with("still in use on m1, m3."));
    let ca = |name| {
        let labels = format!("file=\"ca\",kind=\"ca\",subject=\"CN={name}\"");
        format!("quorate_certificate_expiry_timestamp_seconds{{{labels}}} 9e+09\n")
    };
    let both = ca("old") + &ca("new");
    let found = found([member(1, &both), member(2, &ca("old")), member(3, &both)]);
    assert!(found.remedy[0].text.starts_with("Copy ca.crt to m2 and"), "{found:?}");
}

#[test]
fn voters_that_all_answer_are_not_restored() {
    let found = report([1, 2, 3].map(|id| Observed { is_tested: true, ..member(id, "") }));
    assert!(found.contains("MTU") && !found.contains("rescue"), "{found}");
}

#[test]
fn a_replica_without_a_leader_shows_that_the_voters_are_lost() {
    let gone = |id| member(id, "").failing("connection refused");
    let replica = member(3, "quorate_replica_flag_set 1\netcd_server_has_leader 0");
    let replica = replica.listed(|it| it.is_learner = true);
    let found = report([gone(1), gone(2), replica]);
    assert!(found.contains("probably has no quorum") && found.contains("Fail over"), "{found}");
    assert!(!report([1, 2, 3].map(gone)).contains("probably has no quorum"));
}

#[test]
fn causes_are_named() {
    let added = |url: &str| Observed {
        peer_port: Some(PeerPort::default()),
        ..Observed::of(pb::Member { id: 3, peer_ur_ls: vec![url.into()], ..pb::Member::default() })
    };
    let third = || member(3, "");
    let mut quorate = third();
    quorate.quorate_version = "1.3".into();
    let settings = vec![crate::settings::setting("client-cert-auth", true)];
    for (third, cause) in [
        (added("http://m3:2379"), "their client port"),
        (added("http://m3:2380"), "runs as another cluster"),
        (third().listed(|it| it.is_learner = true), "member promote 3"),
        (
            Observed {
                has_client_purpose: Some(false),
                ..third().reading(|it| it.settings = settings)
            },
            "JSON gateway of m3",
        ),
        (quorate, "Quorate 1.3"),
    ] {
        assert!(report([member(1, ""), member(2, ""), third]).contains(cause), "{cause}");
    }
}

#[test]
fn a_replica_is_no_voter_and_needs_a_spare_place() {
    const FLAG: &str = "quorate_replica_flag_set 1";
    assert_eq!(kinds(member(3, FLAG)), "warning replica-flag");
    for (limit, expected) in [(1, "learner-limit voters"), (2, "voters")] {
        let settings = vec![crate::settings::setting("max-learners", limit)];
        let replica = member(3, FLAG).listed(|it| it.is_learner = true);
        let mut members =
            vec![member(1, "").reading(|it| it.settings = settings), member(2, ""), replica];
        (members[2].is_tested, members[2].confirmed) = (true, Some(Vec::new()));
        let cluster = Summary::of(members, Inspection::default(), NOW);
        let replica = &cluster.members[2];
        assert_eq!(
            (cluster.role(replica), cluster.condition(replica).name()),
            ("replica", "healthy")
        );
        assert_eq!((cluster.healthy_voters, cluster.has_committed()), (2, false));
        let findings = diagnose(&cluster).findings;
        assert_eq!(Vec::from_iter(findings.iter().map(|it| &*it.kind)).join(" "), expected);
        assert!(!format!("{findings:?}").contains("promote"));
    }
}
