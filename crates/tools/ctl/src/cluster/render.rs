//! Formats the state of a cluster as a table or as JSON.

use diagnosis::backup::Backup;
use diagnosis::metrics::{self, Latency};
use diagnosis::text::{comment, inert, safe};
use diagnosis::{Observed, Summary};
use proto::quorate::v1::Diagnosis;
use serde_json::{Value, json};

use super::findings::{self, Invocation};

const HEADINGS: [&str; 9] =
    ["NAME", "ID", "ROLE", "STATE", "VERSION", "PRIORITY", "LAG", "DISK", "NETWORK"];

/// The cell for a value that is unknown.
const UNKNOWN: &str = "?";

/// Renders a table of the members, followed by the backup, the findings and the verdict.
pub(crate) fn table(summary: &Summary, diagnosis: &Diagnosis, invocation: &Invocation) -> String {
    let rows: Vec<_> = summary.members.iter().map(|probed| row(summary, probed)).collect();
    let mut lines = Vec::new();
    let latencies = summary.members.iter().flat_map(|it| [disk(it), summary.network(it)]);
    if latencies.flatten().any(|latency| !latency.is_recent) {
        lines.push("~ marks an average since the member started.".to_owned());
    }
    // The findings repeat some of these lines, but scripts search for them in this form.
    for probed in &summary.members {
        let id = probed.id();
        lines.extend(probed.error().map(|error| format!("Member {id:x}: {}", safe(error))));
    }
    for (id, alarm) in &summary.alarms {
        lines.push(format!("Alarm {} was raised by member {id:x}.", safe(alarm)));
    }
    let mut lines = Vec::from_iter(lines.iter().map(|line| inert(line)));
    if let Some(backup) = backup(summary) {
        lines.extend(backup.lines().into_iter().chain(backup.problem_lines()));
    }
    lines.push(report(summary, diagnosis, invocation));
    format!("{}{}\n", cli::table::table(&HEADINGS, &rows), lines.join("\n"))
}

/// Renders the findings, and one line with the verdict.
pub(crate) fn report(summary: &Summary, diagnosis: &Diagnosis, invocation: &Invocation) -> String {
    let mut text = findings::text(diagnosis, invocation);
    if let Some(error) = summary.inspection.list_error.as_ref().filter(|_| invocation.is_brief) {
        text += &format!("{}\n", comment(&safe(error)));
    }
    text += &verdict(summary);
    if !summary.alarms.is_empty() {
        text += " An alarm is active, so writes are rejected.";
    }
    let gaps = diagnosis.checks.iter().filter(|it| !it.reason.is_empty()).count();
    if gaps > 0 {
        text += &format!(" Checks not made: {gaps} of {}.", diagnosis.checks.len());
    } else if diagnosis.title == "Healthy" {
        text += " Nothing needs action.";
    }
    if invocation.is_brief && (gaps > 0 || !diagnosis.findings.is_empty()) {
        text += " For more, add --details.";
    }
    text
}

fn disk(probed: &Observed) -> Option<Latency> {
    metrics::disk_latency(probed.metrics(), probed.earlier())
}

fn backup(summary: &Summary) -> Option<Backup> {
    Backup::of(&summary.members, platform::clock::since_epoch())
}

fn row(summary: &Summary, probed: &Observed) -> Vec<String> {
    let known = |text: Option<String>| inert(text.as_deref().unwrap_or(UNKNOWN));
    let millis = |latency: Latency| {
        let mark = if latency.is_recent { "" } else { "~" };
        format!("{mark}{:.2} ms", latency.time.as_secs_f64() * 1e3)
    };
    let release = match probed.product() {
        Some((product, release)) => Some(format!("{product} {}", release.unwrap_or(UNKNOWN))),
        None => probed.status.as_ref().map(|status| status.version.clone()),
    };
    vec![
        inert(&safe(&probed.member().name)),
        format!("{:x}", probed.id()),
        summary.role(probed).to_owned(),
        summary.condition(probed).name().to_owned(),
        known(release.map(|text| safe(&text))),
        known(probed.priority().map(safe)),
        known(summary.lag(probed).map(|lag| lag.to_string())),
        known(disk(probed).map(millis)),
        known(summary.network(probed).map(millis)),
    ]
}

