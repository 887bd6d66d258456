//! Tests what is printed for common incidents, from the states in which they leave a cluster.

use std::time::Duration;

use diagnosis::{Inspection, Observed, Summary, THROTTLED, diagnose, state};
use proto::etcdserverpb as pb;
use proto::quorate::v1::{ClockOffset, LogField, LoggedLine, Readings, Trouble};

use super::Invocation;
use crate::cluster::render;

const NOW: Duration = Duration::from_secs(1_000_000);
const SYNC: &str = "etcd_disk_wal_fsync_duration_seconds";
const REFUSED: &str = "connection refused";

/// Three healthy members, which have run for an hour.
struct Cluster(Vec<Observed>, Inspection);

impl Cluster {
    fn new() -> Self {
        let link = |to| format!("etcd_network_active_peers{{Remote=\"{to}\"}} 1\n");
        let member = |id| {
            let metrics = format!(
                "etcd_server_id{{server_id=\"{id}\"}} 1\netcd_server_has_leader 1\n\
                 etcd_server_version{{server_version=\"3.7.1\"}} 1\nquorate_restore_flag_set 0\n\
                 etcd_debugging_mvcc_compact_revision 0\n{SYNC}_sum 0\n{SYNC}_count 0\n{}",
                [1, 2, 3].map(link).concat()
            );
            let url = |port| vec![format!("https://10.0.0.{id}:{port}")];
            let (name, client_ur_ls, peer_ur_ls) = (format!("m{id}"), url(2379), url(2380));
            let mut it = Observed::of(pb::Member {
                id,
                name,
                client_ur_ls,
                peer_ur_ls,
                ..pb::Member::default()
            });
            let trouble = Some(Trouble { start_age_ms: 3_600_000, ..Trouble::default() });
            state::merge(&mut it, state::of(Readings { metrics, trouble, ..Readings::default() }));
            let earlier = it.metrics().0.to_owned();
            Observed { is_tested: true, confirmed: Some(Vec::new()), earlier, ..it }
        };
        Self((1..=3).map(member).collect(), Inspection::default())
    }

    fn with(mut self, id: usize, change: impl FnOnce(&mut Observed)) -> Self {
        change(&mut self.0[id - 1]);
        self
    }

    /// Overrides samples of the latest reading.
    fn shows(self, id: usize, samples: &str) -> Self {
        self.with(id, |it| readings(it).metrics.insert_str(0, &format!("{samples}\n")))
    }

    fn syncs(self, id: usize, seconds: f64) -> Self {
        let sum = seconds * 20.0;
        self.shows(
            id,
            &format!("{SYNC}_sum {sum}\n{SYNC}_count 20\n{SYNC}_bucket{{le=\"0.016\"}} 0"),
        )
    }

    fn logs(self, id: usize, message: &str, fields: &[(&str, &str)]) -> Self {
        let field = |it: &(&str, &str)| LogField { name: it.0.into(), value: it.1.into() };
        let line = LoggedLine {
            message: message.into(),
            is_error: false,
            count: 3,
            first_age_ms: 30_000,
            last_age_ms: 1_000,
            fields: fields.iter().map(field).collect(),
        };
        self.with(id, |it| {
            readings(it).trouble.iter_mut().for_each(|it| it.lines.push(line.clone()))
        })
    }

    fn throttled(self, id: usize, periods: &str) -> Self {
        self.logs(id, THROTTLED, &[("throttled-periods", periods), ("periods", "50")])
    }

    fn slow_requests(self, id: usize) -> Self {
        self.logs(id, "leader failed to send out heartbeat on time; likely from slow disk", &[])
    }

    /// The other members cannot connect to m3.
    fn cut(self, error: &str) -> Self {
        [1, 2].into_iter().fold(self, |cluster, id| {
            let lost = "peer became inactive (message send to peer failed)";
            let cluster = cluster.logs(id, lost, &[("peer-id", "3"), ("error", error)]);
            cluster.with(id, |it| {
                for page in
                    [&mut it.state.readings.get_or_insert_default().metrics, &mut it.earlier]
                {
                    *page = page.replace("Remote=\"3\"} 1", "Remote=\"3\"} 0");
                }
            })
        })
    }

    /// Without an error, the member's client port accepts connections and answers nothing.
    fn silent(self, id: usize, error: Option<&str>) -> Self {
        self.with(id, |it| {
            let (member, is_silent) = (it.member().clone(), error.is_none());
            let error = format!("{}: {}", member.client_ur_ls[0], error.unwrap_or("no answer"));
            *it = Observed { is_silent, ..Observed::of(member) };
            it.error = error;
        })
    }

    fn dead(self) -> Self {
        self.cut(REFUSED).silent(3, Some(REFUSED)).slow_requests(1)
    }

    /// m3 runs, but its peers reject it.
    fn rejected(self, error: &str) -> Self {
        let fields = [("remote-addr", "10.0.0.3:50000"), ("error", error)];
        self.cut(error).silent(3, None).logs(1, "rejected connection on peer endpoint", &fields)
    }

