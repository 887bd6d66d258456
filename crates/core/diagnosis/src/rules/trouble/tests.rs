//! Tests which recorded trouble is shown, and in which order.

use proto::quorate::v1::{Diagnosis, LogField, LoggedLine, SlowSync, Trouble};

use crate::tests::{NOW, member};
use crate::{Inspection, Observed, Summary, diagnose, needs_action};

const HOUR: i64 = 3_600;
pub(super) const INACTIVE: &str = "peer became inactive (message send to peer failed)";
pub(super) const PROBER: &str = "prober detected unhealthy status";

/// A line that was logged once, some seconds ago.
pub(super) fn line(message: &str, seconds: i64, fields: &[(&str, &str)]) -> LoggedLine {
    let field =
        |(name, value): &(&str, &str)| LogField { name: (*name).into(), value: (*value).into() };
    LoggedLine {
        message: message.into(),
        is_error: false,
        count: 1,
        first_age_ms: seconds * 1_000,
        last_age_ms: seconds * 1_000,
        fields: fields.iter().map(field).collect(),
    }
}

pub(super) fn recording(
    id: u64,
    uptime: i64,
    lines: Vec<LoggedLine>,
    syncs: Vec<SlowSync>,
) -> Observed {
    let trouble = Trouble { withheld: String::new(), start_age_ms: uptime * 1_000, lines, syncs };
    member(id, "").reading(|it| it.trouble = Some(trouble))
}

/// m1 has the record, and m3 has run for `uptime` seconds.
fn judge(lines: Vec<LoggedLine>, syncs: Vec<SlowSync>, uptime: i64) -> Diagnosis {
    let quiet = |id, uptime| recording(id, uptime, Vec::new(), Vec::new());
    of(vec![recording(1, 3_000, lines, syncs), quiet(2, 3_000), quiet(3, uptime)])
}

pub(super) fn of(members: Vec<Observed>) -> Diagnosis {
    diagnose(&Summary::of(members, Inspection::default(), NOW))
}

fn kinds(diagnosis: &Diagnosis) -> String {
    Vec::from_iter(diagnosis.findings.iter().map(|it| it.kind.trim_start_matches("recent-")))
        .join(" ")
}

pub(super) fn sync(is_database: bool, duration_ms: i64, count: i64) -> SlowSync {
    SlowSync { is_database, age_ms: 600_000, duration_ms, count }
}

#[test]
fn causes_precede_strangers_effects_and_the_start_and_all_are_advice() {
    let lines = vec![
        line("simple token is not cryptographically signed", 3_001, &[]),
        line("unrecognized environment variable", 3_001, &[]),
        line("request stats", 1, &[("remote", "a")]),
        line("1 stepped down to follower since quorum is not active", 1, &[]),
        line("rejected connection on peer endpoint", 1, &[("remote-addr", "a")]),
        line(INACTIVE, 900, &[("peer-id", "2")]),
        line("a message that no rule knows", 2, &[("remedy", "run `this`")]),
    ];
    let found = judge(lines, vec![sync(false, 8_000, 2)], 3_000);
    assert_eq!(kinds(&found), "warning disk rejection link slowness start");
    assert!(!found.findings.iter().any(needs_action));
    assert_eq!(found.findings[0].remedy[0].text, "Run \"this\".");
    assert!(!format!("{found:?}").contains("simple token"));
}

#[test]
fn only_one_restart_at_the_right_time_explains_a_lost_link() {
    let lost =
        |count, seconds| LoggedLine { count, ..line(INACTIVE, seconds, &[("peer-id", "3")]) };
    let probe =
        |seconds, error| line(PROBER, seconds, &[("remote-peer-id", "3"), ("error", error)]);
    for (lines, expected) in [
        (vec![lost(1, 105), probe(95, "connection refused")], ""),
        (vec![line(INACTIVE, 5, &[("peer-id", "99")])], ""),
        (vec![lost(3, 105)], "link"),
        (vec![lost(1, 900)], "link"),
        (vec![lost(1, 105), probe(50, "i/o timeout")], "link"),
        (vec![probe(101, "x509: certificate has expired")], "link"),
    ] {
        let found = judge(lines.clone(), Vec::new(), 100);
        assert_eq!(kinds(&found), expected, "{lines:?}");
        assert_eq!(found.also_logged.len(), usize::from(expected.is_empty()));
    }
}

#[test]
fn a_symptom_gets_the_reason_of_the_peers() {
    let lines = vec![
        line("rejected connection on client endpoint", 0, &[("remote-addr", "a")]),
        line(PROBER, 1, &[("remote-peer-id", "3"), ("error", "EOF")]),
        line(PROBER, 4, &[("remote-peer-id", "3"), ("error", "x509: certificate has expired")]),
    ];
    let silent = Observed { is_silent: true, ..member(3, "").failing("") };
    let found = of(vec![recording(1, 5, lines, Vec::new()), member(2, ""), silent]);
    assert_eq!(kinds(&found), "unreachable link rejection");
    let reason = found.findings[0].evidence.last().unwrap();
    assert!(reason.ends_with("remote-peer-id=3 (m3), error=x509: certificate has expired"));
}

#[test]
fn the_slow_calls_of_a_diagnosis_or_a_contender_are_no_trouble() {
    for (method, expected) in [
        ("/quorate.v1.Explorer/Overview", ""),
        ("/v3lockpb.Lock/Lock", ""),
        ("/v3electionpb.Election/Campaign", ""),
        ("/v3lockpb.Lock/Unlock", "slowness"),
        ("/KV/Range", "slowness"),
    ] {
        let lines = vec![line("request stats", 1, &[("response type", method)])];
        assert_eq!(kinds(&judge(lines, Vec::new(), 3_000)), expected);
    }
}