fn verdict(summary: &Summary) -> String {
    let (healthy, voters, quorum) = (summary.healthy_voters, summary.voters, summary.quorum());
    if !summary.splits().is_empty() {
        return "Several clusters answer, so it is unknown how many members may fail.".into();
    }
    if summary.members.iter().all(|it| it.status.is_none()) {
        return "The cluster could not be examined.".into();
    }
    if summary.inspection.list_error.is_some() {
        return "Without the member list, it is unknown how many members may fail.".into();
    }
    if !summary.has_quorum {
        return format!(
            "No quorum: no member can commit an entry. It takes {quorum} of {voters} voters."
        );
    }
    if !summary.has_committed() {
        return "The quorum is unconfirmed, because the check was refused. Run it as root.".into();
    }
    if healthy < quorum {
        return format!(
            "The cluster committed an entry, but too few voters passed the check: {healthy} of \
             {voters}. No more members may fail."
        );
    }
    let margin = match summary.may_fail() {
        0 => "No more members may fail.".to_owned(),
        1 => "1 more member may fail.".to_owned(),
        count => format!("{count} more members may fail."),
    };
    let serves = if summary.alarms.is_empty() { " and serves requests" } else { "" };
    format!("The cluster has a quorum{serves}. Healthy voters: {healthy} of {voters}. {margin}")
}

/// Renders one JSON object. Unknown values are `null`. IDs are hexadecimal strings, because many
/// JSON parsers round 64-bit numbers.
pub(crate) fn json(summary: &Summary, diagnosis: &Diagnosis, invocation: &Invocation) -> String {
    let hex = |id: u64| format!("{id:x}");
    let latency = |it: Latency| json!({ "seconds": it.time.as_secs_f64(), "recent": it.is_recent });
    let space = |(name, free): &(String, u64)| json!({ "directory": name, "freeBytes": free });
    let member = |probed: &Observed| {
        json!({
            "id": hex(probed.id()),
            "name": probed.member().name,
            "role": summary.role(probed),
            "state": summary.condition(probed).name(),
            "version": probed.status.as_ref().map(|status| &status.version),
            "product": probed.product().map(|(product, _)| product),
            "release": probed.product().and_then(|(_, release)| release),
            "priority": probed.priority(),
            "lag": summary.lag(probed),
            "disk": disk(probed).map(latency),
            "lowSpace": metrics::low_space(probed.metrics()).iter().map(space).collect::<Value>(),
            "network": summary.network(probed).map(latency),
            "error": probed.error(),
        })
    };
    let alarm = |(id, alarm): &(u64, String)| json!({ "member": hex(*id), "alarm": alarm });
    let confirmed = |count| if summary.has_committed() { count } else { 0 };
    let object = json!({
        "hasQuorum": summary.has_committed(),
        "leader": summary.leader.map(hex),
        "voters": summary.voters,
        "healthyVoters": confirmed(summary.healthy_voters),
        "mayFail": confirmed(summary.may_fail()),
        "alarms": summary.alarms.iter().map(alarm).collect::<Value>(),
        "backup": backup(summary).map(|backup| backup.json()),
        "findings": findings::json(diagnosis, invocation),
        "checks": findings::checks(diagnosis),
        "unchecked": diagnosis.unchecked,
        "members": summary.members.iter().map(member).collect::<Value>(),
    });
    format!("{object}\n")
}

#[cfg(test)]
mod tests {
    use diagnosis::Inspection;
    use expect_test::expect;
    use proto::etcdserverpb as pb;

    use super::*;

    fn summary(members: Vec<Observed>) -> Summary {
        Summary::of(members, Inspection::default(), std::time::Duration::ZERO)
    }

    /// A healthy voter that follows `leader`, which is given with its term.
    fn voter(id: u64, leader: (u64, u64), applied: u64) -> Observed {
        let (name, client_ur_ls) = (format!("m{id}"), vec![format!("http://m{id}:2379")]);
        let status = pb::StatusResponse {
            version: "3.7.1".to_owned(),
            leader: leader.0,
            raft_term: leader.1,
            raft_index: applied,
            raft_applied_index: applied,
            ..pb::StatusResponse::default()
        };
        let mut it = Observed::of(pb::Member { id, name, client_ur_ls, ..pb::Member::default() });
        it.status = Some(status);
        Observed { is_tested: true, confirmed: Some(Vec::new()), ..it }
    }

    fn metrics(member: &mut Observed) -> &mut String {
        &mut member.readings.get_or_insert_default().metrics
    }