    /// The only endpoint fails.
    fn unexamined(error: &str) -> Self {
        let mut cluster = Self::new().silent(1, Some(error));
        cluster.0.truncate(1);
        cluster.1.list_error = Some(format!("cannot read the member list: {error}"));
        cluster
    }

    /// What `doctor` prints, and what `cluster status` prints below its table.
    fn print(self, is_brief: bool) -> (String, String) {
        let summary = Summary::of(self.0, self.1, NOW);
        let (found, call) = (diagnose(&summary), Invocation { is_brief, ..Invocation::default() });
        let table = render::table(&summary, &found, &call);
        (render::report(&summary, &found, &call), table.split_once("┘\n").unwrap().1.to_owned())
    }

    fn text(self) -> String {
        self.print(true).0
    }
}

fn readings(member: &mut Observed) -> &mut Readings {
    member.readings.get_or_insert_default()
}

fn kinds(text: &str) -> Vec<&str> {
    let headlines = text.lines().filter(|it| !it.starts_with([' ', '#']));
    headlines.filter_map(|it| it.strip_suffix(']')?.rsplit('[').next()).collect()
}

fn full_database() -> Cluster {
    (1..=3).fold(Cluster::new(), |cluster, id| {
        let samples = "etcd_debugging_server_alarms{alarm_type=\"NOSPACE\",server_id=\"1\"} 1\n\
                       etcd_debugging_mvcc_current_revision 9000\netcd_debugging_mvcc_keys_total 3";
        let fields = [("remote-addr", "10.0.0.9:1")];
        let cluster = cluster.logs(id, "rejected a write because the database is full", &fields);
        cluster.shows(id, samples).with(id, |it| {
            let status = it.status.as_mut().unwrap();
            (status.db_size, status.db_size_in_use) = (2 << 30, 2 << 30);
            status.db_size_quota = 2 << 30;
            status.header.as_mut().unwrap().revision = 9_000;
        })
    })
}

/// The same cluster as one of etcd, with these bytes in use.
fn of_etcd(mut cluster: Cluster, in_use: i64) -> Cluster {
    for member in &mut cluster.0 {
        member.quorate_version.clear();
        readings(member).trouble = None;
        member.status.as_mut().unwrap().db_size_in_use = in_use;
    }
    cluster
}

#[test]
fn an_incident_gets_one_short_paragraph_with_its_cause() {
    let new = Cluster::new;
    let mut pair = new().dead().with(1, |it| it.confirmed = None);
    pair.0.remove(1);
    let expired = "quorate_certificate_expiry_timestamp_seconds{file=\"peer.pem\"} 990000";
    let clock = |ms| {
        move |it: &mut Observed| readings(it).clock = Some(ClockOffset { min_ms: ms, max_ms: ms })
    };
    let ahead = new().with(1, clock(0)).with(2, clock(0)).with(3, clock(60_000));
    let drift = "prober found high clock drift";
    let exit = [("remote-peer-id", "3"), ("error", "No space left on device")];
    let list = "a client has listed very much data in one request";
    let failing = "quorate_backup_is_uploading 1\nquorate_backup_lag_seconds 0\n\
                   quorate_backup_failing{activity=\"verify\"} 1";
    let no_key = [("activity", "verify"), ("error", "it needs --backup-identity-file")];
    let restarted = |it: &mut Observed| readings(it).trouble.as_mut().unwrap().start_age_ms = 2_000;
    for (cluster, cause, length_max) in [
        (new().syncs(1, 0.3).slow_requests(1), "The disk of m1 is slow", 1_000),
        (full_database(), "never been compacted", 1_000),
        (of_etcd(full_database(), 2 << 30), "Old revisions", 1_000),
        (of_etcd(full_database(), 1 << 20), "Unused space", 1_000),
        (new().shows(1, failing).logs(1, "backup: failed", &no_key), "-identity-file", 1_000),
        (pair, "m3 is unreachable", 1_000),
        (new().dead(), "nothing listens", 800),
        (new().shows(1, expired).rejected("x509: certificate has expired"), "peer.pem", 1_000),
        (Cluster::unexamined("tls: first record does not look like a TLS handshake"), "TLS", 1_000),
        (new().rejected("x509: certificate is not valid for 10.0.0.3"), "not valid for", 1_000),
        (new().rejected("x509: certificate signed by unknown authority"), "unknown auth", 1_000),
        (new().cut(REFUSED).silent(3, None), "--listen-peer-urls", 1_000),
        (new().cut("lookup m3: no such host").silent(3, None), "name was not found", 1_000),
        (ahead.logs(3, drift, &[("remote-peer-id", "3")]), "The time on m3", 1_000),
        (new().throttled(1, "48").syncs(1, 0.3).slow_requests(1), "lacks CPU time", 1_000),
        (
            new().with(3, restarted).logs(1, "peer became inactive", &[("peer-id", "3")]),
            "has restarted",
            1_000,
        ),
        (new().logs(1, list, &[("remote-addr", "10.0.0.9:1")]), "very much data", 1_000),
        (new().dead().logs(1, "a peer has exited because of an error", &exit), "No space", 1_000),
    ] {
        let (text, status) = cluster.print(true);
        assert!(text.split("\n\n").next().unwrap().contains(cause), "{cause}:\n{text}");
        assert_eq!(kinds(&text).iter().filter(|it| **it != "voters").count(), 1, "{text}");
        assert_eq!(text.matches("--details").count(), 1, "{text}");
        assert!(status.chars().count() <= length_max, "{}:\n{status}", status.len());
    }
}