#[test]
fn founding_and_removing_are_no_trouble() {
    let ended = |error| {
        let fields = [("stream-reader-type", "a"), ("remote-peer-id", "3"), ("error", error)];
        line("lost TCP streaming connection with remote peer", 1, &fields)
    };
    let stream = |message, from| {
        line(message, 1, &[("remote-peer-id-stream-handler", "1"), ("remote-peer-id-from", from)])
    };
    for (line, expected) in [
        (line("auto-join: waiting to found or join the cluster", 3_001, &[]), ""),
        (line("failed to unmarshal response", 2_999, &[("remote-member-id", "3")]), ""),
        (line("auto-join: waiting to become a voter", 9, &[]), ""),
        (line("rejecting promote learner: learner is not ready", 9, &[]), ""),
        (line("auto-join could not log in after the loss of this disk", 9, &[]), ""),
        (line("rejected Raft message from removed member", 1, &[("removed-member-id", "99")]), ""),
        (ended("EOF"), ""),
        (ended("unexpected EOF"), "link"),
        (stream("rejected stream from remote peer because it was removed", "99"), ""),
        (stream("failed to find remote peer in cluster", "99"), ""),
        (stream("failed to find remote peer in cluster", "1"), ""),
        (stream("failed to find remote peer in cluster", "3"), "link"),
    ] {
        let found = judge(vec![line.clone()], Vec::new(), 3_000);
        assert_eq!(kinds(&found), expected, "{line:?}");
        assert!(found.findings.iter().all(|it| it.summary.contains("from m1 to m3")));
    }
}

#[test]
fn a_restart_explains_only_the_slowness_around_it() {
    let slow = |first: i64, last| LoggedLine {
        first_age_ms: first * 1_000,
        ..line("request stats", last, &[])
    };
    for (line, expected) in
        [(slow(105, 95), ""), (slow(105, 5), "slowness"), (slow(900, 95), "slowness")]
    {
        assert_eq!(kinds(&judge(vec![line], Vec::new(), 100)), expected);
    }
    let counters = |failed| {
        let lost = "etcd_network_disconnected_peers_total{Remote=\"2\"} 1";
        member(3, &format!("{lost}\netcd_server_proposals_failed_total {failed}"))
    };
    for (earlier, expected) in [(40, ""), (39, "counters")] {
        let third = Observed { earlier: counters(earlier).earlier, ..counters(40) };
        assert_eq!(kinds(&of(vec![member(1, ""), member(2, ""), third])), expected);
    }
}

#[test]
fn slow_syncs_begin_at_their_limits() {
    let old = SlowSync { age_ms: 1_000 * HOUR + 1, ..sync(false, 9_000, 1) };
    for (sync, expected) in [
        (sync(false, 499, 4), ""),
        (sync(false, 500, 1), "disk"),
        (sync(false, 101, 5), "disk"),
        (sync(true, 999, 50), ""),
        (sync(true, 1_000, 1), "disk"),
        (old, ""),
    ] {
        assert_eq!(kinds(&judge(Vec::new(), vec![sync], 3_000)), expected, "{sync:?}");
    }
}

#[test]
fn old_and_surplus_messages_get_one_line_and_text_stays_text() {
    let hostile = "a\n\u{1b}[2J";
    let fields = [(hostile, hostile), ("remedy", hostile)];
    let mut lines = Vec::from_iter((0..10).map(|it| line(&format!("{hostile}{it}"), 1, &fields)));
    lines.push(line(hostile, HOUR + 1, &fields));
    let found = judge(lines, Vec::new(), 3_000);
    assert_eq!((found.findings.len(), found.also_logged.len()), (8, 3));
    let texts =
        found.findings.iter().flat_map(|it| [&it.summary, &it.evidence[0], &it.remedy[0].text]);
    assert!(texts.chain(&found.also_logged).all(|it| !it.contains(char::is_control)));
}

#[test]
fn a_member_without_a_record_is_judged_by_its_counters() {
    let (sync, handled) = ("etcd_disk_wal_fsync_duration_seconds", "grpc_server_handled_total");
    let call = |code, method, count| {
        let service = if method == "Put" { "KV" } else { "Maintenance" };
        format!(
            "{handled}{{grpc_code=\"{code}\",grpc_method=\"{method}\",\
             grpc_service=\"etcdserverpb.{service}\"}} {count}\n"
        )
    };
    let harmless = call("OK", "Put", 9)
        + &call("InvalidArgument", "Put", 0)
        + &call("OutOfRange", "HashKV", 1);
    let third = |samples: &str| of(vec![member(1, ""), member(2, ""), member(3, samples)]);
    let quiet = third(&harmless);
    assert_eq!(kinds(&quiet), "");
    assert!(quiet.unchecked.concat().contains("could not be seen: etcd keeps no record"));

    let found = third(&format!(
        "{sync}_bucket{{le=\"4.096\"}} 98\n{sync}_bucket{{le=\"8.192\"}} 100\n{sync}_count 100\n{}\
         etcd_server_slow_apply_total 7",
        call("InvalidArgument", "Put", 2)
    ));
    assert_eq!(kinds(&found), "disk counters");
    assert!(found.findings[0].evidence[0].ends_with("2 of 100 log syncs took over 4.096 s."));
    let counts = &found.findings[1].evidence[0];
    assert!(counts.contains("Put that failed with InvalidArgument") && counts.ends_with(": 7."));

    let found = third("etcd_network_disconnected_peers_total{Local=\"3\",Remote=\"2\"} 4");
    assert!(found.findings[0].evidence[0].ends_with("lost connections to peers (m2): 4."));
}