    #[test]
    fn former_leaders_unstarted_voters_and_learners_add_no_tolerance() {
        let mut members: Vec<_> = (1..=6).map(|id| voter(id, (2, 8), 100)).collect();
        let trip = |(to, time)| format!("quorate_peer_round_trip_seconds{{To=\"{to}\"}} {time}\n");
        members[0] = Observed { confirmed: None, ..voter(1, (1, 7), 60) };
        members[0].error = "a linearizable read failed".to_owned();
        members[0].status.as_mut().unwrap().errors = vec!["memberID:1 alarm:CORRUPT".to_owned()];
        members[5].status.as_mut().unwrap().errors = vec!["memberID:3  alarm:NOSPACE ".to_owned()];
        *metrics(&mut members[1]) =
            [(1, 0.9), (3, 0.002), (6, 0.001), (99, 0.001)].map(trip).concat();
        let sync = "etcd_disk_wal_fsync_duration_seconds";
        *metrics(&mut members[2]) = format!("{sync}_sum 0.012\n{sync}_count 1\n");
        members[3].member.as_mut().unwrap().name = "a\n\u{1b}[2J".to_owned();
        members[4] = Observed::default();
        (members[5].member.as_mut().unwrap().is_learner, members[5].is_tested) = (true, false);
        expect![[r#"
            ┌──────────────┬────┬──────────┬─────────────┬────────────┬──────────┬─────┬───────────┬─────────┐
            │     NAME     │ ID │   ROLE   │    STATE    │  VERSION   │ PRIORITY │ LAG │   DISK    │ NETWORK │
            ├──────────────┼────┼──────────┼─────────────┼────────────┼──────────┼─────┼───────────┼─────────┤
            │              │  0 │    voter │   unstarted │          ? │        ? │   ? │         ? │       ? │
            │ "a\n\x1b[2J" │  4 │ follower │     healthy │      3.7.1 │        ? │   0 │         ? │       ? │
            │           m1 │  1 │    voter │ not serving │      3.7.1 │        ? │  40 │         ? │       ? │
            │           m2 │  2 │   leader │     healthy │ etcd 3.7.1 │        0 │   0 │         ? │ 2.00 ms │
            │           m3 │  3 │ follower │     healthy │ etcd 3.7.1 │        0 │   0 │ ~12.00 ms │       ? │
            │           m6 │  6 │  learner │     healthy │      3.7.1 │        ? │   0 │         ? │       ? │
            └──────────────┴────┴──────────┴─────────────┴────────────┴──────────┴─────┴───────────┴─────────┘
            ~ marks an average since the member started.
            Member 1: a linearizable read failed
            Alarm NOSPACE was raised by member 3.
            The cluster has a quorum. Healthy voters: 3 of 5. No more members may fail. An alarm is active, so writes are rejected.
        "#]].assert_eq(&table(&summary(members), &Diagnosis::default(), &Invocation::default()));
    }

    #[test]
    fn a_split_cluster_is_not_called_healthy() {
        let mut split = summary(vec![voter(1, (1, 7), 60)]);
        split.inspection.strangers.push(voter(2, (2, 7), 60));
        assert!(verdict(&split).starts_with("Several clusters"));
    }

    #[test]
    fn a_healthy_minority_is_not_called_a_quorum() {
        let slow = Observed { confirmed: None, ..voter(2, (1, 7), 60) };
        let text = verdict(&summary(vec![voter(1, (1, 7), 60), slow]));
        assert!(text.contains("too few voters passed the check: 1 of 2."), "{text}");
    }

    #[test]
    fn a_leader_that_serves_no_read_is_no_quorum() {
        let space =
            |name, bytes| format!("quorate_disk_{name}_bytes{{directory=\"wal\"}} {bytes}\n");
        let mut alone = Observed { confirmed: None, ..voter(1, (1, 7), 60) };
        *metrics(&mut alone) = space("free", 4096) + &space("needed", 9000);
        let mut down = Observed { confirmed: None, ..voter(2, (1, 7), 0) };
        down.status = None;
        expect![[r#"
            {"alarms":[],"backup":null,"checks":[],"findings":[],"hasQuorum":false,"healthyVoters":0,"leader":null,"mayFail":0,"members":[{"disk":null,"error":null,"id":"1","lag":0,"lowSpace":[{"directory":"wal","freeBytes":4096}],"name":"m1","network":null,"priority":"0","product":"etcd","release":"3.7.1","role":"voter","state":"not serving","version":"3.7.1"},{"disk":null,"error":null,"id":"2","lag":null,"lowSpace":[],"name":"m2","network":null,"priority":null,"product":null,"release":null,"role":"voter","state":"unreachable","version":null}],"unchecked":[],"voters":2}
        "#]].assert_eq(&json(&summary(vec![alone, down]), &Diagnosis::default(), &Invocation::default()));
    }
}