#[test]
fn a_revoked_peer_is_not_blamed_on_the_network() {
    let rejection = "rejected connection on peer endpoint";
    let revoked = [("subject", "CN=m3"), ("remote-addr", "a"), ("error", "serial 3 revoked")];
    let text = Cluster::new().cut("connection closed").logs(1, rejection, &revoked).text();
    assert!(kinds(&text).len() == 1 && text.contains("serial 3 revoked"), "{text}");
    // A connection without a certificate may be a stranger's.
    let text = Cluster::new().cut("connection closed").logs(1, rejection, &revoked[1..]).text();
    assert_eq!(kinds(&text), ["link-down", "recent-rejection"], "{text}");
}

#[test]
fn an_unreadable_file_explains_a_silent_peer_but_a_stranger_does_not() {
    for (reason, is_blamed) in [("own-files", true), ("unknown-authority", false)] {
        let fields = [("subject", "CN=a"), ("remote-addr", "a"), ("reason", reason)];
        let cluster = Cluster::new().cut("connection closed").silent(3, None);
        let text = cluster.logs(1, "rejected connection on peer endpoint", &fields).text();
        assert_eq!(text.contains("Likely cause: m1 logged: rejected"), is_blamed, "{text}");
    }
}

#[test]
fn an_earlier_exit_does_not_explain_a_later_death() {
    let exit = [("remote-peer-id", "3"), ("error", "No space left on device")];
    let cluster = Cluster::new().dead().logs(1, "a peer has exited because of an error", &exit);
    let age = |it: &mut Observed| {
        let line = readings(it).trouble.as_mut().unwrap().lines.last_mut().unwrap();
        (line.first_age_ms, line.last_age_ms) = (90_000, 90_000);
    };
    let text = cluster.with(1, age).text();
    assert!(text.split("\n\n").next().unwrap().contains("nothing listens"), "{text}");
}

#[test]
fn independent_faults_keep_their_headlines() {
    let (new, stranger) = (Cluster::new, [("remote-addr", "10.0.0.9:1"), ("error", "x509: bad")]);
    let rejection = "rejected connection on client endpoint";
    for (cluster, expected) in [
        (new().dead().syncs(2, 0.3), ["unreachable", "disk-slow"]),
        (new().dead().throttled(2, "48"), ["unreachable", "recent-warning"]),
        (new().dead().logs(1, "refused to add a member", &[]), ["unreachable", "recent-warning"]),
        (new().dead().logs(1, rejection, &stranger), ["unreachable", "recent-rejection"]),
        (new().syncs(1, 0.3).throttled(2, "48"), ["disk-slow", "recent-warning"]),
        (new().syncs(1, 0.3).throttled(1, "12"), ["disk-slow", "recent-warning"]),
        (new().syncs(1, 0.03).throttled(1, "12"), ["recent-disk", "recent-warning"]),
    ] {
        let text = cluster.text();
        assert_eq!(kinds(&text), expected, "{text}");
        assert!(!text.contains("Likely cause"), "{text}");
    }
}

#[test]
fn data_is_discarded_only_after_it_is_saved() {
    assert!(!Cluster::new().dead().text().contains("member remove"));
    assert!(full_database().text().contains("--consistency s &&\n"));
    for (cluster, command) in [
        ((|| Cluster::new().dead()) as fn() -> Cluster, "member remove"),
        (full_database, "compaction --physical"),
    ] {
        let details = cluster().print(false).0.replace("&&\n", "&&");
        let line = details.lines().find(|it| it.contains(command)).unwrap();
        assert!(line.split_once(command).unwrap().0.contains("snapshot save"), "{line}");
        assert!(details.contains("Not checked:") && !details.contains("--details"));
    }
}

#[test]
fn a_healthy_cluster_gets_one_line() {
    let silent = [("remote-addr", "10.0.0.9:1"), ("error", "i/o timeout")];
    let routine = Cluster::new()
        .syncs(1, 0.024)
        .logs(1, "rejected connection on client endpoint", &silent)
        .logs(2, "/health error", &[])
        .logs(2, "Health check error", &[])
        .logs(3, "waiting to found the cluster", &[]);
    let text = routine.text();
    assert!(text.starts_with("The cluster has a quorum and serves requests."), "{text}");
    assert!(text.contains("1 more member may fail. Checks not made: ") && !text.contains('\n'));
}
